//! The commands that show consumers, and that skip or redrive chosen messages.

use crate::cluster::{empty, good, next, run};
use serde_json::Value;
use weir_client::Client;
use weir_client::subscriber::{Options, Subscriber};
use weir_harness::{Cluster, eventually};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&good(cluster, &words(&format!("{line} -o json")), "")).unwrap()
}

/// Returns the sorted values of the messages that a command prints.
fn values(cluster: &Cluster, line: &str) -> Vec<String> {
    let printed = good(cluster, &words(&format!("{line} -o json")), "");
    let messages = printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut values =
        Vec::from_iter(messages.map(|message| message["value"].as_str().unwrap().to_owned()));
    values.sort();
    values
}

#[track_caller]
fn assert_refused(cluster: &Cluster, line: &str, remedy: &str) {
    let (code, _, error) = run(cluster, &words(line), "");
    assert!(code != 0 && error.contains(remedy), "{line}: {error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_message_names_its_consumer_and_stays_skipped_after_a_crash() {
    let cluster = Cluster::start(1);
    json(&cluster, "topic create t --partitions 2");
    json(&cluster, "subscription create s --topic t --ack-deadline 1h");
    good(&cluster, &words("publish t --partition 1"), "a\nb\nc\nd\n");

    let client = Client::builder().name("pod 7").build(&cluster.addresses("client")[0]).unwrap();
    let options = Options { consumer: client.consumer_name(), credit: 1, ..Default::default() };
    let mut subscriber = Subscriber::open(&client, "s", options).await.unwrap();
    let held = next(&mut subscriber).await;

    let described = json(&cluster, "subscription describe s");
    let consumer = &described["consumers"][0];
    assert!(consumer["name"].as_str().unwrap().starts_with("pod_7-"), "{described}");
    assert!(consumer["held"] == 1 && consumer["partitions"] == 2, "{described}");
    assert_eq!(described["oldestMessage"]["holder"]["name"], consumer["name"]);
    let listed = json(&cluster, "cluster connections --contains pod_7");
    assert_eq!(listed["connections"][0]["address"], consumer["address"]);

    assert_refused(&cluster, "subscription skip s --offset 0 --yes", "name the partition");
    assert_refused(&cluster, "subscription skip s --partition 1 --offset 1", "confirm with --yes");
    assert_refused(&cluster, "subscription skip s --partition 1 --offset 4 --yes", "ends before 4");
    for offset in [0, 2] {
        let line = format!("subscription skip s --partition 1 --offset {offset} --yes");
        assert_eq!(json(&cluster, &line)["skipped"], 1);
    }

    let stopped = cluster.kill_all();
    drop((held, subscriber));
    assert_eq!(values(&stopped.start(), "consume --subscription s --until-end"), ["b", "d"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn chosen_dead_letters_are_redriven_or_skipped_once_and_the_others_remain() {
    let (cluster, client) = empty(3);
    json(&cluster, "topic create t --partitions 1");
    json(&cluster, "topic create dead --partitions 2");
    for name in ["s", "other"] {
        let flags =
            "--topic t --mode shared --dead-letter-topic dead --dead-letter-max-deliveries 5";
        json(&cluster, &format!("subscription create {name} {flags}"));
    }
    good(&cluster, &words("publish t --key-separator :"), "1:a\n2:ab\n3:a\n4:c\n5:d\n6:c\n7:e\n");

    // The value of each message becomes the detail of its reason.
    for name in ["s", "other"] {
        let mut subscriber = Subscriber::open(&client, name, Options::default()).await.unwrap();
        for _ in 0..7 {
            let delivered = next(&mut subscriber).await;
            let value = delivered.message.record.value.clone().unwrap();
            delivered.reject(str::from_utf8(&value).unwrap());
        }
        subscriber.close().await;
        let line = format!("subscription describe {name}");
        eventually("the dead letters are moved", async || json(&cluster, &line)["backlog"] == 0)
            .await;
    }
    let place_of = |value: &str| {
        let reason = format!("--reason=rejected: {value}");
        let line = good(&cluster, &["subscription", "dead-letters", "s", &reason, "-ojson"], "");
        let [letter]: [Value; 1] = serde_json::from_str(&line).unwrap();
        format!("--partition {} --offset {}", letter["partition"], letter["offset"])
    };
    let redrive_one = format!("subscription redrive s {}", place_of("d"));

    assert_refused(&cluster, &redrive_one.replace(" s ", " other "), "no such dead letter");
    assert_refused(&cluster, "subscription redrive s --reason rejected", "no such dead letter");
    assert_eq!(json(&cluster, &redrive_one)["putBack"], 1);
    assert_refused(&cluster, &redrive_one, "no such dead letter");
    good(&cluster, &["subscription", "redrive", "s", "--reason=rejected: a"], "");
    assert_eq!(values(&cluster, "consume --subscription s --until-end"), ["a", "a", "d"]);

    assert_refused(&cluster, "subscription skip-dead-letters s --yes", "--all");
    assert_refused(&cluster, "subscription skip-dead-letters s --all", "skips 4 dead letters");
    good(&cluster, &["subscription", "skip-dead-letters", "s", "--reason-contains=: c", "-y"], "");
    json(&cluster, &format!("subscription skip-dead-letters s {} --yes", place_of("e")));
    let waiting = json(&cluster, "subscription dead-letters s");
    assert!(waiting[0]["reason"] == "rejected: ab" && waiting[1].is_null(), "{waiting}");

    assert_eq!(json(&cluster, "subscription redrive s")["putBack"], 1);
    assert_eq!(values(&cluster, "consume --subscription s --until-end"), ["ab"]);
    assert_eq!(json(&cluster, "subscription redrive other")["putBack"], 7);
}
