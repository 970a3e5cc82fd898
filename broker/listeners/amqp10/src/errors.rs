//! Conditions, and the table from the engine's errors to them.

use crate::codec::{Encode, Malformed, Map, Symbol, write};
use weir_engine::error::{Class, Error, ErrorKind};
use weir_queues::ConnectionError;

pub(crate) const DECODE_ERROR: &str = "amqp:decode-error";
pub(crate) const FORCED: &str = "amqp:connection:forced";
pub(crate) const ILLEGAL_STATE: &str = "amqp:illegal-state";
pub(crate) const INVALID_FIELD: &str = "amqp:invalid-field";
pub(crate) const LIMIT_EXCEEDED: &str = "amqp:resource-limit-exceeded";
pub(crate) const LOCKED: &str = "amqp:resource-locked";
pub(crate) const NOT_FOUND: &str = "amqp:not-found";
pub(crate) const NOT_IMPLEMENTED: &str = "amqp:not-implemented";
pub(crate) const UNAUTHORIZED: &str = "amqp:unauthorized-access";
/// Longest description, in bytes. It fits into the smallest frame.
const TEXT_BYTES_MAX: usize = 300;

/// The reason for which the broker refuses a message, or ends a link or a connection.
#[derive(Clone, Debug)]
pub struct Fault {
    pub(crate) condition: &'static str,
    pub(crate) text: String,
    /// The label under which it is counted.
    pub(crate) reason: &'static str,
    /// The field that [`INVALID_FIELD`] means, if a client must know it.
    pub(crate) field: Option<&'static str>,
}

pub(crate) type Result<T = (), E = Fault> = std::result::Result<T, E>;

impl Fault {
    pub(crate) fn new(condition: &'static str, text: impl Into<String>) -> Self {
        Self { condition, text: text.into(), reason: "AMQP_METHOD", field: None }
    }
}

/// The reason why a connection is no longer read.
pub(crate) type End = weir_queues::End<Fault>;

impl From<Fault> for End {
    fn from(why: Fault) -> Self {
        Self::Refused(why)
    }
}

impl From<Malformed> for End {
    fn from(why: Malformed) -> Self {
        Self::Refused(why.into())
    }
}

impl ConnectionError for Fault {
    fn reason(&self) -> &'static str {
        self.reason
    }

    fn log_line(&self) -> String {
        format!("{}: {}", self.condition, self.text)
    }

    fn of_lost_queue(error: Error) -> Self {
        Self { condition: LIMIT_EXCEEDED, ..error.into() }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        let condition = match (error.kind, error.kind.class()) {
            (ErrorKind::Stopping, _) => FORCED,
            (ErrorKind::Locked | ErrorKind::Exclusive, _) => LOCKED,
            (ErrorKind::TooLarge, _) => "amqp:link:message-size-exceeded",
            (ErrorKind::FeatureNotEnabled, _) => NOT_IMPLEMENTED,
            (ErrorKind::NotDeclarable, _) | (_, Class::Denied | Class::Unauthenticated) => {
                UNAUTHORIZED
            }
            (ErrorKind::BacklogFull, _) | (_, Class::Exhausted) => LIMIT_EXCEEDED,
            (_, Class::NotFound) => NOT_FOUND,
            (_, Class::Invalid | Class::OutOfRange) => INVALID_FIELD,
            (_, Class::Precondition) => "amqp:precondition-failed",
            (_, Class::Unavailable | Class::Internal) => "amqp:internal-error",
        };
        Self { reason: error.kind.reason(), ..Self::new(condition, error.message) }
    }
}

impl From<Malformed> for Fault {
    fn from(why: Malformed) -> Self {
        Self { reason: "AMQP_FRAME", ..Self::new(DECODE_ERROR, why.0) }
    }
}

impl Encode for Fault {
    fn encode(&self, out: &mut Vec<u8>) {
        let text = &self.text[..self.text.floor_char_boundary(TEXT_BYTES_MAX)];
        let field = self.field.map(Symbol);
        let info: [(&str, &dyn Encode); 1] = [("invalid-field", &field)];

        let error = write::Error {
            condition: Some(Symbol(self.condition)),
            description: Some(text),
            info: field.map(|_| Map(&info)),
        };
        error.encode(out);
    }
}

/// Returns a field that a peer must set.
pub(crate) fn mandatory<T>(value: Option<T>, name: &str) -> Result<T> {
    value.ok_or_else(|| Fault {
        reason: "AMQP_FRAME",
        ..Fault::new(DECODE_ERROR, format!("the field {name} is missing"))
    })
}
