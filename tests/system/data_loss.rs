//! `WEIR_ACCEPT_DATA_LOSS`: broker processes continue after their majority is lost.

use crate::cluster::*;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use weir_client::{Client, Record};
use weir_harness::{Addresses, Cluster, MEMORY_LIMIT, Spawned, eventually, programs};

/// Brokers that are started and killed one by one.
struct Brokers {
    folder: tempfile::TempDir,
    arguments: Vec<Vec<String>>,
    running: BTreeMap<usize, Spawned>,
}

impl Brokers {
    fn open(count: usize) -> (Self, Client) {
        let folder = tempfile::tempdir().unwrap();
        let addresses = Vec::from_iter((0..count).map(|_| Addresses::free()));
        let peers = (0..count).map(|at| format!("weir-{at}={}", addresses[at].peer));
        let peers = format!("--peers={}", Vec::from_iter(peers).join(","));
        let arguments = |at: usize| {
            let own = addresses[at].arguments(&folder.path().join(format!("weir-{at}")));
            [&own[..], &[format!("--name=weir-{at}"), peers.clone()]].concat()
        };
        let arguments = (0..count).map(arguments).collect();

        let mut brokers = Self { folder, arguments, running: BTreeMap::new() };
        brokers.start(0..count, "");
        let servers = Vec::from_iter(addresses.iter().map(|at| at.client.to_string()));
        (brokers, Client::new(&servers.join(",")).unwrap())
    }

    /// Three brokers with the certificates and settings of `weir serve --secure`.
    fn secure() -> (Self, Client) {
        let folder = tempfile::tempdir().unwrap();
        let cluster = Cluster::builder().brokers(3).secure().data(&folder).start();
        let client = administrator(&cluster);
        let arguments = |at| {
            let all = cluster.process(&format!("weir-{at}")).unwrap().arguments().into_iter();
            all.skip_while(|word| word != "--name").collect()
        };
        let arguments = (0..3).map(arguments).collect();
        cluster.stop();

        let mut brokers = Self { folder, arguments, running: BTreeMap::new() };
        brokers.start(0..3, "");
        (brokers, client)
    }

    fn path(&self, kind: &str, at: usize) -> PathBuf {
        self.folder.path().join(format!("{kind}-{at}"))
    }

    /// Starts brokers after the shell commands `setup`, each with a new log.
    fn start(&mut self, brokers: impl IntoIterator<Item = usize>, setup: &str) {
        for at in brokers {
            self.running.remove(&at);
            let mut shell = Command::new("sh");
            shell.args(["-ec", &format!("{setup}\nexec \"$@\""), "sh"]);
            shell.arg(programs().join("weir-broker")).args(&self.arguments[at]);
            shell.env("WEIR_LOG", "info").env("WEIR_MEMORY_LIMIT", MEMORY_LIMIT.to_string());
            shell.stderr(fs::File::create(self.path("log", at)).unwrap());
            self.running.insert(at, Spawned::new(&mut shell));
        }
    }

    async fn logs(&self, at: usize, words: &str) {
        eventually(words, async || {
            let log = fs::read_to_string(self.path("log", at)).unwrap();
            if log.contains(words) { Ok(()) } else { Err(log) }
        })
        .await;
    }

    fn kept_ends(&self, at: usize) -> String {
        fs::read_to_string(self.path("weir", at).join("data-loss-outage-1.txt")).unwrap()
    }

    fn empty_disk(&self, at: usize) {
        fs::remove_dir_all(self.path("weir", at).join("db")).unwrap();
    }
}

/// Returns the block of the manual that sets a variable.
fn printed(variable: &str) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operations/rescue.md");
    let page = fs::read_to_string(page).unwrap();
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    blocks.find(|block| block.contains(variable)).unwrap().to_owned()
}

fn accept() -> String {
    printed("WEIR_ACCEPT_DATA_LOSS")
}

