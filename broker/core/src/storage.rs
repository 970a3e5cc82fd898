//! Storage interface of the core, which `weir-store` implements over RocksDB and over memory.
//! Writes are grouped into rounds: one atomic batch over all groups, and at most one sync after it.

use crate::entry::{EntryContext, EntryKind};
use crate::features::Unsupported;
use crate::ids::{BrokerId, Incarnation, RaftGroupId, ReplicaId};
use crate::machine::MachineKind;
use crate::machine::coordinator::CoordinatorSnapshot;
use crate::machine::metadata::state::MetadataState;
use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry};
use std::sync::Arc;
use thiserror::Error;

/// A failed read or write.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum StoreError {
    /// The data that was read differs from the data that was written, by its checksum, continuity
    /// or encoding.
    #[error("group {group}: damaged at index {index}: {what}")]
    Damaged { group: RaftGroupId, index: u64, what: String },
    /// A replica's checkpoint or its index of offsets is damaged, so no other replica has a copy.
    #[error("group {group}: damaged: {what}")]
    Inconsistent { group: RaftGroupId, what: String },
    /// Retention removed the requested entries.
    #[error("group {group}: index {index} was removed by retention")]
    Compacted { group: RaftGroupId, index: u64 },
    /// The store found damage in its own files.
    #[error("damaged: {0}")]
    Corrupt(String),
    /// The write-ahead log lacks writes that were synced.
    #[error(
        "the data was synced up to write {synced}, but it ends at write {found}: \
         {} acknowledged records are lost",
        records.map_or("an unknown number of".to_owned(), |n| n.to_string())
    )]
    Lost { synced: u64, found: u64, records: Option<u64> },
    /// A newer version wrote data that this one does not support.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// The disk reported an error. After a failed write or sync the process must end.
    #[error("{0}")]
    Io(String),
}

impl StoreError {
    /// Returns true if synced data is missing or damaged. A retry does not help: the data must be
    /// restored from other brokers or from a copy.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Damaged { .. } | Self::Inconsistent { .. } | Self::Corrupt(_) | Self::Lost { .. }
        )
    }
}

/// Raft's hard state. It must be synced before messages that depend on it are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// Current term.
    pub term: u64,
    /// Replica voted for in that term, 0 for none.
    pub vote: u64,
    /// Highest index that is known to be committed. It may lag behind.
    pub commit: u64,
}

/// Applied state of a group at one index. The oldest checkpoint is also the truncation point of the
/// group's log. A follower that is too far behind receives it before the log that follows it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Checkpoint {
    /// Raft index. `state` includes all entries up to it.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// Term of that index.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Voters, or the incoming voters if the configuration is joint.
    #[prost(uint64, repeated, tag = "3")]
    pub voters: Vec<u64>,
    /// Learners.
    #[prost(uint64, repeated, tag = "4")]
    pub learners: Vec<u64>,
    /// Outgoing voters of a joint configuration.
    #[prost(uint64, repeated, tag = "5")]
    pub voters_outgoing: Vec<u64>,
    /// Learners after the joint configuration is left.
    #[prost(uint64, repeated, tag = "6")]
    pub learners_next: Vec<u64>,
    /// True if the joint configuration is left automatically.
    #[prost(bool, tag = "7")]
    pub auto_leave: bool,
    /// Next offset, which is the high watermark at this index.
    #[prost(uint64, tag = "8")]
    pub next_offset: u64,
    /// Size of all entries from the beginning of the group up to this index, in bytes.
    #[prost(uint64, tag = "9")]
    pub log_bytes: u64,
    /// Append time of the last entry, in ms since the epoch.
    #[prost(uint64, tag = "10")]
    pub append_time_ms: u64,
    /// State of the state machine, in its own encoding.
    #[prost(bytes = "bytes", tag = "11")]
    pub state: Bytes,
    /// Number of the state machine's kind, a `MachineKind`.
    #[prost(uint32, tag = "12")]
    pub kind: u32,
    /// Progress of compaction. It holds only for the replica that wrote the checkpoint.
    #[prost(message, optional, tag = "30")]
    pub cleaned: Option<Cleaned>,
    /// Id of the last cancellation of a move; 0 for none. A leader whose metadata lacks this id
    /// changes no members. Feature level 11.
    #[prost(uint64, tag = "80")]
    pub membership_fence: u64,
}

/// The result of a replica's last pass of compaction, whose writes are synced.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Cleaned {
    /// All records that are superseded by one before this offset are removed.
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    /// No entry before this index has a record at or after `offset`.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// Offset of the first remaining tombstone before `offset` that a later pass may remove.
    #[prost(uint64, optional, tag = "3")]
    pub first_tombstone: Option<u64>,
    /// Bytes by which the log is smaller than its checkpoints state, by the index of the checkpoint
    /// that ends each part of the log.
    #[prost(btree_map = "uint64, uint64", tag = "4")]
    pub removed_bytes: std::collections::BTreeMap<u64, u64>,
}

