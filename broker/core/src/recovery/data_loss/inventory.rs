//! What the store of a broker holds while its node is not open.

use super::history::History;
use crate::effects::Effects;
use crate::hash::mix;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::limits::Limits;
use crate::machine::Machine;
use crate::machine::channel::Step;
use crate::machine::metadata::state::MetadataState;
use crate::recovery::position::LogPosition;
use crate::replica::Replica;
use crate::storage::{Store, StoreError, StoredGroup};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A stored replica, with the state after its last entry.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ReplicaCopy {
    /// Id of the replica.
    #[prost(uint64, tag = "1")]
    pub replica: u64,
    /// Term of its last entry that can be read.
    #[prost(uint64, tag = "2")]
    pub last_term: u64,
    /// Index of its last entry; 0 if it waits for its first checkpoint.
    #[prost(uint64, tag = "3")]
    pub last_index: u64,
    /// Whether it cannot be opened. The following fields are empty then.
    #[prost(bool, tag = "4")]
    pub is_damaged: bool,
    /// The replicas that vote.
    #[prost(uint64, repeated, tag = "5")]
    pub voters: Vec<u64>,
    /// Offset after its last record.
    #[prost(uint64, tag = "6")]
    pub end_offset: u64,
    /// Append time of its last entry, ms since the epoch.
    #[prost(uint64, tag = "7")]
    pub append_time_ms: u64,
    /// Number of the seeks of each subscription.
    #[prost(btree_map = "uint64, uint64", tag = "8")]
    pub seeks: BTreeMap<u64, u64>,
    /// Grows whenever the log records that all replicas have removed some records.
    #[prost(uint64, tag = "9")]
    pub cleaning_mark: u64,
    /// For a coordinator, the unconfirmed steps that commit transactions of Kafka's producers.
    #[prost(message, repeated, tag = "10")]
    pub commits: Vec<Step>,
}

impl ReplicaCopy {
    pub(super) fn position(&self) -> LogPosition {
        LogPosition { last_term: self.last_term, last_index: self.last_index }
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.is_damaged && self.last_index > 0
    }
}

/// The contents of one store.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Inventory {
    /// Id of its broker; 0 for an empty disk.
    #[prost(uint64, tag = "1")]
    pub broker: u64,
    /// The newest incarnation that it knows of each broker, including its own.
    #[prost(btree_map = "uint64, uint64", tag = "2")]
    pub incarnations: BTreeMap<u64, u64>,
    /// Its replicas by group.
    #[prost(btree_map = "uint64, message", tag = "3")]
    pub copies: BTreeMap<u64, ReplicaCopy>,
    /// Number of the accepted losses in its metadata.
    #[prost(uint64, tag = "4")]
    pub losses: u64,
    /// Highest term of its replicas.
    #[prost(uint64, tag = "5")]
    pub term: u64,
    /// Highest number of a transaction's step in its replicas.
    #[prost(uint64, tag = "6")]
    pub last_step: u64,
    /// Whether the broker's node is open. Its replicas are not listed then.
    #[prost(bool, tag = "7")]
    pub is_running: bool,
    /// The [`History`] of its metadata.
    #[prost(uint64, repeated, tag = "8")]
    pub history: Vec<u64>,
}

impl Inventory {
    /// Describes a broker whose node is open.
    pub fn of_running(broker: BrokerId, store: &dyn Store) -> Result<Self, StoreError> {
        let known = store.incarnations()?.into_iter();
        let incarnations = known.map(|(broker, incarnation)| (broker.0, incarnation.0)).collect();
        Ok(Self { broker: broker.0, incarnations, is_running: true, ..Self::default() })
    }

    /// Reads a store. Also returns its metadata, which is empty unless its copy is usable.
    pub fn read(
        broker: BrokerId,
        store: &Arc<dyn Store>,
    ) -> Result<(Self, MetadataState), StoreError> {
        let mut inventory = Self { is_running: false, ..Self::of_running(broker, &**store)? };
        let mut meta = MetadataState::default();

        for stored in store.load_for_start()?.into_iter().filter(|stored| !stored.destroyed) {
            let mut copy = ReplicaCopy {
                replica: stored.replica.0,
                last_term: LogPosition::of(&stored, &**store).last_term,
                last_index: stored.last_index,
                ..Default::default()
            };
            match replay(&stored, store) {
                Ok(replica) => {
                    inventory.add_state(&mut copy, &replica);
                    if let Some(state) = replica.machine().metadata() {
                        meta = MetadataState::clone(state);
                    }
                }
                Err(error) if error.is_damage() => copy.is_damaged = true,
                Err(error) => return Err(error),
            }
            inventory.term = inventory.term.max(stored.hard.term).max(copy.last_term);
            inventory.copies.insert(stored.group.0, copy);
        }
        Ok((inventory, meta))
    }

    fn add_state(&mut self, copy: &mut ReplicaCopy, replica: &Replica) {
        copy.voters = [&replica.conf().voters[..], &replica.conf().voters_outgoing].concat();
        copy.append_time_ms = replica.applied_time_ms();

        match replica.machine() {
            Machine::Metadata(state) => {
                self.losses = state.losses.len() as u64;
                self.history = History::of(state).0;
            }
            Machine::Partition(state) => {
                copy.end_offset = state.next_offset;
                copy.seeks =
                    state.cursors.iter().map(|(id, cursor)| (id, cursor.seeks())).collect();
                copy.cleaning_mark = state.compaction.tombstones.next_offset + state.emptied_offset;
                self.last_step = self.last_step.max(state.transactions.taken.highest());
            }
            Machine::Coordinator(state) => {
                copy.commits = state.transactions.unconfirmed_commits();
                self.last_step = self.last_step.max(state.highest_step());
            }
        }
    }

    /// Incarnation of the broker's own data.
    pub(super) fn incarnation(&self) -> u64 {
        self.incarnations.get(&self.broker).copied().unwrap_or(0)
    }

    /// Orders brokers by the age of their metadata. No two of them are equal.
    pub(super) fn metadata_rank(&self) -> Option<(u64, LogPosition, u64)> {
        let copy = self.copies.get(&METADATA_GROUP.0).filter(|copy| copy.is_usable())?;
        Some((self.losses, copy.position(), self.broker))
    }

    /// Changes once the broker has taken part in its cluster again, or has carried out a plan.
    pub(super) fn fingerprint(&self) -> u64 {
        let copies = self.copies.values();
        let numbers = copies.flat_map(|copy| [copy.replica, copy.last_term, copy.last_index]);
        numbers.fold(mix(self.incarnation()), |hash, number| mix(hash ^ number))
    }
}

/// Applies all entries of a replica, and writes nothing. The last ones count although they may not
/// be committed, because a follower learns that late.
pub(super) fn replay(stored: &StoredGroup, store: &Arc<dyn Store>) -> Result<Replica, StoreError> {
    let damaged = |index, what: &str| StoreError::Damaged {
        group: stored.group,
        index,
        what: what.to_owned(),
    };
    if stored.quarantined {
        return Err(damaged(0, "quarantined before"));
    }

    let mut committed = stored.clone();
    committed.hard.commit = stored.hard.commit.max(stored.last_index);
    let mut replica = Replica::open(&committed, store.clone(), &Limits::default())?;
    replica.process_ready(&mut Vec::new(), &mut Vec::new(), &mut Effects::default())?;

    if replica.applied() < stored.last_index {
        return Err(damaged(replica.applied() + 1, "the entry cannot be applied"));
    }
    Ok(replica)
}
