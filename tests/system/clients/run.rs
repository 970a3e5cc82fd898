//! One run of a scenario: its topic, subscription and clients, and the history for the checker.

use super::adapter::{Adapter, Answer, Lines, error, text};
use crate::cluster;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, mpsc};
use weir_checker::{Event, History, Log, RecordPosition};
use weir_client::consumer::Message;
use weir_client::{Client, proto as v1};
use weir_harness::{Cluster, Signal};

/// Number of keys, which are published concurrently.
pub(super) const KEYS: usize = 8;
/// Topics that are created at the same moment prefer the same leader, and the brokers would then
/// move leaders in the middle of a scenario.
static CREATING: Mutex<()> = Mutex::const_new(());
/// Largest batch of the topics.
pub(super) const BATCH_BYTES_MAX: usize = 256 << 10;
/// Time without a message after which a scenario checks whether it is done.
pub(super) const IDLE: Duration = Duration::from_millis(150);
/// Time after which the driver stops looking for an unconfirmed message that may be lost.
const LOST_AFTER: Duration = Duration::from_secs(5);
/// Capabilities that an adapter has unless it lists them in `cannot`.
const USUAL: [&str; 2] = ["confirm", "key"];

pub(super) struct Run<'a> {
    pub(super) cluster: &'a Cluster,
    /// The driver's own client.
    pub(super) client: Client,
    /// The adapter's answer to `hello`.
    pub(super) hello: &'a Value,
    /// Name of the topic and of the subscription.
    pub(super) name: String,
    /// Index of the broker whose address the adapter gets.
    pub(super) entry: Cell<usize>,
    adapter: &'a Adapter,
    inbox: (Lines, Mutex<mpsc::UnboundedReceiver<Value>>),
    /// Positions that the driver has read, by the name of the message.
    logged: Mutex<BTreeMap<String, RecordPosition>>,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    spec: v1::SubscriptionSpec,
    events: Vec<Event<String>>,
    last_number: u64,
    /// The scenario causes elections.
    has_fault: bool,
    /// Terms of the partitions' leaders when the subscription was declared.
    terms: Vec<u64>,
    /// Number of publishes of each key with an unknown outcome.
    unknown: [usize; KEYS],
    /// The key and the whole value of each message, by its name.
    offered: BTreeMap<String, (String, String)>,
    consumers: Vec<String>,
    /// Messages that have arrived and are not processed yet.
    arrived: Vec<Value>,
    acks: Vec<BoxFuture<'static, Answer>>,
}

/// Returns true if an adapter has a capability.
pub(super) fn can(hello: &Value, capability: &str) -> bool {
    let has = |list: &Vec<Value>| list.iter().any(|listed| listed == capability);
    if USUAL.contains(&capability) {
        return !hello["cannot"].as_array().is_some_and(has);
    }
    has(hello["can"].as_array().unwrap())
}

/// Returns the part of a value that identifies it.
fn name_of(value: &str) -> String {
    value.split(' ').next().unwrap().to_owned()
}

fn name_in(message: &Message) -> String {
    name_of(&String::from_utf8_lossy(message.record.value.as_ref().unwrap()))
}

