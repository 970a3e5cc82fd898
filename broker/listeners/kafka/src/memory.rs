//! The memory of requests. A request has its memory from before its body is read until its answer
//! is written. A client that holds memory for too long is disconnected once others wait for it.
//!
//! Answers use the spare half of a budget that all callers have in common. Beyond that, they count
//! as requests of their caller, so that one that reads nothing uses up only its own share.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;
use weir_engine::Broker;
use weir_engine::memory::budget::{Held, RequestMemory, STALLED_AFTER, Share};

/// A frame and its decoded arrays may each have this size without a reservation, in bytes, unless
/// several requests of the connection are in flight.
const UNRESERVED_BYTES_MAX: usize = 8 << 10;
/// Beginning of the name of an anonymous caller. Its address follows.
pub(crate) const ANONYMOUS_AT: &str = "anonymous@";
/// A request may grow by 1/16 even if its caller has no room for a further one.
const GROWTH_SHARE: usize = 16;
/// Interval of retrying to reserve memory.
pub(crate) const RETRY: Duration = Duration::from_millis(10);
/// Interval of checking whether others wait for memory.
const CHECK: Duration = Duration::from_secs(1);

/// The memory of one request.
pub(crate) struct Reservation {
    /// with the name of the caller; `None` before authentication, where frames are small
    memory: Option<(RequestMemory, Arc<str>)>,
    share: Option<Share>,
    permit: Option<OwnedSemaphorePermit>,
    is_pipelined: bool,
}

/// The memory of an answer.
#[expect(dead_code, reason = "it is held until it is dropped")]
pub(crate) enum Charge {
    Common(Held),
    Own(Reservation),
}

fn of(broker: &Broker) -> &RequestMemory {
    &broker.budget().requests.streams
}

impl Reservation {
    /// Creates an empty reservation. A caller without a session takes nothing from the budget.
    pub(crate) fn new(broker: &Broker, caller: Option<Arc<str>>, is_pipelined: bool) -> Self {
        let memory = caller.map(|caller| (of(broker).clone(), caller));
        Self { memory, share: None, permit: None, is_pipelined }
    }

    /// Returns true if it has any memory of the budget.
    pub(crate) fn is_held(&self) -> bool {
        self.permit.is_some()
    }

    /// Reserves further memory if it is free now, and within the share of the caller.
    pub(crate) fn try_add(&mut self, bytes: usize) -> bool {
        let is_small = bytes <= UNRESERVED_BYTES_MAX;
        let held = self.permit.as_ref().map_or(0, |permit| permit.num_permits() * 1024);
        let Some((memory, caller)) = &self.memory else { return true };
        if is_small && (!self.is_pipelined || held > 0) {
            return true;
        }
        let share = self.share.get_or_insert_with(|| Share::new(memory.clone(), caller.clone()));
        if bytes > held / GROWTH_SHARE && !share.has_room(held + bytes) {
            if caller.starts_with(ANONYMOUS_AT) {
                memory.want(); // honest clients may have the address of one that is slow
            }
            return false;
        }
        let Some(more) = memory.try_take(bytes) else { return false };
        match &mut self.permit {
            Some(permit) => permit.merge(more),
            empty => *empty = Some(more),
        }
        share.set(held + bytes);
        true
    }

    /// As [`Self::try_add`], but waits. The connection is not read meanwhile.
    pub(crate) async fn add(&mut self, bytes: usize) {
        while !self.try_add(bytes) {
            sleep(RETRY).await;
        }
    }
}

/// Completes once a client had its time to send or to read, and other requests wait for memory.
pub(crate) async fn overdue(broker: &Broker) {
    sleep(STALLED_AFTER).await;
    while !of(broker).is_wanted() {
        sleep(CHECK).await;
    }
}
