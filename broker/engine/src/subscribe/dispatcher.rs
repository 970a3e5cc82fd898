//! Dispatchers. A dispatcher is the task that delivers one subscription in one partition led here.
//! It starts with the first consumer. It ends when leadership is lost, after a seek, or when the
//! mode changes; consumers then reopen their streams. It also ends without consumers, unless there
//! are leases, delays or limits of the backlog.
//!
//! The core's [`Delivery`] decides. Each other part of [`Dispatcher`] owns its state in a file of
//! its own. This file has the loop, the commands, and the steps that involve several parts.

mod acks;
mod acquisitions;
mod choice;
mod cold_load;
mod command;
mod consumers;
mod dead_letters;
mod failed_read;
mod inspection;
mod limits;
mod outgoing;
mod questions;
mod read_ahead;
mod reports;
mod reservations;
mod results;
mod scope;
mod selectors;
mod settle;
mod succession;
mod unreadable;

pub use command::{AckOutcome, PullLease, Pulled, Question, Release, Standing, ToPublish, Update};
pub(crate) use command::{Acquire, ToReserve};
pub use command::{AcquireLimits, AcquireOutcome, Acquired};
pub(crate) use command::{ConsumerCommand, Holder, Probe, Running, SeekTo};
pub use read_ahead::{AMQP_PRIORITY, PRIORITY, priority};
pub(crate) use scope::Resolved;
pub(super) use settle::check_rejections;
pub use settle::{Settle, SettleRange, Settlement};

use super::filter::Filters;
use super::rate_limit::Throttle;
use super::response::{BatchResponses, Content, PassedOver, Response, split};
use super::selection::Selection;
use crate::auth::access::Caller;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::runtime::view::PartitionReader;
use acks::{AckWriter, Confirm, Outcomes};
use acquisitions::Acquiring;
use consumers::{Consumers, Out, PendingPull};
use dead_letters::DeadLetters;
use limits::Limits;
use outgoing::Outgoing;
use questions::{Outlook, Questions};
use read_ahead::ReadAhead;
use reports::Reports;
use reservations::Reservations;
use results::Results;
use scope::{Scope, TURN, TURN_MESSAGES};
use selectors::Selectors;
use settle::Sorted;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;
use succession::ActiveConsumer;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use unreadable::Unreadable;
use weir_core::batch::HEADER_BYTES;
use weir_core::delivery::{
    Cause, ConsumerId, Delivery, DeliveryStatus, Grant, MessageState, Mode, Policy, Return, Stall,
    disjoint,
};
use weir_core::effects::Refusal;
use weir_core::machine::metadata::state::{Subscription, SubscriptionSpec};
use weir_core::machine::partition::cursor::OffsetRange;

/// Capacity of the command queue.
const COMMANDS_MAX: usize = 1_024;
/// Limit of commands that are handled in one turn.
const TURN_COMMANDS: usize = 1_024;
/// Interval of checking deadlines, leadership and the subscription.
const TICK: Duration = Duration::from_millis(50);
/// Interval at which limits are applied without consumers. Each time costs one control record at
/// most, however many batches were published.
const UNATTENDED_TICK: Duration = Duration::from_millis(250);
/// Longest interval of the ticks of a queue in which nothing happens. Any event is preceded by one.
const RESTING_TICK: Duration = Duration::from_secs(30);
/// A dispatcher without consumers ends after this time. Batches that are in memory for this time
/// are dropped while memory is scarce.
const IDLE: Duration = Duration::from_secs(5);
/// Time for which the count of a queue waits for the archive. Publishers ask for it when they
/// declare the queue. Without the head, it may include expired messages.
const HEAD_WAIT_MAX: Duration = Duration::from_secs(1);
/// A subscription is reported as stalled once it has waited this long for the archive.
const ARCHIVE_STALLS_AFTER: Duration = Duration::from_secs(5);

pub(super) struct Dispatcher {
    scope: Scope,
    delivery: Delivery,
    consumers: Consumers,
    /// in the order of their arrival; each waits only for its turn
    acquisitions: VecDeque<(ConsumerId, Acquire)>,
    ahead: ReadAhead,
    acks: AckWriter,
    results: Results,
    reservations: Reservations,
    dead_letters: DeadLetters,
    unreadable: Unreadable,
    limits: Limits,
    questions: Questions,
    reports: Reports,
    selectors: Selectors,
    active: ActiveConsumer,
    throttle: Throttle,
    filters: Filters,
    /// time of the last call of `on_tick`
    ticked_at: Instant,
    idle_since: Instant,
    /// turns of the loop in the previous tick, and in the current one
    turns: [u32; 2],
    /// offset after the last message that was delivered here, also by earlier dispatchers
    delivered_end: u64,
    /// offset at which the last read of new messages has met damage
    damaged_offset: Option<u64>,
    /// what `report_activity` has last reported
    reported: (bool, u64, Option<u64>),
}

