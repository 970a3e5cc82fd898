//! Notices that a single broker runs on a volume from before its cluster has grown. It has nobody to
//! ask at its start, so only the call of a later member shows that. Pure.

use super::incarnation::members;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::machine::metadata::state::MetadataState;

/// Returns true if a call by a broker of the same cluster proves that the current metadata of `me` is
/// an old copy: `me` is the only member, and has not given the caller its id. After an accepted loss,
/// the caller may be from the part that was given up.
pub fn is_outgrown_by(meta: &MetadataState, me: BrokerId, caller: BrokerId) -> bool {
    if !members(meta).eq([me]) || !meta.losses.is_empty() || meta.broker(caller).is_some() {
        return false;
    }

    caller.0 > meta.last_id || has_never_grown(meta) || has_reused(meta, caller)
}

/// Returns true if the cluster of `me` has removed a broker. Ids only grow, so a missing one up to the
/// newest was removed, and a higher one may have joined since.
pub fn has_removed(meta: &MetadataState, me: BrokerId, broker: BrokerId) -> bool {
    meta.broker(broker).is_none() && broker.0 <= meta.last_id && !is_outgrown_by(meta, me, broker)
}

/// Returns true if the metadata has its first assignment. A broker that joins causes another one.
fn has_never_grown(meta: &MetadataState) -> bool {
    meta.assignment(METADATA_GROUP).is_some_and(|group| group.epoch == 0)
}

/// Returns true if something other than a broker has the id. The founders share their ids with the
/// metadata's replicas, and the objects of a promoted cluster have the ids of its predecessor.
fn has_reused(meta: &MetadataState, BrokerId(id): BrokerId) -> bool {
    if meta.recovery.is_some() {
        return false;
    }

    let mut groups = meta.groups.iter().filter(|(group, _)| **group != METADATA_GROUP.0);
    groups.any(|(group, at)| *group == id || at.replicas.iter().any(|replica| replica.id == id))
        || meta.topics.values().any(|topic| topic.id == id)
        || meta.subscriptions.values().any(|subscription| subscription.id == id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::metadata::state::{Assignment, Broker, Phase};

    const ME: BrokerId = BrokerId(1);

    fn formed(brokers: u64) -> MetadataState {
        let brokers = Vec::from_iter((1..=brokers).map(|id| Broker { id, ..Default::default() }));
        MetadataState { last_id: 9, ..MetadataState::form("c", &brokers) }
    }

    fn shrunk() -> MetadataState {
        let mut meta = formed(1);
        meta.groups.get_mut(&METADATA_GROUP.0).unwrap().epoch = 2;
        meta
    }

    #[test]
    fn a_broker_that_was_always_alone_has_removed_nobody() {
        assert!(is_outgrown_by(&formed(1), ME, BrokerId(5)));
        assert!(!is_outgrown_by(&formed(1), ME, ME));
    }

    #[test]
    fn a_broker_that_is_only_expected_does_not_hide_the_growth() {
        let mut meta = formed(1);
        meta.brokers
            .insert(9, Broker { id: 9, phase: Phase::Expected.into(), ..Default::default() });
        assert!(is_outgrown_by(&meta, ME, BrokerId(10)));
    }

    #[test]
    fn after_a_scale_down_only_a_new_or_reused_id_is_a_proof() {
        let mut meta = shrunk();
        assert!(!is_outgrown_by(&meta, ME, BrokerId(5)));
        assert!(is_outgrown_by(&meta, ME, BrokerId(10)));

        meta.groups.insert(5, Assignment::default());
        assert!(is_outgrown_by(&meta, ME, BrokerId(5)));
    }

    #[test]
    fn only_the_single_member_itself_concludes_anything() {
        assert!(!is_outgrown_by(&formed(2), ME, BrokerId(10)));
        assert!(!is_outgrown_by(&formed(1), BrokerId(2), BrokerId(10)));
    }

    #[test]
    fn a_caller_may_be_from_before_a_loss() {
        let lost = MetadataState { losses: vec![Default::default()], ..formed(1) };
        assert!(!is_outgrown_by(&lost, ME, BrokerId(10)));
    }

    #[test]
    fn the_objects_of_a_promoted_cluster_prove_nothing() {
        let promoted = |meta| MetadataState { recovery: Some(Default::default()), ..meta };
        assert!(is_outgrown_by(&promoted(formed(1)), ME, BrokerId(5)));

        let mut meta = promoted(shrunk());
        meta.groups.insert(5, Assignment::default());
        assert!(!is_outgrown_by(&meta, ME, BrokerId(5)));
    }
}
