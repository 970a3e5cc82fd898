//! Identity of a broker and formation of a cluster. A cluster is formed once, and only if all
//! configured brokers answer and none belongs to a cluster: first all store the plan, then all
//! activate it. A broker with an empty disk joins an existing cluster under a new id; without one
//! it waits.

use crate::addresses::PeerAddresses;
use crate::dial::{self, Target, hello};
use crate::obstacle::{Obstacle, why_refused, why_silent};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;
use tokio::sync::Notify;
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::state::{Broker, MetadataState};
use weir_core::recovery::data_loss::History;
use weir_core::storage::StoreError;
use weir_engine::error::{Error, ErrorKind};
use weir_proto::v1;
use weir_tls::dial::Dialer;

/// Longest cluster id, in bytes; brokers generate ids of 36 bytes.
const CLUSTER_ID_BYTES_MAX: usize = 128;

/// Identity of a broker, as stored on its disk.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Identity {
    /// Id of the cluster.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// Id of the broker in the cluster.
    #[prost(uint64, tag = "2")]
    pub broker_id: u64,
    /// True if the broker is a member; false if it has only prepared a plan.
    #[prost(bool, tag = "3")]
    pub active: bool,
    /// Initial metadata, if this broker took part in forming the cluster.
    #[prost(bytes = "bytes", tag = "4")]
    pub state: bytes::Bytes,
}

/// Stores an identity on the disk of the broker.
pub type SaveIdentity = Box<dyn Fn(&Identity) -> Result<(), StoreError> + Send + Sync>;

/// The identity of this broker and the operations that change it.
pub struct Formation {
    /// This broker, as it registers with others.
    pub me: Broker,
    /// Connects to other brokers.
    pub dialer: Dialer,
    /// Corrects the addresses in the metadata.
    pub addresses: PeerAddresses,
    peers: Vec<(String, String)>,
    /// id of the cluster that this broker is configured for; empty if none is configured or known
    expected: String,
    save: SaveIdentity,
    identity: Mutex<Identity>,
    changed: Notify,
}

/// A configured peer that has answered.
#[derive(Clone)]
struct Answer {
    name: String,
    address: String,
    hello: v1::HelloResponse,
}

/// Initial metadata of a cluster. The ids of the brokers are 1, 2, and so on.
fn initial_state(cluster_id: &str, brokers: &[Broker]) -> MetadataState {
    let mut state = MetadataState::form(cluster_id, brokers);
    state.feature_level = state.common_level().stored();
    state
}

/// Returns true if `state` is what a coordinator plans. A broker with any other state would stop at
/// each start.
fn is_initial(state: &MetadataState) -> bool {
    let brokers: Vec<Broker> = state.brokers.values().cloned().collect();
    (1..).zip(&brokers).all(|(id, broker)| broker.id == id)
        && initial_state(&state.cluster_id, &brokers) == *state
}

impl Formation {
    /// Begins with a stored identity, or with the default one on an empty disk. `save` stores a new
    /// one.
    pub fn new(
        me: Broker,
        peers: Vec<(String, String)>,
        expected: String,
        identity: Identity,
        save: SaveIdentity,
        dialer: Dialer,
    ) -> Self {
        let identity = Mutex::new(identity);
        let addresses = PeerAddresses::default();
        Self { me, dialer, addresses, peers, expected, save, identity, changed: Notify::new() }
    }

    /// Names and peer addresses of the other brokers, as configured at start.
    pub fn others(&self) -> Vec<(String, String)> {
        self.peers.iter().filter(|(name, _)| *name != self.me.name).cloned().collect()
    }

    /// Peer addresses of the other brokers by name: the configured ones, and further ones in `meta`.
    pub fn addresses_with(&self, meta: &MetadataState) -> BTreeMap<String, String> {
        let members = meta.brokers.values().map(|at| (at.name.clone(), self.addresses.of(at)));
        let members = members.filter(|(_, address)| !address.is_empty());
        members.chain(self.others()).filter(|(name, _)| *name != self.me.name).collect()
    }

