//! The manual's "Reach the brokers from outside". The test assigns the addresses of load balancers,
//! as a cloud would, and kube-proxy forwards their traffic.

use super::outside::{LOAD_BALANCERS, OutsideMachine};
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use weir_crds::access::{AccessPolicy, StreamUser};
use weir_crds::cluster::listeners::ExternalAddress;
use weir_e2e::security::certificates::containers;
use weir_e2e::{HOST, Kubernetes, LONG, kubectl};
use weir_harness::manual::{Section, section};

const ACCESS: &str = "{apiVersion: weir.dev/v1alpha1, kind: StreamUser, metadata: {name: partner},
  spec: {}}
---
{apiVersion: weir.dev/v1alpha1, kind: AccessPolicy, metadata: {name: partner}, spec: {rules: [
  {from: [{user: partner}], allow: [Publish, Read], topics: [load]}]}}";

const WEIR: &str = "weir --ca-file ca.crt --user weir/partner --password-file password";
const KCAT: &str = "kcat -q -X security.protocol=SASL_SSL -X ssl.ca.location=ca.crt \
    -X ssl.endpoint.identification.algorithm=https -X sasl.mechanism=SCRAM-SHA-256 \
    -X sasl.username=$(< username) -X sasl.password=$(< password)";

fn manual() -> Section {
    section("security/listeners.md", "Reach the brokers from outside")
}

pub(super) async fn run(k: &Kubernetes) -> anyhow::Result<()> {
    let before = containers(k).await?;
    k.apply(ACCESS).await?;
    k.ready::<StreamUser>("partner").await?;
    k.ready::<AccessPolicy>("partner").await?;
    // The NetworkPolicy now admits outsiders only to listeners with `exposure`.
    k.change_cluster(json!({"allowedNamespaces": [], "listeners": [{"name": "grpc"}]})).await?;

    // The fixed node ports come first, because load balancers take random ones.
    let remote = client_machine(k, "192.168.201").await?;
    through_node_ports(k, &remote).await?;
    through_load_balancers(k, &client_machine(k, "10.201.0").await?).await?;

    let connect = format!("timeout 5 bash -c ': < /dev/tcp/{LOAD_BALANCERS}.1/8443' || echo $?");
    let has_timed_out = remote.run(&connect).await?.trim() == "124";
    ensure!(has_timed_out, "loadBalancerSourceRanges has no effect");
    ensure!(containers(k).await? == before, "a new listener has restarted a broker");
    Ok(())
}

async fn client_machine(k: &Kubernetes, network: &str) -> anyhow::Result<OutsideMachine> {
    let machine = OutsideMachine::start(network).await?;
    machine.write("ca.crt", &k.published_ca().await?)?;
    for key in ["username", "password"] {
        machine.write(key, &k.secret("partner-weir", key).await?)?;
    }
    Ok(machine)
}

async fn through_node_ports(k: &Kubernetes, machine: &OutsideMachine) -> anyhow::Result<()> {
    let printed: Value = serde_yaml_ng::from_str(&manual().command("exposure: {type: NodePort"))?;
    let grpc = json!({"name": "nodes", "port": 7430, "authentication": ["scram"],
        "exposure": printed["exposure"]});
    let mut kafka = json!({"name": "kafka", "port": 9092, "protocol": "kafka",
        "authentication": ["scram"], "exposure": printed["exposure"]});
    kafka["exposure"]["port"] = json!(30520);
    add_listeners(k, vec![grpc, kafka]).await?;

    let addresses = [30420, 30421, 30422].map(|port| format!("nodes.example.org:{port}"));
    await_addresses(k, "nodes", &addresses).await?;
    machine.write("hosts", &format!("{HOST} nodes.example.org\n"))?;
    publish_and_read(k, machine, &addresses).await?;

    // kcat ends only once it has reached each partition's leader at the advertised address.
    let consume = format!("{KCAT} -b nodes.example.org:30520 -C -t load -e -f '%o\\n'");
    let reads = async || {
        ensure!(!machine.run(&consume).await?.is_empty(), "no records");
        Ok(())
    };
    k.until_ok("kcat reads the topic", LONG, reads).await.map(drop)
}

async fn through_load_balancers(k: &Kubernetes, machine: &OutsideMachine) -> anyhow::Result<()> {
    add_listeners(k, serde_yaml_ng::from_str(&manual().block("name: outside"))?).await?;

    for (number, name) in (1..).zip(["bootstrap", "broker-0", "broker-1", "broker-2"]) {
        let ip = format!("{LOAD_BALANCERS}.{number}");
        let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
        let patch =
            format!("patch service default-{name}-outside --subresource=status -p '{status}'");
        k.until_ok("the Service exists", LONG, async || kubectl(&patch).await.map(drop)).await?;
    }

    let addresses =
        ["", "b0.", "b1.", "b2."].map(|broker| format!("{broker}weir.example.org:8443"));
    let mut hosts = String::new();
    for listed in await_addresses(k, "outside", &addresses).await? {
        let (host, _) = listed.address.split_once(':').context("a port")?;
        let ip = listed.load_balancer.context("a load balancer")?;
        hosts += &format!("{ip} {host}\n");
    }
    machine.write("hosts", &hosts)?;
    publish_and_read(k, machine, &addresses).await
}

async fn add_listeners(k: &Kubernetes, added: Vec<Value>) -> anyhow::Result<()> {
    let present = k.cluster().await?.spec.listeners;
    let listeners = Vec::from_iter(present.iter().map(|listener| json!(listener)).chain(added));

    k.change_cluster(json!({"listeners": listeners})).await?;
    k.settings_are_loaded().await.map(drop)
}

/// Waits until `status.externalAddresses` has these addresses for a listener, and returns its entries.
async fn await_addresses(
    k: &Kubernetes,
    listener: &str,
    addresses: &[String],
) -> anyhow::Result<Vec<ExternalAddress>> {
    let listed = async || {
        let mut entries = k.cluster().await.ok()?.status?.external_addresses;
        entries.retain(|entry| entry.listener == listener);
        let is_complete = entries.iter().map(|entry| &entry.address).eq(addresses);
        is_complete.then_some(entries)
    };
    k.until(&format!("the status lists {addresses:?}"), LONG, &listed).await?;
    listed().await.context("the addresses have left the status")
}

/// Signs in at each address, and then runs a verified load that knows only the first.
async fn publish_and_read(
    k: &Kubernetes,
    machine: &OutsideMachine,
    addresses: &[String],
) -> anyhow::Result<()> {
    for address in addresses {
        let signs_in = async || {
            let identity = machine.run(&format!("{WEIR} --server {address} whoami")).await?;
            ensure!(identity.contains("user:weir/partner"), "{identity}");
            Ok(())
        };
        k.until_ok(&format!("{address} serves the user"), LONG, signs_in).await?;
    }

    let verify = "bench verify --topic weir/load --seconds 5 --rate 50 -o json";
    let printed = machine.run(&format!("{WEIR} --server {} {verify}", addresses[0])).await?;
    let verdict: Value = serde_json::from_str(&printed)?;
    ensure!(verdict["acknowledged"].as_u64() > Some(0) && verdict["failed"] == 0, "{verdict}");
    Ok(())
}
