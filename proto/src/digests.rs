//! Digests by which a caller of the Metadata service learns that an earlier answer still holds.
//! Broker and caller each compute them from what they have. A mismatch only costs a whole answer.

use crate::v1;

/// Mixes numbers with the finalizer of SplitMix64, which is the same in every version.
fn hash(words: impl IntoIterator<Item = u64>) -> u64 {
    words.into_iter().fold(0, |state: u64, word| {
        let mut mixed = (state ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    })
}

/// Combines digests, whatever their order.
pub fn sum(digests: impl IntoIterator<Item = u64>) -> u64 {
    digests.into_iter().fold(0, u64::wrapping_add)
}

/// Digest of a text, such as the id of a cluster.
pub fn text(text: &str) -> u64 {
    hash(text.bytes().map(u64::from))
}

/// Digest of the leader of a partition.
pub fn leader(group: u64, broker: u64, epoch: u64) -> u64 {
    hash([group, broker, epoch])
}

/// Digest of what grants decide about a subscription.
pub fn subscription<'a>(id: u64, topics: impl Iterator<Item = &'a str>, denied: &str) -> u64 {
    hash([id, sum(topics.map(text)), text(denied)])
}

/// Returns the `known_digest` of an answer.
pub fn metadata(answer: &v1::GetMetadataResponse) -> u64 {
    let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let leaders = partitions.map(|p| leader(p.group, p.leader, p.leader_epoch));
    let subscriptions = (answer.subscriptions.iter())
        .map(|s| subscription(s.id, s.topics.iter().map(String::as_str), &s.access_denied));

    sum([text(&answer.cluster_id), sum(leaders), sum(subscriptions)])
}

/// Returns what a partition adds to `healthy_digest`.
pub fn members(status: &v1::PartitionStatus) -> u64 {
    let brokers = status.replicas.iter().map(|replica| hash([replica.broker]));
    hash([status.group, status.term, sum(brokers)])
}