    /// Compares the configured addresses with the metadata on the disk, before any member is called.
    /// Returns the stored addresses that members have left; `left` are those of the last start.
    pub fn compare_addresses(
        &self,
        stored: &MetadataState,
        left: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        if self.others().is_empty() && stored.brokers.len() > 1 {
            tracing::warn!(
                "this member has no --peers; without them, it is not rebuilt after damage, and forms \
                 another cluster on an empty disk"
            );
        }
        self.addresses.begin(&self.me, &self.peers, stored, left)
    }

    /// Current identity.
    pub fn identity(&self) -> Identity {
        self.identity.lock().clone()
    }

    fn keep(&self, identity: Identity) -> Result<(), StoreError> {
        let mut held = self.identity.lock();
        (self.save)(&identity)?;
        *held = identity;
        drop(held);
        self.changed.notify_waiters();
        Ok(())
    }

    /// Stores the plan of a coordinator.
    pub fn prepare(&self, cluster_id: &str, state: bytes::Bytes) -> Result<(), Error> {
        self.check_cluster(cluster_id)?;
        let now = self.identity();
        if now.active {
            let text =
                format!("{} is already a member of cluster '{}'", self.me.name, now.cluster_id);
            return Err(Error::new(ErrorKind::ClusterFormed, text));
        }
        let invalid = |text: String| Error::new(ErrorKind::InvalidPlan, text);
        let meta = MetadataState::decode(state.clone())
            .map_err(|e| invalid(format!("invalid state in the plan: {e}")))?;
        if cluster_id.is_empty() || cluster_id.len() > CLUSTER_ID_BYTES_MAX {
            let bytes = cluster_id.len();
            let text =
                format!("a cluster id must have 1 to {CLUSTER_ID_BYTES_MAX} bytes, not {bytes}");
            return Err(invalid(text));
        }
        if meta.cluster_id != cluster_id {
            let text = format!(
                "the plan of cluster '{cluster_id}' contains the state of cluster '{}'",
                meta.cluster_id
            );
            return Err(invalid(text));
        }
        if !is_initial(&meta) {
            let text = format!("the plan of cluster '{cluster_id}' is not that of a new cluster");
            return Err(invalid(text));
        }
        let name = &self.me.name;
        let absent = || invalid(format!("{name} is not in the plan of cluster '{cluster_id}'"));
        let broker_id = meta.broker_named(name).ok_or_else(absent)?.id;
        Ok(self.keep(Identity {
            cluster_id: cluster_id.into(),
            broker_id,
            active: false,
            state,
        })?)
    }

    /// Refuses a plan for another cluster than the one that this broker belongs to or is configured
    /// for.
    fn check_cluster(&self, asked: &str) -> Result<(), Error> {
        let now = self.identity();
        let (relation, own) = match now.active {
            true => ("belongs to", now.cluster_id),
            false => ("is configured for", self.expected.clone()),
        };
        if own.is_empty() || own == asked {
            return Ok(());
        }
        let text = format!("{} {relation} cluster '{own}', not '{asked}'", self.me.name);
        Err(Error::new(ErrorKind::NotAPeer, text))
    }

    /// Activates a plan that all brokers have stored.
    pub fn activate(&self, cluster_id: &str) -> Result<(), Error> {
        self.check_cluster(cluster_id)?;
        let now = self.identity();
        if cluster_id.is_empty() || now.cluster_id != cluster_id {
            let text =
                format!("no plan of cluster '{cluster_id}' is prepared here; prepare it first");
            return Err(Error::new(ErrorKind::PlanNotPrepared, text));
        }
        if !now.active {
            self.keep(Identity { active: true, ..now })?;
        }
        Ok(())
    }

