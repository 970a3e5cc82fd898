//! Finding and creating queues. Every subscription can be found as a queue.

use super::owners::Ownership;
use super::state::{Queues, is_generated};
use super::visibility::{self, PATIENCE};
use crate::auth::proof::Proof;
use crate::declarations::Object;
use crate::engine::placements;
use crate::error::{Error, ErrorKind};
use crate::subscribe::check_reads;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_core::ids::{BrokerId, SubscriptionId};
use weir_core::limits::fields::{QUEUE_BATCH_BYTES, REPLICAS};
use weir_core::machine::metadata::command::{CommandKind, DeclareQueue};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::{
    Obstacle, Owner, Phase, Queue, QueueSettings, Subscription, SubscriptionSpec, TopicSpec,
};
use weir_core::node::Node;
use weir_core::pattern::name::namespace;
use weir_security::{Action, Resource, Session};

/// Largest body of a message in a queue, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Time for which a declaration waits for the leaders of its new queue or memory topic.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// A queue to create.
#[derive(Clone, Debug, Default)]
pub struct QueueSpec {
    /// Whether its messages are synced.
    pub is_durable: bool,
    /// Whether it is in memory, and belongs to the connection.
    pub is_temporary: bool,
    /// A valid spec, which reads the topic of the queue's name.
    pub subscription: SubscriptionSpec,
    /// Its other properties, without an owner.
    pub queue: Queue,
}

/// A queue on which an action was authorized.
#[derive(Clone, Debug)]
pub struct FoundQueue {
    /// Its subscription, without the secrets of push delivery.
    pub subscription: Subscription,
    /// The session with which to take the action. Its proof covers only this queue.
    pub session: Session,
    /// Id of the subscription, if it was found for `Consume`.
    consumable: Option<SubscriptionId>,
}

impl FoundQueue {
    /// What a client has declared, unless a resource or an administrator declares the queue.
    pub fn declared(&self) -> Option<&Queue> {
        self.subscription.declared_queue().filter(|_| !self.subscription.is_administered())
    }
}

fn locked(name: &str) -> Error {
    Error::new(ErrorKind::Locked, format!("queue {name} belongs to another connection"))
}

fn still_ending(name: &str) -> Error {
    let text = format!(
        "the deleted queue {name} may have dead letters that cannot be moved now; retry, use \
         another name, or discard them with `weir topic delete`"
    );
    Error::new(ErrorKind::Locked, text)
}

impl Queues {
    /// Finds a queue for an action: `Describe`, `Consume`, `Seek` for a purge, or `Manage`. Fails
    /// with [`ErrorKind::Locked`] if another connection owns it.
    pub async fn find(
        &self,
        session: &Session,
        by: &Ownership,
        action: Action,
        name: &str,
    ) -> Result<Option<FoundQueue>, Error> {
        let found = self.engine.view.metadata().subscriptions.get(name).cloned();
        let owner = found.as_ref().and_then(Subscription::owner);
        // nobody can guess such a name, so it reveals nothing
        if !is_generated(name) || found.is_some() && owner.is_none() {
            self.engine.authorize(session, action, Resource::Subscription(name))?;
            if action == Action::Manage {
                self.engine.authorize(session, action, Resource::Topic(name))?;
            }
        }
        let Some(mut subscription) = found else { return Ok(None) };
        if let Some(owner) = owner.filter(|owner| *owner != by.owner || subscription.is_ending) {
            return Box::pin(self.remove_if_ended(&subscription, owner)).await.map(|()| None);
        }
        subscription.spec.push = None;
        if let Some(declared) = &mut subscription.governed {
            declared.spec.push = None;
        }

        let consumable = (action == Action::Consume).then_some(SubscriptionId(subscription.id));
        let session = if consumable.is_some() && owner.is_none() {
            // A consumer gets no proof, so that it ends with its grant.
            session.clone()
        } else {
            Proof::Attach { queue: name.to_owned(), may_purge: action == Action::Seek }
                .attach_to(session)
        };
        Ok(Some(FoundQueue { subscription, session, consumable }))
    }

    /// Returns a session that may read one topic of a queue that was found for `Consume`.
    pub fn authorize_browsing(&self, queue: &FoundQueue, topic: &str) -> Result<Session, Error> {
        let name = &queue.subscription.name;
        let Some(id) = queue.consumable else {
            return Err(Error::new(
                ErrorKind::Denied,
                format!("only a consumer may browse {name}"),
            ));
        };

        let meta = self.engine.view.metadata();
        if !meta.topics.contains_key(topic) {
            return Err(self.engine.unknown_topic(topic));
        }
        let deleted =
            || Error::new(ErrorKind::UnknownSubscription, format!("queue {name} was deleted"));
        check_reads(&meta, meta.subscription_by_id(id).ok_or_else(deleted)?, topic)?;

        Ok(Proof::Browse { topic: topic.to_owned() }.attach_to(&queue.session))
    }

    /// Deletes a temporary queue, or fails if its connection still has it.
    async fn remove_if_ended(&self, queue: &Subscription, owner: Owner) -> Result<(), Error> {
        let Subscription { name, id, .. } = queue;
        // It only waits for its dead letters, which a short pause of its broker must not lose.
        if queue.is_ending {
            // The supervisor repeats the attempts, so that clients which retry cause no writes.
            let obstacle = queue.closing.as_ref().map(|closing| closing.obstacle());
            let is_blocked = obstacle == Some(Obstacle::DeadLetters);
            return if is_blocked { Ok(()) } else { self.remove(name, *id).await };
        }

        let broker = BrokerId(owner.broker);
        let is_here = broker == self.engine.view.broker;
        if !is_here && visibility::is_unreachable(&self.engine, broker).await {
            return self.give_up(name, *id).await;
        }

        let has_ended = is_here && !self.owners.is_open(owner);
        if has_ended { self.remove(name, *id).await } else { Err(locked(name)) }
    }

