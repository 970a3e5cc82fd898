//! Completes the short answers of brokers from their earlier ones. The functions are pure.
//!
//! Leaders, members and the replicas in sync are always current. Only the figures of healthy
//! partitions, such as sizes and backlogs, are taken from an earlier answer.

use std::collections::HashSet;
use std::time::Duration;
use weir_proto::{digests, v1};

/// Up to this many partitions and subscriptions, all figures are read each time.
const ALWAYS_READ_MAX: usize = 2_000;
/// Topics and Subscriptions show their figures at this interval.
const FIGURES_AGE_MAX: Duration = Duration::from_secs(30);

/// Returns for how long figures are kept: a millisecond for each partition and subscription.
pub(crate) fn figures_last(metadata: &v1::GetMetadataResponse) -> Duration {
    let partitions: usize = metadata.topics.iter().map(|topic| topic.partitions.len()).sum();
    match partitions + metadata.subscriptions.len() {
        0..=ALWAYS_READ_MAX => Duration::ZERO,
        objects => Duration::from_millis(objects as u64).min(FIGURES_AGE_MAX),
    }
}

/// Returns the request for the metadata, unless it is still the `known` one.
pub(crate) fn metadata_request(known: Option<&v1::GetMetadataResponse>) -> v1::GetMetadataRequest {
    v1::GetMetadataRequest {
        known_version: known.map(|known| known.version),
        known_digest: known.map_or(0, digests::metadata),
        ..Default::default()
    }
}

/// Adds the topics and subscriptions that the answer to [`metadata_request`] has left out.
pub(crate) fn complete_metadata(
    mut answer: v1::GetMetadataResponse,
    known: Option<&v1::GetMetadataResponse>,
) -> v1::GetMetadataResponse {
    if let Some(known) = known.filter(|_| answer.unchanged) {
        answer.topics.clone_from(&known.topics);
        answer.subscriptions.clone_from(&known.subscriptions);
    }
    answer
}

/// Adds the healthy partitions that a broker has left out. Returns `None` unless its digest
/// confirms that they are the `known` ones: silence about a partition proves nothing.
pub(crate) fn complete_statuses(
    mut answer: v1::DescribeResponse,
    known: &[&v1::PartitionStatus],
) -> Option<v1::DescribeResponse> {
    let Some(digest) = answer.healthy_digest else { return Some(answer) };
    let listed: HashSet<u64> = answer.partitions.iter().map(|status| status.group).collect();
    let healthy = || known.iter().copied().filter(|status| !listed.contains(&status.group));
    if digests::sum(healthy().map(digests::members)) != digest {
        return None;
    }

    for mut status in healthy().cloned() {
        for replica in &mut status.replicas {
            let broker = replica.broker;
            *replica =
                v1::ReplicaStatus { broker, in_sync: true, voter: true, ..Default::default() };
        }
        answer.partitions.push(status);
    }
    Some(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(group: u64, brokers: [u64; 2], in_sync: bool) -> v1::PartitionStatus {
        let replica =
            |broker| v1::ReplicaStatus { broker, in_sync, voter: true, ..Default::default() };
        let replicas = brokers.map(replica).into();
        v1::PartitionStatus { group, replicas, log_bytes: 5, ..Default::default() }
    }

    #[test]
    fn a_partition_that_is_left_out_is_healthy_only_if_the_digest_has_it() {
        let known = [&status(1, [1, 2], true), &status(2, [1, 2], false)];
        let unhealthy = status(1, [1, 2], false);
        let complete = |healthy_digest| {
            let partitions = vec![unhealthy.clone()];
            let answer = v1::DescribeResponse { partitions, healthy_digest, ..Default::default() };
            complete_statuses(answer, &known).map(|whole| whole.partitions)
        };

        let healthy = status(2, [1, 2], true);
        let digest = digests::members(&healthy);
        assert_eq!(complete(Some(digest)), Some(vec![unhealthy.clone(), healthy]));
        assert_eq!(complete(Some(0)), None, "the broker no longer leads it");
        assert_eq!(
            complete(Some(digests::members(&status(2, [1, 3], true)))),
            None,
            "it has moved"
        );
        assert_eq!(complete(None), Some(vec![unhealthy.clone()]), "an older broker lists all");
    }
}
