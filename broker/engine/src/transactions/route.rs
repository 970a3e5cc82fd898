//! Passes authorized requests to the leaders of their Raft groups. The leader of a coordinator
//! reserves the messages of a commit before it decides.

use super::Transactions;
use crate::error::{Error, ErrorKind};
use crate::retry::retry_until;
use crate::subscribe::dispatcher::ToReserve;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::coordinator::transactions::errand::{Errand, Wanted};
use weir_core::machine::coordinator::transactions::records::{ConflictKind, ReserveConflict};
use weir_core::machine::coordinator::transactions::requests::{
    Commit, TransactionAnswer, TransactionCall,
};

/// Time for which a request is repeated while its coordinator has no leader.
const REPEATED_FOR: Duration = Duration::from_secs(3);
/// Time for which a request continues even if its leader is replaced.
const GRACE_PERIOD: Duration = Duration::from_millis(100);
/// Longest wait for reservations. It is shorter than an attempt lasts.
const RESERVED_WITHIN: Duration = Duration::from_secs(5);
/// Longest wait for an answer. It covers the reservations and the wait for participants.
const ANSWERED_WITHIN: Duration = Duration::from_secs(15);

fn undecodable(error: impl std::error::Error) -> Error {
    Error::new(ErrorKind::InvalidCommand, error.to_string())
}

fn conflict(Error { kind, message, .. }: Error) -> ReserveConflict {
    let (kind, text) = match kind {
        ErrorKind::Reserved => (ConflictKind::Reserved, message),
        ErrorKind::AlreadyAcknowledged => (ConflictKind::Acknowledged, message),
        ErrorKind::NotLeased => (ConflictKind::NotLeased, message),
        _ => (ConflictKind::NotLeased, "a partition has not confirmed its leases".to_owned()),
    };
    ReserveConflict { kind: kind.into(), text }
}

/// Returns true while a coordinator changes its leader. Other transient errors, such as a
/// concurrent commit, are answers on which the client acts.
fn is_failover(error: &Error) -> bool {
    use ErrorKind::{LeaderUnreachable, LeadershipLost, NotLeader, Starting};
    matches!(error.kind, NotLeader | LeaderUnreachable | LeadershipLost | Starting)
}

impl Transactions {
    /// Passes a request to its coordinator, and repeats it during a failover.
    pub(super) async fn send(&self, errand: Errand) -> Result<TransactionAnswer, Error> {
        let deadline = Instant::now() + REPEATED_FOR;
        match retry_until(deadline, is_failover, || self.send_once(errand.clone())).await {
            // The caller has named no partition, so it cannot follow a leader.
            Err(Error { kind: ErrorKind::NotLeader, .. }) => {
                let text = "the coordinator of the transaction has no leader; retry";
                Err(Error::new(ErrorKind::LeaderUnreachable, text))
            }
            outcome => outcome,
        }
    }

    fn send_once(&self, errand: Errand) -> BoxFuture<'_, Result<TransactionAnswer, Error>> {
        Box::pin(async move {
            let view = &self.engine.view;
            let group = RaftGroupId(errand.group);
            let leader = view.leader(group).ok_or_else(|| view.not_leader(group))?;
            let answered = async {
                if leader == view.broker {
                    return self.serve(errand).await;
                }
                let meta = view.metadata();
                let to = meta.broker(leader).ok_or_else(|| view.not_leader(group))?;
                let answer = self.engine.remote.transact(to, errand.to_bytes()).await?;
                TransactionAnswer::from_bytes(answer).map_err(undecodable)
            };
            let replaced = view.wait_for_leader_change(group, leader, GRACE_PERIOD);
            tokio::select! {
                biased;
                answer = timeout(ANSWERED_WITHIN, answered) => answer.unwrap_or_else(|_| {
                    Err(Error::new(ErrorKind::NoAnswer, "the coordinator does not answer; retry"))
                }),
                () = replaced => Err(weir_core::effects::Refusal::LeadershipLost.into()),
            }
        })
    }

    /// Answers the encoded request of another broker, which has authorized it.
    pub fn serve_peer(&self, errand: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let errand = Errand::from_bytes(&errand).map_err(undecodable)?;
            Ok(self.serve(errand).await?.to_bytes())
        })
    }

    async fn serve(&self, errand: Errand) -> Result<TransactionAnswer, Error> {
        let Errand { group, name, call, wanted, source, attempt, committer } = errand;
        let group = RaftGroupId(group);
        if let Some(committer) = committer {
            self.authorize_commit(group, &name, &committer).await?;
        }

        match call {
            None => {
                for Wanted { subscription, offsets, leases, .. } in wanted {
                    let what = ToReserve { source, attempt, offsets, leases };
                    self.subscriptions.reserve(group, SubscriptionId(subscription), what).await?;
                }
                Ok(TransactionAnswer::default())
            }
            Some(TransactionCall::Commit(commit)) if !wanted.is_empty() => {
                // It continues without its caller, whose repetition would wait for the attempt.
                let this = self.clone();
                let task =
                    async move { this.reserve_and_commit(group, name, commit, wanted).await };
                tokio::spawn(task).await.unwrap_or_else(|_| Err(Error::stopping()))
            }
            Some(call) => self.coordinate(group, name, call).await,
        }
    }

    async fn coordinate(
        &self,
        coordinator: RaftGroupId,
        name: String,
        call: TransactionCall,
    ) -> Result<TransactionAnswer, Error> {
        Ok(self.engine.driver.transact(coordinator, name, call).await??)
    }

    async fn reserve_and_commit(
        &self,
        coordinator: RaftGroupId,
        name: String,
        commit: Commit,
        wanted: Vec<Wanted>,
    ) -> Result<TransactionAnswer, Error> {
        let source = self.engine.view.metadata().coordinators().position(|id| id == coordinator);
        let source = source.ok_or_else(|| self.engine.view.not_leader(coordinator))? as u32;
        let reserved = Vec::from_iter(BTreeSet::from_iter(wanted.iter().map(|w| w.partition)));
        let mut commit = Commit { reserved, ..commit };
        let begin = TransactionCall::Begin(commit.clone());
        let attempt = self.coordinate(coordinator, name.clone(), begin).await?.attempt;
        if attempt != 0 {
            let reserve = |wanted: Wanted| async move {
                let group = wanted.partition;
                let errand =
                    Errand { group, wanted: vec![wanted], source, attempt, ..Default::default() };
                let outcome = timeout(RESERVED_WITHIN, self.send_once(errand)).await;
                outcome.unwrap_or_else(|_| Err(Error::stopping())).err()
            };
            let failures = join_all(wanted.into_iter().map(reserve)).await;
            commit.conflict = failures.into_iter().flatten().next().map(conflict);
            commit.attempt = attempt;
        }
        self.coordinate(coordinator, name, TransactionCall::Commit(commit)).await
    }
}