    /// Creates a queue that [`Self::find`] has not found. Another client may have created it
    /// meanwhile, so the caller compares the result with what it wanted.
    pub fn declare<'a>(
        &'a self,
        session: &'a Session,
        by: &'a Ownership,
        spec: QueueSpec,
    ) -> BoxFuture<'a, Result<FoundQueue, Error>> {
        Box::pin(async move {
            let name = &spec.subscription.topic;
            self.authorize_declaration(session, &spec)?;
            if self.engine.view.metadata().is_ending(name) {
                return Err(still_ending(name));
            }

            if spec.is_temporary {
                self.owners.admit(by.owner)?;
                self.await_own_memory().await;
                let _turn = self
                    .engine
                    .admit_declaration(session, name, "", Object::TemporaryQueue)
                    .await?;
                self.change(|meta| self.command(meta, &spec, Some(by.owner))).await?;
            } else {
                let _turn = self.engine.admit_declaration(session, name, "", Object::Queue).await?;
                let act = self.engine.metrics.audit.act(session, "DeclareQueue", name);
                act.end(self.change(|meta| self.command(meta, &spec, None)).await)?;
            }
            let found = self.find(session, by, Action::Describe, name).await?;
            let gone =
                || Error::new(ErrorKind::Stale, format!("{name} was deleted at once; retry"));
            let found = found.ok_or_else(gone)?;
            if found.subscription.owner().is_some() {
                self.owners.add(by.owner, found.subscription.id, name);
            }
            futures::future::join(visibility::spread(&self.engine), self.await_partitions(name))
                .await;
            Ok(found)
        })
    }

    /// Authorizes the spec that makes a subscription a queue. What stays as it is needs no grant.
    pub(crate) fn authorize_settings(
        &self,
        session: &Session,
        name: &str,
        settings: &QueueSettings,
    ) -> Result<(), Error> {
        let meta = self.engine.view.metadata();
        if meta.subscriptions.get(name).and_then(|old| old.spec.queue.as_deref()) == Some(settings)
        {
            return Ok(());
        }

        self.engine.authorize(session, Action::Manage, Resource::Topic(name))?;
        let Some(to) = &settings.dead_letters else { return Ok(()) };
        self.authorize_forwarding(session, name, &to.exchange, to.key.as_deref())
    }

    pub(super) fn authorize_declaration(
        &self,
        session: &Session,
        spec: &QueueSpec,
    ) -> Result<(), Error> {
        let name = &spec.subscription.topic;
        let authorize = |action, on| self.engine.authorize(session, action, on);
        if spec.is_temporary && is_generated(name) {
            authorize(Action::Consume, Resource::TemporaryQueues(namespace(name)))?;
        } else {
            authorize(Action::Manage, Resource::Topic(name))?;
            authorize(Action::Manage, Resource::Subscription(name))?;
        }
        let Some(to) = &spec.queue.dead_letters else { return Ok(()) };
        self.authorize_forwarding(session, name, &to.exchange, to.key.as_deref())
    }

    fn command(
        &self,
        meta: &Metadata,
        spec: &QueueSpec,
        owner: Option<Owner>,
    ) -> Result<CommandKind, Error> {
        self.declaration(meta, spec, owner).map(CommandKind::DeclareQueue)
    }

    pub(super) fn declaration(
        &self,
        meta: &Metadata,
        spec: &QueueSpec,
        owner: Option<Owner>,
    ) -> Result<Box<DeclareQueue>, Error> {
        let name = spec.subscription.topic.clone();
        let is_active = |id: &u64| meta.brokers.get(id).is_some_and(|b| b.phase() == Phase::Active);
        let is_small = meta.brokers.keys().filter(|id| is_active(id)).count() < 3;
        let replicas = self.engine.settings.borrow().topic_defaults.replicas;
        let replicas = replicas.unwrap_or(if is_small { 1 } else { REPLICAS.default as u32 });
        let topic = TopicSpec {
            partitions: 1,
            replicas: if owner.is_some() { 1 } else { replicas | 1 },
            message_bytes_max: QUEUE_BATCH_BYTES,
            quorum_memory: !spec.is_durable && owner.is_none(),
            memory: owner.is_some(),
            until_acknowledged: true,
            ..Default::default()
        };
        let brokers = match owner.map(|owner| owner.broker).filter(is_active) {
            Some(here) => vec![here],
            None => placements(meta, &self.engine.view.outages(), "", &topic)?.remove(0).brokers,
        };
        Ok(Box::new(DeclareQueue {
            name,
            topic,
            subscription: spec.subscription.clone(),
            queue: Queue { owner, ..spec.queue.clone() },
            brokers,
            binding: None,
        }))
    }

    /// Waits until the start of this broker is recorded, which deletes its temporary queues and
    /// replaces its memory topics.
    pub(crate) async fn await_own_memory(&self) {
        let deadline = Instant::now() + PATIENCE;
        let holds = || self.engine.driver.inspect(Node::holds_memory_topics);
        while matches!(holds().await, Ok(false)) && Instant::now() < deadline {
            sleep(visibility::PAUSE).await;
        }
    }

    /// Spares the first publisher and the first consumer their backoff. Even a partition that needs
    /// no election opens only after its shard has received the metadata.
    pub(crate) async fn await_partitions(&self, topic: &str) {
        self.engine.view.wait_for_leaders(topic, Instant::now() + LEADER_TIMEOUT).await;
    }
}
