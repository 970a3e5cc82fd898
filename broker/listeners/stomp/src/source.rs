//! What the headers of a SUBSCRIBE ask for: a queue, and a consumer of it. They are those of
//! RabbitMQ's plugin and those of ActiveMQ.

use crate::codec::Head;
use crate::message::{check_transformation, number};
use crate::wire::{Refusal, Result};
use weir_engine::queues::FoundQueue;
use weir_gateway::Credit;
use weir_queues::activemq::{FOR_EXCLUSIVE, FOR_HISTORY, check_new_queue};
use weir_queues::arguments::KNOWN;
use weir_queues::jms::{self, Wanted};
use weir_queues::{Address, ConsumerSpec, QueueArguments, QueueClient};
use weir_security::Action;

/// Headers with the name of a durable subscription: ActiveMQ's, its old spelling, and that of Artemis.
const NAMES: [&str; 3] =
    ["activemq.subscriptionName", "activemq.subcriptionName", "durable-subscription-name"];
const PREFETCH_DEFAULT: u64 = 1_000;
pub(crate) const PREFETCH_MAX: u32 = u16::MAX as u32;
/// The headers with the prefix `activemq.` that have their effect, or that only tune ActiveMQ.
const OF_ACTIVEMQ: [&str; 7] = [
    "prefetchSize",
    "priority",
    "selector",
    "dispatchAsync",
    "maximumPendingMessageLimit",
    "noRangeAcks",
    "optimizedAcknowledge",
];

pub(crate) fn is_set(head: &Head, name: &str) -> Option<bool> {
    head.get(name).map(|value| value.eq_ignore_ascii_case("true"))
}

pub(crate) fn is_durable(head: &Head) -> bool {
    is_set(head, "durable").or(is_set(head, "persistent")).unwrap_or(false)
}

/// The queue that a frame creates. Without `is_lasting`, it ends with its last consumer by default.
pub(crate) fn arguments(head: &Head, is_lasting: bool) -> Result<QueueArguments> {
    let auto_delete = is_set(head, "auto-delete").unwrap_or(!is_lasting);
    let is_durable = is_set(head, "durable").unwrap_or(is_lasting || !auto_delete);

    Ok(QueueArguments::new(is_durable, auto_delete, false).with(|name| head.get(name))?)
}

/// The queue of the subscription that a frame names as for ActiveMQ.
pub(crate) fn named_queue(head: &Head, client_id: &str) -> Option<String> {
    NAMES
        .iter()
        .find_map(|header| head.get(header))
        .map(|name| jms::subscription_queue(client_id, name))
}

/// Refuses to create a queue whose name means something else to other brokers.
pub(crate) fn check_creation(destination: &str, name: &str) -> Result {
    check_new_queue(destination, name)
        .map_err(|why| Refusal::new("Unknown destination", format!("'{destination}': {why}")))
}

fn check_offered(head: &Head) -> Result {
    for (name, _) in head.headers.iter().filter(|(_, value)| !value.eq_ignore_ascii_case("false")) {
        let remedy = match (name.as_str(), name.strip_prefix("activemq.")) {
            ("browser", _) | (_, Some("browser")) => "use JMS, or weir subscription peek",
            (_, Some("exclusive")) => FOR_EXCLUSIVE,
            (name, _) if NAMES.contains(&name) => continue,
            (_, Some("noLocal")) => "use a selector",
            (_, Some("retroactive")) => FOR_HISTORY,
            (_, Some(own)) if !OF_ACTIVEMQ.contains(&own) => "leave it out",
            (name, _) if name == "x-max-age" || name.starts_with("x-stream-") => FOR_HISTORY,
            _ => continue,
        };
        let name = String::from_iter(name.chars().take(100));
        return Err(Refusal::new("Invalid header", format!("{name} is not offered; {remedy}")));
    }
    check_transformation(head)
}

/// Reads the terms of the consumer, and refuses what is not offered.
pub(crate) fn consumer(head: &Head) -> Result<ConsumerSpec> {
    check_offered(head)?;
    let prefetch = number(head, "prefetch-count")?.or(number(head, "activemq.prefetchSize")?);
    let messages = match prefetch.unwrap_or(PREFETCH_DEFAULT) {
        0 => PREFETCH_MAX,
        count => count.min(PREFETCH_MAX.into()) as u32,
    };
    let selector = head.get("selector").or(head.get("activemq.selector")).unwrap_or_default();
    let mut spec = ConsumerSpec {
        credit: Credit { messages, bytes: None },
        selector: selector.trim().to_owned(),
        ..Default::default()
    };
    for name in ["activemq.priority", "x-priority"] {
        let Some(text) = head.get(name) else { continue };
        let invalid = |_| Refusal::new("Invalid header", format!("{name} must be a number"));
        spec.standing.rank = text.trim().parse().map_err(invalid)?;
    }
    Ok(spec)
}

