//! The addresses at which this broker calls other members.

use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::state::{Broker, MetadataState};

/// The stored address of a member, and the configured one that replaces it, which may be empty.
type Replacement = (String, String);

/// Corrects the addresses in the metadata. Clones share what they know.
#[derive(Clone, Default)]
pub struct PeerAddresses {
    replaced: Arc<OnceLock<HashMap<BrokerId, Replacement>>>,
    announced: Arc<Mutex<HashMap<BrokerId, String>>>,
}

impl PeerAddresses {
    /// Lets the configured `peers` replace the `stored` addresses if this broker has moved. It may run
    /// on a copy of a volume, and the original cluster would take it for its member. The peers must
    /// know of the move: they name its new address, or else only new ones. If all are new, the
    /// members that are not among them have no address until they call.
    ///
    /// Returns the replaced addresses. The next start must get them as `left`, because the metadata
    /// may no longer show the move.
    pub(crate) fn begin(
        &self,
        me: &Broker,
        peers: &[(String, String)],
        stored: &MetadataState,
        left: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        let configured = |name: &str| peers.iter().find(|(of, _)| of == name).map(|(_, at)| at);
        let has_stayed = |member: &Broker| configured(&member.name) == Some(&member.peer_address);
        let are_all_new = !peers.is_empty() && !stored.brokers.values().any(has_stayed);
        let has_moved = stored.broker_named(&me.name).is_some_and(|before| {
            before.peer_address != me.peer_address
                && configured(&me.name).map_or(are_all_new, |at| *at != before.peer_address)
        });
        let have_all_moved = has_moved && are_all_new;

        let replacement = |member: &Broker| {
            let old = &member.peer_address;
            let (new, is_newer) = match configured(&member.name) {
                _ if member.name == me.name => (me.peer_address.as_str(), has_moved),
                Some(new) => (new.as_str(), has_moved),
                None => ("", have_all_moved),
            };
            let is_left = !old.is_empty() && new != old && (is_newer || left.contains(old));
            if is_left && new.is_empty() {
                tracing::warn!(
                    member = member.name,
                    "all --peers have moved, so this may be a copy of a volume; a member that is not \
                     among them is not called until you add it, or it calls"
                );
            }
            is_left.then(|| (BrokerId(member.id), (old.clone(), new.to_owned())))
        };
        let all = stored.brokers.values().filter_map(replacement);
        self.replaced.get_or_init(|| all.collect()).values().map(|(old, _)| old.clone()).collect()
    }

    /// Returns the address of a member; empty if it has none.
    pub(crate) fn of(&self, member: &Broker) -> String {
        self.replacement_of(member).unwrap_or(&member.peer_address).clone()
    }

    /// Returns true if the addresses in a member's entry may be those of its original.
    pub fn is_outdated(&self, member: &Broker) -> bool {
        self.replacement_of(member).is_some()
    }

    /// A member that names its stored address has not moved.
    fn replacement_of(&self, member: &Broker) -> Option<&String> {
        let (stored, new) = self.replaced.get()?.get(&BrokerId(member.id))?;
        let has_stayed = self.announced(BrokerId(member.id)).as_ref() == Some(stored);
        (*stored == member.peer_address && !has_stayed).then_some(new)
    }

    /// Takes the address that a member has named in its stream. One that has moved needs answers
    /// before it can change the metadata.
    pub(crate) fn announce(&self, member: BrokerId, address: &str, meta: &MetadataState) {
        let mut announced = self.announced.lock();
        announced.insert(member, address.to_owned());
        announced.retain(|id, at| !at.is_empty() && meta.broker(*id).is_some());
    }

    /// Returns that address.
    pub(crate) fn announced(&self, member: BrokerId) -> Option<String> {
        self.announced.lock().get(&member).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(id: u64, address: &str) -> Broker {
        Broker {
            id,
            name: format!("b{id}"),
            peer_address: address.to_owned(),
            ..Default::default()
        }
    }

    #[test]
    fn a_copy_that_has_recorded_its_own_address_still_avoids_the_original_of_another() {
        let (me, other) = (broker(1, "copy-1"), broker(2, "live-2"));
        let peers = [("b1".into(), "copy-1".into()), ("b2".into(), "copy-2".into())];
        let mut stored = MetadataState::form("c", &[broker(1, "live-1"), other.clone()]);
        let left = PeerAddresses::default().begin(&me, &peers, &stored, &BTreeSet::new());

        stored.brokers.insert(1, me.clone());
        let restarted = PeerAddresses::default();
        assert_eq!(restarted.begin(&me, &peers, &stored, &left), ["live-2".to_owned()].into());
        assert_eq!(restarted.of(&other), "copy-2");
        assert!(restarted.is_outdated(&other) && !restarted.is_outdated(&me));
    }

    #[test]
    fn a_copy_whose_peers_leave_it_out_avoids_the_original() {
        let live = [broker(1, "live-1"), broker(2, "live-2")];
        let stored = MetadataState::form("c", &live);
        let addresses = PeerAddresses::default();

        let peers = [("b2".into(), "copy-2".into())];
        addresses.begin(&broker(1, "copy-1"), &peers, &stored, &BTreeSet::new());
        assert_eq!(addresses.of(&live[1]), "copy-2");
    }

    #[test]
    fn a_member_beyond_the_peers_is_avoided_only_if_all_of_those_have_moved() {
        let live = [broker(1, "live-1"), broker(2, "live-2"), broker(3, "live-3")];
        let stored = MetadataState::form("c", &live);
        let address_of_third = |second: &str| {
            let peers = [("b1".into(), "new-1".into()), ("b2".into(), second.to_owned())];
            let addresses = PeerAddresses::default();
            addresses.begin(&broker(1, "new-1"), &peers, &stored, &BTreeSet::new());
            addresses.of(&live[2])
        };

        assert_eq!(address_of_third("new-2"), "");
        assert_eq!(address_of_third("live-2"), "live-3");
    }

    #[test]
    fn an_outdated_peer_is_used_only_until_its_member_names_the_stored_address() {
        let (me, other) = (broker(1, "left"), broker(2, "right"));
        let mut stored = MetadataState::default();
        stored.brokers.insert(1, me);
        stored.brokers.insert(2, other.clone());

        let addresses = PeerAddresses::default();
        let peers = [("b1".into(), "new".into()), ("b2".into(), "outdated".into())];
        addresses.begin(&broker(1, "new"), &peers, &stored, &BTreeSet::new());
        assert_eq!(addresses.of(&other), "outdated");

        addresses.announce(BrokerId(2), "right", &stored);
        assert_eq!(addresses.of(&other), "right");
    }
}
