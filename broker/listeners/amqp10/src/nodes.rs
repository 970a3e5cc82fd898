//! The queues behind sources and targets. They are created at their first use. A subscriber to a
//! topic has a queue that is bound to it.

use crate::client::Client;
use crate::errors::{Fault, INVALID_FIELD, LOCKED, NOT_FOUND, Result};
use crate::terminus::{Terminus, address};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::queues::FoundQueue;
use weir_gateway::message::SENDER;
use weir_gateway::queues::arguments::{
    DEAD_LETTER_EXCHANGE, DEAD_LETTER_KEY, DELIVERY_LIMIT, TYPE,
};
use weir_gateway::queues::{Address, ConsumerSpec, Getter, QueueArguments, QueueClient};
use weir_security::Action;

/// The queue for messages that have failed too often, as in ActiveMQ.
const DEAD_LETTERS: &str = "DLQ";
/// Redeliveries before a message is moved there.
const REDELIVERIES_MAX: &str = "6";
/// The argument of a subscription's queue that names what it subscribes to.
const SUBSCRIBED: &str = "x-jms-subscribed";

/// A queue that ends with its link.
pub(crate) enum Tied {
    /// In any case.
    Temporary(String),
    /// If the link is closed, and not only detached.
    Durable(String),
}

impl Tied {
    /// Deletes the queue, if that end of its link asks for it.
    pub(crate) async fn end(self, client: &QueueClient, is_closed: bool) -> Result {
        match self {
            Self::Temporary(name) => Ok(client.delete(&name).await?),
            Self::Durable(name) if is_closed => delete_unused(client, &name).await,
            Self::Durable(_) => Ok(()),
        }
    }
}

/// Makes a text one word of a queue's name.
pub(crate) fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('.', "\\.")
}

/// Creates a replicated queue with priorities. It moves failing messages to [`DEAD_LETTERS`] if the
/// client may use that queue, and otherwise repeats them without end.
pub(crate) async fn declare(client: &QueueClient, name: &str) -> Result {
    declare_as(client, name, None, "").await
}

async fn declare_as(
    client: &QueueClient,
    name: &str,
    subscribed: Option<String>,
    selector: &str,
) -> Result {
    let mut plain = QueueArguments::new(true, false, false);
    let set = |arguments: &mut QueueArguments, all: &[(&str, &str)]| {
        arguments
            .texts
            .extend(all.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())));
    };
    set(&mut plain, &[(TYPE, "quorum"), ("x-max-priority", "9"), (DELIVERY_LIMIT, "-1")]);
    let for_dead_letters = plain.clone();
    plain.texts.extend(subscribed.map(|text| (SUBSCRIBED.to_owned(), text)));
    let mut limited = plain.clone();
    set(
        &mut limited,
        &[
            (DELIVERY_LIMIT, REDELIVERIES_MAX),
            (DEAD_LETTER_EXCHANGE, ""),
            (DEAD_LETTER_KEY, DEAD_LETTERS),
        ],
    );
    let with_dead_letters = async {
        if client.find(Action::Describe, DEAD_LETTERS).await?.is_none() {
            client.declare(DEAD_LETTERS, &for_dead_letters, "").await?;
        }
        client.declare(name, &limited, selector).await
    };
    if name != DEAD_LETTERS {
        match with_dead_letters.await {
            Err(Error { kind: ErrorKind::Denied, .. }) => {}
            declared => return Ok(declared?),
        }
    }
    Ok(client.declare(name, &plain, selector).await?)
}

async fn delete_unused(client: &QueueClient, name: &str) -> Result {
    let Some(queue) = client.find(Action::Consume, name).await? else { return Ok(()) };
    if Getter::open(&client.gateway, &queue, &client.answers).await?.count(false).await?.consumers
        > 0
    {
        return Err(Fault::new(LOCKED, format!("the subscription {name} has consumers")));
    }
    Ok(client.delete(name).await?)
}

/// The queue of a subscription with a name. Qpid JMS puts the scope of a shared one after a `|`.
fn subscription_queue(client: &Client, link: &str, is_global: bool) -> String {
    let (name, scope) = link.split_once('|').unwrap_or((link, ""));
    let owner = if is_global || scope.starts_with("global") { "" } else { &client.container };
    format!("jms.{}.{}", escaped(owner), escaped(name))
}

/// Finds the durable subscription of a link without a source. Returns it with its topic.
pub(crate) async fn resume(client: &Client, link: &str, is_global: bool) -> Result<(Tied, String)> {
    let name = subscription_queue(client, link, is_global);
    let found = client.common.find(Action::Consume, &name).await?;
    let topic = found.and_then(|queue| queue.declared()?.arguments.get(SUBSCRIBED).cloned());
    let topic = topic
        .ok_or_else(|| Fault::new(NOT_FOUND, format!("there is no durable subscription {name}")))?;
    Ok((Tied::Durable(name), topic))
}

