//! Kinds of replicated state machines, and how the Raft groups of each kind behave. Nodes and
//! replicas ask for a property of the profile; they do not compare group ids.

use crate::features::UnknownRecord;
use crate::ids::{METADATA_GROUP, RaftGroupId};

/// Kind of the state machine of a Raft group. Assignments and checkpoints store its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum MachineKind {
    /// Brokers, topics, assignments and subscriptions of the cluster.
    Metadata = 1,
    /// Producers, cursors and offsets of one partition.
    Partition = 2,
    /// Members and offsets of a share of the consumer groups; feature level 5.
    Coordinator = 3,
}

/// Behaviour of the Raft groups of one [`MachineKind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MachineProfile {
    /// An idle group stops its heartbeats, and a new one may wait for its start.
    pub may_quiesce: bool,
    /// Followers learn of each commit at once, because their brokers use the state. Otherwise they
    /// learn of it with the next entries or the next heartbeat.
    pub broadcasts_commits: bool,
    /// The group gives up leadership and refuses entries where a disk is nearly full. Other groups
    /// continue in the reserve.
    pub needs_space: bool,
    /// Clients publish to the log and read it, so only retention removes entries. Other logs are
    /// truncated as soon as checkpoints contain their effect.
    pub has_readers: bool,
}

impl MachineKind {
    /// Reads the number that is stored for `group`. The two machines of feature level 1 may be
    /// stored as 0, because the id of the group distinguishes them.
    ///
    /// # Errors
    /// [`UnknownRecord::Kind`] for a kind of a newer version.
    pub fn read(stored: u32, group: RaftGroupId) -> Result<Self, UnknownRecord> {
        match (stored, Self::try_from(stored as i32), group == METADATA_GROUP) {
            (0 | 1, _, true) => Ok(Self::Metadata),
            (0, _, false) => Ok(Self::Partition),
            (_, Ok(kind), false) if kind != Self::Metadata => Ok(kind),
            _ => Err(UnknownRecord::Kind),
        }
    }

    /// The number that [`Self::read`] accepts.
    pub const fn stored(self) -> u32 {
        self as u32
    }

    /// Behaviour of the groups of this kind.
    pub const fn profile(self) -> MachineProfile {
        match self {
            Self::Metadata => MachineProfile {
                may_quiesce: false,
                broadcasts_commits: true,
                needs_space: false,
                has_readers: false,
            },
            Self::Partition => MachineProfile {
                may_quiesce: true,
                broadcasts_commits: false,
                needs_space: true,
                has_readers: true,
            },
            Self::Coordinator => MachineProfile {
                may_quiesce: true,
                broadcasts_commits: false,
                needs_space: true,
                has_readers: false,
            },
        }
    }
}
