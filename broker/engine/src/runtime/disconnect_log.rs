//! Logs why connections ended. Orderly ends, which include probes, appear only at the debug level.

use crate::memory::budget::Connection;
use crate::runtime::disconnect::Disconnect;
use crate::runtime::log_limiter::LogLimiter;

/// Logs why a connection ends. Only the first call for a connection has an effect.
pub fn log_disconnect(connection: &Connection, limiter: &LogLimiter) {
    if !connection.disconnect.mark_logged() {
        return;
    }
    let Some(Disconnect { is_fault, kind, text }) = connection.disconnect.take() else {
        return log_at_debug(connection, "no error");
    };
    if !limiter.admit_burst("connection closed", Some(kind), &connection.log_subject()) {
        return log_at_debug(connection, &text);
    }

    let _span = connection.span().entered();
    if is_fault {
        tracing::warn!("connection closed: {text}");
    } else {
        tracing::info!("connection closed: {text}");
    }
}

fn log_at_debug(connection: &Connection, text: &str) {
    if tracing::enabled!(tracing::Level::DEBUG) {
        let _span = connection.span().entered();
        tracing::debug!("connection closed: {text}");
    }
}
