//! The queries that Grafana sends for the chart's dashboards, and checks that they have data.
//! All calls block.

use crate::prometheus::{Prometheus, SCRAPED};
use crate::{chart, tool};
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use weir_harness::{Spawned, try_eventually_blocking};

/// Names of the dashboards about brokers.
pub const DASHBOARDS: [&str; 5] = ["overview", "topic", "groups", "subscriptions", "broker"];
/// Name of the dashboard about the operator.
pub const OPERATOR: &str = "operator";

/// What a user has chosen in the variables of a dashboard, as regular expressions.
#[derive(Clone, Copy)]
pub struct Chosen<'a> {
    /// Namespace of the brokers.
    pub namespace: &'a str,
    /// Name of their StreamCluster.
    pub cluster: &'a str,
    /// Full name of a subscription.
    pub subscription: &'a str,
    /// Full name of a topic.
    pub topic: &'a str,
    /// Full name of a consumer group.
    pub group: &'a str,
}

impl Chosen<'_> {
    /// The choice with which a dashboard opens.
    pub const ALL: Chosen<'static> =
        Chosen { namespace: ".*", cluster: ".*", subscription: ".*", topic: ".*", group: ".*" };

    fn substitute(&self, text: &str) -> String {
        let text = text.replace("$namespace", self.namespace);
        let text =
            text.replace("$cluster", self.cluster).replace("$subscription", self.subscription);
        let text = text.replace("$pod", ".*").replace("$operator", ".*");
        text.replace("$topic", self.topic).replace("$group", self.group)
    }
}

/// A query of a panel or of a variable.
pub struct Query {
    /// The dashboard and the title, as `overview: Memory`.
    pub name: String,
    /// PromQL without variables.
    pub text: String,
    /// Definition of the panel; null for a variable.
    pub panel: Value,
}

/// Reads a dashboard of the chart.
pub fn dashboard(name: &str) -> Value {
    let text = std::fs::read(chart().join(format!("dashboards/{name}.json"))).expect("a file");
    serde_json::from_slice(&text).expect("JSON")
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns `$__rate_interval` for a short range of time: four scrapes, whose interval Grafana takes
/// from the query, or else from the data source.
fn rate_interval(target: &Value) -> String {
    let given = target["interval"].as_str().and_then(|text| text.strip_suffix('s'));
    let seconds: u64 = given.map_or(15, |number| number.parse().expect("whole seconds"));
    format!("{}s", 4 * seconds)
}

/// Returns the queries of the panels of a dashboard.
pub fn panels(board: &Value, chosen: Chosen<'_>) -> Vec<Query> {
    let uid = board["uid"].as_str().expect("a uid").trim_start_matches("weir-");
    let mut queries = Vec::new();
    for panel in items(&board["panels"]) {
        for target in items(&panel["targets"]) {
            let name = format!("{uid}: {}", panel["title"].as_str().expect("a title"));
            let text = chosen.substitute(target["expr"].as_str().expect("a query"));
            let text = text.replace("$__rate_interval", &rate_interval(target));
            queries.push(Query { name, text, panel: panel.clone() });
        }
    }
    queries
}

/// Returns queries that have data if each variable of a dashboard offers the chosen value.
pub fn variables(board: &Value, chosen: Chosen<'_>) -> Vec<Query> {
    let query = |variable: &Value| {
        let call = variable["query"]["query"].as_str().expect("a query");
        let arguments = call.strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')'));
        let (series, label) = arguments.and_then(|both| both.rsplit_once(", ")).expect("a call");
        let name = format!("${}", variable["name"].as_str().expect("a name"));
        let marked = format!(r#"label_replace({series}, "chosen", "yes", "{label}", "{name}")"#);
        let yes = r#"label_replace(vector(1), "chosen", "yes", "", "")"#;
        let text = chosen.substitute(&format!("{marked} and on (chosen) {yes}"));
        Query { name: format!("{}: {name}", board["uid"]), text, panel: Value::Null }
    };
    items(&board["templating"]["list"]).filter(|v| v["type"] == "query").map(query).collect()
}

