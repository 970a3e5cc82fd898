//! Limits on what one request names. The protocol has no response to an excess, so it closes the
//! connection.

use crate::context::{Reply, RequestContext};
use weir_engine::error::ErrorKind;

/// Limit of the topics, groups or resources in one request.
const ELEMENTS_MAX: usize = 10_000;
/// Limit of the partitions in one request, and in one fetch session.
pub(crate) const PARTITIONS_MAX: usize = 20_000;

/// The connection is closed without a response.
pub(crate) struct Close;

impl<T> From<Result<T, Close>> for Reply<T> {
    fn from(result: Result<T, Close>) -> Self {
        result.map_or(Self::Close, Self::Now)
    }
}

/// Counts a refusal that closes the connection.
pub(crate) fn close(cx: &RequestContext, reason: &str) -> Close {
    cx.count_refusal(reason);
    cx.connection.disconnect.fault("a request names too many topics, partitions or other items");
    Close
}

pub(crate) fn check_elements(cx: &RequestContext, count: usize) -> Result<(), Close> {
    if count <= ELEMENTS_MAX { Ok(()) } else { Err(close(cx, ErrorKind::TooManyTopics.reason())) }
}

/// `counts` has the number of partitions of each topic.
pub(crate) fn check_partitions(
    cx: &RequestContext,
    counts: impl Iterator<Item = usize>,
) -> Result<(), Close> {
    if counts.sum::<usize>() <= PARTITIONS_MAX { Ok(()) } else { Err(close(cx, "KAFKA_FRAME")) }
}
