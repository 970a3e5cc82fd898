//! Consumers of a dispatcher: streams and pull calls.

use super::{Dispatcher, Extension, PullLease, Pulled};
use crate::auth::access::{Caller, Needs};
use crate::error::{Error, ErrorKind};
use crate::memory::budget::Answers;
use crate::subscribe::outlet::Outlet;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use weir_core::delivery::{ConsumerId, ExclusiveConflict, Lease, Mode};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::Subscription;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_security::{Action, Resource, Session};

/// Limit of consumers of one partition, with or without a stream. Each call of one of them takes
/// time for all.
pub(super) const CONSUMERS_MAX: usize = 5_000;

/// Destination of the messages of a consumer.
pub(super) enum Out {
    /// A stream of whole batches or of single messages.
    Stream { to: Box<Outlet>, messages: bool },
    /// Pull calls; `waiting` is the current one.
    Calls { waiting: Option<Waiting>, last: Instant },
}

pub(super) struct Waiting {
    pub(super) answer: oneshot::Sender<Result<Pulled, Error>>,
    pub(super) answers: Answers,
    pub(super) until: Instant,
}

pub(super) struct Consumer {
    pub(super) name: String,
    caller: Caller,
    pub(super) out: Out,
}

impl Consumer {
    /// Ends its stream or its waiting call with an error.
    pub(super) fn fail(&mut self, failure: Error) {
        match &mut self.out {
            Out::Stream { to, .. } => to.end(failure),
            Out::Calls { waiting, .. } => drop(waiting.take().map(|w| w.answer.send(Err(failure)))),
        }
    }

    /// Messages that its connection has not taken yet.
    pub(super) fn untaken(&mut self) -> Vec<OffsetRange> {
        match &mut self.out {
            Out::Stream { to, .. } => to.untaken().collect(),
            Out::Calls { .. } => Vec::new(),
        }
    }
}

impl Dispatcher {
    /// Removes the consumers that have lost their grant; their deliveries do not count as failed.
    /// Fails if the subscription has lost a grant.
    pub(super) fn check_grants(&mut self, meta: &Metadata, of: &Subscription) -> Result<(), Error> {
        let (access, mut denied) = (&self.engine.access, Vec::new());
        let generation = access.generation();
        if std::mem::replace(&mut self.generation, generation) == generation {
            return Ok(());
        }
        access.authorize_subscription(Needs::of(meta, of, &self.topic))?;
        for (id, consumer) in &mut self.consumers {
            if let Err(failure) = access.confirm(&mut consumer.caller, &of.name) {
                consumer.fail(failure);
                denied.push(*id);
            }
        }
        denied.into_iter().for_each(|id| drop(self.end(id, true)));
        Ok(())
    }

    /// Refuses a caller that has lost its grant since its request began.
    fn confirm_caller(&self, caller: &mut Caller) -> Result<(), Error> {
        self.engine.access.confirm(caller, &String::from_utf8_lossy(&self.name))
    }

    /// Only a caller that may ask about other principals learns which of them is the holder.
    fn exclusive(&self, session: &Session, mut held: ExclusiveConflict) -> Error {
        let name = String::from_utf8_lossy(&self.name);
        let is_own = held.holder.ends_with(&format!(" ({})", session.principal));
        let access = &self.engine.access;
        if !is_own && !access.shows(session, Action::Manage, Resource::Subscription(&name)) {
            held.holder = "a consumer of another principal".to_owned();
        }
        Error::new(ErrorKind::Exclusive, held.to_string())
    }

    pub(super) fn attach(
        &mut self,
        name: String,
        mut caller: Caller,
        out: Out,
    ) -> Result<ConsumerId, Error> {
        self.confirm_caller(&mut caller)?;
        if self.consumers.len() >= CONSUMERS_MAX {
            let text = format!(
                "the partition has {CONSUMERS_MAX} consumers; \
                 use one name for all calls of a client"
            );
            return Err(Error::new(ErrorKind::Overloaded, text));
        }
        let id = self.last_consumer + 1;
        if self.policy.mode == Mode::Exclusive {
            for (before, consumer) in self.consumers.iter_mut().filter(|(_, m)| m.name == name) {
                if let Out::Stream { to, .. } = &mut consumer.out {
                    self.delivery.take_back(*before, &to.withdraw());
                }
            }
        }
        self.delivery.attach(id, &name).map_err(|held| self.exclusive(&caller.session, held))?;
        self.last_consumer = id;
        // in the exclusive mode, the new stream of a consumer replaces its old one
        let delivery = &self.delivery;
        let replaced: Vec<ConsumerId> =
            self.consumers.keys().copied().filter(|m| !delivery.is_attached(*m)).collect();
        for old in replaced {
            let text = "the consumer opened the partition in another stream";
            let failure = Error::new(ErrorKind::Replaced, text);
            if let Some(mut old) = self.consumers.remove(&old) {
                old.fail(failure);
            }
        }
        self.consumers.insert(id, Consumer { name, caller, out });
        self.report_use();
        Ok(id)
    }

