//! Backups and restores that return one moment.

use super::*;
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use weir_client::Record;
use weir_client::transaction::HalfMessage;

/// More than a backup reads at once.
const PARTITIONS: u32 = 20;
/// Records of a transfer. Their amounts add up to 0, and those of no part of them do.
const AMOUNTS: [i64; 4] = [-3, 1, 1, 1];

/// Returns a time that separates what has happened from what follows. Brokers cache their clocks.
pub(super) async fn moment() -> String {
    let time_ms = weir_proto::now_ms() + 100;
    eventually("time has passed", async || weir_proto::now_ms() > time_ms + 200).await;
    time_ms.to_string()
}

fn record(key: &str, value: String) -> Record {
    Record { key: Some(key.to_owned().into()), value: Some(value.into()), ..Default::default() }
}

/// Begins a transaction of lines `KEY:VALUE`. It commits when its input is closed.
fn kafka_transaction(address: &str, id: &str, topic: &str) -> (Spawned, std::io::PipeWriter) {
    let (input, lines) = std::io::pipe().unwrap();
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-q", "-K:", "-b", address, "-t", topic, "-X"]);
    kcat.args(["transaction.timeout.ms=300000", "-X"]);
    (Spawned::new(kcat.arg(format!("transactional.id={id}")).stdin(input)), lines)
}

#[derive(Default)]
struct Load {
    native: AtomicUsize,
    kafka: AtomicUsize,
    must_stop: AtomicBool,
}

impl Load {
    fn committed(&self) -> usize {
        self.native.load(Relaxed) + self.kafka.load(Relaxed)
    }

    async fn advance(&self) {
        for count in [&self.native, &self.kafka] {
            let before = count.load(Relaxed);
            eventually("transfers commit", async || count.load(Relaxed) > before + 2).await;
        }
    }

    async fn transfer_natively(self: Arc<Self>, client: Client, id: String) {
        let mut producer = client.transactional(&id).await.unwrap();
        while !self.must_stop.load(Relaxed) {
            let transfer = fastrand::u64(..);
            let mut transaction = producer.begin();
            for (topic, amount) in ["table", "t", "t", "t"].into_iter().zip(AMOUNTS) {
                let key = fastrand::u64(..).to_string();
                transaction.publish(topic, record(&key, format!("{transfer} {amount}")));
            }
            transaction.commit().await.unwrap();
            self.native.fetch_add(1, Relaxed);
        }
    }

    fn transfer_with_kafka(&self, address: &str, id: &str) {
        while !self.must_stop.load(Relaxed) {
            let transfer = fastrand::u64(..);
            let (mut producer, mut lines) = kafka_transaction(address, id, "t");
            for amount in AMOUNTS {
                writeln!(lines, "{}:{transfer} {amount}", fastrand::u64(..)).unwrap();
            }
            drop(lines);
            assert!(producer.output().status.success());
            self.kafka.fetch_add(1, Relaxed);
        }
    }
}

