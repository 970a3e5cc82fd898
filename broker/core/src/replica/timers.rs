//! What a replica counts as time passes. None of it is stored.

use crate::effects::{Asleep, ElectionCause, TransferCause};
use crate::ids::{BrokerId, ReplicaId};
use crate::replica::backoff::Backoff;
use raft::eraftpb::Message;
use std::collections::BTreeMap;

/// Ticks after which an unanswered checkpoint is sent again: either it or its answer was lost with
/// a connection. Raft alone would wait without a limit.
const CHECKPOINT_ANSWER_TICKS: usize = 40;

/// A large checkpoint has one more tick for this many bytes, so that its copies do not pile up.
const CHECKPOINT_BYTES_PER_TICK: usize = 64 << 10;

/// Deviations from the ordinary election timeout.
#[derive(Default)]
pub(super) struct Election {
    /// The leader's broker is known to have ended, so the election timeout is shorter.
    pub(super) is_fast: bool,
    /// Number of followers that stand before this one in such an election.
    pub(super) rank: usize,
    /// A request that is answered after all if the connection to the leader ends soon.
    pub(super) ignored_pre_vote: Option<Box<Message>>,
    /// Tick at which that request is dropped, by the clock of `backoff`.
    pub(super) pre_vote_expires_at: u64,
    /// Ticks by which the election that is due was postponed.
    pub(super) postponed_ticks: u32,
    /// The connection to the leader of this term has ended, and it has sent nothing since.
    pub(super) has_lost_leader: bool,
    /// Whether this replica has given way to another pre-candidate in this term.
    pub(super) has_withdrawn: bool,
    pub(super) backoff: Backoff,
    /// Tick of the leader's last heartbeat or append, by the clock of `backoff`.
    pub(super) leader_heard_at: u64,
    /// The log must reach this term before the replica may lead; 0 once it has.
    pub(super) kept_term: u64,
}

/// What explains the next change of leader. Only `events.rs` reads it.
#[derive(Default)]
pub(super) struct LeaderHistory {
    /// Broker of the last known leader, unless that leader was this replica.
    pub(super) previous: Option<BrokerId>,
    /// Why this replica does not wait for the election timeout.
    pub(super) election: Option<ElectionCause>,
    /// The transfer that this leader has begun.
    pub(super) transfer: Option<(ReplicaId, TransferCause)>,
}

/// Quiescence of one replica.
#[derive(Default)]
pub(crate) struct Sleep {
    /// Whether the replica is quiescent.
    pub(crate) asleep: bool,
    /// Ticks for which a leader's group has been idle.
    pub(crate) idle: u32,
    /// Ticks of the node for each tick of this replica, while it is awake.
    pub(crate) turns: u32,
    /// Tick in which the leader's broker last confirmed that it leads the group.
    pub(crate) named: u64,
    /// The newest announcement that a follower has not acted on yet, and the broker that sent it.
    /// The follower becomes quiescent as soon as its log matches.
    pub(crate) announced: Option<(BrokerId, Asleep)>,
}

/// Two earlier ends of the applied log, by which a replica knows the age of producers. They follow
/// its monotonic clock, so no wrong wall clock makes it forget one. They are not stored.
#[derive(Clone, Copy, Default)]
pub(super) struct AgeMarks {
    /// The batches before this offset are older than `Limits::producer_idle_ms`.
    pub(super) idle_offset: u64,
    /// The end of the log at `since_ms`.
    pub(super) next_offset: u64,
    pub(super) since_ms: u64,
}

/// Checkpoints that a leader has sent and that followers have not answered: ticks since then, by
/// replica.
#[derive(Default)]
pub(super) struct UnansweredCheckpoints(BTreeMap<u64, usize>);

impl UnansweredCheckpoints {
    /// Counts one tick. `waiting` are the replicas whose answer Raft waits for; returns those whose
    /// checkpoint of `bytes` must be sent again.
    pub(super) fn tick(&mut self, mut waiting: Vec<u64>, bytes: usize) -> Vec<u64> {
        let ticks_max = CHECKPOINT_ANSWER_TICKS + bytes / CHECKPOINT_BYTES_PER_TICK;
        self.0.retain(|id, _| waiting.contains(id));
        waiting.retain(|id| {
            let ticks = self.0.entry(*id).or_default();
            *ticks = (*ticks + 1) % ticks_max;
            *ticks == 0
        });
        waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_checkpoint_is_repeated_later_than_a_small_one() {
        let repeated_at = |bytes| {
            let mut unanswered = UnansweredCheckpoints::default();
            (1..1_000).find(|_| unanswered.tick(vec![7], bytes) == [7])
        };
        assert_eq!((repeated_at(100), repeated_at(32 << 20)), (Some(40), Some(552)));
    }
}
