//! Consumers of a dispatcher: their streams, their pull calls and their probes.

use super::command::{Holder, Probe, PullLease, Pulled, Release, Running, Standing};
use super::scope::{READ_BYTES, Scope};
use crate::auth::access::{Caller, Needs};
use crate::error::{Error, ErrorKind};
use crate::memory::budget::{ANSWER_BYTES_MAX, Answers};
use crate::subscribe::outlet::Outlet;
use crate::subscribe::rate_limit::Throttle;
use crate::subscribe::response::{Content, Delivered, Message, PassedOver, Response, split};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use weir_core::delivery::{
    ConsumerId, Delivery, ExclusiveConflict, Lease, Mode, Precedence, Sharing, Stall,
};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::Subscription;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_security::{Action, Resource, Session};

/// Limit of consumers of one partition, with or without a stream. Each call of one of them takes
/// time for all.
pub(super) const CONSUMERS_MAX: usize = 5_000;
/// Limit of waiting probes in one partition.
const PROBES_MAX: usize = 20_000;

/// Destination of the messages of a consumer.
pub(super) enum Out {
    /// A stream of whole batches or of single messages.
    Stream { to: Box<Outlet>, messages: bool },
    /// Pull calls; `waiting` is the current one.
    Calls { waiting: Option<PendingPull>, last: Instant },
}

pub(super) struct PendingPull {
    pub(super) reply: oneshot::Sender<Result<Pulled, Error>>,
    pub(super) answers: Answers,
    pub(super) until: Instant,
}

struct Attached {
    name: String,
    caller: Caller,
    out: Out,
}

impl Attached {
    /// Ends its stream or its waiting call with an error.
    fn fail(&mut self, failure: Error) {
        match &mut self.out {
            Out::Stream { to, .. } => to.end(failure),
            Out::Calls { waiting, .. } => {
                if let Some(pull) = waiting.take() {
                    let _ = pull.reply.send(Err(failure));
                }
            }
        }
    }
}

/// The consumers of one dispatcher.
pub(super) struct Consumers {
    attached: BTreeMap<ConsumerId, Attached>,
    last_id: ConsumerId,
    /// in the order of their arrival
    probes: Vec<(ConsumerId, Probe)>,
    /// the tick after which probes have last expired
    probes_expired_at: Option<Instant>,
    /// generation of the grants in which the subscription and its consumers were last checked
    generation: u64,
    /// wakes the dispatcher when a connection takes a response that blocks its consumer
    wake: Arc<Notify>,
    /// time when the leases of messages that no connection has taken were last extended
    extended: Instant,
    /// the number of consumers and the stall that were last reported
    reported_count: usize,
    reported_stall: Option<Stall>,
    /// has the queue to which a pull returns messages that it did not hand out
    running: Running,
}

/// Only a caller that may ask about other principals learns which of them is the holder.
fn exclusive(scope: &Scope, session: &Session, mut held: ExclusiveConflict) -> Error {
    let is_own = held.holder.ends_with(&format!(" ({})", session.principal));
    let access = &scope.engine.access;
    if !is_own && !access.shows(session, Action::Manage, Resource::Subscription(&scope.name)) {
        held.holder = "a consumer of another principal".to_owned();
    }
    Error::new(ErrorKind::Exclusive, held.to_string())
}

fn precedence(scope: &Scope, Standing { rank, is_alone, .. }: Standing) -> Precedence {
    let takes_turns = scope.queue.as_ref().is_some_and(|queue| queue.single_active_consumer);
    let sharing = if takes_turns { Sharing::InTurn } else { Sharing::Freely };
    Precedence { rank, sharing: if is_alone { Sharing::Alone } else { sharing } }
}

