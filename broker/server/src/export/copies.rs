//! The replicas in the folders of stopped brokers: the newest copy of each group, its entries, and
//! the state to which they lead.

use super::log::{BatchError, Log, Partition, Source};
use crate::stopped::StoppedFolder;
use crate::{data_dir, output};
use anyhow::{Context as _, bail, ensure};
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use weir_backup_file::SharedObserver;
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::eraftpb::Entry;
use weir_core::features::{LEVEL_MAX, UnknownRecord};
use weir_core::ids::RaftGroupId;
use weir_core::machine::Machine;
use weir_core::recovery::position::LogPosition;
use weir_core::replica::tail::LogBatch;
use weir_core::storage::{Store as _, StoreError, StoredGroup};
use weir_store::rocks::RocksStore;
use weir_store::synced;

/// Entries are read in pieces of this size.
const PIECE_BYTES: u64 = 4 << 20;

/// One replica of a group.
struct Copy {
    /// Position of its folder among all.
    folder: usize,
    stored: StoredGroup,
    position: LogPosition,
}

impl Copy {
    /// Index up to which it knows its entries to be committed.
    fn commit(&self) -> u64 {
        let newest = self.stored.checkpoints.last().map_or(0, |checkpoint| checkpoint.index);
        newest.max(self.stored.hard.commit)
    }
}

/// The copies of each Raft group in the folders of stopped brokers.
pub(super) struct Copies {
    folders: Vec<(RocksStore, StoppedFolder)>,
    /// The copies of each group, the newest first.
    groups: BTreeMap<RaftGroupId, Vec<Copy>>,
    notes: SharedObserver,
}

impl Copies {
    /// Opens folders, which must be those of one cluster.
    pub(super) fn open(folders: &[PathBuf], notes: SharedObserver) -> anyhow::Result<Self> {
        let mut copies = Self { folders: Vec::new(), groups: BTreeMap::new(), notes };
        for data in folders {
            let folder = StoppedFolder::open(data)?;
            let this = data.display();
            for (_, earlier) in data_dir::renamed_stores(data) {
                if !folders.contains(&earlier) {
                    let earlier = earlier.display();
                    output::note(format_args!(
                        "the earlier store {earlier} is not read; name it, too, if records are missing"
                    ));
                }
            }

            let unreadable = || format!("cannot read {this}; see `weir-broker verify {this}`");
            let store = RocksStore::open_for_reading(&folder.database).with_context(unreadable)?;
            if let Some(loss) = synced::read(&folder.database).and_then(|at| store.lost_since(at)) {
                copies.notes.note(format!("{this}: {loss}"));
            }

            let groups = store.load().with_context(unreadable)?;
            if groups.is_empty() {
                continue; // its broker has not joined a cluster yet
            }
            ensure!(
                copies.folders.iter().all(|(_, other)| other.cluster_id == folder.cluster_id),
                "{this} and the folders before it belong to different clusters; export each by itself"
            );
            copies.add(groups, &store);
            copies.folders.push((store, folder));
        }

        for of_group in copies.groups.values_mut() {
            of_group.sort_by_key(|copy| Reverse(copy.position));
        }
        Ok(copies)
    }

    fn add(&mut self, groups: Vec<StoredGroup>, store: &RocksStore) {
        let has_log = |stored: &StoredGroup| !stored.destroyed && !stored.checkpoints.is_empty();
        for stored in groups.into_iter().filter(has_log) {
            let position = LogPosition::of(&stored, store);
            let copy = Copy { folder: self.folders.len(), stored, position };
            self.groups.entry(copy.stored.group).or_default().push(copy);
        }
    }

    /// Returns the size of all files, which exceeds that of the newest copies.
    pub(super) fn file_bytes(&self) -> u64 {
        self.folders.iter().map(|(_, folder)| data_dir::store_bytes(&folder.database)).sum()
    }

    fn store_of(&self, copy: &Copy) -> &RocksStore {
        &self.folders[copy.folder].0
    }

    /// Returns true if two copies have different histories, as after an accepted loss.
    fn contradicts(&self, older: &Copy, newest: &Copy) -> bool {
        let index = older.commit();
        let term = |copy: &Copy| {
            Some(self.store_of(copy).fingerprint(copy.stored.group, index).ok()?.term)
        };
        index > newest.stored.last_index
            || term(older).zip(term(newest)).is_some_and(|(one, other)| one != other)
    }

