//! The table from the engine's errors to Kafka's codes.

use crate::codec::{Code, Text};
use crate::context::RequestContext;
use weir_engine::error::{Class, Error, ErrorKind};
use weir_engine::facade::cluster::ClusterView;

/// Returns the code of an error about a topic or a partition. A handler replaces those that its
/// API names differently, such as a denial for a group.
pub(crate) fn code(kind: ErrorKind) -> Code {
    use ErrorKind::*;
    match kind {
        UnknownTopic | UnknownPartition | NotFound => Code::UNKNOWN_TOPIC_OR_PARTITION,
        TopicRecreated => Code::UNKNOWN_TOPIC_ID,
        // clients refresh their metadata before they retry
        NotLeader | LeaderUnreachable | LeadershipLost | Stopping => Code::NOT_LEADER_OR_FOLLOWER,
        // a broker that is not ready does not claim that something does not exist
        NotReady | Starting | Standby => Code::LEADER_NOT_AVAILABLE,
        DiskFull | BacklogFull => Code::NOT_ENOUGH_REPLICAS,
        NotRead => Code::KAFKA_STORAGE_ERROR,
        OutOfOrder => Code::OUT_OF_ORDER_SEQUENCE_NUMBER,
        Fenced => Code::INVALID_PRODUCER_EPOCH,
        UnknownProducer => Code::UNKNOWN_PRODUCER_ID,
        TooLarge => Code::MESSAGE_TOO_LARGE,
        InvalidBatch | InvalidRecords | Empty | InvalidProducer | ReservedProducer => {
            Code::INVALID_RECORD
        }
        InvalidName | InternalName => Code::INVALID_TOPIC_EXCEPTION,
        InvalidPartitions => Code::INVALID_PARTITIONS,
        InvalidReplicas | TooFewBrokers => Code::INVALID_REPLICATION_FACTOR,
        InvalidSpec | InvalidRetention | InvalidMessageBytes | InvalidRate => Code::INVALID_CONFIG,
        NotDeclarable | Conflict => Code::POLICY_VIOLATION,
        FeatureNotEnabled => Code::UNSUPPORTED_VERSION,
        Denied => Code::TOPIC_AUTHORIZATION_FAILED,
        OtherPrincipal => Code::SASL_AUTHENTICATION_FAILED,
        UnsupportedMechanism => Code::UNSUPPORTED_SASL_MECHANISM,
        UnexpectedReply => Code::UNKNOWN_SERVER_ERROR,
        _ => match kind.class() {
            Class::Unavailable | Class::Exhausted => Code::REQUEST_TIMED_OUT,
            Class::OutOfRange => Code::OFFSET_OUT_OF_RANGE,
            Class::Internal => Code::KAFKA_STORAGE_ERROR,
            Class::Unauthenticated => Code::SASL_AUTHENTICATION_FAILED,
            // most of these concern only other protocols
            Class::NotFound | Class::Precondition | Class::Invalid | Class::Denied => {
                Code::INVALID_REQUEST
            }
        },
    }
}

/// As [`code`], for a lookup that hides a topic which the caller may not describe.
pub(crate) fn of_lookup(kind: ErrorKind) -> Code {
    if kind == ErrorKind::NotFound { Code::TOPIC_AUTHORIZATION_FAILED } else { code(kind) }
}

/// The refusal of one element of an administrative request.
#[derive(Clone)]
pub(crate) struct AdminError {
    pub(crate) code: Code,
    error: Error,
}

impl AdminError {
    pub(crate) fn new(code: Code, text: impl Into<String>) -> Self {
        let kind = match code {
            Code::TOPIC_AUTHORIZATION_FAILED
            | Code::GROUP_AUTHORIZATION_FAILED
            | Code::CLUSTER_AUTHORIZATION_FAILED => ErrorKind::Denied,
            Code::TOPIC_ALREADY_EXISTS | Code::POLICY_VIOLATION => ErrorKind::Conflict,
            Code::UNKNOWN_TOPIC_OR_PARTITION | Code::UNKNOWN_TOPIC_ID => ErrorKind::UnknownTopic,
            _ => ErrorKind::Invalid,
        };
        Self { code, error: Error::new(kind, text) }
    }

    /// Returns true if nothing was changed because another change was faster.
    pub(crate) fn is_stale(&self) -> bool {
        self.error.kind == ErrorKind::Stale
    }

    pub(crate) fn no_value(code: Code) -> Self {
        Self::new(code, "a configuration has no value")
    }
}

impl From<Error> for AdminError {
    fn from(error: Error) -> Self {
        let code = match error.kind {
            // administrative clients retry only this code
            ErrorKind::NoController => Code::NOT_CONTROLLER,
            kind if code(kind) == Code::NOT_LEADER_OR_FOLLOWER => Code::NOT_CONTROLLER,
            kind => code(kind),
        };
        Self { code, error: error.shortened() }
    }
}

/// Returns the cluster, unless the caller has no grant at all.
pub(crate) fn visible_cluster(cx: &RequestContext) -> Result<ClusterView<'_>, AdminError> {
    let cluster = Some(cx.broker.cluster(&cx.session)?).filter(|cluster| !cluster.is_hidden());
    cluster.ok_or_else(|| {
        AdminError::new(Code::CLUSTER_AUTHORIZATION_FAILED, "the caller has no grant")
    })
}

/// Returns the code and the message of an element, and counts a refusal. Other tasks may run
/// before the next element.
pub(crate) async fn outcome<T>(
    cx: &RequestContext,
    result: &Result<T, AdminError>,
) -> (Code, Option<Text>) {
    tokio::task::coop::consume_budget().await;
    let Err(AdminError { code, error }) = result else { return (Code::NONE, None) };
    cx.count_refusal(error.kind.reason());
    (*code, Some(error.message.as_str().into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_engine::error::Retry;

    #[test]
    fn codes_stay_as_clients_know_them() {
        let rows = include_str!("../../error-codes.txt").lines().map(str::split_whitespace);
        for kind in ErrorKind::ALL {
            let row = rows.clone().find(|row| row.clone().any(|name| name == format!("{kind:?}")));
            let known = row.and_then(|mut row| row.nth(3)?.parse().ok());
            assert_eq!(Some(code(*kind).0), known, "{kind:?}");
        }
    }

    #[test]
    fn clients_retry_every_error_that_can_pass() {
        let retried = [5, 6, 7, 14, 15, 16, 19, 56, 78];
        for kind in ErrorKind::ALL.iter().filter(|kind| kind.retry() != Retry::Never) {
            assert!(retried.contains(&code(*kind).0), "{kind:?}");
        }
    }

    #[test]
    fn administrative_clients_retry_when_the_metadata_leader_changes() {
        for kind in [ErrorKind::NoController, ErrorKind::LeadershipLost, ErrorKind::Stopping] {
            assert_eq!(
                AdminError::from(Error::new(kind, "")).code,
                Code::NOT_CONTROLLER,
                "{kind:?}"
            );
        }
    }
}
