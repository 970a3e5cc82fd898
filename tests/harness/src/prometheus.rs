//! A Prometheus that scrapes brokers each second, and evaluates the expressions of the chart's alerts.

use crate::environment::{Need, requires};
use crate::ports::{free_address, http_get};
use crate::process::Spawned;
use crate::wait::eventually;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// Replaces the windows of minutes and hours.
const SHORT_WINDOW: &str = "10s";

/// A process of Prometheus. It is killed when it is dropped.
pub struct PrometheusProcess {
    /// Address of its HTTP API.
    pub address: SocketAddr,
    _process: Spawned,
    folder: tempfile::TempDir,
}

/// Replaces the file in one step, because Prometheus watches it.
fn write_targets(folder: &Path, targets: &[(String, Value)]) {
    let target = |(at, labels): &(String, Value)| json!({"targets": [at], "labels": labels});
    std::fs::write(folder.join("next"), Value::from_iter(targets.iter().map(target)).to_string())
        .unwrap();
    std::fs::rename(folder.join("next"), folder.join("targets.json")).unwrap();
}

impl PrometheusProcess {
    /// Scrapes each address every second, and gives its series these labels. The samples are stored
    /// in `data` within the folder. It evaluates the rules in the folder's files `*.yaml`.
    pub fn start(
        folder: tempfile::TempDir,
        targets: &[(String, Value)],
        honor_labels: bool,
    ) -> Self {
        requires(Need::Program("prometheus"));
        write_targets(folder.path(), targets);
        let job = json!({"job_name": "weir", "scrape_interval": "1s", "honor_labels": honor_labels,
            "file_sd_configs": [{"files": ["targets.json"]}]});
        let config = json!({"global": {"evaluation_interval": "5s"}, "rule_files": ["*.yaml"],
            "scrape_configs": [job]});
        std::fs::write(folder.path().join("config"), config.to_string()).unwrap();

        let address = free_address();
        let mut server = Command::new("prometheus");
        server.current_dir(&folder).arg(format!("--web.listen-address={address}"));
        server.args(["--config.file=config", "--storage.tsdb.path=data", "--log.level=error"]);
        Self { address, _process: Spawned::new(&mut server), folder }
    }

    /// Scrapes other addresses from now on.
    pub fn retarget(&self, targets: &[(String, Value)]) {
        write_targets(self.folder.path(), targets);
    }
}

/// A server that scrapes brokers.
pub struct Prometheus(PrometheusProcess);

impl Prometheus {
    /// Scrapes these addresses as the pods `weir-0`, `weir-1` and so on.
    pub fn start(brokers: impl Iterator<Item = SocketAddr>) -> Self {
        let labels = |at: usize| json!({"pod": format!("weir-{at}")});
        let targets = brokers.enumerate().map(|(at, address)| (address.to_string(), labels(at)));
        Self(PrometheusProcess::start(
            tempfile::tempdir().unwrap(),
            &Vec::from_iter(targets),
            false,
        ))
    }

    /// Waits until a query has a result.
    pub async fn shows(&self, query: &str) {
        self.wait_for(query, query).await;
    }

    /// Waits until the expression of an alert holds. Rates are taken over a short window.
    pub async fn fires(&self, alert: &str) {
        let query = expression(alert);
        let query = if query.contains("increase(") { query } else { shortened(&query) };
        self.wait_for(&format!("{alert} fires"), &query).await;
    }

    /// Waits until this number of brokers answers, and the expression of an alert does not hold over
    /// a short window. That must last for several scrapes, because an election interrupts series.
    pub async fn is_quiet(&self, alert: &str, brokers: usize) {
        let quiet =
            format!("(sum(up) == {brokers}) unless on () ({})", shortened(&expression(alert)));
        let lasting = format!("count_over_time(({quiet})[3s:1s]) >= 3 and on () ({quiet})");
        self.wait_for(&format!("{alert} is quiet"), &lasting).await;
    }

    async fn wait_for(&self, what: &str, query: &str) {
        let encoded = String::from_iter(query.bytes().map(|byte| format!("%{byte:02X}")));
        let path = format!("/api/v1/query?query={encoded}");

        eventually(what, async || {
            let response = http_get(self.0.address, &path).await.unwrap_or_default();
            let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
            let answer: Value = serde_json::from_str(body).unwrap_or_default();
            if answer["data"]["result"][0].is_object() { Ok(()) } else { Err(body.to_owned()) }
        })
        .await;
    }
}

fn expression(alert: &str) -> String {
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts/weir/rules.yaml");
    let rules = std::fs::read_to_string(rules).unwrap();
    let (_, rule) = rules.split_once(&format!("- alert: {alert}\n")).expect(alert);

    let (before, text) = rule.split_once("expr:").expect(alert);
    let deeper = format!("{} ", before.rsplit('\n').next().unwrap());
    let (first, rest) = text.split_once('\n').unwrap();
    let continued = rest.lines().take_while(|line| line.starts_with(&deeper));
    first.replace(">-", "") + &String::from_iter(continued)
}

fn shortened(expression: &str) -> String {
    let mut short = expression.replace("offset 1h", &format!("offset {SHORT_WINDOW}"));
    for window in ["[5m]", "[10m]", "[30m]", "[1h]", "[6h]"] {
        short = short.replace(window, &format!("[{SHORT_WINDOW}]"));
    }
    short
}
