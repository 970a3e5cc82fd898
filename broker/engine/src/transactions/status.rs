//! Lists and descriptions of transactions, and what operators do about them.

use super::{TransactionName, Transactions};
use crate::error::{Error, ErrorKind};
use crate::quota::{Charge, Usage};
use futures::future::{BoxFuture, try_join_all};
use std::collections::BTreeSet;
use weir_core::features::LEVEL_TRANSACTIONS;
use weir_core::ids::RaftGroupId;
use weir_core::machine::channel::Step;
use weir_core::machine::coordinator::transactions::errand::Errand;
use weir_core::machine::coordinator::transactions::records::{ProducerEpoch, TransactionPhase};
use weir_core::machine::coordinator::transactions::requests::*;
use weir_security::{Action, Resource, Session};

/// State of a half message, or of the last transaction of a transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    /// The producer has had no transaction since it started.
    Idle,
    /// It is not decided.
    Open,
    /// The half message is not decided, and nobody is asked about it.
    Parked,
    /// It is committed, and a participant has not confirmed that.
    Committing,
    /// It is aborted, and a participant has not confirmed that.
    Aborting,
    /// It is committed everywhere.
    Committed,
    /// It is aborted everywhere.
    Aborted,
}

/// A partition or a consumer group in a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Participant {
    /// Full name of the topic; empty for a consumer group.
    pub topic: String,
    /// Partition of the topic.
    pub partition: u32,
    /// Full name of the consumer group; empty for a partition.
    pub group: String,
    /// Whether a leader of the partition, or of the group's coordinator, is known.
    pub has_leader: bool,
}

/// A half message, or a transactional id. Times are in ms since the epoch.
#[derive(Clone, Debug)]
pub struct TransactionInfo {
    /// Its name.
    pub name: TransactionName,
    /// Its state.
    pub state: TransactionState,
    /// Its producer, whose id is 0 unless it speaks Kafka's protocol.
    pub producer: ProducerEpoch,
    /// Longest duration of that producer's transactions, ms.
    pub timeout_ms: u64,
    /// Start of the transaction; 0 if there was none.
    pub started_ms: u64,
    /// Deadline of an open transaction, or next check of an open half message; otherwise 0.
    pub due_ms: u64,
    /// Checks that were answered without a decision.
    pub checks: u32,
    /// Size of the messages that wait for its decision, bytes.
    pub staged_bytes: u64,
    /// The participants that the caller may describe: those of an undecided transaction, or those
    /// that have not confirmed. Lists leave them out.
    pub participants: Vec<Participant>,
}

/// Which transactions a list has, of those that its caller may describe.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListScope {
    /// Also idle producers and decided half messages.
    pub includes_ended: bool,
    /// Only those of the coordinators that this broker leads.
    pub only_here: bool,
    /// Also those outside the caller's namespace.
    pub all_namespaces: bool,
}

