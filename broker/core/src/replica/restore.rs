//! The part of a partition's leader in a restore. It appends batches with the offsets and append
//! times of their backup, or seals a partition that the restore replaces. Every request can be
//! repeated, also at another leader.

use crate::effects::Refusal;
use crate::entry::{Control, CursorUpdate, Cut, EntryContext, EntryKind};
use crate::ids::Ticket;
use crate::replica::Replica;
use crate::replica::leader_state::Waiter;
use crate::replica::tail::LogBatch;

/// A part of the restored log of a partition. Its fields are written in their order.
#[derive(Clone, Debug, Default)]
pub struct RestoredPart {
    /// Moves the start of the log forward to this offset, and also its end if that is lower.
    pub start: u64,
    /// Consecutive batches without producers. Those that the log already has are left out.
    pub batches: Vec<LogBatch>,
    /// Cursors under their [`staged_id`](crate::machine::partition::cursor::staged_id).
    pub cursors: Vec<CursorUpdate>,
}

impl Replica {
    /// Proposes a part of a restored log. The reply has the end of the log as its offset.
    pub(crate) fn restore(
        &mut self,
        ticket: Ticket,
        part: RestoredPart,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        self.restore_start(part.start)?;
        for batch in part.batches {
            self.restore_batch(batch, now_ms)?;
        }
        if !part.cursors.is_empty() {
            // with the time of the last batch, which the checkpoints keep for retention
            let control = Control { cursors: part.cursors, ..Default::default() };
            self.control(Ticket::NO_REPLY, &control, 0)?;
        }
        // What an earlier attempt has appended may not be committed yet.
        let base_offset = self.proposed_end()?;
        let waiter = Waiter::Publish { ticket, base_offset, append_time_ms: 0 };
        self.waiters.add(self.last_index(), waiter);
        Ok(())
    }

    fn proposed_end(&self) -> Result<u64, Refusal> {
        let lead = self.current_lead().ok_or(Refusal::NotLeader)?;
        Ok(lead.partition.as_ref().ok_or(Refusal::UnknownGroup)?.next_offset)
    }

    fn restore_start(&mut self, start: u64) -> Result<(), Refusal> {
        while self.proposed_end()? < start {
            let skip = u32::try_from(start - self.proposed_end()?).unwrap_or(u32::MAX);
            let lead = self.current_lead().ok_or(Refusal::NotLeader)?;
            let context = lead.context(EntryKind::Control, skip, 0);
            self.propose(&context, Control { skip, ..Default::default() }.to_bytes())?;
            self.partition_lead_mut().expect("still leader").next_offset = context.end_offset();
        }
        if start > self.machine().start_offset() {
            let cut = Some(Cut { index: 0, offset: start });
            self.control(Ticket::NO_REPLY, &Control { cut, ..Default::default() }, 0)?;
        }
        Ok(())
    }

    fn restore_batch(&mut self, batch: LogBatch, now_ms: u64) -> Result<(), Refusal> {
        let end = self.proposed_end()?;
        if batch.end_offset() <= end {
            return Ok(());
        }
        if batch.base_offset != end {
            return Err(Refusal::Misplaced { offset: batch.base_offset, end });
        }
        // A time in the future would be that of all later records, too.
        let append_time_ms = batch.append_time_ms.min(now_ms);
        let kind = EntryKind::Batch;
        let context = EntryContext { kind, base_offset: end, count: batch.count, append_time_ms };
        let bytes = batch.data.len() as u64;
        let index = self.propose(&context, batch.data)?;
        let lead = self.partition_lead_mut().expect("still leader");
        lead.next_offset = context.end_offset();
        lead.in_flight.push_back((context.end_offset(), index, bytes));
        Ok(())
    }

    /// Proposes to refuse all publishes for the sake of a restore. The partition must have no record,
    /// committed or not, beside those before `copied_end`.
    pub(crate) fn seal(
        &mut self,
        ticket: Ticket,
        restore: u64,
        copied_end: u64,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        if self.proposed_end()? > self.machine().start_offset().max(copied_end) {
            // A new leader may not have applied the start of its log.
            return Err(if self.serves() { Refusal::HasRecords } else { Refusal::NotLeader });
        }
        self.set_seal(ticket, restore, now_ms)
    }

    /// As [`Self::seal`], whatever the partition holds. `holder` is the id of a restore, or of an
    /// attempt to delete a queue, or 0 to accept publishes again.
    pub(crate) fn set_seal(
        &mut self,
        ticket: Ticket,
        holder: u64,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        // A delayed request of an earlier holder must not let the seal end with that one.
        let seal = if holder == 0 { 0 } else { holder.max(self.sealed_by()) };
        self.control(ticket, &Control { seal: Some(seal), ..Default::default() }, now_ms)?;
        self.partition_lead_mut().ok_or(Refusal::UnknownGroup)?.sealed_by = seal;
        Ok(())
    }

    /// The restore for which this leader refuses publishes; 0 for none.
    pub(crate) fn sealed_by(&self) -> u64 {
        self.partition_lead().map_or(0, |lead| lead.sealed_by)
    }
}
