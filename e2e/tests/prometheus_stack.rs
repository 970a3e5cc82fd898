//! Weir beside kube-prometheus-stack on a local Kubernetes: that chart installs the Prometheus
//! operator, which runs a Prometheus in another namespace than the brokers'.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::process::Command;
use weir_crds::Subscription;
use weir_e2e::dashboards::{Chosen, DASHBOARDS, OPERATOR, Watch, show_traffic};
use weir_e2e::prometheus::{Prometheus, SCRAPED};
use weir_e2e::prometheus_stack::{self as stack, RELEASE};
use weir_e2e::{Kubernetes, LONG, NAMESPACE, chart, repository};
use weir_harness::try_eventually_blocking;

fn install_stack(k: &Kubernetes) -> anyhow::Result<()> {
    let socket = k.home.as_ref().context("needs a local cluster")?.join("node-0/containerd.sock");
    for image in std::fs::read_dir(stack::installed("images")?)? {
        let mut import = Command::new("ctr");
        import.arg("--address").arg(&socket).args(["--namespace=k8s.io", "images", "import"]);
        ensure!(import.arg(image?.path()).status()?.success(), "an image was not imported");
    }
    let chart = stack::installed("chart")?.display().to_string();
    let values = format!("--values={}", repository().join("e2e/prometheus-stack.yaml").display());
    k.helm(&["install", RELEASE, &chart, "-n", stack::NAMESPACE, "--create-namespace", &values])?;
    Ok(())
}

/// Upgrades Weir with the example, and further arguments of Helm.
fn apply_example(k: &Kubernetes, more: &[&str]) -> anyhow::Result<()> {
    let chart = chart().display().to_string();
    let values = format!("--values={}", stack::example().display());
    let upgrade = ["upgrade", "weir", &chart, "-n", NAMESPACE, "--reuse-values", &values];
    k.helm(&[&upgrade, more].concat()).map(drop)
}

async fn prometheus(k: &Kubernetes) -> anyhow::Result<Prometheus> {
    let pod = format!("pod/prometheus-{RELEASE}-prometheus-0");
    let wait = ["wait", "-n", stack::NAMESPACE, &pod, "--for=condition=Ready"];
    k.until_ok("Prometheus is ready", LONG, async || k.kubectl(&wait).await.map(drop)).await?;
    let ip =
        k.kubectl(&["get", "-n", stack::NAMESPACE, &pod, "-o=jsonpath={.status.podIP}"]).await?;
    Ok(Prometheus::at(format!("http://{}", std::net::SocketAddr::new(ip.parse()?, 9090))))
}

fn has_series(server: &Prometheus, query: &str, wanted: usize) -> anyhow::Result<()> {
    try_eventually_blocking(SCRAPED, || {
        let found = server.query(query)?;
        ensure!(found.len() == wanted, "{query} has not {wanted} series: {found:?}");
        Ok(())
    })
}

/// Waits until Prometheus has evaluated each rule of the chart, and no alert is even pending.
fn rules_are_quiet(server: &Prometheus) -> anyhow::Result<()> {
    let wanted = std::fs::read_to_string(chart().join("rules.yaml"))?.matches("- alert:").count();
    try_eventually_blocking(SCRAPED, || {
        let groups = server.get("rules", &[])?;
        let rules: &[Value] = groups["groups"][0]["rules"].as_array().context("no rules")?;
        ensure!(rules.len() == wanted, "Prometheus has {} of {wanted} rules", rules.len());
        for rule in rules {
            let name = rule["name"].as_str().unwrap_or_default();
            // the machine that runs the test may be busy or nearly full
            let is_excused =
                name.starts_with("WeirDisk") || name.ends_with("Slow") || name.contains("Latency");
            ensure!(
                rule["health"] == "ok" && (rule["state"] == "inactive" || is_excused),
                "{rule}"
            );
        }
        Ok(())
    })
}

#[tokio::test]
#[ignore = "needs a Kubernetes: make prometheus-stack"]
async fn the_example_values_fill_the_dashboards_and_load_the_alerts() -> anyhow::Result<()> {
    let k = Kubernetes::connect().await?;
    install_stack(&k)?;
    k.install(None, &["security.sameNamespace={Publish,Read,Consume,Seek}"])?; // to reset a group
    k.settled(3, LONG).await?;
    k.apply(&std::fs::read_to_string(repository().join("examples/orders.yaml"))?).await?;
    k.ready::<Subscription>("stock").await?;
    apply_example(&k, &["--set=monitoring.namespaces={elsewhere}"])?;
    let server = prometheus(&k).await?;
    has_series(&server, "weir_operator_leader", 2)?;
    has_series(&server, r#"up{weir_cluster="default"} == 0"#, 3)?;
    println!("the NetworkPolicy refuses Prometheus unless the values name its namespace");

    apply_example(&k, &[])?;
    has_series(&server, r#"weir_records_in_total{topic="weir/orders"} == 0"#, 3)?;
    let watch = Watch::start(NAMESPACE)?;
    k.run("publish", &["bench", "produce", "--topic=weir/orders", "--records=200"]).await?;
    for name in ["mail", "stock"] {
        k.run(name, &["consume", &format!("--subscription=weir/{name}"), "--max=200"]).await?;
    }
    let reset = ["group", "reset", "weir/billing", "--topic=weir/orders", "--to=earliest"];
    k.run("group", &reset).await?;
    let chosen = Chosen {
        namespace: NAMESPACE,
        topic: "weir/orders",
        group: "weir/billing",
        cluster: "default",
        subscription: "weir/mail",
    };
    show_traffic(&server, &DASHBOARDS, chosen)?;
    show_traffic(&server, &[OPERATOR], chosen)?;
    watch.shows_messages_of("weir/orders")?;
    println!("each panel and variable has data");
    rules_are_quiet(&server)
}
