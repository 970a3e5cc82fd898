//! What is wrong with a cluster on Kubernetes. The functions are pure. The operator's conditions
//! are believed while it runs; otherwise the causes are read from pods, claims and events.

use super::objects::{Objects, condition, list, millis, name, text};
use serde_json::Value;
use weir_admin::words::age;
use weir_crds::pod_cause::{self, Crash, PodFault};
use weir_crds::reason::Reason;

/// Time beyond a deadline of Kubernetes after which it counts as missed. It covers the difference
/// between the clocks of this machine and of the cluster.
const OVERDUE_MS: u64 = 15_000;

/// Reasons that follow from others.
const EFFECTS: &[Reason] = &[
    Reason::Unreachable,
    Reason::Leaderless,
    Reason::UnderReplicated,
    Reason::RollStuck,
    Reason::Forming,
];
/// Reasons of states that are intended, or that pass by themselves.
const HARMLESS: &[Reason] = &[
    Reason::Joining,
    Reason::Draining,
    Reason::Rolling,
    Reason::RollQueued,
    Reason::Starting,
    Reason::Balancing,
    Reason::VolumeGrows,
    Reason::Replacing,
    Reason::Restarting,
    Reason::Hibernating,
    Reason::Hibernated,
    Reason::Upgrading,
    Reason::Observing,
    Reason::FinalizeManually,
    Reason::Migrating,
    Reason::NotReported,
    Reason::Permissive,
];
/// Reasons of topics and the like that only repeat the state of their cluster, or pass.
const INHERITED: &[Reason] = &[
    Reason::ClusterNotReady,
    Reason::ClusterUnreachable,
    Reason::ClusterHibernated,
    Reason::ClusterStandby,
    Reason::Leaderless,
    Reason::UnderReplicated,
    Reason::Creating,
    Reason::Outdated,
];
/// Conditions that are true in a healthy cluster. `Progressing` may be either.
const WANTED: &[&str] = &["Ready", "Secured", "TokensVerifiable", "UpgradeFinalized", "Archiving"];

/// The place of a trouble on the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Cause,
    Effect,
    /// The cluster serves, but a resource does not, or a risk remains.
    Warning,
    Note,
}

#[derive(Debug)]
pub(super) struct Trouble {
    pub(super) rank: Rank,
    /// A reason of the runbook.
    pub(super) reason: String,
    pub(super) message: String,
}

fn trouble(rank: Rank, reason: &str, message: &str) -> Trouble {
    let message = Vec::from_iter(message.split_whitespace()).join(" ");
    Trouble { rank, reason: reason.to_owned(), message }
}

fn cause(reason: &str, message: String) -> Option<Trouble> {
    Some(trouble(Rank::Cause, reason, &message))
}

fn includes(reasons: &[Reason], name: &str) -> bool {
    reasons.iter().any(|reason| reason.name() == name)
}

pub(super) fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True" && pod["metadata"]["deletionTimestamp"].is_null()
}

/// Returns one trouble for each reason, causes first.
pub(super) fn troubles(objects: &Objects, now_ms: u64) -> Vec<Trouble> {
    let spec = &objects.cluster["spec"];
    let pods = || objects.pods.iter().flatten();
    let operator = operator_gone(objects, now_ms);
    let mut reported = conditions(&objects.cluster);
    if operator.is_some() {
        for stale in &mut reported {
            stale.rank = Rank::Note;
            stale.message.insert_str(0, "last reported: ");
        }
    }
    let is_explained = spec["paused"] != true && reported.iter().any(|t| t.rank == Rank::Cause);
    let mut all = Vec::from_iter(operator);
    all.extend(pods().filter_map(|pod| terminating(objects, pod, now_ms)));
    all.extend(pods().filter_map(|pod| on_lost_node(objects, pod)));
    if !is_explained {
        all.extend(pods().filter(|pod| !is_ready(pod)).filter_map(|pod| of_pod(objects, pod)));
    }
    all.extend(objects.declared.iter().flat_map(of_declared));
    all.extend(reported);
    if spec["hibernated"] != true {
        all.extend(too_few(objects, is_explained));
    }
    all.sort_by_key(|trouble| trouble.rank);
    let mut distinct: Vec<Trouble> = Vec::new();
    for trouble in all {
        if distinct.iter().all(|known| known.reason != trouble.reason) {
            distinct.push(trouble);
        }
    }
    distinct
}

