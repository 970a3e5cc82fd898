//! What the controller asks the brokers, and their answers. Brokers of different versions exchange
//! these, so tags are stable.

use crate::ArchiveError;
use crate::format::{GroupRecord, PointMark};
use std::collections::BTreeMap;
use weir_core::archive::points::verdict::Report;
use weir_core::archive::points::{Answer, CallId, ClosingId, Request};
use weir_core::ids::RaftGroupId;

#[derive(Clone, prost::Message)]
pub(super) struct Question {
    #[prost(uint64, tag = "1")]
    pub(super) from: u64,
    #[prost(oneof = "QuestionKind", tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    pub(super) kind: Option<QuestionKind>,
}

#[derive(Clone, prost::Oneof)]
pub(super) enum QuestionKind {
    #[prost(fixed64, tag = "2")]
    RollCall(u64),
    #[prost(message, tag = "3")]
    Pause(Pause),
    #[prost(message, tag = "4")]
    Release(Release),
    #[prost(message, tag = "5")]
    Journal(JournalOrder),
    /// Asks a leader to let the records before these offsets leave the disks.
    #[prost(message, tag = "6")]
    Evict(GroupOffsets),
    /// Asks for a partition with cold records in another archive than this one.
    #[prost(fixed64, tag = "7")]
    FindCold(u64),
    /// Asks a leader to replace the segments with these offsets.
    #[prost(message, tag = "8")]
    Replace(GroupOffsets),
    /// Asks for the first offset that a replica of this group has on its disk.
    #[prost(uint64, tag = "9")]
    LocalStart(u64),
    /// Tells a replica of this group that it is about to lead, in order to upload lost segments.
    #[prost(uint64, tag = "10")]
    Lead(u64),
    /// Asks whether the broker's store has this point, or the one before it. For 0, it is not asked.
    #[prost(uint64, tag = "11")]
    FindPoint(u64),
}

#[derive(Clone, prost::Message)]
pub(super) struct GroupOffsets {
    #[prost(btree_map = "uint64, uint64", tag = "1")]
    pub(super) offsets: BTreeMap<u64, u64>,
}

impl GroupOffsets {
    pub(super) fn into_pairs(self) -> impl Iterator<Item = (RaftGroupId, u64)> {
        self.offsets.into_iter().map(|(group, offset)| (RaftGroupId(group), offset))
    }
}

#[derive(Clone, Copy, prost::Message)]
pub(super) struct Pause {
    #[prost(fixed64, tag = "1")]
    pub(super) call: u64,
    #[prost(uint64, tag = "2")]
    pub(super) ms: u64,
}

#[derive(Clone, Copy, prost::Message)]
pub(super) struct Release {
    #[prost(fixed64, tag = "1")]
    pub(super) call: u64,
    #[prost(fixed64, optional, tag = "2")]
    pub(super) closing: Option<u64>,
}

/// Asks a broker to journal groups that it has noted, and then to end its holds.
#[derive(Clone, prost::Message)]
pub(super) struct JournalOrder {
    #[prost(fixed64, tag = "1")]
    pub(super) archive: u64,
    #[prost(message, required, tag = "2")]
    pub(super) point: PointMark,
    /// By shard.
    #[prost(fixed64, repeated, tag = "3")]
    pub(super) holds: Vec<u64>,
    #[prost(message, repeated, tag = "4")]
    pub(super) groups: Vec<GroupOrder>,
    /// How far the segments of the parent reach, for the groups that the broker leads.
    #[prost(message, required, tag = "5")]
    pub(super) recorded: GroupOffsets,
    /// Whether the bucket has lost its last points, and so perhaps segments.
    #[prost(bool, tag = "6")]
    pub(super) follows_gap: bool,
    /// Whether the controller's settings are known to lack `demoted`.
    #[prost(bool, tag = "7")]
    pub(super) is_undemoted: bool,
}

