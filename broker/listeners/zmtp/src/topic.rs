//! The topic of a listener. The first peer creates a memory topic if there is none. Its subscription
//! is left to the first peer that needs one, because it would stop publishers that have no workers.

use crate::handshake::Socket;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{ApplySubscription, ApplyTopic};
use weir_proto::v1;
use weir_queues::QueueClient;
use weir_rpc::declare;
use weir_security::Action;

/// Messages that wait for workers before senders wait, in bytes.
const BACKLOG_BYTES: u64 = 16 << 20;
/// Retention of the messages that no subscription needs, for subscribers that are behind, ms.
const UNREAD_MS: u64 = 10_000;

fn topic_spec() -> v1::TopicSpec {
    v1::TopicSpec {
        partitions: 1,
        replicas: 1,
        memory: true,
        until_acknowledged: true,
        retention_ms: Some(UNREAD_MS),
        message_bytes_max: Some(BACKLOG_BYTES as u32),
        ..Default::default()
    }
}

fn subscription_spec(topic: &str) -> v1::SubscriptionSpec {
    let quota =
        v1::BacklogQuota { messages: None, bytes: Some(BACKLOG_BYTES), refuse_publish: true };
    v1::SubscriptionSpec {
        topic: topic.to_owned(),
        mode: v1::SubscriptionMode::Shared.into(),
        backlog_quota: Some(quota),
        ..Default::default()
    }
}

/// Creates what a peer needs and may create. Returns the full name of the topic.
pub(crate) async fn prepare(
    client: &mut QueueClient,
    listener: &str,
    socket: Socket,
) -> Result<String, Error> {
    client.catch_up().await?;
    let (broker, session) = (client.broker(), &client.session);
    let topic = broker.settings().borrow().listener(listener).and_then(|of| of.topic.clone());
    let name =
        weir_rpc::names::Names(&client.namespace).full(&topic.ok_or_else(Error::stopping)?)?;
    let spec = declare::topic(Some(topic_spec()))?;
    if broker.partition_route(&name, 0).is_none() {
        let change = ApplyTopic { name: name.clone(), spec: spec.clone(), ..Default::default() };
        let created = broker.apply_topic_if(session, change, Some(0)).await;
        // another peer may have been faster
        client.queues().spread().await;
        if broker.partition_route(&name, 0).is_none() {
            return Err(created
                .err()
                .unwrap_or_else(|| Error::new(ErrorKind::Stale, "the topic was deleted at once")));
        }
    }
    // the limit of the backlog must not stop the publishers of somebody else's topic
    let is_own = broker.topic_if_managed(session, &name).is_some_and(|it| it.spec == spec);
    let find = || client.queues().find(session, &client.ownership, Action::Describe, &name);
    if is_own && !matches!(socket, Socket::Pub | Socket::Sub) && find().await?.is_none() {
        let spec = declare::subscription(Some(subscription_spec(&name)))?;
        // not conditional: its answer also tells that the subscription has its position
        broker
            .apply_subscription(
                session,
                ApplySubscription { name: name.clone(), spec, ..Default::default() },
            )
            .await?;
        client.queues().spread().await;
    }
    Ok(name)
}
