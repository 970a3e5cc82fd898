//! The commands of an open connection. A SEND does not wait for its effect. Every other frame with a
//! receipt waits for the earlier ones, so that receipts keep their order.

use crate::codec::{Head, Version};
use crate::message::{self, number};
use crate::subscription::{AckMode, Subscription, Terms, parse_id};
use crate::wire::{Refusal, Result, Wire};
use futures::future::join_all;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use weir_engine::error::Error;
use weir_engine::metrics::Protocol;
use weir_engine::queues::FoundQueue;
use weir_gateway::message::inbox_of;
use weir_gateway::queues::{
    Address, Confirmations, ConsumerSpec, Leaving, QueueArguments, QueueClient, Report, Transaction,
};
use weir_gateway::{Credit, Settlement};
use weir_security::Action;

const PROTOCOL: Protocol = Protocol { name: "stomp", success: "OK" };
/// The commands that are measured.
const REQUESTS: [&str; 5] = ["SUBSCRIBE", "UNSUBSCRIBE", "BEGIN", "COMMIT", "ABORT"];
/// Beginning of the destinations that stand for a temporary queue of the connection.
const TEMPORARY: &str = "/temp-queue/";
/// Limits of one connection.
const SUBSCRIPTIONS_MAX: usize = 4_096;
const TRANSACTIONS_MAX: usize = 100;
/// Longest id of a subscription, a transaction, a receipt or a temporary queue, in bytes.
const ID_BYTES_MAX: usize = 1_024;
const PREFETCH_DEFAULT: u64 = 1_000;

/// An ACK or a NACK.
struct Verdict {
    subscription: u64,
    message: u64,
    /// `None` for an ACK
    requeues: Option<bool>,
}

#[derive(Default)]
struct OpenTransaction {
    staged: Transaction,
    verdicts: Vec<Verdict>,
}

/// Sends the receipts of SEND frames.
struct Receipts(Arc<Wire>);

impl Report<Option<String>> for Receipts {
    fn report(&mut self, receipt: Option<String>, outcome: Result<(), Error>) {
        match outcome {
            Err(error) => self.0.output.fail(Refusal { receipt, ..error.into() }),
            // a receipt also stands for all earlier frames
            Ok(()) if self.0.output.check().is_err() => {}
            Ok(()) => receipt.iter().for_each(|id| self.0.send_receipt(id)),
        }
    }
}

/// See the module.
pub(crate) struct Session {
    pub(crate) client: QueueClient,
    wire: Arc<Wire>,
    confirmations: Confirmations<Option<String>>,
    subscriptions: BTreeMap<u64, Subscription>,
    last_subscription: u64,
    transactions: HashMap<String, OpenTransaction>,
    /// The names of the temporary queues, by their destinations.
    temporary: HashMap<String, String>,
}

fn required<'a>(head: &'a Head, name: &str) -> Result<&'a str> {
    let missing =
        || Refusal::new("Missing header", format!("{} needs the header {name}", head.command));
    head.get(name).ok_or_else(missing)
}

fn is_set(head: &Head, name: &str) -> Option<bool> {
    head.get(name).map(|value| value.eq_ignore_ascii_case("true"))
}

/// The queue that a frame creates.
fn arguments(head: &Head) -> Result<QueueArguments> {
    let flags =
        (is_set(head, "durable").unwrap_or(true), is_set(head, "auto-delete").unwrap_or(false));
    Ok(QueueArguments::new(flags.0, flags.1, false).with(|name| head.get(name))?)
}

fn is_durable(head: &Head) -> bool {
    let is_named = head.get("activemq.subscriptionName").is_some();
    is_set(head, "durable").or(is_set(head, "persistent")).unwrap_or(is_named)
}

/// The queue that keeps the messages of a subscriber to an exchange, unless it is temporary.
fn lasting_queue(head: &Head, id: &str, exchange: &str, key: &str) -> Option<String> {
    let own = head.get("activemq.subscriptionName");
    let derived = is_durable(head).then(|| format!("stomp.{}.{exchange}.{key}", own.unwrap_or(id)));
    head.get("x-queue-name").map(str::to_owned).or(derived)
}

impl Session {
    pub(crate) fn new(client: QueueClient, wire: Arc<Wire>) -> Self {
        Self {
            client,
            wire,
            confirmations: Confirmations::default(),
            subscriptions: BTreeMap::new(),
            last_subscription: 0,
            transactions: HashMap::new(),
            temporary: HashMap::new(),
        }
    }

