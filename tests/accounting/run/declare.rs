//! Creates an arrangement at the brokers.

use super::scene::{Scene, bounded};
use crate::scenario::arrangement::*;
use std::time::Duration;
use weir_amqp_client::methods::{ExchangeBind, ExchangeDeclare, QueueBind};
use weir_amqp_client::{Client, Closed, Table, Value, short, table};
use weir_client::proto::{self, SubscriptionMode};
use weir_harness::{eventually, requests};

/// The arguments of a queue that no policy can set.
const ONLY_ARGUMENTS: [&str; 3] = ["x-queue-type", "x-max-priority", "x-single-active-consumer"];
/// The shortest that a topic may have.
const LOCAL_RETENTION_MS: u64 = 1_000;

/// Declares each node after those to which it leads.
pub(super) async fn all(scene: &Scene) {
    let arrangement = &scene.arrangement;
    for (id, node) in arrangement.nodes.iter().enumerate().rev() {
        let connect = || Client::connect(scene.ports[0].amqp);
        match node {
            Node::Topic { partitions } => {
                eventually("a topic is declared", async || topic(scene, id, *partitions).await)
                    .await;
                for id in arrangement.subscriptions_of(id) {
                    subscription(scene, id, false).await;
                }
            }
            Node::Queue => queue(scene, id).await,
            Node::Exchange(settings) => {
                let declare = async || exchange(connect().await?, arrangement, id).await;
                eventually("an exchange is declared", declare).await;
                for binding in &settings.bindings {
                    let declare = async || bind(connect().await?, arrangement, id, *binding).await;
                    eventually("a binding is declared", declare).await;
                }
            }
        }
    }
}

fn ms(duration: Duration) -> u64 {
    duration.as_millis() as u64
}

async fn topic(scene: &Scene, node: NodeId, partitions: u32) -> anyhow::Result<()> {
    let replicas = scene.arrangement.brokers as u32;
    let local_retention_ms = scene.arrangement.has_archive.then_some(LOCAL_RETENTION_MS);
    let spec = proto::TopicSpec { partitions, replicas, local_retention_ms, ..Default::default() };
    let request = requests::topic(scene.arrangement.node_name(node), spec);
    scene.client.admin().await?.apply_topic(request).await?;
    Ok(())
}

/// Creates or changes the subscription of a topic.
pub(super) async fn subscription(scene: &Scene, id: SubscriptionId, paused: bool) {
    let arrangement = &scene.arrangement;
    let settings = &arrangement.subscriptions[id];
    let full_name = |node| format!("default/{}", arrangement.node_name(node));
    let quota =
        |messages: Option<usize>, bytes: Option<usize>, refuse_publish| proto::BacklogQuota {
            messages: messages.map(|count| count as u64),
            bytes: bytes.map(|count| count as u64),
            refuse_publish,
        };

    let spec = proto::SubscriptionSpec {
        topic: full_name(settings.node),
        from_earliest: true,
        mode: settings.mode.into(),
        filter: settings
            .filter
            .map(|color| format!("headers.color == '{color}'"))
            .unwrap_or_default(),
        priorities: settings.has_priorities,
        ack_deadline_ms: Some(ms(settings.ack_deadline.unwrap_or(NEVER))),
        backoff_min_ms: settings.backoff.map_or(0, ms),
        backoff_max_ms: settings.backoff.map(ms),
        message_ttl_ms: settings.message_ttl.map(ms),
        backlog_quota: settings.bound.map(|bound| match bound {
            Bound::DropOldest { messages } => quota(Some(messages), None, false),
            Bound::RefuseMessages(messages) => quota(Some(messages), None, true),
            Bound::RefuseBytes(bytes) => quota(None, Some(bytes), true),
        }),
        deliveries_max: settings.delivery_limit,
        dead_letter_topic: settings.dead_letters.map(full_name).unwrap_or_default(),
        expire_after_ms: settings.expire_after.map(ms),
        paused,
        ..Default::default()
    };

    let request = requests::subscription(arrangement.subscription_name(id), spec);
    let apply =
        async || anyhow::Ok(scene.client.admin().await?.apply_subscription(request.clone()).await?);
    eventually("a subscription is applied", async || bounded(apply()).await).await;
}

async fn queue(scene: &Scene, node: NodeId) {
    let arrangement = &scene.arrangement;
    let settings = &arrangement.subscriptions[arrangement.subscriptions_of(node).next().unwrap()];
    let target =
        settings.dead_letters.map(|to| (arrangement.exchange(to), arrangement.node_name(to)));
    let time = |duration| Value::I64(ms(duration) as i64);

    let mut arguments = Vec::new();
    arguments.extend(settings.message_ttl.map(|ttl| ("x-message-ttl", time(ttl))));
    arguments.extend(settings.expire_after.map(|period| ("x-expires", time(period))));
    if settings.mode == SubscriptionMode::Failover {
        arguments.push(("x-single-active-consumer", Value::Bool(true)));
    }
    if settings.has_priorities {
        arguments.push(("x-max-priority", Value::I64(9)));
    }
    if let Some(limit) = settings.delivery_limit {
        arguments.push(("x-queue-type", text("quorum")));
        arguments.push(("x-delivery-limit", Value::I64(limit.into())));
    }
    if let Some(bound) = settings.bound {
        let (name, limit, overflow) = match bound {
            Bound::DropOldest { messages } => ("x-max-length", messages, "drop-head"),
            Bound::RefuseMessages(messages) => ("x-max-length", messages, "reject-publish"),
            Bound::RefuseBytes(bytes) => ("x-max-length-bytes", bytes, "reject-publish"),
        };
        arguments.extend([(name, Value::I64(limit as i64)), ("x-overflow", text(overflow))]);
    }
    if let Some((exchange, name)) = &target {
        let (exchange, key) = match exchange {
            Some(_) => (name.as_str(), settings.dead_letter_key),
            None => ("", Some(name.as_str())),
        };
        arguments.push(("x-dead-letter-exchange", text(exchange)));
        arguments.extend(key.map(|key| ("x-dead-letter-routing-key", text(key))));
    }

    let name = arrangement.node_name(node);
    let (definition, arguments): (Vec<_>, Vec<_>) = arguments
        .into_iter()
        .partition(|(key, _)| settings.policy.is_some() && !ONLY_ARGUMENTS.contains(key));
    let policy_time = settings.policy.filter(|_| !definition.is_empty());

    if policy_time == Some(PolicyTime::BeforeQueue) {
        policy(scene, &name, &definition).await;
    }
    let declare =
        async || Client::connect(scene.ports[0].amqp).await?.declare(&name, &arguments).await;
    eventually("a queue is declared", declare).await;
    if policy_time == Some(PolicyTime::AfterQueue) {
        policy(scene, &name, &definition).await;
    }

    // Applying the topic of an expired queue would create that topic again.
    if arrangement.has_archive && settings.expire_after.is_none() {
        let limit = async || bounded(limit_local_time(scene, &name)).await;
        eventually("a queue gets a local limit", limit).await;
    }
}

