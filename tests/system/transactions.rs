//! Transactions over real processes: all or nothing, and once, whichever broker is killed.

use crate::cluster::{
    backlog, empty, make_topic, make_topic_of, next, publish_all, read_all, spec, subscribe,
};
use futures::StreamExt as _;
use futures::stream::{BoxStream, select_all, unfold};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::timeout;
use weir_checker::transactions::{TransactionEvent, TransactionHistory};
use weir_checker::{LeaseKey, Log, RecordPosition};
use weir_client::subscriber::{Delivered, Options, Subscriber};
use weir_client::transaction::{Checks, CommitError, Decision, HalfMessage, TransactionalProducer};
use weir_client::{Client, Record, proto as v1};
use weir_harness::{eventually, eventually_is, setting};

const WORKERS: usize = 8;
const ACCOUNTS: usize = 20;
const TOPICS: usize = 6;
const PARTITIONS: u32 = 2;
const OPENING_AMOUNT: i64 = 1_000;
const KILL_EVERY: Duration = Duration::from_secs(2);
/// Time for which a worker holds one balance while it waits for a second.
const HOLD_MAX: Duration = Duration::from_millis(200);

/// Name of the topic of an account, and of its subscription.
fn topic_of(account: usize) -> String {
    format!("accounts-{}", account % TOPICS)
}

/// Numbers the partitions of all topics, because the checker knows no topics.
fn partition_number(topic: usize, partition: u32) -> u32 {
    topic as u32 * PARTITIONS + partition
}

/// Returns a delivered balance and its position.
fn received(delivered: &Delivered) -> (Balance, RecordPosition) {
    let message = &delivered.message;
    let balance = Balance::of(&message.record);
    let partition = partition_number(balance.account % TOPICS, message.partition);
    (balance, RecordPosition { partition, offset: message.offset })
}

/// One version of an account. Only its latest one is not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Balance {
    account: usize,
    version: usize,
    amount: i64,
    /// The transfer that has published it.
    transfer: String,
}

impl Balance {
    fn of(record: &Record) -> Self {
        let value = str::from_utf8(record.value.as_ref().unwrap()).unwrap();
        let (account, version, amount, transfer) = serde_json::from_str(value).unwrap();
        Self { account, version, amount, transfer }
    }

    fn record(&self) -> Record {
        let value = serde_json::json!([self.account, self.version, self.amount, self.transfer]);
        keyed(&self.account.to_string(), &value.to_string())
    }
}

fn keyed(key: &str, value: &str) -> Record {
    let (key, value) = (Some(key.to_owned().into()), Some(value.to_owned().into()));
    Record { key, value, ..Default::default() }
}

/// What the workers share with the test.
#[derive(Default)]
struct Progress {
    committed: AtomicU64,
    unanswered: AtomicU64,
    must_stop: AtomicBool,
    history: Mutex<TransactionHistory<Balance>>,
}

impl Progress {
    fn observe(&self, worker: usize, event: TransactionEvent<Balance>) {
        self.history.lock().unwrap().push(worker as u64, event);
    }

    fn observe_read(&self, worker: usize, delivered: &Delivered) {
        let (value, at) = received(delivered);
        self.observe(worker, TransactionEvent::Read { at, value });
    }
}

async fn open_balances(client: &Client) -> BoxStream<'static, Delivered> {
    let mut streams = Vec::new();
    for topic in (0..TOPICS).map(topic_of) {
        let options = Options { credit: 1, ..Default::default() };
        let subscriber = Subscriber::open(client, &topic, options).await.unwrap();
        let next = |mut subscriber: Subscriber| async move {
            let delivered = subscriber.next().await.expect("the subscription is open").unwrap();
            Some((delivered, subscriber))
        };
        streams.push(unfold(subscriber, next).boxed());
    }
    select_all(streams).boxed()
}

