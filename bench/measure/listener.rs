//! The Kafka listener without another system: its speed beside gRPC, and the cost of idle
//! partitions and of consumer groups.

use crate::costs::percents_of_a_core;
use crate::load::{Load, block_on};
use crate::table::{Figures, Table, in_turns, once};
use crate::weir::{Weir, brokers, cpu_seconds, largest, topic};
use crate::wire::{self, Connection, IN_FLIGHT, check};
use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep_until};
use weir_client::Client;
use weir_harness::{PATIENCE, Process, try_eventually};
use weir_kafka::codec::*;
use weir_proto::v1::{self, publish_ack::Outcome, publisher_client::PublisherClient};

const PARTITIONS: u32 = 6;
/// Time of one run of a generator.
const RUN: Duration = Duration::from_millis(1_500);
/// Time over which a cost is measured.
const OBSERVED: Duration = Duration::from_secs(15);
const IDLE_PARTITIONS: i32 = 1_000;
const GROUPS: usize = 10_000;
/// Groups whose members share a connection, because a broker accepts 8,192 by default.
const GROUPS_OF_CONNECTION: usize = 20;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

pub(crate) fn compare_ports(load: &Load) -> anyhow::Result<Table> {
    let topic = topic("load", PARTITIONS, 3, ", retention: {bytes: 32Mi}");
    let weir = Weir::start(brokers(3).kafka(), &topic)?;
    let turn = |at| {
        let mut out = Figures::default();
        for kib in [128, 16] {
            let (batch, records) = wire::batch(100, kib << 10)?;
            let cpu_before = cpu_seconds(weir.processes());
            let begun = Instant::now();
            let batches = match at {
                0 => block_on(wire::produce(&weir.kafka_servers(), "load", &batch, RUN))?,
                _ => block_on(async { publish(&weir.client()?, "load", &batch).await })?,
            };
            let rate = (batches * records) as f64 / begun.elapsed().as_secs_f64();
            out.put(
                format!("publish 100 B to three brokers in batches of {kib} KiB, records/s"),
                rate,
            );

            let cpu_us = (cpu_seconds(weir.processes()) - cpu_before) * 1e6;
            out.put(format!("broker CPU µs per batch of {kib} KiB"), cpu_us / batches as f64);
        }
        anyhow::Ok(out)
    };
    turn(0)?; // fills the memtables
    in_turns(load.rounds, &["Produce", "gRPC"], turn)
}

/// As [`wire::produce`], with a stream of gRPC to each leader.
async fn publish(client: &Client, topic: &str, batch: &Bytes) -> anyhow::Result<u64> {
    let cluster = client.connect(PATIENCE).await?;
    let end = Instant::now() + RUN;
    let mut leaders: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for partition in 0..PARTITIONS {
        let leader = cluster.leader(topic, partition).context("a partition has no leader")?;
        leaders.entry(leader).or_default().push(partition);
    }
    let at_leader = async |(address, partitions): (String, Vec<u32>)| {
        let (to, batches) = futures::channel::mpsc::unbounded();
        let mut publisher = PublisherClient::new(client.channel(&address)?);
        let mut acks = publisher.publish_stream(batches).await?.into_inner();
        let mut sent = 0;
        let mut acknowledged = 0;
        loop {
            while sent < acknowledged + IN_FLIGHT && Instant::now() < end {
                to.unbounded_send(v1::PublishBatch {
                    id: sent as u64,
                    topic: topic.to_owned(),
                    partition: Some(partitions[sent % partitions.len()]),
                    batch: batch.clone(),
                    topic_id: 0,
                })?;
                sent += 1;
            }
            if sent == acknowledged {
                return anyhow::Ok(acknowledged as u64);
            }
            match acks.message().await?.and_then(|ack| ack.outcome) {
                Some(Outcome::BaseOffset(_)) => acknowledged += 1,
                other => bail!("a batch is not acknowledged: {other:?}"),
            }
        }
    };
    Ok(try_join_all(leaders.into_iter().map(at_leader)).await?.iter().sum())
}

/// Keeps a fetch session on partitions to which nothing is published.
pub(crate) fn idle_session() -> anyhow::Result<Table> {
    let weir = Weir::start(brokers(1).kafka(), &topic("idle", IDLE_PARTITIONS as u32, 1, ""))?;
    let runtime = Runtime::new()?;
    let mut request = wire::fetching("idle", (0..IDLE_PARTITIONS).map(|partition| (partition, 0)));
    std::thread::sleep(Duration::from_secs(3)); // the new partitions become quiescent
    let alone = percents_of_a_core(&weir, || {
        std::thread::sleep(OBSERVED);
        Ok(())
    })?;
    let mut connection = runtime.block_on(Connection::open(&weir.kafka_servers()))?;
    request.session_epoch = 0;
    let first = runtime.block_on(connection.call(&request))?;
    let all = first.responses.iter().flat_map(|topic| &topic.partitions);
    let served = all.filter(|partition| partition.error_code == Code::NONE).count();
    ensure!(first.session_id != 0 && served == IDLE_PARTITIONS as usize, "no session: {served}");
    request.session_id = first.session_id;
    request.topics.clear();
    let end = Instant::now() + OBSERVED;
    let with_session = percents_of_a_core(&weir, || {
        while Instant::now() < end {
            request.session_epoch += 1;
            let response = runtime.block_on(connection.call(&request))?;
            check(response.error_code, "Fetch")?;
            ensure!(response.responses.is_empty(), "an idle partition is reported: {response:?}");
        }
        Ok(())
    })?;
    Ok(once([("with the session, % of a core", with_session[0]), ("without it", alone[0])]))
}