impl Checkpoint {
    /// Returns the membership at this index.
    pub fn conf_state(&self) -> ConfState {
        ConfState {
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            voters_outgoing: self.voters_outgoing.clone(),
            learners_next: self.learners_next.clone(),
            auto_leave: self.auto_leave,
            ..Default::default()
        }
    }

    /// Sets the membership.
    pub fn set_conf_state(&mut self, conf: &ConfState) {
        self.voters = conf.voters.clone();
        self.learners = conf.learners.clone();
        self.voters_outgoing = conf.voters_outgoing.clone();
        self.learners_next = conf.learners_next.clone();
        self.auto_leave = conf.auto_leave;
    }
}

/// A checkpoint whose state is not encoded yet. That state may have many MiB, so the core leaves
/// the encoding to the thread that writes.
#[derive(Clone, Debug)]
pub struct UnencodedCheckpoint {
    /// All fields but the state.
    pub(crate) header: Checkpoint,
    pub(crate) state: UnencodedState,
}

#[derive(Clone, Debug)]
pub(crate) enum UnencodedState {
    Metadata(Arc<MetadataState>),
    Coordinator(CoordinatorSnapshot),
}

impl UnencodedCheckpoint {
    /// The checkpoint as it is stored.
    pub fn encode(&self) -> Checkpoint {
        let state = match &self.state {
            UnencodedState::Metadata(state) => state.encode_to_vec().into(),
            UnencodedState::Coordinator(state) => state.encode(),
        };
        Checkpoint { state, ..self.header.clone() }
    }
}

/// One change to the store. A round is a list of changes, which are applied atomically and in
/// order.
#[derive(Clone, Debug)]
pub enum WriteOp {
    /// Creates a replica. Without a checkpoint, it waits for one from its leader.
    Create { group: RaftGroupId, replica: ReplicaId, checkpoint: Option<Checkpoint> },
    /// Appends entries. If `replace_from` (index, offset) is set, all entries from there on are
    /// removed first.
    Append { group: RaftGroupId, entries: Vec<Entry>, replace_from: Option<(u64, u64)> },
    /// Replaces the data of entries that the log contains. Their terms and contexts are unchanged.
    Rewrite { group: RaftGroupId, entries: Vec<Entry> },
    /// Replaces the hard state.
    SetHardState { group: RaftGroupId, hard: HardState },
    /// Adds a checkpoint.
    PutCheckpoint { group: RaftGroupId, checkpoint: Checkpoint },
    /// Adds a checkpoint that the store encodes. Its round is synced, and so never written inline.
    PutUnencoded { group: RaftGroupId, checkpoint: Box<UnencodedCheckpoint> },
    /// Removes one checkpoint, so that fewer are kept.
    DropCheckpoint { group: RaftGroupId, index: u64 },
    /// Removes entries up to and including `index`, the offset index below `offset`, and older
    /// checkpoints.
    Truncate { group: RaftGroupId, index: u64, offset: u64 },
    /// Replaces log and checkpoints by one checkpoint from the leader.
    Install { group: RaftGroupId, checkpoint: Checkpoint },
    /// Marks the replica as damaged. It never takes part again.
    Quarantine { group: RaftGroupId, replica: ReplicaId },
    /// Removes all data of the group except the id of this replica, so that it is never created
    /// again.
    Destroy { group: RaftGroupId, replica: ReplicaId },
    /// Stores the newest incarnation of a broker, which may be this one. A newer stored one stays,
    /// because the rounds of different writers have no order.
    Incarnation { broker: BrokerId, incarnation: Incarnation },
}

impl WriteOp {
    /// The group that it changes.
    pub fn group(&self) -> Option<RaftGroupId> {
        match self {
            Self::Create { group, .. }
            | Self::Append { group, .. }
            | Self::Rewrite { group, .. }
            | Self::SetHardState { group, .. }
            | Self::PutCheckpoint { group, .. }
            | Self::PutUnencoded { group, .. }
            | Self::DropCheckpoint { group, .. }
            | Self::Truncate { group, .. }
            | Self::Install { group, .. }
            | Self::Quarantine { group, .. }
            | Self::Destroy { group, .. } => Some(*group),
            Self::Incarnation { .. } => None,
        }
    }
}

/// Data of one group that a store contains at start.
#[derive(Clone, Debug)]
pub struct StoredGroup {
    /// The group.
    pub group: RaftGroupId,
    /// Id of the replica on this broker.
    pub replica: ReplicaId,
    /// True if the replica is known to be damaged.
    pub quarantined: bool,
    /// True if the replica was removed by a recorded decision. Only its id is left.
    pub destroyed: bool,
    /// Hard state, or the default if the replica never had one.
    pub hard: HardState,
    /// Checkpoints, oldest first. Empty if the replica waits for its first one.
    pub checkpoints: Vec<Checkpoint>,
    /// Index of the last entry, or of the newest checkpoint if no entry follows it.
    pub last_index: u64,
}