async fn limit_local_time(scene: &Scene, queue: &str) -> anyhow::Result<()> {
    let cluster = scene.client.refresh().await?;
    let spec = cluster.topic(queue).and_then(|topic| topic.spec);
    let mut spec = spec.ok_or_else(|| anyhow::anyhow!("the broker does not know {queue} yet"))?;

    spec.local_retention_ms = Some(LOCAL_RETENTION_MS);
    scene.client.admin().await?.apply_topic(requests::topic(queue, spec)).await?;
    Ok(())
}

/// Applies a policy that stands for arguments of one queue.
async fn policy(scene: &Scene, queue: &str, arguments: &[(&str, Value<'_>)]) {
    let definition = arguments.iter().map(|(key, value)| {
        let value = match value {
            Value::I64(number) => number.to_string(),
            Value::Text(text) => text.escape_ascii().to_string(),
            _ => unreachable!("a limit is a number or a text"),
        };
        (key.trim_start_matches("x-").to_owned(), value)
    });
    let spec = proto::QueuePolicySpec {
        pattern: format!("^{queue}$"),
        apply_to: "queues".to_owned(),
        priority: 0,
        definition: definition.collect(),
    };

    let request = proto::QueuePolicy {
        name: format!("default/{queue}"),
        spec: Some(spec),
        ..Default::default()
    };
    let apply = async || {
        let request = proto::ApplyQueuePolicyRequest::from(request.clone());
        anyhow::Ok(scene.client.queue_admin().await?.apply_queue_policy(request).await?)
    };
    eventually("a policy is applied", async || bounded(apply()).await).await;
}

fn text(text: &str) -> Value<'_> {
    Value::Text(text.as_bytes())
}

async fn exchange(
    mut client: Client,
    arrangement: &Arrangement,
    node: NodeId,
) -> Result<(), Closed> {
    let settings = arrangement.exchange(node).unwrap();
    let name = arrangement.node_name(node);
    let hashes = settings.kind == ExchangeKind::ConsistentHash;
    let kind = if hashes {
        "x-consistent-hash".to_owned()
    } else {
        format!("{:?}", settings.kind).to_lowercase()
    };
    let alternate = settings.alternate.map(|node| arrangement.node_name(node));

    let mut arguments = Vec::new();
    arguments.extend(settings.is_delayed.then(|| ("x-delayed-type", text(&kind))));
    arguments.extend(hashes.then(|| ("hash-header", text("color"))));
    arguments.extend(alternate.as_ref().map(|name| ("alternate-exchange", text(name))));
    let arguments = table(&arguments);

    let declare = ExchangeDeclare {
        exchange: short(&name),
        kind: short(if settings.is_delayed { "x-delayed-message" } else { &kind }),
        durable: true,
        arguments: Table::decode(&arguments).unwrap(),
        ..Default::default()
    };
    client.call(declare).await.map(drop)
}

async fn bind(
    mut client: Client,
    arrangement: &Arrangement,
    node: NodeId,
    (color, target): (Color, NodeId),
) -> Result<(), Closed> {
    let (key, arguments) = match arrangement.exchange(node).unwrap().kind {
        ExchangeKind::Direct | ExchangeKind::Fanout => (color.to_owned(), Vec::new()),
        ExchangeKind::Topic => (format!("{color}.#"), Vec::new()),
        ExchangeKind::ConsistentHash => (weight(color).to_string(), Vec::new()),
        ExchangeKind::Headers => (String::new(), table(&[("color", text(color))])),
    };
    let routing_key = short(&key);
    let arguments = Table::decode(&arguments).unwrap();
    let names = [node, target].map(|node| arrangement.node_name(node));
    let [source, destination] = names.each_ref().map(|name| short(name));

    if arrangement.exchange(target).is_some() {
        let bind =
            ExchangeBind { source, destination, routing_key, arguments, ..Default::default() };
        return client.call(bind).await.map(drop);
    }

    let bind = QueueBind {
        exchange: source,
        queue: destination,
        routing_key,
        arguments,
        ..Default::default()
    };
    let expires =
        |id| arrangement.is_queue(id) && arrangement.subscriptions[id].expire_after.is_some();
    match client.call(bind).await {
        // On a slow machine, the queue can have expired already.
        Err(Closed(404, _)) if arrangement.subscriptions_of(target).any(expires) => Ok(()),
        result => result.map(drop),
    }
}
