//! The memory of requests. A request has its memory from before its body is read until its answer
//! is written. A client that holds memory for too long is disconnected once others wait for it.

use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;
use weir_engine::Broker;
use weir_engine::budget::{RequestMemory, STALLED_AFTER, Share};
use weir_security::{PrincipalKind, Session};

/// A frame and its decoded arrays may each have this size without a reservation, in bytes, unless
/// several requests of the connection are in flight.
const UNRESERVED_BYTES_MAX: usize = 8 << 10;
/// Interval of retrying to reserve memory.
const RETRY: Duration = Duration::from_millis(10);
/// Interval of checking whether others wait for memory.
const CHECK: Duration = Duration::from_secs(1);

/// The memory of one request.
pub(crate) struct Reservation {
    /// `None` before authentication, where small frames bound the memory
    memory: Option<RequestMemory>,
    /// `None` for anonymous callers, which cannot be distinguished
    share: Option<Share>,
    permit: Option<OwnedSemaphorePermit>,
    is_pipelined: bool,
}

fn of(broker: &Broker) -> &RequestMemory {
    &broker.budget().requests.streams
}

impl Reservation {
    /// Creates an empty reservation. A caller without a session takes nothing from the budget.
    pub(crate) fn new(broker: &Broker, session: Option<&Session>, is_pipelined: bool) -> Self {
        let principal =
            session.map(|s| &s.principal).filter(|p| p.kind != PrincipalKind::Anonymous);
        let share = principal.map(|p| Share::new(of(broker).clone(), p.name.clone()));
        Self { memory: session.map(|_| of(broker).clone()), share, permit: None, is_pipelined }
    }

    /// Returns true if it has any memory of the budget.
    pub(crate) fn is_held(&self) -> bool {
        self.permit.is_some()
    }

    /// Reserves further memory if it is free now, and within the share of the principal.
    pub(crate) fn try_add(&mut self, bytes: usize) -> bool {
        let is_small = bytes <= UNRESERVED_BYTES_MAX;
        let held = self.permit.as_ref().map_or(0, |permit| permit.num_permits() * 1024);
        let Some(memory) = &self.memory else { return true };
        if is_small && (!self.is_pipelined || held > 0) {
            return true;
        }
        let has_room = self.share.as_ref().is_none_or(|share| share.has_room(held + bytes));
        let Some(more) = has_room.then(|| memory.try_take(bytes)).flatten() else { return false };
        match &mut self.permit {
            Some(permit) => permit.merge(more),
            empty => *empty = Some(more),
        }
        self.share.iter_mut().for_each(|share| share.set(held + bytes));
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