impl StoredGroup {
    /// Drops the states of a partition's checkpoints between the oldest and the newest one. A replica
    /// reads each from the store when it becomes the oldest.
    pub fn drop_unused_states(&mut self) {
        if let [_, middle @ .., newest] = &mut self.checkpoints[..]
            && MachineKind::read(newest.kind, self.group) == Ok(MachineKind::Partition)
        {
            middle.iter_mut().for_each(|checkpoint| checkpoint.state = Bytes::new());
        }
    }
}

/// The end of a batch and its largest record timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchTime {
    /// One past its last offset.
    pub end_offset: u64,
    /// Largest record timestamp that the batch declares, ms since the epoch.
    pub max_timestamp_ms: i64,
}

impl BatchTime {
    /// The end and the timestamp of an entry's batch; `None` for any other kind of entry.
    pub fn of(entry: &Entry) -> Option<Self> {
        let context = EntryContext::of(entry).filter(|c| c.kind == EntryKind::Batch)?;
        let max_timestamp_ms = crate::batch::max_timestamp_ms(&entry.data);
        Some(Self { end_offset: context.end_offset(), max_timestamp_ms })
    }
}

/// What identifies the entry at an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// Its term.
    pub term: u64,
    /// CRC-32C of its data.
    pub checksum: u32,
}

impl Fingerprint {
    /// The fingerprint of an entry that has its data.
    pub fn of(entry: &Entry) -> Self {
        Self { term: entry.term, checksum: crc32c::crc32c(&entry.data) }
    }
}

/// Durable storage of many groups. Several threads may write and sync at one time, if the rounds of
/// each group are written one after the other.
pub trait Store: Send + Sync + 'static {
    /// Returns all groups.
    fn load(&self) -> Result<Vec<StoredGroup>, StoreError>;
    /// As [`Self::load`], but may leave out the states that [`StoredGroup::drop_unused_states`]
    /// drops, so that they are never in memory together.
    fn load_for_start(&self) -> Result<Vec<StoredGroup>, StoreError> {
        self.load()
    }
    /// Returns the stored incarnations, see [`WriteOp::Incarnation`].
    fn incarnations(&self) -> Result<Vec<(BrokerId, Incarnation)>, StoreError>;
    /// Returns the entries `low..high`, in order, without gaps, and with verified checksums. It
    /// stops at `bytes_max` or up to one entry earlier, but returns at least one entry.
    fn entries(
        &self,
        group: RaftGroupId,
        low: u64,
        high: u64,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, StoreError>;
    /// Returns the fingerprint of an entry, if possible also when its data is damaged.
    fn fingerprint(&self, group: RaftGroupId, index: u64) -> Result<Fingerprint, StoreError> {
        Ok(Fingerprint::of(&self.entries(group, index, index + 1, 0)?[0]))
    }
    /// Returns the index of the first entry that contains an offset at or above `offset`.
    fn locate_offset(&self, group: RaftGroupId, offset: u64) -> Result<Option<u64>, StoreError>;
    /// Returns the index of the first entry that may contain a record appended at or after
    /// `time_ms`.
    fn locate_time(&self, group: RaftGroupId, time_ms: u64) -> Result<Option<u64>, StoreError>;
    /// Returns the offset of the first record of that entry, where reading from `time_ms` starts.
    fn offset_at(&self, group: RaftGroupId, time_ms: u64) -> Result<Option<u64>, StoreError> {
        let Some(index) = self.locate_time(group, time_ms)? else { return Ok(None) };
        let entry = self.entries(group, index, index + 1, 0)?;
        Ok(entry.first().and_then(EntryContext::of).map(|c| c.base_offset))
    }
    /// Returns up to `count` batches in order, from the one that contains `offset`, without reading
    /// their records.
    fn batch_times(
        &self,
        group: RaftGroupId,
        offset: u64,
        count: usize,
    ) -> Result<Vec<BatchTime>, StoreError>;
    /// Returns a checkpoint by index.
    fn checkpoint(&self, group: RaftGroupId, index: u64) -> Result<Option<Checkpoint>, StoreError>;
    /// Applies a round atomically. It can be read immediately, and is durable after [`Self::sync`].
    fn write(&self, ops: &[WriteOp]) -> Result<(), StoreError>;
    /// Does the same as [`Self::write`], for a caller that waits for the next sync anyway. The store
    /// may sync a part of the round first, if that is faster in the end.
    fn write_for_sync(&self, ops: &[WriteOp]) -> Result<(), StoreError> {
        self.write(ops)
    }
    /// Does the same as [`Self::write`], unless that would have to wait for background work. Then
    /// it writes nothing and returns false.
    fn try_write(&self, ops: &[WriteOp]) -> Result<bool, StoreError> {
        self.write(ops).map(|()| true)
    }
    /// Makes the writes of all threads durable that have returned before this call.
    fn sync(&self) -> Result<(), StoreError>;
}