/// Waits until each panel and variable of these dashboards has had data, and those of traffic have
/// been above zero.
pub fn show_traffic(server: &Prometheus, names: &[&str], chosen: Chosen<'_>) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for board in names.iter().copied().map(dashboard) {
        missing.extend(panels(&board, chosen));
        missing.extend(variables(&board, chosen));
    }
    let traffic = [
        "weir_records_",
        "weir_bytes_",
        "weir_publish_seconds",
        "weir_publishes_total",
        "weir_delivery_seconds",
        "weir_subscription_delivered_",
        "weir_subscription_acknowledged_",
        "weir_request_seconds",
        "rate(weir_partition_high_watermark",
    ];
    for query in missing.iter_mut().filter(|q| traffic.iter().any(|part| q.text.contains(part))) {
        query.text = format!("max_over_time(({})[30m:5s]) > 0", query.text);
    }
    try_eventually_blocking(SCRAPED, || {
        missing.retain(|query| !server.query(&query.text).is_ok_and(|found| !found.is_empty()));
        let names = missing.iter().map(|q| (&q.name, &q.text, server.query(&q.text).err()));
        ensure!(missing.is_empty(), "no data for {:#?}", Vec::from_iter(names));
        Ok(())
    })
}

/// A Prometheus that scrapes the brokers in Kubernetes with the labels of the chart's PodMonitor.
/// It reaches them through `kubectl port-forward`, so that the chart needs no values for it.
pub struct Watch {
    server: Prometheus,
    namespace: String,
    _forwards: Vec<Spawned>,
}

impl Watch {
    /// Returns once all brokers of a namespace were scraped. Earlier messages are not seen.
    pub fn start(namespace: &str) -> anyhow::Result<Self> {
        let kubectl = |arguments: &[&str]| {
            let mut command = Command::new(tool("kubectl"));
            command.args(["--namespace", namespace]).args(arguments).stderr(Stdio::inherit());
            command
        };
        let list = ["get", "pods", "--output=json", "-l", "app.kubernetes.io/name=weir-broker"];
        let pods: Value = serde_json::from_slice(&kubectl(&list).output()?.stdout)?;
        let mut forwards = Vec::new();
        let mut targets = Vec::new();
        for pod in items(&pods["items"]).map(|pod| &pod["metadata"]) {
            let name = pod["name"].as_str().context("a pod without a name")?;
            let mut command = kubectl(&["port-forward", "--address=127.0.0.1", name, ":9464"]);
            let mut forward = Spawned::new(command.stdout(Stdio::piped()));
            let mut line = String::new(); // Forwarding from ADDRESS -> 9464
            BufReader::new(forward.stdout.as_mut().expect("a pipe")).read_line(&mut line)?;
            let address = line.split(' ').nth(2).context("kubectl port-forward has failed")?;
            let cluster = &pod["labels"]["weir.dev/cluster"];
            let labels = json!({"namespace": namespace, "pod": name, "weir_cluster": cluster});
            targets.push((address.to_owned(), labels));
            forwards.push(forward);
        }
        ensure!(!targets.is_empty(), "the namespace {namespace} has no brokers");
        let server = Prometheus::scraping(&targets, false)?;
        Ok(Self { server, namespace: namespace.to_owned(), _forwards: forwards })
    }

    /// Waits until the overview and the dashboard of a topic show that it is published to and
    /// consumed. The topic has a subscription, and is given as `NAMESPACE/NAME`.
    pub fn shows_messages_of(&self, topic: &str) -> anyhow::Result<()> {
        let chosen = Chosen { namespace: &self.namespace, topic, ..Chosen::ALL };
        show_traffic(&self.server, &["overview", "topic"], chosen)
    }
}
