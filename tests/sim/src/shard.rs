//! One shard of a simulated broker: its core, its disk thread, and what waits for it.

use std::collections::VecDeque;
use weir_core::effects::{Fetch, Round};
use weir_core::node::Node;
use weir_core::repair::reads::RepairOutcome;
use weir_core::shards::Handoff;
use weir_core::storage::Store as _;
use weir_store::mem::MemStore;

/// A round that the disk has not finished.
struct PendingRound {
    round: Round,
    is_written: bool,
    due: u64,
}

/// A sync has failed, so no later result of the disk can be trusted.
pub(crate) struct FailedSync;

pub(crate) struct Shard {
    pub(crate) node: Node,
    /// Whether the core has had an input since its effects were last taken.
    pub(crate) has_input: bool,
    /// Monotonic time at which the core wants a turn without an input.
    pub(crate) wake_at_ms: u64,
    rounds: VecDeque<PendingRound>,
    /// Reads that the disk has not finished, with the time at which they are due.
    pub(crate) reads: VecDeque<(u64, Fetch)>,
    /// The same for repairs. They have read the store already, so their outcomes may be outdated.
    pub(crate) repair_reads: VecDeque<(u64, RepairOutcome)>,
    /// Hand-offs in transit from each shard, with the time at which they are due.
    pub(crate) handoffs: Vec<VecDeque<(u64, Handoff)>>,
    /// The shard has no ticks and no effects until then, as during one long turn.
    pub(crate) stalled_until: u64,
    /// Whether a point keeps it from taking turns.
    pub(crate) is_gated: bool,
    /// Its disk thread finishes no further round until then.
    pub(crate) disk_stalled_until: u64,
}

impl Shard {
    pub(crate) fn new(node: Node) -> Self {
        Self {
            has_input: true,
            wake_at_ms: 0,
            rounds: VecDeque::new(),
            reads: VecDeque::new(),
            repair_reads: VecDeque::new(),
            handoffs: (0..node.shards().count()).map(|_| VecDeque::new()).collect(),
            stalled_until: 0,
            is_gated: false,
            disk_stalled_until: 0,
            node,
        }
    }

    /// The core, for an input. A turn follows.
    pub(crate) fn input(&mut self) -> &mut Node {
        self.has_input = true;
        &mut self.node
    }

    /// Returns true if the shard has ticks and turns.
    pub(crate) fn runs(&self, now: u64) -> bool {
        self.stalled_until <= now && !self.is_gated
    }

    /// Gives the core the hand-offs that have arrived. Returns true if a turn is due.
    pub(crate) fn prepare_turn(&mut self, now: u64) -> bool {
        if !self.runs(now) {
            return false;
        }

        for queue in &mut self.handoffs {
            while let Some((_, handoff)) = queue.pop_front_if(|(due, _)| *due <= now) {
                self.node.take_handoff(handoff);
                self.has_input = true;
            }
        }
        self.has_input
    }

    /// Queues a round that ends at `due`, or after its predecessors.
    pub(crate) fn queue_round(&mut self, round: Round, due: u64) {
        let due = due.max(self.disk_stalled_until);
        self.rounds.push_back(PendingRound { round, is_written: false, due });
    }

    /// Writes the queued rounds without finishing them. The sync of any shard makes them durable.
    pub(crate) fn write_ahead(&mut self, store: &MemStore) {
        for pending in self.rounds.iter_mut().filter(|pending| !pending.is_written) {
            store.write(&pending.round.ops).expect("memory");
            pending.is_written = true;
        }
    }

    pub(crate) fn has_written_round(&self) -> bool {
        self.rounds.front().is_some_and(|oldest| oldest.is_written)
    }

    pub(crate) fn has_unwritten_round(&self) -> bool {
        self.rounds.front().is_some_and(|oldest| !oldest.is_written)
    }

    /// Finishes the rounds and reads that are due.
    pub(crate) fn run_disk(
        &mut self,
        store: &MemStore,
        now: u64,
        is_failing: bool,
    ) -> Result<(), FailedSync> {
        while let Some(pending) = self.rounds.pop_front_if(|oldest| oldest.due <= now) {
            let Round { id, ops, sync, .. } = pending.round;
            if !pending.is_written {
                store.write(&ops).expect("memory");
            }
            self.input().written(id);

            if sync && is_failing {
                return Err(FailedSync);
            }
            if sync {
                store.sync().expect("memory");
            }
            self.input().synced(id);
        }

        while let Some((_, fetch)) = self.reads.pop_front_if(|(due, _)| *due <= now) {
            let Fetch { group, low, high, bytes_max } = fetch;
            self.input().fetched(fetch, store.entries(group, low, high, bytes_max));
        }
        while let Some((_, outcome)) = self.repair_reads.pop_front_if(|(due, _)| *due <= now) {
            self.input().repair_read(outcome);
        }
        Ok(())
    }

    /// Ends all stalls. The rounds that have begun end by `deadline`.
    pub(crate) fn heal(&mut self, deadline: u64) {
        self.stalled_until = 0;
        self.disk_stalled_until = 0;
        for pending in &mut self.rounds {
            pending.due = pending.due.min(deadline);
        }
    }
}