impl Consumers {
    pub(super) fn new(running: Running) -> Self {
        Self {
            attached: BTreeMap::new(),
            last_id: 0,
            probes: Vec::new(),
            probes_expired_at: None,
            generation: 0,
            wake: Arc::default(),
            extended: Instant::now(),
            reported_count: 0,
            reported_stall: None,
            running,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.attached.is_empty()
    }

    pub(super) fn ids(&self) -> Vec<ConsumerId> {
        self.attached.keys().copied().collect()
    }

    /// Destination of the messages of a consumer; `None` if it is not attached.
    pub(super) fn out(&self, id: ConsumerId) -> Option<&Out> {
        self.attached.get(&id).map(|consumer| &consumer.out)
    }

    /// Session of a consumer.
    pub(super) fn session(&self, id: ConsumerId) -> Option<&Session> {
        self.attached.get(&id).map(|consumer| &consumer.caller.session)
    }

    /// Describes a consumer, unless it is passive and holds nothing.
    pub(super) fn holder(&self, delivery: &Delivery, id: ConsumerId) -> Option<Holder> {
        let held = delivery.leased_by(id);
        let consumer = self.attached.get(&id).filter(|_| held > 0 || delivery.is_subscribed(id))?;
        Some(Holder {
            identity: consumer.name.clone(),
            session: consumer.caller.session.clone(),
            held,
        })
    }

    pub(super) fn holders(&self, delivery: &Delivery) -> Vec<Holder> {
        self.attached.keys().filter_map(|id| self.holder(delivery, *id)).collect()
    }

    /// Returns true if all consumers are open streams that have taken their responses.
    pub(super) fn are_at_rest(&mut self) -> bool {
        self.attached.values_mut().all(|consumer| match &mut consumer.out {
            Out::Stream { to, .. } => !to.is_full() && to.untaken().next().is_none(),
            Out::Calls { .. } => false,
        })
    }

    /// Sends a response without messages. Returns false if that must be repeated.
    pub(super) fn try_send(&mut self, id: ConsumerId, response: Response) -> bool {
        let Some(Attached { out: Out::Stream { to, .. }, .. }) = self.attached.get_mut(&id) else {
            return true;
        };
        let is_sent = to.send(response, &[]);
        to.is_full(); // the dispatcher is woken once there is place
        is_sent
    }

    /// Notified when a consumer may accept more messages.
    pub(super) fn wake(&self) -> &Arc<Notify> {
        &self.wake
    }

    /// Makes the next [`Self::check_grants`] check, even if no grant has changed.
    pub(super) fn forget_grants(&mut self) {
        self.generation = u64::MAX;
    }

    /// Removes the consumers that have lost their grant; their deliveries do not count as failed.
    /// Fails if the subscription has lost a grant.
    pub(super) fn check_grants(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        meta: &Metadata,
        of: &Subscription,
    ) -> Result<(), Error> {
        let access = &scope.engine.access;
        let generation = access.generation();
        if std::mem::replace(&mut self.generation, generation) == generation {
            return Ok(());
        }
        access.authorize_subscription(Needs::of(meta, of, &scope.topic))?;
        let mut denied = Vec::new();
        for (id, consumer) in &mut self.attached {
            if let Err(failure) = access.confirm(&mut consumer.caller, &of.name) {
                consumer.fail(failure);
                denied.push(*id);
            }
        }
        denied.into_iter().for_each(|id| drop(self.end(delivery, id, true)));
        Ok(())
    }

    pub(super) fn attach(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        name: String,
        mut caller: Caller,
        standing: Standing,
        out: Out,
    ) -> Result<ConsumerId, Error> {
        // it may have lost its grant since its request began
        scope.engine.access.confirm(&mut caller, &scope.name)?;
        super::inspection::check_open(scope)?;
        if self.attached.len() >= CONSUMERS_MAX {
            let text = format!(
                "the partition has {CONSUMERS_MAX} consumers; \
                 use one name for all calls of a client"
            );
            return Err(Error::new(ErrorKind::Overloaded, text));
        }
        let id = self.last_id + 1;
        if scope.policy.mode == Mode::Exclusive && !standing.is_passive {
            for (before, consumer) in self.attached.iter_mut().filter(|(_, m)| m.name == name) {
                if let Out::Stream { to, .. } = &mut consumer.out {
                    delivery.take_back(*before, &to.withdraw());
                }
            }
        }
        if standing.is_passive {
            delivery.attach_passive(id, &name);
        } else {
            let attached = delivery.attach_with(id, &name, precedence(scope, standing));
            attached.map_err(|held| exclusive(scope, &caller.session, held))?;
        }
        self.last_id = id;
        // in the exclusive mode, the new stream of a consumer replaces its old one
        let replaced: Vec<ConsumerId> =
            self.attached.keys().copied().filter(|m| !delivery.is_attached(*m)).collect();
        for old in replaced {
            let text = "the consumer opened the partition in another stream";
            let failure = Error::new(ErrorKind::Replaced, text);
            if let Some(mut old) = self.attached.remove(&old) {
                old.fail(failure);
            }
        }
        self.attached.insert(id, Attached { name, caller, out });
        if !standing.is_passive {
            scope.report_use();
        }
        Ok(id)
    }

    /// Removes a consumer with an error; its deliveries do not count as failed.
    pub(super) fn evict(&mut self, delivery: &mut Delivery, id: ConsumerId, failure: Error) {
        if failure.kind == ErrorKind::DamagedData {
            self.fail_probes(id, &failure);
            self.count_probes(delivery);
        }

        if let Some(consumer) = self.attached.get_mut(&id) {
            consumer.fail(failure);
        }
        self.end(delivery, id, true);
    }

    pub(super) fn evict_all(&mut self, delivery: &mut Delivery, failure: &Error) {
        for id in self.ids() {
            self.evict(delivery, id, failure.clone());
        }
    }

    /// Ends backoffs and leases whose time is over.
    pub(super) fn expire_leases(&mut self, scope: &Scope, delivery: &mut Delivery) {
        for id in delivery.tick(scope.now_ms()) {
            self.evict(delivery, id, Self::lease_too_long(scope));
        }
    }

    #[cold]
    fn lease_too_long(scope: &Scope) -> Error {
        let metadata = scope.engine.view.metadata();
        let queue = metadata.subscription_by_id(scope.subscription).and_then(|s| s.queue.as_ref());
        let hint = match queue.map_or(0, |queue| queue.consumer_timeout_ms) {
            0 => String::new(),
            ms => format!(" (x-consumer-timeout is {ms} ms)"),
        };

        let text = format!(
            "a message of {} was held too long{hint}; settle messages sooner, or raise the limit",
            scope.name
        );
        Error::new(ErrorKind::LeaseTooLong, text)
    }

    /// Removes a consumer. Messages that its connection has not taken are returned uncounted,
    /// whatever the reason of the end. Returns its stream, which ends when it is dropped.
    pub(super) fn end(
        &mut self,
        delivery: &mut Delivery,
        id: ConsumerId,
        clean: bool,
    ) -> Option<Box<Outlet>> {
        let mut stream = match self.attached.remove(&id)?.out {
            Out::Stream { to, .. } => Some(to),
            Out::Calls { .. } => None,
        };
        if let Some(to) = &mut stream {
            delivery.take_back(id, &to.withdraw());
        }
        if clean {
            delivery.leave(id);
        } else {
            delivery.detach(id);
        }
        stream
    }

    /// Resumes consumers whose connections have taken responses.
    pub(super) fn resume(&mut self, delivery: &mut Delivery) {
        for (id, consumer) in &mut self.attached {
            if let Out::Stream { to, .. } = &mut consumer.out {
                delivery.pause(*id, to.is_full());
            }
        }
    }

    /// Keeps the streams whose leases are extended: a consumer may read nothing while its handler
    /// works.
    pub(super) fn note_work(&mut self, delivery: &Delivery, extensions: &[(OffsetRange, u64)]) {
        if extensions.is_empty() {
            return;
        }
        for (id, consumer) in &mut self.attached {
            if let Out::Stream { to, .. } = &mut consumer.out
                && to.is_still(Duration::ZERO)
                && !delivery.held_by(*id, extensions.to_vec()).is_empty()
            {
                to.note_activity();
            }
        }
    }

    /// Finds or attaches the consumer to which the calls with a name belong.
    pub(super) fn of_pulls(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        name: String,
        mut caller: Caller,
    ) -> Result<ConsumerId, Error> {
        scope.engine.access.confirm(&mut caller, &scope.name)?;
        let is_it = |known: &Attached| known.name == name && matches!(known.out, Out::Calls { .. });
        let Some((id, known)) = self.attached.iter_mut().find(|(_, known)| is_it(known)) else {
            let out = Out::Calls { waiting: None, last: Instant::now() };
            return self.attach(scope, delivery, name, caller, Standing::default(), out);
        };
        known.caller = caller;
        if let Out::Calls { last, .. } = &mut known.out {
            *last = Instant::now();
        }
        Ok(*id)
    }

    pub(super) fn pull(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        id: ConsumerId,
        max: u64,
        lease: PullLease,
        waiting: PendingPull,
    ) {
        delivery.set_one_per_lane(id, lease.one_per_key);
        let ms = lease.ms.unwrap_or(scope.policy.ack_deadline_ms);
        delivery.set_lease(id, Lease::Deadline { ms });
        delivery.revoke_credit(id);
        delivery.credit(id, max);
        let waiting = Some(waiting);
        if let Some(consumer) = self.attached.get_mut(&id) {
            let before =
                std::mem::replace(&mut consumer.out, Out::Calls { waiting, last: Instant::now() });
            if let Out::Calls { waiting: Some(w), .. } = before {
                // one call at a time: the previous one ends without messages
                let _ = w.reply.send(Ok((Vec::new(), None)));
            }
        }
    }

    /// Ends calls whose time is over, and removes consumers that are lost or idle.
    pub(super) fn expire(&mut self, scope: &Scope, delivery: &mut Delivery) {
        let now = Instant::now();
        let deadline = Duration::from_millis(scope.policy.ack_deadline_ms);
        // a lease starts when its message is handed out
        let shortest = self.attached.keys().filter_map(|id| delivery.lease_ms(*id)).min();
        let extend =
            shortest.is_some_and(|ms| self.extended.elapsed() > Duration::from_millis(ms) / 4);
        let mut gone = Vec::new();
        let mut untaken = Vec::new();
        for (id, consumer) in &mut self.attached {
            match &mut consumer.out {
                Out::Stream { to, .. } => {
                    if extend && let Some(ms) = delivery.lease_ms(*id) {
                        untaken.extend(to.untaken().map(|range| (range, ms)));
                    }
                    delivery.pause(*id, to.is_full());
                    if to.is_abandoned() {
                        gone.push(*id);
                    } else if to.is_still(deadline) {
                        // its messages go to other consumers; a live client can open another stream
                        scope.engine.metrics.rejected.with_label_values(&["READS_NOTHING"]).inc();
                        gone.push(*id);
                    }
                }
                Out::Calls { waiting, last } => {
                    delivery.pause(*id, false); // the budget may be free again
                    if waiting.as_ref().is_some_and(|w| w.until <= now || w.reply.is_closed())
                        && let Some(w) = waiting.take()
                    {
                        delivery.revoke_credit(*id);
                        let _ = w.reply.send(Ok((Vec::new(), None)));
                    }
                    if waiting.is_none()
                        && last.elapsed() > deadline
                        && delivery.leased_by(*id) == 0
                        && !self.probes.iter().any(|(of, _)| of == id)
                    {
                        gone.push(*id);
                    }
                }
            }
        }
        if extend {
            self.extended = now;
            let now_ms = scope.now_ms();
            untaken.into_iter().for_each(|(range, ms)| delivery.extend(range, ms, now_ms));
        }
        gone.into_iter().for_each(|id| drop(self.end(delivery, id, false)));
    }

    pub(super) fn probe(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        name: String,
        caller: Caller,
        probe: Probe,
    ) {
        match self.check_probes().and_then(|()| self.of_pulls(scope, delivery, name, caller)) {
            Ok(id) => self.probes.push((id, probe)),
            Err(failure) => drop(probe.reply.send(Err(failure))),
        }
        self.count_probes(delivery);
    }

    /// Adds the probe of a consumer that is attached.
    pub(super) fn add_probe(
        &mut self,
        delivery: &mut Delivery,
        id: ConsumerId,
        probe: Probe,
    ) -> Result<(), Error> {
        self.check_probes()?;
        self.probes.push((id, probe));
        self.count_probes(delivery);
        Ok(())
    }

    fn check_probes(&self) -> Result<(), Error> {
        if self.probes.len() >= PROBES_MAX {
            let text = format!("{PROBES_MAX} pulls wait for the partition; use streams");
            return Err(Error::new(ErrorKind::Overloaded, text));
        }
        Ok(())
    }

    /// A probe that is only dropped is repeated, and would be dropped again at the same damage.
    fn fail_probes(&mut self, id: ConsumerId, damage: &Error) {
        for (_, probe) in self.probes.extract_if(.., |(of, _)| *of == id) {
            let _ = probe.reply.send(Err(damage.clone()));
        }
    }

    /// Keeps one message ready for each probe.
    pub(super) fn count_probes(&self, delivery: &mut Delivery) {
        delivery.set_probes(self.probes.len() as u64);
    }

    /// Answers the oldest probes that have a message, at most one for each ready message. Once in
    /// each tick, it also answers those whose time is over.
    pub(super) fn respond_to_probes(
        &mut self,
        delivery: &mut Delivery,
        throttle: &Throttle,
        ticked_at: Instant,
    ) {
        if self.probes.is_empty() {
            return;
        }
        let mut ready = delivery.ready().min(throttle.available() as u64);
        if self.probes_expired_at.replace(ticked_at) == Some(ticked_at) && ready == 0 {
            return;
        }
        for (id, probe) in std::mem::take(&mut self.probes) {
            let Some(Out::Calls { last, .. }) = self.attached.get_mut(&id).map(|c| &mut c.out)
            else {
                continue; // the call is repeated, and then meets the reason for the removal
            };
            *last = ticked_at.max(*last);
            if ready > 0 && delivery.is_ready_for(id) {
                let is_away = probe.is_away.is_some_and(|away| away.load(Ordering::Relaxed));
                ready -= u64::from(probe.reply.send(Ok(true)).is_ok() && !is_away);
            } else if probe.until <= ticked_at || probe.reply.is_closed() {
                let _ = probe.reply.send(Ok(false));
            } else {
                self.probes.push((id, probe));
            }
        }
        self.count_probes(delivery);
    }

    /// Limit of the next response to a consumer, in bytes.
    pub(super) fn response_bytes(&self, id: ConsumerId) -> usize {
        match self.out(id) {
            Some(Out::Stream { to, .. }) => to.response_bytes().min(READ_BYTES),
            _ => READ_BYTES,
        }
    }

    /// Answers the pull call of a consumer with as many messages as one answer and the budget
    /// allow; the others are returned.
    pub(super) fn respond_to_pull(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        id: ConsumerId,
        messages: Vec<Message>,
    ) {
        delivery.revoke_credit(id);
        let Some(Attached { out: Out::Calls { waiting, .. }, .. }) = self.attached.get_mut(&id)
        else {
            return;
        };
        let offsets = |messages: &[Message]| -> Vec<OffsetRange> {
            messages.iter().map(|m| OffsetRange::one(m.offset)).collect()
        };
        let Some(call) = waiting.take() else {
            return delivery.take_back_unsent(id, &offsets(&messages));
        };
        let all = offsets(&messages);
        let mut parts =
            split(messages, call.answers.answer_bytes_max().min(ANSWER_BYTES_MAX)).into_iter();
        let messages = parts.next().unwrap_or_default();
        let kept = messages.len();
        let bytes = messages.iter().map(Message::bytes_max).sum();
        let Some(held) = call.answers.try_take(bytes) else {
            // retried with the next turn
            let credit = all.len() as u64;
            delivery.take_back_unsent(id, &all);
            delivery.credit(id, credit);
            delivery.pause(id, true);
            *waiting = Some(call);
            return;
        };
        delivery.take_back_unsent(id, &all[kept..]);
        scope.count(Delivered::of(&messages));
        let dispatcher = self.running.find(scope.key());
        let release = Release::new(dispatcher, id, all[..kept].to_vec());
        // if the caller has left, other consumers can have the messages
        let _ = call.reply.send(Ok((messages, Some((held, release)))));
    }

    /// Sends responses to a stream. If it is full or closed, the rest is returned with its credit.
    pub(super) fn send(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        id: ConsumerId,
        responses: Vec<Response>,
    ) {
        let Some(Attached { out: Out::Stream { to, .. }, .. }) = self.attached.get_mut(&id) else {
            return;
        };
        let mut full = false;
        let mut returned = Vec::new();
        for mut response in responses {
            let ranges = response.offsets();
            response.confirm_starts =
                ranges.iter().any(|range| delivery.needs_confirmed_start(*range));
            let delivered = response.delivered();
            // after a message was returned, those behind it must not overtake it
            full = full || !to.send(response, &ranges);
            if full {
                returned.extend(ranges);
            } else {
                scope.count(delivered);
            }
        }
        let full = to.is_full() || full;
        delivery.take_back_unsent(id, &returned);
        delivery.credit(id, returned.iter().map(|r| r.end - r.start).sum());
        delivery.pause(id, full);
    }

    /// Announces skipped batches to all streams. Streams without space miss the announcement;
    /// skipped batches are counted and logged in any case.
    pub(super) fn announce(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        passed_over: &[PassedOver],
        high_watermark: u64,
    ) {
        for id in Vec::from_iter(self.attached.keys().copied()) {
            let content = Content::PassedOver(passed_over.to_vec());
            self.send(scope, delivery, id, vec![Response::new(high_watermark, content)]);
        }
    }

    /// Reports the number of consumers, and what keeps messages from being read.
    pub(super) fn report(&mut self, scope: &Scope, count: usize, stall: Option<Stall>) {
        // a resting queue has not reported its last consumer for a while
        if count > 0 || self.reported_count > 0 {
            scope.report_use();
        }
        if std::mem::replace(&mut self.reported_count, count) != count {
            scope.engine.consumer_counts.set_consumers(scope.key(), count);
        }
        if std::mem::replace(&mut self.reported_stall, stall) != stall {
            scope.engine.consumer_counts.set_stall(scope.key(), stall);
        }
    }

    /// Ends all streams and calls, because the dispatcher ends.
    pub(super) fn fail(&mut self, failure: &Error) {
        for (id, mut consumer) in std::mem::take(&mut self.attached) {
            if failure.kind == ErrorKind::DamagedData {
                self.fail_probes(id, failure);
            }
            consumer.fail(failure.clone());
        }
    }
}