/// Ticks of a dispatcher; a late tick delays the next ones.
fn ticks(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Returns true if two specs select the same messages.
fn selects_alike(a: &SubscriptionSpec, b: &SubscriptionSpec) -> bool {
    a.filter == b.filter && a.selector == b.selector && a.routing_keys == b.routing_keys
}

/// Returns true if two specs rank and remove messages in the same way.
fn treats_alike(a: &SubscriptionSpec, b: &SubscriptionSpec) -> bool {
    a.priorities == b.priorities
        && a.deliveries_max == b.deliveries_max
        && a.message_ttl_ms == b.message_ttl_ms
        && a.backlog_quota == b.backlog_quota
}

/// The refusal of settlements for messages that their consumer does not hold.
pub(super) fn not_held() -> Error {
    let text = "the consumer does not hold all of these records, so none was settled; \
                records whose lock has ended are redelivered";
    Error::new(ErrorKind::NotLeased, text)
}

/// The loop.
impl Dispatcher {
    /// Starts a dispatcher, unless another one has started meanwhile. Returns its queue.
    pub(super) async fn start(
        engine: &Engine,
        running: &Running,
        filters: &Filters,
        throttle: Throttle,
        resolved: Resolved,
        ready_max: u64,
    ) -> Result<mpsc::Sender<ConsumerCommand>, Error> {
        let dispatcher =
            Self::open(engine, running, filters, throttle, resolved, ready_max).await?;
        let key = dispatcher.scope.key();
        Ok(running.find_or_start(key, COMMANDS_MAX, |commands| dispatcher.run(commands)))
    }

    async fn open(
        engine: &Engine,
        running: &Running,
        filters: &Filters,
        throttle: Throttle,
        resolved: Resolved,
        ready_max: u64,
    ) -> Result<Self, Error> {
        let (scope, mut delivery, reserved) =
            Scope::open(engine, filters, resolved, ready_max).await?;
        delivery.stagger(scope.partition());
        let earlier = engine.activities.get(scope.key());
        if scope.queue.is_some() {
            delivery.keep_head_ready();
        } else {
            delivery.assume_delivered_before(earlier.delivered_end);
        }
        Ok(Self {
            questions: Questions::new(earlier.term != scope.term && scope.inherits(&delivery)),
            reports: Reports::default(),
            selectors: Selectors::default(),
            active: ActiveConsumer::new(&delivery),
            turns: [0; 2],
            delivered_end: earlier.delivered_end,
            consumers: Consumers::new(running.clone()),
            acquisitions: VecDeque::new(),
            ahead: ReadAhead::new(&scope),
            acks: AckWriter::new(delivery.cursor().losses()),
            results: Results::default(),
            reservations: Reservations::new(reserved, &mut delivery),
            dead_letters: DeadLetters::default(),
            unreadable: Unreadable::default(),
            limits: Limits::default(),
            scope,
            delivery,
            throttle,
            filters: filters.clone(),
            ticked_at: Instant::now(),
            idle_since: Instant::now(),
            damaged_offset: earlier.damaged_offset,
            reported: (false, 0, earlier.damaged_offset),
        })
    }

    async fn run(mut self, mut commands: mpsc::Receiver<ConsumerCommand>) {
        let failure = match self.serve(&mut commands).await {
            Ok(()) => {
                let text = "the subscription was restarted on this broker; reopen the stream";
                Error::new(ErrorKind::Restarted, text)
            }
            Err(failure) => failure,
        };
        self.scope.engine.consumer_counts.set_consumers(self.scope.key(), 0);
        self.scope.engine.consumer_counts.set_stall(self.scope.key(), None);
        self.report_activity(false, 0);
        self.scope.engine.activities.update(self.scope.key(), |activity| {
            activity.delivered_end = activity.delivered_end.max(self.delivered_end);
            activity.term = self.scope.term;
        });
        commands.close(); // callers that find the queue closed start another dispatcher
        self.consumers.fail(&failure);
        self.acks.fail(&failure);
        for (_, request) in self.acquisitions.drain(..) {
            let _ = request.reply.send(Err(failure.clone()));
        }
        while let Ok(command) = commands.try_recv() {
            command.fail(failure.clone());
        }
    }

    async fn serve(&mut self, commands: &mut mpsc::Receiver<ConsumerCommand>) -> Result<(), Error> {
        let mut partition = self.scope.engine.led_partition(self.scope.group).await?;
        let view = &self.scope.engine.view;
        self.throttle.adjust(&self.scope.spec, &view.metadata(), view);
        let mut tick = ticks(TICK);
        let mut decisions = partition.progress.clone();
        loop {
            self.turns[1] = self.turns[1].saturating_add(1);
            // A message that is rejected just after a change of a policy must already follow it.
            if let Some(changed) = self.scope.changed_queue()
                && !Box::pin(self.change(&changed)).await?
            {
                return Ok(());
            }
            for attachment in self.active.take_due() {
                self.handle(attachment);
            }
            self.reservations.resume(&self.scope, &mut self.delivery, &self.results);
            let (more, outgoing) = self.read_and_dispatch(&partition).await?;
            if (outgoing == TURN_MESSAGES || more)
                && commands.is_empty()
                && self.ticked_at.elapsed() < TICK
            {
                tokio::task::yield_now().await;
                continue;
            }
            self.move_undeliverable(&partition).await?;
            let has_demand = self.delivery.wants() > 0 && !self.ahead.awaits_permit();
            if !has_demand && self.scope.engine.unpacker.is_scarce() {
                self.ahead.release_permit();
            }
            if !more {
                self.ahead.give_way();
            }
            let pause = self.rate_pause();
            let rest = if self.turns == [1, 1] { self.rest(&partition) } else { None };
            if let Some(rest) = rest {
                tick.reset_after(rest);
            }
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
                outcome = self.acks.next() => {
                    self.acks.ended(&self.scope, &mut self.delivery, outcome)?;
                }
                outcome = self.reservations.next() => {
                    self.reservations.ended(&mut self.delivery, outcome)?;
                }
                done = self.results.next() => {
                    self.results.ended(&self.scope, &mut self.delivery, &mut self.acks, done);
                }
                moved = self.dead_letters.next() => {
                    self.dead_letters.ended(&self.scope, &mut self.delivery, &mut self.acks, moved);
                }
                moved = self.unreadable.next() => {
                    self.unreadable.ended(&self.scope, &mut self.acks, moved);
                    self.write_acks();
                }
                batches = self.ahead.receive() => self.ahead.keep(batches, &partition),
                () = self.consumers.wake().notified() => self.consumers.resume(&mut self.delivery),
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
                changed = decisions.changed(), if self.reservations.has_recorded() => {
                    changed.map_err(|_| self.not_leader())?;
                    Box::pin(self.reservations.refresh(&self.scope, &mut self.delivery)).await?;
                }
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                moved = partition.progress.changed(), if has_demand || rest.is_some() => {
                    moved.map_err(|_| self.not_leader())?;
                }
                () = tokio::task::yield_now(), if more => {}
            }
            if rest.is_some() {
                tick.reset();
                if self.ticked_at.elapsed() >= TICK && !self.on_tick(&partition).await? {
                    return Ok(());
                }
            }
        }
    }

    /// Time for which a queue needs no tick, unless something happens.
    fn rest(&mut self, partition: &PartitionReader) -> Option<Duration> {
        let Self { scope, delivery, .. } = self;
        let is_at_rest = scope.queue.is_some()
            && delivery.is_at_rest()
            && (delivery.wants() == 0 || delivery.next() >= partition.tail.stable_offset())
            && !self.acks.is_writing()
            && self.unreadable.is_empty()
            && !self.reservations.has_waiting()
            && !self.active.is_expected()
            && self.questions.is_idle()
            && self.consumers.are_at_rest();
        is_at_rest.then(|| {
            let now_ms = scope.engine.view.stamp_ms();
            let expiry_ms = delivery.next_expiry_ms().map(|at_ms| at_ms.saturating_sub(now_ms));
            // its consumers are reported as uses
            let use_ms = Some(scope.spec.expire_after_ms / 4).filter(|ms| *ms > 0);
            // it may have to end, or to give up the memory of its batches
            let holds = delivery.has_ready() || delivery.leased() > 0;
            let idle_ms = (holds || self.consumers.is_empty()).then_some(IDLE.as_millis() as u64);
            let ms = expiry_ms.into_iter().chain(use_ms).chain(idle_ms).min().unwrap_or(u64::MAX);
            Duration::from_millis(ms).clamp(TICK, RESTING_TICK)
        })
    }

    /// Time to wait for the rate limit, if it is the only reason for not delivering.
    fn rate_pause(&self) -> Option<Duration> {
        let is_slowed = self.delivery.has_ready() && self.throttle.available() == 0;
        is_slowed.then(|| Duration::from_millis(self.throttle.wait_ms()))
    }

    /// Returns the cause if the next message is damaged, or the archive is this late with it.
    fn read_stall(&self, lateness: Duration) -> Option<Stall> {
        if self.damaged_offset == Some(self.delivery.next()) {
            return Some(Stall::Damage);
        }
        (self.ahead.archive_wait() >= lateness).then_some(Stall::Archive)
    }

    fn cannot_read(&self) -> bool {
        self.read_stall(HEAD_WAIT_MAX).is_some()
    }

    fn not_leader(&self) -> Error {
        self.scope.engine.view.not_leader(self.scope.group)
    }

    fn write_acks(&mut self) {
        self.acks.write(&self.scope, &mut self.delivery);
    }

    /// Checks deadlines, leadership and the subscription; returns false if this task should end.
    async fn on_tick(&mut self, partition: &PartitionReader) -> Result<bool, Error> {
        self.ticked_at = Instant::now();
        self.turns = [self.turns[1], 0];
        // Another leader may have written acknowledgements between two terms of this broker, so the
        // cursor must be read again.
        if partition.serving() != Some(self.scope.term) {
            return Err(self.not_leader());
        }
        let meta = self.scope.engine.view.metadata();
        if meta.refuses_clients() {
            return Err(Refusal::Standby.into()); // no acknowledgement could be recorded
        }
        let found =
            meta.subscription_by_id(self.scope.subscription).ok_or_else(inspection::deleted)?;
        if found.is_ending && found.open_closing().is_none() {
            self.consumers.evict_all(&mut self.delivery, &inspection::deleted());
        }
        if self.scope.differs_from(found) && !Box::pin(self.change(found)).await? {
            return Ok(false);
        }
        Box::pin(self.reservations.refresh(&self.scope, &mut self.delivery)).await?;
        self.consumers.check_grants(&self.scope, &mut self.delivery, &meta, found)?;
        self.throttle.adjust(&self.scope.spec, &meta, &self.scope.engine.view);
        if self.ahead.is_stalled(IDLE) {
            self.ahead.clear();
        }
        self.consumers.expire(&self.scope, &mut self.delivery);
        self.consumers.expire_leases(&self.scope, &mut self.delivery);
        let has_unread = self.delivery.next() < partition.tail.stable_offset();
        let stall = self.delivery.stall().filter(|_| has_unread);
        let stall = self.read_stall(ARCHIVE_STALLS_AFTER).or(stall);
        self.consumers.report(&self.scope, self.delivery.consumer_count(), stall);
        self.report_activity(!self.scope.policy.paused, self.delivery.leased());
        self.limits.tick();
        self.ahead.tick();
        // skips messages that retention has removed
        self.acks.skip_removed(&self.scope, &mut self.delivery, partition.tail.start_offset());
        self.write_acks();
        let is_needed =
            !self.consumers.is_empty() || self.delivery.leased() > 0 || self.runs_unattended();
        if is_needed || self.acks.is_writing() || !self.unreadable.is_empty() {
            self.idle_since = Instant::now();
        }
        Ok(self.idle_since.elapsed() < IDLE)
    }

    fn report_activity(&mut self, is_delivering: bool, in_flight: u64) {
        let skipped = self.ahead.take_skipped();
        self.damaged_offset.take_if(|offset| *offset != self.delivery.next());
        let state = (is_delivering, in_flight, self.damaged_offset);
        if std::mem::replace(&mut self.reported, state) != state || skipped > 0 {
            self.scope.engine.activities.update(self.scope.key(), |activity| {
                activity.is_delivering = is_delivering;
                activity.in_flight = in_flight;
                activity.skipped += skipped;
                activity.damaged_offset = self.damaged_offset;
            });
        }
    }

    /// Returns true if limits, delays or suspect messages need this dispatcher without consumers.
    fn runs_unattended(&self) -> bool {
        self.scope.spec.has_limits()
            || self.scope.dead_letter_exchange().is_some()
            || self.delivery.has_waiting()
            || self.delivery.has_suspects()
    }

    /// Slows the ticks while the dispatcher runs unattended.
    fn pace(&self, tick: &mut Interval) {
        // a queue rests instead
        let is_unattended =
            self.consumers.is_empty() && self.scope.queue.is_none() && self.runs_unattended();
        let period = if is_unattended { UNATTENDED_TICK } else { TICK };
        if tick.period() != period {
            *tick = ticks(period);
        }
    }

    /// Continues with another spec. Returns false if its mode needs another dispatcher.
    async fn change(&mut self, changed: &Subscription) -> Result<bool, Error> {
        let spec = changed.spec.clone();
        let queue = changed.queue.as_deref();
        let policy =
            Policy { ready_max: self.scope.policy.ready_max, ..spec.policy() }.for_queue(queue);
        if !policy.has_lanes_of(&self.scope.policy) || !self.scope.orders_like(queue) {
            return Ok(false);
        }

        self.delivery.set_policy(policy);
        if policy.consumer_timeout_ms != self.scope.policy.consumer_timeout_ms {
            self.delivery.restart_consumer_timeouts(self.scope.now_ms());
        }
        self.scope.policy = policy;

        let has_selection = selects_alike(&spec, &self.scope.spec);
        if !has_selection {
            let Scope { engine, group, name, topic, .. } = &self.scope;
            self.scope.selection =
                Selection::compile(engine, &self.filters, *group, name, topic, &spec).await?;
            self.ahead.clear(); // the batches contain the former verdicts
        }
        if !has_selection || !treats_alike(&spec, &self.scope.spec) {
            self.delivery
                .reread(|at| self.dead_letters.is_moving(at) || self.results.is_pending(at));
            self.limits = Limits::default(); // it was measured for the former limits
        }
        if spec.dead_letter_topic != self.scope.spec.dead_letter_topic {
            self.dead_letters.resume();
            self.unreadable.resume();
            self.consumers.forget_grants(); // the topic may need another grant
        }
        self.scope.spec = spec;
        self.scope.queue.clone_from(&changed.queue);
        Ok(true)
    }
}

