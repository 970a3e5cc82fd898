//! Decides which brokers are added or drained, and which get a new failure domain.

use super::steps::AdminCall;
use crate::brokers::ClusterSnapshot;
use crate::cluster::names::Names;
use crate::cluster::repair::Repair;
use crate::cluster::seen::{PodSeen, Seen};
use weir_crds::cluster::StreamClusterStatus;
use weir_proto::v1;

/// Returns how many pods the brokers of the last known status need.
pub(in crate::cluster) fn known_brokers(status: &StreamClusterStatus, names: &Names) -> i32 {
    let ordinals = status.members.iter().filter_map(|m| names.ordinal(&m.name));
    ordinals.max().map_or(0, |highest| highest + 1)
}

/// Returns the number of pods for now, and adds the calls that lead to the wanted number. A pod is
/// removed only after its broker was removed from the metadata.
pub(super) fn scale(
    wanted: i32,
    had: i32,
    names: &Names,
    snapshot: &ClusterSnapshot,
    calls: &mut Vec<AdminCall>,
) -> i32 {
    for ordinal in 0..wanted {
        let name = names.broker(ordinal);
        match snapshot.broker(&name) {
            None => calls.push(AdminCall::Add(name)),
            Some(b) if b.phase == "draining" => calls.push(AdminCall::Keep { id: b.id, name }),
            Some(_) => {}
        }
    }
    // the spare broker of a replacement stays until the successor has joined
    let has_joined = |at| snapshot.broker(&names.broker(at)).is_some_and(|b| b.phase != "expected");
    let have_joined = (0..wanted).all(has_joined);
    let mut keep = wanted;
    // brokers may exist beyond the StatefulSet if it was created again with fewer replicas
    let ordinals = snapshot.metadata.brokers.iter().filter_map(|b| names.ordinal(&b.name));
    let beyond = ordinals.max().map_or(0, |highest| highest + 1);
    // a StatefulSet removes its highest pods first, so brokers are drained in the same order
    for ordinal in (wanted..had.max(beyond)).rev() {
        let name = names.broker(ordinal);
        // this includes lost brokers, whose replicas are still being replaced
        if let Some(b) = snapshot.metadata.brokers.iter().find(|b| b.name == name) {
            keep = keep.max(ordinal + 1);
            if b.phase == "active" && have_joined || b.phase == "expected" {
                calls.push(AdminCall::Drain { id: b.id, name });
            }
        }
    }
    keep
}

/// Returns the message of a scale-down that is blocked because a topic needs a broker. `why` is the
/// message of the brokers.
pub fn drain_refused(wanted: i32, names: &Names, broker: &str, why: &str) -> String {
    let needed = names.ordinal(broker).map_or(wanted, |ordinal| ordinal + 1);
    format!(
        "spec.brokers of the StreamCluster is {wanted}, but at least {needed} are needed: {why}"
    )
}

pub(super) fn racks(seen: &Seen, snapshot: &ClusterSnapshot) -> Vec<AdminCall> {
    let set = |pod: &PodSeen| {
        let zone = pod.zone.clone().filter(|z| !z.is_empty())?;
        let broker =
            snapshot.broker(&pod.name).filter(|b| b.rack != zone && b.phase != "expected")?;
        Some(AdminCall::SetRack { id: broker.id, rack: zone })
    };
    seen.pods.iter().filter_map(set).collect()
}

/// Drains the broker that is being replaced, unless another one stops now.
pub(super) fn drain_replaced(repair: &Repair, replaces_pod: bool, calls: &mut Vec<AdminCall>) {
    let Some(v1::Broker { id, name, .. }) = repair.leaving.clone() else { return };
    calls.retain(|call| !matches!(call, AdminCall::Keep { id: kept, .. } if *kept == id));
    if repair.drains && !replaces_pod {
        calls.push(AdminCall::Drain { id, name });
    }
}

/// Returns the pods that neither the plan nor the StatefulSet wants, while that lacks another one. It
/// deletes none until it has created all, which a quota may forbid because of these very pods.
pub(super) fn surplus_pods(pods: i32, names: &Names, seen: &Seen) -> Vec<PodSeen> {
    let Some(wanted) = seen.pods_wanted.filter(|_| seen.lacks_object(names)) else {
        return Vec::new();
    };
    let is_surplus = |pod: &&PodSeen| names.ordinal(&pod.name) >= Some(wanted.max(pods));
    seen.pods.iter().filter(|pod| !pod.terminating).filter(is_surplus).cloned().collect()
}
