//! The twenty scenarios. After each, its consumers work off the backlog, and the checker judges
//! the history. Assertions here cover only what the checker does not know.

use super::run::{BATCH_BYTES_MAX, IDLE, KEYS, Run, can};
use crate::cluster;
use futures::future::LocalBoxFuture;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::{Duration, Instant};
use weir_client::producer::Producer;
use weir_client::{Record, proto as v1};
use weir_harness::{Signal, eventually};
use weir_proto::v1::SubscriptionMode::{self, Exclusive, KeyShared, Shared};

pub(super) struct Scenario {
    pub(super) name: &'static str,
    /// Capability that the adapter must have.
    pub(super) needs: Option<&'static str>,
    /// True if it stops a broker, and therefore gets a cluster of its own.
    pub(super) has_fault: bool,
    pub(super) play: for<'a> fn(&'a Run<'a>) -> LocalBoxFuture<'a, ()>,
}

impl Scenario {
    pub(super) fn is_offered(&self, hello: &Value) -> bool {
        self.needs.is_none_or(|capability| can(hello, capability))
    }

    pub(super) fn topic(&self) -> String {
        self.name.replace('_', "-")
    }
}

macro_rules! scenario {
    ($name:ident $(, $field:ident: $value:expr)?) => {
        Scenario {
            $($field: $value,)?
            ..Scenario {
                name: stringify!($name),
                needs: None,
                has_fault: false,
                play: |run| Box::pin($name(run)),
            }
        }
    };
}

pub(super) static SCENARIOS: [Scenario; 20] = [
    scenario!(publish_and_receive),
    scenario!(order_by_key, needs: Some("key")),
    scenario!(leader_killed_while_publishing, has_fault: true),
    scenario!(leader_killed_while_receiving, has_fault: true),
    scenario!(entry_broker_killed, has_fault: true),
    scenario!(broker_that_leads_nothing),
    scenario!(redelivery_after_the_deadline, needs: Some("deadline")),
    scenario!(nack_with_delay, needs: Some("delay")),
    scenario!(release_does_not_count, needs: Some("release")),
    scenario!(reject_with_reason, needs: Some("reject")),
    scenario!(dead_letter_after_five_attempts),
    scenario!(extend, needs: Some("extend")),
    scenario!(exclusive_takeover, needs: Some("exclusive")),
    scenario!(shared_fairness),
    scenario!(key_shared_consumers_come_and_go, needs: Some("key")),
    scenario!(topic_grows),
    scenario!(drain_of_the_entry_broker, has_fault: true),
    scenario!(back_pressure),
    scenario!(large_messages),
    scenario!(graceful_stop),
];

/// A lease that does not end during a scenario.
const LONG: Duration = Duration::from_secs(300);
/// A lease whose end a scenario may have to wait for, because a consumer or a response was lost.
pub(super) const MEDIUM: Duration = Duration::from_secs(10);

pub(super) fn spec(mode: SubscriptionMode, lease: Duration) -> v1::SubscriptionSpec {
    let ack_deadline_ms = Some(lease.as_millis() as u64);
    v1::SubscriptionSpec { ack_deadline_ms, ..cluster::spec("", mode) }
}

fn with_dead_letters() -> v1::SubscriptionSpec {
    v1::SubscriptionSpec { deliveries_max: Some(5), ..spec(Shared, LONG) }
}

fn short_lease(run: &Run<'_>) -> Duration {
    Duration::from_millis(run.hello["deadline_ms_min"].as_u64().unwrap_or(0).max(4_000))
}

/// Declares one partition with one message, and returns a consumer.
async fn one_message(run: &Run<'_>, spec: v1::SubscriptionSpec) -> String {
    run.declare(1, spec).await;
    run.publish(1).await;
    run.open(10).await.unwrap()
}

/// Returns the next message, which must have this delivery attempt if the library reveals it.
async fn attempt(run: &Run<'_>, consumer: &String, wanted: u64) -> Value {
    let message = run.next(&[consumer]).await;
    assert_attempt(&message, wanted);
    message
}

fn assert_attempt(message: &Value, wanted: u64) {
    assert_eq!(message["attempt"].as_u64().unwrap_or(wanted), wanted, "wrong attempt");
}

async fn dead_letter(run: &Run<'_>) -> Record {
    run.work_off().await;
    let mut dead = cluster::read_all(&run.client, &format!("{}-dead", run.name), 1).await;
    assert_eq!(dead.len(), 1, "wrong number of dead letters");
    dead.remove(0).record
}

/// Signals a broker while publishes are in flight, and publishes until after it is back.
async fn fail_under_load(run: &Run<'_>, broker: usize, signal: Signal, consumers: &[&String]) {
    run.prepare_fault();
    let (is_back, is_done) = (Cell::new(false), Cell::new(false));
    let publish = async {
        while !is_back.get() {
            run.publish(5 * KEYS).await;
            tokio::time::sleep(3 * IDLE).await;
        }
        run.publish(2 * KEYS).await;
        is_done.set(true);
    };
    let fail = async {
        run.fail(broker, signal).await;
        is_back.set(true);
    };
    let work = async {
        while !is_done.get() {
            run.work_for(consumers, Duration::ZERO).await;
        }
    };
    futures::join!(publish, fail, work);
}

