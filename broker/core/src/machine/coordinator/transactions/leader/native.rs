//! Transactions of native producers. One record has their messages and their decision.
//!
//! Messages to acknowledge are reserved before, by an attempt that only this leader knows. Nothing
//! can commit an attempt that it does not know, so it releases such reservations when a partition
//! asks (presumed abort).

use super::super::records::*;
use super::super::requests::*;
use super::super::table::steps_bytes;
use super::attempts::Attempt;
use super::{KEPT_MS, TransactionLeader};
use crate::ids::Now;
use crate::machine::channel::{Step, StepKind};

fn release(target: u64, attempt: u64) -> Step {
    Step { target, kind: StepKind::Release.into(), key: attempt, ..Default::default() }
}

impl TransactionLeader {
    /// Returns the head of a producer whose transaction is new, `None` if that is committed, and
    /// otherwise the refusal.
    fn check_new(&self, name: &str, of: Numbered) -> Result<Option<&Head>, TransactionError> {
        let head = self.table.head(name).ok_or(TransactionError::Forgotten)?;
        if head.producer != (ProducerEpoch { id: 0, epoch: of.epoch }) {
            return Err(TransactionError::Fenced);
        }
        if of.sequence > head.sequence {
            return Ok(Some(head));
        }
        if of.sequence < head.sequence || of.sequence == 0 {
            return Err(TransactionError::Superseded(head.sequence));
        }
        head.conflict.clone().map_or(Ok(None), |why| Err(TransactionError::Conflict(why)))
    }

    /// Returns the id of a new attempt, or 0 if the transaction is committed.
    pub(super) fn begin(&mut self, name: &str, commit: &Commit) -> Result<u64, TransactionError> {
        let numbered = commit.numbered;
        if self.check_new(name, numbered)?.is_none() {
            return Ok(0);
        }
        if self.attempts.by_name.get(name).is_some_and(|other| other.numbered == numbered) {
            return Err(TransactionError::Concurrent);
        }
        self.admit(name, &commit.appends, None)?;
        let id = self.attempts.next_id();
        let releases = Vec::from_iter(commit.reserved.iter().map(|target| release(*target, id)));
        let bytes = steps_bytes(name, commit.appends.iter().chain(&releases));
        let attempt = Attempt { id, numbered, bytes, begun: self.now };
        self.attempts.by_name.insert(name.to_owned(), attempt);
        Ok(id)
    }

    pub(super) fn commit(&mut self, name: &str, commit: Commit) -> Result<(), TransactionError> {
        let Commit { numbered, appends, attempt, reserved, mut conflict, .. } = commit;
        let known = self.attempts.take(name, attempt);
        let mut stage = Vec::from_iter(reserved.iter().map(|target| release(*target, attempt)));
        let head = match self.check_new(name, numbered) {
            Ok(Some(head)) => head.clone(),
            decided => {
                let decided = decided.map(drop);
                if known.is_some() {
                    self.record("", TransactionUpdate { send: stage, ..Default::default() });
                }
                return decided;
            }
        };
        if attempt == 0 {
            self.admit(name, &appends, None)?;
        } else if known.is_none() {
            let text = "its coordinator has changed while its messages were reserved".to_owned();
            conflict.get_or_insert(ReserveConflict { text, ..Default::default() });
        }
        let phase = match conflict {
            Some(_) => TransactionPhase::Aborted,
            None => {
                stage.extend(appends);
                TransactionPhase::Committed
            }
        };
        let head = Head {
            phase: phase.into(),
            started_ms: known.map_or(self.now, |attempt| attempt.begun).log_ms,
            due_ms: self.now.log_ms + KEPT_MS,
            sequence: numbered.sequence,
            conflict: conflict.clone(),
            ..head
        };
        self.decide(name, head, stage);
        conflict.map_or(Ok(()), |why| Err(TransactionError::Conflict(why)))
    }

    /// Releases the reservation of an attempt in a partition, unless it may still be committed. The
    /// release of one that is committed precedes this one in the channel.
    pub(crate) fn doubted(&mut self, target: u64, attempt: u64, now: Now) {
        self.now = now;
        let is_release =
            |queued: &Queued| queued.step.kind() == StepKind::Release && queued.step.key == attempt;
        let is_known = self.attempts.by_name.values().any(|known| known.id == attempt)
            || self.table.channels.get(&target).is_some_and(|all| all.iter().any(is_release));
        if !is_known {
            let send = vec![release(target, attempt)];
            self.record("", TransactionUpdate { send, ..Default::default() });
        }
    }
}
