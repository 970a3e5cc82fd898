//! The transactional ids under which a broker commits for the clients of queue protocols.

use crate::waiting::unthrottled;
use parking_lot::Mutex;
use std::collections::HashMap;
use tokio::time::Instant;
use weir_engine::error::{Class, Error, ErrorKind};
use weir_engine::queues::{GeneratedId, PermittedCommit};
use weir_engine::transactions::NativeCommit;
use weir_engine::{Broker, retry_until};
use weir_gateway::PATIENCE;

/// Limit of the unused transactional ids of one namespace.
const IDLE_IDS_MAX: usize = 256;

struct Id {
    generated: GeneratedId,
    /// The epoch and the sequence number of its next transaction; `None` if it needs a new epoch.
    next: Option<(u64, u64)>,
}

/// The unused transactional ids of a broker, by namespace.
#[derive(Default)]
pub struct TransactionIds(Mutex<HashMap<String, Vec<Id>>>);

/// Removes what concerns deleted queues. Returns true if there was any.
fn leave_out_deleted(broker: &Broker, commit: &mut NativeCommit) -> bool {
    let before = commit.publishes.len() + commit.acks.len();
    commit.publishes.retain(|publish| broker.has_topic(publish.topic_id));
    commit.acks.retain(|ack| broker.has_topic(ack.at.topic_id));
    commit.publishes.len() + commit.acks.len() < before
}

impl TransactionIds {
    /// Commits an authorized transaction once, through failovers and deletions of its queues.
    pub(crate) async fn commit(
        &self,
        broker: &Broker,
        permitted: PermittedCommit,
        namespace: &str,
        mut commit: NativeCommit,
    ) -> Result<(), Error> {
        leave_out_deleted(broker, &mut commit);
        if commit.publishes.is_empty() && commit.acks.is_empty() {
            return Ok(());
        }

        let deadline = Instant::now() + PATIENCE;
        let unused = self.0.lock().get_mut(namespace).and_then(Vec::pop);
        let mut id =
            unused.unwrap_or_else(|| Id { generated: GeneratedId::new(namespace), next: None });
        let session = &permitted.into_session(&id.generated);
        let name = id.generated.name();

        let mut may_be_stored = false;
        let outcome = loop {
            let attempt = async {
                let (epoch, sequence) = match id.next {
                    Some(next) => next,
                    None => {
                        let init = || unthrottled(|| broker.transactions.init(session, name));
                        let epoch = retry_until(deadline, Error::is_transient, init).await?;
                        *id.next.insert((epoch, 1))
                    }
                };

                let numbered = || NativeCommit { epoch, sequence, ..commit.clone() };
                let send = || unthrottled(|| broker.transactions.commit(session, name, numbered()));
                let is_retriable = |error: &Error| {
                    may_be_stored |= error.is_transient();
                    error.is_transient()
                };
                retry_until(deadline, is_retriable, send).await
            };
            let outcome = attempt.await;
            match outcome {
                // nothing was stored under it; after a repetition, something may have been
                Err(Error {
                    kind: ErrorKind::TransactionalIdExpired | ErrorKind::ProducerFenced,
                    ..
                }) if !may_be_stored && Instant::now() < deadline => id.next = None,
                // This broker has refused it, so its sequence number is as unused as before.
                Err(error)
                    if (error.kind.class() == Class::NotFound
                        || error.kind == ErrorKind::TopicRecreated)
                        && leave_out_deleted(broker, &mut commit) => {}
                outcome => break outcome,
            }
        };

        id.next =
            id.next.filter(|_| outcome.is_ok()).map(|(epoch, sequence)| (epoch, sequence + 1));
        let mut all = self.0.lock();
        let idle = all.entry(namespace.to_owned()).or_default();
        if idle.len() < IDLE_IDS_MAX {
            idle.push(id);
        }
        outcome
    }
}
