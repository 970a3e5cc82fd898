//! The copy from which each group continues, and the metadata of the remaining brokers.

use super::inventory::{Inventory, ReplicaCopy};
use crate::hash::mix;
use crate::ids::{METADATA_GROUP, RaftGroupId};
use crate::machine::metadata::state::{AcceptedLoss, Assignment, MetadataState, ReplicaRecord};
use crate::node::incarnation::members;
use crate::recovery::skips::{
    IDS_SKIPPED, INCARNATIONS_SKIPPED, METADATA_TERMS_SKIPPED, STEPS_SKIPPED, TERMS_SKIPPED,
};
use crate::storage::Checkpoint;
use std::collections::BTreeMap;

/// How a partition or a coordinator continues.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeptGroup {
    /// The broker with the newest copy.
    #[prost(uint64, tag = "1")]
    pub broker: u64,
    /// That copy. If its last index is 0, no copy remains and the group starts empty.
    #[prost(message, required, tag = "2")]
    pub copy: ReplicaCopy,
    /// The replicas that vote from now on.
    #[prost(uint64, repeated, tag = "3")]
    pub voters: Vec<u64>,
    /// Whether a valid majority remains, so that nothing acknowledged is lost.
    #[prost(bool, tag = "4")]
    pub is_complete: bool,
}

/// The decision that all survivors carry out.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct LossPlan {
    /// Its record in the metadata.
    #[prost(message, required, tag = "1")]
    pub loss: AcceptedLoss,
    /// The brokers that continue, with the fingerprints of their inventories.
    #[prost(btree_map = "uint64, fixed64", tag = "2")]
    pub survivors: BTreeMap<u64, u64>,
    /// All stored groups except the metadata.
    #[prost(btree_map = "uint64, message", tag = "3")]
    pub groups: BTreeMap<u64, KeptGroup>,
    /// The checkpoint with which the metadata continues. It contains secrets.
    #[prost(message, required, tag = "4")]
    pub metadata: Checkpoint,
    /// Coordinators number their next steps above this.
    #[prost(uint64, tag = "5")]
    pub last_step: u64,
}

impl std::fmt::Debug for LossPlan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("LossPlan")
            .field(&self.loss)
            .field(&self.survivors)
            .field(&self.groups)
            .finish()
    }
}

impl LossPlan {
    /// Returns true if the plan was made for this store, and is not carried out there yet.
    pub fn fits(&self, inventory: &Inventory) -> bool {
        self.survivors.get(&inventory.broker) == Some(&inventory.fingerprint())
    }

    pub(super) fn is_carried_out_by(&self, inventory: &Inventory) -> bool {
        inventory.incarnation() >= self.loss.incarnation
    }
}

/// The members of a cluster whose disks remain.
pub(super) struct Survivors<'a> {
    meta: &'a MetadataState,
    inventories: BTreeMap<u64, &'a Inventory>,
    /// The newest known incarnation of each member.
    incarnations: BTreeMap<u64, u64>,
}

