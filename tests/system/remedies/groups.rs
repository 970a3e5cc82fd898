//! Consumer groups of Kafka's clients that fall behind.

use super::site::Site;
use std::fs;
use std::process::{Command, Stdio};
use weir_harness::Spawned;
use weir_harness::foreign::{self, Kafka};
use weir_harness::manual::runbook;

const ALERT: &str = "WeirConsumerGroupBehind";
const JAVA_SETTINGS: &str = "security.protocol=SSL
ssl.truststore.type=PEM
ssl.truststore.location=ca.crt
ssl.keystore.type=PEM
ssl.keystore.location=admin.pem";

fn member(site: &Site, topic: &str) -> Spawned {
    let mut kcat = Command::new("kcat");
    kcat.current_dir(site.data.path()).args(["-q", "-b", &site.machines[0].kafka.to_string()]);
    kcat.args(["-Xsecurity.protocol=SSL", "-Xssl.ca.location=ca.crt"]);
    kcat.args(["-Xssl.certificate.location=admin.crt", "-Xssl.key.location=admin.key"]);
    Spawned::new(kcat.args(["-G", "billing", topic]).stdout(Stdio::piped()))
}

/// The group `billing` has an old offset in `t`, and its only member reads another topic.
async fn behind() -> (Site, Spawned) {
    let mut site = Site::running(3).await;
    site.create_topic("other").await;
    site.weir("group reset billing --topic t --to earliest --yes");
    site.restart_in(1_000).await;
    let member = member(&site, "other");
    site.fires(&[ALERT]).await;

    let describe = runbook(ALERT).command("weir group describe").replace("NAME", "billing");
    site.prints(&format!("{describe} -o json"), r#""lag":1"#).await;
    site.prometheus.shows("weir_group_members{state=~'(?i)stable'} == 1").await;
    (site, member)
}

/// Drill: WeirConsumerGroupBehind
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_group_catches_up_with_a_further_member() {
    let (site, _member) = behind().await;
    let mut further = member(&site, "t");
    site.is_quiet(&[ALERT]).await;
    assert_eq!(further.terminate().stdout, b"kept\n");
}

/// Drill: WeirConsumerGroupBehind
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn the_offsets_of_a_topic_that_is_no_longer_read_are_deleted() {
    let mut tool = foreign::java(&Kafka::jars(), "-Xmx256m");
    let (site, _member) = behind().await;
    let identity = ["admin.key", "admin.crt"].map(|name| fs::read(site.file(name)).unwrap());
    fs::write(site.file("admin.pem"), identity.concat()).unwrap();
    fs::write(site.file("client.properties"), JAVA_SETTINGS).unwrap();

    let printed = runbook(ALERT).command("kafka-consumer-groups");
    tool.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
    tool.arg("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand");
    tool.args(printed.split(' ').skip(1)).args(["--group", "billing", "--topic", "t"]);
    tool.args(["--bootstrap-server", &site.machines[0].kafka.to_string()]);
    tool.args(["--command-config", "client.properties"]).current_dir(site.data.path());
    let output = foreign::run(&mut tool);
    assert!(output.contains("Successful"), "{output}");

    site.is_quiet(&[ALERT]).await;
    site.has_records("t", &["kept"]).await;
}
