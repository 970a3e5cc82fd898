//! Dispatchers in a simulation: random subscriptions, consumers and failures over the memory store.
//! Time passes only while every task waits, and one seed gives one schedule. [`Oracle`] compares
//! what consumers observe with the guarantees. `SEED=n` repeats a schedule, `RUNS=n` runs the first
//! n.

mod broker;
mod oracle;

use crate::publish::forward::{self, Limit};
use crate::subscribe::dead_letter::EXPIRES;
use crate::subscribe::dispatcher::{AckOutcome, ToPublish, Update, priority};
use crate::subscribe::outlet::Inlet;
use crate::subscribe::seek::Target;
use crate::subscribe::{
    Consumer, Receives, Settlement, SubscriptionPartition, Subscriptions, cursor,
};
use crate::testing::{self, Dice};
use broker::{Broker, Client, check_record, messages, ranges};
use futures::FutureExt as _;
use oracle::Oracle;
use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::task::unconstrained;
use tokio::time::{Instant, timeout};
use weir_core::hash::mix;
use weir_core::machine::metadata::state::{Mode, Start, SubscriptionSpec};
use weir_core::machine::partition::cursor::OffsetRange;
use weir_records::{self as records, Compression, Record};
use weir_security::Session;
use weir_store::mem::MemStore;

/// Log time at which a simulation starts, ms since the epoch.
const START_MS: u64 = 1_800_000_000_000;
/// Steps of one schedule.
const STEPS: u64 = 120;
/// Time within which a last consumer receives all remaining messages.
const REST_WITHIN: Duration = Duration::from_secs(120);
/// Longest time between two reads of a consumer.
const READ_EVERY: Duration = Duration::from_millis(200);
/// A deadline that no lease reaches, ms.
const NEVER_MS: u64 = 3_600_000;
/// Steps between two changes of the subscription.
const CHANGE_EVERY: u64 = 25;

struct World {
    dice: Dice,
    store: Arc<MemStore>,
    is_slow: bool,
    spec: SubscriptionSpec,
    oracle: Oracle,
    log_ms: u64,
    steps: u64,
    last_client: u64,
    seeks: u64,
    /// Number of ready messages from which the ends of long lanes are parked.
    ready_max: u64,
    is_finished: bool,
}

