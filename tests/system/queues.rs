//! Features of message queues on three real processes: dead letters, delivery counts that survive
//! failovers, filters, rate limits, and request and reply.

use crate::cluster::{
    backlog, empty, launch, make_topic, number, publish_all, read_all, refreshed, spec,
    start_with_partitions, subscribe, weir,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use weir_client::consumer::Message;
use weir_client::requester::{Requester, reply};
use weir_client::subscriber::Subscriber;
use weir_client::{Client, Error, Record};
use weir_harness::{Cluster, PATIENCE, eventually, eventually_is};
use weir_proto::v1;

fn numbered(number: u64) -> Record {
    let parity = if number.is_multiple_of(2) { "even" } else { "odd" };
    let headers = vec![("parity".to_owned(), Some(parity.into()))];
    Record {
        key: Some(format!("k{}", number % 11).into()),
        value: Some(number.to_string().into()),
        headers,
        ..Default::default()
    }
}

async fn publish(client: &Client, topic: &str, numbers: std::ops::Range<u64>) {
    publish_all(client, topic, numbers.map(numbered)).await.unwrap();
}

/// Consumes messages until `stop` is set. Messages selected by `poison` are refused, the others are
/// acknowledged.
async fn consumer(
    client: Client,
    poison: fn(u64) -> bool,
    acked: Arc<Mutex<BTreeMap<u64, u32>>>,
    stop: Arc<AtomicBool>,
) {
    while !stop.load(Ordering::Relaxed) {
        let Ok(mut subscriber) = Subscriber::open(&client, "s", Default::default()).await else {
            continue;
        };
        let until = Instant::now() + Duration::from_millis(2_500); // consumers leave and join
        while Instant::now() < until && !stop.load(Ordering::Relaxed) {
            let Ok(next) =
                tokio::time::timeout(Duration::from_millis(100), subscriber.next()).await
            else {
                continue;
            };
            let Some(Ok(delivered)) = next else { break };
            let at = number(&delivered.message);
            if poison(at) {
                delivered.nack(None);
            } else {
                *acked.lock().unwrap().entry(at).or_default() += 1;
                delivered.ack();
            }
        }
        subscriber.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_message_is_acknowledged_or_becomes_one_dead_letter_while_leaders_are_killed() {
    const COUNT: u64 = 3_000;
    let poison = |at: u64| at % 50 == 3;
    let (cluster, client) = start_with_partitions(3, 2).await;
    make_topic(&client, "dead", 2, 3).await;
    let wanted = v1::SubscriptionSpec {
        deliveries_max: Some(3),
        dead_letter_topic: "dead".into(),
        backoff_min_ms: 20,
        backoff_max_ms: Some(200),
        ..spec("t", v1::SubscriptionMode::Shared)
    };
    subscribe(&client, "s", wanted).await.unwrap();
    let (acked, stop): (Arc<Mutex<BTreeMap<u64, u32>>>, Arc<AtomicBool>) = Default::default();
    let consumers: Vec<_> = (0..3)
        .map(|_| tokio::spawn(consumer(client.clone(), poison, acked.clone(), stop.clone())))
        .collect();
    for at in 0..3 {
        publish(&client, "t", at * COUNT / 3..(at + 1) * COUNT / 3).await;
        cluster.kill(["weir-0", "weir-1", "weir-2"][at as usize]);
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    let good = (0..COUNT).filter(|at| !poison(*at)).count();
    let bad: BTreeSet<u64> = (0..COUNT).filter(|at| poison(*at)).collect();
    let dead = eventually("all are acknowledged or dead", async || {
        let dead = read_all(&client, "dead", 2).await;
        let done = acked.lock().unwrap().len();
        // a killed leader loses acknowledgements, which the consumers must send again
        if done == good && dead.len() >= bad.len() && backlog(&client, "s", &["t"]).await == 0 {
            return Ok(dead);
        }
        Err(format!("{done} of {good} acked, {} of {} dead", dead.len(), bad.len()))
    })
    .await;
    stop.store(true, Ordering::Relaxed);
    for consumer in consumers {
        consumer.await.unwrap();
    }
    // no further message arrives, and none was moved twice
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(read_all(&client, "dead", 2).await.len(), bad.len());
    assert_eq!(dead.iter().map(number).collect::<BTreeSet<_>>(), bad);
    let header = |m: &Message, name: &str| m.record.header(name).cloned();
    for message in &dead {
        assert_eq!(header(message, "weir-dead-subscription").unwrap(), "default/s");
        assert_eq!(header(message, "weir-dead-deliveries").unwrap(), "3");
    }
    let again = acked.lock().unwrap().values().filter(|n| **n > 1).count();
    println!(
        "{good} acked ({again} of them more than once), {} dead letters, each once; \
         3 leaders killed",
        bad.len()
    );
    // after the cause of the failures is fixed, the dead letters are redriven, to this subscription
    // only
    subscribe(&client, "other", spec("t", v1::SubscriptionMode::Shared)).await.unwrap();
    let said = weir(&cluster, &["subscription", "redrive", "s"]);
    assert_eq!(said, format!("{} dead letters of s redriven\n", bad.len()));
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    let mut redriven = BTreeSet::new();
    while redriven.len() < bad.len() {
        let next = crate::cluster::next(&mut subscriber).await;
        redriven.insert(number(&next.message));
        next.ack();
    }
    assert_eq!(redriven, bad);
    subscriber.close().await;
    assert_eq!(weir(&cluster, &["subscription", "redrive", "s"]), "0 dead letters of s redriven\n");
    let mut other = Subscriber::open(&client, "other", Default::default()).await.unwrap();
    // by position, because messages are redelivered when the leadership moves back
    let (mut seen, end) = (BTreeMap::new(), Instant::now() + PATIENCE);
    while seen.len() < COUNT as usize || backlog(&client, "other", &["t"]).await > 0 {
        assert!(Instant::now() < end, "{} of {COUNT} messages have arrived", seen.len());
        while let Ok(next) = tokio::time::timeout(Duration::from_millis(200), other.next()).await {
            let next = next.unwrap().unwrap();
            seen.insert((next.message.partition, next.message.offset), number(&next.message));
            next.ack();
        }
    }
    let mut seen: Vec<u64> = seen.into_values().collect();
    seen.sort_unstable();
    assert_eq!(seen, Vec::from_iter(0..COUNT), "another subscription gets no redriven message");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_returns_each_letter_once_from_the_present_and_former_dead_letter_topics() {
    let (cluster, client) = empty(1);
    for topic in ["t", "dead-1", "dead-2"] {
        make_topic(&client, topic, 1, 1).await;
    }
    let move_to = async |topic: &str| {
        let wanted = v1::SubscriptionSpec {
            deliveries_max: Some(1),
            dead_letter_topic: topic.into(),
            ..spec("t", v1::SubscriptionMode::Shared)
        };
        subscribe(&client, "s", wanted).await.unwrap();
    };
    move_to("dead-1").await;
    publish(&client, "t", 0..5).await;
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    for _ in 0..5 {
        subscriber.next().await.unwrap().unwrap().nack(None);
    }
    subscriber.close().await;
    eventually_is("dead letters", 5, async || read_all(&client, "dead-1", 1).await.len()).await;
    let redrive =
        |more: &[&str]| weir(&cluster, &[&["subscription", "redrive", "s"], more].concat());
    assert_eq!(redrive(&["--max", "2"]), "2 dead letters of s redriven\n");
    move_to("dead-2").await;
    // while another redrive runs
    let request = v1::OpenRedriveRequest { subscription: "s".into() };
    let opened = client.admin().await.unwrap().open_redrive(request).await.unwrap().into_inner();
    assert_eq!(opened.positions.len(), 2);
    client.refresh().await.unwrap();
    let mut running = Vec::new();
    for position in &opened.positions {
        running.push(Subscriber::open(&client, position, Default::default()).await.unwrap());
    }
    let (_, _, error) = crate::cluster::run(&cluster, &["subscription", "redrive", "s"], "");
    assert!(error.contains("another redrive of subscription s is running"), "{error}");
    for other in running {
        other.close().await;
    }
    assert_eq!(redrive(&[]), "3 dead letters of s redriven\n");
    move_to("dead-1").await;
    assert_eq!(redrive(&[]), "0 dead letters of s redriven\n");
    assert_eq!(read_all(&client, "t", 1).await.len(), 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_delivery_attempts_survives_the_leader() {
    // leadership would return to a restarted broker, and lose a count that is not in the log yet
    let (cluster, client) = launch(Cluster::builder().brokers(3).arg("--no-restart"));
    make_topic(&client, "t", 1, 3).await;
    subscribe(&client, "s", spec("t", v1::SubscriptionMode::Failover)).await.unwrap();
    publish(&client, "t", 0..1).await;
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    let mut deliveries = Vec::new();
    for at in 0..4 {
        let next = crate::cluster::next(&mut subscriber).await;
        deliveries.push(next.message.delivery_attempt);
        if at != 1 {
            next.nack(Some(Duration::from_millis(300)));
            continue;
        }
        let leader = refreshed(&client).await.leader("t", 0).unwrap();
        let mut calls =
            v1::subscriber_client::SubscriberClient::new(client.channel(&leader).unwrap());
        // This leader must not deliver it again. Its successor does not know the delay.
        let delay_ms = Some(3_600_000);
        let failed = v1::Nacked { start: 0, end: 1, delay_ms, uncounted: false, reject: None };
        let nack = v1::NackRequest {
            subscription: "s".into(),
            offsets: vec![failed],
            partition: Some(0),
            ..Default::default()
        };
        calls.nack(nack).await.unwrap();
        // an acknowledgement after it, even of an empty range, is in the log together with the
        // delivery count or after it
        let nothing = vec![v1::OffsetRange { start: 1, end: 2 }];
        let barrier = v1::AcknowledgeRequest {
            subscription: "s".into(),
            offsets: nothing,
            partition: Some(0),
            ..Default::default()
        };
        assert_eq!(calls.acknowledge(barrier).await.unwrap().into_inner().acknowledged, 0);
        drop(next);
        cluster.kill(&crate::cluster::leader(&client, "t").await.1);
    }
    assert_eq!(deliveries, [1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_select_messages_and_rates_limit_delivery() {
    let (_cluster, client) = start_with_partitions(1, 2).await;
    let bad = v1::SubscriptionSpec {
        filter: "headers.parity = 'even'".into(),
        ..spec("t", v1::SubscriptionMode::Shared)
    };
    let Err(Error::Refused { reason, message, .. }) = subscribe(&client, "s", bad).await else {
        panic!("an invalid filter was accepted")
    };
    assert_eq!(reason, "FILTER");
    assert!(message.starts_with("filter, column 16"), "{message}");
    for mode in [v1::SubscriptionMode::Shared, v1::SubscriptionMode::Exclusive] {
        let even =
            v1::SubscriptionSpec { filter: "headers.parity == 'even'".into(), ..spec("t", mode) };
        subscribe(&client, &format!("even-{}", mode as i32), even).await.unwrap();
    }
    let slow = v1::SubscriptionSpec {
        messages_per_second: Some(200),
        burst_messages: Some(20),
        ..spec("t", v1::SubscriptionMode::Shared)
    };
    subscribe(&client, "slow", slow).await.unwrap();
    publish(&client, "t", 0..1_000).await;
    for name in ["even-2", "even-0"] {
        let mut subscriber = Subscriber::open(&client, name, Default::default()).await.unwrap();
        let mut seen = Vec::new();
        while seen.len() < 500 {
            let next = crate::cluster::next(&mut subscriber).await;
            seen.push(number(&next.message));
            next.ack();
        }
        seen.sort_unstable();
        assert_eq!(seen, (0..500).map(|at| at * 2).collect::<Vec<_>>(), "{name}");
        subscriber.close().await;
        // messages that do not match count as processed, so they do not delay retention
        eventually_is("the backlog is empty", 0, async || backlog(&client, name, &["t"]).await)
            .await;
    }
    let begun = Instant::now();
    let mut subscriber = Subscriber::open(&client, "slow", Default::default()).await.unwrap();
    for _ in 0..400 {
        let next = crate::cluster::next(&mut subscriber).await;
        next.ack();
    }
    // 400 messages at a rate of 200 per second, with a burst of 20: a lower bound that does not
    // depend on the load of the machine
    assert!(begun.elapsed() > Duration::from_millis(1_800), "{:?}", begun.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn replies_reach_the_requester_at_any_broker() {
    let (cluster, client) = empty(3);
    make_topic(&client, "work", 3, 3).await;
    subscribe(&client, "worker", spec("work", v1::SubscriptionMode::Shared)).await.unwrap();
    let worker = client.clone();
    let task = tokio::spawn(async move {
        let mut subscriber = Subscriber::open(&worker, "worker", Default::default()).await.unwrap();
        while let Some(Ok(job)) = subscriber.next().await {
            let doubled = (number(&job.message) * 2).to_string();
            let answer = Record { value: Some(doubled.into()), ..Default::default() };
            let first = reply(&worker, &job.message.record, answer.clone()).await;
            if first.is_ok() {
                // sent twice; the second reply is discarded
                let _ = reply(&worker, &job.message.record, answer).await;
            }
            job.ack();
        }
    });
    let mut asked = Vec::new();
    for server in cluster.servers.split(',') {
        let asker = Client::new(server).unwrap();
        asked.push(tokio::spawn(async move {
            let requester = Requester::open(&asker);
            for at in 0..40 {
                let answer = requester.request("work", numbered(at), PATIENCE).await.unwrap();
                assert_eq!(answer.value.unwrap(), (at * 2).to_string());
            }
        }));
    }
    for asker in asked {
        asker.await.unwrap();
    }
    let late = Requester::open(&client).request("work", numbered(1), Duration::ZERO).await;
    assert!(matches!(late, Err(Error::Deadline { .. })), "{late:?}");
    assert!(!task.is_finished(), "the worker failed because a requester has left");
    task.abort();
    let gone = Record {
        headers: vec![
            ("weir-reply-to".into(), Some("1/nobody".into())),
            ("weir-correlation-id".into(), Some("x".into())),
        ],
        ..Default::default()
    };
    let Err(Error::Refused { reason, .. }) = reply(&client, &gone, Record::default()).await else {
        panic!("a reply without a requester was accepted")
    };
    assert_eq!(reason, "NO_INBOX");
}
