//! What only a leader knows: the end of its log, and the requests that wait for their entries.

use crate::effects::{Effects, Reply};
use crate::entry::Cut;
use crate::entry::{EntryContext, EntryKind};
use crate::ids::Ticket;
use crate::machine::channel::Receipt;
use crate::machine::coordinator::leader::Coordinator;
use crate::machine::partition::producer::ProducerTable;
use crate::machine::partition::transactions::PartitionTransactions;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A leader's view of the end of its log, including entries that are not committed yet.
pub(super) struct LeaderState {
    pub(super) term: u64,
    /// Index of the first entry of this term. Every entry that was committed in an earlier term has
    /// a lower index.
    pub(super) term_start_index: u64,
    /// Append time of the last entry, ms since the epoch. Append times never decrease.
    pub(super) append_time_ms: u64,
    /// Whether the node was notified that this leader serves.
    pub(super) serves: bool,
    /// Index of the first entry that was proposed after the current membership was applied; 0 if
    /// there is no such entry.
    pub(super) membership_barrier: u64,
    /// Bytes of the batches that are in the log, and wait for a shared message to the followers.
    pub(super) unsent_bytes: u64,
    /// Tick of the last answer of each follower.
    pub(super) answered_at: BTreeMap<u64, u64>,
    /// Tick at which the last transfer of leadership began.
    pub(super) transfer_begun_at: u64,
    /// Number of transfers that were aborted before Raft's own timeout.
    pub(super) aborted_transfers: u32,
    /// `None` if the group is not a partition.
    pub(super) partition: Option<PartitionLeader>,
    /// `None` if the group is not a coordinator, and until that has started.
    pub(super) coordinator: Option<Box<Coordinator>>,
}

impl LeaderState {
    /// Context of the next entry.
    pub(super) fn context(&self, kind: EntryKind, count: u32, now_ms: u64) -> EntryContext {
        EntryContext {
            kind,
            base_offset: self.partition.as_ref().map_or(0, |p| p.next_offset),
            count,
            append_time_ms: now_ms.max(self.append_time_ms),
        }
    }
}

/// The end of a partition's log as its leader sees it, including entries that are not committed.
pub(super) struct PartitionLeader {
    pub(super) next_offset: u64,
    pub(super) producers: ProducerTable,
    /// How far the proposed cuts reach.
    pub(super) cut: Cut,
    /// Last index at which a change of a cursor may have been proposed. The cursors are complete
    /// once it is applied.
    pub(super) cursors_from: u64,
    /// Id of the restore for which publishes are refused; 0 for none.
    pub(super) sealed_by: u64,
    /// End offset, index and bytes of each batch that is proposed and not applied yet.
    pub(super) in_flight: VecDeque<(u64, u64, u64)>,
    /// The steps taken and the producers enlisted. The rest is only current in the applied state.
    pub(super) transactions: PartitionTransactions,
    /// Index and bytes of the recent batches of coordinators.
    pub(super) steps_in_flight: Vec<(u64, usize)>,
    /// Coordinator and attempt of the reservations that the last check has found.
    pub(super) reserved: BTreeSet<(u32, u64)>,
}

impl PartitionLeader {
    /// Bytes of the batches that are proposed and not applied yet.
    pub(super) fn bytes_in_flight(&self) -> u64 {
        self.in_flight.iter().map(|(.., bytes)| bytes).sum()
    }

    /// Forgets batches up to and including index `applied`.
    pub(super) fn remove_applied(&mut self, applied: u64) {
        while self.in_flight.front().is_some_and(|(_, index, _)| *index <= applied) {
            self.in_flight.pop_front();
        }
    }
}

/// A request whose entry is proposed and not applied yet.
pub(super) enum Waiter {
    Publish { ticket: Ticket, base_offset: u64, append_time_ms: u64 },
    Done { ticket: Ticket },
    Coordinator { ticket: Ticket, reply: Reply },
    Receipt { source: u32, receipt: Receipt },
}

impl Waiter {
    fn ticket(&self) -> Ticket {
        match self {
            Self::Publish { ticket, .. }
            | Self::Done { ticket }
            | Self::Coordinator { ticket, .. } => *ticket,
            Self::Receipt { .. } => Ticket::NO_REPLY,
        }
    }
}

/// Unanswered requests, by the index of their entry.
#[derive(Default)]
pub(super) struct Waiters(BTreeMap<u64, Vec<Waiter>>);

impl Waiters {
    pub(super) fn add(&mut self, index: u64, waiter: Waiter) {
        self.0.entry(index).or_default().push(waiter);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if a request can be answered once `applied` is applied.
    pub(super) fn has_answerable(&self, applied: u64) -> bool {
        self.0.first_key_value().is_some_and(|(index, _)| *index <= applied)
    }

    /// Removes the requests of the lowest index, if that is not above `applied`.
    pub(super) fn take_answerable(&mut self, applied: u64) -> Option<Vec<Waiter>> {
        self.0.first_entry().filter(|e| *e.key() <= applied).map(|e| e.remove())
    }

    /// Removes all requests.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Ticket> + use<> {
        std::mem::take(&mut self.0).into_values().flatten().map(|waiter| waiter.ticket())
    }

    /// Removes the requests of one metadata command and answers them.
    pub(super) fn answer_command(&mut self, index: u64, reply: &Reply, out: &mut Effects) {
        for waiter in self.0.remove(&index).unwrap_or_default() {
            let Waiter::Done { ticket } = waiter else { continue };
            out.replies.push((ticket, reply.clone()));
        }
    }
}
