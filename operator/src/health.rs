//! Readiness and metrics of this replica. It is ready while the API server responds and, if it
//! leads, once its caches hold all resources. Metrics cover the duration of reconciliations and the
//! numbers of resources that are ready or wait.

use crate::reason::Reason;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Client;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::{
    HistogramOpts, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Interval and timeout of the requests that probe the API server.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The API server counts as reachable for this long after a response, so that two probes may fail.
const REACHED_FOR: Duration = Duration::from_secs(20);

/// Numbers of resources of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Count {
    /// Resources that are ready.
    pub ready: i64,
    /// Resources that are not ready.
    pub others: i64,
    /// Resources that wait for a reconciliation, ready or not.
    pub waiting: i64,
}

/// Counts the resources of a kind.
pub type Counted = Box<dyn Fn() -> Count + Send>;

/// Lists the namespace and the name of each StreamCluster, and whether it is hibernated.
pub type Hibernations = Box<dyn Fn() -> Vec<([String; 2], bool)> + Send>;

/// Readiness and metrics of this replica.
pub struct Health {
    /// Name, labels and help of each metric, and its type, for the documentation.
    pub descriptions: Vec<(Desc, String)>,
    /// time of the last response of the API server
    reached: Mutex<Option<Instant>>,
    leads: AtomicBool,
    has_seen_all: AtomicBool,
    counts: Mutex<Vec<(&'static str, Counted)>>,
    hibernations: Mutex<Option<Hibernations>>,
    registry: Registry,
    /// by kind and outcome
    reconcile_seconds: HistogramVec,
    /// the count of `reconcile_seconds` under a deprecated name
    reconciles: IntCounterVec,
    /// by kind
    running: IntGaugeVec,
    leader: IntGauge,
    ready: IntGauge,
    resources: IntGaugeVec,
    waiting: IntGaugeVec,
    hibernated: IntGaugeVec,
}

impl Default for Health {
    fn default() -> Self {
        let registry = Registry::new();
        let process = prometheus::process_collector::ProcessCollector::for_self();
        registry.register(Box::new(process)).expect("registered once");
        let buckets = prometheus::exponential_buckets(0.005, 2.0, 13).expect("valid buckets");
        let options = HistogramOpts::new(
            "weir_operator_reconcile_seconds",
            "Histogram of the duration of reconciliations",
        );
        let reconcile_seconds = HistogramVec::new(options.buckets(buckets), &["kind", "outcome"])
            .expect("a valid name");
        let options = Opts::new(
            "weir_operator_reconciles_total",
            "Deprecated: use weir_operator_reconcile_seconds_count",
        );
        let reconciles = IntCounterVec::new(options, &["kind", "outcome"]).expect("a valid name");
        let gauges = |name: &str, help: &str, labels: &[&str]| {
            IntGaugeVec::new(Opts::new(name, help), labels).expect("a valid name")
        };
        let running =
            gauges("weir_operator_reconciles_running", "Reconciliations in progress", &["kind"]);
        let resources = gauges(
            "weir_operator_resources",
            "Resources by their condition Ready, at the leader, except hibernated ones",
            &["kind", "ready"],
        );
        let waiting = gauges(
            "weir_operator_resources_waiting",
            "Resources whose latest version has not been reconciled yet, at the leader",
            &["kind"],
        );
        let hibernated = gauges(
            "weir_operator_cluster_hibernated",
            "1 for a StreamCluster that is hibernated, at the leader",
            &["cluster_namespace", "cluster"],
        );
        let leader = IntGauge::new("weir_operator_leader", "1 at the replica that leads")
            .expect("a valid name");
        let ready =
            IntGauge::new("weir_operator_ready", "1 while /readyz succeeds").expect("a valid name");
        let mut descriptions = Vec::new();
        let mut register = |metric: Box<dyn Collector>| {
            let kind = format!("{:?}", metric.collect()[0].get_field_type()).to_lowercase();
            descriptions.extend(metric.desc().into_iter().map(|one| (one.clone(), kind.clone())));
            registry.register(metric).expect("registered once");
        };
        register(Box::new(leader.clone()));
        register(Box::new(ready.clone()));
        register(Box::new(reconcile_seconds.clone()));
        register(Box::new(running.clone()));
        register(Box::new(reconciles.clone()));
        register(Box::new(resources.clone()));
        register(Box::new(waiting.clone()));
        register(Box::new(hibernated.clone()));
        Self {
            descriptions,
            reached: Mutex::default(),
            leads: AtomicBool::default(),
            has_seen_all: AtomicBool::default(),
            counts: Mutex::default(),
            hibernations: Mutex::default(),
            registry,
            reconcile_seconds,
            reconciles,
            running,
            leader,
            ready,
            resources,
            waiting,
            hibernated,
        }
    }
}

/// Marks this replica as the leader until it is dropped.
pub struct Leading<'a>(&'a Health);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.0.leads.store(false, Ordering::Relaxed);
        self.0.has_seen_all.store(false, Ordering::Relaxed);
        self.0.counts.lock().clear();
        self.0.hibernations.lock().take();
        self.0.leader.set(0);
    }
}

