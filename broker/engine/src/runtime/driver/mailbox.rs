//! The queue of events, and the choice of the thread that runs the next turn of the core.

use super::core_loop::CoreLoop;
use super::requests::Event;
use crate::runtime::exit::{EndOnPanic, fail_stop};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock, TryLockError};
use std::thread::Thread;
use std::time::Instant;
use weir_core::ids::Ticket;
use weir_core::node::incarnation::Startup;

/// With more pending events than this, the core's own thread handles them.
pub(super) const INLINE_EVENTS_MAX: usize = 4;
/// Limit of events handled in one turn.
const TURN_EVENTS_MAX: usize = 4_096;

#[derive(Default)]
pub(super) struct Inbox {
    pub(super) events: VecDeque<Event>,
    pub(super) ended: bool,
}

#[derive(Default)]
pub(super) struct Mailbox {
    pub(super) inbox: parking_lot::Mutex<Inbox>,
    /// `None` before the core starts and after it has ended; poisoned if it has panicked
    pub(super) core: Mutex<Option<CoreLoop>>,
    pub(super) thread: OnceLock<Thread>,
}

/// Sends requests to the core, and runs it on the calling thread if it is idle.
#[derive(Clone, Default)]
pub struct Driver(pub(super) Arc<Mailbox>);

impl Driver {
    pub(super) fn inbox(&self) -> parking_lot::MutexGuard<'_, Inbox> {
        self.0.inbox.lock()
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

    /// Adds an event for the core's own thread.
    pub(super) fn send_and_wake(&self, event: Event) {
        if self.enqueue([event]) > 0 {
            self.wake();
        }
    }

    /// Sends events. A core that has stopped drops them together with the senders of their answers.
    pub(super) fn send(&self, events: impl IntoIterator<Item = Event>) {
        match self.enqueue(events) {
            0 => return,
            1..=INLINE_EVENTS_MAX => {}
            _ => return self.wake(),
        }
        match self.0.core.try_lock() {
            Ok(mut core) => {
                if let Some(core) = core.as_mut() {
                    core.turn(self);
                }
            }
            // the holder of the lock handles this event, or wakes the thread
            Err(TryLockError::WouldBlock) => return,
            Err(TryLockError::Poisoned(_)) => fail_stop("the core panicked"),
        }
        self.wake_if_pending();
    }

    /// Adds an event at once, but lets the other runnable tasks add theirs before the turn. If the
    /// caller is cancelled, the event waits for the next turn, which a tick starts at the latest.
    pub(super) fn send_with_others(&self, event: Event) -> impl Future<Output = ()> {
        self.enqueue([event]);
        async {
            tokio::task::yield_now().await;
            self.send([]);
        }
    }

    /// Wakes the core's thread for events that arrived while the core was running here.
    fn wake_if_pending(&self) {
        if !self.inbox().events.is_empty() {
            self.wake();
        }
    }

    fn wake(&self) {
        if let Some(thread) = self.0.thread.get() {
            thread.unpark();
        }
    }
}

impl CoreLoop {
    /// Handles all pending events in one round, advances time, and executes the effects.
    pub(super) fn turn(&mut self, driver: &Driver) {
        if self.stop.is_some() {
            return driver.wake();
        }
        let _end = EndOnPanic("the core");
        let begun = Instant::now();
        let now = self.view.now();
        self.node.set_now(now);
        for _ in 0..TURN_EVENTS_MAX {
            let Some(event) = driver.inbox().events.pop_front() else { break };
            self.last_ticket += 1;
            self.handle(event, Ticket(self.last_ticket));
            if self.stop.is_some() {
                driver.wake();
                break;
            }
        }
        // after the events: if the previous turn was long, peers that sent messages meanwhile were
        // not silent
        self.node.tick(now);
        // before a peer learns of it: see `peers::Link`
        let takes_part = self.node.startup() == Startup::TakingPart;
        let incarnation = if takes_part { self.node.incarnation().0 } else { 0 };
        self.view.incarnation.store(incarnation, Ordering::Release);
        // a round that was written inline has effects of its own
        while self.execute_effects() {}
        self.event_log.flush_if_due(now.mono_ms);
        self.view.stalled_ms.store(self.node.stalled_for_ms(), Ordering::Relaxed);
        self.view.clock_correction_ms.store(self.node.clock_correction_ms(), Ordering::Relaxed);
        self.busy_seconds.inc_by(begun.elapsed().as_secs_f64());
    }
}
