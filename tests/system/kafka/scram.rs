//! Kafka's clients sign in with SCRAM over TLS.

use super::{Brokers, PARTITIONS, adapters, assert_complete};
use crate::cluster::{self, Down};
use std::path::Path;
use weir_client::Client;

const MANIFESTS: &str = "{apiVersion: weir.dev/v1alpha1, kind: StreamUser, metadata: {name: erp},
  spec: {mechanisms: [SCRAM-SHA-256, SCRAM-SHA-512]}}
---
{apiVersion: weir.dev/v1alpha1, kind: AccessPolicy, metadata: {name: erp},
  spec: {rules: [{from: [{user: erp}], allow: [Publish, Read], topics: [t]},
    {from: [{user: erp}], allow: [Consume], subscriptions: ['alone.*']}]}}";

async fn refusals(brokers: &Brokers) -> u64 {
    let series = r#"weir_authentication_total{method="scram",result="failed"} "#;
    let metrics = brokers.cluster.metrics(0).await;
    metrics.lines().find_map(|line| line.strip_prefix(series)?.parse().ok()).unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the clients of Kafka: make kafka-clients"]
async fn every_client_is_served_with_each_hash_and_only_with_the_right_password() {
    let (down, manifests) = (Down::of(1), tempfile::tempdir().unwrap());
    std::fs::write(manifests.path().join("erp.yaml"), MANIFESTS).unwrap();
    let kafka = format!("--kafka={}", down.port + 4);
    let cluster = down
        .start(|serve| _ = serve.args(["--secure", &kafka, "--manifests"]).arg(manifests.path()));
    let printed = |field: &str| cluster.printed[field].as_str().unwrap().to_owned();
    let (ca, token) = (printed("ca_file"), printed("admin_token_file"));
    let client = Client::builder().ca_file(&ca).token_file(token).build(&cluster.servers).unwrap();
    cluster::make_topic(&client, "t", PARTITIONS, 1).await;
    let own = |name| Path::new(&ca).with_file_name(name);
    let password = own("users/default/erp.password");
    cluster::until("the user can publish", async || {
        let user = Client::builder().ca_file(&ca).user("default/erp", &password);
        let user = user.build(&cluster.servers).map_err(|error| error.to_string())?;
        let known = user.refresh().await.map_err(|error| error.to_string())?;
        known.topic("t").map(drop).ok_or_else(|| "it has no grant".to_owned())
    })
    .await;
    let password = std::fs::read_to_string(password).unwrap();
    let bootstrap = cluster.printed["brokers"][0]["kafka"].as_str().unwrap().to_owned();
    let brokers = Brokers { cluster, client, bootstrap };
    let (mut topic, mut count) = (brokers.topic(), 0);
    topic.variables = [("KAFKA_CA_FILE", ca), ("KAFKA_USER", "default/erp".to_owned())].into();
    for adapter in adapters(&[]) {
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
            topic.variables.insert("KAFKA_MECHANISM", mechanism.to_owned());
            topic.variables.insert("KAFKA_PASSWORD", "wrong".to_owned());
            // some clients retry for minutes, so the broker's refusal ends the attempt
            let before = refusals(&brokers).await;
            let mut guesser = topic.run(&adapter, "produce", &["none"]);
            guesser.send(count..count + 1).await;
            cluster::until_is("it is refused", true, async || refusals(&brokers).await > before)
                .await;
            guesser.child.kill().await.unwrap();

            topic.variables.insert("KAFKA_PASSWORD", password.trim().to_owned());
            topic.write(&adapter, "none", count..count + 100).await;
            count += 100;
            let log = brokers.log().await;
            assert_complete(&log, count);
            topic.read(&adapter, &[], &log).await;
        }
    }
}
