//! What the connections of queue protocols share beside their buffers: their deadlines, and the
//! record of a refusal.

use std::fmt::Display;
use std::time::Duration;
use weir_engine::Broker;
use weir_engine::memory::budget::Connection;

/// Time within which a connection must be open.
pub const OPEN_WITHIN: Duration = Duration::from_secs(10);
/// Time for a client to read the last frames, which a reset could overtake.
pub const LINGER: Duration = Duration::from_secs(2);
/// Time after which a silent connection is closed, unless it is open. An open one counts as a call.
pub const IDLE_MAX: Duration = Duration::from_secs(60);

/// Counts a refusal under `reason`, and logs it unless there are many.
pub fn record_refusal(broker: &Broker, on: &Connection, reason: &'static str, what: impl Display) {
    broker.metrics().rejected.with_label_values(&[reason]).inc();
    if let Some(left_out) = broker.metrics().log_limiter.admit(on.origin.protocol, reason) {
        let address = on.origin.peer.map(tracing::field::display);
        tracing::warn!(address, left_out, "{}", what.to_string().escape_debug());
    }
}