fn operator_gone(objects: &Objects, now_ms: u64) -> Option<Trouble> {
    let leases = objects.leases.as_ref()?;
    let renewed = |lease: &Value| millis(&lease["spec"]["renewTime"]);
    let is_held = |lease: &Value| {
        let lasts_ms = lease["spec"]["leaseDurationSeconds"].as_u64().unwrap_or(0) * 1_000;
        !text(&lease["spec"]["holderIdentity"]).is_empty()
            && renewed(lease).is_some_and(|ms| now_ms <= ms + lasts_ms + OVERDUE_MS)
    };
    if leases.iter().any(is_held) {
        return None;
    }
    let since = leases.iter().filter_map(renewed).max();
    let since = since.map(|ms| format!("has led for {}", age(now_ms.saturating_sub(ms))));
    let fault = objects.operators.iter().filter(|p| !is_ready(p)).find_map(|p| of_pod(objects, p));
    let why = match fault {
        Some(fault) => fault.message,
        None if objects.operators.is_empty() => "it has no pod; check its Deployment".to_owned(),
        None => "read the logs of its pods".to_owned(),
    };
    let since = since.unwrap_or_else(|| "leads".to_owned());
    cause("OperatorGone", format!("no operator {since}, so the status is stale: {why}"))
}

/// Returns the conditions that differ from those of a healthy cluster, and the findings.
fn conditions(cluster: &Value) -> Vec<Trouble> {
    let mut all = Vec::from_iter(list(&cluster["status"]["conditions"]));
    // Of several with one reason the first is shown, and these have the most exact messages.
    let first = ["Stalled", "Reconciling", "Progressing", "Ready", "Degraded"];
    all.sort_by_key(|c| {
        let place = first.iter().position(|kind| c["type"] == *kind).unwrap_or(first.len());
        // such a broker also counts as crashed
        (c["reason"] != "VersionTooOld", place)
    });
    let mut found = Vec::new();
    for c in all {
        let (kind, reason) = (text(&c["type"]), text(&c["reason"]));
        let is_usual = match kind {
            "Unhealthy" => true, // it repeats the first finding
            "Progressing" => reason == "Settled",
            _ => (c["status"] == "True") == WANTED.contains(&kind),
        };
        let rank = match kind {
            _ if is_usual => continue,
            _ if includes(HARMLESS, reason) => Rank::Note,
            _ if includes(EFFECTS, reason) => Rank::Effect,
            "Colocated" | "MemoryUnlimited" | "TemplateIgnored" | "Secured" => Rank::Warning,
            "Archiving" => Rank::Warning,
            _ => Rank::Cause,
        };
        found.push(trouble(rank, reason, text(&c["message"])));
    }
    let findings = list(&cluster["status"]["findings"]).iter().map(of_finding);
    let is_new = |finding: &Trouble| found.iter().all(|known| known.reason != finding.reason);
    found.extend(Vec::from_iter(findings.filter(is_new)));
    if cluster["status"]["conditions"].is_null() {
        let message = "no operator has written a status; check the chart's watchNamespaces";
        found.push(trouble(Rank::Effect, "NotReconciled", message));
    }
    found
}

fn of_finding(finding: &Value) -> Trouble {
    let [severity, reason, kind, name, cause, remedy] =
        ["severity", "reason", "kind", "name", "cause", "remedy"]
            .map(|field| text(&finding[field]));
    let rank = if severity == "critical" { Rank::Effect } else { Rank::Warning };
    let subject = format!("{kind} {name}");
    trouble(rank, reason, &format!("{}: {cause}; {remedy}", subject.trim_end()))
}

fn of_declared(object: &Value) -> Vec<Trouble> {
    let is_bad = |c: &&Value| {
        (c["status"] == "True") != (c["type"] == "Ready")
            && c["type"] != "Stalled" // it repeats `Ready`
            && !includes(INHERITED, text(&c["reason"]))
    };
    let namespace = text(&object["metadata"]["namespace"]);
    let found = |c: &Value| {
        let (kind, message) = (text(&object["kind"]), text(&c["message"]));
        let message = format!("{kind} {namespace}/{}: {message}", name(object));
        trouble(Rank::Warning, text(&c["reason"]), &message)
    };
    list(&object["status"]["conditions"]).iter().filter(is_bad).map(found).collect()
}

/// Returns what is wrong with the node of a pod.
fn node_fault(objects: &Objects, pod: &Value) -> Option<String> {
    let wanted = pod["spec"]["nodeName"].as_str()?;
    match objects.nodes.as_ref()?.iter().find(|node| name(node) == wanted) {
        Some(node) if condition(node, "Ready")["status"] == "True" => None,
        Some(_) => Some(format!("its node {wanted} is not ready")),
        None => Some(format!("its node {wanted} no longer exists")),
    }
}

