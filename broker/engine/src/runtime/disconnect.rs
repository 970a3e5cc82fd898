//! Why a connection ends. The code that ends it records the cause, and `disconnect_log` writes one
//! line for the connection. A connection without a cause ended in good order.

use crate::error::{Error, ErrorKind};
use parking_lot::Mutex;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};

/// Limit of the text of a cause, which may quote the client, in characters.
const TEXT_CHARS_MAX: usize = 512;
/// Replaces the error for the client, which hides the cause and lists the mechanisms instead.
const LOGIN_REFUSED: &str = "login refused: the password or other credential is wrong, missing \
                             or not accepted; the audit log has the cause";

/// The cause of the end of a connection.
#[derive(Debug)]
pub struct Disconnect {
    /// Whether something went wrong, so that the line is a warning.
    pub is_fault: bool,
    /// Causes of one kind share a rate limit in the log.
    pub kind: &'static str,
    /// The cause in words. It must contain no credential and no message content.
    pub text: String,
}

/// Keeps the first cause, because later ones follow from it. Only a fault replaces a notice.
#[derive(Debug, Default)]
pub struct DisconnectCause {
    cause: Mutex<Option<Disconnect>>,
    is_logged: AtomicBool,
}

impl DisconnectCause {
    /// Records a cause that is part of normal operation, such as an idle timeout.
    pub fn notice(&self, text: &'static str) {
        self.record(false, text, text);
    }

    /// Records that something went wrong.
    pub fn fault(&self, text: &'static str) {
        self.record(true, text, text);
    }

    /// Records a fault whose text varies.
    pub fn fault_of_kind(&self, kind: &'static str, text: impl Display) {
        self.record(true, kind, &text.to_string());
    }

    /// Records the error with which the broker ends the connection.
    pub fn error(&self, error: &Error) {
        self.record(error.kind != ErrorKind::Stopping, error.kind.reason(), &error.message);
    }

    /// Records the error of a protocol library, unless it only passes on an error of the socket.
    pub fn protocol_error(&self, error: &(dyn std::error::Error + 'static)) {
        let chain = || std::iter::successors(Some(error), |&error| error.source());
        if !chain().any(|error| error.is::<std::io::Error>()) {
            let texts = Vec::from_iter(chain().map(ToString::to_string));
            self.record(true, "protocol error", &texts.join(": "));
        }
    }

    /// Returns true if a fault is recorded, so that the cause can no longer change.
    pub fn is_fault(&self) -> bool {
        self.cause.lock().as_ref().is_some_and(|cause| cause.is_fault)
    }

    /// Returns true for the first caller, which logs the cause.
    pub fn mark_logged(&self) -> bool {
        !self.is_logged.swap(true, Ordering::Relaxed)
    }

    /// Removes and returns the cause.
    pub fn take(&self) -> Option<Disconnect> {
        self.cause.lock().take()
    }

    fn record(&self, is_fault: bool, kind: &'static str, text: &str) {
        let text = if kind == ErrorKind::Unauthenticated.reason() { LOGIN_REFUSED } else { text };

        let mut cause = self.cause.lock();
        if cause.as_ref().is_none_or(|first| is_fault && !first.is_fault) {
            let printable = text.chars().map(|c| if c.is_control() { ' ' } else { c });
            let text = printable.take(TEXT_CHARS_MAX).collect();
            *cause = Some(Disconnect { is_fault, kind, text });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_fault_is_the_cause_also_while_the_broker_stops() {
        let cause = DisconnectCause::default();
        cause.error(&Error::stopping());
        cause.protocol_error(&std::io::Error::other("reset"));
        cause.fault("first");
        cause.fault("second");
        cause.notice("third");

        assert_eq!(cause.take().unwrap().text, "first");
    }

    #[test]
    fn a_text_of_a_client_is_one_short_line() {
        let cause = DisconnectCause::default();
        cause.fault_of_kind("kind", "é\n".repeat(TEXT_CHARS_MAX));

        assert_eq!(cause.take().unwrap().text, "é ".repeat(TEXT_CHARS_MAX / 2));
    }

    #[test]
    fn a_refused_login_does_not_read_like_a_wrong_mechanism() {
        let cause = DisconnectCause::default();
        cause.error(&Error::new(ErrorKind::Unauthenticated, "listener amqp accepts plain"));

        assert_eq!(cause.take().unwrap().text, LOGIN_REFUSED);
    }
}
