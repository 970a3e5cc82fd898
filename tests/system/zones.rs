//! Readers that name their zone, in a cluster with one broker in each of three zones.

use crate::cluster::{self, publish_all, read_all};
use crate::security::POLICY;
use std::process::Stdio;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;
use tokio::time::timeout;
use tonic::Code;
use weir_client::consumer::{From, read_partition};
use weir_client::follow::request_in_zone;
use weir_client::{Client, Record};
use weir_harness::{Cluster, PATIENCE, Signal, eventually};
use weir_proto::v1::{self, log_client::LogClient};

const RECORDS: usize = 100;
const RECORD_BYTES: usize = 1_000;
const TOPIC_BYTES: f64 = (RECORDS * RECORD_BYTES) as f64;
/// Lets the leader redirect kcat, whichever librdkafka it has.
const AS_RECENT: &str = "client.software.version=2.1.0";
const USER: &str = "{apiVersion: weir.dev/v1alpha1, kind: StreamUser, metadata: {name: erp},
  spec: {mechanisms: [SCRAM-SHA-512]}}";

/// A cluster whose zones are named after their brokers, with records in one partition.
struct Zones {
    brokers: Cluster,
    client: Client,
    follower: v1::Broker,
}

impl Zones {
    async fn start() -> Self {
        let (brokers, client) = cluster::launch(Cluster::builder().brokers(3).kafka());
        Self::of(brokers, client).await
    }

    async fn of(brokers: Cluster, client: Client) -> Self {
        let known = cluster::refreshed(&client).await;
        for broker in &known.metadata.brokers {
            let request = v1::SetBrokerRackRequest { id: broker.id, rack: broker.name.clone() };
            cluster::change(&client, async |mut admin| {
                admin.set_broker_rack(request.clone()).await
            })
            .await
            .unwrap();
        }
        cluster::make_topic(&client, "t", 1, 3).await;
        cluster::preferred_replicas_lead(&client, Some("t")).await;

        let (leader, _) = cluster::leader(&client, "t").await;
        let follower = known.metadata.brokers.iter().find(|broker| broker.id != leader).unwrap();
        let zones = Self { brokers, client, follower: follower.clone() };
        zones.publish().await;
        eventually("the follower has all records", async || {
            zones.fetch(Some(&follower.name), RECORDS as u64).await == Code::Ok
        })
        .await;
        zones
    }

    async fn publish(&self) {
        let record = Record { value: Some(vec![b'x'; RECORD_BYTES].into()), ..Default::default() };
        publish_all(&self.client, "t", std::iter::repeat_n(record, RECORDS)).await.unwrap();
    }

    fn client_in(&self, zone: &str) -> Client {
        Client::builder().zone(zone).build(&self.follower.client_address).unwrap()
    }

    /// Fetches from the follower.
    async fn fetch(&self, zone: Option<&str>, offset: u64) -> Code {
        let mut log = LogClient::new(self.client.channel(&self.follower.client_address).unwrap());
        let request = v1::FetchRequest { topic: "t".into(), offset, ..Default::default() };
        let fetched = log.fetch(request_in_zone(request, zone)).await;
        fetched.map_or_else(|status| status.code(), |_| Code::Ok)
    }

    async fn cross_zone_bytes(&self, kind: &str) -> f64 {
        let series = format!("weir_cross_zone_bytes_total{{kind=\"{kind}\"}}");
        let mut total = 0.0;
        for at in 0..3 {
            total += self.brokers.metric(at, &series).await;
        }
        total
    }

    fn kcat(&self, arguments: &str) -> Command {
        let mut kcat = Command::new("kcat");
        kcat.args(["-b", &self.brokers.addresses("kafka").join(","), "-t", "t"]);
        kcat.args(arguments.split(' ')).kill_on_drop(true);
        kcat
    }

    async fn count_with_kcat(&self, zone: &str, isolation: &str) -> usize {
        let settings =
            format!("-X client.rack={zone} -X isolation.level={isolation} -X {AS_RECENT}");
        let mut kcat = self.kcat(&format!("-C -e -f . {settings}"));
        timeout(PATIENCE, kcat.output()).await.unwrap().unwrap().stdout.len()
    }