    /// Waits until this broker is a member of a cluster, and forms or joins one if necessary.
    /// Returns its identity and the addresses of the brokers that it found.
    pub async fn establish(&self) -> anyhow::Result<(Identity, HashMap<BrokerId, String>)> {
        let others = self.others();
        let mut known = HashMap::new();
        let mut logged = None;
        loop {
            let now = self.identity();
            if now.active {
                return Ok((now, known));
            }
            if others.is_empty() && self.expected.is_empty() {
                self.form(Vec::new()).await?;
                continue;
            }

            let (mut answers, mut silent) = (Vec::new(), Vec::new());
            for (name, address) in others.iter().cloned() {
                let target = Target::named(&name, &address);
                match hello(&self.dialer, target, &self.me.name, &now.cluster_id).await {
                    // It would get the id of another broker.
                    Ok(hello) if hello.name != name && !hello.active => {
                        silent.push(format!("{name} at {address}: {} answers there", hello.name));
                    }
                    Ok(hello) => answers.push(Answer { name, address, hello }),
                    Err(error) => silent.push(why_silent(&name, &address, &error)),
                }
            }

            let obstacle = self.enter(&answers, &silent).await?;
            let cluster_id = self.identity().cluster_id;
            let members =
                answers.iter().filter(|at| at.hello.active && at.hello.cluster_id == cluster_id);
            known.extend(members.map(|at| (BrokerId(at.hello.broker_id), at.address.clone())));

            let Some(obstacle) = obstacle else { continue };
            if logged.as_ref() != Some(&obstacle) {
                obstacle.log();
                logged = Some(obstacle);
            }
            let _ = tokio::time::timeout(Duration::from_millis(200), self.changed.notified()).await;
        }
    }

    /// Tries once to join or to form a cluster. `silent` describes the peers without an answer.
    async fn enter(
        &self,
        answers: &[Answer],
        silent: &[String],
    ) -> Result<Option<Obstacle>, Error> {
        let is_expected =
            |at: &&Answer| self.expected.is_empty() || at.hello.cluster_id == self.expected;
        let members =
            Vec::from_iter(answers.iter().filter(|at| at.hello.active).filter(is_expected));
        let prepared = self.identity().cluster_id;
        if members.iter().any(|at| at.hello.cluster_id == prepared) {
            return self.activate(&prepared).map(|()| None);
        }

        let is_first = self.peers.iter().all(|(name, _)| *name >= self.me.name);
        Ok(match silent {
            _ if !members.is_empty() => self.join_any(&members).await.err(),
            _ if !self.expected.is_empty() => Some(Obstacle::NoMember(self.expected.clone())),
            [] if is_first => {
                let formed = self.form(answers.to_vec()).await;
                formed.err().map(|error| Obstacle::NotFormed(format!("{error:#}")))
            }
            [] => Some(Obstacle::NotFirst),
            _ => Some(Obstacle::Silent(silent.join("; "))),
        })
    }

    /// Asks one of the `members` of each cluster, because a peer may have formed its own by mistake.
    async fn join_any(&self, members: &[&Answer]) -> Result<(), Obstacle> {
        let mut clusters = BTreeMap::<&str, &Answer>::new();
        for member in members {
            let asked = clusters.entry(&member.hello.cluster_id).or_insert(member);
            if History(asked.hello.history.clone()).contradicts(&member.hello.history) {
                return Err(Obstacle::TwoHistories(asked.name.clone(), member.name.clone()));
            }

            // One that still starts has neither a history nor members.
            let rank = |at: &Answer| (at.hello.history.len(), !at.hello.members.is_empty());
            if rank(member) > rank(asked) {
                *asked = member;
            }
        }

        let mut refusals = Vec::new();
        for (cluster_id, Answer { name, address, .. }) in clusters {
            let Err(error) = self.join(Target::named(name, address), cluster_id).await else {
                return Ok(());
            };
            let why = why_refused(&self.me.name, &error);
            refusals.push(format!("{name} of the cluster {cluster_id}: {why}"));
        }
        Err(Obstacle::Refused(refusals.join("; ")))
    }

