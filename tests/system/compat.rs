//! The programs of the last release with those of this build. `make compat` builds them, and names
//! their folder in `WEIR_RELEASED_DIR`.

use crate::cluster::writer::{Writer, check};
use crate::cluster::{make_topic, spec, subscribe};
use crate::stored::{FOLDER, Recording, Shell};
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use weir_client::transaction::HalfMessage;
use weir_client::{Client, Record, proto as v1};
use weir_harness::{Addresses, Broker, PATIENCE, Spawned, eventually, eventually_is, free_address};

const LOAD_PARTITIONS: u32 = 3;

pub(crate) fn released() -> PathBuf {
    let folder = std::env::var_os("WEIR_RELEASED_DIR").expect("run this test with `make compat`");
    let folder = Path::new(&folder).canonicalize().unwrap();
    assert_ne!(folder, current(), "the released programs are those of this build");
    folder
}

/// Returns the recording of the released programs. Its topic `load` is empty.
fn recording() -> Recording {
    let printed = Command::new(released().join("weir")).arg("--version").output().unwrap().stdout;
    Recording::named(String::from_utf8(printed).unwrap().split_whitespace().nth(1).unwrap())
}

fn current() -> PathBuf {
    weir_harness::programs().canonicalize().unwrap()
}

/// Three processes of `weir-broker`, each of any version.
struct Brokers {
    running: Vec<Broker>,
    data: tempfile::TempDir,
    addresses: [Addresses; 3],
    kafka: [SocketAddr; 3],
}

impl Brokers {
    fn start(recording: &Recording, programs: &Path) -> Self {
        let mut brokers = Self {
            running: Vec::new(),
            data: tempfile::tempdir().unwrap(),
            addresses: [(); 3].map(|()| Addresses::free()),
            kafka: [(); 3].map(|()| free_address()),
        };
        recording.unpack(brokers.data.path());
        brokers.running = (0..3).map(|at| brokers.spawn(at, programs)).collect();
        brokers
    }

    fn spawn(&self, at: usize, programs: &Path) -> Broker {
        let name = format!("weir-{at}");
        let settings = self.data.path().join(format!("{name}.yaml"));
        let common = std::fs::read_to_string(format!("{FOLDER}/settings.yaml")).unwrap();
        let kafka = "name: kafka, protocol: kafka, tls: Off, authentication: [anonymous]";
        let port = self.kafka[at].port();
        std::fs::write(&settings, format!("{common}- {{{kafka}, port: {port}}}\n")).unwrap();
        let peers = [0, 1, 2].map(|peer| format!("weir-{peer}={}", self.addresses[peer].peer));
        let mut broker = Command::new(programs.join("weir-broker"));
        broker.args(["--name", &name, "--peers", &peers.join(",")]).arg("--settings").arg(settings);
        Broker::spawn(&mut broker, &self.data.path().join(&name), self.addresses[at])
    }

    fn replace(&mut self, at: usize, programs: &Path) {
        self.running[at].stop();
        self.running[at] = self.spawn(at, programs);
    }

    /// Returns the program that each broker runs, according to the kernel.
    fn programs(&self) -> Vec<PathBuf> {
        let program = |of: &Broker| of.child.process().file("exe").read_link();
        self.running.iter().map(|broker| program(broker).expect("the broker runs")).collect()
    }

    fn shell(&self, programs: PathBuf) -> Shell {
        let servers = self.addresses.map(|at| at.client.to_string()).join(",");
        Shell { programs, servers, kafka: self.kafka[0].to_string() }
    }
}

/// Starts `weir bench verify`, which publishes until it is terminated, and then reads its records.
fn verify(shell: &Shell, topic: &str) -> Spawned {
    let mut weir = Command::new(shell.programs.join("weir"));
    weir.args(["bench", "verify", "--topic", topic, "--seconds", "3600", "--rate", "100"]);
    weir.args(["--size", "100", "-o", "json", "--server", &shell.servers]);
    Spawned::new(weir.stdout(Stdio::piped()))
}

/// Waits until a topic has more records.
async fn grows(client: &Client, topic: &str) {
    let count = async || {
        let partitions = client.describe(&[topic.to_owned()]).await.unwrap_or_default();
        partitions.iter().map(|partition| partition.high_watermark).sum::<u64>()
    };
    let before = count().await;
    eventually("records are published", async || match count().await {
        now if now >= before + 100 => Ok(()),
        now => Err(now),
    })
    .await;
}

fn assert_verified(mut verify: Spawned) {
    let output = verify.terminate();
    assert!(output.status.success(), "{output:?}");
    let mut report: Value = serde_json::from_slice(&output.stdout).unwrap();
    report.as_object_mut().unwrap().remove("pauses");
    println!("the released client: {report}");
    assert!(report["acknowledged"].as_u64().unwrap() > 0, "{report}");
    for fault in ["failed", "lost", "twice", "out_of_order"] {
        assert_eq!(report[fault], 0, "{fault}: {report}");
    }
}

