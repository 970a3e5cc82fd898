//! What a Raft entry of a partition carries. The record batch is the entry's `data`, untouched;
//! the leader adds an [`EntryContext`] as the entry's `context`, so that no batch is ever copied.
//!
//! EntryContext of a data entry, big-endian, 21 bytes:
//!
//! | bytes | field |
//! |---|---|
//! | 0 | kind: 1 batch, 2 control, 3 metadata command, 4 record of a coordinator |
//! | 1..9 | base offset |
//! | 9..13 | record count |
//! | 13..21 | append time, ms since the epoch by the leader's clock |

use crate::archive::segments::{Archived, LocalCut};
use crate::features::{
    FeatureLevel, LEVEL_ADMINISTRATION, LEVEL_ARCHIVE, LEVEL_BASE, LEVEL_KAFKA, LEVEL_REACH,
    LEVEL_RESTORE, LEVEL_SAFEGUARDS, LEVEL_TRANSACTIONS, UnknownRecord,
};
use crate::machine::channel::{ReusedStamps, Settled, TakenStep};
use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType};

/// Bytes of the context.
pub const CONTEXT_BYTES: usize = 21;
/// Estimated size of an entry without its context and data.
const ENTRY_FIELDS_BYTES: usize = 32;

/// What kind of payload an entry has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum EntryKind {
    /// A record batch.
    Batch = 1,
    /// A [`Control`] record.
    Control = 2,
    /// A command to the metadata group.
    Metadata = 3,
    /// A change of a consumer group.
    Coordinator = 4,
}

/// The decoded context of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryContext {
    /// What the payload is.
    pub kind: EntryKind,
    /// Offset of the first record (for control entries: the next offset at that point).
    pub base_offset: u64,
    /// Offsets of the payload: its records before any compaction, or those that a control entry
    /// skips.
    pub count: u32,
    /// When the leader appended it, ms since the epoch.
    pub append_time_ms: u64,
}

impl EntryContext {
    /// Encodes as documented above.
    pub fn encode(&self) -> Bytes {
        let mut out = [0u8; CONTEXT_BYTES];
        out[0] = self.kind as u8;
        out[1..9].copy_from_slice(&self.base_offset.to_be_bytes());
        out[9..13].copy_from_slice(&self.count.to_be_bytes());
        out[13..21].copy_from_slice(&self.append_time_ms.to_be_bytes());
        Bytes::copy_from_slice(&out)
    }

    /// Decodes; `None` for an entry without payload (a new leader's first entry).
    ///
    /// # Errors
    /// [`UnknownRecord`] for the context of a newer version, and for a malformed one.
    #[inline]
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, UnknownRecord> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let malformed = || UnknownRecord::Malformed("its context is not one".to_owned());
        let bytes: &[u8; CONTEXT_BYTES] = bytes.try_into().map_err(|_| malformed())?;
        let context = Self {
            kind: EntryKind::try_from(i32::from(bytes[0])).map_err(|_| UnknownRecord::Kind)?,
            base_offset: u64::from_be_bytes(bytes[1..9].try_into().expect("8 bytes")),
            count: u32::from_be_bytes(bytes[9..13].try_into().expect("4 bytes")),
            append_time_ms: u64::from_be_bytes(bytes[13..21].try_into().expect("8 bytes")),
        };
        // no record has an offset beyond the largest number
        let end = context.base_offset.checked_add(u64::from(context.count));
        end.map(|_| Some(context)).ok_or_else(malformed)
    }

    /// The context of a normal entry with a payload that this version knows.
    pub fn of(entry: &Entry) -> Option<Self> {
        (entry.get_entry_type() == EntryType::EntryNormal)
            .then(|| Self::decode(&entry.context).ok().flatten())
            .flatten()
    }

    /// One past the last offset of the payload.
    pub fn end_offset(&self) -> u64 {
        self.base_offset + u64::from(self.count)
    }
}

/// Where retention cuts a partition's log. The leader decides it, for all replicas alike.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Cut {
    /// Entries up to and including this index may be removed. Each replica removes them up to a
    /// checkpoint of its own.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// Offset of the first record that is kept: the start of the log, on every replica.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
}

/// An offset that moves in two steps: it is announced, and takes effect after a delay.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct DelayedLimit {
    /// The offset in force.
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    /// The offset that was announced last.
    #[prost(uint64, tag = "2")]
    pub next_offset: u64,
    /// Time of that announcement, ms since the epoch.
    #[prost(uint64, tag = "3")]
    pub since_ms: u64,
}