/// Returns the names of all groups by the addresses of their coordinators.
async fn coordinators(servers: &str) -> anyhow::Result<BTreeMap<String, Vec<Text>>> {
    let mut connection = Connection::open(servers).await?;
    let names: Vec<Text> = (0..GROUPS).map(|number| format!("group-{number}").into()).collect();
    let mut groups: BTreeMap<String, Vec<Text>> = BTreeMap::new();
    for some in names.chunks(100) {
        let request =
            FindCoordinatorRequest { coordinator_keys: some.into(), ..Default::default() };
        // The first request creates the coordinators.
        let found = try_eventually(PATIENCE, async || {
            let found = connection.call(&request).await?.coordinators;
            found
                .iter()
                .try_for_each(|one| check(one.error_code, "FindCoordinator"))
                .map(|()| found)
        });
        for Coordinator { key, host, port, .. } in found.await? {
            groups.entry(format!("{host}:{port}")).or_default().push(key);
        }
    }
    Ok(groups)
}

/// Makes a stable group of one member with the classic protocol. Returns the member's heartbeat.
async fn join(connection: &mut Connection, group_id: &Text) -> anyhow::Result<HeartbeatRequest> {
    // about the size of the subscription to one topic, and of its assignment
    let metadata = Bytes::from_static(&[0; 64]);
    let mut request = JoinGroupRequest {
        group_id: group_id.clone(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: metadata.clone(),
        }],
        ..Default::default()
    };
    request.member_id = connection.call(&request).await?.member_id;
    let JoinGroupResponse { error_code, generation_id, member_id, .. } =
        connection.call(&request).await?;
    check(error_code, "JoinGroup")?;
    let sync = SyncGroupRequest {
        group_id: group_id.clone(),
        generation_id,
        member_id: member_id.clone(),
        protocol_type: Some(request.protocol_type),
        protocol_name: Some("range".into()),
        assignments: vec![SyncGroupRequestAssignment {
            member_id: member_id.clone(),
            assignment: metadata,
        }],
        ..Default::default()
    };
    check(connection.call(&sync).await?.error_code, "SyncGroup")?;
    let group_id = group_id.clone();
    Ok(HeartbeatRequest { group_id, generation_id, member_id, group_instance_id: None })
}

/// A connection, and the heartbeats of the members that share it.
type Members = (Connection, Vec<HeartbeatRequest>);

/// Measures the cost of stable groups of one member on three brokers.
pub(crate) fn many_groups() -> anyhow::Result<Table> {
    let weir = Weir::start(brokers(3).kafka(), "")?;
    let runtime = Runtime::new()?;
    runtime.block_on(coordinators(&weir.kafka_servers()))?;
    std::thread::sleep(Duration::from_secs(8)); // the coordinators move to their preferred leaders
    let groups = runtime.block_on(coordinators(&weir.kafka_servers()))?;
    let shares = groups.iter().flat_map(|(address, names)| {
        names.chunks(GROUPS_OF_CONNECTION).map(move |names| (address, names))
    });
    let open = async |(address, names): (&String, &[Text])| {
        let mut connection = Connection::open(address).await?;
        let mut heartbeats = Vec::new();
        for name in names {
            heartbeats.push(join(&mut connection, name).await?);
        }
        anyhow::Ok((connection, heartbeats))
    };
    let members = runtime.block_on(try_join_all(shares.map(open)))?;
    let percents = percents_of_a_core(&weir, || runtime.block_on(send_heartbeats(members)))?;
    Ok(once([
        ("busiest broker, % of a core", percents.iter().copied().fold(0.0, f64::max)),
        ("all brokers, % of a core", percents.iter().sum()),
        ("memory of the largest broker, MiB", largest(weir.processes(), Process::resident_mib)),
    ]))
}

/// Sends heartbeats that are spread evenly over time.
async fn send_heartbeats(members: Vec<Members>) -> anyhow::Result<()> {
    let begun = Instant::now();
    let connections = members.len() as u32;
    let beat = async |(at, (mut connection, heartbeats)): (u32, Members)| {
        let step = HEARTBEAT_INTERVAL / heartbeats.len() as u32;
        let times = (0..).map(|count| begun + step * count + step * at / connections);
        for (time, heartbeat) in
            times.take_while(|t| *t < begun + OBSERVED).zip(heartbeats.iter().cycle())
        {
            sleep_until(time).await;
            check(connection.call(heartbeat).await?.error_code, "Heartbeat")?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..).zip(members).map(beat)).await?;
    ensure!(begun.elapsed() < OBSERVED + HEARTBEAT_INTERVAL, "the heartbeats are late");
    Ok(())
}