    /// Removes a consumer with an error; its deliveries do not count as failed.
    pub(super) fn dismiss(&mut self, id: ConsumerId, failure: Error) {
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.fail(failure);
        }
        self.end(id, true);
    }

    /// Ends backoffs and leases whose time is over.
    pub(super) fn expire_leases(&mut self) {
        for id in self.delivery.tick(self.now_ms()) {
            let text = "a message was held for longer than the stream allows; \
                        settle messages sooner, or raise the limit";
            self.dismiss(id, Error::new(ErrorKind::LeaseTooLong, text));
        }
    }

    /// Removes a consumer. Messages that its connection has not taken are returned uncounted,
    /// whatever the reason of the end. Returns its stream, which ends when it is dropped.
    pub(super) fn end(&mut self, id: ConsumerId, clean: bool) -> Option<Box<Outlet>> {
        let mut stream = match self.consumers.remove(&id)?.out {
            Out::Stream { to, .. } => Some(to),
            Out::Calls { .. } => None,
        };
        if let Some(to) = &mut stream {
            self.delivery.take_back(id, &to.withdraw());
        }
        if clean {
            self.delivery.leave(id);
        } else {
            self.delivery.detach(id);
        }
        stream
    }

    /// Resumes consumers whose connections have taken responses.
    pub(super) fn resume(&mut self) {
        for (id, consumer) in &mut self.consumers {
            if let Out::Stream { to, .. } = &mut consumer.out {
                self.delivery.pause(*id, to.is_full());
            }
        }
    }

    /// Keeps the streams whose leases are extended: a consumer may read nothing while its handler
    /// works.
    pub(super) fn note_work(&mut self, extensions: &[Extension]) {
        if extensions.is_empty() {
            return;
        }
        for (id, consumer) in &mut self.consumers {
            if let Out::Stream { to, .. } = &mut consumer.out
                && to.is_still(Duration::ZERO)
                && !self.delivery.held_by(*id, extensions.to_vec()).is_empty()
            {
                to.note_activity();
            }
        }
    }

    /// Finds or attaches the consumer to which the calls with a name belong.
    pub(super) fn caller_of_pulls(
        &mut self,
        name: String,
        mut caller: Caller,
    ) -> Result<ConsumerId, Error> {
        self.confirm_caller(&mut caller)?;
        let is_it = |known: &Consumer| known.name == name && matches!(known.out, Out::Calls { .. });
        let Some((id, known)) = self.consumers.iter_mut().find(|(_, known)| is_it(known)) else {
            return self.attach(name, caller, Out::Calls { waiting: None, last: Instant::now() });
        };
        known.caller = caller;
        Ok(*id)
    }

    pub(super) fn pull(
        &mut self,
        name: String,
        caller: Caller,
        (max, lease): (u64, PullLease),
        waiting: Waiting,
    ) {
        let id = match self.caller_of_pulls(name, caller) {
            Ok(id) => id,
            Err(failure) => return drop(waiting.answer.send(Err(failure))),
        };
        self.delivery.set_one_per_lane(id, lease.one_per_key);
        let ms = lease.ms.unwrap_or(self.policy.ack_deadline_ms);
        self.delivery.set_lease(id, Lease::Deadline { ms });
        self.delivery.revoke_credit(id);
        self.delivery.credit(id, max);
        let waiting = Some(waiting);
        if let Some(consumer) = self.consumers.get_mut(&id) {
            let before =
                std::mem::replace(&mut consumer.out, Out::Calls { waiting, last: Instant::now() });
            if let Out::Calls { waiting: Some(w), .. } = before {
                // one call at a time: the previous one ends without messages
                let _ = w.answer.send(Ok((Vec::new(), None)));
            }
        }
    }

    pub(super) fn expire_consumers(&mut self) {
        let (now, deadline) = (Instant::now(), Duration::from_millis(self.policy.ack_deadline_ms));
        // a lease starts when its message is handed out
        let shortest = self.consumers.keys().filter_map(|id| self.delivery.lease_ms(*id)).min();
        let extend =
            shortest.is_some_and(|ms| self.extended.elapsed() > Duration::from_millis(ms) / 4);
        let mut gone = Vec::new();
        let mut untaken = Vec::new();
        for (id, consumer) in &mut self.consumers {
            if extend && let Some(ms) = self.delivery.lease_ms(*id) {
                untaken.extend(consumer.untaken().into_iter().map(|range| (range, ms)));
            }
            match &mut consumer.out {
                Out::Stream { to, .. } => {
                    self.delivery.pause(*id, to.is_full());
                    if to.is_abandoned() {
                        gone.push(*id);
                    } else if to.is_still(deadline) {
                        // its messages go to other consumers; a live client can open another stream
                        self.engine.metrics.rejected.with_label_values(&["READS_NOTHING"]).inc();
                        gone.push(*id);
                    }
                }
                Out::Calls { waiting, last } => {
                    self.delivery.pause(*id, false); // the budget may be free again
                    if waiting.as_ref().is_some_and(|w| w.until <= now || w.answer.is_closed())
                        && let Some(w) = waiting.take()
                    {
                        self.delivery.revoke_credit(*id);
                        let _ = w.answer.send(Ok((Vec::new(), None)));
                    }
                    if waiting.is_none()
                        && last.elapsed() > deadline
                        && self.delivery.leased_by(*id) == 0
                        && !self.probes.has_one_of(*id)
                    {
                        gone.push(*id);
                    }
                }
            }
        }
        if extend {
            self.extended = now;
            let now_ms = self.now_ms();
            untaken.into_iter().for_each(|(range, ms)| self.delivery.extend(range, ms, now_ms));
        }
        gone.into_iter().for_each(|id| drop(self.end(id, false)));
    }
}