    /// Forms a cluster as the first broker by name: stores the plan on all brokers, then activates
    /// it.
    async fn form(&self, others: Vec<Answer>) -> anyhow::Result<()> {
        let cluster_id = uuid::Uuid::new_v4().to_string();
        let mut brokers = vec![Broker { id: 1, ..self.me.clone() }];
        for (id, Answer { name, address: peer_address, hello }) in (2..).zip(others.clone()) {
            let v1::HelloResponse { version, feature_level_max, .. } = hello;
            brokers.push(Broker {
                id,
                name,
                peer_address,
                version,
                feature_level_max,
                ..Default::default()
            });
        }
        let state = bytes::Bytes::from(initial_state(&cluster_id, &brokers).encode_to_vec());
        let request = v1::FormRequest { cluster_id: cluster_id.clone(), state: state.clone() };
        for Answer { name, address, .. } in &others {
            dial::connect(&self.dialer, Target::named(name, address))
                .await?
                .prepare(request.clone())
                .await?;
        }
        self.prepare(&cluster_id, state)?;
        self.activate(&cluster_id)?;
        tracing::info!(cluster = cluster_id, brokers = brokers.len(), "formed a cluster");
        for Answer { name, address, .. } in &others {
            // a broker that misses this call asks later, and learns that the cluster exists
            if let Ok(mut peer) = dial::connect(&self.dialer, Target::named(name, address)).await {
                let _ = peer.activate(request.clone()).await;
            }
        }
        Ok(())
    }

    async fn join(&self, member: Target<'_>, cluster_id: &str) -> anyhow::Result<()> {
        let request = v1::JoinRequest {
            name: self.me.name.clone(),
            client_address: self.me.client_address.clone(),
            peer_address: self.me.peer_address.clone(),
            admin_address: self.me.admin_address.clone(),
            rack: self.me.rack.clone(),
            cluster_id: cluster_id.to_owned(),
            passed_on: None,
            rebuilt_because: self.me.rebuilt_because.clone(),
            version: self.me.version.clone(),
            feature_level_max: self.me.feature_level_max,
        };
        let answer = dial::connect(&self.dialer, member).await?.join(request).await?.into_inner();
        tracing::info!(cluster = answer.cluster_id, broker = answer.broker_id, "joined");
        let v1::JoinResponse { cluster_id, broker_id } = answer;
        self.keep(Identity { cluster_id, broker_id, active: true, state: bytes::Bytes::new() })?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_core::ids::METADATA_GROUP;

    fn broker(id: u64, name: &str) -> Broker {
        Broker { id, name: name.into(), ..Default::default() }
    }

    /// The broker `b` with an empty disk, configured for the cluster `expected`.
    fn formation(expected: &str, save: SaveIdentity) -> Formation {
        let empty = Identity::default();
        Formation::new(broker(0, "b"), Vec::new(), expected.into(), empty, save, Dialer::default())
    }

    #[test]
    fn only_the_plan_of_a_new_cluster_is_stored() {
        let formation = formation("", Box::new(|_| Ok(())));
        let state = |brokers: &[Broker]| initial_state("c", brokers);
        let prepare = |state: &MetadataState| formation.prepare("c", state.encode_to_vec().into());
        let right = state(&[broker(1, "a"), broker(2, "b")]);
        let changed = |change: fn(&mut MetadataState)| {
            let mut state = right.clone();
            change(&mut state);
            state
        };
        for forged in [
            state(&[broker(0, "b")]),
            state(&[broker(1, "a"), broker(u64::MAX, "b")]),
            changed(|s| drop(s.groups.remove(&METADATA_GROUP.0))),
            changed(|s| s.last_id = u64::MAX),
            changed(|s| s.feature_level = u32::MAX),
        ] {
            assert_eq!(prepare(&forged).unwrap_err().kind, ErrorKind::InvalidPlan, "{forged:?}");
        }
        assert_eq!(formation.identity(), Identity::default());
        prepare(&right).unwrap();
        assert_eq!(formation.identity().broker_id, 2);
    }

    #[test]
    fn plans_of_other_clusters_are_refused_as_their_senders_are() {
        let formation = formation("c", Box::new(|_| Err(StoreError::Io("no disk".into()))));
        let plan = |id| initial_state(id, &[broker(1, "b")]).encode_to_vec().into();
        assert_eq!(formation.prepare("d", plan("d")).unwrap_err().kind, ErrorKind::NotAPeer);
        assert_eq!(formation.prepare("c", plan("c")).unwrap_err().kind, ErrorKind::StoreFailed);
    }
}