/// Commands.
impl Dispatcher {
    /// Handles queued commands for one turn. Returns false after a seek: the dispatcher then ends.
    async fn handle_all(
        &mut self,
        mut command: ConsumerCommand,
        commands: &mut mpsc::Receiver<ConsumerCommand>,
    ) -> bool {
        let begun = Instant::now();
        for handled in 1..=TURN_COMMANDS {
            if let ConsumerCommand::Seek { to, reply } = command {
                self.scope.report_use();
                let _ = reply.send(self.acks.seek(&self.scope, to).await);
                return false;
            }
            self.handle(command);
            if handled == TURN_COMMANDS || begun.elapsed() > TURN {
                tokio::task::yield_now().await;
                break;
            }
            match commands.try_recv() {
                Ok(next) => command = next,
                Err(_) => break,
            }
        }
        true
    }

    fn handle(&mut self, command: ConsumerCommand) {
        let Some(command) = self.active.admit(command, &self.delivery) else { return };
        let Self { scope, delivery, consumers, acks, .. } = self;
        match command {
            ConsumerCommand::Attach { name, caller, messages, standing, mut out, reply } => {
                out.wakes(consumers.wake().clone());
                let out = Out::Stream { to: Box::new(out), messages };
                let _ = reply.send(consumers.attach(scope, delivery, name, *caller, standing, out));
            }
            ConsumerCommand::Wake => {}
            ConsumerCommand::Inspect(conditions, reply) => {
                let is_settled = self.questions.is_idle()
                    && !self.active.is_expected()
                    && self.unreadable.is_empty();
                let are_stuck = self.dead_letters.are_stuck(scope) || self.cannot_read();
                let obstacle = inspection::obstacle(
                    &self.scope,
                    &self.delivery,
                    are_stuck,
                    conditions,
                    is_settled,
                );
                let _ = reply.send(obstacle);
            }
            ConsumerCommand::ListConsumers(reply) => drop(reply.send(consumers.holders(delivery))),
            ConsumerCommand::Describe(offset, reply) => {
                let status = delivery.describe(offset, scope.now_ms());
                let holder = match status.state {
                    MessageState::Leased(id) => consumers.holder(delivery, id),
                    _ => None,
                };
                let _ = reply.send((status, holder));
            }
            ConsumerCommand::Skip { offsets, reply } => self.skip(&offsets, reply),
            ConsumerCommand::Update(id, update) => self.update(id, update),
            ConsumerCommand::Settle { items, reply } => self.settle(items, reply),
            ConsumerCommand::SettleRanges { ranges, reply } => {
                let sorted = Sorted::of(ranges);
                // also waits if an earlier call has made the same acknowledgements
                let is_written = !sorted.acks.is_empty() || !sorted.rejections.is_empty();
                let count = self.apply(sorted);
                if is_written {
                    self.acks.confirm(Confirm::Acks(count, reply));
                } else {
                    let _ = reply.send(Ok(count));
                }
            }
            ConsumerCommand::Detach { consumer, clean } => {
                if let Some(stream) = consumers.end(delivery, consumer, clean).filter(|_| clean) {
                    acks.close(scope, delivery, stream);
                }
            }
            ConsumerCommand::Pull { name, caller, max, wait, lease, answers, reply } => {
                let pull = PendingPull { reply, answers, until: Instant::now() + wait };
                match consumers.of_pulls(scope, delivery, name, *caller) {
                    Ok(id) => consumers.pull(scope, delivery, id, max, lease, pull),
                    Err(failure) => drop(pull.reply.send(Err(failure))),
                }
            }
            ConsumerCommand::Probe { name, caller, probe } => {
                consumers.probe(scope, delivery, name, *caller, probe);
            }
            ConsumerCommand::Acquire { name, caller, request } => {
                match self.acquirer(name, *caller) {
                    Ok(id) => self.acquisitions.push_back((id, *request)),
                    Err(failure) => drop(request.reply.send(Err(failure))),
                }
            }
            ConsumerCommand::SettleHeld { consumer, ranges, reply } => {
                if ranges.iter().all(|(range, _)| delivery.holds_all(consumer, *range)) {
                    let count = self.apply(Sorted::of(ranges));
                    self.acks.confirm(Confirm::Acks(count, reply));
                } else {
                    let _ = reply.send(Err(not_held()));
                }
            }
            ConsumerCommand::Release(consumer, ranges) => delivery.take_back(consumer, &ranges),
            ConsumerCommand::AcknowledgeWithPublish { session, offset, what, reply } => {
                self.results.start(scope, delivery, session, offset, what, reply);
            }
            ConsumerCommand::Reserve(what, reply) => {
                self.reservations.start(scope, delivery, &self.results, *what, reply);
            }
            ConsumerCommand::Seek { .. } => unreachable!("handled by the caller"),
            ConsumerCommand::Large(command, _permit) => self.handle(*command),
        }
    }

