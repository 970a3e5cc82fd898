//! Errors as gRPC clients see them.

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};
use weir_engine::error::{Class, Error, ErrorKind};
use weir_proto::v1;

/// google.rpc code of an error.
pub fn code(kind: ErrorKind) -> Code {
    match (kind, kind.class()) {
        (ErrorKind::NotLeader, _) => Code::FailedPrecondition,
        (ErrorKind::NoAnswer, _) => Code::DeadlineExceeded,
        (ErrorKind::Restarted | ErrorKind::Stale | ErrorKind::Replaced, _) => Code::Aborted,
        (ErrorKind::Conflict, _) => Code::AlreadyExists,
        (ErrorKind::DamagedData, _) => Code::DataLoss,
        (_, Class::NotFound) => Code::NotFound,
        (_, Class::Unavailable) => Code::Unavailable,
        (_, Class::Exhausted) => Code::ResourceExhausted,
        (_, Class::Precondition) => Code::FailedPrecondition,
        (_, Class::OutOfRange) => Code::OutOfRange,
        (_, Class::Internal) => Code::Internal,
        (_, Class::Invalid) => Code::InvalidArgument,
        (_, Class::Unauthenticated) => Code::Unauthenticated,
        (_, Class::Denied) => Code::PermissionDenied,
    }
}

/// Returns the kind with this code and reason.
pub fn kind(of: Code, reason: &str) -> Option<ErrorKind> {
    ErrorKind::ALL.iter().copied().find(|kind| kind.reason() == reason && code(*kind) == of)
}

/// Reads the error that another broker reports. Returns `None` for errors of the connection and for
/// kinds that this version does not know.
pub fn read(status: &Status) -> Option<Error> {
    let info = status.get_details_error_info()?;
    let kind = kind(status.code(), &info.reason)?;
    let leader = info.metadata.get("leader").cloned();
    Some(Error { leader, ..Error::new(kind, status.message()) })
}

/// Converts an error for a call.
pub fn of(error: Error) -> Status {
    let error = error.shortened();
    let leader = error.leader.map(|leader| ("leader".to_owned(), leader));
    let metadata: std::collections::HashMap<_, _> = leader.into_iter().collect();
    let mut details = ErrorDetails::with_error_info(error.kind.reason(), "weir.dev", metadata);
    if error.retry_after_ms > 0 {
        details.set_retry_info(Some(std::time::Duration::from_millis(error.retry_after_ms.into())));
    }
    Status::with_error_details(code(error.kind), error.message, details)
}

/// Converts an error for a message on a stream, which continues.
pub fn on_stream(error: Error) -> v1::Error {
    let error = error.shortened();
    v1::Error {
        code: code(error.kind) as i32,
        message: error.message,
        reason: error.kind.reason().to_owned(),
        leader: error.leader.unwrap_or_default(),
    }
}

/// Converts the outcome of a batch on a stream.
pub fn acknowledgement((id, outcome): (u64, Result<u64, Error>)) -> v1::PublishAck {
    use v1::publish_ack::Outcome;
    let outcome = match outcome {
        Ok(base_offset) => Outcome::BaseOffset(base_offset),
        Err(Error { kind: ErrorKind::Throttled, .. }) => {
            return v1::PublishAck { id, outcome: None };
        }
        Err(error) => Outcome::Error(on_stream(error)),
    };
    v1::PublishAck { id, outcome: Some(outcome) }
}

/// Converts the error of a result for a call.
pub trait OrStatus<T> {
    /// Returns the value, or the error as a status.
    fn or_status(self) -> Result<T, Status>;
}

impl<T> OrStatus<T> for Result<T, Error> {
    fn or_status(self) -> Result<T, Status> {
        self.map_err(of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_engine::error::Retry;

    #[test]
    fn codes_stay_as_clients_know_them() {
        let rows =
            include_str!("../../listeners/error-codes.txt").lines().map(str::split_whitespace);
        for kind in ErrorKind::ALL {
            let row = rows.clone().find(|row| row.clone().any(|name| name == format!("{kind:?}")));
            let known = row.and_then(|mut row| row.next()?.parse().ok());
            assert_eq!(Some(code(*kind) as i32), known, "{kind:?}");
        }
    }

    #[test]
    fn clients_repeat_the_requests_that_can_succeed_unchanged() {
        for kind in ErrorKind::ALL {
            // the rule of the client libraries
            let repeated = match code(*kind) {
                Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded => true,
                Code::Aborted => kind.reason() != "REPLACED",
                _ => kind.reason() == "NOT_LEADER",
            };
            assert_eq!(kind.retry() != Retry::Never, repeated, "{kind:?}");
        }
    }

    #[test]
    fn another_broker_reads_the_kind_from_code_and_reason() {
        for kind in ErrorKind::ALL {
            let read = read(&of(Error::new(*kind, "text"))).unwrap().kind;
            assert_eq!((read.reason(), code(read)), (kind.reason(), code(*kind)));
            assert_eq!(read.is_sequence(), kind.is_sequence());
        }
        assert!(super::read(&Status::unavailable("connection refused")).is_none());
    }

    #[test]
    fn the_leader_is_in_the_details() {
        let status = of(Error::not_leader(Some("b:7420".to_owned())));
        assert_eq!(status.get_details_error_info().unwrap().metadata["leader"], "b:7420");
        let unknown = of(Error::not_leader(None));
        assert!(unknown.get_details_error_info().unwrap().metadata.is_empty());
        assert_eq!(on_stream(Error::not_leader(None)).leader, "");
    }

    #[test]
    fn a_response_repeats_no_more_of_a_request_than_clients_take() {
        let invalid = |text: &str| Error::new(ErrorKind::Invalid, text);
        for text in ["x".repeat(100_000), "ü".repeat(100_000), "\u{1}".repeat(100_000)] {
            let status = of(invalid(&text));
            assert!(
                text.starts_with(status.message().trim_end_matches('…'))
                    && status.message().ends_with('…')
            );
            let headers: http::HeaderMap = status.clone().into_http::<()>().headers().clone();
            let bytes: usize =
                headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
            assert!(bytes < 8 << 10, "{bytes} bytes of headers");
            let on_a_stream = on_stream(invalid(&text));
            assert_eq!(on_a_stream.message, status.message());
        }
        assert_eq!(on_stream(invalid("short")).message, "short");
        assert_eq!(of(invalid("short")).message(), "short");
    }
}
