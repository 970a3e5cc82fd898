//! Readiness. A broker is ready if it commits, and if it has caught up since its start
//! (`catch_up.rs`).

use super::view::BrokerView;
use std::sync::atomic::Ordering;
use weir_core::ids::RaftGroupId;
use weir_core::node::incarnation::Startup;

/// A broker that has made no progress for this time, in ms, although work is pending commits
/// nothing.
const STALLED_MS_MAX: u64 = 5_000;

/// Returns why the broker cannot serve. A broker is ready if it commits, not merely if its process
/// runs. A partition without a leader does not matter, because the broker serves all others.
pub(crate) fn why_not_ready(view: &BrokerView) -> Option<String> {
    match view.startup() {
        Startup::TakingPart => {}
        Startup::Asking => {
            return Some(
                "waiting for a majority of the brokers to confirm that this volume is the newest \
                 (in a large cluster, also for one that shares a partition with this broker); if \
                 half of the brokers are gone for good, see Accepting a loss in the manual"
                    .to_owned(),
            );
        }
        Startup::Recording => return Some("recording the start of this broker".to_owned()),
        Startup::RolledBack { known_by, .. } => {
            return Some(format!(
                "this volume was rolled back: broker {known_by} knows newer data of this broker"
            ));
        }
    }
    let stalled = view.stalled_ms.load(Ordering::Relaxed);
    if stalled >= STALLED_MS_MAX {
        return Some(format!(
            "no commit or sync completed for {} s although work is pending",
            stalled / 1_000
        ));
    }
    if !is_member(view) {
        return Some("the metadata group has no leader".to_owned());
    }
    (!view.is_metadata_current()).then(|| "the metadata has not caught up".to_owned())
}

/// Returns true if the metadata lists this broker, and has a leader.
fn is_member(view: &BrokerView) -> bool {
    view.metadata().broker(view.broker).is_some() && view.controller().is_some()
}

/// Returns true if the broker follows the metadata, and so knows the leaders that the majority has.
pub(crate) fn is_in_majority(view: &BrokerView) -> bool {
    matches!(view.startup(), Startup::TakingPart) && is_member(view) && view.is_metadata_current()
}

/// Returns true if the broker is ready, and every group with a replica here has a leader. Damaged
/// groups without another replica do not count.
pub fn is_ready_and_led(view: &BrokerView) -> bool {
    let meta = view.metadata();
    let mut mine = meta.groups.iter().filter(|(_, a)| a.replica_on(view.broker).is_some());
    why_not_ready(view).is_none()
        && mine.all(|(id, _)| {
            view.leader(RaftGroupId(*id)).is_some() || view.not_opened.contains(&RaftGroupId(*id))
        })
}

/// Describes what this broker lacks, for health probes; `None` if it has caught up.
pub(crate) fn what_is_lacking(view: &BrokerView) -> Option<String> {
    match view.lacking.load(Ordering::Relaxed) {
        0 => None,
        usize::MAX => Some("asking the leaders for their commit indexes".to_owned()),
        count => Some(format!("{count} replicas have not caught up since the start")),
    }
}