    /// Finds or attaches a consumer that acquires messages.
    fn acquirer(&mut self, name: String, caller: Caller) -> Result<ConsumerId, Error> {
        if self.scope.policy.mode != Mode::Shared || self.scope.queue.is_some() {
            let text = format!("{} must be a subscription in the mode shared", self.scope.name);
            return Err(Error::new(ErrorKind::InvalidMode, text));
        }

        self.ahead.serves_batches = true;
        self.consumers.of_pulls(&self.scope, &mut self.delivery, name, caller)
    }

    fn update(&mut self, id: ConsumerId, update: Update) {
        if self.consumers.out(id).is_none() {
            return;
        }
        if !update.selector.is_empty()
            && let Err(failure) = self.selectors.add(&mut self.delivery, id, &update.selector)
        {
            return self.consumers.evict(&mut self.delivery, id, failure);
        }
        if let Some(lease) = update.lease {
            self.delivery.set_lease(id, lease);
        }
        if update.one_per_key {
            self.delivery.set_one_per_lane(id, true);
        }
        if update.reports_starts {
            self.delivery.expect_start_reports(id);
        }
        if let Some(limits) = update.outstanding {
            self.delivery.set_outstanding(id, limits);
            self.delivery.set_credit_mode(id, update.credit_mode);
            self.reports.set_mode(id, update.credit_mode);
        }
        self.delivery.credit(id, update.credit);
        let now_ms = self.scope.now_ms();
        let Sorted { acks, rejections, nacks, extensions, .. } = Sorted::of(update.settlements);
        self.acks.ack(&self.scope, &mut self.delivery, &acks);
        let started = update.started.into_iter().map(|range| (range, ())).collect();
        for (range, ()) in self.delivery.held_by(id, started) {
            self.delivery.start(range, now_ms);
        }
        if !rejections.is_empty() {
            if let Err(failure) = check_rejections(&self.scope.engine) {
                return self.consumers.evict(&mut self.delivery, id, failure);
            }
            let rejections = self.delivery.held_by(id, rejections);
            self.reject(&rejections);
        }
        let nacks = self.delivery.held_by(id, nacks);
        let extensions = self.delivery.held_by(id, extensions);
        self.adjust(nacks, extensions, now_ms);
        self.unreadable.report(&update.unreadable);
        if update.report > 0 {
            self.reports.ask(&self.delivery, &mut self.consumers, id, update.report);
        }
        if update.cancel {
            self.delivery.cancel(id);
        }
        if !update.reclaims.is_empty() {
            self.questions.add_reclaims(&mut self.delivery, id, update.reclaims);
        }
        if let Some(question) = update.question {
            self.ask(id, question);
        }
    }

