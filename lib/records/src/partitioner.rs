//! Partition and hash of a key.

use fnv::FnvHasher;
use std::hash::Hasher as _;

/// Returns the 64-bit FNV-1a hash of a key (<http://www.isthe.com/chongo/tech/comp/fnv/>), by which
/// a subscription assigns keys to its consumers. It is never stored.
pub fn hash_of(key: &[u8]) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(key);
    hasher.finish()
}

/// Returns the partition of a key, as Kafka's default partitioner does: its [`murmur2`] hash
/// without the sign bit, modulo `partitions`.
pub fn partition_of(key: &[u8], partitions: u32) -> u32 {
    (murmur2(key) & 0x7fff_ffff) % partitions.max(1)
}

/// MurmurHash2 of 32 bits (<https://github.com/aappleby/smhasher>) with Kafka's seed.
fn murmur2(key: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const FACTOR: u32 = 0x5bd1_e995;
    let (words, rest) = key.as_chunks::<4>();
    let mut hash = SEED ^ key.len() as u32;
    for word in words {
        let mixed = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        let mixed = (mixed ^ (mixed >> 24)).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ mixed;
    }
    if !rest.is_empty() {
        let last = rest.iter().rev().fold(0, |word, byte| (word << 8) | u32::from(*byte));
        hash = (hash ^ last).wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys and hashes of the tests of Kafka's own implementation.
    const KAFKA: &[(&str, i32)] = &[
        ("21", -973_932_308),
        ("foobar", -790_332_482),
        ("a-little-bit-long-string", -985_981_536),
        ("a-little-bit-longer-string", -1_486_304_829),
        ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
        ("abc", 479_470_107),
    ];

    #[test]
    fn the_vectors_for_other_clients_are_those_of_this_partitioner() {
        for line in include_str!("../partitioner.csv").lines().skip(1) {
            let fields: Vec<_> = line.split(',').collect();
            let byte = |at| u8::from_str_radix(&fields[0][at..at + 2], 16).unwrap();
            let key: Vec<_> = (0..fields[0].len()).step_by(2).map(byte).collect();
            let [hash, partitions, partition] = [1, 2, 3].map(|at| fields[at].parse().unwrap());
            assert_eq!(
                (murmur2(&key), partition_of(&key, partitions)),
                (hash, partition),
                "{line}"
            );
        }
    }

    #[test]
    fn a_key_has_the_partition_that_kafka_clients_choose() {
        for (key, hash) in KAFKA {
            assert_eq!(murmur2(key.as_bytes()) as i32, *hash, "{key}");
            let expected = (hash & i32::MAX) % 12;
            assert_eq!(partition_of(key.as_bytes(), 12), expected as u32, "{key}");
        }
    }
}
