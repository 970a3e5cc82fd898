//! Drills of the runbook on three secure brokers. Each causes the trouble of a section, waits for the
//! metric of its alert, and runs the remedy. A command that the section prints is taken from there.

use crate::cluster::{administrator, good, in_sync, make_topic, run};
use crate::replicas::repair::damage;
use std::path::{Path, PathBuf};
use std::process::Command;
use weir_client::transaction::HalfMessage;
use weir_harness::{Builder, Cluster, Signal, eventually, programs};

const RUNBOOK: &str = include_str!("../../docs/runbook.md");

/// Returns the command of a section that begins with these words, without `weir`.
fn printed(section: &str, words: &str) -> &'static str {
    let mut sections = RUNBOOK.split("\n### ");
    let text = sections.find(|text| text.lines().next() == Some(section)).expect("the section");
    let mut commands = text.split('`').filter_map(|code| code.strip_prefix("weir "));
    commands.find(|command| command.starts_with(words)).expect("the command")
}

fn weir(cluster: &Cluster, line: &str) -> String {
    good(cluster, &Vec::from_iter(line.split_whitespace()), "")
}

/// Three brokers with the topic `t`.
async fn secure() -> Cluster {
    let cluster = Cluster::builder().brokers(3).secure().start();
    make_topic(&administrator(&cluster), "t", 1, 3).await;
    cluster
}

async fn started(down: Builder) -> Cluster {
    let cluster = down.start();
    in_sync(&administrator(&cluster), "t", 3).await;
    cluster
}

/// Waits until a metric is above 0 at some broker, or at none.
async fn alert(cluster: &Cluster, metric: &str, fires: bool) {
    eventually(metric, async || {
        let values = futures::future::join_all((0..3).map(|at| cluster.metric(at, metric))).await;
        values.iter().any(|value| *value > 0.0) == fires
    })
    .await;
}

/// Waits until the records of a topic begin with these words.
async fn has_records(cluster: &Cluster, topic: &str, expected: &[&str]) {
    eventually("the topic has its records", async || {
        let (_, out, notes) = run(cluster, &["consume", topic, "--until-end", "-o", "raw"], "");
        let found = Vec::from_iter(out.lines().filter_map(|line| line.split(' ').next()));
        if found == expected { Ok(()) } else { Err(format!("{found:?} {notes}")) }
    })
    .await;
}

fn folders(data: &Path) -> [PathBuf; 3] {
    [0, 1, 2].map(|broker| data.join(format!("weir-{broker}")))
}