#[tokio::test]
#[ignore = "needs the released programs: make compat"]
async fn the_released_client_works_with_new_brokers() {
    let recording = recording();
    let cluster = recording.open();
    let shell = Shell { programs: released(), ..Shell::of(&cluster) };
    recording.is_served(&shell).await;
    recording.can_be_used(&shell).await;
    let publishing = verify(&shell, "load");
    grows(&Client::new(&shell.servers).unwrap(), "load").await;
    assert_verified(publishing);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released programs: make compat"]
async fn a_roll_to_this_build_and_back_loses_no_record() {
    let recording = recording();
    let mut brokers = Brokers::start(&recording, &released());
    let shell = brokers.shell(released());
    recording.is_served(&shell).await;
    let client = Client::new(&shell.servers).unwrap();
    client.connect(PATIENCE).await.unwrap();
    // Each client checks that its topic has only its own records.
    let old_client = verify(&shell, "second-load");
    let new_client = Writer::start_paced(&client, "load", Duration::from_secs(1)).await;

    let mut expected = vec![released().join("weir-broker"); 3];
    assert_eq!(brokers.programs(), expected);
    for programs in [current(), released()] {
        for at in 0..3 {
            brokers.replace(at, &programs);
            shell.settle().await;
            new_client.wait_for_acks(240).await;
            grows(&client, "second-load").await;
            expected[at] = programs.join("weir-broker");
            assert_eq!(brokers.programs(), expected);
        }
        recording.is_served(&shell).await;
    }

    assert_verified(old_client);
    let (seen, failed) = new_client.finish().await;
    println!("the new client: {} records acknowledged", seen.acknowledged());
    assert_eq!(failed, 0);
    check(&client, "load", LOAD_PARTITIONS, &seen).await;
    recording.can_be_used(&shell).await;
}

/// Lets kcat store batches in the topic `mixed`, and then aborts its transaction.
async fn abort_batches(shell: &Shell, client: &Client, id: &str) {
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-b", &shell.kafka, "-t", "mixed", "-X", "batch.num.messages=100", "-X"]);
    let (input, mut lines) = std::io::pipe().unwrap();
    let _producer = Spawned::new(kcat.arg(format!("transactional.id={id}")).stdin(input));
    // kcat holds back the end of its input, and commits only when that is closed.
    lines.write_all(format!("{id}\n").repeat(1_000).as_bytes()).unwrap();
    let stored = format!(
        "kcat -C -b $KAFKA -t mixed -e -q -X isolation.level=read_uncommitted | grep -c {id} | \
         jq '. > 100'"
    );
    eventually_is("several batches are stored", Ok(json!([true])), async || shell.run(&stored))
        .await;
    client.abort_transaction(id).await.unwrap();
    // A successor waits until the partition knows the decision.
    shell.run(&format!("kcat -P -b $KAFKA -t mixed -X transactional.id={id}")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released programs: make compat"]
async fn the_released_client_sees_only_committed_records() {
    let cluster = recording().open();
    let new = Shell::of(&cluster);
    new.settle().await;
    let client = Client::new(&new.servers).unwrap();
    let finalize = async || new.run("weir cluster finalize-upgrade -o json").map(drop);
    eventually("the upgrade is finalized", finalize).await;
    make_topic(&client, "mixed", 1, 3).await;
    let modes = [v1::SubscriptionMode::Shared, v1::SubscriptionMode::Exclusive];
    for (name, mode) in ["mixed-shared", "mixed-exclusive"].into_iter().zip(modes) {
        subscribe(&client, name, spec("mixed", mode)).await.unwrap();
    }
    // Aborted batches begin and end the log, and lie between its records.
    abort_batches(&new, &client, "first").await;
    new.run("seq 1 3 | kcat -P -b $KAFKA -t mixed -X transactional.id=committed").unwrap();
    abort_batches(&new, &client, "second").await;
    new.run("seq 4 6 | kcat -P -b $KAFKA -t mixed").unwrap();
    abort_batches(&new, &client, "last").await;

    let old = Shell { programs: released(), ..Shell::of(&cluster) };
    for from in ["--topic mixed", "--subscription mixed-shared", "--subscription mixed-exclusive"] {
        let values = old.run(&format!("weir consume {from} --until-end -o json | jq .value"));
        assert_eq!(values, Ok(json!(["1", "2", "3", "4", "5", "6"])), "{from}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released programs: make compat"]
async fn transactions_are_refused_until_the_upgrade_is_finalized() {
    let mut brokers = Brokers::start(&Recording::named("0.1.0"), &released());
    let shell = brokers.shell(current());
    for at in 0..3 {
        shell.settle().await;
        brokers.replace(at, &current());
    }
    shell.settle().await;
    let client = Client::new(&shell.servers).unwrap();
    let group = client.producer_group("shop");
    let mut half = HalfMessage::new("order");
    half.publish("load", Record::default());
    assert_eq!(client.transactional("till").await.unwrap_err().reason(), "FEATURE_NOT_ENABLED");
    assert_eq!(group.prepare(half.clone()).await.unwrap_err().reason(), "FEATURE_NOT_ENABLED");

    let finalize = async || shell.run("weir cluster finalize-upgrade -o json").map(drop);
    eventually("the upgrade is finalized", finalize).await;
    eventually("a producer starts", async || client.transactional("till").await.map(drop)).await;
    eventually("a half message is stored", async || group.prepare(half.clone()).await).await;
    group.commit("order").await.unwrap();
}