    fn ask(&mut self, id: ConsumerId, question: Question) {
        let Self { scope, delivery, consumers, acks, .. } = self;
        if let Err(failure) = questions::check(scope, consumers, id, question) {
            return consumers.evict(delivery, id, failure);
        }
        let end = scope.engine.view.partition(scope.group).map_or(0, |at| at.tail.stable_offset());
        self.questions.ask(scope, delivery, acks, id, question, end);
        self.limits.tick();
    }

    /// Acknowledges messages for an administrator, all or none.
    fn skip(&mut self, offsets: &[u64], reply: oneshot::Sender<Result<u64, Error>>) {
        let is_undecided =
            |offset| self.delivery.is_reserved(offset) || self.results.is_pending(offset);
        if let Some(offset) = offsets.iter().find(|offset| is_undecided(**offset)) {
            let text = format!(
                "a transaction or a result is acknowledging offset {offset}; retry after it has ended"
            );
            return drop(reply.send(Err(Error::new(ErrorKind::Conflict, text))));
        }

        let skipped = self.delivery.discard(offsets);
        self.acks.confirm(Confirm::Acks(skipped.len() as u64, reply));
        self.acks.extend(skipped);
    }

    /// Rejects leased messages; returns their number.
    fn reject(&mut self, ranges: &[(OffsetRange, Cause)]) -> u64 {
        let before = self.delivery.leased();
        ranges.iter().for_each(|(range, cause)| self.delivery.remove_leased(*range, cause));
        before - self.delivery.leased()
    }

    fn adjust(
        &mut self,
        mut nacks: Vec<(OffsetRange, Return)>,
        extensions: Vec<(OffsetRange, u64)>,
        now_ms: u64,
    ) {
        // a message whose result is being published will be acknowledged or redelivered
        nacks.retain(|(range, _)| !self.results.has_pending_in(*range));
        self.delivery.give_back(nacks, now_ms);
        self.consumers.note_work(&self.delivery, &extensions);
        for (range, deadline_ms) in disjoint(extensions) {
            self.delivery.start(range, now_ms);
            self.delivery.extend(range, deadline_ms, now_ms);
        }
    }

    /// Settles messages, whoever holds them. Returns the number of those that are acknowledged or
    /// rejected now.
    fn apply(&mut self, sorted: Sorted) -> u64 {
        let acked = self.acks.ack(&self.scope, &mut self.delivery, &sorted.acks);
        let rejected = self.reject(&disjoint(sorted.rejections));
        let now_ms = self.scope.now_ms();
        self.adjust(sorted.nacks, sorted.extensions, now_ms);

        for (offset, error) in sorted.errors {
            self.delivery.explain(offset, &error);
        }
        for (range, deadline_ms) in sorted.kept {
            self.delivery.extend(range, deadline_ms, now_ms);
        }
        acked + rejected
    }

