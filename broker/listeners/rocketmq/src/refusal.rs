//! The table of errors.

use crate::v2::{self, Code};
use weir_engine::error::{Class, Error, ErrorKind};

/// An error with its code in RocketMQ.
#[derive(Clone, Debug)]
pub struct MqError {
    pub(crate) code: Code,
    pub(crate) error: Error,
}

impl MqError {
    pub(crate) fn new(code: Code, text: impl Into<String>) -> Self {
        Self { code, error: Error::new(ErrorKind::Invalid, text.into()) }
    }

    pub(crate) fn of_lite_topics() -> Self {
        Self::new(Code::Unsupported, "Weir does not offer lite topics; use message groups")
    }
}

impl From<Error> for MqError {
    fn from(error: Error) -> Self {
        Self { code: code(error.kind), error }
    }
}

fn code(kind: ErrorKind) -> Code {
    use ErrorKind::*;
    match (kind, kind.class()) {
        (UnknownTopic, _) => Code::TopicNotFound,
        (UnknownSubscription | NotDeclarable, _) => Code::ConsumerGroupNotFound,
        (NotScheduled | NeverScheduled, _) => Code::MessageNotFound,
        (AckIdExpired | InvalidAckId | SubscriptionRecreated, _) => Code::InvalidReceiptHandle,
        (InvalidFilter, _) => Code::IllegalFilterExpression,
        (InvalidDeadline | InvalidDelay, _) => Code::IllegalInvisibleTime,
        (InvalidDeliverAt, _) => Code::IllegalDeliveryTime,
        (TooLarge, _) => Code::MessageBodyTooLarge,
        (FeatureNotEnabled, _) => Code::Unsupported,
        (NoAnswer, _) => Code::ProxyTimeout,
        (NotLeader, _) => Code::BadRequest,
        (Replaced, _) | (_, Class::Unavailable) => Code::HaNotAvailable,
        (_, Class::NotFound) => Code::NotFound,
        (_, Class::Exhausted) => Code::TooManyRequests,
        // Clients do not know the code for a failed precondition.
        (_, Class::Precondition | Class::Invalid) => Code::BadRequest,
        (_, Class::OutOfRange) => Code::IllegalOffset,
        (_, Class::Internal) => Code::InternalServerError,
        (_, Class::Unauthenticated) => Code::Unauthorized,
        (_, Class::Denied) => Code::Forbidden,
    }
}

pub(crate) fn status(code: Code, message: impl Into<String>) -> Option<v2::Status> {
    Some(v2::Status { code: code.into(), message: message.into() })
}

pub(crate) fn ok() -> Option<v2::Status> {
    status(Code::Ok, "")
}

/// Returns the status of a call from those of its entries.
pub(crate) fn summary<'a>(mut all: impl Iterator<Item = &'a v2::Status>) -> Option<v2::Status> {
    let first = all.next()?;
    if all.all(|other| other.code == first.code) {
        return Some(first.clone());
    }
    status(Code::MultipleResults, "the entries have different outcomes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_stay_as_clients_know_them() {
        let rows = include_str!("../../error-codes.txt").lines().map(str::split_whitespace);
        for kind in ErrorKind::ALL {
            let row = rows.clone().find(|row| row.clone().any(|name| name == format!("{kind:?}")));
            let known = row.and_then(|mut row| row.nth(2)?.parse().ok());
            assert_eq!(Some(code(*kind) as i32), known, "{kind:?}");
        }
    }
}
