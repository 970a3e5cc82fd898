//! Dispatchers. A dispatcher is the task that delivers one subscription in one partition led here.
//! It owns the [`Delivery`], reads the log ahead of its consumers, and writes their
//! acknowledgements in groups into the log of the partition. It starts with the first consumer. It
//! ends when leadership is lost, after a seek, or when the mode changes; consumers then reopen
//! their streams. It also ends without consumers, unless there are leases, delays or limits of the
//! backlog.

mod acks;
mod change;
mod command;
mod consumers;
mod dead_letters;
mod deliver;
mod handle;
mod limits;
mod probes;
mod read_ahead;
mod settle;

pub use command::{
    AckOutcome, Extension, Nack, PullLease, Pulled, Rejection, Release, ToPublish, Update,
};
pub(crate) use command::{ConsumerCommand, SeekTo};
pub use deliver::owned;
pub(super) use limits::has_limits;
pub(crate) use probes::Probe;
pub use read_ahead::priority;
pub(super) use settle::check_rejections;
pub use settle::{Settle, Settlement};

use super::dead_letter::Source;
use super::filter::Filters;
use super::rate_limit::{Throttle, Throttles};
use super::response::PassedOver;
use super::selection::Selection;
use super::unreadable::{Reported, Unreadable};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::memory::budget::Answers;
use crate::runtime::driver::Promise;
use crate::runtime::tasks::Tasks;
use crate::runtime::view::PartitionReader;
use acks::{Confirm, ResultPublished};
use bytes::Bytes;
use consumers::Consumer;
use dead_letters::DeadLetters;
use futures::future::BoxFuture;
use limits::Limits;
use read_ahead::{Ahead, Turns};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, MissedTickBehavior};
use weir_core::delivery::{ConsumerId, Delivery, Mode, Policy};
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::state::SubscriptionSpec;
use weir_core::machine::partition::cursor::{CursorUpdate, OffsetRange};

/// Limit of one read from the log and of one response, in bytes.
const READ_BYTES: usize = 1 << 20;
/// Limit of messages delivered before commands are handled again.
const TURN_MESSAGES: usize = 1_024;
/// Bytes of batches and decoded records in memory beyond which delivered ones are dropped.
const KEPT_BYTES_MAX: usize = 256 << 10;
/// Time limit of handling commands or records before other tasks on this thread have their turn.
const TURN: Duration = Duration::from_micros(500);
/// Capacity of the command queue.
const COMMANDS_MAX: usize = 1_024;
/// Limit of commands that are handled in one turn.
const TURN_COMMANDS: usize = 1_024;
/// Limit of skipped batches that are announced to consumers at one time.
const ANNOUNCED_MAX: usize = 1_000;
/// Interval of checking deadlines, leadership and the subscription.
const TICK: Duration = Duration::from_millis(50);
/// A dispatcher without consumers ends after this time. Batches that are in memory for this time
/// are dropped while memory is scarce.
const IDLE: Duration = Duration::from_secs(5);

type Key = (RaftGroupId, SubscriptionId);

/// Running dispatchers, by Raft group and subscription.
pub(super) type Running = Tasks<Key, ConsumerCommand>;

/// Subscriptions in the partitions that this broker leads.
#[derive(Clone)]
pub struct Subscriptions {
    pub(super) engine: Engine,
    pub(super) running: Running,
    throttles: Throttles,
    /// Compiled filters.
    pub filters: Filters,
    /// See [`Policy::ready_max`]; simulations lower it.
    pub(super) ready_max: u64,
}

impl Subscriptions {
    /// Creates the state of the subscriptions of a broker.
    pub(crate) fn new(engine: Engine) -> Self {
        Self {
            engine,
            running: Running::default(),
            throttles: Throttles::default(),
            filters: Filters::default(),
            ready_max: Policy::default().ready_max,
        }
    }

    /// Compiles the criteria of a subscription in one partition.
    async fn selection(
        &self,
        group: RaftGroupId,
        name: &str,
        topic: &str,
        spec: &SubscriptionSpec,
    ) -> Result<Arc<Selection>, Error> {
        let engine = &self.engine;
        let filter = self.filters.get(&spec.filter).await?;
        if filter.is_some() {
            // creates the series: Prometheus sees an increase only in an existing one
            engine.metrics.unfiltered.with_label_values(&[name]);
        }
        Ok(Arc::new(Selection {
            metrics: engine.metrics.clone(),
            subscription: name.to_owned().into(),
            filter,
            filter_failures: engine.filter_failures(group, name),
            selector: super::selector::Selector::parse(&spec.selector)?,
            routing_keys: spec.routing_keys.clone(),
            topic: topic.to_owned(),
        }))
    }