/// What ends a queue, beside its own arguments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Nothing,
    /// The end of the subscription for which it was created.
    Subscription,
    /// An UNSUBSCRIBE with `durable:true`, unless it has other consumers.
    Request,
}

/// A SUBSCRIBE with its destination and its id.
pub(crate) struct Source<'a> {
    pub(crate) head: &'a Head,
    pub(crate) destination: &'a str,
    pub(crate) id: &'a str,
    /// The header `client-id` of the connection; empty for none.
    pub(crate) client_id: &'a str,
}

impl Source<'_> {
    /// Finds or creates the queue at an address. That of a subscriber to an exchange takes the
    /// selector out of `spec`, and keeps only what it selects.
    pub(crate) async fn open(
        &self,
        client: &QueueClient,
        at: Address,
        spec: &mut ConsumerSpec,
    ) -> Result<(FoundQueue, Ending)> {
        let Self { head, destination, id, client_id } = *self;
        let (exchange, key) = match at {
            Address::Exchange { name, key } => (name, key),
            Address::Queue { .. } if named_queue(head, client_id).is_some() => {
                return Err(Refusal::new(
                    "Invalid header",
                    "only a subscription to a topic can have a name",
                ));
            }
            Address::Queue { name, creates: true } => {
                if let Err(why) = check_creation(destination, &name)
                    && client.find(Action::Consume, &name).await?.is_none()
                {
                    return Err(why);
                }
                return Ok((self.queue(client, &name, "", true).await?, Ending::Nothing));
            }
            Address::Queue { name, creates: false } => {
                return Ok((client.require(Action::Consume, &name).await?, Ending::Nothing));
            }
        };
        let selector = &std::mem::take(&mut spec.selector);
        let scope = [client_id, id, &exchange].map(jms::escaped).join(".");
        let derived = is_durable(head).then(|| format!("stomp.{scope}.{key}"));
        let name = if let Some(name) = named_queue(head, client_id) {
            let wanted = Wanted { text: destination, exchange: &exchange, key: &key, selector };
            jms::keep_subscription(client, &name, wanted, true).await?;
            spec.standing.is_alone = true;
            name
        } else if let Some(name) = head.get("x-queue-name").map(str::to_owned).or(derived) {
            let queue = self.queue(client, &name, selector, is_durable(head)).await?;
            if queue.subscription.spec.selector != *selector {
                let text = format!("queue {name} has another selector; delete it first");
                return Err(Refusal::new("precondition_failed", text));
            }
            name
        } else {
            let arguments = QueueArguments::temporary().with(|name| head.get(name))?;
            let (_, queue) =
                client.subscribe_temporary(&arguments, selector, &exchange, &key).await?;
            return Ok((queue, Ending::Subscription));
        };
        let ending = if is_durable(head) { Ending::Request } else { Ending::Nothing };
        Ok((client.subscribe(&name, &exchange, &key, spec).await?, ending))
    }

    /// Finds a queue to consume from, and creates it unless it exists. One that exists must have
    /// the arguments that the frame names, unless an administrator has declared it.
    async fn queue(
        &self,
        client: &QueueClient,
        name: &str,
        selector: &str,
        is_lasting: bool,
    ) -> Result<FoundQueue> {
        if is_set(self.head, "exclusive") == Some(true) {
            let text = "exclusive is not offered for a queue with a name; use /temp-queue/";
            return Err(Refusal::new("Invalid header", text));
        }
        let wanted = arguments(self.head, is_lasting)?;
        if client.find(Action::Consume, name).await?.is_none() {
            client.declare(name, &wanted, selector).await?;
        }
        let queue = client.require(Action::Consume, name).await?;
        let Some(declared) = queue.declared() else { return Ok(queue) };
        for (argument, _) in KNOWN.iter().filter(|(argument, _)| self.head.get(argument).is_some())
        {
            if wanted.texts.get(*argument) != declared.arguments.get(*argument) {
                let text = format!(
                    "queue {name} was created with another {argument}, or without it; delete it first"
                );
                return Err(Refusal::new("precondition_failed", text));
            }
        }
        Ok(queue)
    }
}