/// The limits of a partition's compaction. The leader decides them, for all replicas alike.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CompactionLimits {
    /// A record before this limit supersedes the earlier records of its key.
    #[prost(message, required, tag = "1")]
    pub records: DelayedLimit,
    /// A tombstone before this limit may be removed. No replica has the records that it deletes.
    #[prost(message, required, tag = "2")]
    pub tombstones: DelayedLimit,
}

/// A half-open range of offsets, `start..end`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct OffsetRange {
    /// First offset.
    #[prost(uint64, tag = "1")]
    pub start: u64,
    /// One past the last.
    #[prost(uint64, tag = "2")]
    pub end: u64,
}

impl OffsetRange {
    /// The range of a single offset.
    pub fn one(offset: u64) -> Self {
        Self { start: offset, end: offset + 1 }
    }

    /// Adds this range to `ranges`; joins it with the last one if they are adjacent.
    pub fn push_to(self, ranges: &mut Vec<Self>) {
        match ranges.last_mut().filter(|last| last.end == self.start) {
            Some(last) => last.end = self.end,
            None => ranges.push(self),
        }
    }
}

/// Failed deliveries of one message.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Failed {
    /// Offset of the message.
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    /// Number of failed deliveries.
    #[prost(uint32, tag = "2")]
    pub deliveries: u32,
}

/// A message that a consumer has rejected, and that is not a dead letter yet.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Rejected {
    /// Offset of the message.
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    /// Text of the consumer.
    #[prost(string, tag = "2")]
    pub reason: String,
}

/// The limit that has removed a message from its subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Removal {
    /// None any more: the limits have changed before the message was moved.
    Revoked = 0,
    /// Its lifetime.
    Expired = 1,
    /// The quota of the backlog.
    Overflowed = 2,
}

/// A message that a limit has removed, and that is not a dead letter yet.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Removed {
    /// Offset of the message.
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    /// The limit.
    #[prost(enumeration = "Removal", tag = "2")]
    pub removal: i32,
}

/// Numbers of messages that the limits of a subscription have removed from it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Losses {
    /// Messages whose lifetime was over.
    #[prost(uint64, tag = "1")]
    pub expired: u64,
    /// Oldest messages of a full backlog.
    #[prost(uint64, tag = "2")]
    pub overflowed: u64,
}

/// The messages of a queue that consumers may have received.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeliveredMark {
    /// All that were appended up to this term.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Further ones.
    #[prost(message, repeated, tag = "2")]
    pub offsets: Vec<OffsetRange>,
}

/// Messages that a scheduler is about to publish to another partition. The plan is written first.
/// After a failover the same messages are published again under the same producer and sequence, and
/// the other partition recognizes those that it already has.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PublishIntent {
    /// Id of the producer.
    #[prost(uint64, tag = "1")]
    pub producer: u64,
    /// Sequence of the first message.
    #[prost(int32, tag = "2")]
    pub sequence: i32,
    /// Offsets of the messages in this partition, in the order of publishing.
    #[prost(uint64, repeated, tag = "3")]
    pub offsets: Vec<u64>,
    /// Whether the messages are appended to this partition again instead of being published.
    #[prost(bool, tag = "4")]
    pub renews: bool,
}

/// A change of one subscription's cursor, as part of a [`Control`] record.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CursorUpdate {
    /// The subscription.
    #[prost(uint64, tag = "1")]
    pub subscription: u64,
    /// Moves the cursor to this offset and forgets all acknowledgements: a seek, or the start
    /// position.
    #[prost(uint64, optional, tag = "2")]
    pub seek: Option<u64>,
    /// Acknowledged offsets.
    #[prost(message, repeated, tag = "3")]
    pub acked: Vec<OffsetRange>,
    /// Removes the cursor of a deleted subscription.
    #[prost(bool, tag = "4")]
    pub delete: bool,
    /// Failed deliveries of unacknowledged messages.
    #[prost(message, repeated, tag = "5")]
    pub failed: Vec<Failed>,
    /// Replaces the scheduler's plan.
    #[prost(message, optional, tag = "6")]
    pub plan: Option<PublishIntent>,
    /// Creates the cursor as a copy of this subscription's, if that exists. An existing cursor is
    /// not changed. 0 for none.
    #[prost(uint64, tag = "7")]
    pub snapshot_of: u64,
    /// Replaces the cursor by a copy of this subscription's, if that exists. 0 for none.
    #[prost(uint64, tag = "8")]
    pub return_to: u64,
    /// Rejected messages; feature level 4.
    #[prost(message, repeated, tag = "9")]
    pub rejected: Vec<Rejected>,
    /// New totals of the losses; feature level 4.
    #[prost(message, optional, tag = "10")]
    pub losses: Option<Losses>,
    /// Expired and overflowed messages that will be dead letters; feature level 11.
    #[prost(message, repeated, tag = "11")]
    pub removed: Vec<Removed>,
    /// Replaces what a queue may have delivered; feature level 11.
    #[prost(message, optional, tag = "12")]
    pub delivered: Option<DeliveredMark>,
    /// Hash of the name of a queue's single active or exclusive consumer, or 0 if it has none;
    /// feature level 11.
    #[prost(fixed64, optional, tag = "13")]
    pub active_consumer: Option<u64>,
}

