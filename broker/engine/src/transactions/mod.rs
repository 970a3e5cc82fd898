//! Transactions of all protocols: authorizes their requests at any broker, and passes them to the
//! leader of their coordinator. The core decides them, and carries out the decisions.
//!
//! Grants name a transactional id or a producer group like a topic: all changes need `Publish`.
//!
//! | file | owns |
//! |---|---|
//! | `native.rs` | producers of `weir.v1`, and half messages |
//! | `kafka.rs` | producers of Kafka's protocol |
//! | `status.rs` | lists, descriptions, and what operators do |
//! | `stage.rs` | the checks and the encoding of messages that a coordinator holds |
//! | `grants.rs` | what happens to an open transaction when its producer loses a grant |
//! | `route.rs` | the way to a leader, and the reservations that precede a commit |

mod grants;
mod kafka;
mod native;
mod route;
mod stage;
mod status;

pub use kafka::PartitionProducer;
pub use native::{CHECKS_DEFAULT, NativeCommit, Question, StagedAck};
pub use stage::StagedPublish;
pub use status::{ListScope, Participant, TransactionInfo, TransactionState};
pub use weir_core::machine::coordinator::transactions::records::{CheckPolicy, ProducerEpoch};
pub use weir_core::machine::coordinator::transactions::requests::{
    PARTICIPANTS_MAX, STAGED_BYTES_MAX, TIMEOUT_MS_MAX,
};

use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::groups::Groups;
use crate::names::check_not_internal;
use crate::quota::{Charge, Usage};
use crate::subscribe::Subscriptions;
use weir_core::effects::Refusal;
use weir_core::features::LEVEL_TRANSACTIONS;
use weir_core::ids::RaftGroupId;
use weir_core::machine::coordinator::transactions::errand::Errand;
use weir_core::machine::coordinator::transactions::requests::{
    TransactionAnswer, TransactionCall, scope_of,
};
use weir_security::{Action, Resource, Session};

/// Longest id of a half message, in bytes.
pub const HALF_ID_BYTES_MAX: usize = 128;

/// The name of a transactional id, of a producer group, or of a half message in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionName(String);

impl TransactionName {
    /// Names a transactional id or a producer group by a valid `namespace/name`.
    pub fn new(full_name: impl Into<String>) -> Self {
        Self(full_name.into())
    }

    /// Names a half message of this producer group.
    pub fn half(&self, id: &str) -> Result<Self, Error> {
        if !(1..=HALF_ID_BYTES_MAX).contains(&id.len()) {
            let text = format!("the id of a half message must have 1 to {HALF_ID_BYTES_MAX} bytes");
            return Err(Error::new(ErrorKind::InvalidName, text));
        }
        Ok(Self(format!("{}/{id}", self.scope())))
    }

    /// Returns an id for a half message whose producer has chosen none.
    pub fn random_id() -> String {
        uuid::Uuid::new_v4().to_string()
    }

    /// Full name of the transactional id or of the producer group.
    pub fn scope(&self) -> &str {
        scope_of(&self.0)
    }

    /// The object of the grants for this transactional id or half message.
    pub fn resource(&self) -> Resource<'_> {
        resource_of(&self.0)
    }

    /// Id of the half message, if it names one.
    pub fn half_id(&self) -> Option<&str> {
        self.0.get(self.scope().len() + 1..)
    }
}

/// A half message is granted as the topic with the name of its producer group. Prefixes must not
/// reach it, because the producer groups of RocketMQ's clients are their topics.
fn resource_of(name: &str) -> Resource<'_> {
    let scope = scope_of(name);
    if scope == name { Resource::TransactionalId(name) } else { Resource::Topic(scope) }
}

impl std::fmt::Display for TransactionName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The transactions of a cluster, for listeners. Any broker accepts all requests. After an error
/// that can pass, the outcome is unknown and the request can be repeated.
#[derive(Clone)]
pub struct Transactions {
    engine: Engine,
    groups: Groups,
    subscriptions: Subscriptions,
}

impl Transactions {
    pub(crate) fn new(engine: Engine, groups: Groups, subscriptions: Subscriptions) -> Self {
        Self { engine, groups, subscriptions }
    }

    /// Refuses a session without a grant, and any session below the feature level.
    fn authorize(
        &self,
        session: &Session,
        action: Action,
        name: &TransactionName,
    ) -> Result<(), Error> {
        self.engine.authorize(session, action, name.resource())?;
        // The name is not declared, so the grant of a namespace without objects must not suffice.
        self.engine.authorize(session, Action::Describe, Resource::Cluster)?;
        check_not_internal(name.scope())?;
        let level = self.engine.view.metadata().feature_level();
        if level < LEVEL_TRANSACTIONS {
            let text = Refusal::FeatureNotEnabled { level: level.number() }.to_string();
            return Err(self.engine.not_found(ErrorKind::FeatureNotEnabled, text));
        }
        Ok(())
    }

    /// As [`Self::authorize`], and counts a request in the quotas.
    async fn admit(
        &self,
        session: &Session,
        action: Action,
        name: &TransactionName,
    ) -> Result<(), Error> {
        self.authorize(session, action, name)?;
        self.engine.quotas.admit(Charge::call(session, Usage::Request)).await
    }

    /// Returns the coordinator of a name. The first call creates the coordinators.
    async fn coordinator(&self, name: &TransactionName) -> Result<RaftGroupId, Error> {
        self.groups.shard_or_create(name.scope()).await
    }

    /// As [`Self::ask`], for a decision. Only the coordinator knows which grants a commit needs.
    async fn ask_to_decide(
        &self,
        session: &Session,
        name: &TransactionName,
        call: TransactionCall,
    ) -> Result<TransactionAnswer, Error> {
        let committer = self.grantee(session).filter(|_| call.commits_stored());
        let errand = Errand::new(self.coordinator(name).await?, name.0.clone(), call);
        self.send(Errand { committer, ..errand }).await
    }

    /// Passes an authorized request to its coordinator.
    async fn ask(
        &self,
        name: &TransactionName,
        call: TransactionCall,
    ) -> Result<TransactionAnswer, Error> {
        let coordinator = self.coordinator(name).await?;
        self.send(Errand::new(coordinator, name.0.clone(), call)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_of_transactional_ids_do_not_reach_half_messages() {
        let name = TransactionName::new("a/billing");
        assert_eq!(name.resource(), Resource::TransactionalId("a/billing"));
        assert_eq!(name.half("1").unwrap().resource(), Resource::Topic("a/billing"));
    }
}