async fn publish(client: &Client, topic: &str, numbers: Range<u64>) {
    let record =
        |number: u64| Record { value: Some(number.to_string().into()), ..Default::default() };
    leader(client, topic).await;
    publish_all(client, topic, numbers.map(record)).await.unwrap();
}

async fn assert_has(client: &Client, topic: &str, numbers: Range<u64>) {
    let found = Vec::from_iter(read_all(client, topic, 1).await.iter().map(number));
    assert_eq!(found, Vec::from_iter(numbers));
}

/// Waits until three replicas have the whole log of topic `t`.
async fn replicated(client: &Client) {
    in_sync(client, "t", 3).await;
    eventually("no replica lacks an entry", async || {
        let described = client.describe(&["t".to_owned()]).await.ok()?;
        described.first()?.replicas.iter().all(|replica| replica.bytes_behind == 0).then_some(())
    })
    .await;
}

async fn fill(client: &Client) {
    make_topic(client, "t", 1, 3).await;
    publish(client, "t", 0..100).await;
    replicated(client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secure_cluster_continues_from_one_disk_and_two_empty_ones() {
    let (mut brokers, client) = Brokers::secure();
    fill(&client).await;
    brokers.running.clear();
    (0..2).for_each(|at| brokers.empty_disk(at));

    brokers.start(0..3, &accept());
    brokers.logs(2, r#""action":"AcceptDataLoss","resource":"outage-1""#).await;
    replicated(&client).await;
    assert!(
        brokers.kept_ends(2).contains("default/t partition 0 continues from weir-2 at offset 100")
    );

    brokers.running.remove(&2);
    publish(&client, "t", 100..110).await;
    assert_has(&client, "t", 0..110).await;
    let mut verify = Command::new(programs().join("weir-broker"));
    let verified = verify.arg("verify").arg(brokers.path("weir", 2)).output().unwrap();
    assert!(verified.status.success(), "{verified:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_broker_continues_alone_and_fences_two_that_return_together() {
    let (mut brokers, client) = Brokers::open(3);
    fill(&client).await;
    brokers.running.remove(&0);
    publish(&client, "t", 500..510).await;
    brokers.running.clear();

    brokers.start([0], &accept());
    brokers.logs(0, "no answer from weir-1, weir-2").await;
    let alone = accept() + &printed("WEIR_ABSENT_BROKERS");
    brokers.start([0], &alone);
    publish(&client, "t", 100..110).await;
    let kept = brokers.kept_ends(0);

    brokers.start([0], &alone);
    publish(&client, "t", 110..120).await;
    assert_eq!(brokers.kept_ends(0), kept, "an id acts once");

    brokers.start([1], "");
    brokers.start([2], &alone);
    for at in [1, 2] {
        let ended = brokers.running.remove(&at).unwrap().output();
        assert_eq!(ended.status.code(), Some(75));
    }
    brokers.start([1, 2], "");
    replicated(&client).await;
    assert_has(&client, "t", 0..120).await;

    // The lost records can still be read.
    let [fenced, backup] = ["fenced", "backup"].map(|kind| brokers.path(kind, 1));
    fs::create_dir(&fenced).unwrap();
    fs::rename(&replaced_stores(&brokers.path("weir", 1))[0], fenced.join("db")).unwrap();
    let mut export = Command::new(programs().join("weir-broker"));
    assert!(export.arg("export").args([&fenced, &backup]).status().unwrap().success());
    let (other, client) = empty(1);
    good(&other, &["restore", backup.to_str().unwrap(), "--replicas", "1"], "");
    assert_eq!(read_all(&client, "t", 1).await.last().map(number), Some(509));
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_of_different_times_continue_from_the_newest_despite_kills() {
    let (mut brokers, client) = Brokers::open(3);
    fill(&client).await;
    for at in 0..3 {
        // By writing with only the previous broker, this one stores that the other has restarted.
        let next = (at + 1) % 3;
        brokers.running.remove(&next);
        for number in (100..).skip(2 * at).take(2) {
            publish(&client, "t", number..number + 1).await;
        }

        brokers.running.remove(&at);
        let mut copy = Command::new("cp");
        copy.arg("-r").arg(brokers.path("weir", at).join("db")).arg(brokers.path("snapshot", at));
        assert!(copy.status().unwrap().success());
        brokers.start([at, next], "");
        replicated(&client).await;
    }
    publish(&client, "t", 500..510).await;
    brokers.running.clear();
    for at in 0..3 {
        brokers.empty_disk(at);
        fs::rename(brokers.path("snapshot", at), brokers.path("weir", at).join("db")).unwrap();
    }

    brokers.start(0..3, &accept());
    brokers.logs(2, "loss of data accepted").await;
    brokers.running.clear();
    brokers.start(0..3, &accept());

    publish(&client, "t", 106..110).await;
    replicated(&client).await;
    assert_has(&client, "t", 0..110).await;
    assert!((0..3).all(|at| replaced_stores(&brokers.path("weir", at)).is_empty()));
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_without_a_majority_or_any_copy_continue_on_three_of_five_brokers() {
    let (mut brokers, client) = Brokers::open(5);
    fill(&client).await;
    let holders = async |topic: &str| {
        let known = refreshed(&client).await;
        let ids = known.topic(topic).unwrap().partitions[0].replicas.iter();
        Vec::from_iter(ids.map(|id| *id as usize - 1))
    };
    let lost = holders("t").await[..2].to_vec();
    let mut single = String::new();
    while single.is_empty() || !lost.contains(&holders(&single).await[0]) {
        single.push('s');
        make_topic(&client, &single, 1, 1).await;
    }
    publish(&client, &single, 500..510).await;
    brokers.running.retain(|at, _| !lost.contains(at));

    let remaining = Vec::from_iter(brokers.running.keys().copied());
    let setup = format!("{}export WEIR_ABSENT_BROKERS=weir-{},weir-{}", accept(), lost[0], lost[1]);
    brokers.start([remaining[0]], &setup);
    brokers.logs(remaining[0], "is running; stop it").await;
    brokers.start(remaining[1..].to_vec(), &setup);

    replicated(&client).await;
    assert_has(&client, "t", 0..100).await;
    publish(&client, &single, 0..10).await;
    assert_has(&client, &single, 0..10).await;
    let kept = brokers.kept_ends(remaining[0]);
    assert!(kept.contains(&format!("default/{single} partition 0 has no copy left")), "{kept}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_is_refused_while_a_majority_answers_and_does_not_act_later() {
    let (mut brokers, client) = Brokers::open(3);
    fill(&client).await;
    let alone = accept() + &printed("WEIR_ABSENT_BROKERS");

    brokers.start([0], &alone);
    brokers.logs(0, "is refused: a valid majority").await;
    publish(&client, "t", 100..110).await;
    replicated(&client).await;

    brokers.running.clear();
    brokers.start([0], &alone);
    brokers.logs(0, "this id has been used").await;
    brokers.start([1, 2], "");
    replicated(&client).await;
    assert_has(&client, "t", 0..110).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn points_continue_after_an_accepted_loss_has_taken_the_last_claims() {
    let (mut brokers, client) = Brokers::secure();
    let mut arguments = brokers.arguments[0].iter().skip_while(|word| *word != "--settings");
    let file = arguments.nth(1).unwrap();
    let bucket = brokers.path("bucket", 0);
    let section = format!("archive: {{url: 'file://{}', interval: 1s}}", bucket.display());
    fs::write(file, format!("{}\n{section}\n", fs::read_to_string(file).unwrap())).unwrap();
    archives::points_continue(&client, 1).await;

    brokers.running.remove(&0);
    archives::points_continue(&client, 3).await;
    brokers.running.clear();
    (1..3).for_each(|at| brokers.empty_disk(at));

    brokers.start(0..3, &accept());
    brokers.logs(0, "after the accepted loss, points continue once").await;
    archives::points_continue(&client, 1).await;
}
