//! Readiness and metrics of this replica. It is ready while the API server responds and, if it
//! leads, once its caches hold all resources. Metrics cover the duration of reconciliations, the
//! numbers of resources that are ready or wait, and the conditions of each resource.

use crate::conditions::holds;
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
use weir_crds::cluster::findings::Finding;

/// Interval and timeout of the requests that probe the API server.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The API server counts as reachable for this long after a response, so that two probes may fail.
const REACHED_FOR: Duration = Duration::from_secs(20);

/// A hibernation or a standby is no fault, so resources with these reasons are not counted.
const ASLEEP: [Reason; 4] =
    [Reason::Hibernating, Reason::Hibernated, Reason::ClusterHibernated, Reason::ClusterStandby];

/// What the metrics show of a resource.
pub struct ResourceState {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The conditions that this operator has written.
    pub conditions: Vec<Condition>,
}

/// The resources of one kind.
pub struct Resources {
    /// All of them.
    pub all: Vec<ResourceState>,
    /// Number of those that wait for a reconciliation, ready or not.
    pub waiting: i64,
}

/// Lists the resources of a kind.
pub type Lister = Box<dyn Fn() -> Resources + Send>;

/// What the metrics show of a StreamCluster beside its conditions.
pub struct ClusterState {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Whether its brokers are stopped on purpose.
    pub is_hibernated: bool,
    /// The findings in its status.
    pub findings: Vec<Finding>,
}

/// Lists the StreamClusters.
pub type ClusterLister = Box<dyn Fn() -> Vec<ClusterState> + Send>;

/// Readiness and metrics of this replica.
pub struct Health {
    /// Name, labels and help of each metric, and its type, for the documentation.
    pub descriptions: Vec<(Desc, String)>,
    /// time of the last response of the API server
    reached: Mutex<Option<Instant>>,
    leads: AtomicBool,
    has_seen_all: AtomicBool,
    listers: Mutex<Vec<(&'static str, Lister)>>,
    clusters: Mutex<Option<ClusterLister>>,
    registry: Registry,
    /// by kind and outcome
    reconcile_seconds: HistogramVec,
    /// the count of `reconcile_seconds` under a deprecated name
    reconciles: IntCounterVec,
    /// by kind
    running: IntGaugeVec,
    leader: IntGauge,
    ready: IntGauge,
    uninstalling: IntGauge,
    resources: IntGaugeVec,
    waiting: IntGaugeVec,
    hibernated: IntGaugeVec,
    conditions: IntGaugeVec,
    findings: IntGaugeVec,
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
        let conditions = gauges(
            "weir_operator_condition",
            "1 for each condition of a StreamCluster, and for those of other resources that have the \
             type Ready or need action, at the leader; needs_action is true if the runbook has a section for \
             its reason",
            &["kind", "resource_namespace", "name", "type", "status", "reason", "needs_action"],
        );
        let findings = gauges(
            "weir_operator_findings",
            "Findings in the status of a StreamCluster, at the leader",
            &["cluster_namespace", "cluster", "severity", "kind", "reason"],
        );
        let leader = IntGauge::new("weir_operator_leader", "1 at the replica that leads")
            .expect("a valid name");
        let ready =
            IntGauge::new("weir_operator_ready", "1 while /readyz succeeds").expect("a valid name");
        let help = "1 while the Job of an uninstallation exists";
        let uninstalling = IntGauge::new("weir_operator_uninstalling", help).expect("a valid name");
        let mut descriptions = Vec::new();
        let mut register = |metric: Box<dyn Collector>| {
            let kind = format!("{:?}", metric.collect()[0].get_field_type()).to_lowercase();
            descriptions.extend(metric.desc().into_iter().map(|one| (one.clone(), kind.clone())));
            registry.register(metric).expect("registered once");
        };
        register(Box::new(leader.clone()));
        register(Box::new(ready.clone()));
        register(Box::new(uninstalling.clone()));
        register(Box::new(reconcile_seconds.clone()));
        register(Box::new(running.clone()));
        register(Box::new(reconciles.clone()));
        register(Box::new(resources.clone()));
        register(Box::new(waiting.clone()));
        register(Box::new(hibernated.clone()));
        register(Box::new(conditions.clone()));
        register(Box::new(findings.clone()));
        Self {
            descriptions,
            reached: Mutex::default(),
            leads: AtomicBool::default(),
            has_seen_all: AtomicBool::default(),
            listers: Mutex::default(),
            clusters: Mutex::default(),
            registry,
            reconcile_seconds,
            reconciles,
            running,
            leader,
            ready,
            uninstalling,
            resources,
            waiting,
            hibernated,
            conditions,
            findings,
        }
    }
}

