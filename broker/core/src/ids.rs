//! Identifiers, positions and time. Newtypes, so that an offset is never passed for an index.

use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

id!(/// A broker's identity: given once by the metadata group, kept on disk, never reused.
    BrokerId);
id!(/// A Raft group: the metadata group is 0, each partition has one. Never reused.
    RaftGroupId);
id!(/// One replica of one group. A replica that lost its data comes back under a new id,
    /// so a stale message or vote can never be counted for it.
    ReplicaId);
id!(/// A topic's identity; a topic deleted and made again under one name has a new one.
    TopicId);
id!(/// A subscription's identity; never reused.
    SubscriptionId);
id!(/// Correlates a request with its reply; made by the caller of the core.
    Ticket);

impl Ticket {
    /// Of the core's own proposals, whose replies nobody needs.
    pub const NO_REPLY: Self = Self(0);
}

/// The metadata group.
pub const METADATA_GROUP: RaftGroupId = RaftGroupId(0);

/// Time as given to the core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time for all timeouts, ms.
    pub mono_ms: u64,
    /// Time for append times and retention, ms since the epoch. It starts with the wall clock and
    /// advances monotonically.
    pub log_ms: u64,
}

/// A replica and the broker that holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaPlacement {
    /// The replica's id, which is its id in Raft.
    pub id: ReplicaId,
    /// The broker that holds it.
    pub broker: BrokerId,
}

/// Age of a broker's data: the number of starts in the upper 32 bits, and in the lower ones a number
/// that rises with each mark since the last start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u64);

impl Incarnation {
    /// Number of starts.
    pub fn start(self) -> u64 {
        self.0 >> 32
    }

    /// The lowest incarnation of the next start.
    pub fn next_start(self) -> Self {
        Self(self.start().saturating_add(1).min(u64::from(u32::MAX)) << 32)
    }

    /// The next mark while the broker runs.
    pub fn next_mark(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.start(), self.0 & u64::from(u32::MAX))
    }
}