impl Transactions {
    /// Describes a transaction, or fails with [`ErrorKind::UnknownTransaction`].
    pub fn describe<'a>(
        &'a self,
        session: &'a Session,
        name: &'a TransactionName,
    ) -> BoxFuture<'a, Result<TransactionInfo, Error>> {
        Box::pin(async move {
            self.admit(session, Action::Describe, name).await?;
            let found = self.ask_existing(name, TransactionCall::Read(())).await?.summaries.pop();
            Ok(self.info(session, found.ok_or(TransactionError::Unknown)?))
        })
    }

    /// Returns the next transactions by name; none after the last.
    pub fn list<'a>(
        &'a self,
        session: &'a Session,
        after: Option<&'a TransactionName>,
        ListScope { includes_ended, only_here, all_namespaces }: ListScope,
    ) -> BoxFuture<'a, Result<Vec<TransactionInfo>, Error>> {
        Box::pin(async move {
            // Kafka's clients expect an empty list instead of a refusal.
            if only_here && self.engine.access.lacks_grants(session)? {
                return Ok(Vec::new());
            }
            self.engine.authorize(session, Action::Describe, Resource::Cluster)?;
            self.engine.quotas.admit(Charge::call(session, Usage::Request)).await?;
            let view = &self.engine.view;
            let meta = view.metadata();
            let is_enabled = meta.feature_level() >= LEVEL_TRANSACTIONS;
            let is_asked = |id: &RaftGroupId| is_enabled && (!only_here || view.leads(*id));
            let coordinators = Vec::from_iter(meta.coordinators().filter(is_asked));
            let mut after = after.map(|name| name.0.clone()).unwrap_or_default();
            let prefix =
                if all_namespaces { String::new() } else { format!("{}/", session.namespace) };
            loop {
                let call = TransactionCall::List(List { after, includes_ended });
                let ask = |id: &_| self.send(Errand::new(*id, prefix.clone(), call.clone()));
                let answers = try_join_all(coordinators.iter().map(ask)).await?;
                let mut all = Vec::from_iter(answers.into_iter().flat_map(|one| one.summaries));
                all.sort_unstable_by(|a, b| a.name.cmp(&b.name));
                all.truncate(LISTED_MAX);
                let Some(last) = all.last() else { return Ok(Vec::new()) };
                after = last.name.clone();
                all.retain(|one| self.shows(session, super::resource_of(&one.name)));
                if !all.is_empty() {
                    return Ok(all.into_iter().map(|one| self.info(session, one)).collect());
                }
            }
        })
    }

    /// Waits until every transaction that is decided now has taken effect in all its participants.
    /// The caller must be an administrator. Returns the last step of each coordinator.
    pub async fn flush(&self) -> Result<Vec<u64>, Error> {
        let meta = self.engine.view.metadata();
        let coordinators =
            meta.coordinators().filter(|_| meta.feature_level() >= LEVEL_TRANSACTIONS);
        let flush = |id| self.send(Errand::new(id, String::new(), TransactionCall::Flush(())));
        let all = Vec::from_iter(coordinators.map(flush));
        Ok(try_join_all(all).await?.iter().map(|answer| answer.last_step).collect())
    }

    /// Aborts the open transaction of a Kafka producer, as its deadline would.
    pub async fn abort(&self, session: &Session, name: &TransactionName) -> Result<(), Error> {
        if name.half_id().is_some() {
            let text = "a half message has no deadline; decide it with a rollback";
            return Err(Error::new(ErrorKind::InvalidTransaction, text));
        }
        self.intervene(session, name, "AbortTransaction", TransactionCall::Abort(())).await
    }

    /// Starts the checks of an undecided half message again.
    pub async fn resume(&self, session: &Session, half: &TransactionName) -> Result<(), Error> {
        if half.half_id().is_none() {
            let text = "only a half message can be resumed; name its producer group and its id";
            return Err(Error::new(ErrorKind::InvalidTransaction, text));
        }
        self.intervene(session, half, "ResumeHalfMessage", TransactionCall::Resume(())).await
    }

    async fn intervene(
        &self,
        session: &Session,
        name: &TransactionName,
        action: &'static str,
        call: TransactionCall,
    ) -> Result<(), Error> {
        self.admit(session, Action::Publish, name).await?;
        let act = self.engine.metrics.audit.act(session, action, &name.0);
        act.end(self.ask_existing(name, call).await.map(drop))
    }

    /// As [`Self::ask`], but creates no coordinators.
    async fn ask_existing(
        &self,
        name: &TransactionName,
        call: TransactionCall,
    ) -> Result<TransactionAnswer, Error> {
        if self.groups.coordinators() == 0 {
            let text = TransactionError::Unknown.to_string();
            return Err(self.engine.not_found(ErrorKind::UnknownTransaction, text));
        }
        self.ask(name, call).await
    }

    fn shows(&self, session: &Session, what: Resource<'_>) -> bool {
        self.engine.access.shows(session, Action::Describe, what)
    }

    fn info(&self, session: &Session, summary: TransactionSummary) -> TransactionInfo {
        let TransactionSummary { name, head, is_unconfirmed, staged_bytes, steps } = summary;
        let state = match (head.phase(), is_unconfirmed) {
            (TransactionPhase::Open, _) => TransactionState::Open,
            (TransactionPhase::Parked, _) => TransactionState::Parked,
            (TransactionPhase::Committed, true) => TransactionState::Committing,
            (TransactionPhase::Committed, false) => TransactionState::Committed,
            (TransactionPhase::Idle, _) => TransactionState::Idle,
            (_, true) => TransactionState::Aborting,
            (_, false) => TransactionState::Aborted,
        };
        let due_ms = if head.policy.is_some() { head.check_ms } else { head.due_ms };
        let participants = steps.into_iter().filter_map(|step| self.visible(session, step));
        TransactionInfo {
            name: TransactionName(name),
            state,
            producer: head.producer,
            timeout_ms: head.timeout_ms,
            started_ms: head.started_ms,
            due_ms: if state == TransactionState::Open { due_ms } else { 0 },
            checks: head.checks,
            staged_bytes,
            participants: BTreeSet::from_iter(participants).into_iter().collect(),
        }
    }

    fn visible(&self, session: &Session, Step { target, group, .. }: Step) -> Option<Participant> {
        let has_leader = self.engine.view.leader(RaftGroupId(target)).is_some();
        if !group.is_empty() {
            let is_visible = self.shows(session, Resource::Subscription(&group));
            return is_visible.then(|| Participant { group, has_leader, ..Default::default() });
        }
        let meta = self.engine.view.metadata();
        let topic = meta.topic_of(RaftGroupId(target))?.name.clone();
        let partition = meta.assignment(RaftGroupId(target))?.partition;
        let is_visible = self.shows(session, Resource::Topic(&topic));
        is_visible.then_some(Participant { topic, partition, group, has_leader })
    }
}
