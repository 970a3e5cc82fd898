//! The leader of a partition as a participant of transactions: takes the steps of coordinators, and
//! asks them about reservations that remain.

use crate::batch::{
    BatchHeader, ProducerStamp, with_append_time, with_decision_time, with_producer,
};
use crate::effects::Refusal;
use crate::entry::{Control, EntryKind};
use crate::features::{FeatureLevel, LEVEL_SAFEGUARDS};
use crate::ids::Ticket;
use crate::machine::channel::{
    ChannelMessage, Content, Pressure, Receipt, Step, StepKind, Steps, TakenStep,
};
use crate::machine::coordinator::transactions::requests::TransactionEvent;
use crate::machine::partition::cursor::Cursors;
use crate::replica::Replica;
use crate::replica::leader_state::Waiter;
use std::collections::BTreeSet;

/// Size of the uncommitted batches of coordinators from which a partition takes no further one,
/// bytes. Raft's limit must leave space for the window of the publishers.
const IN_FLIGHT_BYTES: usize = 8 << 20;

impl Replica {
    /// Takes the steps that are new, as far as it can. A batch also needs `has_space`. The receipt
    /// follows once they are committed. Returns the size of the appended batches.
    pub(crate) fn take_steps(
        &mut self,
        source: u32,
        Steps { mut steps, mut later_ends }: Steps,
        pressure: Pressure,
        has_space: bool,
        level: FeatureLevel,
        now_ms: u64,
    ) -> usize {
        if level < LEVEL_SAFEGUARDS {
            steps.iter_mut().chain(&mut later_ends).for_each(|step| step.decided_ms = 0);
        }

        let taken = |replica: &Self| {
            Some(replica.current_lead()?.partition.as_ref()?.transactions.taken.last(source))
        };
        let Some(last) = taken(self) else { return 0 };
        let mut appended_bytes = 0;
        let mut new = steps.into_iter().filter(|step| step.number > last);
        while let Some(step) = new.next() {
            let bytes = step.batch.len();
            let result = match step.kind() {
                StepKind::Append if !has_space => {
                    let number = taken(self).expect("still leader");
                    self.take_ends_early(source, number, new.chain(later_ends), level, now_ms);
                    break;
                }
                StepKind::Append => self.append_step(source, &step, now_ms),
                _ => self.propose_step(TakenStep { source, step }, level, now_ms),
            };
            if result.is_err() {
                break; // the coordinator sends the rest again
            }
            appended_bytes += bytes;
        }
        let number = taken(self).expect("still leader");
        self.send_receipt(source, Receipt { number, pressure: pressure.into() });
        appended_bytes
    }

    /// Takes the ends among steps that wait behind a batch. Their transactions hold back retention,
    /// which may be the only way to make space for that batch.
    ///
    /// They get the `number` of the last step in order, so they are sent again. No join overtakes
    /// the batch, so only the first end of a producer finds it enlisted, and only once.
    fn take_ends_early(
        &mut self,
        source: u32,
        number: u64,
        waiting: impl Iterator<Item = Step>,
        level: FeatureLevel,
        now_ms: u64,
    ) {
        for step in waiting {
            let applied = self.machine().partition();
            if !applied.is_some_and(|state| state.transactions.is_ended_by(source, &step)) {
                continue;
            }
            let overtaking_number = if step.decided_ms > 0 { step.number } else { 0 };
            let step = Step { number, overtaking_number, ..step };
            if self.propose_step(TakenStep { source, step }, level, now_ms).is_err() {
                return;
            }
        }
    }

    /// Sends a receipt once everything that is proposed now is committed.
    pub(super) fn send_receipt(&mut self, source: u32, receipt: Receipt) {
        self.waiters.add(self.last_index(), Waiter::Receipt { source, receipt });
    }

    fn propose_step(
        &mut self,
        taken: TakenStep,
        level: FeatureLevel,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        let dates_visibility = level >= LEVEL_SAFEGUARDS && taken.step.kind() == StepKind::End;
        let control =
            Control { step: Some(Box::new(taken.clone())), dates_visibility, ..Default::default() };
        self.control(Ticket::NO_REPLY, &control, now_ms)?;

        let time_ms = now_ms.max(self.applied_time_ms());
        let lead = self.partition_lead_mut().expect("still leader");
        lead.transactions.take(&taken, &mut Cursors::default(), time_ms);
        Ok(())
    }

    fn append_step(&mut self, source: u32, step: &Step, now_ms: u64) -> Result<(), Refusal> {
        let applied = self.applied.index;
        let partition = self.partition_lead_mut().ok_or(Refusal::NotLeader)?;
        partition.steps_in_flight.retain(|(index, _)| *index > applied);
        let in_flight: usize = partition.steps_in_flight.iter().map(|(_, bytes)| bytes).sum();
        if in_flight >= IN_FLIGHT_BYTES || partition.sealed_by != 0 {
            return Err(Refusal::Overloaded);
        }
        // A broker has encoded it, and checksums have protected it since.
        let records =
            BatchHeader::check_stored(&step.batch).map_err(|_| Refusal::Overloaded)?.count;
        let lead = self.current_lead().ok_or(Refusal::NotLeader)?;
        let context = lead.context(EntryKind::Batch, records, now_ms);
        let mut data = with_producer(&step.batch, ProducerStamp::of_step(source, step.number));
        data = with_decision_time(data, step.decided_ms, context.append_time_ms);
        if self.sets_append_time {
            data = with_append_time(&data, context.append_time_ms);
        }
        let bytes = data.len();
        let index = self.propose(&context, data)?;
        let lead = self.partition_lead_mut().expect("still leader");
        lead.next_offset = context.end_offset();
        lead.in_flight.push_back((context.end_offset(), index, bytes as u64));
        lead.steps_in_flight.push((index, bytes));
        lead.transactions.taken.record(source, step.number);
        let partition = self.id.0;
        self.outbox.events.push(TransactionEvent::Appended { partition, records, bytes });
        Ok(())
    }

    /// Asks about the reservations that the previous call has found, too. Returns true if it has.
    pub(crate) fn doubt_reservations(&mut self) -> bool {
        let state = self.applied.machine.partition();
        let lead = self.lead.as_mut().and_then(|lead| lead.partition.as_mut());
        let Some((state, lead)) = state.zip(lead) else { return false };
        let all = state.transactions.reservations().map(|one| (one.source, one.attempt));
        let before = std::mem::replace(&mut lead.reserved, BTreeSet::from_iter(all));
        let target = self.id.0;
        let doubt = |&(source, attempt): &(u32, u64)| ChannelMessage {
            source,
            target,
            content: Some(Content::Doubt(attempt)),
        };
        self.outbox.messages.extend(before.intersection(&lead.reserved).map(doubt));
        !self.outbox.messages.is_empty()
    }

    /// Tells readers which batches they must not see. This precedes each move of the high watermark.
    pub(super) fn publish_transactions(&self) {
        if let Some(state) = self.machine().partition().filter(|state| state.has_transactions()) {
            self.log().tail().set_visible_times(&state.visible_times);
            let transactions = &state.transactions;
            self.log().tail().set_transactions(transactions.first_open(), transactions.aborted());
        }
    }
}
