//! The queues behind sources and targets. They are created at their first use. A subscriber to a
//! topic has a queue that is bound to it.

use crate::client::Client;
use crate::errors::{Fault, INVALID_FIELD, NOT_FOUND, NOT_IMPLEMENTED, Result};
use crate::terminus::{Terminus, address};
use weir_engine::error::Error;
use weir_engine::queues::FoundQueue;
use weir_gateway::message::SENDER;
use weir_queues::jms::{self, Wanted};
use weir_queues::{Address, ConsumerSpec, QueueArguments, QueueClient, activemq};
use weir_security::Action;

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
            Self::Durable(name) if is_closed => Ok(jms::delete_unused(client, &name).await?),
            Self::Durable(_) => Ok(()),
        }
    }
}

/// The queue of a subscription with a name. Qpid JMS puts the scope of a shared one and a
/// number after a `|`.
fn subscription_queue(client: &Client, link: &str, is_shared: bool, is_global: bool) -> String {
    let is_scope = |(_, scope): &(&str, &str)| {
        let scope = scope.trim_end_matches(|digit: char| digit.is_ascii_digit());
        is_shared && ["", "global", "volatile", "global-volatile"].contains(&scope)
    };
    let (name, scope) = link.rsplit_once('|').filter(is_scope).unwrap_or((link, ""));
    let owner = if is_global || scope.starts_with("global") { "" } else { &client.container };
    jms::subscription_queue(owner, name)
}

/// Finds the durable subscription of a link without a source. Returns it with its topic.
pub(crate) async fn resume(client: &Client, link: &str, is_global: bool) -> Result<(Tied, String)> {
    let name = subscription_queue(client, link, is_global || link.ends_with("|global"), is_global);
    let topic = jms::subscribed(&client.common, &name)
        .await?
        .ok_or_else(|| Fault::new(NOT_FOUND, format!("there is no durable subscription {name}")))?;
    Ok((Tied::Durable(name), topic))
}

/// Creates the queue that the address `text` names.
pub(crate) async fn create_queue(client: &QueueClient, text: &str, name: &str) -> Result {
    activemq::check_new_queue(text, name).map_err(|why| Fault::new(NOT_IMPLEMENTED, why))?;
    Ok(jms::declare(client, name).await?)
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
            let created = name.insert(common.declare_temporary().await?);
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
                create_queue(common, source.name().unwrap_or_default(), &queue).await?;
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
        let mut queue =
            subscription_queue(client, link, is_shared, source.has_capability("global"));
        if source.is_durable() {
            tied = Some(Tied::Durable(queue.clone()));
        } else {
            queue.push_str(".volatile");
        }
        let subscribed = source.name().unwrap_or_default();
        let wanted =
            Wanted { text: subscribed, exchange: &exchange, key: &key, selector: &selector };
        jms::keep_subscription(common, &queue, wanted, source.is_durable()).await?;
        common.subscribe(&queue, &exchange, &key, &mut spec).await?
    } else {
        let temporary = QueueArguments::temporary();
        let (name, queue) =
            common.subscribe_temporary(&temporary, &selector, &exchange, &key).await?;
        tied = Some(Tied::Temporary(name));
        queue
    };
    Ok(Node { queue, spec, tied, name, is_browsed: false })
}