/// Marks this replica as the leader until it is dropped.
pub struct Leading<'a>(&'a Health);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.0.leads.store(false, Ordering::Relaxed);
        self.0.has_seen_all.store(false, Ordering::Relaxed);
        self.0.listers.lock().clear();
        self.0.clusters.lock().take();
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

    /// Marks this replica as the leader until the result is dropped. `listers` has one entry for
    /// each kind.
    pub fn lead(&self, listers: Vec<(&'static str, Lister)>) -> Leading<'_> {
        *self.listers.lock() = listers;
        self.leads.store(true, Ordering::Relaxed);
        self.leader.set(1);
        Leading(self)
    }

    /// Reports the state of the clusters, for as long as this replica leads.
    pub fn report_clusters(&self, clusters: ClusterLister) {
        *self.clusters.lock() = Some(clusters);
    }

    /// Records that the caches of the leader hold all resources.
    pub fn has_seen_all(&self) {
        self.has_seen_all.store(true, Ordering::Relaxed);
    }

    /// Records a response of the API server.
    pub fn has_reached(&self, now: Instant) {
        *self.reached.lock() = Some(now);
    }

    /// Records whether the Job of an uninstallation exists.
    pub fn set_uninstalling(&self, has_job: bool) {
        self.uninstalling.set(i64::from(has_job));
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
        self.conditions.reset();
        for (kind, list) in &*self.listers.lock() {
            let Resources { all, waiting } = list();
            self.waiting.with_label_values(&[kind]).set(waiting);
            self.count_ready(kind, &all);
            all.iter().for_each(|resource| self.export_conditions(kind, resource));
        }

        self.hibernated.reset();
        self.findings.reset();
        for cluster in self.clusters.lock().iter().flat_map(|list| list()) {
            self.export_cluster(&cluster);
        }
        prometheus::TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap_or_default()
    }

    fn export_cluster(&self, cluster: &ClusterState) {
        let ClusterState { namespace, name, is_hibernated, findings } = cluster;
        self.hibernated.with_label_values(&[namespace, name]).set(i64::from(*is_hibernated));
        for Finding { severity, kind, reason, .. } in findings {
            self.findings.with_label_values(&[namespace, name, severity, kind, reason]).inc();
        }
    }

    fn count_ready(&self, kind: &str, all: &[ResourceState]) {
        let ready = self.resources.with_label_values(&[kind, "true"]);
        let others = self.resources.with_label_values(&[kind, "false"]);
        let is_asleep = |c: &Condition| ASLEEP.iter().any(|reason| reason.name() == c.reason);
        for ResourceState { conditions, .. } in all {
            if !conditions.iter().any(is_asleep) {
                if holds(conditions, "Ready") { ready.inc() } else { others.inc() }
            }
        }
    }

    fn export_conditions(&self, kind: &str, resource: &ResourceState) {
        let ResourceState { namespace, name, conditions } = resource;
        let export = |type_: &str, status: &str, reason: &str, needs_action: bool| {
            let needs_action = if needs_action { "true" } else { "false" };
            let labels = [kind, namespace, name, type_, status, reason, needs_action];
            self.conditions.with_label_values(&labels).set(1);
        };

        for Condition { type_, status, reason, .. } in conditions {
            let known = Reason::ALL.iter().find(|known| known.name() == reason);
            let needs_action = known.is_some_and(|known| known.section().is_some());
            // There may be thousands of the other kinds, so a healthy one has a single series.
            if kind == "StreamCluster" || type_ == "Ready" || needs_action {
                export(type_, status, reason, needs_action);
            }
        }
        // A resource whose status cannot be written must not be missing from the alerts.
        if conditions.iter().all(|condition| condition.type_ != "Ready") {
            export("Ready", "Unknown", "", true);
        }
    }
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
    use crate::conditions::{ConditionUpdate, merge};

    fn topics() -> Resources {
        let topic = |name: &str, reason: Option<Reason>| {
            let ready = reason.map(|r| ConditionUpdate::new("Ready", r == Reason::Serving, r, ""));
            let conditions = merge(&[], Vec::from_iter(ready), None, Default::default());
            ResourceState { namespace: "shop".into(), name: name.into(), conditions }
        };
        let mut all = Vec::from(["a", "b", "c"].map(|name| topic(name, Some(Reason::Serving))));
        all.push(topic("large", Some(Reason::TooFewBrokers)));
        all.push(topic("asleep", Some(Reason::ClusterHibernated)));
        all.push(topic("new", None));
        Resources { all, waiting: 1 }
    }

    #[test]
    fn each_resource_has_its_conditions_and_one_without_a_status_is_not_ready() {
        let health = Health::default();
        let _leading = health.lead(vec![("Topic", Box::new(topics))]);

        let text = health.metrics();
        for (name, needs_action, reason, status) in [
            ("a", false, "Serving", "True"),
            ("large", true, "TooFewBrokers", "False"),
            ("asleep", false, "ClusterHibernated", "False"),
            ("new", true, "", "Unknown"),
        ] {
            let line = format!(
                "weir_operator_condition{{kind=\"Topic\",name=\"{name}\",\
                 needs_action=\"{needs_action}\",reason=\"{reason}\",resource_namespace=\"shop\",\
                 status=\"{status}\",type=\"Ready\"}} 1"
            );
            assert!(text.lines().any(|l| l == line), "{line} is not in {text}");
        }
    }

    #[test]
    fn the_findings_of_a_cluster_are_counted_by_their_reason() {
        let finding = |name: &str| {
            let fields = serde_json::json!({"severity": "critical", "reason": "DiskFull",
                "kind": "broker", "name": name, "cause": "", "remedy": "",
                "measuredAt": "2027-01-01T00:00:00Z"});
            serde_json::from_value(fields).unwrap()
        };
        let health = Health::default();
        health.report_clusters(Box::new(move || {
            let findings = vec![finding("a"), finding("b")];
            let (namespace, name) = ("shop".into(), "default".into());
            vec![ClusterState { namespace, name, is_hibernated: false, findings }]
        }));

        let line = "weir_operator_findings{cluster=\"default\",cluster_namespace=\"shop\",\
                    kind=\"broker\",reason=\"DiskFull\",severity=\"critical\"} 2";
        assert!(health.metrics().lines().any(|l| l == line), "{}", health.metrics());
    }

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
            let _leading = health.lead(vec![("Topic", Box::new(topics))]);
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