/// What a source stands for.
pub(crate) struct Node {
    pub(crate) queue: FoundQueue,
    pub(crate) spec: ConsumerSpec,
    pub(crate) tied: Option<Tied>,
    /// The name of a dynamic node.
    pub(crate) name: Option<String>,
    pub(crate) is_browsed: bool,
}

/// Finds or creates the queue for the source of a link with a name.
pub(crate) async fn of_source(client: &Client, link: &str, source: &Terminus<'_>) -> Result<Node> {
    let common = &client.common;
    let mut spec = ConsumerSpec { selector: source.selector().to_owned(), ..Default::default() };
    let (mut tied, mut name) = (None, None);
    let at = match source.name() {
        _ if source.is_dynamic() => {
            let created = name.insert(common.declare_temporary("").await?);
            tied = Some(Tied::Temporary(created.clone()));
            Address::queue(created)
        }
        Some(text) => address(text, source.is_topic())?,
        None => return Err(Fault::new(INVALID_FIELD, "the source has no address")),
    };
    let (exchange, key) = match at {
        Address::Exchange { name, key } => (name, key),
        Address::Queue { name: queue, creates } => {
            if creates && common.find(Action::Consume, &queue).await?.is_none() {
                declare(common, &queue).await?;
            }
            let queue = common.require(Action::Consume, &queue).await?;
            return Ok(Node { queue, spec, tied, name, is_browsed: source.copies() });
        }
    };
    // the queue of a subscriber keeps only what it selects
    let mut selector = std::mem::take(&mut spec.selector);
    if source.is_no_local() {
        weir_engine::subscribe::selector::Selector::parse(&selector).map_err(Error::from)?;
        let own = client.container.replace('\'', "''");
        let foreign = format!("(\"{SENDER}\" IS NULL OR \"{SENDER}\" <> '{own}')");
        selector =
            if selector.is_empty() { foreign } else { format!("({selector}) AND {foreign}") };
    }
    let is_shared = source.has_capability("shared");
    let queue = if source.is_durable() || is_shared {
        spec.standing.is_alone = !is_shared;
        let mut queue = subscription_queue(client, link, source.has_capability("global"));
        if source.is_durable() {
            tied = Some(Tied::Durable(queue.clone()));
        } else {
            queue.push_str(".volatile");
        }
        let subscribed = source.name().unwrap_or_default();
        let wanted =
            Wanted { text: subscribed, exchange: &exchange, key: &key, selector: &selector };
        keep_subscription(common, &queue, wanted, source.is_durable()).await?;
        queue
    } else {
        let queue = common.declare_temporary(&selector).await?;
        tied = Some(Tied::Temporary(queue.clone()));
        queue
    };
    Ok(Node {
        queue: common.subscribe(&queue, &exchange, &key).await?,
        spec,
        tied,
        name,
        is_browsed: false,
    })
}

/// What a subscription is to receive. `text` is the address as the client has written it.
struct Wanted<'a> {
    text: &'a str,
    exchange: &'a str,
    key: &'a str,
    selector: &'a str,
}

/// Creates the queue of a subscription with a name. As JMS asks, another topic or selector replaces
/// it with its messages, unless it has consumers.
async fn keep_subscription(
    client: &QueueClient,
    name: &str,
    Wanted { text: topic, exchange, key, selector }: Wanted<'_>,
    is_durable: bool,
) -> Result {
    if let Some(queue) = client.find(Action::Consume, name).await? {
        let stored = queue.declared().and_then(|declared| declared.arguments.get(SUBSCRIBED));
        let wanted = Address::Exchange { name: exchange.to_owned(), key: key.to_owned() };
        let is_wanted = |stored: &String| {
            address(stored, true).is_ok_and(|stored| stored == wanted)
                && queue.subscription.spec.selector == selector
        };
        // an administrator may have declared it
        if stored.is_none_or(is_wanted) {
            return Ok(());
        }
        // a subscription that will be refused must not cost the messages of the present one
        let trial = client.declare_temporary(selector).await?;
        client.subscribe(&trial, exchange, key).await?;
        client.delete(&trial).await?;

        delete_unused(client, name).await?;
    }
    if is_durable {
        return declare_as(client, name, Some(topic.to_owned()), selector).await;
    }
    let mut arguments = QueueArguments::new(false, true, false);
    arguments.texts.insert(SUBSCRIBED.to_owned(), topic.to_owned());
    Ok(client.declare(name, &arguments, selector).await?)
}