    /// Applies the valid items. All are checked first, because the return of one message ends the
    /// later leases of its lane.
    fn settle(&mut self, items: Vec<Settle>, reply: oneshot::Sender<Result<Outcomes, Error>>) {
        let mut sorted = Sorted::default();
        let mut ended = HashSet::with_capacity(items.len());
        let accept = |item: Settle| {
            item.check(&self.scope, &self.delivery, &ended)?;
            if self.results.is_pending(item.offset) {
                let text = "a result of the message is being published";
                return Err(Error::new(ErrorKind::UnderWay, text));
            }
            if !matches!(item.how, Settlement::Extend { .. } | Settlement::Keep { .. }) {
                ended.insert(item.offset);
            }
            sorted.add(OffsetRange::one(item.offset), item.how);
            Ok(())
        };
        let outcomes: Outcomes = items.into_iter().map(accept).collect();
        let has_failures = sorted.nacks.iter().any(|(_, how)| matches!(how, Return::Failed { .. }));
        if self.apply(sorted) > 0 || has_failures {
            self.acks.confirm(Confirm::Settled(outcomes, reply));
        } else {
            let _ = reply.send(Ok(outcomes)); // nothing is written
        }
    }
}

/// Delivery.
impl Dispatcher {
    /// Reads and delivers for one turn. Returns whether there is more to read at once, and the
    /// number of delivered messages.
    async fn read_and_dispatch(&mut self, at: &PartitionReader) -> Result<(bool, usize), Error> {
        let Self { scope, delivery, consumers, ahead, acks, unreadable, limits, .. } = self;
        if ahead.awaits_permit() {
            self.reports.send_changes(delivery, consumers);
            return Ok((false, 0));
        }
        let first = delivery.next();
        let filled = ahead.fill(scope, delivery, acks, unreadable, at).await;
        let mut more = filled.or_else(|error| {
            self.damaged_offset = (error.kind == ErrorKind::DamagedData).then(|| delivery.next());
            failed_read::handle(scope, delivery, consumers, &self.questions, acks, error)
                .map(|()| false)
        })?;
        // A follower's log grows too, by messages that the new leader delivers. The next tick ends
        // this dispatcher.
        if at.serving() != Some(scope.term) {
            return Ok((false, 0));
        }

        let end = at.tail.stable_offset();
        let sifts = limits.sift(scope, delivery, acks, ahead, at).await?;
        let is_asked = !self.questions.is_idle();
        let is_held = is_asked && self.questions.reclaim(scope, delivery, end);
        let mut scans =
            !is_held && limits.apply(scope, delivery, acks, !consumers.is_empty(), at).await?;
        let is_reading = more && delivery.has_room();
        let mut waits = ahead.awaits_choice(scope, is_reading, delivery.next()..end) || is_held;
        if !self.selectors.is_empty() {
            let is_judging = Box::pin(self.selectors.judge(scope, delivery, ahead, at)).await?;
            waits |= ahead.awaits_verdicts(scope, is_judging);
            more |= is_judging;
        }
        more |= sifts;
        let lacks_head = !delivery.has_ready() && delivery.next() < end && delivery.wants() > 0;
        // the messages that were just read have expired
        let reads_on = lacks_head && delivery.next() > first;
        let outgoing = if waits { 0 } else { self.dispatch(at).await? };
        if !self.acquisitions.is_empty() {
            Box::pin(self.serve_acquisitions(at)).await?;
            // a new probe may need messages that are not read yet
            more |= !self.acquisitions.is_empty()
                || self.delivery.next() < end && self.delivery.wants() > 0;
        }
        let may_deliver = self.throttle.available() > 0;
        let Self { scope, delivery, acks, limits, .. } = self;
        if is_held {
            limits.skip_turn(delivery);
        } else {
            scans |= limits.finish_turn(scope, delivery, acks, !may_deliver, at);
        }
        self.reports.send_changes(delivery, &mut self.consumers);
        if is_asked {
            let awaits_limits = is_held && (scope.spec.has_limits() || delivery.has_expiring());
            let awaits_head = (lacks_head || awaits_limits) && !self.cannot_read();
            let is_head_known = !scans && !awaits_head && !self.active.is_expected();
            let outlook = Outlook { end, is_head_known, may_deliver };
            self.questions.answer(&mut self.delivery, &mut self.consumers, outlook);
        }
        self.consumers.respond_to_probes(&mut self.delivery, &self.throttle, self.ticked_at);
        let is_behind = self.scope.spec.has_limits() && !self.consumers.is_empty();
        self.ahead.trim(&self.delivery, self.dead_letters.upcoming(&self.delivery), is_behind);
        // a consumer may have credit left after the last message that was ready for it
        let is_drained = outgoing > 0
            && (!self.selectors.is_empty()
                || self.delivery.next() < at.tail.stable_offset() && self.delivery.wants() > 0);
        let is_waiting = self.ahead.awaits_permit() || self.ahead.awaits_archive();
        Ok(((more || scans || reads_on || is_drained) && !is_waiting, outgoing))
    }

    /// Answers the oldest acquisitions for one turn.
    async fn serve_acquisitions(&mut self, partition: &PartitionReader) -> Result<(), Error> {
        let Self { scope, delivery, consumers, ahead, acks, unreadable, throttle, .. } = self;
        let mut acquiring =
            Acquiring { scope, delivery, consumers, ahead, acks, unreadable, throttle, partition };

        let begun = Instant::now();
        while let Some((id, request)) = self.acquisitions.pop_front() {
            let end = acquiring.serve(id, request).await?;
            self.delivered_end = self.delivered_end.max(end);
            if begun.elapsed() > TURN {
                break;
            }
        }
        Ok(())
    }

