//! Transactions of Kafka's producers. The coordinator enlists their participants, which then accept
//! batches and offsets until the decision reaches them.

use super::super::records::*;
use super::super::requests::*;
use super::{KEPT_MS, TransactionLeader};
use crate::ids::Now;
use crate::machine::channel::{Step, StepKind};
use std::collections::BTreeSet;

impl TransactionLeader {
    fn kafka_head(&self, name: &str) -> Result<Head, TransactionError> {
        let head = self.table.head(name).ok_or(TransactionError::Forgotten)?;
        if head.producer.id == 0 { Err(TransactionError::Fenced) } else { Ok(head.clone()) }
    }

    pub(super) fn enlist(&mut self, name: &str, enlist: Enlist) -> Result<(), TransactionError> {
        let Enlist { producer, participants, author } = enlist;
        let head = self.kafka_head(name)?;
        if head.producer != producer {
            return Err(TransactionError::Fenced);
        }
        if head.phase() == TransactionPhase::Expired {
            return Err(TransactionError::Expired);
        }
        let staged = self.table.by_name[name].staged.iter();
        let mut known = BTreeSet::from_iter(staged.map(|step| (step.target, step.group.clone())));
        let new = participants.into_iter().filter(|to| known.insert((to.target, to.group.clone())));
        let join = |Step { target, group, .. }| Step {
            target,
            kind: StepKind::Join.into(),
            key: producer.id,
            epoch: producer.epoch as u32,
            group,
            ..Default::default()
        };
        let stage = Vec::from_iter(new.map(join));
        if known.len() > PARTICIPANTS_MAX {
            return Err(TransactionError::TooManyParticipants);
        }
        if stage.is_empty() {
            return Ok(());
        }
        self.admit(name, &stage, author.as_deref())?;
        let head = (!head.is_undecided()).then(|| Head {
            phase: TransactionPhase::Open.into(),
            started_ms: self.now.log_ms,
            due_ms: self.now.log_ms + head.timeout_ms,
            author,
            ..head
        });
        self.record(name, TransactionUpdate { head, stage, ..Default::default() });
        Ok(())
    }

    pub(super) fn end(&mut self, name: &str, end: End) -> Result<ProducerEpoch, TransactionError> {
        use TransactionPhase::*;
        let End { producer, commits, bumps, spare_id } = end;
        let head = self.kafka_head(name)?;
        let wanted = if commits { Committed } else { Aborted };
        let is_current = head.producer == producer;
        let is_repeated = if bumps { head.previous == Some(producer) } else { is_current };
        match head.phase() {
            phase if is_repeated && phase == wanted => return Ok(head.producer),
            Committed | Aborted if is_repeated => return Err(TransactionError::Decided(!commits)),
            _ if !is_current => return Err(TransactionError::Fenced),
            // With a new epoch, nothing of the expired transaction can reach the next one.
            Expired if commits || !bumps => return Err(TransactionError::Expired),
            // A producer that aborts may not know whether its first batch has begun a transaction.
            Idle | Committed | Aborted if commits || !bumps => {
                return Err(TransactionError::NotOpen);
            }
            _ => {}
        }
        let is_open = head.is_undecided();
        let next = if bumps { producer.bumped(spare_id) } else { producer };
        let head = Head {
            phase: wanted.into(),
            due_ms: self.now.log_ms + KEPT_MS,
            producer: next,
            previous: bumps.then_some(producer),
            ..head
        };
        if is_open {
            self.decide(name, head, Vec::new());
        } else {
            self.set_head(name, head);
        }
        Ok(next)
    }

    pub(super) fn abort(&mut self, name: &str) -> Result<(), TransactionError> {
        let head = self.table.head(name).ok_or(TransactionError::Unknown)?.clone();
        match head.phase() {
            TransactionPhase::Open | TransactionPhase::Parked => self.expire(name, head),
            TransactionPhase::Aborted | TransactionPhase::Expired => {}
            TransactionPhase::Committed => return Err(TransactionError::Decided(true)),
            TransactionPhase::Idle => return Err(TransactionError::NotOpen),
        }
        Ok(())
    }

    /// Aborts an open transaction, unless it has ended since its head was read.
    pub(crate) fn abort_if_open(&mut self, name: &str, open: Head, now: Now) {
        self.now = now;
        if open.is_undecided() && self.table.head(name) == Some(&open) {
            self.expire(name, open);
        }
    }

    /// Aborts an open transaction. Its producer needs another epoch before it can begin the next.
    pub(super) fn expire(&mut self, name: &str, open: Head) {
        let phase = TransactionPhase::Expired.into();
        let head = Head { phase, due_ms: self.now.log_ms + KEPT_MS, previous: None, ..open };
        self.decide(name, head, Vec::new());
    }
}
