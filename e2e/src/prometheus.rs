//! Starts a Prometheus, and queries one. All calls block.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;
use weir_harness::prometheus::PrometheusProcess;
use weir_harness::try_eventually_blocking;

/// Time limit for data to appear in Prometheus.
pub const SCRAPED: Duration = Duration::from_secs(240);

/// Returns the value of a series of an instant query.
pub fn value(series: &Value) -> f64 {
    series["value"][1].as_str().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}

/// The HTTP API of a Prometheus.
pub struct Prometheus {
    /// Its address, as `http://HOST:PORT`.
    pub url: String,
    server: Option<PrometheusProcess>,
}

impl Prometheus {
    /// Uses a running server.
    pub fn at(url: String) -> Self {
        Self { url, server: None }
    }

    /// Starts a server that scrapes each address every second, and gives its series these labels.
    pub fn scraping(targets: &[(String, Value)], honor_labels: bool) -> anyhow::Result<Self> {
        Self::start(tempfile::tempdir()?, targets, honor_labels)
    }

    /// As [`Self::scraping`], and evaluates the chart's rules.
    pub fn alerting(targets: &[(String, Value)]) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        std::fs::copy(crate::chart().join("rules.yaml"), folder.path().join("rules.yaml"))?;
        Self::start(folder, targets, false)
    }

    /// Lets a server that was started here scrape other addresses.
    pub fn retarget(&self, targets: &[(String, Value)]) -> anyhow::Result<()> {
        self.server.as_ref().context("the server has its own targets")?.retarget(targets);
        Ok(())
    }

    fn start(
        folder: tempfile::TempDir,
        targets: &[(String, Value)],
        honor_labels: bool,
    ) -> anyhow::Result<Self> {
        let server = Self::connect(PrometheusProcess::start(folder, targets, honor_labels))?;
        try_eventually_blocking(SCRAPED, || {
            let up = server.query("up == 1")?.len();
            ensure!(up == targets.len(), "Prometheus reaches {up} of {targets:?}");
            Ok(())
        })?;
        Ok(server)
    }

    /// Starts a server that has these samples, given in the format OpenMetrics.
    pub fn with_samples(samples: &str) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        std::fs::write(folder.path().join("samples"), format!("{samples}# EOF\n"))?;
        let arguments = ["tsdb", "create-blocks-from", "openmetrics", "samples", "data"];
        let said = Command::new("promtool").args(arguments).current_dir(&folder).output()?;
        ensure!(said.status.success(), "promtool: {}", String::from_utf8_lossy(&said.stderr));
        Self::connect(PrometheusProcess::start(folder, &[], false))
    }

    fn connect(process: PrometheusProcess) -> anyhow::Result<Self> {
        let server = Self { url: format!("http://{}", process.address), server: Some(process) };
        try_eventually_blocking(SCRAPED, || server.query("up"))?;
        Ok(server)
    }

    /// Returns the field `data` of the response to `/api/v1/PATH`.
    pub fn get(&self, path: &str, parameters: &[(&str, &str)]) -> anyhow::Result<Value> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--globoff", "--noproxy", "*", "--max-time", "60"]);
        for (name, value) in parameters {
            curl.arg("--data-urlencode").arg(format!("{name}={value}"));
        }
        let said = curl.arg(format!("{}/api/v1/{path}", self.url)).output().context("curl")?;
        ensure!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
        let mut response: Value = serde_json::from_slice(&said.stdout).context("not ready")?;
        ensure!(response["status"] == "success", "{parameters:?}: {}", response["error"]);
        Ok(response["data"].take())
    }

    /// Returns the series of an instant query.
    pub fn query(&self, query: &str) -> anyhow::Result<Vec<Value>> {
        Ok(serde_json::from_value(self.get("query", &[("query", query)])?["result"].take())?)
    }

    /// Returns the series of a query from `start` to `end`. All times are in seconds.
    pub fn range(
        &self,
        query: &str,
        start: u64,
        end: u64,
        step: u64,
    ) -> anyhow::Result<Vec<Value>> {
        let [start, end, step] = [start, end, step].map(|seconds| seconds.to_string());
        let parameters = [("query", query), ("start", &start), ("end", &end), ("step", &step)];
        Ok(serde_json::from_value(self.get("query_range", &parameters)?["result"].take())?)
    }
}
