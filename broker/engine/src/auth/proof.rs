//! Proof that a request was authorized as a whole, so that its parts need no grants of their own.
//! For example, the grant to publish to an exchange also covers the queues that are bound to it.

use std::collections::BTreeSet;
use std::sync::Arc;
use weir_security::{Action, Resource, Session};

/// What a session may do in addition to its grants. No proof allows a change of the metadata.
pub(crate) enum Proof {
    /// Publish to a topic to which a message was routed.
    Publish { topic: String },
    /// Attach to a queue, which counting and purging also require.
    Attach { queue: String, may_purge: bool },
    /// Read a topic in order to browse its queue.
    Browse { topic: String },
    /// Commit messages to topics, and acknowledgements to queues.
    Commit { transactional_id: String, topics: BTreeSet<String>, queues: BTreeSet<String> },
    /// The broker that has forwarded the call holds a proof. It does not send the objects.
    Forwarded,
}

impl Proof {
    /// Returns a copy of a session that carries this proof.
    pub(crate) fn attach_to(self, session: &Session) -> Session {
        Session { proof: Some(Arc::new(self)), ..session.clone() }
    }

    #[inline]
    fn of(session: &Session) -> Option<&Self> {
        session.proof.as_deref()?.downcast_ref()
    }

    fn covers(&self, action: Action, resource: Resource<'_>) -> bool {
        use Action::{Administer, Consume, Describe, Manage, Publish, Read, Seek};
        use Resource::{Cluster, Subscription, Topic, TransactionalId};

        match (self, action, resource) {
            (_, Manage | Administer, _) => false,
            (Self::Forwarded, ..) => true,

            (Self::Publish { topic }, Publish, Topic(name)) => name == topic,
            (Self::Publish { .. }, Publish, Cluster) => true, // allocates producer ids

            (Self::Attach { queue, .. }, Consume, Subscription(name)) => name == queue,
            (Self::Attach { queue, may_purge: true }, Seek, Subscription(name)) => name == queue,
            (Self::Browse { topic }, Read, Topic(name)) => name == topic,

            (Self::Commit { transactional_id, .. }, Publish, TransactionalId(name)) => {
                name == transactional_id
            }
            (Self::Commit { topics, .. }, Publish, Topic(name)) => topics.contains(name),
            (Self::Commit { queues, .. }, Consume, Subscription(name)) => queues.contains(name),
            (Self::Commit { .. }, Describe, Cluster) => true, // every transaction requires this

            _ => false,
        }
    }
}

/// Returns true if a session carries proof for an action.
#[inline]
pub(crate) fn is_proven(session: &Session, action: Action, resource: Resource<'_>) -> bool {
    Proof::of(session).is_some_and(|proof| proof.covers(action, resource))
}

/// Returns true if a session carries any proof. A forwarded call tells its receiver only this.
pub fn has_proof(session: &Session) -> bool {
    Proof::of(session).is_some()
}

/// Accepts the word of a verified broker that it holds a proof for a call that it has forwarded.
/// The session of a client that is connected here is returned unchanged.
pub fn trust_forwarder(session: Session) -> Session {
    if session.via.is_some() { Proof::Forwarded.attach_to(&session) } else { session }
}
