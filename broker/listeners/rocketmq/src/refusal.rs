//! The table of errors.

use crate::v2::{self, Code};
use weir_engine::error::{Error, ErrorKind};

/// An error with its code in RocketMQ.
#[derive(Clone, Debug)]
pub struct Refusal {
    pub(crate) code: Code,
    pub(crate) error: Error,
}

impl Refusal {
    pub(crate) fn new(code: Code, text: impl Into<String>) -> Self {
        Self { code, error: Error::new(ErrorKind::Invalid, text.into()) }
    }

    pub(crate) fn of_transactions() -> Self {
        Self::new(Code::Unsupported, "Weir does not offer transactions; send a normal message")
    }

    pub(crate) fn of_lite_topics() -> Self {
        Self::new(Code::Unsupported, "Weir does not offer lite topics; use message groups")
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        use ErrorKind::*;
        let code = match error.kind {
            UnknownTopic => Code::TopicNotFound,
            UnknownSubscription | NotDeclarable => Code::ConsumerGroupNotFound,
            NotScheduled | NeverScheduled => Code::MessageNotFound,
            AckIdExpired | InvalidAckId | SubscriptionRecreated => Code::InvalidReceiptHandle,
            InvalidFilter => Code::IllegalFilterExpression,
            InvalidDeadline | InvalidDelay => Code::IllegalInvisibleTime,
            InvalidDeliverAt => Code::IllegalDeliveryTime,
            TooLarge => Code::MessageBodyTooLarge,
            FeatureNotEnabled => Code::Unsupported,
            // The table of gRPC is exhaustive, and decides for all other kinds.
            other => of_class(weir_rpc::status::code(other)),
        };
        Self { code, error }
    }
}

fn of_class(class: tonic::Code) -> Code {
    use tonic::Code::*;
    match class {
        // Clients do not know the code for a failed precondition.
        InvalidArgument | FailedPrecondition | AlreadyExists => Code::BadRequest,
        OutOfRange => Code::IllegalOffset,
        Unauthenticated => Code::Unauthorized,
        PermissionDenied => Code::Forbidden,
        NotFound => Code::NotFound,
        ResourceExhausted => Code::TooManyRequests,
        Unavailable | Aborted => Code::HaNotAvailable,
        DeadlineExceeded => Code::ProxyTimeout,
        Unimplemented => Code::Unsupported,
        Ok | Cancelled | Unknown | Internal | DataLoss => Code::InternalServerError,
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