impl<'a> Run<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        adapter: &'a Adapter,
        hello: &'a Value,
        name: String,
    ) -> Self {
        let client = Client::new(&cluster.servers).unwrap();
        let (to, inbox) = mpsc::unbounded_channel();
        let (inbox, logged, state) = ((to, inbox.into()), Default::default(), RefCell::default());
        Self { cluster, client, hello, name, entry: 0.into(), adapter, inbox, logged, state }
    }

    /// Creates the topic and the subscription. The entry broker does not lead partition 0.
    pub(super) async fn declare(&self, partitions: u32, mut spec: v1::SubscriptionSpec) {
        self.apply_topic(partitions).await;
        if spec.deliveries_max.is_some() {
            spec.dead_letter_topic = format!("{}-dead", self.name);
            let _turn = CREATING.lock().await;
            cluster::make_topic(&self.client, &spec.dead_letter_topic, 1, 3).await;
        }
        spec.topic.clone_from(&self.name);
        cluster::subscribe(&self.client, &self.name, spec.clone()).await.unwrap();
        let terms = self.terms().await;
        self.state.borrow_mut().terms = terms;
        self.state.borrow_mut().spec = spec;
        self.entry.set((self.leader().await + 1) % 3);
    }

    pub(super) async fn apply_topic(&self, partitions: u32) {
        let message_bytes_max = Some(BATCH_BYTES_MAX as u32);
        let spec =
            v1::TopicSpec { partitions, replicas: 3, message_bytes_max, ..Default::default() };

        let turn = CREATING.lock().await;
        cluster::make_topic_of(&self.client, &self.name, spec).await;
        drop(turn);

        cluster::preferred_replicas_lead(&self.client, Some(&self.name)).await;
    }

    fn partitions(&self) -> u32 {
        self.client.cluster().topic(&self.name).unwrap().partitions.len() as u32
    }

    async fn terms(&self) -> Vec<u64> {
        let cluster = cluster::refreshed(&self.client).await;
        let partitions = cluster.topic(&self.name).into_iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.leader_epoch).collect()
    }

    /// Counts the elections since the subscription was declared. A busy machine can cause some.
    pub(super) async fn elections(&self) -> u64 {
        let terms = self.terms().await;
        let state = self.state.borrow();
        state.terms.iter().zip(terms).map(|(before, now)| now.abs_diff(*before)).sum()
    }

    /// Declares that the scenario causes all further elections.
    pub(super) fn prepare_fault(&self) {
        self.state.borrow_mut().has_fault = true;
        self.record(Event::BrokerFailed);
    }

    /// Returns the index of the broker that leads partition 0.
    pub(super) async fn leader(&self) -> usize {
        cluster::leader(&self.client, &self.name).await.0 as usize - 1
    }

    /// Sends a signal to a broker right after a publish has begun, and waits for its restart.
    pub(super) async fn fail(&self, broker: usize, signal: Signal) {
        let name = format!("weir-{broker}");
        let before = self.cluster.process(&name);
        let offered = self.state.borrow().offered.len();
        while self.state.borrow().offered.len() < offered + KEYS {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        before.unwrap().signal(signal);
        self.cluster.started_again(&name, before).await;
        self.cluster.ready(broker).await;
    }

    fn record(&self, event: Event<String>) {
        self.state.borrow_mut().events.push(event);
    }

    fn next_number(&self) -> u64 {
        let mut state = self.state.borrow_mut();
        state.last_number += 1;
        state.last_number
    }

    fn address(&self) -> &Value {
        let listener = self.hello["listener"].as_str().unwrap_or("client");
        let address = &self.cluster.printed["brokers"][self.entry.get()][listener];
        address.get(&self.name).unwrap_or(address) // ZMTP has one for each topic
    }

    fn is_ordered(&self) -> bool {
        self.state.borrow().spec.mode() != v1::SubscriptionMode::Shared
    }

    /// Records a new message with `padding` random letters. Returns its key and its value.
    pub(super) fn offer(&self, key: usize, padding: usize) -> (String, String) {
        let name = format!("m{}", self.next_number());
        let padding: String = (0..padding).map(|_| fastrand::alphanumeric()).collect();
        let message = (format!("k{key}"), format!("{name} {padding}"));
        // A publish with an unknown outcome may be stored after later ones.
        let producer = (key + KEYS * self.state.borrow().unknown[key]) as u64;
        self.state.borrow_mut().offered.insert(name.clone(), message.clone());
        self.record(Event::Offered { producer, value: name });
        message
    }

    /// Returns true if a library's retries may have stored a message twice.
    fn allows_copies(&self) -> bool {
        self.state.borrow().has_fault && !can(self.hello, "once")
    }

    /// Reads the topic until it has a message, and returns its position.
    async fn find_in_log(&self, name: &str) -> RecordPosition {
        let mut logged = self.logged.lock().await;
        while !logged.contains_key(name) {
            tokio::time::sleep(Duration::from_millis(10)).await;
            for message in cluster::read_all(&self.client, &self.name, self.partitions()).await {
                let at = RecordPosition { partition: message.partition, offset: message.offset };
                logged.entry(name_in(&message)).or_insert(at);
            }
        }
        logged[name]
    }

    /// Takes the place of a confirmation that the protocol lacks. A message may be missing only if
    /// a broker fails, or if it is too large. The latter counts as refused, so the checker demands
    /// that it never appears.
    async fn await_in_log(&self, name: &str, is_too_large: bool) -> Answer {
        let may_be_lost = is_too_large || self.state.borrow().has_fault;
        let limit = if may_be_lost { LOST_AFTER } else { Duration::MAX };
        let found = tokio::time::timeout(limit, self.find_in_log(name)).await;
        let at = found.map_err(|_| error(is_too_large, "it is not in the log"))?;
        Ok(json!({"partition": at.partition, "offset": at.offset}))
    }

    pub(super) async fn publish_one(&self, key: usize, padding: usize) -> Answer {
        let (key_text, value) = self.offer(key, padding);
        let request = json!({"do": "publish", "client": self.name, "address": self.address(),
            "topic": self.name, "key": key_text, "value": value});
        let is_too_large = value.len() > BATCH_BYTES_MAX;
        let (mut answer, value) = (self.adapter.call(request).await, name_of(&value));
        let is_confirmed = can(self.hello, "confirm");
        if answer.is_ok() && !is_confirmed {
            answer = self.await_in_log(&value, is_too_large).await;
        }
        match &answer {
            Ok(at) => self.record(match (at["partition"].as_u64(), at["offset"].as_u64()) {
                (Some(partition), Some(offset)) if !self.allows_copies() => {
                    let at = RecordPosition { partition: partition as u32, offset };
                    if is_confirmed {
                        Event::Acked { value, at }
                    } else {
                        Event::Read { at, value }
                    }
                }
                _ => Event::Stored { value },
            }),
            Err(error) if error["kind"] == "refused" => self.record(Event::Refused { value }),
            Err(_) => self.state.borrow_mut().unknown[key] += 1,
        }
        answer
    }

    /// Publishes until `count` messages are acknowledged. Errors need a failed broker as a reason.
    pub(super) async fn publish(&self, count: usize) {
        let of_key = async |key| {
            for _ in (key..count).step_by(KEYS) {
                while let Err(error) = self.publish_one(key, 20).await {
                    assert!(self.state.borrow().has_fault, "a publish failed: {error}");
                    tokio::time::sleep(IDLE).await;
                }
            }
        };
        join_all((0..KEYS).map(of_key)).await;
    }

    /// Opens a consumer, and returns its name.
    pub(super) async fn open(&self, outstanding: usize) -> Result<String, Value> {
        let name = format!("{}-{}", self.name, self.next_number());
        self.adapter.listen(&name, self.inbox.0.clone());
        let request = json!({"do": "receive", "client": name, "address": self.address(),
            "topic": self.name, "subscription": self.name, "ordered": self.is_ordered(),
            "outstanding": outstanding, "deadline_ms": self.state.borrow().spec.ack_deadline_ms});
        self.adapter.call(request).await?;
        self.state.borrow_mut().consumers.push(name.clone());
        Ok(name)
    }

    /// Closes a consumer. Messages that it has not processed do not count as delivered.
    pub(super) async fn close(&self, consumer: &str) {
        let acks = std::mem::take(&mut self.state.borrow_mut().acks);
        join_all(acks).await; // the effect of a failure is a redelivery, which the checker judges
        self.state.borrow_mut().consumers.retain(|open| open != consumer);
        self.adapter.call(json!({"do": "close", "client": consumer})).await.unwrap();
    }

    /// Waits for a message of any consumer. Returns false if none arrives in time.
    async fn arrives(&self) -> bool {
        let next = tokio::time::timeout(IDLE, async { self.inbox.1.lock().await.recv().await });
        next.await.map(|line| self.state.borrow_mut().arrived.extend(line)).is_ok()
    }

    /// Returns the number of a consumer's unprocessed messages, once no more arrive.
    pub(super) async fn held(&self, consumer: &str) -> usize {
        while self.arrives().await {}
        self.state.borrow().arrived.iter().filter(|line| line["client"] == consumer).count()
    }

    /// Processes the oldest message of these consumers, unless they are idle.
    async fn try_next(&self, consumers: &[&String]) -> Option<Value> {
        let is_wanted = |line: &Value| consumers.iter().any(|name| line["client"] == **name);
        while !self.state.borrow().arrived.iter().any(is_wanted) {
            self.arrives().await.then_some(())?;
        }
        let mut state = self.state.borrow_mut();
        let at = state.arrived.iter().position(is_wanted)?;
        let mut line = state.arrived.remove(at);
        let mut message = line["message"].take();
        message["client"] = line["client"].take();
        let name = name_of(&text(&message, "value"));
        if let Some((key, value)) = state.offered.get(&name) {
            let has_key = message["key"].as_str().is_none_or(|got| got.is_empty() || got == key);
            assert!(has_key && message["value"] == *value, "{name} was changed");
        }
        state.events.push(Event::Delivered { value: name });
        Some(message)
    }

    /// Processes the next message of these consumers, without settling it.
    pub(super) async fn next(&self, consumers: &[&String]) -> Value {
        loop {
            if let Some(message) = self.try_next(consumers).await {
                return message;
            }
        }
    }

    pub(super) fn settle(&self, message: &Value, mut how: Value) -> BoxFuture<'static, Answer> {
        if how["as"] == "nack" || how["as"] == "release" {
            self.expect_again(message);
        }
        how["do"] = "settle".into();
        (how["client"], how["ack"]) = (message["client"].clone(), message["ack"].clone());
        self.adapter.call(how)
    }

    /// Allows one more delivery of a message.
    pub(super) fn expect_again(&self, message: &Value) {
        self.record(Event::Returned { value: name_of(&text(message, "value")) });
    }

    pub(super) fn ack(&self, message: &Value) {
        let answer = self.settle(message, json!({"as": "ack"}));
        self.state.borrow_mut().acks.push(answer);
    }

    /// Processes and acknowledges a number of messages.
    pub(super) async fn work(&self, consumers: &[&String], count: usize) {
        for _ in 0..count {
            self.ack(&self.next(consumers).await);
        }
    }

    /// Processes and acknowledges messages for at least `time`, and until the consumers are idle.
    pub(super) async fn work_for(&self, consumers: &[&String], time: Duration) {
        let end = Instant::now() + time;
        loop {
            match self.try_next(consumers).await {
                Some(message) => self.ack(&message),
                None if Instant::now() > end => return,
                None => {}
            }
        }
    }

    /// Lets all open consumers work until the brokers report no backlog.
    pub(super) async fn work_off(&self) {
        let consumers = self.state.borrow().consumers.clone();
        let mut is_done = false;
        while !is_done {
            is_done = cluster::backlog(&self.client, &self.name, &[&self.name]).await == 0;
            self.work_for(&consumers.iter().collect::<Vec<_>>(), Duration::ZERO).await;
        }
        self.record(Event::NoBacklog);
    }

    /// Works off the backlog, and panics unless the checker accepts the history.
    pub(super) async fn judge(&self) {
        self.work_off().await;
        let count = self.partitions();
        let log = |partition| Log { of: "reader".into(), partition, start: 0, records: vec![] };
        let (mut logs, mut seen) = ((0..count).map(log).collect::<Vec<_>>(), BTreeSet::new());
        for message in cluster::read_all(&self.client, &self.name, count).await {
            let name = name_in(&message);
            if seen.insert(name.clone()) || !self.allows_copies() {
                logs[message.partition as usize].records.push((message.offset, name));
            }
        }
        let elections = self.elections().await;
        let state = self.state.borrow();
        // Any election may repeat unconfirmed deliveries.
        let mut history = History::default();
        if elections > 0 {
            history.push(Event::BrokerFailed);
        }
        state.events.iter().for_each(|event| history.push(event.clone()));
        history.check_deliveries(&logs, self.is_ordered()).assert_clean();
    }

    /// Describes how far a run has come that does not end.
    pub(super) async fn progress(&self) -> String {
        let statuses = self.client.describe(std::slice::from_ref(&self.name)).await;
        let statuses = statuses.iter().flatten().flat_map(|partition| &partition.subscriptions);
        let backlogs: Vec<u64> = statuses.map(|status| status.backlog).collect();
        let State { offered, events, arrived, acks, .. } = &mut *self.state.borrow_mut();
        let is_stored = |event: &&Event<_>| {
            matches!(event, Event::Acked { .. } | Event::Stored { .. } | Event::Read { .. })
        };
        let stored = events.iter().filter(is_stored).count();
        let (offered, arrived) = (offered.len(), arrived.len());
        let answers: Vec<_> =
            acks.drain(..).map(|ack| tokio::task::unconstrained(ack).now_or_never()).collect();
        let (sent, open) = (answers.len(), answers.iter().filter(|a| a.is_none()).count());
        let errors: BTreeSet<_> =
            answers.into_iter().filter_map(|a| Some(a?.err()?.to_string())).collect();
        format!(
            "{stored} of {offered} published, {arrived} unprocessed, backlogs {backlogs:?}, \
             {open} of {sent} acks without an answer, errors of acks: {errors:?}"
        )
    }
}