/// Transfers amounts until it must stop, and returns the number of its transfers.
async fn work(
    worker: usize,
    mut producer: TransactionalProducer,
    mut balances: BoxStream<'static, Delivered>,
    progress: Arc<Progress>,
) -> usize {
    let mut transfers = 0;
    while !progress.must_stop.load(Relaxed) {
        let Ok(Some(from)) = timeout(HOLD_MAX, balances.next()).await else { continue };
        progress.observe_read(worker, &from);
        let Ok(Some(to)) = timeout(HOLD_MAX, balances.next()).await else {
            from.release(); // the others may wait for it
            continue;
        };
        progress.observe_read(worker, &to);
        if from.message.record.key == to.message.record.key {
            // One of them was delivered before a failover.
            from.release();
            to.release();
            continue;
        }
        let transfer = format!("{worker}-{transfers}");
        transfers += 1;
        let amount = fastrand::i64(1..100);
        let mut transaction = producer.begin();
        progress.observe(worker, TransactionEvent::Begun);
        for (delivered, change) in [(from, -amount), (to, amount)] {
            let (mut balance, at) = received(&delivered);
            balance.version += 1;
            balance.amount += change;
            balance.transfer.clone_from(&transfer);
            transaction.publish(&topic_of(balance.account), balance.record());
            progress.observe(worker, TransactionEvent::Published { value: balance });
            transaction.ack(delivered);
            let message = LeaseKey { subscription: 0, at };
            progress.observe(worker, TransactionEvent::Acknowledged { message });
        }
        progress.observe(worker, TransactionEvent::Committing);
        match transaction.commit().await {
            Ok(()) => {
                progress.observe(worker, TransactionEvent::Committed);
                progress.committed.fetch_add(1, Relaxed);
            }
            Err(CommitError::Aborted(_)) => progress.observe(worker, TransactionEvent::Aborted),
            Err(CommitError::Unknown(_)) => {
                progress.unanswered.fetch_add(1, Relaxed);
            }
            Err(error @ CommitError::Fenced(_)) => panic!("{transfer}: {error}"),
        }
    }
    transfers
}

async fn open_accounts(client: &Client, progress: &Progress) {
    for topic in (0..TOPICS).map(topic_of) {
        make_topic(client, &topic, PARTITIONS, 3).await;
        subscribe(client, &topic, spec(&topic, v1::SubscriptionMode::Shared)).await.unwrap();
    }
    // To the checker, the opening balances are one transaction of a further worker.
    progress.observe(WORKERS, TransactionEvent::Begun);
    for account in 0..ACCOUNTS {
        let first = Balance { account, version: 0, amount: OPENING_AMOUNT, transfer: "".into() };
        publish_all(client, &topic_of(account), [first.record()]).await.unwrap();
        progress.observe(WORKERS, TransactionEvent::Published { value: first });
    }
    progress.observe(WORKERS, TransactionEvent::Committing);
    progress.observe(WORKERS, TransactionEvent::Committed);
}

/// Reads all partitions of all topics.
async fn read_logs(client: &Client) -> Vec<Log<Balance>> {
    let mut logs = Vec::new();
    for (at, topic) in (0..TOPICS).map(topic_of).enumerate() {
        let messages = read_all(client, &topic, PARTITIONS).await;
        for partition in 0..PARTITIONS {
            let own = messages.iter().filter(|message| message.partition == partition);
            let records = own.map(|m| (m.offset, Balance::of(&m.record))).collect();
            let partition = partition_number(at, partition);
            logs.push(Log { of: topic.clone(), partition, start: 0, records });
        }
    }
    logs
}

/// Compares the logs and the backlogs with what the workers have observed.
async fn audit(client: &Client, progress: &Progress) {
    let logs = read_logs(client).await;
    let report = progress.history.lock().unwrap().check(&logs);
    report.assert_clean();

    // An account lies in one partition, so its latest version comes last.
    let mut accounts = BTreeMap::new();
    for (_, balance) in logs.iter().flat_map(|log| &log.records) {
        accounts.insert(balance.account, balance);
    }
    let sum: i64 = accounts.values().map(|balance| balance.amount).sum();
    assert_eq!((accounts.len(), sum), (ACCOUNTS, ACCOUNTS as i64 * OPENING_AMOUNT));

    // The latest version of each account is neither acknowledged nor reserved, and no other is left.
    for (at, topic) in (0..TOPICS).map(topic_of).enumerate() {
        let own = (at..ACCOUNTS).step_by(TOPICS);
        let latest = BTreeSet::from_iter(own.map(|of| (of, accounts[&of].version)));
        let left = async || backlog(client, &topic, &[&topic]).await;
        eventually_is("the backlog has one balance of each account", latest.len() as u64, left)
            .await;
        let mut subscriber = Subscriber::open(client, &topic, Default::default()).await.unwrap();
        let mut missing = latest.clone();
        while !missing.is_empty() {
            let balance = Balance::of(&next(&mut subscriber).await.message.record);
            assert!(latest.contains(&(balance.account, balance.version)), "{balance:?}");
            missing.remove(&(balance.account, balance.version));
        }
    }
}

