//! Leadership of a partition. Its leader assigns offsets, recognizes repeated batches of idempotent
//! producers, and proposes changes of cursors and of the start of the log.

use crate::batch::{BatchHeader, OWN_PRODUCERS, ProducerStamp, has_same_records, with_append_time};
use crate::effects::{Mismatch, Refusal, Reply};
use crate::entry::{Control, CursorUpdate, Cut, EntryContext, EntryKind};
use crate::features::Unsupported;
use crate::ids::Ticket;
use crate::machine::StateMachine as _;
use crate::machine::channel::Settled;
use crate::machine::partition::PartitionState;
use crate::machine::partition::producer::{SequenceError, Verdict};
use crate::replica::Replica;
use crate::replica::leader_state::{PartitionLeader, Waiter};
use crate::replica::tail::LogBatch;
use crate::replica::timers::AgeMarks;
use bytes::Bytes;
use raft::eraftpb::Entry;
use std::collections::VecDeque;

impl Replica {
    /// Proposes a batch whose header was validated. The reply follows once the batch is committed
    /// and applied, or once leadership is lost. `space_refusal` is the reason why disks or backlogs
    /// accept no new batch; a batch that is already in the log is acknowledged nevertheless,
    /// unless it is transactional and the disk is full.
    pub fn publish(
        &mut self,
        ticket: Ticket,
        data: Bytes,
        header: &BatchHeader,
        now_ms: u64,
        space_refusal: Option<Refusal>,
    ) -> Result<(), Refusal> {
        let lead = self.current_lead().ok_or(Refusal::NotLeader)?;
        let partition = lead.partition.as_ref().ok_or(Refusal::UnknownGroup)?;
        if let Some(stamp) = &header.producer
            && (!header.resumes || partition.producers.contains(stamp.id))
            && let Verdict::Duplicate { base_offset } = partition
                .producers
                .check(stamp, header.count)
                .map_err(|why| self.refusal(header, why))?
        {
            let end_offset = base_offset + u64::from(header.count);
            if header.is_transactional {
                // The answer needs an entry. Kafka's clients repeat a batch after these refusals.
                if let Some(refusal @ (Refusal::DiskFull | Refusal::NotLeader)) = space_refusal {
                    return Err(refusal);
                }
                let reply =
                    self.reply_to_transactional_duplicate(stamp, data, base_offset, end_offset);
                return self.answer_as_proven_leader(ticket, reply, now_ms);
            }
            self.answer_duplicate(ticket, base_offset, end_offset);
            return Ok(());
        }
        // Only now, because a refusal states that the batch is not in the log.
        if let Some(refusal) = space_refusal {
            return Err(refusal);
        }
        if partition.sealed_by != 0 {
            return Err(Refusal::Sealed);
        }
        if header.is_transactional {
            let is_enlisted =
                |by: ProducerStamp| partition.transactions.is_enlisted(by.id, by.epoch);
            if !header.producer.is_some_and(is_enlisted) {
                let refusal = Reply::Refused(Refusal::NotEnlisted);
                return self.answer_as_proven_leader(ticket, refusal, now_ms);
            }
            if self.machine().partition().is_some_and(|state| state.transactions.is_full()) {
                return Err(Refusal::Overloaded);
            }
        }
        let context = lead.context(EntryKind::Batch, header.count, now_ms);
        let EntryContext { base_offset, append_time_ms, .. } = context;
        let bytes = data.len() as u64;
        let data =
            if self.sets_append_time { with_append_time(&data, append_time_ms) } else { data };
        let index = self.propose(&context, data)?;
        let lead = self.partition_lead_mut().expect("still leader");
        lead.next_offset = context.end_offset();
        lead.in_flight.push_back((context.end_offset(), index, bytes));
        if let Some(stamp) = &header.producer {
            lead.producers.record(stamp, header.count, base_offset);
        }
        self.waiters.add(index, Waiter::Publish { ticket, base_offset, append_time_ms });
        Ok(())
    }

