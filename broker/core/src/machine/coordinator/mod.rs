//! State machine of a coordinator: the consumer groups of one shard, with their members and their
//! committed offsets, and its transactions. The leader decides, and its records state the result,
//! so applying a record checks nothing.
//!
//! | file | owns |
//! |---|---|
//! | `records.rs` | what the log and the checkpoints contain |
//! | `requests.rs` | requests of clients, their answers, and their limits |
//! | `leader.rs` | what only the leader knows; commits, retention and the size of the shard |
//! | `leader/owners.rs` | to which principal a member belongs |
//! | `leader/consumers.rs`, `leader/sessions.rs` | heartbeats of the consumer protocol |
//! | `shares.rs` | how namespaces divide the size of the shard |
//! | `deadlines.rs` | which groups are due at a tick |
//! | `eviction.rs` | why a member was removed, for the log |
//! | `classic.rs` | one group of Kafka's classic protocol: joins, rebalances and sessions |
//! | `consumer.rs` | one group of the consumer protocol, or a share group: epochs and targets |
//! | `assignors.rs` | how the partitions of such a group are divided |
//! | `consumer_protocol.rs` | the topics in a classic consumer's metadata and assignment |
//! | `pending.rs` | offsets that wait for the decision of a transaction |
//! | `loss.rs` | its records after an accepted loss of data |
//! | `transactions/` | the transactions that this coordinator decides |

mod assignors;
mod classic;
mod consumer;
pub mod consumer_protocol;
mod deadlines;
pub mod eviction;
pub mod leader;
mod loss;
mod pending;
pub mod records;
pub mod requests;
mod shares;
pub mod transactions;

#[cfg(test)]
mod tests;

use crate::entry::{Control, EntryContext, EntryKind};
use crate::features::{
    FeatureLevel, LEVEL_ASSIGNORS, LEVEL_KAFKA, LEVEL_SAFEGUARDS, LEVEL_TRANSACTIONS, UnknownRecord,
};
use crate::machine::StateMachine;
use crate::machine::channel::Taken;
use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::Entry;
use records::{Change, Group, GroupType, Offset, Record};
use shares::Shares;
use std::collections::BTreeMap;
use std::sync::Arc;
use transactions::{StoredTable, TransactionTable};

/// Replicated state of a coordinator. A clone shares the groups until they change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CoordinatorState {
    /// Groups by full name.
    groups: BTreeMap<String, Arc<Group>>,
    /// Sizes of the groups. Their sum is at least the size of the checkpoint.
    bytes: Shares,
    /// Steps that its groups have taken in the transactions of any coordinator.
    taken: Taken,
    /// The transactions that it decides.
    pub transactions: TransactionTable,
}

/// Encoding of [`CoordinatorState`].
#[derive(Clone, PartialEq, prost::Message)]
struct Stored {
    /// Encoded [`Group`]s.
    #[prost(bytes = "vec", repeated, tag = "1")]
    groups: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "2")]
    taken: Option<Taken>,
    #[prost(message, optional, tag = "3")]
    transactions: Option<StoredTable>,
}

/// The stored part of a [`CoordinatorState`], with which it shares groups and staged messages.
#[derive(Clone, Debug)]
pub(crate) struct CoordinatorSnapshot {
    groups: Vec<Arc<Group>>,
    taken: Option<Taken>,
    transactions: Option<StoredTable>,
}

impl CoordinatorSnapshot {
    pub(crate) fn encode(&self) -> Bytes {
        let stored = Stored {
            groups: self.groups.iter().map(|group| group.encode_to_vec()).collect(),
            taken: self.taken.clone(),
            transactions: self.transactions.clone(),
        };
        stored.encode_to_vec().into()
    }
}

impl CoordinatorState {
    pub(crate) fn snapshot(&self) -> CoordinatorSnapshot {
        CoordinatorSnapshot {
            groups: self.groups.values().cloned().collect(),
            taken: Some(self.taken.clone()).filter(|taken| *taken != Taken::default()),
            transactions: self.transactions.to_stored(),
        }
    }

    /// Returns the group with a full name.
    pub fn group(&self, name: &str) -> Option<&Arc<Group>> {
        self.groups.get(name)
    }

