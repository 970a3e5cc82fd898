//! The queues that JMS asks for: with priorities and a queue for dead letters, and for subscriptions
//! to topics that have a name.

use crate::address::{Address, DEAD_LETTERS, pattern};
use crate::arguments::{
    DEAD_LETTER_EXCHANGE, DEAD_LETTER_KEY, DELIVERY_LIMIT, QueueArguments, TYPE,
};
use crate::client::QueueClient;
use crate::getter::Getter;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::queues::{Conditions, GENERATED_PREFIX};
use weir_security::Action;

/// Redeliveries before a message is moved to [`DEAD_LETTERS`], as in ActiveMQ.
const REDELIVERIES_MAX: &str = "6";
/// The argument of a subscription's queue that names what it subscribes to.
const SUBSCRIBED: &str = "x-jms-subscribed";

/// Makes a text one word of a queue's name.
pub fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('.', "\\.")
}

/// The queue of a subscription with a name. `client_id` is empty if all clients share that name.
pub fn subscription_queue(client_id: &str, name: &str) -> String {
    format!("jms.{}.{}", escaped(client_id), escaped(name))
}

/// Creates a replicated queue with priorities. It moves failing messages to the queue `DLQ` if the
/// client may use that, and otherwise repeats them without end.
pub async fn declare(client: &QueueClient, name: &str) -> Result<(), Error> {
    declare_as(client, name, None, "").await
}

async fn declare_as(
    client: &QueueClient,
    name: &str,
    subscribed: Option<String>,
    selector: &str,
) -> Result<(), Error> {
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
            declared => return declared,
        }
    }
    client.declare(name, &plain, selector).await?;
    if name != DEAD_LETTERS {
        let text = format!(
            "queue {name} has no delivery limit, because its creator may not use {DEAD_LETTERS}"
        );
        client.warn(DEAD_LETTERS, text);
    }
    Ok(())
}

/// Holds a client id as the name of a temporary queue. Fails with [`ErrorKind::Locked`] if it is in
/// use. A client that may not manage that queue holds the id only against the other connections of
/// its principal, so that it can lock nobody else out.
pub async fn claim_client_id(client: &QueueClient, id: &str) -> Result<(), Error> {
    match hold_name(client, &format!("jms.{}", escaped(id))).await {
        Err(error) if error.kind == ErrorKind::Denied => {}
        held => return held,
    }

    let principal = escaped(&client.session.principal.to_string());
    match hold_name(client, &format!("{GENERATED_PREFIX}jms.{principal}.{}", escaped(id))).await {
        Err(error) if error.kind != ErrorKind::Locked => {
            client.warn(
                "client id",
                format_args!("the client id {id} may not be unique: {}", error.message),
            );
            Ok(())
        }
        held => held,
    }
}

async fn hold_name(client: &QueueClient, name: &str) -> Result<(), Error> {
    if client.find(Action::Describe, name).await?.is_some() {
        return Ok(());
    }
    // It keeps no message, because a full queue would end the connection.
    client.declare(name, &QueueArguments::temporary(), "1 = 0").await
}

/// Deletes the queue of a subscription if it exists, and fails if it has consumers.
pub async fn delete_unused(client: &QueueClient, name: &str) -> Result<(), Error> {
    let Some(queue) = client.find(Action::Consume, name).await? else { return Ok(()) };
    let getter = Getter::open(&client.gateway, &queue, &client.answers);
    if getter.await?.count(false).await?.consumers > 0 {
        let text = format!("the subscription {name} has consumers");
        return Err(Error::new(ErrorKind::Locked, text));
    }

    let Some(queue) = client.find(Action::Manage, name).await? else { return Ok(()) };
    let conditions = Conditions { if_unused: true, ..Default::default() };
    client.queues().delete_if(&client.session, &queue, conditions).await
}

/// Returns the topic of a subscription's queue, as its client has written it.
pub async fn subscribed(client: &QueueClient, name: &str) -> Result<Option<String>, Error> {
    let found = client.find(Action::Consume, name).await?;
    Ok(found.and_then(|queue| queue.declared()?.arguments.get(SUBSCRIBED).cloned()))
}

/// What a subscription is to receive.
pub struct Wanted<'a> {
    /// The address as the client has written it.
    pub text: &'a str,
    /// The exchange that it stands for.
    pub exchange: &'a str,
    /// The pattern of routing keys.
    pub key: &'a str,
    /// Empty for all messages.
    pub selector: &'a str,
}

/// Creates the queue of a subscription with a name. As JMS asks, another topic or selector replaces
/// it with its messages, unless it has consumers.
pub async fn keep_subscription(
    client: &QueueClient,
    name: &str,
    Wanted { text: topic, exchange, key, selector }: Wanted<'_>,
    is_durable: bool,
) -> Result<(), Error> {
    if let Some(queue) = client.find(Action::Consume, name).await? {
        let stored = queue.declared().and_then(|declared| declared.arguments.get(SUBSCRIBED));
        let is_wanted = |stored: &String| match Address::parse(stored)
            .unwrap_or_else(|| Address::topic(stored))
        {
            Address::Exchange { name, key: stored } => {
                name == exchange
                    && pattern(exchange, &stored) == pattern(exchange, key)
                    && queue.subscription.spec.selector == selector
            }
            Address::Queue { .. } => false,
        };
        // an administrator may have declared it
        if stored.is_none_or(is_wanted) {
            return Ok(());
        }
        // a subscription that will be refused must not cost the messages of the present one
        let temporary = QueueArguments::temporary();
        let (trial, _) = client.subscribe_temporary(&temporary, selector, exchange, key).await?;
        client.delete(&trial).await?;

        delete_unused(client, name).await?;
    }
    if is_durable {
        return declare_as(client, name, Some(topic.to_owned()), selector).await;
    }
    let mut arguments = QueueArguments::new(false, true, false);
    arguments.texts.insert(SUBSCRIBED.to_owned(), topic.to_owned());
    client.declare(name, &arguments, selector).await
}