    /// Handles a frame other than DISCONNECT.
    pub(crate) async fn handle(&mut self, head: &Head, body: Vec<u8>) -> Result {
        let is_long = |name: &&str| head.get(name).is_some_and(|id| id.len() > ID_BYTES_MAX);
        if let Some(name) =
            ["id", "transaction", "receipt", "reply-to", "destination"].into_iter().find(is_long)
        {
            return Err(Refusal::new(
                "Invalid header",
                format!("{name} may have {ID_BYTES_MAX} bytes"),
            ));
        }
        match head.command.as_str() {
            "SEND" => return self.send(head, body).await,
            "ACK" => self.settle(head, None)?,
            "NACK" => self.settle(head, Some(is_set(head, "requeue").unwrap_or(true)))?,
            command if REQUESTS.contains(&command) => {
                let mut measured = self.client.broker().metrics().requests.begin(PROTOCOL, command);
                let handled = Box::pin(self.request(head)).await;
                measured
                    .answer(handled.as_ref().map_or_else(|why| why.summary, |()| PROTOCOL.success));
                handled?;
            }
            other => {
                let other = String::from_iter(other.chars().take(40));
                return Err(Refusal::new(
                    "Bad command",
                    format!("'{other}' is no command of an open connection"),
                ));
            }
        }
        if let Some(id) = head.get("receipt") {
            Box::pin(self.sync()).await?;
            self.wire.send_receipt(id);
        }
        Ok(())
    }

    /// Waits until all publishes and settlements have their effect.
    async fn sync(&mut self) -> Result {
        let unsynced = self.subscriptions.values().map(|one| &one.consumer);
        let unsynced = unsynced.filter(|consumer| consumer.ledger().is_dirty());
        tokio::join!(self.confirmations.sync(), join_all(unsynced.map(|consumer| consumer.sync())));
        self.wire.output.check()
    }

    async fn request(&mut self, head: &Head) -> Result {
        if head.command == "BEGIN" {
            let id = required(head, "transaction")?;
            if self.transactions.len() >= TRANSACTIONS_MAX || self.transactions.contains_key(id) {
                let text =
                    format!("the id {id} is in use, or {TRANSACTIONS_MAX} transactions are open");
                return Err(Refusal::new("Bad transaction", text));
            }
            self.transactions.insert(id.to_owned(), OpenTransaction::default());
            return Ok(());
        }
        self.sync().await?;
        self.client.catch_up().await?;
        match head.command.as_str() {
            "SUBSCRIBE" => self.subscribe(head).await,
            "UNSUBSCRIBE" => self.unsubscribe(head).await,
            command => {
                let id = required(head, "transaction")?;
                let open = self.transactions.remove(id).ok_or_else(|| unknown_transaction(id))?;
                if command == "COMMIT" { self.commit(open).await } else { Ok(()) }
            }
        }
    }

    /// Reads a destination. A temporary queue is created at its first use.
    async fn address(&mut self, destination: &str) -> Result<Address> {
        if !destination.starts_with(TEMPORARY) {
            return Address::parse(destination).ok_or_else(|| {
                let kinds =
                    "/queue/, /topic/, /exchange/, /amq/queue/, /temp-queue/ or /reply-queue/";
                Refusal::new(
                    "Unknown destination",
                    format!("'{destination}' must be a name after {kinds}"),
                )
            });
        }
        if !self.temporary.contains_key(destination) {
            let name = Box::pin(self.client.declare_temporary("")).await?;
            self.temporary.insert(destination.to_owned(), name);
        }
        Ok(Address::queue(&self.temporary[destination]))
    }

    /// Returns the value to store for `reply-to`. The replies to a temporary queue arrive without a
    /// SUBSCRIBE.
    async fn reply_to(&mut self, destination: &str) -> Result<String> {
        if let Some(name) = destination.strip_prefix("/reply-queue/") {
            return Ok(inbox_of(name).unwrap_or(name).to_owned());
        }
        if destination.starts_with(TEMPORARY) && !self.temporary.contains_key(destination) {
            let headers =
                ["id", "destination"].map(|name| (name.to_owned(), destination.to_owned()));
            self.subscribe(&Head { command: String::new(), headers: headers.into() }).await?;
        }
        Ok(self.temporary.get(destination).map_or(destination, String::as_str).to_owned())
    }