impl CursorUpdate {
    /// The patterns name all fields, so that a new one does not compile until it has a level.
    fn required_level(&self) -> FeatureLevel {
        let Self {
            subscription: _,
            seek: _,
            acked: _,
            delete: _,
            failed,
            plan: None | Some(PublishIntent { producer: _, sequence: _, offsets: _, renews: _ }),
            snapshot_of: _,
            return_to: _,
            rejected,
            losses,
            removed,
            delivered,
            active_consumer,
        } = self;
        let failed = failed.iter().map(|Failed { offset: _, deliveries: _ }| LEVEL_BASE);
        let rejected = rejected.iter().map(|Rejected { offset: _, reason: _ }| LEVEL_REACH);
        let losses = losses.map(|Losses { expired: _, overflowed: _ }| LEVEL_REACH);
        let removed = removed.iter().map(|Removed { offset: _, removal: _ }| LEVEL_SAFEGUARDS);
        let delivered =
            delivered.as_ref().map(|DeliveredMark { term: _, offsets: _ }| LEVEL_SAFEGUARDS);
        failed
            .chain(rejected)
            .chain(losses)
            .chain(removed)
            .chain(delivered)
            .chain(active_consumer.map(|_| LEVEL_SAFEGUARDS))
            .fold(LEVEL_BASE, Ord::max)
    }
}

/// Messages of a subscription that a transaction will acknowledge if it is committed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Reservation {
    /// Position of the transaction's coordinator among the coordinators.
    #[prost(uint32, tag = "1")]
    pub source: u32,
    /// Identifies the attempt to commit the transaction there.
    #[prost(fixed64, tag = "2")]
    pub attempt: u64,
    /// The subscription.
    #[prost(uint64, tag = "3")]
    pub subscription: u64,
    /// Number of its seeks so far. After a further one, the reservation has no effect.
    #[prost(uint64, tag = "4")]
    pub seeks: u64,
    /// The messages.
    #[prost(message, repeated, tag = "5")]
    pub offsets: Vec<OffsetRange>,
}

/// A small record that changes a partition's replicated state beside its log of batches.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Control {
    /// Changes to subscriptions' cursors.
    #[prost(message, repeated, tag = "1")]
    pub cursors: Vec<CursorUpdate>,
    /// Moves the start of the log; one before the present start changes nothing.
    #[prost(message, optional, tag = "2")]
    pub cut: Option<Cut>,
    /// Moves the limits of compaction; feature level 5.
    #[prost(message, optional, tag = "30")]
    pub compaction: Option<CompactionLimits>,
    /// Forgets the clients' producers whose last batch begins before this offset; feature level 6.
    #[prost(uint64, tag = "35")]
    pub forget_producers_before: u64,
    /// Forgets the aborted batches before this offset, which all replicas have emptied; feature
    /// level 11.
    #[prost(uint64, tag = "36")]
    pub forget_aborted_before: u64,
    /// Moves the end of the log by this many offsets, and its start there; feature level 7.
    #[prost(uint32, tag = "60")]
    pub skip: u32,
    /// Id of the restore for which publishes are refused, or 0 to accept them; feature level 7.
    #[prost(uint64, optional, tag = "61")]
    pub seal: Option<u64>,
    /// Reserves messages for a transaction; feature level 9.
    #[prost(message, optional, boxed, tag = "70")]
    pub reserve: Option<Box<Reservation>>,
    /// Takes a step of a transaction; feature level 9.
    #[prost(message, optional, boxed, tag = "71")]
    pub step: Option<Box<TakenStep>>,
    /// Refuses further dead letters or results for some messages; feature level 9.
    #[prost(message, optional, boxed, tag = "72")]
    pub settled: Option<Box<Settled>>,
    /// Remembers the time of this record for what its step makes visible; feature level 11.
    #[prost(bool, tag = "73")]
    pub dates_visibility: bool,
    /// Forgets stamps after an accepted loss of data; feature level 11.
    #[prost(message, optional, boxed, tag = "74")]
    pub forget_stamps: Option<Box<ReusedStamps>>,
    /// Lists a segment of the archive; feature level 11.
    #[prost(message, optional, boxed, tag = "90")]
    pub archived: Option<Box<Archived>>,
    /// Leaves records to the archive; feature level 11.
    #[prost(message, optional, tag = "91")]
    pub local_cut: Option<LocalCut>,
    /// Feature level of the record; omitted for the first one.
    #[prost(uint32, tag = "15")]
    pub level: u32,
}

