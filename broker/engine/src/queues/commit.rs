//! Authorizes a transaction that a broker commits for the client of a queue protocol.

use super::owners::Ownership;
use super::route::Target;
use super::state::Queues;
use crate::auth::proof::Proof;
use crate::error::Error;
use crate::transactions::{StagedAck, TransactionName};
use std::collections::BTreeSet;
use weir_security::{Action, Session};

/// A random transactional id. It needs no grant, because it cannot belong to another producer.
pub struct GeneratedId(TransactionName);

impl GeneratedId {
    /// Generates an id in a namespace.
    pub fn new(namespace: &str) -> Self {
        Self(TransactionName::new(format!("{namespace}/amqp-{}", TransactionName::random_id())))
    }

    /// The name under which transactions are committed.
    pub fn name(&self) -> &TransactionName {
        &self.0
    }
}

/// The topics and queues that a client may use in one transaction.
#[derive(Clone)]
pub struct PermittedCommit {
    session: Session,
    topics: BTreeSet<String>,
    queues: BTreeSet<String>,
}

impl PermittedCommit {
    /// Returns the session that may commit the transaction under an id.
    pub fn into_session(self, id: &GeneratedId) -> Session {
        let Self { session, topics, queues } = self;
        Proof::Commit { transactional_id: id.0.to_string(), topics, queues }.attach_to(&session)
    }
}

impl Queues {
    /// Permits a commit of routed messages and of acknowledgements. Fails unless the client may
    /// still consume the queues of the acknowledgements.
    pub async fn permit_commit(
        &self,
        session: &Session,
        ownership: &Ownership,
        targets: &[Target],
        acks: &[StagedAck],
    ) -> Result<PermittedCommit, Error> {
        let queues = BTreeSet::from_iter(acks.iter().map(|ack| ack.at.subscription.clone()));
        for queue in &queues {
            self.find(session, ownership, Action::Consume, queue).await?;
        }

        let topics = targets.iter().map(|target| target.topic().to_owned()).collect();
        Ok(PermittedCommit { session: session.clone(), topics, queues })
    }
}