fn random_spec(dice: &mut Dice) -> SubscriptionSpec {
    let mode =
        dice.pick(&[Mode::Exclusive, Mode::Failover, Mode::Shared, Mode::Shared, Mode::KeyShared]);
    let backoff_min_ms = dice.pick(&[0, 0, 100, 1_000]);
    let deliveries_max = dice.pick(&[0, 0, 2, 4]);
    SubscriptionSpec {
        start: Start::Earliest.into(),
        mode: mode.into(),
        ack_deadline_ms: dice.pick(&[2_000, 10_000, NEVER_MS]),
        backoff_min_ms,
        backoff_max_ms: 4_000,
        in_flight_max: dice.pick(&[0, 0, 5, 40]),
        in_flight_consumer_max: dice.pick(&[0, 0, 3]),
        deliveries_max,
        dead_letter_topic: if deliveries_max > 0 {
            "default/dead".to_owned()
        } else {
            String::new()
        },
        filter: dice.pick(&["", "", "key != 'k0'"]).to_owned(),
        routing_keys: if dice.chance(25) { vec!["a.*".to_owned()] } else { Vec::new() },
        priorities: mode == Mode::Shared && dice.chance(50),
        messages_per_second: dice.pick(&[0, 0, 0, 1_000]),
        ..Default::default()
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut dice = Dice(mix(seed));
        let mut spec = random_spec(&mut dice);
        if !spec.filter.is_empty() && seed.is_multiple_of(2) {
            // UNKNOWN for the key k0
            spec.selector = "JMSXGroupID <> 'k0' OR missing = 1".to_owned();
            spec.filter.clear();
        }
        let mut oracle = Oracle::new(spec.clone());
        oracle.is_printed = number("SEED").is_some();
        if oracle.is_printed {
            println!("{spec:?}");
        }
        Self {
            store: Arc::default(),
            is_slow: dice.chance(60),
            oracle,
            spec,
            dice,
            log_ms: START_MS,
            steps: 0,
            last_client: 0,
            seeks: 0,
            ready_max: if seed.is_multiple_of(3) { 20_000 } else { 4 },
            is_finished: false,
        }
    }

    /// Runs one schedule.
    fn run(mut self) -> Self {
        loop {
            let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
            let runtime = runtime.expect("a runtime without I/O");
            runtime.block_on(self.live());
            drop(runtime); // ends all tasks, like those of a process that is killed
            if self.is_finished {
                return self;
            }
            if self.dice.chance(50) {
                self.store.crash(self.dice.roll(3) as usize);
            }
            self.oracle.fail_over();
        }
    }

    /// Starts the broker, and runs it until it fails or the schedule ends.
    async fn live(&mut self) {
        let dice = Dice(self.dice.roll(u64::MAX));
        let (store, is_first) = (self.store.clone(), self.log_ms == START_MS);
        let engine = testing::simulate(store, self.is_slow, self.log_ms, dice).await;
        let mut partition =
            SubscriptionPartition { subscription: "default/s".to_owned(), ..Default::default() };
        if is_first {
            engine.create_topic(1).await;
            engine.create_topic_named("default/dead", 1).await;
            engine.create_topic_named("default/results", 1).await;
            partition = engine.subscribe(self.spec.clone()).await;
        }
        let mut subscriptions = Subscriptions::new(engine);
        subscriptions.ready_max = self.ready_max;
        let place = subscriptions.permit(&Session::default(), partition).unwrap();
        let mut broker = Broker { subscriptions, place, clients: Vec::new(), lost: Vec::new() };
        while self.steps < STEPS {
            self.settle(&mut broker).await;
            self.steps += 1;
            if self.steps.is_multiple_of(CHANGE_EVERY) {
                self.change(&mut broker).await;
            }
            self.step(&mut broker).await;
            if self.dice.chance(2) {
                tokio::time::sleep(Duration::from_millis(self.dice.roll(20))).await;
                self.log_ms = broker.now_ms();
                return self.oracle.advance(self.log_ms);
            }
        }
        self.settle(&mut broker).await;
        self.finish(&mut broker).await;
    }

    async fn step(&mut self, broker: &mut Broker) {
        match self.dice.roll(100) {
            0..20 => self.publish(broker).await,
            20..34 => self.attach(broker).await,
            34..48 => self.give_credit(broker).await,
            48..56 => self.pull(broker).await,
            56..72 => self.ack(broker).await,
            72..80 => self.give_back(broker).await,
            80..83 => self.extend(broker).await,
            83..88 => self.detach(broker),
            88..89 => self.seek(broker).await,
            89..91 => self.pause_reading(broker),
            91..93 => self.ack_with_result(broker).await,
            93..95 => self.adjust_late(broker).await,
            _ => self.wait(broker).await,
        }
    }

    /// Changes the subscription in a way that concerns no message: streams and leases must remain.
    async fn change(&mut self, broker: &mut Broker) {
        let number = self.steps / CHANGE_EVERY;
        self.oracle.event("change", &[number]);
        match number % 3 {
            0 if !self.spec.filter.is_empty() => self.spec.filter.push_str(" && true"),
            0 | 1 => self.spec.message_ttl_ms ^= NEVER_MS,
            _ => self.spec.backoff_max_ms += 1,
        }
        broker.subscriptions.engine.subscribe(self.spec.clone()).await;
        self.settle(broker).await;
    }

    /// Time passes, in which consumers continue to read.
    async fn wait(&mut self, broker: &mut Broker) {
        let most = self.dice.pick(&[10, 100, 1_000, 8_000]);
        let until = Instant::now() + Duration::from_millis(1 + self.dice.roll(most));
        while Instant::now() < until {
            tokio::time::sleep_until(until.min(Instant::now() + READ_EVERY)).await;
            self.settle(broker).await;
        }
    }

    /// Waits until the broker has nothing to do now, and reads all responses.
    async fn settle(&mut self, broker: &mut Broker) {
        let mut quiet = 0;
        while quiet < 2 {
            let before_ms = broker.now_ms();
            broker.wait_for_commands().await;
            let has_read = self.read(broker);
            quiet = if has_read || broker.now_ms() > before_ms { 0 } else { quiet + 1 };
            for client in &mut broker.clients {
                let Some((consumer, _)) = &client.stream else { continue };
                let unreadable = std::mem::take(&mut client.unreadable);
                if !unreadable.is_empty() {
                    consumer.update(Update { unreadable, ..Default::default() }).await;
                    quiet = 0;
                }
            }
        }
    }

    /// Reads the responses that have arrived. Returns true if there were any.
    fn read(&mut self, broker: &mut Broker) -> bool {
        self.oracle.advance(broker.now_ms());
        let (mut has_read, oracle, dice) = (false, &mut self.oracle, &mut self.dice);
        broker.clients.retain_mut(|client| {
            let Some((_, inlet)) = &mut client.stream else { return true };
            if !client.reads && !dice.chance(5) {
                return true;
            }
            while let Some(received) = unconstrained(inlet.recv()).now_or_never() {
                has_read = true;
                match received {
                    Some(Ok(sent)) => {
                        let content = sent.response.content;
                        for (offset, delivery, record) in messages(content, &mut client.unreadable)
                        {
                            check_record(&record, offset);
                            oracle.deliver(client.id, client.read, offset, delivery);
                        }
                        if !client.reads {
                            return true; // one response
                        }
                    }
                    None if client.has_paused => {
                        oracle.leave(client.id);
                        return false;
                    }
                    None => panic!("the stream of {} ended", client.name),
                    Some(Err(error)) => panic!("the stream of {} ended: {error}", client.name),
                }
            }
            client.read = oracle.event("read", &[client.id]);
            true
        });
        has_read
    }

    async fn publish(&mut self, broker: &mut Broker) {
        let (topic, limit) = ("default/t", Limit::Topic);
        let engine = &broker.subscriptions.engine;
        if self.dice.chance(5) {
            let count = 1 + self.dice.roll(4);
            let data = records::of_encoded(&[0xff; 100], Compression::None, count as i32).unwrap();
            let base = forward::append(engine, topic, 0, data, limit).await.unwrap();
            (base..base + count).for_each(|offset| self.oracle.publish(offset, 0, 0, false));
        }
        for _ in 0..=self.dice.roll(4) {
            let count = self.dice.pick(&[1, 3, 30]);
            let first = self.oracle.end();
            let batch: Vec<Record> =
                (first..first + 1 + self.dice.roll(count)).map(|n| self.record(n)).collect();
            let codec = self.dice.pick(&[Compression::None, Compression::Lz4, Compression::Zstd]);
            let data = records::encode(&batch, codec, None).unwrap();
            let base = forward::append(engine, topic, 0, data, limit).await.unwrap();
            for (offset, record) in (base..).zip(&batch) {
                let key = record.key.as_ref().unwrap()[1];
                let is_selected = (self.spec.filter.is_empty() && self.spec.selector.is_empty()
                    || key != b'0')
                    && (self.spec.routing_keys.is_empty()
                        || record.header("weir-routing-key").is_some_and(|k| k[0] == b'a'));
                let is_selected = is_selected && record.header(EXPIRES).is_none();
                let priority = priority(record);
                self.oracle.publish(offset, key.into(), priority, is_selected);
            }
        }
    }

    fn record(&mut self, number: u64) -> Record {
        let bytes = self.dice.pick(&[8, 8, 100, 2_000]);
        let mut value = vec![0; bytes];
        value[..8].copy_from_slice(&number.to_be_bytes());
        let key = format!("k{}", self.dice.roll(4));
        let mut record =
            Record { key: Some(key.into()), value: Some(value.into()), ..Default::default() };
        record.set_header("weir-priority", self.dice.roll(10).to_string());
        record.set_header("weir-routing-key", self.dice.pick(&["a.b", "b.a"]));
        if number % 37 == 36 {
            record.set_header(EXPIRES, "1");
        }
        record
    }

    /// Returns the name of a new consumer. An exclusive subscription refuses a second name.
    fn name(&mut self) -> String {
        let names = if self.spec.mode() == Mode::Exclusive { 1 } else { 3 };
        self.dice.roll(names).to_string()
    }

    fn client(&mut self, name: String, stream: Option<(Consumer, Inlet)>) -> Client {
        self.last_client += 1;
        let (id, read) = (self.last_client, self.oracle.event("attach", &[self.last_client]));
        let (has_credit, has_paused, unreadable) = Default::default();
        Client { id, name, stream, has_credit, reads: true, has_paused, unreadable, read }
    }

    async fn attach(&mut self, broker: &mut Broker) {
        if broker.clients.len() >= 5 {
            return;
        }
        if self.spec.mode() == Mode::Exclusive {
            self.remove_all(broker); // the new stream of a consumer replaces its old one
        }
        let receives = [Receives::Batches, Receives::Messages, Receives::OnlyMessages];
        let (name, receives) = (self.name(), self.dice.pick(&receives));
        let stream = broker.attach(&name, receives).await;
        let client = self.client(name, Some(stream));
        broker.clients.push(client);
        self.settle(broker).await;
        self.give_credit_to(broker, broker.clients.len() - 1).await;
    }

    async fn give_credit(&mut self, broker: &mut Broker) {
        if !broker.clients.is_empty() {
            let at = self.dice.roll(broker.clients.len() as u64) as usize;
            self.give_credit_to(broker, at).await;
        }
    }

    /// Gives credit to a consumer. If no other one can receive messages, urgent ones must be first.
    async fn give_credit_to(&mut self, broker: &mut Broker, at: usize) {
        let streams = broker.clients.iter().filter(|client| client.stream.is_some()).count();
        let client = &mut broker.clients[at];
        let Some((consumer, _)) = &client.stream else { return };
        let id = client.id;
        let is_first = !std::mem::replace(&mut client.has_credit, true);
        let fresh = self.oracle.fresh();
        let credit = 1 + self.dice.roll(40);
        consumer.update(Update { credit, ..Default::default() }).await;
        self.settle(broker).await;
        if self.spec.priorities && is_first && streams == 1 && broker.lost.is_empty() {
            self.oracle.check_choice(id, fresh);
        }
    }

    async fn pull(&mut self, broker: &mut Broker) {
        let is_shared = self.spec.mode() == Mode::Shared;
        if !is_shared && self.spec.ack_deadline_ms == NEVER_MS {
            return; // the order would wait for a consumer that does not call again
        }
        let name = self.name();
        let is_known = |client: &Client| client.stream.is_none() && client.name == name;
        let at = broker.clients.iter().position(is_known).unwrap_or_else(|| {
            if self.spec.mode() == Mode::Exclusive {
                self.remove_all(broker);
            }
            let client = self.client(name.clone(), None);
            broker.clients.push(client);
            broker.clients.len() - 1
        });
        let id = broker.clients[at].id;
        let called = self.oracle.event("pull", &[id]);
        let answers = broker.subscriptions.engine.budget.answers(Default::default());
        let (max, wait) = (1 + self.dice.roll(20), Duration::from_millis(self.dice.roll(200)));
        let pull = broker.subscriptions.pull(
            &broker.place,
            &name,
            max,
            wait,
            Default::default(),
            &answers,
        );
        let patience = Duration::from_millis(self.dice.pick(&[3, 1_000, 1_000]));
        let Ok(answer) = timeout(patience, pull).await else { return };
        let (messages, held) = answer.unwrap_or_else(|error| panic!("a pull failed: {error}"));
        let Some((_, release)) = held.filter(|_| self.dice.chance(90)) else { return };
        release.cancel();
        self.oracle.advance(broker.now_ms());
        for message in messages {
            check_record(&message.record, message.offset);
            self.oracle.deliver(id, called, message.offset, message.delivery_attempt);
        }
    }

    /// Chooses a consumer and some of `offsets`, which belong to it.
    fn choose(
        &mut self,
        broker: &Broker,
        offsets: impl Fn(&Oracle, u64) -> Vec<u64>,
    ) -> Option<(usize, Vec<u64>)> {
        if broker.clients.is_empty() {
            return None;
        }
        let at = self.dice.roll(broker.clients.len() as u64) as usize;
        let mut chosen = offsets(&self.oracle, broker.clients[at].id);
        let percent = self.dice.pick(&[20, 60, 100]);
        chosen.retain(|_| self.dice.chance(percent));
        (!chosen.is_empty()).then_some((at, chosen))
    }

    async fn ack(&mut self, broker: &mut Broker) {
        if self.dice.chance(20) {
            return self.ack_late(broker).await;
        }
        let Some((at, chosen)) = self.choose(broker, Oracle::held_by) else { return };
        chosen.iter().for_each(|offset| self.oracle.ack(*offset));
        let acks = Settlement::Ack.of(ranges(&chosen));
        match &broker.clients[at].stream {
            Some((consumer, _)) if self.dice.chance(70) => {
                consumer.update(Update { settlements: acks, ..Default::default() }).await;
            }
            _ => {
                let count = broker.subscriptions.settle_ranges(&broker.place, acks).await.unwrap();
                assert_eq!(count, chosen.len() as u64, "leased messages can be acknowledged");
                chosen.iter().for_each(|offset| self.oracle.confirm(*offset));
            }
        }
    }

    /// Acknowledges messages whose leases may have expired.
    async fn ack_late(&mut self, broker: &mut Broker) {
        let Some((_, chosen)) = self.choose(broker, Oracle::received_by) else { return };
        for offset in chosen {
            let acks = Settlement::Ack.of([OffsetRange::one(offset)]);
            if broker.subscriptions.settle_ranges(&broker.place, acks).await.unwrap() == 1 {
                self.oracle.confirm(offset);
            }
        }
    }

    /// Acknowledges a message together with a result. Its consumer may leave before the answer.
    async fn ack_with_result(&mut self, broker: &mut Broker) {
        let Some((_, chosen)) = self.choose(broker, Oracle::held_by) else { return };
        let value = Some(chosen[0].to_be_bytes().to_vec().into());
        let records = vec![Record { value, ..Default::default() }];
        let what = ToPublish::Result { to: "default/results".to_owned(), records };
        let patience = Duration::from_millis(self.dice.pick(&[3, 20, 10_000]));
        let session = Session::default();
        let result =
            broker.subscriptions.acknowledge_with_publish(&session, &broker.place, chosen[0], what);
        match timeout(patience, result).await {
            Ok(outcome) => {
                assert!(matches!(outcome, Ok(AckOutcome::Published(_))), "{outcome:?}");
                self.oracle.confirm(chosen[0]);
            }
            Err(_) => self.oracle.doubt(chosen[0]),
        }
    }

    async fn give_back(&mut self, broker: &mut Broker) {
        let Some((at, chosen)) = self.choose(broker, Oracle::held_by) else { return };
        let delay_ms = self.dice.pick(&[None, Some(0), Some(700)]);
        let is_counted = self.dice.pick(&[true, false]);
        let how = if is_counted { Settlement::Nack { delay_ms } } else { Settlement::Release };
        for offset in &chosen {
            self.oracle.give_back(*offset, is_counted);
        }
        let offsets = ranges(&chosen);
        let nacks = how.of(offsets.clone());
        match &broker.clients[at].stream {
            Some((consumer, _)) if !is_counted => {
                consumer.release(offsets).await;
            }
            Some((consumer, _)) if self.dice.chance(50) => {
                consumer.update(Update { settlements: nacks, ..Default::default() }).await;
            }
            _ => drop(broker.subscriptions.settle_ranges(&broker.place, nacks).await.unwrap()),
        }
    }

    /// A stream returns or extends messages that another consumer has. Nothing may happen.
    async fn adjust_late(&mut self, broker: &mut Broker) {
        let Some((holder, chosen)) = self.choose(broker, Oracle::held_by) else { return };
        let mut others = broker.clients.iter().enumerate().filter(|(at, _)| *at != holder);
        let Some((consumer, _)) = others.find_map(|(_, client)| client.stream.as_ref()) else {
            return;
        };
        let how = if self.dice.chance(50) {
            Settlement::Nack { delay_ms: None }
        } else {
            Settlement::Extend { deadline_ms: 1 }
        };
        let update = Update { settlements: how.of(ranges(&chosen)), ..Default::default() };
        consumer.update(update).await;
    }

    async fn extend(&mut self, broker: &mut Broker) {
        let Some((_, chosen)) = self.choose(broker, Oracle::held_by) else { return };
        let deadline_ms = 1_000 + self.dice.roll(10_000);
        chosen.iter().for_each(|offset| self.oracle.extend(*offset, deadline_ms));
        let extensions = Settlement::Extend { deadline_ms }.of(ranges(&chosen));
        broker.subscriptions.settle_ranges(&broker.place, extensions).await.unwrap();
    }

    /// Ends a stream: its consumer closes it, the connection is lost, or it ends without notice.
    fn detach(&mut self, broker: &mut Broker) {
        let streams = broker.clients.iter().enumerate().filter(|(_, c)| c.stream.is_some());
        let streams: Vec<usize> = streams.map(|(at, _)| at).collect();
        if streams.is_empty() {
            return;
        }
        let client = broker.clients.remove(self.dice.pick(&streams));
        let (mut consumer, _) = client.stream.expect("only streams are detached");
        match self.dice.roll(5) {
            0 => {
                self.oracle.leave(client.id);
                broker.lost.push(consumer);
            }
            1 | 2 => self.oracle.lose(client.id),
            _ => {
                self.oracle.leave(client.id);
                consumer.clean = true;
            }
        }
    }

    /// Removes all consumers without reading what was sent to them.
    fn remove_all(&mut self, broker: &mut Broker) {
        for client in broker.clients.drain(..) {
            self.oracle.leave(client.id);
        }
    }

    async fn seek(&mut self, broker: &mut Broker) {
        let offset = self.dice.roll(self.oracle.end() + 1);
        let target = self.dice.pick(&[Target::Earliest, Target::Latest, Target::Offset(offset)]);
        let to = broker
            .subscriptions
            .seek(&Session::default(), broker.place.names().clone(), target)
            .await
            .unwrap();
        self.remove_all(broker);
        self.oracle.seek(to.expect("only snapshots have no offset"));
        self.seeks += 1;
    }

    /// A consumer stops or continues to read its responses.
    fn pause_reading(&mut self, broker: &mut Broker) {
        if self.spec.mode() == Mode::Shared && !broker.clients.is_empty() {
            let client = self.dice.roll(broker.clients.len() as u64) as usize;
            let client = &mut broker.clients[client];
            if client.stream.is_some() {
                // the broker ends a stream from which nothing is read
                self.oracle.forget_leases(client.id);
                client.has_paused = true;
                client.reads = !client.reads;
            }
        }
    }

    /// A last consumer receives and acknowledges the rest. Nothing may be lost or repeated.
    async fn finish(&mut self, broker: &mut Broker) {
        for client in std::mem::take(&mut broker.clients) {
            if client.stream.is_none() {
                let held = self.oracle.received_by(client.id);
                let nacks = Settlement::Release.of(ranges(&held));
                broker.subscriptions.settle_ranges(&broker.place, nacks).await.unwrap();
            }
            self.oracle.leave(client.id);
        }
        let name = self.name();
        let stream = broker.attach(&name, Receives::OnlyMessages).await;
        stream.0.update(Update { credit: u64::MAX, ..Default::default() }).await;
        let client = self.client(name, Some(stream));
        let id = client.id;
        broker.clients.push(client);
        let resolved = broker.subscriptions.resolve(&broker.place).unwrap();
        let begun = Instant::now();
        loop {
            self.settle(broker).await;
            let acks = self.oracle.received_by(id);
            acks.iter().for_each(|offset| self.oracle.ack(*offset));
            let settlements = Settlement::Ack.of(ranges(&acks));
            let update = Update { settlements, ..Default::default() };
            broker.clients[0].stream.as_ref().expect("it has one").0.update(update).await;
            let engine = &broker.subscriptions.engine;
            let cursor = cursor(engine, resolved.group, resolved.subscription).await;
            let position = cursor.unwrap().1.position();
            if position == self.oracle.end() {
                break;
            }
            assert!(begun.elapsed() < REST_WITHIN, "message {position} is never acknowledged");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        self.check_topics(broker).await;
        self.wait(broker).await;
        self.is_finished = true;
    }

    /// Checks the dead letters and the results.
    async fn check_topics(&self, broker: &Broker) {
        let dead = broker.records("default/dead").await;
        let origin = |dead: &Record| {
            let offset = dead.header("weir-dead-offset").expect("it has an origin");
            String::from_utf8_lossy(offset).parse().unwrap()
        };
        let dead_once: BTreeSet<u64> = dead.iter().map(origin).collect();
        assert_eq!(self.oracle.missing(&dead_once), [0u64; 0], "messages are lost");
        let results = broker.records("default/results").await;
        let of = |result: &Record| *result.value.as_ref().unwrap().first_chunk().unwrap();
        let results_once: BTreeSet<u64> = results.iter().map(of).map(u64::from_be_bytes).collect();
        if self.seeks == 0 {
            assert_eq!(dead_once.len(), dead.len(), "a message is a dead letter once");
            assert_eq!(results_once.len(), results.len(), "a result is published once");
            let both = dead_once.iter().find(|offset| self.oracle.is_acked(**offset));
            assert_eq!(both, None, "an acknowledged message is a dead letter");
        }
    }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|value| value.parse().ok())
}

