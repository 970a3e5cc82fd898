//! Errors as gRPC clients see them. This is the only table that maps [`ErrorKind`] to google.rpc
//! codes.

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};
use weir_engine::error::{Error, ErrorKind};
use weir_proto::v1;

/// google.rpc code of an error.
#[rustfmt::skip] // a line for each kind would hide the table
pub fn code(kind: ErrorKind) -> Code {
    use ErrorKind::*;
    match kind {
        UnknownTopic | UnknownPartition | UnknownSubscription | UnknownSnapshot | UnknownBroker
        | NotFound | InboxClosed | NotScheduled | NeverScheduled => Code::NotFound,
        LeaderUnreachable | LeadershipLost | NoController | NotReady | Starting | Stopping
        | InboxUnreachable | NoCursor | UnderWay | NotRead | Busy
        | Reauthenticate => Code::Unavailable,
        NoAnswer => Code::DeadlineExceeded,
        Restarted | Stale | Replaced => Code::Aborted,
        Overloaded | Throttled | DiskFull | BacklogFull | InboxFull => Code::ResourceExhausted,
        AckIdExpired | LeaseTooLong | SubscriptionExpired => Code::FailedPrecondition,
        NotLeader | Exclusive | NotDelivered | NotADeadLetter | Undecodable | TopicRecreated
        | SubscriptionRecreated | OutOfOrder | Fenced | UnknownProducer | TooFewBrokers
        | NotDeclarable | NotCompacted
        | FeatureNotEnabled | BrokerPhase | OtherBroker | NameInUse | PlanNotPrepared
        | ClusterFormed | OtherPrincipal | UnsupportedMechanism => Code::FailedPrecondition,
        Unauthenticated | Expired | Revoked => Code::Unauthenticated,
        Conflict => Code::AlreadyExists,
        OffsetOutOfRange | RecordsRemoved => Code::OutOfRange,
        DamagedData => Code::DataLoss,
        StoreFailed | UnexpectedReply => Code::Internal,
        ReservedProducer | Denied | NotAPeer | NotAMember | Removed | CommandNotForwarded => {
            Code::PermissionDenied
        }
        TooLarge | InvalidBatch | InvalidRecords | Empty | InvalidProducer | PartitionNotSet
        | InvalidDeliverAt | InvalidCount | InvalidMessagesMax | InvalidBytesMax
        | InvalidMessages | WrongTopic | InvalidConsumer | InvalidOpen | InvalidOffsets
        | TooManyRanges | InvalidDelay | InvalidDeadline | InvalidSeek | InvalidAddress
        | InvalidAckId
        | InvalidPageToken | TooManyTopics | InvalidName | InternalName | InvalidSpec | Invalid
        | InvalidPartitions | InvalidReplicas | InvalidRetention | InvalidMessageBytes
        | InvalidMode | InvalidAckDeadline | InvalidBackoff | InvalidInFlight
        | InvalidDeliveries | InvalidDeadLetterTopic | InvalidRate | InvalidStart | InvalidBacklog
        | InvalidPriorities | InvalidPattern | InvalidRoutingKeys | InvalidFilter
        | InvalidEndpoint | InvalidPush | InvalidOwnerUid | InvalidRack | InvalidHello
        | InvalidCommand | InvalidPlan | InvalidRequest => Code::InvalidArgument,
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

    /// Codes and reasons as clients of all versions know them.
    const TABLE: &[(Code, &str)] = &[
        (
            Code::NotFound,
            "NO_TOPIC NO_PARTITION NO_SUBSCRIPTION NO_SNAPSHOT NO_BROKER NOT_FOUND NO_INBOX \
             NOT_SCHEDULED NEVER_SCHEDULED",
        ),
        (
            Code::Unavailable,
            "NOT_LEADER LEADERSHIP_LOST NO_CONTROLLER NOT_READY STARTING STOPPING NO_INBOX \
             NO_CURSOR UNDER_WAY NOT_READ BUSY REAUTHENTICATE",
        ),
        (Code::DeadlineExceeded, "NO_ANSWER"),
        (Code::Aborted, "AGAIN STALE REPLACED"),
        (Code::ResourceExhausted, "OVERLOADED QUOTA DISK_FULL BACKLOG_FULL INBOX_FULL"),
        (Code::FailedPrecondition, "ACK_ID_EXPIRED LEASE_TOO_LONG SUBSCRIPTION_EXPIRED"),
        (
            Code::FailedPrecondition,
            "NOT_LEADER EXCLUSIVE NOT_DELIVERED NOT_A_DEAD_LETTER UNDECODABLE TOPIC_RECREATED \
             SUBSCRIPTION_RECREATED SEQUENCE SEQUENCE SEQUENCE TOO_FEW_BROKERS DECLARE \
             FEATURE_NOT_ENABLED PHASE OTHER_BROKER NAME_IN_USE NOT_PREPARED FORMED \
             OTHER_PRINCIPAL MECHANISM NOT_COMPACTED",
        ),
        (Code::Unauthenticated, "UNAUTHENTICATED EXPIRED REVOKED"),
        (Code::AlreadyExists, "CONFLICT"),
        (Code::OutOfRange, "OFFSET STORE"),
        (Code::DataLoss, "STORE"),
        (Code::Internal, "STORE REPLY"),
        (Code::PermissionDenied, "PRODUCER DENIED NOT_A_PEER NOT_A_MEMBER REMOVED COMMAND"),
        (
            Code::InvalidArgument,
            "TOO_LARGE BATCH RECORDS EMPTY PRODUCER PARTITION DELIVER_AT COUNT MESSAGES_MAX \
             BYTES_MAX MESSAGES TOPIC CONSUMER OPEN OFFSETS RANGES DELAY DEADLINE TO ADDRESS \
             PAGE_TOKEN TOPICS NAME INTERNAL SPEC INVALID PARTITIONS REPLICAS RETENTION \
             MESSAGE_BYTES MODE ACK_DEADLINE BACKOFF IN_FLIGHT DELIVERIES DEAD_LETTER_TOPIC RATE \
             START PRIORITIES PATTERN ROUTING_KEYS FILTER ENDPOINT PUSH OWNER_UID RACK HELLO \
             COMMAND PLAN REQUEST BACKLOG ACK_ID",
        ),
    ];

    #[test]
    fn codes_and_reasons_stay_as_clients_know_them() {
        let sorted = |mut list: Vec<(i32, &'static str)>| {
            list.sort_unstable();
            list
        };
        let known = TABLE.iter().flat_map(|(code, reasons)| {
            reasons.split_whitespace().map(|reason| (*code as i32, reason))
        });
        let kinds = ErrorKind::ALL.iter().map(|kind| (code(*kind) as i32, kind.reason()));
        assert_eq!(sorted(kinds.collect()), sorted(known.collect()));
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
    fn an_answer_repeats_no_more_of_a_request_than_clients_take() {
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
