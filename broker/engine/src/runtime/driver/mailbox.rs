//! Each shard's queue of events, and the choice of the thread that runs its next turn.

use super::core_loop::CoreLoop;
use super::pause::SharedGate;
use super::requests::Event;
use crate::runtime::exit::{EndOnPanic, fail_stop};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, TryLockError};
use std::thread::Thread;
use std::time::Instant;
use weir_core::archive::points::{Answer, CallId, Request};
use weir_core::ids::{BrokerId, METADATA_GROUP, Ticket};
use weir_core::node::incarnation::Startup;
use weir_core::replica::Replica;
use weir_core::shards::{FIRST_SHARD, Handoff, Shards};

/// With more pending events than this, the core's own thread handles them.
pub(super) const INLINE_EVENTS_MAX: usize = 4;
/// Limit of events handled in one turn.
const TURN_EVENTS_MAX: usize = 4_096;

#[derive(Default)]
pub(super) struct Inbox {
    pub(super) events: VecDeque<Event>,
    pub(super) ended: bool,
}

/// One shard. The alignment keeps the locks of two shards out of one cache line.
#[derive(Default)]
#[repr(align(128))]
pub(super) struct Mailbox {
    inbox: parking_lot::Mutex<Inbox>,
    /// `None` before the core starts and after it has ended; poisoned if it has panicked
    pub(super) core: Mutex<Option<CoreLoop>>,
    pub(super) thread: OnceLock<Thread>,
    /// see [`weir_core::node::Node::stalled_for_ms`]
    stalled_ms: AtomicU64,
}

impl Mailbox {
    pub(super) fn inbox(&self) -> parking_lot::MutexGuard<'_, Inbox> {
        self.inbox.lock()
    }

    /// Adds events. Returns the number of pending events, or 0 if the core has ended.
    fn enqueue(&self, events: impl IntoIterator<Item = Event>) -> usize {
        let mut inbox = self.inbox();
        if inbox.ended {
            return 0;
        }
        inbox.events.extend(events);
        inbox.events.len()
    }

    /// Adds events for the shard's own thread.
    pub(super) fn send_and_wake(&self, events: impl IntoIterator<Item = Event>) {
        if self.enqueue(events) > 0 {
            self.wake();
        }
    }

    /// Keeps the shard from handling any further event before it has passed the gate.
    fn hold(&self) {
        let mut inbox = self.inbox();
        if !inbox.ended {
            inbox.events.push_front(Event::Pause);
        }
    }

    /// Wakes the shard's thread for events that arrived while the shard was running here.
    fn wake_if_pending(&self) {
        if !self.inbox().events.is_empty() {
            self.wake();
        }
    }

    fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }
}

/// Sends requests to the shards of the core, and runs an idle shard on the calling thread.
#[derive(Clone)]
pub struct Driver(Arc<Shared>);

struct Shared {
    mailboxes: Box<[Mailbox]>,
    gate: SharedGate,
}

impl Driver {
    /// Creates the driver of a core that has not started yet.
    pub fn new(shards: Shards) -> Self {
        let mailboxes = (0..shards.count()).map(|_| Mailbox::default()).collect();
        Self(Arc::new(Shared { mailboxes, gate: SharedGate::new(shards.count()) }))
    }

    /// The division of the groups among the shards.
    pub fn shards(&self) -> Shards {
        Shards::new(self.0.mailboxes.len())
    }

    pub(super) fn mailbox(&self, shard: usize) -> &Mailbox {
        &self.0.mailboxes[shard]
    }

    /// Passes a controller's request to the gate. A release is answered with its pause's report.
    pub async fn ask_gate(
        &self,
        controller: BrokerId,
        call: CallId,
        request: Request,
    ) -> Option<Answer> {
        let Shared { mailboxes, gate } = &*self.0;
        let hold_all = || mailboxes.iter().for_each(Mailbox::hold);
        let answer = gate.receive(controller, call, request, hold_all);
        if request != Request::RollCall {
            mailboxes.iter().for_each(Mailbox::wake);
        }

        match request {
            Request::Release(_) => gate.report(call).await.map(Answer::Report),
            Request::RollCall | Request::Pause { .. } => answer,
        }
    }

    /// Replaces the gate by one that expires after this time.
    #[cfg(test)]
    pub(super) fn set_pause_ms(&self, pause_ms: u64) {
        self.0.gate.set_pause_ms(self.shards().count(), pause_ms);
    }