/// A running reconciliation. It is counted until it is dropped, so that reconciliations that are
/// cancelled with a lost lease are no longer counted.
pub struct Running<'a> {
    health: &'a Health,
    kind: &'static str,
    begun: Instant,
}

impl Running<'_> {
    /// Records the duration and the outcome.
    pub fn end(self, succeeded: bool) {
        let outcome = if succeeded { "done" } else { "failed" };
        let seconds = self.health.reconcile_seconds.with_label_values(&[self.kind, outcome]);
        seconds.observe(self.begun.elapsed().as_secs_f64());
        self.health.reconciles.with_label_values(&[self.kind, outcome]).inc();
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.health.running.with_label_values(&[self.kind]).dec();
    }
}

impl Health {
    /// Counts a reconciliation that begins now.
    pub fn reconcile(&self, kind: &'static str) -> Running<'_> {
        self.running.with_label_values(&[kind]).inc();
        Running { health: self, kind, begun: Instant::now() }
    }

    /// Marks this replica as the leader until the result is dropped. `counts` has a function for
    /// each kind that counts its resources.
    pub fn lead(&self, counts: Vec<(&'static str, Counted)>) -> Leading<'_> {
        *self.counts.lock() = counts;
        self.leads.store(true, Ordering::Relaxed);
        self.leader.set(1);
        Leading(self)
    }

    /// Reports which clusters are hibernated, for as long as this replica leads.
    pub fn report_hibernations(&self, hibernations: Hibernations) {
        *self.hibernations.lock() = Some(hibernations);
    }

    /// Records that the caches of the leader hold all resources.
    pub fn has_seen_all(&self) {
        self.has_seen_all.store(true, Ordering::Relaxed);
    }

    /// Records a response of the API server.
    pub fn has_reached(&self, now: Instant) {
        *self.reached.lock() = Some(now);
    }

    /// Returns true while this replica holds the lease.
    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Relaxed)
    }

    /// Returns why this replica is not ready. One that does not lead is ready if it could take
    /// over.
    pub fn why_not_ready(&self, now: Instant) -> Option<&'static str> {
        let reached = *self.reached.lock();
        if reached.is_none_or(|at| now.saturating_duration_since(at) > REACHED_FOR) {
            return Some("the API server does not respond");
        }
        let knows = !self.leads() || self.has_seen_all.load(Ordering::Relaxed);
        (!knows).then_some("the resources are still being read")
    }