    /// Delivers messages to consumers; returns their number.
    async fn dispatch(&mut self, partition: &PartitionReader) -> Result<usize, Error> {
        let skipped = self.unreadable.take_announcements();
        if !skipped.is_empty() {
            let high_watermark = partition.tail.high_watermark();
            self.consumers.announce(&self.scope, &mut self.delivery, &skipped, high_watermark);
        }
        let allowed = self.throttle.available().min(TURN_MESSAGES);
        let is_recorded = self.active.record(&self.scope, &self.delivery).await?;
        let grants = if allowed > 0 && is_recorded {
            succession::grants(&self.scope, &mut self.delivery, allowed, partition).await?
        } else {
            Vec::new()
        };
        let mut count = grants.len();
        if let Some(last) = grants.last() {
            self.ahead.set_delivered(last.offset);
            let mut each: BTreeMap<ConsumerId, Vec<Grant>> = BTreeMap::new();
            for grant in grants {
                self.delivered_end = self.delivered_end.max(grant.offset + 1);
                each.entry(grant.consumer).or_default().push(grant);
            }
            for (id, grants) in each {
                let unsent = self.deliver_to(id, &grants, partition).await?;
                if self.ahead.awaits_archive() {
                    count -= unsent; // another turn would not find them either
                }
            }
        }
        Ok(count)
    }

    /// Returns the number of the messages that are left to a later turn.
    async fn deliver_to(
        &mut self,
        id: ConsumerId,
        grants: &[Grant],
        partition: &PartitionReader,
    ) -> Result<usize, Error> {
        let by_message = match self.consumers.out(id) {
            // whole batches only if no message needs a decision or fields of its own
            Some(Out::Stream { messages, .. }) => *messages || self.scope.wants_records(),
            Some(Out::Calls { .. }) => true,
            None => return Ok(0),
        };
        let Self { scope, delivery, ahead, .. } = self;
        let outgoing =
            Outgoing::load(scope, delivery, ahead, partition, grants, by_message).await?;
        let (grants, rest) = grants.split_at(outgoing.count);
        // leased but not sent: they return with the credit that they used
        delivery
            .take_back_unsent(id, &Vec::from_iter(rest.iter().map(|g| OffsetRange::one(g.offset))));
        delivery.credit(id, rest.len() as u64);
        self.charge(grants);
        let high_watermark = partition.tail.high_watermark();
        if !outgoing.by_message {
            let mut responses =
                BatchResponses::new(high_watermark, self.consumers.response_bytes(id));
            for grant in grants {
                if let Some(ahead) = self.ahead.get(grant.offset) {
                    responses.add(&ahead.batch, grant.offset, grant.delivery_attempt);
                }
            }
            self.send(id, responses.into_responses());
            return Ok(rest.len());
        }
        for offset in &outgoing.expired {
            self.delivery.remove_leased(OffsetRange::one(*offset), &Cause::Expired);
            self.delivery.credit(id, 1);
            self.consumers.wake().notify_one(); // another turn uses the credit
        }
        for offset in &outgoing.superseded {
            self.acks.extend(self.delivery.skip(OffsetRange::one(*offset)));
            self.delivery.credit(id, 1);
            self.consumers.wake().notify_one();
        }
        // only in modes that lease messages before they decode them
        let mut passed_over = Vec::new();
        for offset in &outgoing.unreadable {
            passed_over.extend(self.pass_over(*offset));
            self.delivery.credit(id, 1);
        }
        if !passed_over.is_empty() {
            let content = Content::PassedOver(passed_over);
            self.send(id, vec![Response::new(high_watermark, content)]);
        }
        let messages = outgoing.into_messages();
        if messages.is_empty() {
            // none of the leased messages can be decoded: a pull call continues to wait
            return Ok(rest.len());
        }
        if matches!(self.consumers.out(id), Some(Out::Calls { .. })) {
            self.consumers.respond_to_pull(&self.scope, &mut self.delivery, id, messages);
        } else {
            let response = |messages| Response::new(high_watermark, Content::Messages(messages));
            let parts = split(messages, self.consumers.response_bytes(id));
            self.send(id, parts.into_iter().map(response).collect());
        }
        Ok(rest.len())
    }

    fn send(&mut self, id: ConsumerId, responses: Vec<Response>) {
        self.consumers.send(&self.scope, &mut self.delivery, id, responses);
    }

    /// Deducts delivered messages from the declared rate. Their bytes are estimated by the average
    /// size of the records in each batch.
    fn charge(&mut self, grants: &[Grant]) {
        let mut bytes = 0;
        if self.scope.spec.bytes_per_second > 0 {
            for grant in grants {
                let batch = self.ahead.get(grant.offset).map(|ahead| &ahead.batch);
                bytes += batch.map_or(0, |b| {
                    let records = b.data.len().saturating_sub(HEADER_BYTES);
                    records as u64 / u64::from(b.count.max(1))
                });
            }
        }
        self.throttle.take(grants.len() as u64, bytes);
    }

    /// Moves batches that cannot be decoded, and messages without delivery attempts left, to the
    /// dead-letter topic.
    async fn move_undeliverable(&mut self, partition: &PartitionReader) -> Result<(), Error> {
        self.examine_reported(partition).await?;
        let Self { scope, delivery, ahead, acks, results, .. } = self;
        if !self.unreadable.is_empty() {
            self.unreadable.start(scope, delivery, partition);
        }
        self.dead_letters.start(scope, delivery, acks, ahead, results, partition).await
    }

    /// Skips the whole batch at `offset` if its records cannot be decoded.
    fn pass_over(&mut self, offset: u64) -> Option<PassedOver> {
        let Self { scope, delivery, acks, .. } = self;
        let ahead = self.ahead.get(offset)?;
        self.unreadable.pass_over(scope, delivery, acks, &ahead.batch, ahead.failure()?)
    }

