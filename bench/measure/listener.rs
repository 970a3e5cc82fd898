//! The goals of the Kafka listener that need no other system: its speed beside gRPC, and the cost
//! of idle partitions and of consumer groups. Each takes about a minute at most.

use crate::Args;
use crate::report::{LISTENER_HEADING, publish_section, spread, written};
use crate::run::{cpu_seconds, resident_mib, thread_cpu_seconds};
use crate::weir::{self, Weir};
use crate::wire::{self, Connection, IN_FLIGHT, check};
use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, sleep_until};
use weir_client::Client;
use weir_kafka::codec::*;
use weir_proto::v1::{self, publish_ack::Outcome, publisher_client::PublisherClient};

const PARTITIONS: u32 = 6;
/// Pairs of runs of the generators, and the time of each run.
const PAIRS: usize = 7;
const RUN: Duration = Duration::from_millis(1_500);
/// Time over which a cost is measured.
const OBSERVED: Duration = Duration::from_secs(15);
const IDLE_PARTITIONS: i32 = 1_000;
const GROUPS: usize = 10_000;
/// Groups whose members share a connection, because a broker accepts 8,192 by default.
const GROUPS_OF_CONNECTION: usize = 20;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// Measures the goals that `--only` selects, and publishes a table.
pub(crate) fn run(args: &Args, machine: &str) -> anyhow::Result<()> {
    let names = ["produce", "fetch", "idle", "groups"];
    let is_known = args.only.iter().all(|only| names.contains(&only.as_str()));
    ensure!(is_known, "--only names something else than {}", names.join(", "));
    let [produce, fetch, idle, groups] =
        names.map(|name| args.only.is_empty() || args.only.iter().any(|only| only == name));
    let start = |brokers, topics| weir::start(&args.weir, brokers, &["--kafka=0".as_ref()], topics);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut text = format!(
        "Written by `make bench-kafka` on {machine}. The load has no cost for single records.\n\n\
         | measurement | result | goal |\n|---|---|---|\n"
    );
    if produce {
        let weir = start(3, weir::topic("load", PARTITIONS, 3, ", retention: {bytes: 32Mi}"))?;
        for batch_kib in [128, 16] {
            text += &runtime.block_on(compare_ports(&weir, batch_kib))?;
        }
    }
    if fetch {
        text +=
            &runtime.block_on(read_backlog(&start(3, weir::topic("load", PARTITIONS, 3, ""))?))?;
    }
    if idle {
        let weir = start(1, weir::topic("idle", IDLE_PARTITIONS as u32, 1, ""))?;
        text += &runtime.block_on(idle_session(&weir))?;
    }
    if groups {
        text += &runtime.block_on(many_groups(start(3, String::new())?))?;
    }
    publish_section(args, LISTENER_HEADING, &text)
}

fn row(what: &str, result: &str, goal: &str, is_reached: bool) -> String {
    format!("| {what} | {result} | {goal}{} |\n", if is_reached { "" } else { ": **not reached**" })
}

/// Sends the same batches through both ports in turns.
async fn compare_ports(weir: &Weir<'_>, batch_kib: usize) -> anyhow::Result<String> {
    let (client, (batch, records)) =
        (Client::new(&weir.servers)?, wire::batch(100, batch_kib << 10)?);
    client.connect(Duration::from_secs(10)).await?;
    let mut pairs = Vec::new();
    for round in 0..=PAIRS {
        let mut pair = [0.0; 2];
        for at in [round % 2, 1 - round % 2] {
            let begun = Instant::now();
            let batches = match at {
                0 => wire::produce(&weir.kafka_servers, "load", &batch, RUN).await?,
                _ => publish(&client, "load", &batch).await?,
            };
            pair[at] = (batches * records) as f64 / begun.elapsed().as_secs_f64();
        }
        pairs.extend((round > 0).then_some(pair)); // the first one fills the memtables
    }
    let of =
        |value: fn(&[f64; 2]) -> f64| spread(pairs.iter().map(value).collect()).context("pairs");
    let (kafka, grpc) = (written(of(|pair| pair[0])?.0), written(of(|pair| pair[1])?.0));
    let (median, least, most) = of(|[kafka, grpc]| kafka / grpc)?;
    Ok(row(
        &format!(
            "Produce and gRPC, records of 100 bytes in batches of {batch_kib} KiB, three brokers"
        ),
        &format!("{kafka} and {grpc} records/s; ratio {median:.2} ({least:.2} to {most:.2})"),
        "0.95",
        median >= 0.95,
    ))
}