    /// Returns the state at the end of a group's newest copy, or `None` if no folder has one. The
    /// last entries count although they may not be committed, because a follower learns that late.
    pub(super) fn replay(&self, group: RaftGroupId, name: &str) -> anyhow::Result<Option<Machine>> {
        let Some([newest, others @ ..]) = self.groups.get(&group).map(Vec::as_slice) else {
            return Ok(None);
        };
        for other in others.iter().filter(|other| self.contradicts(other, newest)) {
            let store = self.folders[other.folder].1.database.display();
            self.notes.note(format!("{name}: {store} has committed entries that the newest copy lacks; export its broker by itself, too"));
        }

        let checkpoint = newest.stored.checkpoints.last();
        let unreadable = || format!("cannot read {name}");
        let mut machine = Machine::decode(group, checkpoint, LEVEL_MAX).with_context(unreadable)?;

        for entry in self.entries(group, checkpoint.map_or(1, |c| c.index + 1)) {
            let entry = match entry {
                Ok(entry) => entry,
                // The copy of a partition names its gaps.
                Err(_) if machine.partition().is_some() => continue,
                // A later entry may depend on this one.
                Err(error) => {
                    self.notes
                        .note(format!("{name}: the changes from here on are missing: {error}"));
                    break;
                }
            };

            let batch = EntryContext::of(&entry).filter(|context| context.kind == EntryKind::Batch);
            if let (Machine::Partition(state), Some(batch)) = (&mut machine, batch) {
                state.next_offset = batch.base_offset;
            }
            match machine.apply(&entry, LEVEL_MAX) {
                Ok(_) => {}
                Err(reason @ UnknownRecord::Malformed(_)) => bail!("{}: {reason}", unreadable()),
                Err(reason) => bail!("{}: {reason}; use a later weir-broker", unreadable()),
            }
        }
        Ok(Some(machine))
    }

    /// Returns the entries of a partition from the one that has `offset`, or from an earlier one.
    fn entries_from_offset(&self, group: RaftGroupId, offset: u64) -> Entries<'_> {
        let newest = self.groups.get(&group).and_then(|copies| copies.first());
        let first = newest.and_then(|copy| {
            // A damaged checkpoint is not loaded, but the entries after it may be whole.
            let located = self.store_of(copy).locate_offset(group, offset).ok().flatten();
            let oldest = copy.stored.checkpoints.first().map(|checkpoint| checkpoint.index + 1);
            located.into_iter().chain(oldest).min()
        });
        self.entries(group, first.unwrap_or(1))
    }

    fn entries(&self, group: RaftGroupId, first: u64) -> Entries<'_> {
        let copies = self.groups.get(&group).map_or(&[][..], Vec::as_slice);
        Entries { all: self, copies, next: first, read: VecDeque::new(), singly_up_to: 0 }
    }
}

impl Source for Copies {
    fn partition<'a>(
        &'a self,
        log: &'a Log<'a>,
    ) -> BoxFuture<'a, anyhow::Result<Option<Partition<'a>>>> {
        Box::pin(async move {
            let Some(Machine::Partition(state)) = self.replay(log.group(), &log.name)? else {
                self.notes.note(format!("{}: missing, because no folder has a replica", log.name));
                return Ok(None);
            };

            let entries = self.entries_from_offset(log.group(), state.cut.offset);
            let batches = entries.filter_map(|entry| {
                entry.map(|entry| LogBatch::of(&entry)).map_err(BatchError::Skipped).transpose()
            });
            Ok(Some(Partition { state, batches: stream::iter(batches).boxed() }))
        })
    }
}

fn one_entry(store: &RocksStore, group: RaftGroupId, index: u64) -> Result<Entry, StoreError> {
    Ok(store.entries(group, index, index + 1, 0)?.remove(0))
}

/// The entries of a group's newest copy. One that cannot be read is taken from another copy that
/// has the same one, and is an error otherwise.
struct Entries<'a> {
    all: &'a Copies,
    copies: &'a [Copy],
    /// Index of the entry after those in `read`.
    next: u64,
    read: VecDeque<Entry>,
    /// A piece with this entry has failed, so those up to it are read one at a time.
    singly_up_to: u64,
}

impl Iterator for Entries<'_> {
    type Item = Result<Entry, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let (newest, others) = self.copies.split_first()?;
        let StoredGroup { group, last_index, .. } = newest.stored;
        let store = self.all.store_of(newest);

        if self.read.is_empty() && (self.singly_up_to + 1..=last_index).contains(&self.next) {
            match store.entries(group, self.next, last_index + 1, PIECE_BYTES) {
                Ok(piece) => {
                    self.next += piece.len() as u64;
                    self.read = piece.into();
                }
                Err(StoreError::Damaged { index, .. }) => self.singly_up_to = index,
                Err(_) => self.singly_up_to = self.next,
            }
        }
        if !self.read.is_empty() || self.next > last_index {
            return self.read.pop_front().map(Ok);
        }

        let index = self.next;
        self.next += 1;
        Some(one_entry(store, group, index).or_else(|error| {
            let term = store.fingerprint(group, index).ok().map(|row| row.term);
            let read = |copy: &Copy| {
                let entry = one_entry(self.all.store_of(copy), group, index).ok()?;
                let is_same = match term {
                    Some(term) => term == entry.term,
                    None => {
                        copy.position.last_term == newest.position.last_term
                            || index <= copy.commit()
                    }
                };
                is_same.then_some(entry)
            };
            others.iter().find_map(read).ok_or(error)
        }))
    }
}