impl Control {
    /// The lowest feature level at which brokers apply this record as meant. Each new field is
    /// examined here.
    pub fn required_level(&self) -> FeatureLevel {
        let Self {
            cursors,
            cut: None | Some(Cut { index: _, offset: _ }),
            compaction,
            forget_producers_before,
            forget_aborted_before,
            skip,
            seal,
            reserve,
            step,
            settled,
            dates_visibility,
            forget_stamps,
            archived,
            local_cut,
            level,
        } = self;
        let compaction =
            compaction.map(|CompactionLimits { records: _, tombstones: _ }| LEVEL_KAFKA);
        let forgetting = (*forget_producers_before > 0).then_some(LEVEL_ADMINISTRATION);
        let levels =
            cursors.iter().map(CursorUpdate::required_level).chain(compaction).chain(forgetting);
        let levels = levels.chain((*forget_aborted_before > 0).then_some(LEVEL_SAFEGUARDS));
        let levels = levels.chain(dates_visibility.then_some(LEVEL_SAFEGUARDS));
        let levels = levels.chain(forget_stamps.as_ref().map(|_| LEVEL_SAFEGUARDS));
        let levels =
            levels.chain((archived.is_some() || local_cut.is_some()).then_some(LEVEL_ARCHIVE));
        let restore = (*skip > 0 || seal.is_some()).then_some(LEVEL_RESTORE);
        let transactions = (reserve.is_some() || step.is_some() || settled.is_some())
            .then_some(LEVEL_TRANSACTIONS);
        levels.chain(restore).chain(transactions).fold(FeatureLevel::new(*level), Ord::max)
    }

    /// Decodes a record that brokers of `supported` levels can apply.
    pub(crate) fn read(data: &Bytes, supported: FeatureLevel) -> Result<Self, UnknownRecord> {
        let control = Self::decode(data.clone())?;
        control.required_level().check(supported)?;
        Ok(control)
    }

    /// Encodes as protobuf, with the record's level.
    pub fn to_bytes(&self) -> Bytes {
        let level = self.required_level().stored();
        if level == self.level {
            return self.encode_to_vec().into();
        }
        Self { level, ..self.clone() }.encode_to_vec().into()
    }
}

/// Bytes an entry takes, as retention and limits count them.
pub fn entry_bytes(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len() + ENTRY_FIELDS_BYTES) as u64
}

/// Estimated bytes that the store writes for an entry in addition to [`entry_bytes`]: keys, and its
/// row in the index of offsets.
pub(crate) const ENTRY_BYTES_MORE: u64 = 256;

/// The [`disk_bytes`] of the entry that a batch of this size becomes.
pub(crate) fn batch_disk_bytes(bytes: u64) -> u64 {
    bytes + (CONTEXT_BYTES + ENTRY_FIELDS_BYTES) as u64 + ENTRY_BYTES_MORE
}

/// Estimated bytes that entries take on the disk.
pub fn disk_bytes<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> u64 {
    entries.into_iter().map(|e| entry_bytes(e) + ENTRY_BYTES_MORE).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_survives_encoding_and_others_are_refused() {
        let context = EntryContext {
            kind: EntryKind::Batch,
            base_offset: 1 << 40,
            count: 7,
            append_time_ms: 1_700_000_000_000,
        };
        assert_eq!(EntryContext::decode(&context.encode()), Ok(Some(context)));
        assert_eq!(EntryContext::decode(b""), Ok(None));
        assert_eq!(EntryContext::decode(&[9; CONTEXT_BYTES]), Err(UnknownRecord::Kind));
        for malformed in [&[1; CONTEXT_BYTES - 1][..], &[1; CONTEXT_BYTES + 1], &[0xff; 1]] {
            assert!(matches!(EntryContext::decode(malformed), Err(UnknownRecord::Malformed(_))));
        }
        let beyond = EntryContext { base_offset: u64::MAX, ..context }.encode();
        assert!(matches!(EntryContext::decode(&beyond), Err(UnknownRecord::Malformed(_))));
    }
}
