//! Logs why connections ended. Orderly ends, which include probes, appear only at the debug level.

use parking_lot::Mutex;
use std::collections::HashMap;
use weir_engine::memory::budget::Connection;
use weir_engine::runtime::disconnect::Disconnect;
use weir_engine::runtime::log_limiter::LogLimiter;

/// Limit of the clients that are named per minute for one kind of cause.
const CLIENTS_MAX: usize = 32;

/// Each kind of cause has its own limiter, so that a frequent cause cannot hide a rare one.
#[derive(Default)]
pub(crate) struct DisconnectLog(Mutex<HashMap<&'static str, LogLimiter>>);

impl DisconnectLog {
    pub(crate) fn closed(&self, connection: &Connection) {
        let Some(Disconnect { is_fault, kind, text }) = connection.disconnect.take() else {
            return log_at_debug(connection, "no error");
        };
        let Some(left_out) = self.admit(kind, connection) else {
            return log_at_debug(connection, &text);
        };

        let _span = connection.span().entered();
        if is_fault {
            tracing::warn!(left_out, "connection closed: {text}");
        } else {
            tracing::info!(left_out, "connection closed: {text}");
        }
    }

    fn admit(&self, kind: &'static str, connection: &Connection) -> Option<u64> {
        let origin = &connection.origin;
        let client = format!("{:?}", (&origin.listener, origin.peer, connection.principal_name()));

        let mut limiters = self.0.lock();
        limiters.entry(kind).or_insert_with(|| LogLimiter::new(CLIENTS_MAX)).admit(kind, &client)
    }
}

fn log_at_debug(connection: &Connection, text: &str) {
    if tracing::enabled!(tracing::Level::DEBUG) {
        let _span = connection.span().entered();
        tracing::debug!("connection closed: {text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_security::Origin;

    #[test]
    fn many_clients_with_one_cause_neither_flood_the_log_nor_hide_another_cause() {
        let log = DisconnectLog::default();
        let is_logged = |kind, host: u8| {
            let origin = Origin { peer: Some([10, 0, 0, host].into()), ..Origin::default() };
            log.admit(kind, &Connection::of(origin)).is_some()
        };

        assert_eq!((0..200).filter(|host| is_logged("frequent", *host)).count(), CLIENTS_MAX);
        assert!(is_logged("rare", 1));
        assert!(!is_logged("rare", 1));
    }
}
