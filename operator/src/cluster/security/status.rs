//! Describes the security of a cluster from what its brokers report. The functions are pure.

use super::authority::Phase;
use super::plan::{Input, Plan};
use crate::cluster::seen::PodSeen;
use crate::cluster::status::listed;
use crate::conditions::ConditionUpdate;
use crate::reason::Reason;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use weir_crds::cluster::security::{ListenerStatus, RotationStatus, SecurityStatus};
use weir_proto::levels;
use weir_proto::v1::LoadedListener;

/// The note of an event has at most 1024 bytes.
const MESSAGE_BYTES_MAX: usize = 1_000;

fn time(ms: u64) -> Timestamp {
    Timestamp::from_second((ms / 1_000) as i64).unwrap_or_default()
}

/// Returns the weakest of several modes of one kind.
fn weakest<'a>(modes: impl Iterator<Item = &'a String>) -> Option<String> {
    let order = ["Off", "Audit", "Enforce", "Accepted", "Preferred", "Optional", "Required"];
    modes.min_by_key(|mode| order.iter().position(|known| known == mode)).cloned()
}

/// Returns the status. While no broker responds, their last reports are kept.
pub(super) fn status(plan: &Plan, input: &Input<'_>) -> SecurityStatus {
    let lacking = input.lacking(&plan.state.revision);
    let brokers_current = input.pods - lacking.len() as i32;
    let rotation = rotations(plan, input, &lacking);
    if input.reports.is_empty() {
        let before = input.cluster.status.as_ref().and_then(|s| s.security.clone());
        return SecurityStatus { brokers_current, rotation, ..before.unwrap_or_default() };
    }
    let reports = || input.reports.values();
    let mut listeners: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for loaded in reports().flat_map(|report| &report.listeners) {
        listeners.entry((&loaded.name, loaded.port)).or_default().push(loaded);
    }
    let ends = reports().filter_map(|r| Some(r.internal_certificate.as_ref()?.not_after_ms));
    SecurityStatus {
        brokers_current,
        authorization: weakest(reports().map(|report| &report.authorization_mode)),
        internal_tls: weakest(reports().map(|report| &report.internal_mode)),
        internal_not_after: ends.min().map(time).map(Time),
        listeners: listeners.values().map(|all| listener(all)).collect(),
        rotation,
    }
}

fn listener(all: &[&LoadedListener]) -> ListenerStatus {
    let first = all.iter().filter_map(|l| l.certificate.as_ref()).min_by_key(|c| c.not_after_ms);
    let authentication: BTreeSet<_> = all.iter().flat_map(|l| &l.authentication).collect();
    ListenerStatus {
        name: all[0].name.clone(),
        port: all[0].port as i32,
        brokers: all.len() as i32,
        tls: weakest(all.iter().map(|l| &l.tls_mode)).unwrap_or_default(),
        authentication: authentication.into_iter().cloned().collect(),
        fingerprint: first.map(|c| c.fingerprint.clone()),
        not_after: first.map(|c| Time(time(c.not_after_ms))),
    }
}

fn rotations(plan: &Plan, input: &Input<'_>, lacking: &[String]) -> Vec<RotationStatus> {
    let entry = |ca: String, phase: Phase, since_ms: u64| {
        let waits_for = match phase {
            _ if !lacking.is_empty() => format!("{} to load the files", listed(lacking)),
            Phase::Announce if ca != "internal" => {
                format!("clients to load the CA, until {}", time(input.overlap_end_ms(since_ms)))
            }
            Phase::Drain => "the connections of the previous CA to end".to_owned(),
            _ => "the operator".to_owned(),
        };
        RotationStatus { ca, phase: format!("{phase:?}"), waits_for }
    };
    let own = [&plan.internal, &plan.serving]
        .into_iter()
        .filter_map(|ca| ca.rotation.map(|r| entry(ca.name.to_owned(), r.phase, r.since_ms)));
    let copied = plan.state.copied.iter().filter_map(|(name, copied)| {
        Some(entry(format!("listener/{name}"), Phase::Announce, copied.announced.as_ref()?.1))
    });
    own.chain(copied).collect()
}

/// Returns the condition `Secured`.
pub(super) fn secured(
    plan: &Plan,
    input: &Input<'_>,
    status: &SecurityStatus,
    pods: &[PodSeen],
) -> ConditionUpdate {
    let not = |reason, text: &str| ConditionUpdate::new("Secured", false, reason, text);
    if plan.state.is_open {
        let text = "the cluster was created without security and still admits every client; \
                    set spec.listeners when the clients have credentials";
        return not(Reason::OpenSinceUpgrade, text);
    }
    let is_silent = |p: &PodSeen| p.ready && !p.terminating && !input.reports.contains_key(&p.name);
    if input.reports.is_empty() || input.feature_level.is_none() || pods.iter().any(is_silent) {
        return not(Reason::NotReported, "not all brokers have reported their settings");
    }
    if input.feature_level < Some(levels::SECURITY) {
        let text = "tokens, users and policies need feature level 3; finalize the upgrade";
        return not(Reason::FeatureLevelTooLow, text);
    }
    if status.internal_tls.as_deref() != Some("Required") {
        return not(Reason::Migrating, "the peer and admin ports do not require TLS yet");
    }
    for ListenerStatus { name, tls, authentication, .. } in &status.listeners {
        if tls != "Required" {
            return not(Reason::Permissive, &format!("listener {name} does not require TLS"));
        }
        if authentication.iter().any(|mechanism| mechanism == "anonymous") {
            return not(Reason::Permissive, &format!("listener {name} admits anonymous callers"));
        }
    }
    if status.authorization.as_deref() != Some("Enforce") {
        return not(Reason::Permissive, "grants are not enforced");
    }
    let text = "the brokers require TLS, credentials and grants";
    ConditionUpdate::new("Secured", true, Reason::Secured, text)
}

/// Returns the condition `CertificateInvalid` if the operator or a broker refuses a file.
pub(super) fn invalid(plan: &Plan, input: &Input<'_>) -> Option<ConditionUpdate> {
    let refused = input.reports.values().find(|report| !report.reload_error.is_empty());
    let mut all = plan.problems.clone();
    all.extend(refused.map(|report| format!("{}: {}", report.broker, report.reload_error)));
    let mut text = all.join("; ");
    text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
    (!all.is_empty())
        .then(|| ConditionUpdate::new("CertificateInvalid", true, Reason::CertificateInvalid, text))
}
