//! The listeners for AMQP, STOMP, ZMTP and RabbitMQ's management API on Kubernetes, and imported
//! manifests, with the values, addresses and grants of the manual. The clients are in `queues.py`,
//! and run in the network of a pod.

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use std::process::Stdio;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use weir_crds::access::{AccessPolicy, StreamUser};
use weir_crds::{Subscription, Topic};
use weir_e2e::invalid::{subscription, topic};
use weir_e2e::pods::PodNetwork;
use weir_e2e::{HOST, Kubernetes, LONG, NAMESPACE, apply, repository, shell, steps};

/// Namespace of the clients and their queues.
const SHOP: &str = "shop";
/// Namespace of the virtual host `/prod` in `queues.json`.
const IMPORTED: &str = "prod";
const VALUES: [&str; 9] = [
    "cluster.amqp.enabled=true",
    "cluster.management.enabled=true",
    "cluster.stomp.enabled=true",
    "cluster.http.enabled=true",
    // the WebSocket of stomp.py names its server as its origin
    "cluster.http.origins={https://default.weir.svc:7423}",
    "cluster.zmtp.enabled=true",
    "cluster.zmtp.topic=shop/jobs",
    "cluster.zmtp.allowPlaintextCredentials=true",
    "secretNamespaces={prod}",
];
const PORTS: [u16; 5] = [5672, 15672, 61613, 7423, 5555];
const CLUSTER: &str = "clusterRef: {name: default, namespace: weir}";
const USER: &str =
    "{apiVersion: weir.dev/v1alpha1, kind: StreamUser, metadata: {name: app}, spec: {}}";
const IMPORTED_USER: &str = "{apiVersion: weir.dev/v1alpha1, kind: StreamUser,
  metadata: {name: billing}, spec: {clusterRef: {name: default, namespace: weir}}}";
/// The ServiceAccount of the WebSocket needs no rule in its own namespace.
const POLICY: &str = "{apiVersion: weir.dev/v1alpha1, kind: AccessPolicy, metadata: {name: app},
  spec: {clusterRef: {name: default, namespace: weir}, rules: [
  {from: [{user: weir/app}], allow: [Publish], topics: [jobs, orders, invoices, prices.tea]},
  {from: [{user: weir/app}], allow: [Consume], subscriptions: [jobs, orders, invoices]},
  {from: [{user: weir/app}], allow: [Describe, Seek], subscriptions: [orders]},
  {from: [{user: weir/app}], allow: [Read], topics: ['prices.*']},
  {from: [{user: weir/app}], allow: [Manage], topics: [invoices], subscriptions: [invoices]}]}}";

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-queues"]
async fn clients_of_amqp_stomp_and_zmtp_use_the_service() -> anyhow::Result<()> {
    let k = Kubernetes::connect().await?;
    k.namespace(NAMESPACE).await?;
    k.namespace(IMPORTED).await?;
    k.install(None, &VALUES)?;
    k.settled(3, LONG).await?;
    declare(&k).await?;
    let clients = Clients::new(&k).await?;
    let steps = steps![
        clients.run("each_protocol_reaches_each"),
        clients.run("undeclared_destinations_work"),
        clients.run("the_management_api_counts_and_purges"),
        import_definitions(&k, &clients),
        delete_brokers(&k, &clients),
        clients.run("wrong_passwords_are_refused"),
    ];
    steps::run(&k, steps).await
}

/// Declares the user, its grants, and the queues `jobs` and `orders`.
async fn declare(k: &Kubernetes) -> anyhow::Result<()> {
    k.namespace(SHOP).await?;
    k.apply(USER).await?;
    apply(&k.client, SHOP, POLICY).await?;
    for name in ["jobs", "orders"] {
        apply(&k.client, SHOP, &topic(name, &format!("{CLUSTER}, partitions: 1"))).await?;
        let spec = format!("{CLUSTER}, topic: {name}, mode: shared");
        apply(&k.client, SHOP, &subscription(name, &spec)).await?;
        k.ready_in::<Topic>(SHOP, name).await?;
        k.ready_in::<Subscription>(SHOP, name).await?;
    }
    k.ready::<StreamUser>("app").await?;
    k.ready_in::<AccessPolicy>(SHOP, "app").await.map(drop)
}

