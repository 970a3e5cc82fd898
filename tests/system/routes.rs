//! Routing and delivery over three real processes: patterns, routing keys, priorities, push, seeks
//! to a snapshot, and results that are published together with an acknowledgement.

use crate::cluster::endpoint::endpoint;
use crate::cluster::{
    backlog, empty, make_topic, next, read_all, spec, start, start_with_partitions, subscribe, weir,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use weir_client::producer::{Options, Producer};
use weir_client::subscriber::{self, Delivered, Subscriber};
use weir_client::{Client, Error, Record};
use weir_harness::{Cluster, PATIENCE, eventually};
use weir_proto::v1;

fn record(value: &str, headers: &[(&str, &str)]) -> Record {
    let headers =
        headers.iter().map(|(n, v)| ((*n).to_owned(), Some((*v).to_owned().into()))).collect();
    Record { value: Some(value.to_owned().into()), headers, ..Default::default() }
}

async fn publish(client: &Client, topic: &str, records: Vec<Record>) {
    let producer = Producer::open(client, topic, Options::default()).await.unwrap();
    for record in records {
        producer.send(record).await.unwrap().await.unwrap();
    }
}

/// Repeats a command until its output is `right`. The output may be slightly out of date, and it
/// lacks partitions without a leader.
async fn prints(cluster: &Cluster, args: &[&str], right: impl Fn(&serde_json::Value) -> bool) {
    eventually(&format!("weir {args:?}"), async || {
        let said: serde_json::Value = serde_json::from_str(&weir(cluster, args)).unwrap();
        if right(&said) { Ok(()) } else { Err(said) }
    })
    .await;
}

fn value(delivered: &Delivered) -> String {
    String::from_utf8(delivered.message.record.value.clone().unwrap().to_vec()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_starts_at_the_time_it_declares() {
    let (cluster, client) = start_with_partitions(3, 2).await;
    publish(&client, "t", (0..20).map(|n| record(&format!("before {n}"), &[])).collect()).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    let time = std::time::SystemTime::now();
    tokio::time::sleep(Duration::from_millis(300)).await;
    publish(&client, "t", (0..20).map(|n| record(&format!("after {n}"), &[])).collect()).await;
    let start_ms = time.duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64;
    let timed = v1::SubscriptionSpec {
        start_ms: Some(start_ms),
        from_earliest: false,
        ..spec("t", v1::SubscriptionMode::Shared)
    };
    subscribe(&client, "timed", timed).await.unwrap();
    let mut reader = Subscriber::open(&client, "timed", Default::default()).await.unwrap();
    let mut found = BTreeSet::new();
    while found.len() < 20 {
        let delivered = next(&mut reader).await;
        found.insert(value(&delivered));
        delivered.ack();
    }
    assert!(found.iter().all(|v| v.starts_with("after")), "{found:?}");
    reader.close().await;
    // the same by hand
    weir(
        &cluster,
        &[
            "subscription",
            "seek",
            "timed",
            "--to",
            &humantime::format_rfc3339_millis(time).to_string(),
        ],
    );
    let mut reader = Subscriber::open(&client, "timed", Default::default()).await.unwrap();
    assert!(value(&next(&mut reader).await).starts_with("after"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_reads_topics_that_come_later_from_their_beginning_and_routing_keys_choose() {
    let (cluster, client) = empty(3);
    make_topic(&client, "orders.eu", 2, 3).await;
    make_topic(&client, "refunds.eu", 1, 3).await;
    subscribe(&client, "all", spec("orders.*", v1::SubscriptionMode::Shared)).await.unwrap();
    let keyed = v1::SubscriptionSpec {
        routing_keys: vec!["*.paid.#".into()],
        ..spec("orders.*", v1::SubscriptionMode::Exclusive)
    };
    subscribe(&client, "paid", keyed).await.unwrap();
    let mut all = Subscriber::open(&client, "all", Default::default()).await.unwrap();
    publish(&client, "refunds.eu", vec![record("not wanted", &[])]).await;
    publish(&client, "orders.eu", vec![record("first", &[("weir-routing-key", "eu.paid")])]).await;
    let first = next(&mut all).await;
    assert_eq!((value(&first).as_str(), &*first.message.topic), ("first", "default/orders.eu"));
    first.ack();
    make_topic(&client, "orders.us", 2, 3).await;
    let later = ["eu.open", "us.paid.cash", "paid", "us.paid"]
        .map(|k| record(k, &[("weir-routing-key", k)]));
    publish(&client, "orders.us", later.to_vec()).await;
    let mut found = BTreeSet::new();
    while found.len() < 4 {
        let delivered = next(&mut all).await;
        assert_eq!(&*delivered.message.topic, "default/orders.us");
        found.insert(value(&delivered));
        delivered.ack();
    }
    all.close().await;
    let mut paid = Subscriber::open(&client, "paid", Default::default()).await.unwrap();
    let mut found = BTreeSet::new();
    while found.len() < 3 {
        let delivered = next(&mut paid).await;
        found.insert(value(&delivered));
        delivered.ack();
    }
    assert_eq!(
        found.iter().map(String::as_str).collect::<Vec<_>>(),
        ["first", "us.paid", "us.paid.cash"]
    );
    // deleting one topic does not interrupt the delivery of the others
    weir(&cluster, &["topic", "delete", "orders.us"]);
    publish(&client, "orders.eu", vec![record("last", &[("weir-routing-key", "eu.paid")])]).await;
    assert_eq!(value(&next(&mut paid).await), "last");
    let left =
        |said: &serde_json::Value| said["partitions"].as_array().is_some_and(|p| p.len() == 2);
    prints(&cluster, &["subscription", "describe", "all", "-o", "json"], left).await;
    for (bad, reason) in [("orders.*x", "PATTERN"), ("or@ders.#", "NAME")] {
        let refused =
            subscribe(&client, "bad", spec(bad, v1::SubscriptionMode::Shared)).await.unwrap_err();
        assert!(matches!(&refused, Error::Refused { reason: r, .. } if r == reason), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn urgent_messages_overtake_and_one_consumer_holds_no_more_than_it_may() {
    const COUNT: usize = 2_000;
    const URGENT: usize = COUNT - 5;
    let (_cluster, client) = start(3).await;
    // the broker needs several turns to read the messages with this filter
    let filter = format!("!headers.note.matches('{}')", "(a|b)*c".repeat(8));
    let wanted = v1::SubscriptionSpec {
        priorities: true,
        in_flight_consumer_max: Some(1),
        filter,
        ..spec("t", v1::SubscriptionMode::Shared)
    };
    subscribe(&client, "s", wanted.clone()).await.unwrap();
    let note = "ab".repeat(50);
    let message = |at: usize| {
        let priority = if at >= URGENT { "9" } else { "1" };
        record(&at.to_string(), &[("weir-priority", priority), ("note", &note)])
    };
    let producer = Producer::open(&client, "t", Options::default()).await.unwrap();
    let mut receipts = Vec::new();
    for at in 0..COUNT {
        receipts.push(producer.send(message(at)).await.unwrap());
    }
    for receipt in receipts {
        receipt.await.unwrap();
    }
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    let mut order = Vec::new();
    while order.len() < 100 {
        let delivered = next(&mut subscriber).await;
        let at = value(&delivered).parse::<usize>().unwrap();
        if !order.contains(&at) {
            order.push(at); // a change of the leader may cause a redelivery
        }
        delivered.ack();
    }
    assert_eq!(order[..5], (URGENT..COUNT).collect::<Vec<_>>());
    assert_eq!(order[5..], (0..95).collect::<Vec<_>>());
    let ordered = v1::SubscriptionSpec { mode: v1::SubscriptionMode::KeyShared.into(), ..wanted };
    let refused = subscribe(&client, "ordered", ordered).await.unwrap_err();
    assert!(refused.to_string().contains("mode shared"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_pushed_until_accepted_although_leaders_fail_or_become_dead_letters() {
    const COUNT: usize = 60;
    let (cluster, client) = start_with_partitions(3, 2).await;
    make_topic(&client, "dead", 1, 3).await;
    let taken: Arc<Mutex<BTreeMap<String, u32>>> = Default::default();
    let closed = Arc::new(AtomicBool::new(true));
    let (seen, shut) = (taken.clone(), closed.clone());
    let endpoint = endpoint(move |request| {
        assert!(request.contains("ce-specversion: 1.0"), "{request}");
        let body = request.rsplit("\r\n").next().unwrap_or_default().to_owned();
        if shut.load(Ordering::Relaxed) {
            return 503; // not now
        }
        if body == "poison" {
            return 400;
        }
        *seen.lock().unwrap().entry(body).or_default() += 1;
        204
    })
    .await;
    let wanted = v1::SubscriptionSpec {
        push: Some(v1::Push {
            endpoint,
            concurrency: Some(4),
            timeout_ms: Some(30_000),
            headers: Vec::new(),
        }),
        deliveries_max: Some(3),
        dead_letter_topic: "dead".into(),
        ..spec("t", v1::SubscriptionMode::Shared)
    };
    subscribe(&client, "s", wanted).await.unwrap();
    publish(&client, "t", (0..COUNT / 2).map(|at| record(&at.to_string(), &[])).collect()).await;
    // responses of an unavailable endpoint do not count as delivery attempts
    tokio::time::sleep(Duration::from_secs(2)).await;
    closed.store(false, Ordering::Relaxed);
    publish(&client, "t", vec![record("poison", &[])]).await;
    cluster.kill("weir-0");
    publish(&client, "t", (COUNT / 2..COUNT).map(|at| record(&at.to_string(), &[])).collect())
        .await;
    let dead = eventually("all are taken or dead", async || {
        let dead = read_all(&client, "dead", 1).await;
        let taken = taken.lock().unwrap().len();
        if taken == COUNT && !dead.is_empty() { Ok(dead) } else { Err((taken, dead.len())) }
    })
    .await;
    let dead: Vec<_> = dead.iter().map(|m| m.record.value.clone().unwrap()).collect();
    assert_eq!(dead, ["poison"]);
    let twice = taken.lock().unwrap().values().filter(|n| **n > 1).count();
    println!("{COUNT} messages pushed over a killed leader, {twice} more than once");
    let bad = v1::Push { endpoint: "mail.shop".into(), ..Default::default() };
    let bad = v1::SubscriptionSpec { push: Some(bad), ..spec("t", v1::SubscriptionMode::Shared) };
    let refused = subscribe(&client, "bad", bad).await.unwrap_err();
    assert!(refused.to_string().contains("must be an http:// or https:// URL"), "{refused}");
}

/// Handles messages until the subscription `s` has this backlog. A change of the leader loses
/// acknowledgements, and their messages are delivered again.
async fn work_down_to(
    wanted: u64,
    client: &Client,
    subscriber: &mut Subscriber,
    mut handle: impl FnMut(Delivered),
) {
    let (pause, end) = (Duration::from_millis(200), Instant::now() + PATIENCE);
    while backlog(client, "s", &["t"]).await != wanted {
        assert!(Instant::now() < end, "the backlog is never {wanted}");
        while let Ok(delivered) = tokio::time::timeout(pause, next(subscriber)).await {
            handle(delivered);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_brings_back_what_was_not_acked_then() {
    let (cluster, client) = start_with_partitions(3, 2).await;
    subscribe(&client, "s", spec("t", v1::SubscriptionMode::Shared)).await.unwrap();
    publish(&client, "t", (0..40).map(|at| record(&at.to_string(), &[])).collect()).await;
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    let acked: BTreeSet<String> = (0..40).step_by(2).map(|at| at.to_string()).collect();
    let mut held = Vec::new();
    work_down_to(20, &client, &mut subscriber, |delivered| {
        if acked.contains(&value(&delivered)) { delivered.ack() } else { held.push(delivered) }
    })
    .await;
    weir(&cluster, &["subscription", "snapshot", "s", "half"]);
    held.into_iter().for_each(Delivered::ack);
    work_down_to(0, &client, &mut subscriber, Delivered::ack).await;
    subscriber.close().await;
    cluster.kill("weir-1"); // snapshots are replicated like acknowledgements
    let listed = ["subscription", "snapshots", "s", "-o", "json"];
    prints(&cluster, &listed, |said| said[0]["holds"] == 20).await;
    weir(&cluster, &["subscription", "seek", "s", "--to-snapshot", "half"]);
    let is_back = |said: &serde_json::Value| {
        said["backlog"] == 20 && said["partitions"].as_array().is_some_and(|p| p.len() == 2)
    };
    prints(&cluster, &["subscription", "describe", "s", "-o", "json"], is_back).await;
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    let mut again = BTreeSet::new();
    work_down_to(0, &client, &mut subscriber, |delivered| {
        again.insert(value(&delivered));
        delivered.ack();
    })
    .await;
    assert_eq!(again.len(), 20, "{again:?}");
    assert!(again.is_disjoint(&acked), "{again:?}; acknowledged before the snapshot: {acked:?}");
    assert!(
        subscriber::seek_to_snapshot(&client, "s", "none")
            .await
            .unwrap_err()
            .to_string()
            .contains("no snapshot")
    );
    weir(&cluster, &["subscription", "snapshot", "s", "half", "--delete"]);
    prints(&cluster, &listed, |said| *said == serde_json::json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_is_published_once_with_its_ack_while_leaders_are_killed() {
    const COUNT: usize = 400;
    let (cluster, client) = empty(3);
    make_topic(&client, "work", 2, 3).await;
    make_topic(&client, "results", 2, 3).await;
    let quick = v1::SubscriptionSpec {
        ack_deadline_ms: Some(2_000),
        ..spec("work", v1::SubscriptionMode::Shared)
    };
    subscribe(&client, "s", quick).await.unwrap();
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    publish(&client, "work", (0..COUNT).map(|at| record(&at.to_string(), &[])).collect()).await;
    let mut kills = vec![(100, "weir-0"), (250, "weir-1")];
    // A message is counted once, and only when its acknowledgement is confirmed: a killed leader
    // may have published the result without it.
    let (done, mut confirmed) = watch::channel(BTreeSet::new());
    let work = async {
        loop {
            let delivered = subscriber.next().await.expect("an open subscription").unwrap();
            let task = value(&delivered);
            if kills.first().is_some_and(|(at, _)| done.borrow().len() >= *at) {
                cluster.kill(kills.remove(0).1);
            }
            let result = record(&format!("result of {task}"), &[]);
            match delivered.ack_with_publish("results", vec![result]).await {
                Ok(_) => done.send_modify(|done| done.extend([task])),
                // the lease has ended, and the message is redelivered
                Err(Error::Refused { reason, .. }) => assert_eq!(reason, "NOT_DELIVERED"),
                Err(Error::Deadline { .. }) => {}
                Err(other) => panic!("{other:?}"),
            }
        }
    };
    let finished = async {
        let all = confirmed.wait_for(|done| done.len() == COUNT);
        drop(tokio::time::timeout(PATIENCE, all).await.expect("all are acknowledged in time"));
        let is_empty = |said: &serde_json::Value| {
            said["backlog"] == 0 && said["partitions"].as_array().is_some_and(|p| p.len() == 2)
        };
        prints(&cluster, &["subscription", "describe", "s", "-o", "json"], is_empty).await;
    };
    tokio::select! {
        () = work => {}
        () = finished => {}
    }
    let results = read_all(&client, "results", 2).await;
    let distinct: BTreeSet<_> = results.iter().map(|m| m.record.value.clone().unwrap()).collect();
    assert_eq!((results.len(), distinct.len()), (COUNT, COUNT), "each result once");
}