/// Returns the lease for a scenario that closes a consumer with messages. On a busy machine, a
/// shorter one can end while the scenario holds them.
fn lease_until_close(run: &Run<'_>) -> Duration {
    if can(run.hello, "close") { LONG } else { MEDIUM }
}

/// Returns a consumer that has acknowledged some messages for good, and holds others.
async fn busy_consumer(run: &Run<'_>, mode: SubscriptionMode, lease: Duration) -> String {
    // Without keys, only one partition has an order, and is certain to get the messages.
    let partitions = if mode == Shared || can(run.hello, "key") { 3 } else { 1 };
    run.declare(partitions, spec(mode, lease)).await;
    run.publish(24).await;
    let consumer = run.open(30).await.unwrap();
    run.work_off().await;
    run.publish(64).await;
    run.work(&[&consumer], 10).await;
    consumer
}

async fn publish_and_receive(run: &Run<'_>) {
    run.declare(3, spec(Shared, LONG)).await;
    run.open(100).await.unwrap();
    run.publish(100).await;
}

async fn order_by_key(run: &Run<'_>) {
    run.declare(3, spec(KeyShared, LONG)).await;
    run.publish(80).await;
    run.work(&[&run.open(30).await.unwrap()], 80).await;
    run.open(30).await.unwrap();
    run.publish(80).await;
}

/// The restarted broker takes the partition back while the consumer receives.
async fn leader_killed_while_publishing(run: &Run<'_>) {
    run.declare(1, spec(KeyShared, MEDIUM)).await;
    run.publish(24).await;
    fail_under_load(run, run.leader().await, Signal::KILL, &[]).await;
    run.open(100).await.unwrap();
}

async fn leader_killed_while_receiving(run: &Run<'_>) {
    let consumer = busy_consumer(run, KeyShared, MEDIUM).await;
    fail_under_load(run, run.leader().await, Signal::KILL, &[&consumer]).await;
}

async fn entry_broker_killed(run: &Run<'_>) {
    let consumer = busy_consumer(run, Shared, MEDIUM).await;
    fail_under_load(run, run.entry.get(), Signal::KILL, &[&consumer]).await;
}

async fn drain_of_the_entry_broker(run: &Run<'_>) {
    let consumer = busy_consumer(run, KeyShared, MEDIUM).await;
    fail_under_load(run, run.entry.get(), Signal::TERM, &[&consumer]).await;
}

/// The producer uses one follower of the only partition, and the consumer the other.
async fn broker_that_leads_nothing(run: &Run<'_>) {
    run.declare(1, spec(Shared, LONG)).await;
    run.publish(40).await;
    run.entry.set((run.leader().await + 2) % 3);
    run.open(10).await.unwrap();
}

async fn redelivery_after_the_deadline(run: &Run<'_>) {
    run.declare(1, spec(Shared, short_lease(run))).await;
    let consumer = run.open(10).await.unwrap();
    let before_lease = Instant::now();
    run.publish(1).await;
    run.expect_again(&attempt(run, &consumer, 1).await);

    // An election ends the lease without a failure, so each may repeat the first attempt once.
    let mut message = run.next(&[&consumer]).await;
    let mut repeats = 0;
    while message["attempt"] == 1 && repeats < run.elections().await {
        repeats += 1;
        run.expect_again(&message);
        message = run.next(&[&consumer]).await;
    }

    assert_attempt(&message, 2);
    run.ack(&message);
    assert!(before_lease.elapsed() + IDLE >= short_lease(run), "redelivered early");
}

async fn nack_with_delay(run: &Run<'_>) {
    let consumer = one_message(run, spec(Shared, LONG)).await;
    let (message, delay) = (attempt(run, &consumer, 1).await, short_lease(run));
    let before_nack = Instant::now();
    run.settle(&message, json!({"as": "nack", "delay_ms": delay.as_millis() as u64}))
        .await
        .unwrap();
    run.ack(&attempt(run, &consumer, 2).await);
    assert!(before_nack.elapsed() + IDLE >= delay, "redelivered early");
}

/// The message is released more often than it may fail.
async fn release_does_not_count(run: &Run<'_>) {
    let consumer = one_message(run, with_dead_letters()).await;
    for _ in 0..6 {
        run.settle(&attempt(run, &consumer, 1).await, json!({"as": "release"})).await.unwrap();
    }
    run.ack(&attempt(run, &consumer, 1).await);
}

async fn reject_with_reason(run: &Run<'_>) {
    let consumer = one_message(run, with_dead_letters()).await;
    let message = attempt(run, &consumer, 1).await;
    run.settle(&message, json!({"as": "reject", "reason": "no such user"})).await.unwrap();
    let dead = dead_letter(run).await;
    assert_eq!(dead.header("weir-dead-reason").unwrap(), "rejected");
    if can(run.hello, "reason") {
        assert_eq!(dead.header("weir-dead-detail").unwrap(), "no such user");
    }
}