/// Applies the manifests for an export of RabbitMQ, and uses them as the user of that export.
async fn import_definitions(k: &Kubernetes, clients: &Clients) -> anyhow::Result<()> {
    let export = repository().join("e2e/tests/queues.json");
    let script = format!(
        "weir import rabbitmq '{}' -o yaml --cluster-ref weir/default > rabbitmq.yaml
        kubectl apply -f rabbitmq.yaml
        kubectl wait -f rabbitmq.yaml --for=condition=Ready --timeout={}s",
        export.display(),
        LONG.as_secs()
    );
    shell(&script).await?;

    apply(&k.client, IMPORTED, IMPORTED_USER).await?;
    k.ready_in::<StreamUser>(IMPORTED, "billing").await?;
    let secret = format!("kubectl -n {IMPORTED} get secret billing-weir");
    let password = shell(&format!("{secret} -o jsonpath={{.data.password}} | base64 -d")).await?;

    let mut command = clients.command("imported_definitions_work")?;
    command.env("WEIR_USER", format!("{IMPORTED}/billing")).env("WEIR_PASSWORD", password);
    succeeds(command.stdin(Stdio::null()).spawn()?).await
}

/// Deletes one pod at a time while the clients send. The Service chooses their brokers, so only
/// the deletion of all three is sure to hit each connection, and the leader of the queue.
async fn delete_brokers(k: &Kubernetes, clients: &Clients) -> anyhow::Result<()> {
    let mut command = clients.command("confirmed_messages_survive")?;
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("its output")?).lines();
    timeout(LONG, lines.next_line()).await??.context("the clients have not connected")?;
    for broker in k.brokers().await? {
        k.api::<Pod>().delete(&broker.name_any(), &Default::default()).await?;
        k.restarted(&broker).await?;
        k.settled(3, LONG).await?;
    }
    drop(child.stdin.take());
    succeeds(child).await
}

async fn succeeds(mut child: Child) -> anyhow::Result<()> {
    let status = timeout(LONG, child.wait()).await.context("the clients have not ended")??;
    ensure!(status.success(), "the clients have failed ({status}); see their output above");
    Ok(())
}

struct Clients {
    pod: PodNetwork,
    /// Has `ca.crt` and `resolv.conf`.
    folder: TempDir,
    credentials: [(&'static str, String); 3],
}

impl Clients {
    /// Starts a pod, and waits until the NetworkPolicy admits it to all listeners.
    async fn new(k: &Kubernetes) -> anyhow::Result<Self> {
        let pod = PodNetwork::start(k, SHOP, "clients").await?;
        k.until_ok("the pod reaches the listeners", LONG, async || {
            for broker in k.brokers().await? {
                let ip = broker.status.and_then(|status| status.pod_ip).context("an address")?;
                for port in PORTS {
                    ensure!(pod.connects(&ip, port).await?, "{ip} refuses port {port}");
                }
            }
            Ok(())
        })
        .await?;
        let folder = tempfile::tempdir()?;
        std::fs::write(folder.path().join("ca.crt"), k.published_ca().await?)?;
        let resolver = format!("nameserver {HOST}\nsearch cluster.local\noptions ndots:5\n");
        std::fs::write(folder.path().join("resolv.conf"), resolver)?;
        let credentials = [
            ("WEIR_USER", k.secret("app-weir", "username").await?),
            ("WEIR_PASSWORD", k.secret("app-weir", "password").await?),
            ("WEIR_TOKEN", k.token(SHOP, "browser").await?),
        ];
        Ok(Self { pod, folder, credentials })
    }

    /// Returns the command of a step of `queues.py`, with the cluster's DNS server, and without
    /// the proxies that the environment may name.
    fn command(&self, step: &str) -> anyhow::Result<Command> {
        let python = std::env::var("WEIR_E2E_PYTHON").context("e2e/run.sh sets WEIR_E2E_PYTHON")?;
        let script = r#"mount --bind resolv.conf /etc/resolv.conf && exec "$@""#;
        let mut command = self.pod.command("unshare");
        command.args(["--mount", "sh", "-c", script, "sh", &python]);
        command.arg(repository().join("e2e/tests/queues.py")).arg(step).current_dir(&self.folder);
        command.env_clear().env("PATH", std::env::var("PATH")?).envs(self.credentials.clone());
        Ok(command)
    }

    async fn run(&self, step: &str) -> anyhow::Result<()> {
        succeeds(self.command(step)?.stdin(Stdio::null()).spawn()?).await
    }
}