    /// Examines batches that consumers could not decode; redelivers those that this broker can.
    async fn examine_reported(&mut self, partition: &PartitionReader) -> Result<(), Error> {
        while let Some(offset) = self.unreadable.first_reported() {
            if self.ahead.awaits_permit() {
                break;
            }
            let is_delivered = self.delivery.status(offset) == DeliveryStatus::Delivered;
            if is_delivered && !self.ahead.ensure_unpacked(offset, partition).await? {
                break; // retried when there is memory to decode it
            }
            self.unreadable.examined(offset);
            let Some(ahead) = self.ahead.get(offset).filter(|_| is_delivered) else { continue };
            if ahead.failure().is_some() {
                // the consumer that reported the batch needs no announcement
                self.pass_over(offset);
            } else {
                let range = OffsetRange { start: offset, end: ahead.batch.end_offset() };
                let Scope { engine, name, topic, .. } = &self.scope;
                if engine.metrics.log_limiter.admit("reported", name) {
                    let text = "a consumer cannot decode a batch that this broker can decode";
                    tracing::warn!(subscription = name, topic, offset, "{text}");
                }
                let failed = Return::Failed { delay_ms: None };
                self.delivery.give_back(vec![(range, failed)], self.scope.now_ms());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::consumers::CONSUMERS_MAX;
    use super::*;
    use crate::subscribe::{Permitted, Subscriptions};
    use crate::testing::{self, Dice};
    use std::sync::Arc;
    use weir_records::{self as records, Compression, Record};
    use weir_security::Session;
    use weir_store::mem::MemStore;

    /// Messages of a pull call, with the numbers of their deliveries.
    async fn pull(
        name: &str,
        subscriptions: &Subscriptions,
        partition: &Permitted,
        wait: Duration,
    ) -> Result<Vec<(u64, u32)>, Error> {
        let answers = subscriptions.engine.budget.answers(Default::default());
        let pull = subscriptions.pull(partition, name, 10, wait, PullLease::default(), &answers);
        let (messages, held) = pull.await?;
        held.into_iter().for_each(|(_, release)| release.cancel());
        Ok(messages.iter().map(|message| (message.offset, message.delivery_attempt)).collect())
    }

    /// An engine with a topic of one partition and a shared subscription.
    async fn subscribed(ack_deadline_ms: u64) -> (Subscriptions, Permitted) {
        let engine = testing::start().await;
        engine.create_topic(1).await;
        let partition = engine.subscribe_shared(ack_deadline_ms).await;
        let subscriptions = Subscriptions::new(engine);
        let permitted = subscriptions.permit(&Session::default(), partition);
        (subscriptions, permitted.unwrap())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_number_of_consumers_of_a_partition_is_limited() {
        let (subscriptions, partition) = subscribed(3_600_000).await;
        let names: Vec<String> = (0..CONSUMERS_MAX).map(|name| name.to_string()).collect();
        let pull = |name, wait| pull(name, &subscriptions, &partition, wait);
        let pulls = names.iter().map(|name| pull(name, Duration::ZERO));
        assert!(futures::future::join_all(pulls).await.iter().all(Result::is_ok));
        let refused = pull("other", Duration::ZERO).await.unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Overloaded);
        assert!(pull("0", Duration::ZERO).await.is_ok());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_message_is_leased_while_its_result_waits_for_memory() {
        let (subscriptions, partition) = subscribed(100).await;
        let pull = |name, wait| pull(name, &subscriptions, &partition, wait);
        subscriptions.engine.publish_value("a").await;
        let wait = Duration::from_secs(120);
        assert_eq!(pull("m", wait).await.unwrap(), [(0, 1)]);
        // until the lease is extended before it expires
        loop {
            let extend = Settlement::Extend { deadline_ms: 3_600_000 }.of([OffsetRange::one(0)]);
            subscriptions.settle_ranges(&partition, extend).await.unwrap();
            if pull("m", Duration::from_secs(1)).await.unwrap().is_empty() {
                break;
            }
        }
        subscriptions.engine.publish_value("b").await;
        let publishers = subscriptions.engine.budget.publishes.take(usize::MAX).await;
        let (caller, place) = (subscriptions.clone(), partition.clone());
        let what = ToPublish::Result { to: "default/t".into(), records: vec![Record::default()] };
        let published = tokio::spawn(async move {
            caller.acknowledge_with_publish(&Session::default(), &place, 0, what).await
        });
        // the lease of the other message expires again and again
        let mut deliveries = 0;
        while deliveries < 60 {
            for (offset, delivery) in pull("m", wait).await.unwrap() {
                assert_eq!(offset, 1, "the lease ended before the result was published");
                deliveries = delivery;
            }
        }
        drop(publishers);
        assert!(matches!(published.await.unwrap(), Ok(AckOutcome::Published(_))));
    }

    /// In a broker, other threads refill the queue during a turn; a larger queue has the same effect.
    /// The clock is paused, so only the number of commands ends a turn.
    #[tokio::test(start_paused = true)]
    async fn the_command_after_a_full_turn_is_answered() {
        let engine = testing::simulate(Arc::new(MemStore::default()), false, 1, Dice(1)).await;
        engine.create_topic(1).await;
        let partition = engine.subscribe_shared(10_000).await;
        let subscriptions = Subscriptions::new(engine);
        let place = subscriptions.permit(&Session::default(), partition).unwrap();
        let resolved = subscriptions.resolve(&place).unwrap();

        let (queue, commands) = mpsc::channel(2 * TURN_COMMANDS + 1);
        let mut answers = Vec::new();
        while let Ok(slot) = queue.try_reserve() {
            let (reply, answer) = oneshot::channel();
            slot.send(ConsumerCommand::ListConsumers(reply));
            answers.push(answer);
        }

        let Subscriptions { engine, running, throttles, filters, ready_max } = &subscriptions;
        let throttle = throttles.of(resolved.subscription);
        let dispatcher = Dispatcher::open(engine, running, filters, throttle, resolved, *ready_max);
        tokio::spawn(dispatcher.await.unwrap().run(commands));

        for (index, answer) in answers.into_iter().enumerate() {
            assert!(answer.await.is_ok(), "command {index} was dropped");
        }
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