async fn dead_letter_after_five_attempts(run: &Run<'_>) {
    let consumer = one_message(run, with_dead_letters()).await;
    for number in 1..=5 {
        run.settle(&attempt(run, &consumer, number).await, json!({"as": "nack"})).await.unwrap();
    }
    assert_eq!(dead_letter(run).await.header("weir-dead-deliveries").unwrap(), "5");
}

async fn extend(run: &Run<'_>) {
    let consumer = one_message(run, spec(Shared, short_lease(run))).await;
    let message = attempt(run, &consumer, 1).await;
    run.settle(&message, json!({"as": "extend", "deadline_ms": 300_000})).await.unwrap();
    run.work_for(&[&consumer], short_lease(run) + Duration::from_secs(1)).await;
    run.ack(&message);
}

async fn exclusive_takeover(run: &Run<'_>) {
    let first = busy_consumer(run, Exclusive, lease_until_close(run)).await;
    if let Ok(second) = run.open(30).await {
        run.work(&[&first], 10).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        // A new leader serves the consumer that attaches first.
        let is_waiting = run.held(&second).await == 0;
        assert!(is_waiting || run.elections().await > 0, "two consumers are active");
        run.close(&second).await;
    }
    run.close(&first).await;
    eventually("another consumer takes over", async || run.open(30).await.map(drop)).await;
}

/// Each of three consumers gets at least a quarter of an equal share.
async fn shared_fairness(run: &Run<'_>) {
    run.declare(1, spec(Shared, LONG)).await;
    let mut consumers = Vec::new();
    for _ in 0..3 {
        let consumer = run.open(10).await.unwrap();
        while run.held(&consumer).await == 0 {
            run.publish(4).await;
        }
        consumers.push(consumer);
    }
    run.work_off().await;
    run.publish(120).await;
    let (consumers, mut shares) = (consumers.iter().collect::<Vec<_>>(), [0; 3]);
    for _ in 0..120 {
        let message = run.next(&consumers).await;
        shares[consumers.iter().position(|name| message["client"] == **name).unwrap()] += 1;
        run.ack(&message);
    }
    assert!(shares.iter().all(|share| *share >= 10), "unfair shares: {shares:?}");
}

/// New consumers must not overtake the messages that the first one holds.
async fn key_shared_consumers_come_and_go(run: &Run<'_>) {
    let first = busy_consumer(run, KeyShared, lease_until_close(run)).await;
    let second = run.open(30).await.unwrap();
    run.publish(24).await;
    run.work_for(&[&second], 3 * IDLE).await;
    run.work(&[&first, &second], 10).await;
    let third = run.open(30).await.unwrap();
    run.close(&first).await;
    run.close(&second).await;
    run.publish(24).await;
    run.work(&[&third], 10).await;
    run.open(30).await.unwrap();
}

/// A library's producer may keep its route for long, so the driver writes to the new partitions.
async fn topic_grows(run: &Run<'_>) {
    one_message(run, spec(Shared, LONG)).await;
    run.work_off().await;
    run.apply_topic(3).await;
    let producer = Producer::open(&run.client, &run.name, Default::default()).await.unwrap();
    for partition in 0..3 {
        let (key, value) = run.offer(0, 1);
        let record =
            Record { key: Some(key.into()), value: Some(value.into()), ..Record::default() };
        producer.send_to(partition, record).await.unwrap().await.unwrap();
    }
    run.publish(24).await;
}

/// A consumer that settles nothing stops neither the producer nor another consumer.
async fn back_pressure(run: &Run<'_>) {
    let stuck = one_message(run, spec(Shared, LONG)).await;
    while run.held(&stuck).await == 0 {}
    run.publish(120).await;
    // A library may have prefetched more messages than it has passed on.
    run.work(&[&run.open(30).await.unwrap()], 70).await;
    let held = run.held(&stuck).await;

    // Leases end with their leader, so each new leader may use the whole credit.
    let leaders = 1 + run.elections().await as usize;
    assert!(held <= 10 * leaders, "{held} messages are outstanding from {leaders} leaders");
}

/// The limit includes the headers of the batch and those that a library adds.
async fn large_messages(run: &Run<'_>) {
    one_message(run, spec(Shared, LONG)).await;
    run.publish_one(0, BATCH_BYTES_MAX - 1_024).await.unwrap();
    let error = run.publish_one(0, BATCH_BYTES_MAX + 1).await.expect_err("above the limit");
    assert_eq!(error["kind"], "refused", "{error}");
    run.publish(1).await;
}

/// The consumer stops right after its last acknowledgement.
async fn graceful_stop(run: &Run<'_>) {
    run.close(&busy_consumer(run, Shared, lease_until_close(run)).await).await;
    run.open(30).await.unwrap();
}