    async fn send(&mut self, head: &Head, body: Vec<u8>) -> Result {
        let to = self.address(required(head, "destination")?).await?;
        let reply_to = match head.get("reply-to") {
            Some(destination) => Some(Box::pin(self.reply_to(destination)).await?),
            None => None,
        };
        let (record, at_ms) = message::record(head, body, reply_to.as_deref())?;
        let transaction = match head.get("transaction") {
            Some(id) => Some(
                &mut self.transactions.get_mut(id).ok_or_else(|| unknown_transaction(id))?.staged,
            ),
            None => None,
        };
        if let Some(name) = self.client.missing_queue(&to).await? {
            Box::pin(self.client.declare(name, &arguments(head)?, "")).await?;
        }
        let copies = self.client.send(&to, record, at_ms, transaction).await?.unwrap_or_default();
        let receipt = head.get("receipt").map(str::to_owned);
        self.confirmations
            .add(&self.client.gateway, (receipt, copies), || Receipts(self.wire.clone()))
            .await;
        Ok(())
    }

    /// Finds a queue to consume from, and creates it unless it exists.
    async fn queue(&self, head: &Head, name: &str, selector: &str) -> Result<FoundQueue> {
        if self.client.find(Action::Consume, name).await?.is_none() {
            self.client.declare(name, &arguments(head)?, selector).await?;
        }
        Ok(self.client.require(Action::Consume, name).await?)
    }

    fn find(&self, id: &str) -> Option<u64> {
        self.subscriptions.iter().find(|(_, one)| one.id() == id).map(|(number, _)| *number)
    }

    async fn subscribe(&mut self, head: &Head) -> Result {
        let destination = required(head, "destination")?;
        let id = if self.wire.version() == Version::V10 {
            head.get("id").unwrap_or(destination)
        } else {
            required(head, "id")?
        };
        if is_set(head, "browser") == Some(true) {
            let text = "browser is not offered; use JMS, or weir subscription peek";
            return Err(Refusal::new("Invalid header", text));
        }
        if self.find(id).is_some() {
            let text = format!("the connection has a subscription with the id {id}");
            return Err(Refusal::new("Duplicated subscription identifier", text));
        }
        if self.subscriptions.len() >= SUBSCRIPTIONS_MAX {
            return Err(Refusal::new(
                "resource_error",
                format!("a connection may have {SUBSCRIPTIONS_MAX} subscriptions"),
            ));
        }
        let mode = match head.get("ack").unwrap_or("auto") {
            "auto" => AckMode::Auto,
            "client" => AckMode::Client,
            "client-individual" => AckMode::Individual,
            _ => {
                return Err(Refusal::new(
                    "Invalid header",
                    "ack must be auto, client or client-individual",
                ));
            }
        };
        let prefetch = number(head, "prefetch-count")?.or(number(head, "activemq.prefetchSize")?);
        let messages = match prefetch.unwrap_or(PREFETCH_DEFAULT) {
            0 => u16::MAX.into(),
            count => count.min(u16::MAX.into()) as u32,
        };
        let mut spec =
            ConsumerSpec { credit: Credit { messages, bytes: None }, ..Default::default() };
        let selector = head.get("selector").unwrap_or_default().trim();
        let (mut owns_queue, mut is_durable) = (false, false);
        let queue = match self.address(destination).await? {
            Address::Queue { name, creates } => {
                spec.selector = selector.to_owned();
                if creates {
                    self.queue(head, &name, "").await?
                } else {
                    self.client.require(Action::Consume, &name).await?
                }
            }
            Address::Exchange { name: exchange, key } => {
                let name = if let Some(name) = lasting_queue(head, id, &exchange, &key) {
                    if self.queue(head, &name, selector).await?.subscription.spec.selector
                        != selector
                    {
                        let text = format!("queue {name} has another selector; delete it first");
                        return Err(Refusal::new("precondition_failed", text));
                    }
                    is_durable = true;
                    name
                } else {
                    owns_queue = true;
                    self.client.declare_temporary(selector).await?
                };
                self.client.subscribe(&name, &exchange, &key).await?
            }
        };
        // it replaces the one that a `reply-to` has started
        if let Some(implied) = self.find(destination).filter(|_| destination.starts_with(TEMPORARY))
        {
            self.end_subscription(implied, false).await?;
        }
        self.last_subscription += 1;
        let shown = destination
            .strip_prefix("/amq")
            .filter(|rest| rest.starts_with("/queue/"))
            .unwrap_or(destination);
        let terms = Terms {
            number: self.last_subscription,
            id: id.to_owned(),
            destination: shown.to_owned(),
            mode,
        };
        let mut subscription =
            Subscription::open(&self.client, &self.wire, queue, spec, terms).await?;
        (subscription.owns_queue, subscription.is_durable) = (owns_queue, is_durable);
        self.subscriptions.insert(self.last_subscription, subscription);
        Ok(())
    }

