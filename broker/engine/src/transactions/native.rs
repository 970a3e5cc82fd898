//! Transactions whose messages wait at their coordinator: commits of `weir.v1`, and half messages.

use super::stage::{StagedPublish, over_limit};
use super::{TransactionName, Transactions};
use crate::error::{Error, ErrorKind};
use crate::subscribe::SubscriptionPartition;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use weir_core::ids::RaftGroupId;
use weir_core::machine::coordinator::transactions::errand::{Errand, Wanted};
use weir_core::machine::coordinator::transactions::records::{CheckPolicy, TransactionPhase};
use weir_core::machine::coordinator::transactions::requests::*;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_records::Record;
use weir_security::{Action, Resource, Session};

/// The checks of a half message whose producer asks for nothing else.
pub const CHECKS_DEFAULT: CheckPolicy =
    CheckPolicy { after_ms: 6_000, interval_ms: 30_000, checks_max: 15 };
/// Interval at which a waiting member asks the coordinator for checks.
const CHECKS_POLLED_EVERY: Duration = Duration::from_millis(500);
/// Limit of the messages that a transaction acknowledges.
const ACKS_MAX: usize = 100_000;

/// Messages of one partition that a transaction acknowledges.
#[derive(Clone, Debug, Default)]
pub struct StagedAck {
    /// Their subscription and partition. The id of the topic suffices in the place of its name.
    pub at: SubscriptionPartition,
    /// Messages that must be leased, to any consumer.
    pub offsets: Vec<OffsetRange>,
    /// Further messages by their offsets, each with the lease that it must have.
    pub leases: Vec<(u64, u64)>,
}

/// A transaction of a native producer.
#[derive(Clone, Debug, Default)]
pub struct NativeCommit {
    /// From [`Transactions::init`].
    pub epoch: u64,
    /// Higher than that of the producer's earlier transactions.
    pub sequence: u64,
    /// What it publishes.
    pub publishes: Vec<StagedPublish>,
    /// What it acknowledges.
    pub acks: Vec<StagedAck>,
    /// Whether the call returns only once readers see its effects.
    pub waits: bool,
}

/// Asks a member of a producer group for the outcome of a half message.
#[derive(Clone, Debug)]
pub struct Question {
    /// The half message.
    pub name: TransactionName,
    /// Number of earlier checks without a decision.
    pub checks: u32,
    /// Full name of the topic of its first message; empty if that was deleted, or if the member may
    /// not publish to it.
    pub topic: String,
    /// Its first message; empty like the topic.
    pub record: Record,
}

fn check_policy(policy: CheckPolicy) -> Result<(), Error> {
    let CheckPolicy { after_ms, interval_ms, checks_max } = policy;
    let text = if after_ms > 86_400_000 {
        "the time until the first check is too long; use at most one day"
    } else if !(1_000..=CHECK_INTERVAL_MS_MAX).contains(&interval_ms) {
        "the time between checks is out of bounds; use 1 s to 10 min"
    } else if !(1..=100).contains(&checks_max) {
        "the number of checks is out of bounds; use 1 to 100"
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorKind::InvalidTransaction, text))
}

/// Commits.
impl Transactions {
    /// Starts a producer under a transactional id, and fences the earlier ones. Returns its epoch.
    pub fn init<'a>(
        &'a self,
        session: &'a Session,
        name: &'a TransactionName,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            self.admit(session, Action::Publish, name).await?;
            self.engine.quotas.admit_producer_ids(&session.principal, 1)?;
            Ok(self.ask(name, TransactionCall::Init(Init::default())).await?.producer.epoch)
        })
    }

    /// Publishes and acknowledges, all or nothing.
    pub fn commit<'a>(
        &'a self,
        session: &'a Session,
        name: &'a TransactionName,
        NativeCommit { epoch, sequence, publishes, acks, waits }: NativeCommit,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.admit(session, Action::Publish, name).await?;
            if sequence == 0 {
                let text = "the sequence of a transaction is 0; number them from 1";
                return Err(Error::new(ErrorKind::InvalidTransaction, text));
            }
            let wanted = self.wanted(session, acks)?;
            let (appends, _memory) = self.stage(session, publishes).await?;
            let targets = appends.iter().map(|step| step.target);
            let targets = BTreeSet::from_iter(targets.chain(wanted.iter().map(|w| w.partition)));
            if targets.len() > PARTICIPANTS_MAX {
                return Err(over_limit(PARTICIPANTS_MAX, "partitions"));
            }
            let numbered = Numbered { epoch, sequence };
            let commit = Commit { numbered, appends, waits, ..Default::default() };
            let coordinator = self.coordinator(name).await?;
            let errand = Errand::new(coordinator, name.0.clone(), TransactionCall::Commit(commit));
            self.send(Errand { wanted, ..errand }).await.map(drop)
        })
    }

    /// Authorizes acknowledgements, and joins those of one subscription and partition.
    fn wanted(&self, session: &Session, acks: Vec<StagedAck>) -> Result<Vec<Wanted>, Error> {
        let mut all = BTreeMap::new();
        let mut count = 0u64;
        for StagedAck { mut at, offsets, leases } in acks {
            if offsets.iter().any(|range| range.start >= range.end) {
                let text = "a range of offsets is empty; its end is the offset after its last one";
                return Err(Error::new(ErrorKind::InvalidOffsets, text));
            }
            let lengths = offsets.iter().map(|range| range.end - range.start);
            count = lengths.chain([leases.len() as u64]).fold(count, u64::saturating_add);
            if count > ACKS_MAX as u64 {
                return Err(over_limit(ACKS_MAX, "acknowledgements"));
            }
            if at.topic.is_empty() {
                at.topic = self.subscriptions.topic_with_id(&at).unwrap_or_default();
            }
            let found = self.subscriptions.locate(&self.subscriptions.permit(session, at)?)?;
            let partition = found.group.0;
            let subscription = found.subscription.0;
            let empty = || Wanted { partition, subscription, ..Default::default() };
            let wanted = all.entry((partition, subscription)).or_insert_with(empty);
            wanted.offsets.extend(offsets);
            wanted.leases.extend(leases);
        }
        Ok(all.into_values().collect())
    }
}

