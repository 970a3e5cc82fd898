//! The addresses at which this broker calls other members.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::state::{Broker, MetadataState};

/// The stored address of a member, and the configured one that replaces it.
type Replacement = (String, String);

/// Corrects the addresses in the metadata. Clones share what they know.
#[derive(Clone, Default)]
pub struct PeerAddresses {
    replaced: Arc<OnceLock<HashMap<BrokerId, Replacement>>>,
    announced: Arc<Mutex<HashMap<BrokerId, String>>>,
}

impl PeerAddresses {
    /// Lets the configured `peers` replace the `stored` addresses if they are newer, which they are if
    /// they know that this broker has moved. It may run on a copy of a volume, and the original cluster
    /// at the stored addresses would take it for its member.
    pub(crate) fn begin(&self, me: &Broker, peers: &[(String, String)], stored: &MetadataState) {
        let configured = |name: &str| peers.iter().find(|(of, _)| of == name).map(|(_, at)| at);
        let has_moved = stored.broker_named(&me.name).is_some_and(|before| {
            before.peer_address != me.peer_address
                && configured(&me.name).is_some_and(|at| *at != before.peer_address)
        });

        let replacement = |member: &Broker| {
            let new = configured(&member.name).filter(|_| has_moved)?;
            Some((BrokerId(member.id), (member.peer_address.clone(), new.clone())))
        };
        self.replaced.get_or_init(|| stored.brokers.values().filter_map(replacement).collect());
    }

    /// Returns the address of a member. One that names its stored address has not moved.
    pub(crate) fn of(&self, member: &Broker) -> String {
        let replacement = self.replaced.get().and_then(|all| all.get(&BrokerId(member.id)));
        let has_stayed = self.announced(BrokerId(member.id)).as_ref() == Some(&member.peer_address);
        let current =
            replacement.filter(|(stored, _)| *stored == member.peer_address && !has_stayed);
        current.map_or(&member.peer_address, |(_, new)| new).clone()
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

    #[test]
    fn an_outdated_peer_is_used_only_until_its_member_names_the_stored_address() {
        let broker = |id: u64, address: &str| Broker {
            id,
            name: format!("b{id}"),
            peer_address: address.to_owned(),
            ..Default::default()
        };
        let (me, other) = (broker(1, "left"), broker(2, "right"));
        let mut stored = MetadataState::default();
        stored.brokers.insert(1, me);
        stored.brokers.insert(2, other.clone());

        let addresses = PeerAddresses::default();
        let peers = [("b1".into(), "new".into()), ("b2".into(), "outdated".into())];
        addresses.begin(&broker(1, "new"), &peers, &stored);
        assert_eq!(addresses.of(&other), "outdated");

        addresses.announce(BrokerId(2), "right", &stored);
        assert_eq!(addresses.of(&other), "right");
    }
}