#[derive(Clone, Copy, prost::Message)]
pub(super) struct GroupOrder {
    #[prost(uint64, tag = "1")]
    pub(super) group: u64,
    #[prost(uint64, tag = "2")]
    pub(super) leader_term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(uint64, tag = "4")]
    pub(super) covered_offset: u64,
    /// What the parent of the point has of the group.
    #[prost(message, optional, tag = "5")]
    pub(super) previous: Option<GroupRecord>,
}

#[derive(Clone, prost::Message)]
pub(super) struct Reply {
    #[prost(oneof = "ReplyKind", tags = "1, 2, 3, 4, 5, 6")]
    pub(super) kind: Option<ReplyKind>,
}

#[derive(Clone, prost::Oneof)]
pub(super) enum ReplyKind {
    #[prost(bool, tag = "1")]
    Present(bool),
    #[prost(fixed64, tag = "2")]
    Paused(u64),
    #[prost(message, tag = "3")]
    Report(Report),
    #[prost(message, tag = "4")]
    Journaled(Journaled),
    #[prost(message, tag = "5")]
    Cold(ColdGroup),
    #[prost(uint64, tag = "6")]
    Offset(u64),
}

/// A partition with cold records, and all such partitions of a broker.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct ColdGroup {
    /// Id of the archive that has them; 0 if there is no such partition.
    #[prost(fixed64, tag = "1")]
    pub(super) archive: u64,
    #[prost(uint64, tag = "2")]
    pub(super) group: u64,
    /// By group, whether the replica here has all records. Empty from version 0.3.0.
    #[prost(btree_map = "uint64, bool", tag = "3")]
    pub(super) is_whole: BTreeMap<u64, bool>,
}

/// The groups whose pieces are in the bucket, and what has kept others out.
#[derive(Clone, prost::Message)]
pub(super) struct Journaled {
    #[prost(btree_map = "uint64, message", tag = "1")]
    pub(super) groups: BTreeMap<u64, GroupRecord>,
    #[prost(oneof = "Obstacle", tags = "2, 3, 4")]
    pub(super) obstacle: Option<Obstacle>,
}

#[derive(Clone, prost::Oneof)]
pub(super) enum Obstacle {
    #[prost(string, tag = "2")]
    Bucket(String),
    #[prost(string, tag = "3")]
    Unsuitable(String),
    #[prost(string, tag = "4")]
    Other(String),
}

impl From<ArchiveError> for Obstacle {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::Bucket(text) => Self::Bucket(text),
            ArchiveError::Unsuitable(text) => Self::Unsuitable(text),
            error => Self::Other(error.to_string()),
        }
    }
}

impl Obstacle {
    /// Returns the error, which names its broker.
    pub(super) fn at(self, broker: &str) -> ArchiveError {
        match self {
            Self::Bucket(text) => ArchiveError::Bucket(format!("{broker}: {text}")),
            Self::Unsuitable(text) => ArchiveError::Unsuitable(format!("{broker}: {text}")),
            Self::Other(text) => ArchiveError::Interrupted(format!("{broker}: {text}")),
        }
    }
}

impl QuestionKind {
    pub(super) fn of_gate(CallId(call): CallId, request: Request) -> Self {
        match request {
            Request::RollCall => Self::RollCall(call),
            Request::Pause { ms } => Self::Pause(Pause { call, ms }),
            Request::Release(known) => {
                Self::Release(Release { call, closing: known.map(|id| id.0) })
            }
        }
    }
}

impl From<Answer> for ReplyKind {
    fn from(answer: Answer) -> Self {
        match answer {
            Answer::Present => Self::Present(true),
            Answer::Paused(closing) => Self::Paused(closing.0),
            Answer::Report(report) => Self::Report(report),
        }
    }
}

impl ReplyKind {
    pub(super) fn into_gate_answer(self) -> Option<Answer> {
        match self {
            Self::Present(_) => Some(Answer::Present),
            Self::Paused(closing) => Some(Answer::Paused(ClosingId(closing))),
            Self::Report(report) => Some(Answer::Report(report)),
            Self::Journaled(_) | Self::Cold(_) | Self::Offset(_) => None,
        }
    }
}