/// As [`wire::produce`], with a stream of gRPC to each leader.
async fn publish(client: &Client, topic: &str, batch: &Bytes) -> anyhow::Result<u64> {
    let (end, cluster) = (Instant::now() + RUN, client.refresh().await?);
    let mut leaders: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for partition in 0..PARTITIONS {
        let leader = cluster.leader(topic, partition).context("a partition has no leader")?;
        leaders.entry(leader).or_default().push(partition);
    }
    let at_leader = async |(address, partitions): (String, Vec<u32>)| {
        let (to, batches) = futures::channel::mpsc::unbounded();
        let mut publisher = PublisherClient::new(client.channel(&address)?);
        let mut acks = publisher.publish_stream(batches).await?.into_inner();
        let (mut sent, mut acknowledged) = (0, 0);
        loop {
            while sent < acknowledged + IN_FLIGHT && Instant::now() < end {
                let (id, partition) = (sent as u64, Some(partitions[sent % partitions.len()]));
                let (topic, batch) = (topic.to_owned(), batch.clone());
                to.unbounded_send(v1::PublishBatch { id, topic, partition, batch, topic_id: 0 })?;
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

/// Reads a backlog as Java's consumer does, but without its work for each record.
async fn read_backlog(weir: &Weir<'_>) -> anyhow::Result<String> {
    let (batch, count) = wire::batch(1_024, 128 << 10)?;
    let records = count * wire::produce(&weir.kafka_servers, "load", &batch, 4 * RUN).await?;
    let begun = Instant::now();
    let read = wire::consume(&weir.kafka_servers, "load").await?;
    let rate = written(read as f64 / begun.elapsed().as_secs_f64());
    ensure!(read == records, "{records} records were acknowledged, and {read} were read");
    let what = format!("Fetch of {} records of 1 KiB, three brokers", written(read as f64));
    Ok(row(&what, &format!("{rate} records/s"), "", true))
}

/// Returns the percent of a core that each broker uses until some work ends.
async fn load_during(
    weir: &Weir<'_>,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<Vec<f64>> {
    let (begun, before) = (Instant::now(), Vec::from_iter(weir.pids().map(cpu_seconds)));
    work.await?;
    let percent =
        |(pid, before)| (cpu_seconds(pid) - before) * 100.0 / begun.elapsed().as_secs_f64();
    Ok(weir.pids().zip(before).map(percent).collect())
}

/// Keeps a fetch session on partitions to which nothing is published.
async fn idle_session(weir: &Weir<'_>) -> anyhow::Result<String> {
    let mut request = wire::fetching("idle", (0..IDLE_PARTITIONS).map(|partition| (partition, 0)));
    sleep(Duration::from_secs(3)).await; // the new partitions become quiescent
    let alone = load_during(weir, futures::FutureExt::map(sleep(OBSERVED), Ok)).await?[0];
    let mut connection = Connection::open(&weir.kafka_servers).await?;
    request.session_epoch = 0;
    let first = connection.call(&request).await?;
    let all = first.responses.iter().flat_map(|topic| &topic.partitions);
    let served = all.filter(|partition| partition.error_code == Code::NONE).count();
    ensure!(first.session_id != 0 && served == IDLE_PARTITIONS as usize, "no session: {served}");
    (request.session_id, request.topics) = (first.session_id, Vec::new());
    let end = Instant::now() + OBSERVED;
    let fetching = async {
        while Instant::now() < end {
            request.session_epoch += 1;
            let response = connection.call(&request).await?;
            check(response.error_code, "Fetch")?;
            ensure!(response.responses.is_empty(), "an idle partition is reported: {response:?}");
        }
        Ok(())
    };
    let percent = load_during(weir, fetching).await?[0];
    Ok(row(
        "one broker with 1,000 idle partitions in a fetch session",
        &format!("{percent:.1}% of a core; {alone:.1}% without the session"),
        "1%",
        percent <= 1.0,
    ))
}

/// Returns the names of all groups by the addresses of their coordinators.
async fn coordinators(servers: &str) -> anyhow::Result<BTreeMap<String, Vec<Text>>> {
    let (mut connection, begun) = (Connection::open(servers).await?, Instant::now());
    let names: Vec<Text> = (0..GROUPS).map(|number| format!("group-{number}").into()).collect();
    let mut groups: BTreeMap<String, Vec<Text>> = BTreeMap::new();
    for some in names.chunks(100) {
        let request =
            FindCoordinatorRequest { coordinator_keys: some.into(), ..Default::default() };
        let mut found = connection.call(&request).await?.coordinators;
        // The first request creates the coordinators.
        while let Some(failed) = found.iter().find(|found| found.error_code != Code::NONE) {
            ensure!(begun.elapsed() < OBSERVED, "no coordinator: {failed:?}");
            sleep(Duration::from_millis(200)).await;
            found = connection.call(&request).await?.coordinators;
        }
        for Coordinator { key, host, port, .. } in found {
            groups.entry(format!("{host}:{port}")).or_default().push(key);
        }
    }
    Ok(groups)
}

/// Makes a stable group of one member with the classic protocol. Returns the member's heartbeat.
async fn join(connection: &mut Connection, group_id: &Text) -> anyhow::Result<HeartbeatRequest> {
    // about the size of the subscription to one topic, and of its assignment
    let (name, metadata) = (Text::from("range"), Bytes::from_static(&[0; 64]));
    let mut request = JoinGroupRequest {
        group_id: group_id.clone(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name, metadata: metadata.clone() }],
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

/// Measures the cost of stable groups.
async fn many_groups(weir: Weir<'_>) -> anyhow::Result<String> {
    coordinators(&weir.kafka_servers).await?;
    sleep(Duration::from_secs(8)).await; // the coordinators move to their preferred leaders
    let groups = coordinators(&weir.kafka_servers).await?;
    let shares = groups.iter().flat_map(|(address, names)| {
        names.chunks(GROUPS_OF_CONNECTION).map(move |names| (address, names))
    });
    let open = async |(address, names): (&String, &[Text])| {
        let (mut connection, mut heartbeats) = (Connection::open(address).await?, Vec::new());
        for name in names {
            heartbeats.push(join(&mut connection, name).await?);
        }
        anyhow::Ok((connection, heartbeats))
    };
    let members = try_join_all(shares.map(open)).await?;
    let busiest = groups.values().map(Vec::len).max().context("a coordinator")?;
    let heartbeats = members[0].1.clone();
    let percents = load_during(&weir, send_heartbeats(members)).await?;
    let mib = weir.pids().map(resident_mib).fold(0.0, f64::max);
    drop(weir);
    let least = empty_server(busiest / heartbeats.len(), &heartbeats).await?;
    let (most, sum) = (percents.iter().copied().fold(0.0, f64::max), percents.iter().sum::<f64>());
    let what = "10,000 groups of one member, a heartbeat every 3 s, three brokers";
    let result = format!("at most {most:.1}% of a core for each broker, {sum:.1}% together");
    let empty = format!(
        "for comparison, a server that only reads and answers the heartbeats of the busiest \
         broker's {} groups",
        written(busiest as f64)
    );
    let memory = "memory of the largest of these brokers";
    Ok(row(what, &result, "5% for each", most <= 5.0)
        + &row(memory, &format!("{mib:.0} MiB"), "200 MiB", mib <= 200.0)
        + &row(&empty, &format!("{least:.1}% of a core"), "", true))
}

/// Sends heartbeats that are spread evenly over time.
async fn send_heartbeats(members: Vec<Members>) -> anyhow::Result<()> {
    let (begun, connections) = (Instant::now(), members.len() as u32);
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

/// Returns the percent of a core that heartbeats cost a thread which decodes and checks nothing.
/// That is the cost of waking up, of one read and of one write, which no broker can avoid.
async fn empty_server(connections: usize, heartbeats: &[HeartbeatRequest]) -> anyhow::Result<f64> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let (address, mut members, mut streams) = (listener.local_addr()?, Vec::new(), Vec::new());
    for _ in 0..connections {
        members.push((Connection::open(&address.to_string()).await?, heartbeats.to_vec()));
        streams.push(listener.accept()?.0);
    }
    let answer = encode_response::<HeartbeatRequest>(4, 0, &Default::default()).to_vec();
    let server = std::thread::spawn(move || {
        let serve = async |stream: std::net::TcpStream| {
            stream.set_nonblocking(true)?;
            let (mut stream, mut request) = (tokio::net::TcpStream::from_std(stream)?, [0; 256]);
            while stream.read(&mut request).await? > 0 {
                stream.write_all(&answer).await?;
            }
            std::io::Result::Ok(())
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(try_join_all(streams.into_iter().map(serve)))?;
        thread_cpu_seconds()
    });
    send_heartbeats(members).await?;
    let seconds = server.join().map_err(|_| anyhow::anyhow!("the server has panicked"))??;
    Ok(seconds * 100.0 / OBSERVED.as_secs_f64())
}