/// Half messages.
impl Transactions {
    /// Stores a half message, unless its name is known.
    pub fn prepare<'a>(
        &'a self,
        session: &'a Session,
        half: &'a TransactionName,
        publishes: Vec<StagedPublish>,
        policy: CheckPolicy,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.admit(session, Action::Publish, half).await?;
            check_policy(policy)?;
            if publishes.is_empty() {
                return Err(Error::new(ErrorKind::Empty, "publishes must not be empty"));
            }
            let (appends, _memory) = self.stage(session, publishes).await?;
            let prepare = Prepare { appends, policy, author: self.grantee(session) };
            self.ask(half, TransactionCall::Prepare(prepare)).await.map(drop)
        })
    }

    /// Commits a half message or rolls it back. `None` reports that a member has received its check
    /// without deciding. With `waits`, the call returns only once readers see the messages.
    pub fn decide<'a>(
        &'a self,
        session: &'a Session,
        half: &'a TransactionName,
        commits: Option<bool>,
        waits: bool,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.admit(session, Action::Publish, half).await?;
            let decide = TransactionCall::Decide(Decide { commits, waits });
            let answer = self.ask_to_decide(session, half, decide).await?;
            let is_parked = |s: &TransactionSummary| s.head.phase() == TransactionPhase::Parked;
            let Some(commits) = commits.filter(|_| answer.summaries.iter().any(is_parked)) else {
                return Ok(());
            };
            let action = if commits { "CommitHalfMessage" } else { "RollBackHalfMessage" };
            self.engine.metrics.audit.act(session, action, &half.0).end(Ok(()))
        })
    }

    /// Returns half messages of a producer group that are due for a check, and waits up to `wait`
    /// for the first. Nobody else is asked about them for 10 s. A check counts only with
    /// [`Self::decide`]. The call never creates the coordinators.
    pub fn checks<'a>(
        &'a self,
        session: &'a Session,
        group: &'a TransactionName,
        wait: Duration,
    ) -> BoxFuture<'a, Result<Vec<Question>, Error>> {
        Box::pin(async move {
            let deadline = Instant::now() + wait;
            // all half messages of a group need the same grant
            let any_half = group.half("any")?;
            self.admit(session, Action::Publish, &any_half).await?;
            loop {
                let due = match self.engine.view.metadata().coordinator_of(group.scope()) {
                    Some(_) => self.ask(group, TransactionCall::TakeChecks(())).await?.summaries,
                    None => Vec::new(),
                };
                if !due.is_empty() || Instant::now() >= deadline {
                    let questions = due.into_iter().map(|summary| self.question(session, summary));
                    return Ok(futures::future::join_all(questions).await);
                }
                tokio::time::sleep_until(deadline.min(Instant::now() + CHECKS_POLLED_EVERY)).await;
                self.authorize(session, Action::Publish, &any_half)?;
            }
        })
    }

    async fn question(&self, session: &Session, summary: TransactionSummary) -> Question {
        let step = summary.steps.into_iter().next().unwrap_or_default();
        let topic = self.engine.view.metadata().topic_of(RaftGroupId(step.target)).cloned();
        let topic = topic.map(|topic| topic.name);
        let access = &self.engine.access;
        let topic =
            topic.filter(|name| access.shows(session, Action::Publish, Resource::Topic(name)));
        let decoded = self.engine.unpacker.decode(&step.batch).await;
        let record = decoded.records.iter().flatten().next().filter(|_| topic.is_some());
        Question {
            name: TransactionName(summary.name),
            checks: summary.head.checks,
            topic: topic.unwrap_or_default(),
            record: record.cloned().unwrap_or_default(),
        }
    }
}
