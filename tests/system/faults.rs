//! Faults of real processes: pauses, lost majorities, power losses, failed syncs, volumes that were
//! rolled back, and clocks that jump.

use crate::cluster;
use crate::cluster::power::Power;
use crate::cluster::writer::{Writer, check};
use crate::cluster::{
    empty, in_sync, launch, leader, make_topic, make_topic_of, preferred_replicas_lead,
    replaced_stores, start,
};
use std::path::Path;
use std::time::{Duration, Instant};
use weir_checker::Event;
use weir_client::follow::Links as _;
use weir_client::producer::{Options, Producer};
use weir_client::{Client, Error, Record, proto as v1};
use weir_harness::{Cluster, PATIENCE, Signal, eventually, requests};
use weir_proto::v1::publisher_client::PublisherClient;
use weir_records as records;

pub(crate) async fn another_leads(client: &Client, topic: &str, than: u64) -> Duration {
    let begun = Instant::now();
    eventually("another broker leads", async || leader(client, topic).await.0 != than).await;
    begun.elapsed()
}

pub(crate) async fn publish(client: &Client, topic: &str, within: Duration) -> Result<(), Error> {
    let options = Options { deadline: within, ..Default::default() };
    let producer = Producer::open(client, topic, options).await?;
    let record = Record { value: Some("v".into()), ..Default::default() };
    producer.send(record).await?.await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_publish_fails_when_a_follower_is_killed() {
    let (cluster, client) = empty(3);
    let writer = Writer::start(&client, "t", 1).await;
    let mut stayed = 0;
    for _ in 0..3 {
        preferred_replicas_lead(&client, Some("t")).await;
        let before = leader(&client, "t").await;
        let follower = ["weir-0", "weir-1", "weir-2"].into_iter().find(|n| *n != before.1).unwrap();
        writer.surge().await;
        writer.take_gap();
        let pid = cluster.process(follower);
        cluster.kill(follower);
        writer.wait_for_acks(1_000).await;
        println!("a follower killed: longest gap in a key's acks {:?}", writer.take_gap());
        cluster.started_again(follower, pid).await;
        stayed += u32::from(leader(&client, "t").await == before);
        in_sync(&client, "t", 3).await;
    }
    // A leader that gets no processor time or no disk access for the length of an election timeout
    // is replaced, with or without a failed follower. This must not happen every time.
    assert!(stayed > 0, "leadership moves whenever a follower is killed");
    let (seen, unknown) = writer.finish().await;
    assert_eq!(unknown, 0);
    check(&client, "t", 1, &seen).await;
}

/// Sends a batch on a stream, which no broker forwards. Returns `None` if the connection fails.
async fn refusal_of(
    mut publisher: PublisherClient<weir_client::transport::Transport>,
    batch: v1::PublishBatch,
) -> Option<v1::Error> {
    let acks = publisher.publish_stream(futures::stream::iter([batch])).await.ok()?;
    match acks.into_inner().message().await.ok()??.outcome? {
        v1::publish_ack::Outcome::Error(error) => Some(error),
        v1::publish_ack::Outcome::BaseOffset(_) => panic!("a replaced leader stored a record"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_leader_acknowledges_nothing_afterwards_and_names_its_successor() {
    let (cluster, client) = empty(3);
    let writer = Writer::start(&client, "t", 1).await;
    writer.surge().await;
    let (old, name) = leader(&client, "t").await;
    let address = client.cluster().address(old).unwrap();
    let publisher = PublisherClient::new(client.channel(&address).unwrap());
    cluster.signal(&name, Signal::STOP);
    // a batch that is refused with NOT_LEADER is not stored; the state of the others is unknown
    let mut attempts = Vec::new();
    let mut attempt = || {
        let number = attempts.len() as u64;
        attempts.push(Event::Offered { producer: 900 + number, value: (900, number) });
        let value = format!("900-{number}").into();
        let record = Record { value: Some(value), ..Default::default() };
        let batch = records::encode(&[record], Default::default(), None).unwrap();
        let batch = requests::batch(0, "t", batch);
        (refusal_of(publisher.clone(), batch), (900, number))
    };
    let asked_while_stopped = tokio::spawn(attempt().0);
    let took = another_leads(&client, "t", old).await;
    tokio::time::sleep(Duration::from_secs(10).saturating_sub(took)).await;
    cluster.signal(&name, Signal::CONT);
    // batches that it accepts before it learns of the new leader are refused afterwards
    let mut refused_for_good = Vec::new();
    eventually("it names its successor", async || {
        let (refusal, value) = attempt();
        let v1::Error { reason, leader: named, .. } = refusal.await.unwrap_or_default();
        if reason == "NOT_LEADER" {
            refused_for_good.push(Event::Refused { value });
        }
        let (new, _) = leader(&client, "t").await;
        let is_new = client.cluster().address(new).as_ref() == Some(&named);
        if reason == "NOT_LEADER" && is_new { Ok(()) } else { Err((reason, named)) }
    })
    .await;
    asked_while_stopped.await.unwrap();
    println!("a stopped leader was replaced after {took:?}");
    let (mut seen, _) = writer.finish().await;
    attempts.into_iter().chain(refused_for_good).for_each(|event| seen.push(event));
    check(&client, "t", 1, &seen).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_nothing_is_acknowledged_and_no_acknowledged_record_is_lost() {
    let (cluster, client) = launch(Cluster::builder().brokers(3).arg("--no-restart"));
    let writer = Writer::start(&client, "t", 3).await;
    writer.surge().await;
    let (seen, _) = writer.finish().await;
    ["weir-0", "weir-1"].into_iter().for_each(|name| cluster.kill(name));
    let begun = Instant::now();
    let within = Duration::from_secs(3);
    let refused = publish(&client, "t", within).await;
    assert!(matches!(refused, Err(Error::Deadline { .. })), "{refused:?}");
    println!(
        "without a majority a publish with a deadline of {within:?} failed after {:?}",
        begun.elapsed()
    );
    // an announced leader is forgotten shortly after its broker has failed
    eventually("the remaining broker reports that it is not ready", async || {
        let ready = cluster.get(2, "/readyz").await.unwrap();
        let leaderless = cluster.metric(2, "weir_partitions_leaderless ").await;
        let in_majority = cluster.metric(2, "weir_in_majority ").await;
        // three partitions, and the metadata group
        let is_right = ready.contains("503") && leaderless == 4.0 && in_majority == 0.0;
        if is_right { Ok(()) } else { Err((ready, leaderless, in_majority)) }
    })
    .await;
    let (_cluster, client) = launch(cluster.kill_all());
    make_topic(&client, "t", 3, 3).await;
    publish(&client, "other", within).await.expect_err("the topic does not exist");
    check(&client, "t", 3, &seen).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_records_survive_a_power_loss_of_all_brokers() {
    let power = Power::new();
    let mut down = power.preload(Cluster::builder().brokers(3));
    let folder = down.data.path().to_owned();
    for round in 0..4 {
        let (cluster, client) = launch(down);
        let topic = format!("t{round}");
        let writer = Writer::start(&client, &topic, 3).await;
        writer.surge().await;
        down = cluster.kill_all();
        let seen = writer.abandon().await;
        let cut = power.cut(&folder);
        let (cluster, client) = launch(down);
        let begun = Instant::now();
        make_topic(&client, &topic, 3, 3).await;
        let serving = begun.elapsed();
        println!(
            "power cut {round}: {} acknowledged, {cut:?}; serving {serving:?} after the start",
            seen.acknowledged()
        );
        assert!(seen.acknowledged() > 500 && cut.lost_bytes > 0, "{cut:?}");
        check(&client, &topic, 3, &seen).await;
        down = cluster.kill_all();
    }
}

/// Shows that the disk does lose unsynced data: records of a topic with `quorumMemory` are lost.
#[tokio::test(flavor = "multi_thread")]
async fn unsynced_records_are_lost_in_a_power_loss() {
    // All groups share a write-ahead log, so a sync for another one just before the kill saves all.
    for _ in 0..3 {
        if lose_power_without_syncs().await > 0 {
            return;
        }
    }
    panic!("this disk loses no data, so the other test proves nothing");
}

/// Returns the number of acknowledged records that are lost. The others must be intact.
async fn lose_power_without_syncs() -> usize {
    let power = Power::new();
    let (cluster, client, folder) = power.start();
    let spec =
        v1::TopicSpec { partitions: 1, replicas: 3, quorum_memory: true, ..Default::default() };
    make_topic_of(&client, "t", spec).await;
    let writer = Writer::start_on(&client, "t").await;
    writer.surge().await;
    let down = cluster.kill_all();
    let seen = writer.abandon().await;
    // a replica that kept almost its whole log could have every acknowledged record
    power.cut_keeping(&folder, 50);
    let (_cluster, client) = launch(down);
    leader(&client, "t").await;
    let report = cluster::writer::report(&client, "t", 1, &seen).await;
    println!(
        "quorumMemory: {} acknowledged, {} lost with the power",
        seen.acknowledged(),
        report.count("lost")
    );
    assert_eq!(report.0.len(), report.count("lost"), "{report}");
    report.count("lost")
}

/// Beginning of a record of 500 bytes in RocksDB's write-ahead log.
const TORN: [u8; 9] = [1, 2, 3, 4, 0xf4, 1, 1, 0, 0];

/// Appends an incomplete record to the newest write-ahead log.
fn tear(folder: &std::path::Path) {
    let logs = std::fs::read_dir(folder).unwrap().map(|f| f.unwrap().path());
    let newest = logs.filter(|f| f.extension().is_some_and(|e| e == "log")).max().unwrap();
    let mut file = std::fs::OpenOptions::new().append(true).open(newest).unwrap();
    std::io::Write::write_all(&mut file, &TORN).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_replaces_a_torn_unsynced_tail() {
    let power = Power::new();
    let (cluster, client, folder) = power.start();
    let writer = Writer::start(&client, "t", 3).await;
    writer.surge().await;
    let down = cluster.kill_all();
    let seen = writer.abandon().await;
    let cut = power.cut(&folder.join("weir-1"));
    tear(&folder.join("weir-1/db"));
    let (cluster, client) = launch(down);
    make_topic(&client, "t", 3, 3).await;
    in_sync(&client, "t", 3).await;
    check(&client, "t", 3, &seen).await;
    let torn = cluster.metric(1, "weir_torn_tail_bytes ").await;
    assert!(torn >= TORN.len() as f64, "the torn tail is counted: {torn}");
    println!("one of three lost power: {cut:?}, all replicas are whole again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_sync_ends_the_process_and_the_other_brokers_serve() {
    let power = Power::new();
    let (cluster, client, folder) = power.start();
    let writer = Writer::start(&client, "t", 3).await;
    writer.surge().await;
    let (_, name) = leader(&client, "t").await;
    let before = cluster.process(&name).unwrap();
    power.fail(&folder.join(&name));
    eventually("the broker ends", async || !before.runs()).await;
    writer.take_gap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    println!(
        "a leader's sync failed: longest gap in a key's acks in the next 5 s {:?}",
        writer.take_gap()
    );
    power.repair();
    // catching up while publishers use all of the disk takes minutes on some machines
    let (seen, _) = writer.finish().await;
    in_sync(&client, "t", 3).await;
    check(&client, "t", 3, &seen).await;
}

pub(crate) fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        match entry.file_type().unwrap() {
            kind if kind.is_dir() => copy_folder(&entry.path(), &target),
            kind if kind.is_file() => drop(std::fs::copy(entry.path(), target).unwrap()),
            _ => {} // a socket
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_of_a_rolled_back_volume_is_replaced_and_rebuilt() {
    let (cluster, client) = empty(3);
    let writer = Writer::start(&client, "t", 3).await;
    writer.surge().await;
    let (first, _) = writer.finish().await;
    let down = cluster.kill_all();
    let (now, old) = (down.data.path().join("weir-1"), down.data.path().join("copy"));
    copy_folder(&now, &old);
    let (cluster, client) = launch(down);
    let writer = Writer::start(&client, "later", 3).await;
    writer.surge().await;
    let (later, _) = writer.finish().await;
    in_sync(&client, "later", 3).await;
    let id = |client: &Client| {
        client
            .cluster()
            .metadata
            .brokers
            .iter()
            .find(|b| b.name == "weir-1" && b.phase == "active")
            .map(|b| b.id)
    };
    let before = id(&client);
    let down = cluster.kill_all();
    std::fs::remove_dir_all(&now).unwrap();
    std::fs::rename(&old, &now).unwrap();
    let (_cluster, client) = launch(down);
    client.connect(PATIENCE).await.unwrap();
    in_sync(&client, "t", 3).await;
    in_sync(&client, "later", 3).await;
    assert_ne!(id(&client), before, "the broker has not joined under a new id");
    assert!(replaced_stores(&now).len() == 1, "the earlier store is not kept");
    check(&client, "t", 3, &first).await;
    check(&client, "later", 3, &later).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_two_of_three_volumes_rolled_back_does_not_start_and_names_both() {
    const OLD: [&str; 2] = ["weir-0", "weir-1"];
    let (cluster, client) = start(3).await;
    publish(&client, "t", PATIENCE).await.unwrap();
    let down = cluster.kill_all();
    let folder = down.data.path().to_owned();
    let copy = |name: &str| folder.join(format!("copy of {name}"));
    // exchanges the folders with their copies
    let swap = || {
        for name in OLD {
            let (now, temporary) = (folder.join(name), folder.join("temporary"));
            for (from, to) in [(&now, &temporary), (&copy(name), &now), (&temporary, &copy(name))] {
                std::fs::rename(from, to).unwrap();
            }
        }
    };
    OLD.iter().for_each(|name| copy_folder(&folder.join(name), &copy(name)));
    let (cluster, client) = launch(down);
    let writer = Writer::start(&client, "later", 3).await;
    writer.wait_for_acks(500).await;
    let (later, _) = writer.finish().await;
    let down = cluster.kill_all();
    swap();
    for _ in 0..2 {
        let (_, said) = down.refused();
        assert!(
            said.contains("the volumes of weir-0 and weir-1 were rolled back to older copies"),
            "{said}"
        );
    }
    let replaced = OLD.map(|name| replaced_stores(&folder.join(name)).len());
    assert_eq!(replaced, [0; 2], "stores were replaced that no broker can rebuild");
    swap();
    let (_cluster, client) = launch(down);
    client.connect(PATIENCE).await.unwrap();
    in_sync(&client, "later", 3).await;
    check(&client, "later", 3, &later).await;
    assert_eq!(cluster::read_all(&client, "t", 1).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_of_the_wall_clock_expires_no_record_early_and_is_not_a_clock_error() {
    let power = Power::new();
    let (cluster, client, _) = power.start();
    let spec = v1::TopicSpec {
        partitions: 1,
        replicas: 3,
        retention_ms: Some(600_000),
        ..Default::default()
    };
    make_topic_of(&client, "t", spec).await;
    let writer = Writer::start_on(&client, "t").await;
    writer.wait_for_acks(1_000).await;
    for seconds in [3_600, -3_600] {
        power.jump(seconds);
        // retention runs every five seconds
        tokio::time::sleep(Duration::from_secs(6)).await;
        for broker in 0..3 {
            // a broker whose clock is wrong gives up its leadership
            let metrics = cluster.metrics(broker).await;
            assert!(metrics.contains("\nweir_clock_wrong 0\n"), "{seconds} s: {metrics}");
        }
    }
    let (seen, unknown) = writer.finish().await;
    assert_eq!(unknown, 0);
    check(&client, "t", 1, &seen).await;
}

#[tokio::test]
async fn partitions_that_look_for_their_leaders_together_share_one_request() {
    let (cluster, client) = cluster::start_with_partitions(1, 16).await;
    let gets = r#"weir_request_seconds_count{method="Metadata/Get""#;
    // A request is counted a moment after its answer.
    let before = eventually("the earlier requests are counted", async || {
        let first = cluster.metric(0, gets).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        if cluster.metric(0, gets).await == first { Ok(first) } else { Err(first.to_string()) }
    })
    .await;

    futures::future::try_join_all((0..16).map(|at| client.look_up("t", at))).await.unwrap();
    let requests = cluster.metric(0, gets).await - before;
    assert!(before > 0.0 && requests <= 2.0, "{requests} after {before}");
}