fn terminating(objects: &Objects, pod: &Value, now_ms: u64) -> Option<Trouble> {
    // This time is the end of the grace period.
    let late_ms = now_ms.checked_sub(millis(&pod["metadata"]["deletionTimestamp"])?)?;
    let finalizers = Vec::from_iter(list(&pod["metadata"]["finalizers"]).iter().map(text));
    let why = match node_fault(objects, pod) {
        _ if late_ms < OVERDUE_MS => return None,
        Some(fault) => format!("{fault}; bring the node back, or delete it once it is off"),
        None if !finalizers.is_empty() => format!("it has the finalizer {}", finalizers.join(", ")),
        None => "read the log of its node's kubelet".to_owned(),
    };
    let (pod, late) = (name(pod), age(late_ms));
    cause(
        Reason::PodTerminating.name(),
        format!("pod {pod} is stuck in Terminating, {late} overdue: {why}"),
    )
}

fn on_lost_node(objects: &Objects, pod: &Value) -> Option<Trouble> {
    cause("NodeNotReady", format!("pod {}: {}", name(pod), node_fault(objects, pod)?))
}

/// Returns the message of the last event about an object, if that is a warning.
fn warning<'a>(objects: &'a Objects, about: &str) -> Option<&'a str> {
    let last = objects.events.iter().rfind(|event| event["involvedObject"]["name"] == about)?;
    (last["type"] == "Warning").then(|| text(&last["message"]))
}

/// Reads from a pod that is not ready why that is so.
pub(super) fn of_pod(objects: &Objects, pod: &Value) -> Option<Trouble> {
    let pod_name = name(pod);
    let claim = format!("data-{pod_name}");
    if objects.claims.iter().any(|c| name(c) == claim && c["status"]["phase"] == "Pending")
        && let Some(why) = warning(objects, &claim)
    {
        return cause(Reason::VolumeUnbound.name(), format!("claim {claim} is not bound: {why}"));
    }

    let status = serde_json::from_value(pod["status"].clone()).unwrap_or_default();
    let is_current = |fault: &PodFault| match fault {
        PodFault::Crashed(crash) => crash.exit_code != 0 && !crash.has_restarted,
        _ => true,
    };
    let fault = pod_cause::faults(&status, None).into_iter().find(is_current).or_else(|| {
        let why = warning(objects, pod_name).filter(|_| pod["status"]["phase"] == "Pending")?;
        Some(PodFault::NotStarted(why.to_owned()))
    })?;

    let reason = match &fault {
        PodFault::Unschedulable(why) if why.contains("unbound") => Reason::VolumeUnbound,
        _ => fault.reason(),
    };
    let message = match &fault {
        PodFault::Crashed(crash) => crash_message(pod_name, crash),
        _ => fault.message(pod_name, str::to_owned),
    };
    cause(reason.name(), message)
}

/// Quotes the error with the name of its program, because the pod may also be the operator's.
fn crash_message(pod: &str, Crash { exit_code, reason, log, .. }: &Crash) -> String {
    let error = log.iter().find(|line| line.starts_with("error: ") || line.starts_with("weir-"));
    let line = error.or(log.first()).map(|line| format!(": {line}")).unwrap_or_default();

    let reason = reason.as_deref().unwrap_or_default();
    format!("pod {pod} ended with code {exit_code} ({reason}){line}")
}