    /// `ends_durable` also deletes the queue of a durable subscription to a topic.
    async fn end_subscription(&mut self, number: u64, ends_durable: bool) -> Result {
        let Some(subscription) = self.subscriptions.remove(&number) else { return Ok(()) };
        let name =
            weir_proto::names::short_text(&subscription.queue.subscription.name).into_owned();
        let deletes = subscription.owns_queue || subscription.is_durable && ends_durable;
        subscription.close(Leaving::Asked).await;
        if deletes {
            self.client.delete(&name).await?;
        }
        Ok(())
    }

    async fn unsubscribe(&mut self, head: &Head) -> Result {
        let id = head
            .get("destination")
            .filter(|_| head.get("id").is_none())
            .map_or_else(|| required(head, "id"), Ok)?;
        let unknown = || {
            Refusal::new(
                "No subscription found",
                format!("the connection has no subscription with the id {id}"),
            )
        };
        self.end_subscription(self.find(id).ok_or_else(unknown)?, is_durable(head)).await
    }

    fn settle(&mut self, head: &Head, requeues: Option<bool>) -> Result {
        let name = if self.wire.version() == Version::V12 && head.get("message-id").is_none() {
            "id"
        } else {
            "message-id"
        };
        let id = required(head, name)?;
        let numbers =
            parse_id(id).filter(|(subscription, _)| *subscription <= self.last_subscription);
        let (subscription, message) = numbers.ok_or_else(|| {
            Refusal::new("Invalid header", format!("{name} names no message of this connection"))
        })?;
        let verdict = Verdict { subscription, message, requeues };
        if let Some(id) = head.get("transaction") {
            let open = self.transactions.get_mut(id).ok_or_else(|| unknown_transaction(id))?;
            open.staged.hold(&self.client, 2 * size_of::<Verdict>())?;
            open.verdicts.push(verdict);
        } else {
            self.apply(&verdict);
        }
        Ok(())
    }

    /// The messages of a subscription that has ended have returned to their queue.
    fn apply(&self, Verdict { subscription, message, requeues }: &Verdict) {
        if let Some(of) = self.subscriptions.get(subscription) {
            let how = requeues.map_or(Settlement::Ack, |requeues| of.refusal(requeues));
            of.consumer.ledger().settle(of.take(*message), &how);
        }
    }

    /// Publishes and acknowledgements take effect together. NACK frames follow.
    async fn commit(
        &mut self,
        OpenTransaction { mut staged, verdicts }: OpenTransaction,
    ) -> Result {
        let (mut acknowledged, mut refused) = (Vec::new(), Vec::new());
        for Verdict { subscription, message, requeues } in verdicts {
            let ended = || {
                Refusal::new(
                    "Bad transaction",
                    "it settles a message of a subscription that has ended",
                )
            };
            let of = self.subscriptions.get(&subscription).ok_or_else(ended)?;
            match requeues {
                None => acknowledged.extend(of.take(message).into_iter().map(|id| (of, id))),
                Some(requeues) => refused.push((of, of.take(message), of.refusal(requeues))),
            }
        }
        acknowledged.sort_by_key(|(_, id)| id.offset);
        acknowledged
            .iter()
            .for_each(|(of, id)| staged.acknowledge(&of.queue.subscription.name, *id));
        staged.commit(&self.client).await?;
        acknowledged.iter().for_each(|(of, id)| of.consumer.ledger().forget(id));
        refused.into_iter().for_each(|(of, ids, how)| of.consumer.ledger().settle(ids, &how));
        Ok(())
    }

    /// Completes what the frames have begun, and returns the unsettled messages to their queues.
    pub(crate) async fn close(mut self, how: Leaving) {
        let subscriptions = self.subscriptions.into_values().map(|one| one.close(how));
        tokio::join!(self.confirmations.sync(), join_all(subscriptions));
        self.client.close().await;
    }
}

fn unknown_transaction(id: &str) -> Refusal {
    Refusal::new("Bad transaction", format!("no transaction with the id {id} is open"))
}
