//! Divides the groups of a broker among its shards, routes messages to them, and merges their
//! statuses. Each shard is a [`Node`](super::Node); see `docs/internals/shards.md`.

pub use crate::effects::Handoff;
use crate::effects::PeerMessage;
use crate::hash::mix;
use crate::ids::{METADATA_GROUP, RaftGroupId};
use crate::machine::channel::{ChannelMessage, Content};
use crate::machine::coordinator::transactions::requests::TransactionCounts;
use crate::node::status::GroupStatus;

/// The shard that has the metadata group, and speaks for the whole broker.
pub const FIRST_SHARD: usize = 0;
/// Limit of a broker's shards.
pub const SHARDS_MAX: usize = 64;
/// Usual distance between the ids of a topic's groups: each group and its three replicas take one id each.
const ID_DISTANCE: u64 = 4;

/// The number of a broker's shards. It is neither stored nor sent, so each start may have another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shards(usize);

impl Default for Shards {
    fn default() -> Self {
        Self::ONE
    }
}

impl Shards {
    /// One shard has all groups.
    pub const ONE: Self = Self(1);

    /// The nearest count from 1 to [`SHARDS_MAX`].
    pub fn new(count: usize) -> Self {
        Self(count.clamp(1, SHARDS_MAX))
    }

    /// Number of the shards.
    pub fn count(self) -> usize {
        self.0
    }

    /// The shard that owns a group, whether or not the broker has a replica of it.
    pub fn of(self, group: RaftGroupId) -> usize {
        if self == Self::ONE || group == METADATA_GROUP {
            return FIRST_SHARD;
        }

        // A run of `count` neighbouring partitions has one in each shard. A hash rotates each run,
        // so that other patterns of ids are spread too.
        let count = self.0 as u64;
        let position = group.0 / ID_DISTANCE % count;
        let first_of_run = group.0 - position * ID_DISTANCE;
        // The lower bits of the hash choose the ticks in which an unused replica has its turn.
        let rotation = mix(first_of_run) >> 32;
        ((position + rotation) % count) as usize
    }

    /// Delivers a message of another broker, or its parts, to the shards that need it.
    pub fn route(self, message: PeerMessage, mut deliver: impl FnMut(usize, PeerMessage)) {
        if self == Self::ONE {
            return deliver(FIRST_SHARD, message);
        }

        match message {
            PeerMessage::Raft(ref envelope) => deliver(self.of(envelope.group), message),
            PeerMessage::Repair(ref repair) => deliver(self.of(RaftGroupId(repair.group)), message),
            // Only the metadata names a coordinator's group, so the first shard passes those on.
            PeerMessage::Channel(ref channel) => {
                deliver(
                    receiving_participant(channel).map_or(FIRST_SHARD, |id| self.of(id)),
                    message,
                );
            }
            PeerMessage::Asleep(list) => {
                for (shard, part) in self.split(list, |asleep| asleep.group) {
                    deliver(shard, PeerMessage::Asleep(part));
                }
            }
            PeerMessage::Cleaned(list) => {
                for (shard, part) in self.split(list, |cleaned| cleaned.group) {
                    deliver(shard, PeerMessage::Cleaned(part));
                }
            }
            PeerMessage::IncarnationQuery(_)
            | PeerMessage::LeaderQuery
            | PeerMessage::Report(_) => {
                deliver(FIRST_SHARD, message);
            }
            PeerMessage::Alive
            | PeerMessage::Pulse(_)
            | PeerMessage::PacedPulse(_)
            | PeerMessage::Incarnation(_)
            | PeerMessage::IncarnationAnswer(_)
            | PeerMessage::Leaders(_)
            | PeerMessage::LeadersHash(_)
            | PeerMessage::LeaderList(_)
            | PeerMessage::DamagedReplicas(_)
            | PeerMessage::DiskFull(_) => {
                (0..self.0).for_each(|shard| deliver(shard, message.clone()));
            }
        }
    }

    /// As [`Self::route`], for several messages. Returns the shards that get any, with their parts.
    pub fn route_all(
        self,
        messages: Vec<PeerMessage>,
    ) -> impl Iterator<Item = (usize, Vec<PeerMessage>)> {
        let mut parts = Parts::new(self);
        for message in messages {
            self.route(message, |shard, part| parts.0[shard].push(part));
        }
        parts.filled()
    }

    /// Sorts items by the shards of their groups, and keeps their order within a shard.
    pub fn split<T>(
        self,
        items: impl IntoIterator<Item = T>,
        group: impl Fn(&T) -> RaftGroupId,
    ) -> impl Iterator<Item = (usize, Vec<T>)> {
        let mut parts = Parts::new(self);
        for item in items {
            parts.0[self.of(group(&item))].push(item);
        }
        parts.filled()
    }
}

/// A list for each shard.
struct Parts<T>(Vec<Vec<T>>);

impl<T> Parts<T> {
    fn new(shards: Shards) -> Self {
        Self((0..shards.count()).map(|_| Vec::new()).collect())
    }

    fn filled(self) -> impl Iterator<Item = (usize, Vec<T>)> {
        self.0.into_iter().enumerate().filter(|(_, part)| !part.is_empty())
    }
}

/// The group that receives a message; `None` if it is meant for the channel's coordinator.
pub(super) fn receiving_participant(message: &ChannelMessage) -> Option<RaftGroupId> {
    matches!(message.content, Some(Content::Steps(_) | Content::Settled(_) | Content::Emptied(_)))
        .then_some(RaftGroupId(message.target))
}

/// The statuses of all shards, by group.
pub fn merge_statuses(parts: impl IntoIterator<Item = Vec<GroupStatus>>) -> Vec<GroupStatus> {
    let mut statuses = Vec::from_iter(parts.into_iter().flatten());
    statuses.sort_by_key(|status| status.group);
    statuses
}

/// The transactions of all shards.
pub fn merge_transaction_counts(
    parts: impl IntoIterator<Item = TransactionCounts>,
) -> TransactionCounts {
    parts.into_iter().fold(TransactionCounts::default(), |sum, part| TransactionCounts {
        open: sum.open + part.open,
        pending: sum.pending + part.pending,
        parked: sum.parked + part.parked,
        bytes: sum.bytes + part.bytes,
        oldest_ms: sum.oldest_ms.into_iter().chain(part.oldest_ms).min(),
        unconfirmed_ms: sum.unconfirmed_ms.into_iter().chain(part.unconfirmed_ms).min(),
        reservations: sum.reservations + part.reservations,
        held_offsets: sum.held_offsets + part.held_offsets,
    })
}

#[cfg(test)]
mod tests;