    /// Sends events. A core that has stopped drops them together with the senders of their answers.
    pub(super) fn send(&self, shard: usize, events: impl IntoIterator<Item = Event>) {
        let mailbox = self.mailbox(shard);
        match mailbox.enqueue(events) {
            0 => return,
            1..=INLINE_EVENTS_MAX => {}
            _ => return mailbox.wake(),
        }
        match mailbox.core.try_lock() {
            Ok(mut core) => {
                if let Some(core) = core.as_mut() {
                    core.turn(self);
                }
            }
            // the holder of the lock handles this event, or wakes the thread
            Err(TryLockError::WouldBlock) => return,
            Err(TryLockError::Poisoned(_)) => fail_stop("the core panicked"),
        }
        mailbox.wake_if_pending();
    }

    /// Sends several shards their events. The calling thread runs only the last of these shards, so
    /// that they work in parallel.
    pub(super) fn send_parts<E: IntoIterator<Item = Event>>(
        &self,
        parts: impl Iterator<Item = (usize, E)>,
    ) {
        let mut parts = parts.peekable();
        while let Some((shard, events)) = parts.next() {
            if parts.peek().is_some() {
                self.mailbox(shard).send_and_wake(events);
            } else {
                self.send(shard, events);
            }
        }
    }

    /// Leaves the receivers to their own threads, so that no thread holds the locks of two shards.
    fn hand_off(&self, handoffs: &mut Vec<(usize, Handoff)>) {
        for (shard, handoff) in handoffs.drain(..) {
            self.mailbox(shard).send_and_wake([Event::Handoff(Box::new(handoff))]);
        }
    }

    pub(super) fn send_to_all(&self, event: impl Fn() -> Event) {
        self.send_parts((0..self.shards().count()).map(|shard| (shard, [event()])));
    }

    /// Adds an event at once, but lets the other runnable tasks add theirs before the turn. If the
    /// caller is cancelled, the event waits for the next turn, which a tick starts at the latest.
    pub(super) fn send_with_others(&self, shard: usize, event: Event) -> impl Future<Output = ()> {
        self.mailbox(shard).enqueue([event]);
        async move {
            tokio::task::yield_now().await;
            self.send(shard, []);
        }
    }
}

impl CoreLoop {
    /// Handles all pending events in one round, advances time, and executes the effects.
    pub(super) fn turn(&mut self, driver: &Driver) {
        let mailbox = driver.mailbox(self.node.shard());
        let is_first = self.node.shard() == FIRST_SHARD;
        if self.stop.is_some() {
            return mailbox.wake();
        }
        let _end = EndOnPanic("the core");
        if self.held_since.is_some() && !self.try_pass_gate(driver) {
            return;
        }

        let begun = Instant::now();
        let now = self.view.now();
        self.node.set_now(now);
        for _ in 0..TURN_EVENTS_MAX {
            let Some(event) = mailbox.inbox().events.pop_front() else { break };
            self.last_ticket += 1;
            self.handle(event, Ticket(self.last_ticket));
            if self.stop.is_some() || self.held_since.is_some() {
                mailbox.wake(); // its thread ends the shard, or makes the note
                break;
            }
        }
        // after the events: if the previous turn was long, peers that sent messages meanwhile were
        // not silent
        self.node.tick(now);
        if is_first {
            // before a peer or another shard learns of it: see `peers/link.rs`
            let takes_part = self.node.startup() == Startup::TakingPart;
            let incarnation = if takes_part { self.node.incarnation().0 } else { 0 };
            self.view.incarnation.store(incarnation, Ordering::Release);

            let doubts = self.node.group(METADATA_GROUP).is_some_and(Replica::doubts_leader);
            self.view.doubts_controller.store(doubts, Ordering::Release);
        }

        // a round that was written inline has effects of its own
        while self.execute_effects(|handoffs| driver.hand_off(handoffs)) {}
        self.event_log.flush_if_due(now.mono_ms);

        mailbox.stalled_ms.store(self.node.stalled_for_ms(), Ordering::Relaxed);
        if is_first {
            let stalls =
                driver.0.mailboxes.iter().map(|shard| shard.stalled_ms.load(Ordering::Relaxed));
            self.view.stalled_ms.store(stalls.max().unwrap_or(0), Ordering::Relaxed);
            self.view.clock_correction_ms.store(self.node.clock_correction_ms(), Ordering::Relaxed);
        }
        self.busy_seconds.inc_by(begun.elapsed().as_secs_f64());
    }

    /// Returns true if a held shard may take turns again.
    fn try_pass_gate(&mut self, driver: &Driver) -> bool {
        let is_admitted = driver.0.gate.try_pass(&mut self.node);
        if let Some(since) = self.held_since.take_if(|_| is_admitted) {
            self.metrics.archive.pause_seconds.observe(since.elapsed());
        }
        is_admitted
    }
}
