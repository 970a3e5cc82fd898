//! Reply codes, and the table from the engine's errors to them.

use crate::codec::{Malformed, Method};
use weir_engine::error::{Class, Error, ErrorKind};
use weir_queues::ConnectionError;

macro_rules! codes {
    ($($number:literal $name:ident $text:literal,)*) => {
        /// A reply code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Code {
            $($name = $number,)*
        }

        impl Code {
            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

codes! {
    312 NoRoute "NO_ROUTE",
    320 ConnectionForced "CONNECTION_FORCED",
    403 AccessRefused "ACCESS_REFUSED",
    404 NotFound "NOT_FOUND",
    405 ResourceLocked "RESOURCE_LOCKED",
    406 PreconditionFailed "PRECONDITION_FAILED",
    501 FrameError "FRAME_ERROR",
    503 CommandInvalid "COMMAND_INVALID",
    504 ChannelError "CHANNEL_ERROR",
    505 UnexpectedFrame "UNEXPECTED_FRAME",
    506 ResourceError "RESOURCE_ERROR",
    530 NotAllowed "NOT_ALLOWED",
    540 NotImplemented "NOT_IMPLEMENTED",
    541 InternalError "INTERNAL_ERROR",
}

impl Code {
    /// Errors that may pass close the connection, because only then do clients try again.
    fn of(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Stopping => Self::ConnectionForced,
            ErrorKind::Locked => Self::ResourceLocked,
            ErrorKind::Exclusive | ErrorKind::NotDeclarable => Self::AccessRefused,
            ErrorKind::FeatureNotEnabled => Self::NotImplemented,
            _ => match kind.class() {
                Class::NotFound => Self::NotFound,
                Class::Denied | Class::Unauthenticated => Self::AccessRefused,
                Class::Invalid | Class::Precondition | Class::OutOfRange => {
                    Self::PreconditionFailed
                }
                Class::Exhausted => Self::ResourceError,
                Class::Unavailable | Class::Internal => Self::InternalError,
            },
        }
    }

    /// Returns true if a method that fails with it closes only its channel.
    pub(crate) fn spares_connection(self) -> bool {
        (400..500).contains(&(self as u16))
    }

    pub(crate) fn because(self, text: impl Into<String>) -> Exception {
        Exception { code: self, text: text.into(), method: (0, 0), reason: "AMQP_METHOD" }
    }
}

/// The reason for which the broker closes a channel or a connection.
#[derive(Clone, Debug)]
pub(crate) struct Exception {
    pub(crate) code: Code,
    pub(crate) text: String,
    /// The class and the number of the method that has failed; zeros for none.
    pub(crate) method: (u16, u16),
    /// The label under which the refusal is counted.
    pub(crate) reason: &'static str,
}

pub(crate) type Result<T = (), E = Exception> = std::result::Result<T, E>;

impl Exception {
    pub(crate) fn of(self, method: &Method<'_>) -> Self {
        Self { method: method.id(), ..self }
    }

    pub(crate) fn reply_text(&self) -> String {
        format!("{} - {}", self.code.name(), self.text)
    }
}

/// Fails with [`Code::PreconditionFailed`].
pub(crate) fn refuse<T>(text: impl Into<String>) -> Result<T> {
    Err(Code::PreconditionFailed.because(text))
}

/// The reason why a connection is no longer read.
pub(crate) type End = weir_queues::End<Exception>;

impl From<Exception> for End {
    fn from(why: Exception) -> Self {
        Self::Refused(why)
    }
}

impl From<Malformed> for End {
    fn from(why: Malformed) -> Self {
        Self::Refused(why.into())
    }
}

impl ConnectionError for Exception {
    fn reason(&self) -> &'static str {
        self.reason
    }

    fn log_line(&self) -> String {
        self.reply_text()
    }

    fn of_lost_queue(error: Error) -> Self {
        Self { code: Code::ResourceError, ..error.into() }
    }
}

impl From<Error> for Exception {
    fn from(error: Error) -> Self {
        Self { reason: error.kind.reason(), ..Code::of(error.kind).because(error.message) }
    }
}

impl From<Malformed> for Exception {
    fn from(why: Malformed) -> Self {
        Self { reason: "AMQP_FRAME", ..Code::FrameError.because(why.to_string()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_stay_as_clients_know_them() {
        let rows = include_str!("../../error-codes.txt").lines().map(str::split_whitespace);
        for kind in ErrorKind::ALL {
            let row = rows.clone().find(|row| row.clone().any(|name| name == format!("{kind:?}")));
            let known = row.and_then(|mut row| row.nth(4)?.parse().ok());
            assert_eq!(Some(Code::of(*kind) as u16), known, "{kind:?}");
        }
    }
}
