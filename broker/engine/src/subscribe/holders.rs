//! The consumers of a subscription, and the messages that they hold. Asking starts no dispatcher.

use super::dispatcher::{ConsumerCommand, Holder, Resolved};
use super::{SubscriptionPartition, Subscriptions, consumer_name, cursor};
use crate::error::Error;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tokio::sync::oneshot;
use weir_core::delivery::MessageStatus;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::pattern::name::namespace;
use weir_security::{Action, Resource, Session};

/// A consumer in the partitions led here.
#[derive(Clone, Debug)]
pub struct ConsumerStatus {
    /// The name that its client chose, escaped like a string of Rust.
    pub name: String,
    /// Its principal and its connection.
    pub session: Session,
    /// Number of partitions to which it is attached.
    pub partitions: u32,
    /// Number of its leases.
    pub held: u64,
}

impl ConsumerStatus {
    fn of(Holder { identity, session, held }: Holder) -> Self {
        Self { name: consumer_name(&identity, &session).to_owned(), session, partitions: 1, held }
    }
}

/// The consumers of a subscription that a caller may see.
#[derive(Debug, Default)]
pub struct ConsumerList {
    /// Those that hold the most messages are first.
    pub consumers: Vec<ConsumerStatus>,
    /// True if there are others, which the caller may not see.
    pub has_hidden: bool,
}

impl Subscriptions {
    /// Lists at most `max` consumers in the partitions led here.
    pub async fn consumers(
        &self,
        session: &Session,
        subscription: &str,
        max: usize,
    ) -> Result<ConsumerList, Error> {
        self.engine.authorize(session, Action::Describe, Resource::Subscription(subscription))?;
        self.engine.quotas.admit_request(session).await?;
        let meta = self.engine.view.metadata();
        let found = self.find(&meta, subscription)?;
        let groups: Vec<u64> =
            meta.topics_of(&found.spec).flat_map(|topic| &topic.groups).copied().collect();

        let mut has_hidden = false;
        let mut merged = BTreeMap::<_, ConsumerStatus>::new();
        for group in groups {
            let key = (RaftGroupId(group), SubscriptionId(found.id));
            for holder in self.ask(key, ConsumerCommand::ListConsumers).await.unwrap_or_default() {
                let Session { origin, client, .. } = &holder.session;
                let id = (holder.identity.clone(), origin.peer, client.port);
                if let Some(known) = merged.get_mut(&id) {
                    known.partitions += 1;
                    known.held += holder.held;
                } else if !self.shows(session, subscription, &found.spec.topic, &holder) {
                    has_hidden = true;
                } else if merged.len() < max {
                    merged.insert(id, ConsumerStatus::of(holder));
                }
            }
        }

        let mut consumers = Vec::from_iter(merged.into_values());
        consumers.sort_by_key(|consumer| Reverse(consumer.held));
        Ok(ConsumerList { consumers, has_hidden })
    }

    /// Describes a message of a partition led here, with its holder if the caller may see that.
    pub async fn describe_message(
        &self,
        session: &Session,
        place: SubscriptionPartition,
        offset: u64,
    ) -> Result<(MessageStatus, Option<ConsumerStatus>), Error> {
        let place = self.permit_action(session, Action::Describe, place)?;
        let Resolved { name, group, subscription, spec, .. } = self.resolve(&place)?;
        self.engine.quotas.admit_request(session).await?;
        self.check_published(group, offset).await?;

        let describe = |reply| ConsumerCommand::Describe(offset, reply);
        let Some((status, holder)) = self.ask((group, subscription), describe).await else {
            let (_, cursor) = cursor(&self.engine, group, subscription).await?;
            return Ok((MessageStatus::stored(&cursor, offset), None));
        };
        let holder = holder.filter(|holder| self.shows(session, &name, &spec.topic, holder));
        Ok((status, holder.map(ConsumerStatus::of)))
    }

    /// A caller sees its own consumers, and with the grant Manage all. A reader of the topic, such as
    /// a console, sees those of the subscription's namespace, but no other tenant's.
    fn shows(&self, session: &Session, subscription: &str, topic: &str, holder: &Holder) -> bool {
        let access = &self.engine.access;
        let principal = &holder.session.principal;
        let is_of_owner = principal.namespace.as_deref() == Some(namespace(subscription));
        principal.name == session.principal.name
            || is_of_owner && access.shows(session, Action::Read, Resource::Topic(topic))
            || access.shows(session, Action::Manage, Resource::Subscription(subscription))
    }

    /// Returns the answer of a dispatcher, or `None` if none is running.
    async fn ask<T>(
        &self,
        key: (RaftGroupId, SubscriptionId),
        command: impl FnOnce(oneshot::Sender<T>) -> ConsumerCommand,
    ) -> Option<T> {
        let dispatcher = self.running.find(key)?;
        let (reply, answer) = oneshot::channel();
        dispatcher.send(command(reply)).await.ok()?;
        answer.await.ok()
    }
}