/// What precedes the next kill.
#[derive(Clone, Copy, PartialEq)]
enum Pace {
    /// The killed broker is ready again, and more transfers are committed.
    Recovery,
    /// [`KILL_EVERY`] has passed, which suffices only for optimized programs on an idle machine.
    Clock,
}

/// Lets workers transfer amounts between accounts while one broker after the other is killed.
async fn transfer_through_kills(kills: usize, pace: Pace) {
    let (cluster, client) = empty(3);
    let progress = Arc::new(Progress::default());
    open_accounts(&client, &progress).await;
    let id = |worker: usize| format!("teller-{worker}");
    let mut workers = Vec::new();
    for worker in 0..WORKERS {
        let producer = client.transactional(&id(worker)).await.unwrap();
        let balances = open_balances(&client).await;
        workers.push(tokio::spawn(work(worker, producer, balances, progress.clone())));
    }
    let committed = || progress.committed.load(Relaxed);
    let continues = async || {
        let wanted = committed() + 20;
        eventually("transfers are committed", async || committed() >= wanted).await;
    };
    continues().await;
    let before = committed();
    for at in (0..3).cycle().take(kills) {
        let name = format!("weir-{at}");
        let killed = cluster.process(&name);
        cluster.kill(&name);
        if pace == Pace::Clock {
            tokio::time::sleep(KILL_EVERY).await;
        } else {
            cluster.started_again(&name, killed).await;
            cluster.ready(at).await;
            continues().await;
        }
    }
    let after = committed();
    assert!(after - before >= kills as u64, "only {} transfers between kills", after - before);
    continues().await;
    progress.must_stop.store(true, Relaxed);

    let mut transfers = 0;
    for (worker, task) in workers.into_iter().enumerate() {
        transfers += task.await.unwrap();
        // A successor fences what is still under way, and waits for what is committed.
        client.transactional(&id(worker)).await.unwrap();
    }
    audit(&client, &progress).await;
    println!(
        "{} transfers, {} committed, {} of them during {kills} kills, {} without an answer",
        transfers,
        committed(),
        after - before,
        progress.unanswered.load(Relaxed)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_keep_the_sum_although_brokers_are_killed() {
    transfer_through_kills(6, Pace::Recovery).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes ten minutes: make transactions"]
async fn transfers_keep_the_sum_for_minutes_of_kills() {
    let kills = setting("MINUTES", 10) * 60 / KILL_EVERY.as_secs();
    transfer_through_kills(kills as usize, Pace::Clock).await;
}

/// Returns the keys of a topic with one partition, sorted.
async fn keys_in(client: &Client, topic: &str) -> Vec<String> {
    let keys = read_all(client, topic, 1).await.into_iter().filter_map(|m| m.record.key);
    let mut keys = Vec::from_iter(keys.map(|key| String::from_utf8(key.into()).unwrap()));
    keys.sort();
    keys
}

#[tokio::test(flavor = "multi_thread")]
async fn half_messages_and_fences_outlast_their_coordinator() {
    const BOTH: [&str; 2] = ["orders", "payments"];
    let (cluster, client) = empty(3);
    for topic in BOTH {
        make_topic(&client, topic, 1, 3).await;
    }
    let group = client.producer_group("shop");
    let half = |id: &str| {
        let mut half = HalfMessage::new(id);
        BOTH.iter().for_each(|topic| half.publish(topic, keyed(id, "")));
        half.checks = Checks { after: Some(Duration::ZERO), max: Some(1), ..Default::default() };
        half
    };
    let mut zombie = client.transactional("till").await.unwrap();
    client.transactional("till").await.unwrap();
    group.prepare(half("doubtful")).await.unwrap();

    // One of the three leads the coordinator when it is killed.
    for at in 0..3 {
        let [committed, discarded, asked, denied] =
            ["committed", "discarded", "asked", "denied"].map(|kind| format!("{kind}-{at}"));
        for id in [&committed, &discarded, &asked, &denied] {
            group.prepare(half(id)).await.unwrap();
        }
        let name = format!("weir-{at}");
        let before = cluster.process(&name);
        cluster.kill(&name);
        group.prepare(half(&committed)).await.unwrap(); // stores nothing
        group.commit(&committed).await.unwrap();
        group.rollback(&discarded).await.unwrap();
        cluster.started_again(&name, before).await;
        cluster.ready(at).await;
    }
    group.commit("committed-0").await.unwrap();
    assert_eq!(group.rollback("committed-0").await.unwrap_err().reason(), "DECIDED");
    assert_eq!(group.commit("discarded-0").await.unwrap_err().reason(), "DECIDED");
    let mut late = zombie.begin();
    late.publish("orders", keyed("zombie", ""));
    assert!(matches!(late.commit().await, Err(CommitError::Fenced(_))));

    let member = group.clone();
    let checks = tokio::spawn(async move {
        let answer = |question: weir_client::transaction::Question| async move {
            assert_eq!(question.topic, "default/orders");
            assert_eq!(question.record.key.unwrap(), question.id);
            match question.id.split('-').next().unwrap() {
                "asked" => Decision::Commit,
                "denied" => Decision::Rollback,
                "doubtful" => Decision::Unknown,
                _ => panic!("{} is decided", question.id),
            }
        };
        member.answer_checks(answer).await
    });
    let parked = vec!["doubtful parked".to_owned()];
    eventually_is("all others have ended", Some(parked), async || {
        let open = client.transactions(false).await.ok()?;
        Some(Vec::from_iter(open.iter().map(|one| format!("{} {}", one.id, one.state))))
    })
    .await;
    assert!(!checks.is_finished(), "{:?}", checks.await);
    checks.abort();
    let expected = ["asked-0", "asked-1", "asked-2", "committed-0", "committed-1", "committed-2"];
    for topic in BOTH {
        assert_eq!(keys_in(&client, topic).await, expected, "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes 6 GiB: make transactions"]
async fn a_half_message_stays_open_while_a_gibibyte_passes_through_its_coordinator() {
    const COORDINATORS: &str = "weir-system/coordinators";
    let (cluster, client) = empty(3);
    make_topic(&client, "orders", 1, 3).await;
    let retention_bytes = Some(32 << 20);
    let bulk = v1::TopicSpec { partitions: 1, replicas: 3, retention_bytes, ..Default::default() };
    make_topic_of(&client, "bulk", bulk).await;
    // A producer group and a transactional id with the same name have the same coordinator.
    let group = client.producer_group("shop");
    let mut producer = client.transactional("shop").await.unwrap();
    let mut half = HalfMessage::new("order");
    half.publish("orders", keyed("order", "intact"));
    group.prepare(half).await.unwrap();

    let large = keyed("bulk", &"x".repeat(512 << 10));
    let mut largest = 0;
    for _ in 0..1_024 {
        let mut transaction = producer.begin();
        (0..2).for_each(|_| transaction.publish("bulk", large.clone()));
        transaction.commit().await.unwrap();
        let logs = client.describe(&[COORDINATORS.to_owned()]).await.unwrap();
        largest = logs.iter().map(|log| log.log_bytes).fold(largest, u64::max);
    }
    println!("the coordinator's log had at most {} MiB", largest >> 20);
    assert!((8 << 20..=512 << 20).contains(&largest), "{largest} bytes");

    let _cluster = cluster.kill_all().start();
    group.commit("order").await.unwrap();
    let expected = vec![Some("intact".into())];
    eventually_is("the half message is published", expected, async || {
        Vec::from_iter(read_all(&client, "orders", 1).await.into_iter().map(|m| m.record.value))
    })
    .await;
}
