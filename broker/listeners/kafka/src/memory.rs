//! The memory of requests. A request has its memory from before its body is read until its response
//! is written. A client that holds memory for too long is disconnected once others wait for it.
//!
//! Responses use the spare half of a pool that all callers have in common. Beyond that, they count
//! as requests of their caller, so that one that reads nothing uses up only its own share.

use weir_engine::Broker;
use weir_engine::memory::budget::{Held, STALLED_AFTER};
use weir_engine::memory::{CallerKey, Reservation};

/// A frame and its decoded arrays may each have this size without a reservation, in bytes, unless
/// several requests of the connection are in flight.
const UNRESERVED_BYTES_MAX: usize = 8 << 10;
/// A request may grow by 1/16 even if its caller has used its share.
const GROWTH_SHARE: usize = 16;

/// The memory of one request.
pub(crate) struct RequestMemory {
    /// `None` before authentication, where frames are small
    reservation: Option<Reservation>,
}

/// The memory of a response.
#[expect(dead_code, reason = "it is held until it is dropped")]
pub(crate) enum Charge {
    Common(Held),
    Own(Reservation),
}

impl RequestMemory {
    /// Waits for the memory of a frame; the connection is not read meanwhile. A caller without a
    /// session reserves nothing.
    pub(crate) async fn of_frame(
        broker: &Broker,
        caller: Option<CallerKey>,
        bytes: usize,
        is_pipelined: bool,
    ) -> Self {
        let mut reservation = caller.map(|key| broker.budget().client_streams.empty(Some(key)));
        if let Some(empty) = reservation.take_if(|_| is_pipelined || bytes > UNRESERVED_BYTES_MAX) {
            reservation = Some(empty.grown_to(bytes).await);
        }
        Self { reservation }
    }

    /// Returns true if it has reserved anything.
    pub(crate) fn is_held(&self) -> bool {
        self.reservation.as_ref().is_some_and(|reservation| reservation.amount() > 0)
    }

    /// Reserves further memory if it is free now, and within the share of the caller.
    pub(crate) fn try_add(&mut self, bytes: usize) -> bool {
        let Some(reservation) = &mut self.reservation else { return true };
        let held = reservation.amount();
        if bytes <= UNRESERVED_BYTES_MAX {
            true
        } else if bytes <= held / GROWTH_SHARE {
            reservation.try_exceed_to(held + bytes).is_ok()
        } else {
            reservation.try_grow_to(held + bytes).is_ok()
        }
    }
}

/// Completes once a client had its time to send or to read, and other requests wait for memory.
pub(crate) async fn overdue(broker: &Broker) {
    broker.budget().client_streams.overdue(STALLED_AFTER).await;
}