fn export(folders: &[PathBuf], to: &Path) {
    let mut broker = Command::new(programs().join("weir-broker"));
    assert!(broker.arg("export").args(folders).arg(to).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leaderless_partition_names_its_brokers_and_returns_with_them() {
    let cluster = secure().await;
    weir(&cluster, "publish t kept");
    in_sync(&administrator(&cluster), "t", 3).await;
    let signal = |signal| ["weir-1", "weir-2"].map(|name| cluster.signal(name, signal));
    signal(Signal::STOP);
    eventually("the alert", async || cluster.metric(0, "weir_partitions_leaderless").await > 0.0)
        .await;

    let describe = printed("WeirPartitionLeaderless", "topic describe").replace("TOPIC", "t");
    let (_, described, notes) = run(&cluster, &Vec::from_iter(describe.split(' ')), "");
    signal(Signal::CONT);
    let lists_all = |line: &str| ["1", "2", "3"].iter().all(|id| line.contains(id));
    assert!(described.lines().any(lists_all), "{described} {notes}");

    alert(&cluster, "weir_partitions_leaderless", false).await;
    has_records(&cluster, "t", &["kept"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_backlog_is_skipped() {
    let cluster = secure().await;
    let quota = "--backlog-quota-messages 3 --backlog-quota-when-full refusePublish";
    weir(&cluster, &format!("subscription create s --topic t {quota}"));
    let publish = || run(&cluster, &["publish", "t", "x"], "");
    eventually("publishers are refused", async || publish().2.contains("backlog")).await;

    let seek = printed("WeirSubscriptionBacklogFull", "subscription seek").replace("NAME", "s");
    weir(&cluster, &seek);
    eventually("publishers are accepted", async || publish().0 == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_messages_are_delivered_after_a_seek() {
    let cluster = secure().await;
    let begun = (weir_proto::now_ms() - 60_000).to_string();
    let quota = "--backlog-quota-messages 1 --backlog-quota-when-full dropOldest";
    weir(&cluster, &format!("subscription create s --topic t {quota}"));
    good(&cluster, &["publish", "t"], "a\nb\nc\n");
    alert(&cluster, "weir_subscription_dropped_messages_total", true).await;

    weir(&cluster, "subscription alter s --backlog-quota-messages 100");
    let seek = printed("WeirSubscriptionDropsMessages", "subscription seek");
    weir(&cluster, &seek.replace("NAME", "s").replace("TIME", &begun));
    assert_eq!(weir(&cluster, "consume --subscription s --max 3 -o raw"), "a\nb\nc\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_move_once_their_topic_is_declared() {
    let cluster = secure().await;
    weir(&cluster, "topic create dead");
    let dead_letters = "--dead-letter-topic dead --dead-letter-max-deliveries 1";
    weir(&cluster, &format!("subscription create s --topic t {dead_letters}"));
    weir(&cluster, "topic delete dead --yes");
    weir(&cluster, "publish t failing");
    weir(&cluster, "consume --subscription s --max 1 --nack");
    alert(&cluster, "weir_subscription_dead_letter_topic_missing", true).await;

    weir(&cluster, "topic create dead");
    alert(&cluster, "weir_subscription_dead_letter_topic_missing", false).await;
    has_records(&cluster, "dead", &["failing"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn undecided_half_messages_are_listed_and_decided() {
    let cluster = secure().await;
    for id in ["paid", "unpaid"] {
        let mut half = HalfMessage::new(id);
        half.publish("t", weir_client::Record { value: Some(id.into()), ..Default::default() });
        administrator(&cluster).producer_group("shop").prepare(half).await.unwrap();
    }
    let list = printed("WeirHalfMessageUndecided", "transaction list");
    assert!(weir(&cluster, list).contains("unpaid"));

    for (decision, id) in [("transaction rollback", "unpaid"), ("transaction commit", "paid")] {
        let command = printed("WeirHalfMessagesParked", decision);
        weir(&cluster, &command.replace("GROUP", "shop").replace("ID", id));
    }
    has_records(&cluster, "t", &["paid"]).await;
}

/// A cluster in which no replica can read the second of three records, and the first broker's payload
/// file from before that damage.
async fn without_a_good_copy() -> (Cluster, PathBuf, Vec<u8>) {
    let cluster = secure().await;
    weir(&cluster, "subscription create s --topic t");
    for record in 0..3 {
        good(&cluster, &["publish", "t"], format!("{record} {}", ".".repeat(20_000)));
    }
    let down = started(cluster.stop()).await.stop();
    let file = down.data.path().join("weir-0/db/000001.payload");
    let copy = std::fs::read(&file).unwrap();
    (0..3).for_each(|broker| damage(&down, broker, 1));

    let cluster = started(down).await;
    alert(&cluster, "weir_unrepaired_entries", true).await;
    (cluster, file, copy)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_restored_file_repairs_all_replicas() {
    let (cluster, file, copy) = without_a_good_copy().await;
    cluster.kill_and("weir-0", || std::fs::write(file, copy).unwrap());
    has_records(&cluster, "t", &["0", "1", "2"]).await;
    alert(&cluster, "weir_unrepaired_entries", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_moves_a_subscription_past_a_lost_batch() {
    let (cluster, ..) = without_a_good_copy().await;
    let (_, _, error) = run(&cluster, &["consume", "t", "--until-end"], "");
    let (_, offset) = error.trim().rsplit_once("the next batch begins at offset ").expect(&error);

    let trim = printed("WeirRecordsUnrepaired", "topic trim");
    let trim = trim.replace("TOPIC", "t").replace('N', "0").replace("OFFSET", offset);
    weir(&cluster, &format!("{trim} --skip-backlogs --yes"));
    assert!(weir(&cluster, "consume --subscription s --max 1 -o raw").starts_with("2 "));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_keeps_the_records_around_a_lost_batch() {
    let (cluster, ..) = without_a_good_copy().await;
    let down = cluster.stop();
    let backup = down.data.path().join("rescued");
    export(&folders(down.data.path()), &backup);

    let cluster = started(down).await;
    weir(&cluster, "topic delete t --yes");
    let restore = printed("WeirRecordsUnrepaired", "restore").replace("TOPIC", "t");
    weir(&cluster, &restore.replace("FILE", backup.to_str().unwrap()));
    has_records(&cluster, "t", &["0", "2"]).await;
    alert(&cluster, "weir_unrepaired_entries", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_earlier_store_of_a_rebuilt_broker_can_be_read() {
    let cluster = secure().await;
    weir(&cluster, "publish t kept");
    let cluster = started(cluster.stop()).await;
    let [_, folder, _] = folders(cluster.data.path());
    cluster.kill_and("weir-1", || std::fs::write(folder.join("db/DAMAGED"), "a table\n").unwrap());
    let earlier = folder.join("db.renamed-1");
    eventually("the store is renamed", async || earlier.exists()).await;

    let backup = cluster.data.path().join("rescued");
    export(&[earlier], &backup);
    cluster.ready(1).await;
    in_sync(&administrator(&cluster), "t", 3).await;
    let restore = printed("BrokerRebuilt", "restore").replace("TOPIC", "t").replace("COPY", "copy");
    weir(&cluster, &restore.replace("FILE", backup.to_str().unwrap()));
    has_records(&cluster, "copy", &["kept"]).await;
}
