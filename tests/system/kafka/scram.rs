//! Kafka's clients sign in with SCRAM over TLS.

use super::system::{System, is_against_kafka};
use super::{Brokers, PARTITIONS, Topic, adapters, assert_complete};
use crate::cluster;
use std::path::{Path, PathBuf};
use weir_client::Client;
use weir_harness::{Cluster, eventually, eventually_is};

const MECHANISMS: [&str; 2] = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
const MANIFESTS: &str = "{apiVersion: weir.dev/v1alpha1, kind: StreamUser, metadata: {name: erp},
  spec: {mechanisms: [SCRAM-SHA-256, SCRAM-SHA-512]}}
---
{apiVersion: weir.dev/v1alpha1, kind: AccessPolicy, metadata: {name: erp},
  spec: {rules: [{from: [{user: erp}], allow: [Publish, Read], topics: [t]},
    {from: [{user: erp}], allow: [Consume], subscriptions: ['alone.*']}]}}";

async fn refusals(brokers: &Brokers) -> u64 {
    let series = r#"weir_authentication_total{method="scram",result="failed"} "#;
    brokers.cluster.metric(0, series).await as u64
}

/// Returns a topic as the user `default/erp` reaches it.
fn signed_in(bootstrap: String, name: String, ca: String, password: &str) -> Topic {
    let variables = [
        ("KAFKA_CA_FILE", ca),
        ("KAFKA_USER", "default/erp".to_owned()),
        ("KAFKA_PASSWORD", password.trim().to_owned()),
    ];
    Topic { bootstrap, name, variables: variables.into() }
}

/// Starts a broker that requires TLS, with a user who may use the topic `t`.
async fn start_weir() -> (Brokers, Topic) {
    let manifests = tempfile::tempdir().unwrap();
    std::fs::write(manifests.path().join("erp.yaml"), MANIFESTS).unwrap();
    let cluster = Cluster::builder().secure().kafka().manifests(&manifests).start();
    let ca = cluster.file("ca_file").display().to_string();
    let client = cluster::administrator(&cluster);
    cluster::make_topic(&client, "t", PARTITIONS, 1).await;
    let own = |name| Path::new(&ca).with_file_name(name);
    let password = own("users/default/erp.password");
    eventually("the user can publish", async || {
        let user = Client::builder().ca_file(&ca).user("default/erp", &password);
        let user = user.build(&cluster.servers).map_err(|error| error.to_string())?;
        let known = user.refresh().await.map_err(|error| error.to_string())?;
        known.topic("t").map(drop).ok_or_else(|| "it has no grant".to_owned())
    })
    .await;
    let password = std::fs::read_to_string(password).unwrap();
    let bootstrap = cluster.addresses("kafka").remove(0);
    let topic = signed_in(bootstrap.clone(), "t".into(), ca, &password);
    (Brokers { cluster, client, bootstrap }, topic)
}

/// Tries to write with a wrong password. Some clients retry silently for minutes, so the refusal
/// in the broker's metrics ends the attempt.
async fn guess(weir: &Brokers, mut topic: Topic, adapter: &Path) {
    topic.variables.insert("KAFKA_PASSWORD", "wrong".to_owned());
    let before = refusals(weir).await;
    let mut guesser = topic.run(adapter, "produce", &["none"]);
    guesser.send(0..1).await;
    eventually_is("it is refused", true, async || refusals(weir).await > before).await;
    guesser.child.kill().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the clients of Kafka: make kafka-clients"]
async fn every_client_is_served_with_each_hash_and_only_with_the_right_password() {
    let (system, mut topic) = if is_against_kafka() {
        let system = System::kafka();
        let name = system.new_topic(PARTITIONS).await.name;
        let kafka = system.kafka.as_ref().unwrap();
        let ca = kafka.servers.path("ca.pem").display().to_string();
        let topic = signed_in(kafka.scram_bootstrap.clone(), name, ca, "secret");
        (system, topic)
    } else {
        let (weir, topic) = start_weir().await;
        (System::of(weir), topic)
    };
    let plain = Topic { bootstrap: system.bootstrap.clone(), ..topic.clone() };
    let mut count = 0;
    // librdkafka before 2.6.1 repeats its nonce, which Kafka 4 refuses and Weir accepts
    let is_old = |path: &str| path.contains("/kafka-kcat/") || path.contains("@2.0.2/");
    let is_served = |a: &PathBuf| system.weir.is_some() || !is_old(&a.to_string_lossy());
    for adapter in adapters(&[]).into_iter().filter(is_served) {
        for mechanism in MECHANISMS {
            topic.variables.insert("KAFKA_MECHANISM", mechanism.to_owned());
            if let Some(weir) = &system.weir {
                guess(weir, topic.clone(), &adapter).await;
            }
            topic.write(&adapter, "none", count..count + 100).await;
            count += 100;
            let log = match &system.weir {
                Some(weir) => weir.log("t").await,
                None => plain.stored().await.0,
            };
            assert_complete(&log, count);
            topic.read(&adapter, &[], &log).await;
        }
    }
}