    /// Returns all metrics in the text format of Prometheus.
    pub fn metrics(&self) -> String {
        self.ready.set(i64::from(self.why_not_ready(Instant::now()).is_none()));
        self.resources.reset();
        self.waiting.reset();
        for (kind, count) in &*self.counts.lock() {
            let Count { ready, others, waiting } = count();
            self.resources.with_label_values(&[*kind, "true"]).set(ready);
            self.resources.with_label_values(&[*kind, "false"]).set(others);
            self.waiting.with_label_values(&[kind]).set(waiting);
        }
        self.hibernated.reset();
        for (labels, holds) in self.hibernations.lock().iter().flat_map(|list| list()) {
            self.hibernated.with_label_values(&labels).set(i64::from(holds));
        }
        prometheus::TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap_or_default()
    }
}

/// Counts resources by their condition `Ready`. A hibernation or a standby is no fault, so its
/// resources are left out.
pub fn by_ready<'a>(conditions: impl Iterator<Item = &'a [Condition]>, waiting: i64) -> Count {
    let asleep = [
        Reason::Hibernating,
        Reason::Hibernated,
        Reason::ClusterHibernated,
        Reason::ClusterStandby,
    ];
    let is_asleep = |c: &Condition| asleep.iter().any(|reason| reason.name() == c.reason);
    let awake = conditions.filter(|list| !list.iter().any(is_asleep));
    awake.fold(Count { waiting, ..Count::default() }, |count, list| match crate::conditions::holds(
        list, "Ready",
    ) {
        true => Count { ready: count.ready + 1, ..count },
        false => Count { others: count.others + 1, ..count },
    })
}

/// Probes the API server periodically. It never returns.
pub async fn probe_api_server(client: Client, health: std::sync::Arc<Health>) {
    loop {
        let probe = tokio::time::timeout(PROBE_INTERVAL, client.apiserver_version());
        if matches!(probe.await, Ok(Ok(_))) {
            health.has_reached(Instant::now());
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconciliations_are_counted_until_they_end_or_are_cancelled() {
        let health = Health::default();
        let has = |line: &str| health.metrics().lines().any(|l| l == line);
        let (ends, cancelled) = (health.reconcile("Topic"), health.reconcile("Topic"));
        assert!(has("weir_operator_reconciles_running{kind=\"Topic\"} 2"));
        ends.end(true);
        drop(cancelled);
        assert!(has("weir_operator_reconciles_running{kind=\"Topic\"} 0"));
        health.reconcile("Topic").end(false);
        for outcome in ["done", "failed"] {
            for count in ["weir_operator_reconcile_seconds_count", "weir_operator_reconciles_total"]
            {
                assert!(has(&format!("{count}{{kind=\"Topic\",outcome=\"{outcome}\"}} 1")));
            }
        }
    }

    #[test]
    fn a_replica_is_ready_while_the_api_server_responds_and_once_it_has_read_all_resources() {
        let (health, begun) = (Health::default(), Instant::now());
        let at = |s: u64| begun + Duration::from_secs(s);
        assert_eq!(health.why_not_ready(at(0)), Some("the API server does not respond"));
        health.has_reached(at(0));
        assert_eq!(health.why_not_ready(at(20)), None, "it does not lead, but could");
        assert!(health.why_not_ready(at(21)).is_some());
        health.has_reached(at(30));
        {
            let _leading = health
                .lead(vec![("Topic", Box::new(|| Count { ready: 3, others: 2, waiting: 1 }))]);
            assert_eq!(health.why_not_ready(at(30)), Some("the resources are still being read"));
            health.has_seen_all();
            assert_eq!(health.why_not_ready(at(30)), None);
            let text = health.metrics();
            for line in [
                "weir_operator_leader 1",
                "weir_operator_resources{kind=\"Topic\",ready=\"true\"} 3",
                "weir_operator_resources{kind=\"Topic\",ready=\"false\"} 2",
                "weir_operator_resources_waiting{kind=\"Topic\"} 1",
            ] {
                assert!(text.lines().any(|l| l == line), "{line} is not in {text}");
            }
        }
        assert_eq!(health.why_not_ready(at(30)), None, "another leads");
        let text = health.metrics();
        assert!(
            text.contains("weir_operator_leader 0") && !text.contains("kind=\"Topic\""),
            "{text}"
        );
    }
}
