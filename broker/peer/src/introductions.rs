//! Introductions of brokers that the local metadata does not name yet. A broker that joins, or that
//! was away while others were replaced, has old metadata, and the current leader may have joined
//! later. An unknown peer is accepted once a known member, or a broker at one of the configured
//! addresses, confirms it. It can then be answered, and the metadata follows.

use crate::addresses::PeerAddresses;
use crate::dial::{Target, hello};
use crate::formation::Formation;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::state::{MetadataState, Phase};
use weir_proto::v1;
use weir_tls::dial::Dialer;

/// Shortest interval between two rounds of questions to members.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Addresses of brokers that members confirmed.
pub struct Introductions {
    name: String,
    cluster_id: String,
    pub(crate) dialer: Dialer,
    pub(crate) own_address: String,
    pub(crate) addresses: PeerAddresses,
    /// names and addresses of the other brokers, as configured at start
    peers: Vec<(String, String)>,
    known: Mutex<HashMap<BrokerId, String>>,
    asked: tokio::sync::Mutex<Option<Instant>>,
}

impl Introductions {
    /// `known` are the brokers that this one found while it joined.
    pub fn new(formation: &Formation, known: HashMap<BrokerId, String>) -> Self {
        Self {
            name: formation.me.name.clone(),
            cluster_id: formation.identity().cluster_id,
            dialer: formation.dialer.clone(),
            own_address: formation.me.peer_address.clone(),
            addresses: formation.addresses.clone(),
            peers: formation.others(),
            known: Mutex::new(known),
            asked: Default::default(),
        }
    }

    /// Address of a confirmed broker.
    pub fn address(&self, broker: BrokerId) -> Option<String> {
        self.known.lock().get(&broker).cloned()
    }

    /// Configured address of the broker called `name`. The metadata may be older: brokers that were
    /// all stopped and restarted at other addresses must reach each other before they can elect a
    /// leader that changes it.
    pub fn configured(&self, name: &str) -> Option<String> {
        self.peers.iter().find(|(n, _)| n == name).map(|(_, address)| address.clone())
    }

    /// Removes a broker that is not reachable at its address, so that members are asked again.
    pub fn forget(&self, broker: BrokerId) {
        self.known.lock().remove(&broker);
    }

    /// Returns true if a member confirms `broker`. Asks the members if it is not known yet.
    pub async fn confirm_with_members(&self, broker: BrokerId, meta: &MetadataState) -> bool {
        if self.address(broker).is_some() {
            return true;
        }
        let mut asked = self.asked.lock().await;
        if asked.is_none_or(|at| at.elapsed() >= ASK_EVERY) {
            self.ask(meta).await;
            *asked = Some(Instant::now());
        }
        self.address(broker).is_some()
    }

    /// Returns the members that the configured peers know.
    pub(crate) async fn find_members(&self) -> Vec<BrokerId> {
        self.ask(&MetadataState::default()).await;
        self.known.lock().keys().copied().collect()
    }

    async fn ask(&self, meta: &MetadataState) {
        let members =
            meta.brokers.values().filter(|b| b.phase() != Phase::Lost && b.name != self.name);
        let addresses: BTreeSet<String> = members
            .map(|b| self.addresses.of(b))
            .chain(self.peers.iter().map(|(_, address)| address.clone()))
            .filter(|a| !a.is_empty())
            .collect();
        let answers = addresses.iter().map(async |address| {
            let target = Target { name: None, address };
            (address, hello(&self.dialer, target, &self.name, &self.cluster_id).await)
        });
        for (address, answer) in futures::future::join_all(answers).await {
            let Ok(answer) = answer else { continue };
            if !answer.active || answer.cluster_id != self.cluster_id {
                continue;
            }
            let mut known = self.known.lock();
            known.insert(BrokerId(answer.broker_id), address.clone());
            known.extend(
                answer.members.into_iter().map(|m| (BrokerId(m.broker_id), m.peer_address)),
            );
        }
    }
}

/// Known members of the cluster, in the form that a peer asks for.
pub fn members(meta: &MetadataState) -> Vec<v1::PeerMember> {
    let present =
        meta.brokers.values().filter(|b| b.phase() != Phase::Lost && !b.peer_address.is_empty());
    present
        .map(|b| v1::PeerMember { broker_id: b.id, peer_address: b.peer_address.clone() })
        .collect()
}