    /// Returns all groups, in the order of their names.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.groups.values()
    }

    fn change(&mut self, name: &str, change: &Change) {
        match change {
            Change::Members(membership) => {
                let before = std::mem::replace(&mut self.edit(name).membership, membership.clone());
                self.bytes.replace(name, before.encoded_len(), membership.encoded_len());
            }
            Change::Update(update) => {
                let (before, after) = self.edit(name).membership.update(update);
                self.bytes.replace(name, before, after);
            }
            Change::Commit(commit) => {
                let replaced = put(&mut self.edit(name).offsets, &commit.offsets);
                self.bytes.replace(name, replaced, records::bytes_of(&commit.offsets));
            }
            Change::Remove(removal) => {
                let mut keys: Vec<_> = removal.offsets.iter().map(Offset::key).collect();
                keys.sort_unstable();
                let is_removed = |offset: &mut Offset| keys.binary_search(&offset.key()).is_ok();
                let removed = self.edit(name).offsets.extract_if(.., is_removed);
                let freed: usize = removed.map(|offset| offset.bytes()).sum();
                self.bytes.replace(name, freed, 0);
            }
            Change::Step(taken) => self.take_step(name, taken),
            Change::Pend(pending) => self.add_pending(name, pending.producer, &pending.offsets),
            Change::Transaction(_) => unreachable!("it changes no group"),
            Change::Delete(()) => {
                let freed = self.groups.remove(name).map_or(0, |group| group.bytes());
                self.bytes.replace(name, freed, 0);
            }
        }
    }

    /// Returns a group for a change, and creates it if necessary.
    fn edit(&mut self, name: &str) -> &mut Group {
        if !self.groups.contains_key(name) {
            self.insert(Group { name: name.to_owned(), ..Default::default() });
        }
        Arc::make_mut(self.groups.get_mut(name).expect("just inserted"))
    }

    fn insert(&mut self, group: Group) {
        self.bytes.replace(&group.name, 0, group.bytes());
        self.groups.insert(group.name.clone(), Arc::new(group));
    }
}

/// Adds offsets to a sorted list; a later one of a partition wins. Returns the replaced bytes.
fn put(sorted: &mut Vec<Offset>, offsets: &[Offset]) -> usize {
    let mut added = BTreeMap::new();
    let mut bytes = 0;
    for offset in offsets {
        let replaced = match sorted.binary_search_by_key(&offset.key(), Offset::key) {
            Ok(at) => Some(std::mem::replace(&mut sorted[at], offset.clone())),
            Err(_) => added.insert(offset.key(), offset.clone()),
        };
        bytes += replaced.map_or(0, |offset| offset.bytes());
    }
    if !added.is_empty() {
        sorted.extend(added.into_values());
        sorted.sort_by_key(Offset::key);
    }
    bytes
}

impl StateMachine for CoordinatorState {
    type Answer = ();

    fn apply(&mut self, entry: &Entry, supported: FeatureLevel) -> Result<(), UnknownRecord> {
        let Some(context) = EntryContext::decode(&entry.context)? else { return Ok(()) };
        match context.kind {
            // A leader writes an empty record to learn that it still leads.
            EntryKind::Control => Control::read(&entry.data, supported).map(drop),
            EntryKind::Batch | EntryKind::Metadata => Err(UnknownRecord::Kind),
            EntryKind::Coordinator => {
                // Decoding from a slice copies, so the state keeps no frame of a peer in memory.
                let record = Record::decode(&entry.data[..])?;
                FeatureLevel::new(record.level).max(LEVEL_KAFKA).check(supported)?;
                match record.change.ok_or(UnknownRecord::Kind)? {
                    Change::Transaction(update) => {
                        self.transactions.apply(&record.group, &update, context.append_time_ms);
                    }
                    change => self.change(&record.group, &change),
                }
                Ok(())
            }
        }
    }

    fn level(&self) -> FeatureLevel {
        if self.transactions.has_authors() || self.groups().any(|g| g.membership.is_share()) {
            return LEVEL_SAFEGUARDS;
        }
        if self.transactions.is_used() || self.taken != Taken::default() {
            return LEVEL_TRANSACTIONS;
        }
        let assigns = |group: &Arc<Group>| group.membership.group_type() == GroupType::Consumer;
        if self.groups.values().any(assigns) { LEVEL_ASSIGNORS } else { LEVEL_KAFKA }
    }

    fn encode(&self) -> Bytes {
        self.snapshot().encode()
    }

    fn decode(state: &Bytes, _next_offset: u64) -> Result<Self, prost::DecodeError> {
        let Stored { groups, taken, transactions } = Stored::decode(&state[..])?;
        let mut decoded = Self {
            taken: taken.unwrap_or_default(),
            transactions: TransactionTable::from_stored(transactions.unwrap_or_default()),
            ..Self::default()
        };
        for group in groups {
            decoded.insert(Group::decode(&group[..])?);
        }
        Ok(decoded)
    }
}