    /// Returns the dispatcher; starts it if necessary.
    pub(super) async fn find_or_start(
        &self,
        key: Key,
        name: &str,
        topic: &str,
        spec: SubscriptionSpec,
    ) -> Result<mpsc::Sender<ConsumerCommand>, Error> {
        match self.running.find(key) {
            Some(running) => Ok(running),
            None => self.start(key, name, topic, spec).await,
        }
    }

    fn start<'a>(
        &'a self,
        key: Key,
        name: &'a str,
        topic: &'a str,
        spec: SubscriptionSpec,
    ) -> BoxFuture<'a, Result<mpsc::Sender<ConsumerCommand>, Error>> {
        Box::pin(async move {
            let engine = &self.engine;
            // before the cursor, which another dispatcher may change while the filter is compiled
            let selection = self.selection(key.0, name, topic, &spec).await?;
            let (term, cursor) = super::cursor(engine, key.0, key.1).await?;
            let policy = Policy { ready_max: self.ready_max, ..spec.policy() };
            let dispatcher = Dispatcher {
                engine: engine.clone(),
                subscriptions: self.clone(),
                group: key.0,
                term,
                subscription: key.1,
                topic: topic.to_owned(),
                name: name.to_owned().into(),
                policy,
                selection,
                spec,
                throttle: self.throttles.of(key.1),
                dead_letters: DeadLetters::default(),
                unreadable: Unreadable::default(),
                passed_over: Vec::new(),
                reported: Reported::default(),
                results: JoinSet::new(),
                result_pending: BTreeSet::new(),
                limits: Limits::new(cursor.losses()),
                lease_base: settle::lease_base(key, term),
                delivery: Delivery::new(policy, cursor),
                begun: Instant::now(),
                consumers: BTreeMap::new(),
                last_consumer: 0,
                probes: Default::default(),
                generation: 0,
                ahead: VecDeque::new(),
                in_flight: Default::default(),
                ticked_at: Instant::now(),
                unwritten: Vec::new(),
                confirm: Vec::new(),
                writing: None,
                idle_since: Instant::now(),
                taken: Arc::default(),
                extended: Instant::now(),
                reads: engine.budget.answers(Default::default()),
                permit: None,
                permit_request: None,
                turns: Turns::default(),
            };
            Ok(self.running.find_or_start(key, COMMANDS_MAX, |commands| dispatcher.run(commands)))
        })
    }
}

struct Dispatcher {
    engine: Engine,
    subscriptions: Subscriptions,
    group: RaftGroupId,
    /// term of the leadership that this dispatcher belongs to; nothing is written in another term
    term: u64,
    subscription: SubscriptionId,
    topic: String,
    /// full name of the subscription
    name: Bytes,
    spec: SubscriptionSpec,
    policy: Policy,
    selection: Arc<Selection>,
    throttle: Throttle,
    dead_letters: DeadLetters,
    /// batches that are skipped because their records cannot be decoded
    unreadable: Unreadable,
    /// skipped batches to announce to consumers
    passed_over: Vec<PassedOver>,
    /// offsets of batches that consumers could not decode and that are not examined yet
    reported: Reported,
    /// results that are being published
    results: JoinSet<ResultPublished>,
    /// offsets of the messages in `results`
    result_pending: BTreeSet<u64>,
    delivery: Delivery,
    limits: Limits,
    /// distinguishes the leases of this dispatcher from those of all others
    lease_base: u64,
    begun: Instant,
    consumers: BTreeMap<ConsumerId, Consumer>,
    last_consumer: ConsumerId,
    probes: probes::Probes,
    /// generation of the grants in which the subscription and its consumers were last checked
    generation: u64,
    /// batches in memory, by offset
    ahead: VecDeque<Ahead>,
    /// content of the control record that is being written, or that must be repeated
    in_flight: CursorUpdate,
    /// time of the last call of `on_tick`
    ticked_at: Instant,
    /// acknowledgements for the next control record; `confirm` are their callers, `writing` the
    /// outcome and the callers of the current one
    unwritten: Vec<OffsetRange>,
    confirm: Vec<Confirm>,
    writing: Option<(Promise<()>, Vec<Confirm>)>,
    idle_since: Instant,
    /// wakes this task when a connection takes a response that blocks its consumer
    taken: Arc<Notify>,
    /// time when the leases of messages that no connection has taken were last extended
    extended: Instant,
    /// budget of the batches in memory
    reads: Answers,
    /// permit to decode a batch; `permit_request` waits for one
    permit: Option<OwnedSemaphorePermit>,
    permit_request: Option<PermitRequest>,
    turns: Turns,
}