    /// Reads the topic with the Rust client, with kcat, and through the follower's gateway.
    async fn read_in(&self, zone: &str) {
        assert_eq!(read_all(&self.client_in(zone), "t", 1).await.len(), RECORDS);

        assert_eq!(self.count_with_kcat(zone, "read_committed").await, RECORDS);

        let mut log = LogClient::new(self.client.channel(&self.follower.client_address).unwrap());
        let request = v1::ReadRequest { topic: "t".into(), ..Default::default() };
        let mut stream = log.read(request_in_zone(request, Some(zone))).await.unwrap().into_inner();
        let mut count = 0;
        while let Some(response) = stream.message().await.unwrap() {
            count += response.messages.len();
        }
        assert_eq!(count, RECORDS);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn less_than_a_twentieth_of_the_read_bytes_cross_zones() {
    let zones = Zones::start().await;
    assert!(zones.cross_zone_bytes("replication").await >= TOPIC_BYTES);

    zones.read_in("elsewhere").await;
    let from_elsewhere = zones.cross_zone_bytes("read").await;
    assert!(from_elsewhere >= 3.0 * TOPIC_BYTES, "{from_elsewhere}");

    zones.read_in(&zones.follower.name).await;
    let from_nearby = zones.cross_zone_bytes("read").await - from_elsewhere;
    assert!(from_nearby < 0.05 * from_elsewhere, "{from_nearby} of {from_elsewhere}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_serves_what_a_follower_cannot() {
    let zones = Zones::start().await;
    let zone = zones.follower.name.as_str();
    let not_leader = zones.fetch(None, 0).await;
    assert!(![Code::Ok, Code::OutOfRange].contains(&not_leader));
    assert_eq!(zones.fetch(Some("elsewhere"), 0).await, not_leader);
    assert_eq!(zones.fetch(Some(zone), 1 << 40).await, not_leader);

    let (sender, mut batches) = tokio::sync::mpsc::channel(16);
    let client = zones.client_in(zone);
    tokio::spawn(read_partition(client, "t".into(), 0, From::Earliest, false, sender));
    let mut offsets = Vec::new();
    while offsets.len() < 2 * RECORDS {
        let batch = timeout(PATIENCE, batches.recv()).await.unwrap().unwrap().unwrap();
        offsets.extend(batch.iter().map(|message| message.offset as usize));
        if offsets.len() == RECORDS {
            zones.brokers.signal(zone, Signal::STOP);
            zones.publish().await;
        }
    }
    zones.brokers.signal(zone, Signal::CONT);
    assert_eq!(offsets, Vec::from_iter(0..2 * RECORDS));
}

#[tokio::test(flavor = "multi_thread")]
async fn kcat_continues_while_the_broker_of_its_zone_is_down() {
    let zones = Zones::start().await;
    let zone = zones.follower.name.as_str();
    let mut kcat = zones.kcat(&format!("-C -u -f . -X client.rack={zone}"));
    let mut kcat = kcat.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = kcat.stdout.take().unwrap();
    let mut read = async || {
        timeout(PATIENCE, output.read_exact(&mut [0; RECORDS])).await.unwrap().unwrap();
    };
    read().await;

    let meanwhile = async {
        zones.publish().await;
        read().await;
    };
    let runtime = tokio::runtime::Handle::current();
    tokio::task::block_in_place(|| zones.brokers.kill_and(zone, || runtime.block_on(meanwhile)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_hides_open_and_aborted_transactions() {
    let zones = Zones::start().await;
    let zone = zones.follower.name.as_str();
    let count = |isolation| zones.count_with_kcat(zone, isolation);
    // The leader learns only from the response to a heartbeat that the follower takes readers.
    let crossed_before = eventually("the leader names the follower", async || {
        let before = zones.cross_zone_bytes("read").await;
        assert_eq!(count("read_committed").await, RECORDS);
        (zones.cross_zone_bytes("read").await - before < TOPIC_BYTES).then_some(before)
    })
    .await;

    let mut producer =
        zones.kcat("-P -X transactional.id=open").stdin(Stdio::piped()).spawn().unwrap();
    let mut input = producer.stdin.take().unwrap();
    let lines = ("y".repeat(RECORD_BYTES) + "\n").repeat(20);
    input.write_all(lines.as_bytes()).await.unwrap();
    eventually("the follower has records of the transaction", async || {
        count("read_uncommitted").await > RECORDS
    })
    .await;

    zones.publish().await;
    assert_eq!(count("read_committed").await, RECORDS);

    producer.kill().await.unwrap();
    zones.client.abort_transaction("open").await.unwrap();
    eventually("the follower has the abort", async || count("read_committed").await > RECORDS)
        .await;
    assert_eq!(count("read_committed").await, 2 * RECORDS);
    assert_eq!(read_all(&zones.client_in(zone), "t", 1).await.len(), 2 * RECORDS);
    let crossed = zones.cross_zone_bytes("read").await - crossed_before;
    assert!(crossed < TOPIC_BYTES, "the leader has served a reader");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_serves_a_reader_only_while_it_has_a_grant() {
    let manifests = tempfile::tempdir().unwrap();
    let allow = |action: &str| {
        let policy = POLICY.replace("Publish", action);
        std::fs::write(manifests.path().join("erp.yaml"), policy).unwrap();
    };
    std::fs::write(manifests.path().join("user.yaml"), USER).unwrap();
    allow("Read");
    let brokers = Cluster::builder().brokers(3).secure().manifests(&manifests).start();
    let administrator = cluster::administrator(&brokers);
    let mut zones = Zones::of(brokers, administrator).await;

    let ca = zones.brokers.file("ca_file");
    let password = ca.with_file_name("users/default/erp.password");
    eventually("the user has a password", async || password.exists()).await;
    let user = Client::builder().ca_file(&ca).user("default/erp", &password);
    zones.client = user.build(&zones.brokers.servers).unwrap();

    let fetch = || zones.fetch(Some(&zones.follower.name), 0);
    eventually("the follower serves", async || fetch().await == Code::Ok).await;
    allow("Publish");
    eventually("the follower refuses", async || fetch().await == Code::PermissionDenied).await;
}