/// Restores into a new broker, checks that each transfer is whole, and returns their number.
async fn restored_transfers(args: &[&str]) -> usize {
    let (to, copy) = empty(1);
    let said = notes(&to, &[&["restore", "--replicas", "1"], args].concat());
    assert!(!said.contains("in part"), "{said}");
    assert_eq!(said.contains("--as-of also undoes"), args.contains(&"--until"), "{said}");

    let all = [values(&copy, "t", PARTITIONS).await, values(&copy, "table", 1).await].concat();
    let parts = all.iter().map(|value| value.split_once(' ').unwrap());
    let sum: i64 = parts.clone().map(|(_, amount)| amount.parse::<i64>().unwrap()).sum();
    let transfers = BTreeSet::from_iter(parts.map(|(transfer, _)| transfer)).len();
    assert_eq!((sum, all.len()), (0, transfers * AMOUNTS.len()), "{args:?}");
    transfers
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_keep_their_sum_in_a_backup_under_load_and_at_any_time() {
    let (from, source) = launch(Cluster::builder().brokers(3).kafka());
    make_topic(&source, "t", PARTITIONS, 3).await;
    let cleanup =
        Some(v1::Cleanup { policy: v1::CleanupPolicy::Compact.into(), ..Default::default() });
    let table = v1::TopicSpec { partitions: 1, replicas: 3, cleanup, ..Default::default() };
    make_topic_of(&source, "table", table).await;
    make_subscription(&source, "s", "t", v1::SubscriptionMode::Shared).await;

    let load = Arc::new(Load::default());
    let mut workers = tokio::task::JoinSet::new();
    for worker in 0..3 {
        workers.spawn(load.clone().transfer_natively(source.clone(), format!("native-{worker}")));
        let load = load.clone();
        let address = from.addresses("kafka").remove(worker);
        workers
            .spawn_blocking(move || load.transfer_with_kafka(&address, &format!("kafka-{worker}")));
    }

    let [full, second, last] = ["full", "second", "last"].map(|name| file(&from, name));
    load.advance().await;
    let before_full = load.committed();
    good(&from, &["backup", &full], "");
    load.advance().await;
    let before_time = load.committed();
    let time = moment().await;
    let at_most = load.committed() + workers.len();
    load.advance().await;
    let may_repeat = |since, to| notes(&from, &["backup", "--since", since, to]).contains("again");
    eventually("a transfer commits during a backup", async || may_repeat(&full, &second)).await;
    load.must_stop.store(true, Relaxed);
    workers.join_all().await;
    assert!(!may_repeat(&second, &last));

    assert!(restored_transfers(&[&full]).await >= before_full);
    assert!(restored_transfers(&[&full, &second]).await > before_time);
    assert_eq!(restored_transfers(&[&full, &second, &last]).await, load.committed());
    let until = restored_transfers(&[&full, &second, "--until", &time]).await;
    assert!((before_time..=at_most).contains(&until), "{before_time}, {until}, {at_most}");
    assert_eq!(restored_transfers(&[&full, &second, &last, "--as-of", &time]).await, until);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_counts_from_its_commit_and_hides_no_record_behind_it() {
    let (from, source) = launch(Cluster::builder().brokers(1).kafka());
    make_topic(&source, "t", 1, 1).await;
    let mut half = HalfMessage::new("order");
    half.publish("t", record("key", "half".into()));
    source.producer_group("shop").prepare(half).await.unwrap();

    // Its end lies several pages after its first batch.
    let (mut producer, mut lines) = kafka_transaction(&from.addresses("kafka")[0], "p", "t");
    lines.write_all(format!("key:{}\n", "x".repeat(2_000)).repeat(2_000).as_bytes()).unwrap();
    let log = async || weir_client::consumer::offsets(&source, "t", 0, None).await.unwrap();
    eventually("records are held back", async || log().await.held_back > 1_000).await;
    good(&from, &["publish", "t"], "behind\n");
    let while_open = moment().await;

    let [full, second, idle] = ["full", "second", "idle"].map(|name| file(&from, name));
    let mut backup = Spawned::new(from.weir().args(["backup", &full]).stderr(Stdio::piped()));
    let mut said = BufReader::new(backup.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(said.any(|note| note.contains("waiting for an open transaction")));
    drop(lines);
    assert!(producer.output().status.success() && backup.output().status.success());
    let before_half = moment().await;
    source.producer_group("shop").commit("order").await.unwrap();
    good(&from, &["backup", "--since", &full, &second], "");

    // After a restart, the commits are read from the store.
    let (from, _) = launch(from.stop());
    good(&from, &["backup", &idle], "");
    for (args, records) in [
        (&[&*full][..], 1),
        (&[&full, &second], 2_002),
        (&[&idle, "--until", &while_open], 1),
        (&[&idle, "--until", &before_half], 2_001),
    ] {
        let (to, copy) = empty(1);
        let said = notes(&to, &[&["restore"], args].concat());
        let restored = values(&copy, "t", 1).await;
        assert_eq!(restored.len(), records, "{args:?}");
        assert_eq!(said.contains("committed during the last backup"), args.len() == 1, "{said}");
        assert!(restored.contains(&"behind".to_owned()) && !said.contains("in part"), "{said}");
    }
}

#[test]
fn a_backup_of_version_0_2_says_that_it_lacks_the_ends_of_transactions() {
    let backup = concat!(env!("CARGO_MANIFEST_DIR"), "/../released/stored/0.2.0.backup");
    let said = notes(&Cluster::start(1), &["restore", backup, "--replicas", "1"]);
    assert!(said.contains("does not record where transactions end"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn as_of_undoes_later_mistakes_and_keeps_what_was_created_in_between() {
    let (from, source) = source().await;
    for topic in ["deleted", "later"] {
        make_topic(&source, topic, 1, 1).await;
    }
    good(&from, &["publish", "deleted"], "old\n");
    good(&from, &["publish", "later", "--delay", "1h"], "first\n");
    let [full, second] = ["full", "second"].map(|name| file(&from, name));
    good(&from, &["backup", &full], "");

    good(&from, &["publish", "t"], "6\n");
    good(&from, &["publish", "t"], "7\n");
    good(&from, &["publish", "later", "--delay", "1h"], "second\n");
    make_topic(&source, "new", 1, 1).await;
    make_subscription(&source, "fresh", "new", v1::SubscriptionMode::Shared).await;
    good(&from, &["publish", "new"], "0\n");
    let time = moment().await;

    delete_topic(&source, "deleted").await;
    make_topic(&source, "deleted", 1, 1).await;
    for topic in ["deleted", "t", "new"] {
        good(&from, &["publish", topic], "mistake\n");
    }
    good(&from, &["publish", "later", "--delay", "1h"], "mistake\n");
    good(&from, &["scheduled", "cancel", "later", "0", "0"], "");
    good(&from, &["subscription", "purge", "fresh", "--yes"], "");
    delete_subscription(&source, "s").await;
    let mut log = LogClient::new(source.any_broker().await.unwrap());
    let removal =
        v1::DeleteRecordsRequest { topic: "t".into(), before_offset: 7, ..Default::default() };
    eventually("the records are deleted", async || log.delete_records(removal.clone()).await).await;
    good(&from, &["backup", "--since", &full, &second], "");

    let (to, copy) = empty(1);
    let too_early = ["restore", &full, "--as-of", "2020-01-01T00:00:00Z"];
    assert!(refusal(&to, &too_early, "").contains("no backup was taken before"));
    assert!(refusal(&to, &["restore", "-", "--as-of", &time], "").contains("is not a file"));
    let said = notes(&to, &["restore", &full, &second, "--as-of", &time]);
    assert!(said.contains("later records are missing: default/deleted"), "{said}");
    assert!(said.contains("between two backups are missing in default/t/0"), "{said}");

    assert_eq!(values(&copy, "deleted", 1).await, ["old"]);
    assert_eq!(values(&copy, "t", 1).await, ["0", "1", "2", "3", "4", "5", "7"]);
    assert_eq!(values(&copy, "new", 1).await, ["0"]);
    assert_eq!(pull_at_least(&copy, "s", 4).await, [2, 4, 5, 7]);
    assert_eq!(pull(&copy, "fresh").await, [0]);
    let waits = |offset| run(&to, &["scheduled", "cancel", "later", "0", offset], "").0 == 0;
    assert_eq!(["0", "1", "2"].map(waits), [true, true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_restored_beside_the_live_one_whose_readers_stay_as_they_are() {
    let (cluster, client) = source().await;
    make_topic(&client, "other", 1, 1).await;
    let backup = file(&cluster, "full");
    good(&cluster, &["backup", &backup], "");
    good(&cluster, &["publish", "t"], "6\n");

    let restore = |topic, name| ["restore", &backup, "--topic", topic, "--as", name];
    assert!(refusal(&cluster, &restore("*", "copy"), "").contains("--as renames one topic"));
    assert!(refusal(&cluster, &restore("other", "t"), "").contains("default/t has records"));
    assert!(notes(&cluster, &restore("t", "copy")).contains("subscription default/s"));
    assert_eq!(values(&client, "copy", 1).await, ["0", "1", "2", "3", "4", "5"]);
    assert_eq!(bounds(&client, "t", 0).await, (0, 7));
    assert_eq!(backlog(&client, "s", &["t"]).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_is_restored_beside_the_live_one_says_how_its_messages_are_read() {
    let (cluster, client) = source().await;
    good(&cluster, &["topic", "create", "jobs", "--partitions=1", "--until-acknowledged"], "");
    good(&cluster, &["publish", "jobs"], "0\n1\n");
    let backup = file(&cluster, "full");
    good(&cluster, &["backup", &backup], "");

    let said = notes(&cluster, &["restore", &backup, "--topic", "jobs", "--as", "old"]);
    assert!(said.contains("--start earliest"), "{said}");

    good(&cluster, &["subscription", "create", "old", "--topic", "old", "--start", "earliest"], "");
    assert_eq!(pull_at_least(&client, "old", 2).await, [0, 1]);
}

/// Holds back the end of a topic until the result is dropped.
async fn open_transaction(
    cluster: &Cluster,
    client: &Client,
    topic: &str,
) -> (Spawned, std::io::PipeWriter) {
    let (producer, mut lines) =
        kafka_transaction(&cluster.addresses("kafka").join(","), "open", topic);
    lines.write_all("key:open\n".repeat(2_000).as_bytes()).unwrap();
    let log = async || weir_client::consumer::offsets(client, topic, 0, None).await;
    eventually("records are held back", async || log().await.is_ok_and(|log| log.held_back > 100))
        .await;
    (producer, lines)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_is_trimmed_after_the_cut_keeps_its_copied_messages() {
    let (from, source) = launch(Cluster::builder().brokers(1).kafka());
    make_topic(&source, "t", 1, 1).await;
    let queue = v1::TopicSpec {
        partitions: 1,
        replicas: 1,
        until_acknowledged: true,
        ..Default::default()
    };
    make_topic_of(&source, "queue", queue).await;
    make_subscription(&source, "worker", "queue", v1::SubscriptionMode::Shared).await;
    good(&from, &["publish", "queue"], "input\n");

    // The last pass over a dead-letter topic follows the copy of `t`, which waits for a transaction.
    let shared = spec("t", v1::SubscriptionMode::Shared);
    let feeding = v1::SubscriptionSpec { dead_letter_topic: "queue".into(), ..shared };
    subscribe(&source, "s", feeding).await.unwrap();
    let (_producer, lines) = open_transaction(&from, &source, "t").await;
    let full = file(&from, "full");
    let mut backup = Spawned::new(from.weir().args(["backup", &full]).stderr(Stdio::piped()));
    let mut said = BufReader::new(backup.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(said.any(|note| note.contains("waiting for an open transaction")));

    good(&from, &["publish", "queue"], "1\n2\n");
    good(&from, &["subscription", "purge", "worker", "--yes"], "");
    let mut log = LogClient::new(source.any_broker().await.unwrap());
    let removal =
        v1::DeleteRecordsRequest { topic: "queue".into(), before_offset: 3, ..Default::default() };
    eventually("the queue is trimmed", async || log.delete_records(removal.clone()).await).await;
    drop(lines);
    assert!(backup.output().status.success());

    let (to, copy) = empty(1);
    let said = notes(&to, &["restore", &full]);
    assert!(said.contains("removed during the backup: default/queue/0"), "{said}");
    assert_eq!(bounds(&copy, "queue", 0).await, (0, 3));
    assert_eq!(pull_at_least(&copy, "worker", 1).await, [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_without_a_cut_ends_at_an_open_transaction_and_names_its_partition() {
    let (from, source) = launch(Cluster::builder().brokers(3).kafka());
    make_topic(&source, "t", 1, 3).await;
    make_topic(&source, "single", 1, 1).await;
    good(&from, &["publish", "t"], "before\n");
    let mut half = HalfMessage::new("order");
    half.publish("single", record("key", "half".into()));
    source.producer_group("shop").prepare(half).await.unwrap();
    let _open = open_transaction(&from, &source, "t").await;

    let full = file(&from, "full");
    from.kill_and(&leader(&source, "single").await.1, || {
        // A commit that cannot reach its partition prevents the cut.
        let client = source.clone();
        let commit =
            tokio::spawn(async move { client.producer_group("shop").commit("order").await });
        good(&from, &["backup", &full, "--skip-unavailable"], "");
        commit.abort();
    });

    let (to, copy) = empty(1);
    let said = notes(&to, &["restore", &full, "--replicas", "1"]);
    assert!(said.contains("parts of other transactions: default/t/0"), "{said}");
    assert_eq!(values(&copy, "t", 1).await, ["before"]);
}