    /// When librdkafka aborts, it drops the batches that await a retry, although they may be stored,
    /// and uses their sequence numbers again. Acknowledging the new records would lose them. A
    /// dropped batch can also arrive late, and be stored in the next transaction.
    #[cold]
    fn reply_to_transactional_duplicate(
        &self,
        stamp: &ProducerStamp,
        sent: Bytes,
        base_offset: u64,
        end_offset: u64,
    ) -> Reply {
        let ProducerStamp { id, epoch, sequence } = *stamp;
        let proposed = &self.partition_lead().expect("only a leader finds duplicates").transactions;
        let applied = self.machine().partition().expect("it leads a partition");

        // Aborted ranges may be forgotten, so this asks where the open transaction begins.
        let first_open = applied.transactions.first_open_of(id).unwrap_or(applied.next_offset);
        // The leader's state has the aborts of earlier terms, which may not be applied yet.
        let has_ended =
            base_offset < first_open || proposed.aborted().hides(base_offset, end_offset);
        let append_time_ms = self.applied.log_totals.append_time_ms;
        let published = Reply::Published { base_offset, append_time_ms };
        let refusal = Refusal::Sequence(SequenceError::Reused { id, sequence });
        if !proposed.is_enlisted(id, epoch) {
            return published;
        }
        if has_ended {
            return Reply::Refused(refusal);
        }

        match self.batch_at(base_offset) {
            Some(first) if has_same_records(&first.data, &sent) => published,
            Some(first) => {
                let may_be_late = proposed.may_be_late(id, epoch, first.append_time_ms);
                let mismatch = Mismatch { sent, base_offset, append_time_ms, may_be_late, refusal };
                Reply::Mismatch(Box::new(mismatch))
            }
            None => Reply::Refused(Refusal::Overloaded),
        }
    }

    /// The batch that begins at an offset, committed or not; `None` if it cannot be read. An idle
    /// partition has it only in the store.
    fn batch_at(&self, offset: u64) -> Option<LogBatch> {
        let tail = self.log().tail();
        let is_wanted = |batch: &LogBatch| batch.base_offset == offset;
        let among = |entries: &[Entry]| entries.iter().filter_map(LogBatch::of).find(is_wanted);

        let held = || tail.index_of(offset).and_then(|index| tail.entries(index, index + 1, 0));
        let stored = || {
            let store = self.log().store();
            let read = |index| store.entries(self.id, index, index + 1, 0);
            let found =
                store.locate_offset(self.id, offset).and_then(|at| at.map(read).transpose());
            found.map_err(|error| self.log().note_failed(error)).ok()?
        };
        among(&self.raft.raft.raft_log.unstable.entries).or_else(|| among(&held().or_else(stored)?))
    }

    /// A replaced leader misses the transactions that have begun or ended at its successor, so it
    /// first commits an empty record to prove that it still leads.
    #[cold]
    fn answer_as_proven_leader(
        &mut self,
        ticket: Ticket,
        reply: Reply,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        self.control(Ticket::NO_REPLY, &Control::default(), now_ms)?;
        self.answer_after(self.last_index(), [(ticket, reply)]);
        Ok(())
    }

    /// A broker acknowledges the origin of a batch that is refused for its sequence. So it gets that
    /// reason only once the first batch is committed.
    #[cold]
    fn refusal(&self, header: &BatchHeader, why: SequenceError) -> Refusal {
        let own = header.producer.filter(|by| by.id >= OWN_PRODUCERS && !by.is_message_id());
        match own.zip(self.machine().partition()) {
            Some((stamp, applied)) if applied.producers.check(&stamp, header.count).is_ok() => {
                Refusal::Overloaded
            }
            _ => Refusal::Sequence(why),
        }
    }

    /// Tells the next leader of a queue what was delivered. Returns true if it has proposed that.
    pub(crate) fn close_deliveries(&mut self) -> bool {
        let close = || {
            let mut deliveries = self.log().tail().deliveries();
            let subscription = deliveries.subscription;
            let state = self.machine().partition().filter(|_| deliveries.term == self.term())?;
            let delivered = Some(deliveries.close(state.cursors.get(subscription)?)?);
            Some(CursorUpdate { subscription, delivered, ..Default::default() })
        };
        let Some(update) = close() else { return false };

        // If this fails, the mark stays open. The record takes the time of the one before it.
        let control = Control { cursors: vec![update], ..Default::default() };
        self.control(Ticket::NO_REPLY, &control, 0).is_ok()
    }

    /// Proposes the report of a source.
    pub(crate) fn take_settled(&mut self, settled: Settled, now_ms: u64) {
        let control = Control { settled: Some(Box::new(settled.clone())), ..Default::default() };
        if self.partition_lead().is_some()
            && self.control(Ticket::NO_REPLY, &control, now_ms).is_ok()
            && let Some(lead) = self.partition_lead_mut()
        {
            lead.producers.origins.settle(&settled);
        }
    }