#[test]
fn subscriptions_keep_their_guarantees_whatever_their_consumers_do() {
    let first = number("SEED").unwrap_or(0);
    let end = if number("SEED").is_some() { first + 1 } else { number("RUNS").unwrap_or(100) };
    let (next, failed) = (AtomicU64::new(first), AtomicBool::new(false));
    let (delivered, repeated) = (AtomicU64::new(0), AtomicU64::new(0));
    let work = || {
        while !failed.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= end {
                return;
            }
            let Ok(world) = catch_unwind(|| World::new(seed).run()) else {
                failed.store(true, Ordering::Relaxed);
                let test = "cargo test --workspace --lib -- subscribe::tests::simulation";
                return eprintln!("seed {seed} fails; again: SEED={seed} {test}");
            };
            delivered.fetch_add(world.oracle.deliveries.0, Ordering::Relaxed);
            repeated.fetch_add(world.oracle.deliveries.1, Ordering::Relaxed);
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get());
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    assert!(!failed.load(Ordering::Relaxed), "a seed failed: see above");
    let (count, delivered) = (end - first, delivered.into_inner());
    println!("{count} schedules, {delivered} deliveries, {repeated:?} of them repeated");
}

#[test]
fn one_seed_is_one_schedule() {
    let trace = |seed| std::thread::spawn(move || World::new(seed).run().oracle.trace);
    for seed in 0..8 {
        let traces = [seed, seed, seed + 8].map(trace).map(|run| run.join().unwrap());
        assert_eq!(traces[0], traces[1], "seed {seed}");
        assert_ne!(traces[0], traces[2]);
    }
}
