//! Half messages. They have no deadline: they are decided, or parked and kept.

use super::super::records::*;
use super::super::requests::*;
use super::{DUE_MAX, KEPT_MS, TransactionLeader};

/// Time for which a decided half message is remembered, ms.
const ENDED_MS: u64 = 60 * 60_000;
/// Limit of the decided half messages that are remembered.
const ENDED_MAX: usize = 10_000;
/// Time for which a half message that was handed out for a check is not handed out again, ms.
const ASKED_MS: u64 = 10_000;
/// Limit of the half messages that one request takes for checks.
const QUESTIONS_MAX: usize = 100;
/// Size of their batches from which a request takes no further ones, bytes.
const QUESTIONS_BYTES: usize = 1 << 20;

impl TransactionLeader {
    fn half(&self, name: &str) -> Result<(Head, CheckPolicy), TransactionError> {
        let found = self.table.head(name).and_then(|head| Some((head.clone(), head.policy?)));
        found.ok_or(TransactionError::Unknown)
    }

    pub(super) fn prepare(&mut self, name: &str, half: Prepare) -> Result<(), TransactionError> {
        match self.table.head(name).map(Head::phase) {
            Some(TransactionPhase::Aborted) => return Err(TransactionError::Decided(false)),
            Some(_) => return Ok(()),
            None => self.admit(name, &half.appends, half.author.as_deref())?,
        }
        let head = Some(Head {
            phase: TransactionPhase::Open.into(),
            started_ms: self.now.log_ms,
            due_ms: self.now.log_ms + KEPT_MS,
            policy: Some(half.policy),
            author: half.author,
            check_ms: self.now.log_ms + half.policy.after_ms,
            ..Default::default()
        });
        self.record(name, TransactionUpdate { head, stage: half.appends, ..Default::default() });
        Ok(())
    }

    /// Returns the half message as it was before.
    pub(super) fn decide_half(
        &mut self,
        name: &str,
        commits: Option<bool>,
    ) -> Result<Vec<TransactionSummary>, TransactionError> {
        let (head, policy) = self.half(name)?;
        let before = self.summary(name, &self.table.by_name[name]);
        let is_committed = head.phase() == TransactionPhase::Committed;
        match commits {
            None => self.count_check(name, head, policy),
            Some(commits) if head.is_undecided() => {
                let phase =
                    if commits { TransactionPhase::Committed } else { TransactionPhase::Aborted };
                let head = Head { phase: phase.into(), due_ms: self.now.log_ms + ENDED_MS, ..head };
                self.decide(name, head, Vec::new());
            }
            Some(commits) if commits == is_committed => {}
            Some(_) => return Err(TransactionError::Decided(is_committed)),
        }
        self.asked.remove(name);
        Ok(vec![before])
    }

    /// Counts a check that was due, so that a repeated answer counts once.
    fn count_check(&mut self, name: &str, head: Head, policy: CheckPolicy) {
        if head.phase() != TransactionPhase::Open || head.check_ms > self.now.log_ms {
            return;
        }
        self.out.events.push(TransactionEvent::Checked);
        let checks = head.checks + 1;
        let head = Head { checks, check_ms: self.now.log_ms + policy.pause_ms(checks), ..head };
        if head.checks >= policy.checks_max {
            self.park(name, head);
        } else {
            self.set_head(name, head);
        }
    }

    pub(super) fn park(&mut self, name: &str, head: Head) {
        let phase = TransactionPhase::Parked.into();
        self.set_head(name, Head { phase, due_ms: u64::MAX, ..head });
    }

    pub(super) fn resume(&mut self, name: &str) -> Result<(), TransactionError> {
        let (head, _) = self.half(name)?;
        if !head.is_undecided() {
            return Err(TransactionError::Decided(head.phase() == TransactionPhase::Committed));
        }
        let head = Head {
            phase: TransactionPhase::Open.into(),
            due_ms: self.now.log_ms + KEPT_MS,
            checks: 0,
            check_ms: self.now.log_ms,
            ..head
        };
        self.set_head(name, head);
        Ok(())
    }

    pub(super) fn take_checks(&mut self, group: &str) -> Vec<TransactionSummary> {
        let key = |ms| (group.to_owned(), ms, String::new());
        let due = self.table.checks.range(key(0)..key(self.now.log_ms + 1));
        let mut questions = Vec::new();
        let mut bytes = 0;
        for (.., name) in due.filter(|(.., name)| !self.asked.contains_key(name)) {
            if questions.len() == QUESTIONS_MAX || bytes >= QUESTIONS_BYTES {
                break;
            }
            let half = &self.table.by_name[name];
            let steps = Vec::from_iter(half.staged.first().cloned());
            bytes += steps.iter().map(|step| step.batch.len()).sum::<usize>();
            questions.push(TransactionSummary { steps, ..self.summary(name, half) });
        }
        let until_ms = self.now.mono_ms + ASKED_MS;
        self.asked.extend(questions.iter().map(|question| (question.name.clone(), until_ms)));
        questions
    }

    /// Returns the decided half messages that are too old, or too many.
    pub(super) fn forgotten_halves(&self, now_ms: u64) -> Vec<String> {
        let excess = self.table.ended.len().saturating_sub(ENDED_MAX);
        let oldest = self.table.ended.iter().take(DUE_MAX).enumerate();
        let over = oldest.take_while(|(at, (ms, _))| *at < excess || *ms <= now_ms);
        over.map(|(_, (_, name))| name.clone()).collect()
    }
}
