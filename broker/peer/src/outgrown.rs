//! Notices that a single broker runs on a volume from before its cluster has grown. It has nobody to
//! ask at its start, so only the call of a later member shows that.

use weir_core::ids::{BrokerId, METADATA_GROUP};
use weir_core::machine::metadata::state::MetadataState;
use weir_core::node::Node;
use weir_core::node::incarnation::is_outgrown_by;
use weir_engine::runtime::driver::Driver;

/// Asks the core, because the view, or the metadata just after a start, may lack a broker that has joined.
pub(crate) async fn is_shown_by(driver: &Driver, caller: BrokerId) -> bool {
    let check = move |node: &Node| {
        let meta = node.metadata();
        node.has_current_metadata() && (is_outgrown_by(meta, caller) || has_reused(meta, caller))
    };
    driver.inspect(check).await.unwrap_or(false)
}

/// Returns true if a single broker has given a caller's id to something else, and so has not removed
/// that caller. The founders share their ids with the metadata's replicas, and a promoted cluster has
/// those of its predecessor.
pub(crate) fn has_reused(meta: &MetadataState, BrokerId(caller): BrokerId) -> bool {
    if meta.brokers.len() != 1 || !meta.losses.is_empty() || meta.recovery.is_some() {
        return false;
    }

    let mut groups = meta.groups.iter().filter(|(id, _)| **id != METADATA_GROUP.0);
    groups.any(|(id, group)| *id == caller || group.replicas.iter().any(|at| at.id == caller))
        || meta.topics.values().any(|topic| topic.id == caller)
        || meta.subscriptions.values().any(|subscription| subscription.id == caller)
}