/// Compares the pods that are ready with the spec.
fn too_few(objects: &Objects, is_explained: bool) -> Option<Trouble> {
    let pods = objects.pods.as_ref()?;
    let wanted = objects.cluster["spec"]["brokers"].as_u64()? as usize;
    if !is_explained
        && pods.len() < wanted
        && let Some(why) = warning(objects, &format!("{}-broker", name(&objects.cluster)))
    {
        return cause(Reason::PodRefused.name(), why.to_owned());
    }
    let ready = pods.iter().filter(|pod| is_ready(pod)).count();
    let message = format!("{ready} of {wanted} brokers are ready");
    (ready < wanted).then(|| trouble(Rank::Effect, "BrokersNotReady", &message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const NOW_MS: u64 = 3_600_000;

    fn healthy() -> Objects {
        let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let lease = json!({"holderIdentity": "o", "leaseDurationSeconds": 15,
            "renewTime": "1970-01-01T00:59:55.123456Z"});
        let pod = json!({"metadata": {"name": "a-broker-0"}, "spec": {"nodeName": "n"},
            "status": ready});
        Objects {
            cluster: json!({"metadata": {"name": "a"}, "spec": {"brokers": 1}, "status": ready}),
            pods: Some(vec![pod]),
            nodes: Some(vec![json!({"metadata": {"name": "n"}, "status": ready})]),
            leases: Some(vec![json!({"spec": lease})]),
            ..Default::default()
        }
    }

    fn pod(objects: &mut Objects) -> &mut Value {
        &mut objects.pods.as_mut().unwrap()[0]
    }

    /// Takes conditions as `TYPE STATUS REASON`, separated by commas.
    fn status(conditions: &str) -> Value {
        let all = conditions.split(", ").map(|c| Vec::from_iter(c.split(' ')));
        let all = all.map(|c| json!({"type": c[0], "status": c[1], "reason": c[2]}));
        json!({"conditions": Vec::from_iter(all)})
    }

    fn reasons(objects: &Objects) -> String {
        Vec::from_iter(troubles(objects, NOW_MS).into_iter().map(|t| t.reason)).join(" ")
    }

    #[test]
    fn the_default_status_of_the_definition_means_that_no_operator_has_seen_the_cluster() {
        let mut objects = healthy();
        objects.cluster["status"] = json!({"observedGeneration": -1});
        assert_eq!(reasons(&objects), "NotReconciled");
    }

    #[test]
    fn the_cause_among_the_conditions_comes_first() {
        for (conditions, expected) in [
            ("Ready True Serving, Degraded False FullyReplicated, Progressing False Settled", ""),
            ("Degraded True UnderReplicated, Reconciling True Crashed", "Crashed UnderReplicated"),
            ("Reconciling True Crashed, Degraded True VersionTooOld", "VersionTooOld Crashed"),
            (
                "Colocated True SharedNode, Progressing False DrainRefused",
                "DrainRefused SharedNode",
            ),
            ("Progressing True Rolling, Ready False Leaderless", "Leaderless Rolling"),
            ("Progressing True Forming, Ready False PodRefused", "PodRefused Forming"),
        ] {
            let mut objects = healthy();
            objects.cluster["status"] = status(conditions);
            assert_eq!(reasons(&objects), expected);
        }
    }

    #[test]
    fn without_an_operator_the_cause_is_read_from_the_pod() {
        let state = |state: Value| json!({"containerStatuses": [{"state": state}]});
        let unscheduled = json!({"type": "PodScheduled", "status": "False", "message": "no cpu"});
        for (of_pod, expected) in [
            (json!({"conditions": [unscheduled]}), "Unschedulable"),
            (state(json!({"waiting": {"reason": "ImagePullBackOff"}})), "ImagePullFailed"),
            (state(json!({"waiting": {"reason": "CreateContainerError"}})), "PodNotStarted"),
            (state(json!({"terminated": {"exitCode": 137}})), "Crashed"),
        ] {
            let mut objects = healthy();
            objects.cluster["status"] = status("Ready False PodRefused");
            pod(&mut objects)["status"] = of_pod;
            objects.leases.as_mut().unwrap()[0]["spec"]["renewTime"] =
                json!("1970-01-01T00:50:00Z");
            let all = format!("OperatorGone {expected} BrokersNotReady PodRefused");
            assert_eq!(reasons(&objects), all);
            objects.leases = None;
            assert_eq!(reasons(&objects), "PodRefused BrokersNotReady", "the lease is hidden");
        }
    }

    #[test]
    fn a_crash_quotes_the_error_of_a_text_or_json_log_until_the_container_runs_again() {
        let message = |state: &str, log: &str| {
            let ended = json!({"exitCode": 1, "reason": "Error", "message": log});
            let container = json!({"state": {(state): {}}, "lastState": {"terminated": ended}});
            let status = json!({"containerStatuses": [container]});
            let pod = json!({"metadata": {"name": "p"}, "status": status});
            of_pod(&healthy(), &pod).map(|trouble| trouble.message)
        };

        let expected = "pod p ended with code 1 (Error): weir-operator: a";
        let json_log = "{\"message\":\"weir-operator: a\"}\n{\"message\":\"b\"}\n";
        assert_eq!(message("waiting", "weir-operator: a\nb\n").unwrap(), expected);
        assert_eq!(message("waiting", json_log).unwrap(), expected);
        assert_eq!(message("running", json_log), None);
    }

    #[test]
    fn a_pod_is_stuck_only_after_its_grace_period() {
        let mut objects = healthy();
        pod(&mut objects)["metadata"]["deletionTimestamp"] = json!("1970-01-01T01:00:20Z");
        assert_eq!(reasons(&objects), "BrokersNotReady");
        pod(&mut objects)["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:55:00Z");
        objects.nodes = Some(Vec::new());
        let said =
            "pod a-broker-0 is stuck in Terminating, 5m overdue: its node n no longer exists";
        assert!(troubles(&objects, NOW_MS)[0].message.starts_with(said));
    }

    #[test]
    fn a_hibernated_cluster_lacks_no_pods_and_its_topics_add_nothing() {
        let mut objects = Objects { pods: Some(Vec::new()), ..healthy() };
        objects.cluster["spec"]["hibernated"] = true.into();
        objects.cluster["status"] = status("Ready False Hibernated");
        objects.declared = vec![json!({"status": status("Ready False ClusterHibernated")})];
        let [only] = &troubles(&objects, NOW_MS)[..] else { panic!() };
        assert_eq!(only.rank, Rank::Note);
        objects.declared = vec![json!({"status": status("Ready False AccessDenied")})];
        assert_eq!(reasons(&objects), "AccessDenied Hibernated");
    }
}