/// Ticks of a dispatcher; a late tick delays the next ones.
fn ticks(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

type PermitRequest = Pin<Box<dyn Future<Output = OwnedSemaphorePermit> + Send>>;

impl Dispatcher {
    fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64 + 1
    }

    async fn run(mut self, mut commands: mpsc::Receiver<ConsumerCommand>) {
        let failure = match self.serve(&mut commands).await {
            Ok(()) => {
                let text = "the subscription was restarted on this broker; reopen the stream";
                Error::new(ErrorKind::Restarted, text)
            }
            Err(failure) => failure,
        };
        self.engine.attendance.set_consumers((self.group, self.subscription), 0);
        self.engine.attendance.set_stall((self.group, self.subscription), None);
        commands.close(); // callers that find the queue closed start another dispatcher
        for (_, mut consumer) in std::mem::take(&mut self.consumers) {
            consumer.fail(failure.clone());
        }
        let in_flight = self.writing.take().map(|(_, confirm)| confirm).unwrap_or_default();
        for confirm in self.confirm.drain(..).chain(in_flight) {
            confirm.send(Some(failure.clone()));
        }
        while let Ok(command) = commands.try_recv() {
            command.fail(failure.clone());
        }
    }

    async fn serve(&mut self, commands: &mut mpsc::Receiver<ConsumerCommand>) -> Result<(), Error> {
        let mut partition = self.engine.led_partition(self.group).await?;
        self.throttle.adjust(&self.spec, &self.engine.view.metadata(), &self.engine.view);
        let mut tick = ticks(TICK);
        loop {
            let (more, outgoing) = self.read_and_dispatch(&partition).await?;
            if (outgoing == TURN_MESSAGES || more)
                && commands.is_empty()
                && self.ticked_at.elapsed() < TICK
            {
                tokio::task::yield_now().await;
                continue;
            }
            self.move_undeliverable(&partition).await?;
            let has_demand = self.has_demand();
            if !has_demand && self.engine.unpacker.is_scarce() {
                self.release_permit(); // others need the memory; the batch can be decoded again
            }
            let pause = self.rate_pause();
            // Events that are rare or end by themselves come before commands, which a busy consumer
            // sends without end. The order is fixed, so that a simulation can be repeated.
            tokio::select! {
                biased;
                _ = tick.tick() => {
                    if !self.on_tick(&partition).await? {
                        return Ok(());
                    }
                    self.pace(&mut tick);
                }
                reply = async { (&mut self.writing.as_mut().expect("guarded").0).await },
                    if self.writing.is_some() => self.written(reply)?,
                Some(done) = self.results.join_next(), if !self.results.is_empty() => {
                    self.on_result_published(done);
                }
                moved = self.dead_letters.moved() => self.on_dead_letter_moved(moved),
                moved = self.unreadable.next() => {
                    let acked = self.unreadable.ended(&self.engine, &self.source(), moved);
                    self.unwritten.extend(acked);
                    self.write_acks();
                }
                permit = async { self.permit_request.as_mut().expect("guarded").await },
                    if self.permit_request.is_some() =>
                {
                    self.permit_request = None;
                    self.permit = Some(permit);
                }
                () = self.taken.notified() => self.resume(),
                command = commands.recv() => {
                    let Some(command) = command else { return Ok(()) };
                    if !self.handle_all(command, commands).await {
                        return Ok(());
                    }
                    self.write_acks();
                    self.pace(&mut tick);
                    if self.ticked_at.elapsed() >= TICK && !self.on_tick(&partition).await? {
                        return Ok(()); // consumers that send many commands do not delay the tick
                    }
                }
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                moved = partition.progress.changed(), if has_demand => {
                    moved.map_err(|_| self.engine.view.not_leader(self.group))?;
                }
                () = tokio::task::yield_now(), if more => {}
            }
        }
    }

    /// Time to wait for the rate limit, if it is the only reason for not delivering.
    fn rate_pause(&self) -> Option<Duration> {
        let is_slowed = self.delivery.has_ready() && self.throttle.available() == 0;
        is_slowed.then(|| Duration::from_millis(self.throttle.wait_ms()))
    }

    /// Returns true if consumers have credit for more messages, and one can be decoded.
    fn has_demand(&self) -> bool {
        self.delivery.wants() > 0 && self.permit_request.is_none()
    }

    /// Moves batches that cannot be decoded, and messages without delivery attempts left, to the
    /// dead-letter topic.
    async fn move_undeliverable(&mut self, partition: &PartitionReader) -> Result<(), Error> {
        self.examine_reported(partition).await?;
        if !self.unreadable.is_empty() {
            self.unreadable.start(&self.engine, &self.source(), partition);
        }
        self.dead_letter(partition).await
    }

    /// Checks deadlines, leadership and the subscription; returns false if this task should end.
    async fn on_tick(&mut self, partition: &PartitionReader) -> Result<bool, Error> {
        self.ticked_at = Instant::now();
        // Another leader may have written acknowledgements between two terms of this broker, so the
        // cursor must be read again.
        if partition.serving() != Some(self.term) {
            return Err(self.engine.view.not_leader(self.group));
        }
        let meta = self.engine.view.metadata();
        let Some(found) = meta.subscription_by_id(self.subscription) else {
            return Err(Error::new(ErrorKind::UnknownSubscription, "the subscription was deleted"));
        };
        if found.spec != self.spec && !Box::pin(self.change(found.spec.clone())).await? {
            return Ok(false);
        }
        self.check_grants(&meta, found)?;
        self.throttle.adjust(&self.spec, &meta, &self.engine.view);
        if self.reads.is_stalled(IDLE) {
            self.ahead.clear(); // others need the memory; the batches can be read again
        }
        self.expire_consumers();
        self.expire_leases();
        self.report_consumers();
        self.report_stall(partition);
        self.limits.is_due = true;
        self.advance_to(partition.tail.start_offset());
        self.write_acks();
        let is_needed =
            !self.consumers.is_empty() || self.delivery.leased() > 0 || self.runs_unattended();
        if is_needed || self.writing.is_some() || !self.unreadable.is_empty() {
            self.idle_since = Instant::now();
        }
        Ok(self.idle_since.elapsed() < IDLE)
    }

    /// Skips messages that retention has removed.
    fn advance_to(&mut self, start: u64) {
        self.unwritten.extend(self.delivery.advance_to(start));
    }

    fn wants_records(&self) -> bool {
        !matches!(self.policy.mode, Mode::Exclusive | Mode::Failover) || self.needs_records()
    }

    /// Returns true if messages are selected or counted one by one, so that whole batches cannot be
    /// delivered as they were published.
    fn needs_records(&self) -> bool {
        self.selection.filter.is_some()
            || self.selection.selector.is_some()
            || self.policy.deliveries_max > 0
            || self.spec.message_ttl_ms > 0
            || !self.spec.routing_keys.is_empty()
    }

    /// Full name of the subscription.
    fn name_text(&self) -> String {
        String::from_utf8_lossy(&self.name).into_owned()
    }

    /// Origin of the dead letters of this dispatcher.
    fn source(&self) -> Source {
        let meta = self.engine.view.metadata();
        Source {
            subscription: self.subscription,
            subscription_name: self.name_text(),
            dead_letter_topic: self.spec.dead_letter_topic.clone(),
            topic: self.topic.clone(),
            partition: meta.assignment(self.group).map_or(0, |a| a.partition),
            group: self.group,
            seeks: self.delivery.cursor().seeks(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::consumers::CONSUMERS_MAX;
    use super::*;
    use crate::memory::budget::PUBLISHES_BYTES_MAX;
    use crate::subscribe::Permitted;
    use crate::testing;
    use weir_core::machine::metadata::state::Start;
    use weir_records::{self as records, Compression, Record};
    use weir_security::Session;

    /// Messages of a pull call, with the numbers of their deliveries.
    async fn pull(
        name: &str,
        (subscriptions, partition): (&Subscriptions, &Permitted),
        wait: Duration,
    ) -> Result<Vec<(u64, u32)>, Error> {
        let pull = |answer| ConsumerCommand::Pull {
            name: name.into(),
            caller: Box::new(partition.1.clone()),
            max: 10,
            wait,
            lease: PullLease::default(),
            answers: subscriptions.engine.budget.answers(Default::default()),
            answer,
        };
        let (messages, held) = subscriptions.call_dispatcher(partition, pull).await?;
        held.into_iter().for_each(|(_, release)| release.cancel());
        Ok(messages.iter().map(|message| (message.offset, message.delivery_attempt)).collect())
    }

    /// An engine with a topic of one partition and a shared subscription.
    async fn subscribed(ack_deadline_ms: u64) -> (Subscriptions, Permitted) {
        let engine = testing::start().await;
        engine.create_topic(1).await;
        let spec = SubscriptionSpec {
            start: Start::Earliest.into(),
            mode: Mode::Shared.into(),
            ack_deadline_ms,
            backoff_max_ms: 1_000,
            in_flight_max: 1_000,
            ..Default::default()
        };
        let partition = engine.subscribe(spec).await;
        let subscriptions = Subscriptions::new(engine);
        let permitted = subscriptions.permit(&Session::default(), partition);
        (subscriptions, permitted.unwrap())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_number_of_consumers_of_a_partition_is_limited() {
        let (subscriptions, partition) = subscribed(3_600_000).await;
        let at = (&subscriptions, &partition);
        let names: Vec<String> = (0..CONSUMERS_MAX).map(|name| name.to_string()).collect();
        let pulls = names.iter().map(|name| pull(name, at, Duration::ZERO));
        assert!(futures::future::join_all(pulls).await.iter().all(Result::is_ok));
        let refused = pull("other", at, Duration::ZERO).await.unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Overloaded);
        assert!(pull("0", at, Duration::ZERO).await.is_ok());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_message_is_leased_while_its_result_waits_for_memory() {
        let (subscriptions, partition) = subscribed(100).await;
        let at = (&subscriptions, &partition);
        subscriptions.engine.publish_value("a").await;
        let wait = Duration::from_secs(120);
        assert_eq!(pull("m", at, wait).await.unwrap(), [(0, 1)]);
        // until the lease is extended before it expires
        loop {
            let extensions = vec![(OffsetRange::one(0), 3_600_000)];
            let extend = ConsumerCommand::Adjust { nacks: Vec::new(), extensions };
            assert!(subscriptions.dispatcher(&partition).await.unwrap().send(extend).await.is_ok());
            if pull("m", at, Duration::from_secs(1)).await.unwrap().is_empty() {
                break;
            }
        }
        subscriptions.engine.publish_value("b").await;
        let publishers = subscriptions.engine.budget.publishes.take(PUBLISHES_BYTES_MAX).await;
        let (caller, place) = (subscriptions.clone(), partition.clone());
        let published = tokio::spawn(async move {
            let result = |answer| ConsumerCommand::AcknowledgeWithPublish {
                session: Session::default(),
                offset: 0,
                what: ToPublish::Result {
                    to: "default/t".into(),
                    records: vec![Record::default()],
                },
                answer,
            };
            caller.call_dispatcher(&place, result).await
        });
        // the lease of the other message expires again and again
        let mut deliveries = 0;
        while deliveries < 60 {
            for (offset, delivery) in pull("m", at, wait).await.unwrap() {
                assert_eq!(offset, 1, "the lease ended before the result was published");
                deliveries = delivery;
            }
        }
        drop(publishers);
        assert!(matches!(published.await.unwrap(), Ok(AckOutcome::Published(_))));
    }

    #[test]
    fn a_result_counts_with_all_of_its_encoding() {
        let name = "n".repeat(50_000);
        let record = Record {
            key: Some(vec![1; 20_000].into()),
            value: None,
            headers: vec![(name, Some(vec![2; 30_000].into()))],
            timestamp_ms: 7,
        };
        let records = vec![record; 3];
        let bytes = records::encode(&records, Compression::None, None).unwrap().len();
        let counted = ToPublish::Result { to: "default/t".into(), records }.batch_bytes();
        assert!((bytes..bytes + 100).contains(&counted), "{counted} counted of {bytes}");
    }
}