    fn answer_duplicate(&mut self, ticket: Ticket, base_offset: u64, end_offset: u64) {
        let lead = self.partition_lead().expect("only a leader finds duplicates");
        // A batch that is still in flight is acknowledged with its commit; any other is applied.
        let at = lead.in_flight.partition_point(|(end, ..)| *end < end_offset);
        let pending =
            (end_offset > self.machine().next_offset()).then(|| lead.in_flight.get(at)).flatten();
        let index = pending.map_or(0, |(_, index, _)| *index);
        let append_time_ms = self.applied.log_totals.append_time_ms;
        self.waiters.add(index, Waiter::Publish { ticket, base_offset, append_time_ms });
    }

    /// Proposes to cut the log, unless a cut at that place or a later one was already proposed.
    pub(crate) fn propose_cut(&mut self, cut: Cut, now_ms: u64) {
        if self
            .partition_lead()
            .is_none_or(|l| l.cut.index >= cut.index && l.cut.offset >= cut.offset)
        {
            return;
        }
        let control = Control { cut: Some(cut), ..Default::default() };
        if self.control(Ticket::NO_REPLY, &control, now_ms).is_ok()
            && let Some(lead) = self.partition_lead_mut()
        {
            lead.cut = Cut {
                index: lead.cut.index.max(cut.index),
                offset: lead.cut.offset.max(cut.offset),
            };
        }
    }

    /// Notes how far the log has come. A leader also proposes to forget the producers that have
    /// been idle for long; it then returns true.
    pub(crate) fn forget_idle_producers(&mut self, mono_ms: u64, now_ms: u64) -> bool {
        let marks = self.age_marks;
        let end = self.machine().next_offset();
        if mono_ms.saturating_sub(marks.since_ms) >= self.limits.producer_idle_ms {
            self.age_marks =
                AgeMarks { idle_offset: marks.next_offset, next_offset: end, since_ms: mono_ms };
        }
        let offset = self.age_marks.idle_offset;
        let kept = self.limits.idle_producers_kept;
        let idle = self.partition_lead().and_then(|lead| lead.producers.idle_before(offset, kept));
        let Some(forget_producers_before) = idle else { return false };
        let control = Control { forget_producers_before, ..Default::default() };
        let is_proposed = self.control(Ticket::NO_REPLY, &control, now_ms).is_ok();
        if let Some(lead) = self.partition_lead_mut().filter(|_| is_proposed) {
            lead.producers.forget_before(forget_producers_before);
        }
        is_proposed
    }

    /// Returns true if the applied cursors include every change that this leader or an earlier one
    /// has proposed.
    pub(crate) fn knows_cursors(&self) -> bool {
        self.is_leader()
            && self.partition_lead().is_some_and(|l| l.cursors_from <= self.applied.index)
    }

    /// Records that the last entry of the log changes cursors.
    pub(crate) fn proposed_cursors(&mut self) {
        let last = self.last_index();
        if let Some(lead) = self.partition_lead_mut() {
            lead.cursors_from = last;
        }
    }

    /// Builds the state of a new leader from the applied state and the `pending` entries after it.
    /// Returns `None` if the group is not a partition.
    pub(super) fn build_partition_leader(
        &self,
        pending: &[Entry],
    ) -> Result<Option<PartitionLeader>, Unsupported> {
        let Some(applied) = self.machine().partition() else { return Ok(None) };
        let producers = applied.producers.clone();
        let next_offset = applied.next_offset;
        let sealed_by = applied.sealed_by;
        let transactions = applied.transactions.clone();
        let mut end = PartitionState {
            producers,
            next_offset,
            sealed_by,
            transactions,
            ..Default::default()
        };
        let mut in_flight = VecDeque::new();
        for entry in pending {
            end.apply(entry, self.limits.feature_level_max)
                .map_err(|reason| self.unsupported(entry.index, reason))?;
            in_flight.push_back((end.next_offset, entry.index, entry.data.len() as u64));
        }
        Ok(Some(PartitionLeader {
            next_offset: self.log().tail().end_offset(),
            producers: end.producers,
            cut: Cut::default(),
            sealed_by: end.sealed_by,
            cursors_from: self.last_index(),
            in_flight,
            transactions: end.transactions,
            steps_in_flight: Vec::new(),
            reserved: Default::default(),
        }))
    }

    pub(super) fn partition_lead(&self) -> Option<&PartitionLeader> {
        self.lead.as_ref()?.partition.as_ref()
    }

    pub(super) fn partition_lead_mut(&mut self) -> Option<&mut PartitionLeader> {
        self.lead.as_mut()?.partition.as_mut()
    }
}
