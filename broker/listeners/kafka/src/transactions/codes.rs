//! The table from the engine's errors to Kafka's codes, for requests about a transactional id.

use crate::codec::Code;
use crate::context::RequestContext;
use weir_engine::error::{Error, ErrorKind, Retry};

/// Returns the code of an error, and counts it.
pub(super) fn code(cx: &RequestContext, error: &Error) -> Code {
    cx.count_refusal(error.kind.reason());
    of_kind(error.kind)
}

fn of_kind(kind: ErrorKind) -> Code {
    use ErrorKind::*;
    match kind {
        // Kafka fences the producer of a transaction that it aborts.
        ProducerFenced | TransactionExpired => Code::PRODUCER_FENCED,
        Decided => Code::INVALID_TXN_STATE,
        TransactionalIdExpired => Code::INVALID_PRODUCER_ID_MAPPING,
        UnknownTransaction => Code::TRANSACTIONAL_ID_NOT_FOUND,
        InvalidTransaction => Code::INVALID_TRANSACTION_TIMEOUT,
        // clients can abort after this code
        TransactionTooLarge => Code::POLICY_VIOLATION,
        Concurrent => Code::CONCURRENT_TRANSACTIONS,
        Denied | NotFound => Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        InvalidName | InternalName | InvalidRequest => Code::INVALID_REQUEST,
        UnknownTopic | UnknownPartition | TopicRecreated => Code::UNKNOWN_TOPIC_OR_PARTITION,
        FeatureNotEnabled => Code::UNSUPPORTED_VERSION,
        _ if kind.retry() == Retry::Never => Code::UNKNOWN_SERVER_ERROR,
        _ => Code::COORDINATOR_NOT_AVAILABLE,
    }
}

/// Converts a code for an API that has `PRODUCER_FENCED` from a version on.
pub(super) fn fenced_from(cx: &RequestContext, version: i16, code: Code) -> Code {
    let is_unknown = code == Code::PRODUCER_FENCED && cx.version < version;
    if is_unknown { Code::INVALID_PRODUCER_EPOCH } else { code }
}

/// Converts a code for an API that goes to a participant, whose clients repeat it after `retried`.
pub(super) fn at_participant(code: Code, retried: Code) -> Code {
    match code {
        Code::PRODUCER_FENCED => Code::INVALID_PRODUCER_EPOCH,
        Code::CONCURRENT_TRANSACTIONS | Code::COORDINATOR_NOT_AVAILABLE => retried,
        code => code,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_retry_every_error_that_can_pass() {
        let retried = Code::NOT_ENOUGH_REPLICAS;
        for kind in ErrorKind::ALL {
            let is_retried = at_participant(of_kind(*kind), retried) == retried;
            assert_eq!(is_retried, kind.retry() != Retry::Never, "{kind:?}");
        }
    }
}