impl<'a> Survivors<'a> {
    /// Leaves out former members, and volumes from before an earlier accepted loss: their logs may
    /// contradict the present ones.
    pub(super) fn among(meta: &'a MetadataState, all: &[&'a Inventory]) -> Self {
        let mut incarnations = BTreeMap::new();
        for member in meta.running_brokers() {
            let known = all.iter().filter_map(|inventory| inventory.incarnations.get(&member.id));
            incarnations.insert(member.id, known.copied().fold(member.incarnation, u64::max));
        }

        let belongs = |inventory: &&Inventory| {
            let loss = meta.losses.last().filter(|loss| inventory.broker <= loss.last_id);
            incarnations.contains_key(&inventory.broker)
                && loss.is_none_or(|loss| inventory.incarnation() >= loss.incarnation)
        };
        let members = all.iter().copied().filter(belongs);
        let inventories = members.map(|inventory| (inventory.broker, inventory)).collect();
        Self { meta, inventories, incarnations }
    }

    pub(super) fn contains(&self, broker: u64) -> bool {
        self.inventories.contains_key(&broker)
    }

    fn stored_groups(&self) -> impl Iterator<Item = (u64, &'a Assignment)> {
        let stored = self.meta.groups.iter().filter(|(_, assignment)| !assignment.is_volatile);
        stored.map(|(group, assignment)| (*group, assignment))
    }

    /// The copies of a group, with their brokers.
    fn copies(&self, group: u64) -> impl Iterator<Item = (u64, &'a ReplicaCopy)> {
        let inventories = self.inventories.values().copied();
        inventories.filter_map(move |own| Some((own.broker, own.copies.get(&group)?)))
    }

    fn newest(&self, group: u64) -> Option<(u64, &'a ReplicaCopy)> {
        let copies = self.copies(group).filter(|(_, copy)| copy.last_index > 0);
        copies.max_by_key(|(_, copy)| (copy.position(), !copy.is_damaged))
    }

    fn is_rolled_back(&self, broker: u64) -> bool {
        self.inventories[&broker].incarnation() < self.incarnations[&broker]
    }

    /// Nobody knows that the newest of several snapshots is rolled back, too.
    fn may_all_be_snapshots(&self) -> bool {
        self.inventories.keys().any(|broker| self.is_rolled_back(*broker))
            && !self.has_majority(METADATA_GROUP.0, &self.meta.groups[&METADATA_GROUP.0])
    }

    /// Returns the inventory of a replica's broker, if the replica can vote.
    fn valid(&self, group: u64, replica: &ReplicaRecord) -> Option<&Inventory> {
        let inventory = self.inventories.get(&replica.broker)?;
        let held = inventory.copies.get(&group);
        let is_gone = held.is_some_and(|copy| copy.is_damaged || copy.replica > replica.id);
        (!is_gone && !self.is_rolled_back(replica.broker)).then_some(inventory)
    }

    /// Returns true if a group is sure to elect a leader. While its members change, it may need the
    /// former voters, the new ones, or those of a step in between.
    fn has_majority(&self, group: u64, assignment: &Assignment) -> bool {
        let all = || assignment.replicas.iter().chain(&assignment.leaving);
        // The log may already name a successor, and the first message to it deletes the replica.
        let staying =
            || all().filter(|old| all().all(|new| new.broker != old.broker || new.id <= old.id));
        let valid =
            || staying().filter_map(|replica| Some((replica.id, self.valid(group, replica)?)));
        let is_majority = |voters: &[u64]| {
            let can_vote = |voter: &&u64| valid().any(|(id, _)| id == **voter);
            2 * voters.iter().filter(can_vote).count() > voters.len()
        };
        let may_lead = |(_, inventory): (u64, &Inventory)| {
            let last_term = inventory.copies.get(&group).map_or(0, |copy| copy.last_term);
            inventory.is_running || last_term >= self.meta.kept_term(RaftGroupId(group))
        };

        let voter = |replica: &ReplicaRecord| (!replica.learner).then_some(replica.id);
        let former = all().filter(|replica| !assignment.is_joining(replica));
        let changing = self.newest(group).filter(|_| !assignment.is_settled());
        is_majority(&Vec::from_iter(assignment.replicas.iter().filter_map(voter)))
            && is_majority(&Vec::from_iter(former.filter_map(voter)))
            && changing.is_none_or(|(_, copy)| copy.is_damaged || is_majority(&copy.voters))
            && valid().any(may_lead)
    }

    pub(super) fn have_all_majorities(&self) -> bool {
        self.stored_groups().all(|(group, assignment)| self.has_majority(group, assignment))
    }

    /// Returns true if the survivors are enough to confirm each other's volumes when all start.
    pub(super) fn are_most_members(&self) -> bool {
        let (present, absent): (Vec<_>, Vec<_>) =
            members(self.meta).partition(|member| self.contains(member.0));
        present.len() > absent.len()
    }

    /// Finds a group whose newest copy is damaged, and the broker of that copy. Continuing from
    /// another copy would replace it, although it may be the last one of some records.
    pub(super) fn damaged_newest(&self) -> Option<(u64, u64)> {
        self.stored_groups().find_map(|(group, assignment)| {
            let (broker, copy) = self.newest(group)?;
            (copy.is_damaged && !self.has_majority(group, assignment)).then_some((group, broker))
        })
    }

    /// Differs for other survivors or another request, so that two parts of a cluster that each
    /// accept a loss have different [histories](super::History) and ids.
    fn fingerprint(&self, id: &str) -> u64 {
        let stores = self.inventories.values().flat_map(|own| [own.broker, own.fingerprint()]);
        stores.chain(id.bytes().map(u64::from)).fold(0, |hash, number| mix(hash ^ number))
    }

    /// Makes the plan for a loss. `source` is the copy that the metadata is from.
    pub(super) fn plan(&self, id: &str, source: &ReplicaCopy) -> LossPlan {
        let inventories = || self.inventories.values();
        let term = inventories().map(|own| own.term).fold(self.meta.first_term, u64::max);
        let last_step = inventories().map(|own| own.last_step).fold(0, u64::max);
        let incarnation = self.incarnations.values().copied().fold(0, u64::max);
        let loss = AcceptedLoss {
            id: id.to_owned(),
            term: term + TERMS_SKIPPED,
            last_id: self.meta.last_id + IDS_SKIPPED + self.fingerprint(id) % IDS_SKIPPED,
            incarnation: incarnation + INCARNATIONS_SKIPPED,
        };

        let brokers = Vec::from_iter(self.inventories.keys().copied());
        let mut meta = self.meta.clone();
        let lost = meta.accept_loss(&loss, &brokers);

        let mut groups = BTreeMap::new();
        for (group, before) in self.stored_groups() {
            // Scheduled messages of a memory topic have ended with that topic.
            if group != METADATA_GROUP.0 && meta.groups.contains_key(&group) {
                let spare = brokers[groups.len() % brokers.len()];
                groups.insert(group, self.keep(group, before, spare, &lost, &mut meta));
            }
        }

        let members = meta.groups[&METADATA_GROUP.0].replicas.iter();
        let ids =
            |learner| members.clone().filter(|r| r.learner == learner).map(|r| r.id).collect();
        let metadata = Checkpoint {
            index: source.last_index + 1,
            term: source.last_term + METADATA_TERMS_SKIPPED,
            voters: ids(false),
            learners: ids(true),
            append_time_ms: source.append_time_ms,
            state: meta.encode_to_vec().into(),
            ..Default::default()
        };
        let survivors = inventories().map(|own| (own.broker, own.fingerprint())).collect();
        LossPlan { loss, survivors, groups, metadata, last_step: last_step + STEPS_SKIPPED }
    }

    /// Chooses the copy of a group, and assigns its replicas in `meta`. Without any copy, the group
    /// starts empty on the broker `spare`. `lost` has the new ids of the lost brokers.
    fn keep(
        &self,
        group: u64,
        before: &Assignment,
        spare: u64,
        lost: &BTreeMap<u64, u64>,
        meta: &mut MetadataState,
    ) -> KeptGroup {
        let usable = self.copies(group).filter(|(_, copy)| copy.is_usable());
        let (broker, newest) = match usable.max_by_key(|(_, copy)| copy.position()) {
            Some((broker, copy)) => (broker, copy.clone()),
            None => (spare, ReplicaCopy { replica: meta.take_id(), ..Default::default() }),
        };

        let record = |id, broker| ReplicaRecord { id, broker, learner: false };
        let mut replicas = vec![record(newest.replica, broker)];
        for (other, copy) in self.copies(group).filter(|(other, _)| *other != broker) {
            // An older volume may have records that the log takes for removed from all replicas.
            let is_clean =
                copy.cleaning_mark >= newest.cleaning_mark || !self.is_rolled_back(other);
            if copy.is_usable() && is_clean && newest.voters.contains(&copy.replica) {
                replicas.push(record(copy.replica, other));
            }
        }
        let place = |broker| before.replicas.iter().position(|replica| replica.broker == broker);
        replicas.sort_by_key(|replica| place(replica.broker).unwrap_or(usize::MAX));
        let voters = Vec::from_iter(replicas.iter().map(|replica| replica.id));

        // The other copies stay until the leader has read its log, whose damage they may repair.
        let unused = self
            .copies(group)
            .filter(|(_, copy)| copy.last_index > 0 && !voters.contains(&copy.replica));
        let leaving =
            unused.map(|(broker, copy)| ReplicaRecord { id: copy.replica, broker, learner: true });

        // The others join as after any lost disk. Until then, the group is under-replicated.
        let joining_from = meta.last_id + 1;
        for former in &before.replicas {
            let broker = lost.get(&former.broker).copied().unwrap_or(former.broker);
            if replicas.iter().all(|replica| replica.broker != broker) {
                replicas.push(record(meta.take_id(), broker));
            }
        }

        let assignment = Assignment {
            replicas,
            leaving: leaving.collect(),
            founders: Vec::new(),
            epoch: before.epoch + 1,
            first_term: meta.first_term,
            joining_from,
            last_move: None,
            ..*before
        };
        meta.groups.insert(group, assignment);
        let is_complete = self.has_majority(group, before) && !self.may_all_be_snapshots();
        KeptGroup { broker, copy: newest, voters, is_complete }
    }
}
