//! A hash of short names for the maps that every call reads. Tenants choose these names, so it has
//! random keys like the standard hash, which takes a quarter of the time of a decision.

use std::hash::{BuildHasher, Hasher, RandomState};

/// Multiplies each word with a key, and adds the halves of the product without carries.
#[derive(Clone, Copy)]
pub(crate) struct NameHash {
    key: u64,
    state: u64,
}

impl NameHash {
    fn add(&mut self, word: u64) {
        let product = u128::from(self.state ^ word) * u128::from(self.key);
        self.state = product as u64 ^ (product >> 64) as u64;
    }
}

impl Default for NameHash {
    fn default() -> Self {
        let random = RandomState::new();
        Self { key: random.hash_one(0), state: random.hash_one(1) }
    }
}

impl BuildHasher for NameHash {
    type Hasher = Self;

    fn build_hasher(&self) -> Self {
        *self
    }
}

impl Hasher for NameHash {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        words.iter().for_each(|word| self.add(u64::from_le_bytes(*word)));
        // the leading 1 marks the length of the rest
        self.add(rest.iter().fold(1, |word, byte| word << 8 | u64::from(*byte)));
    }

    fn write_u8(&mut self, byte: u8) {
        self.add(byte.into());
    }

    fn finish(&self) -> u64 {
        self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn similar_names_spread_over_the_slots_of_a_map_and_each_map_has_its_own_keys() {
        let hash = NameHash { key: 0x9e37_79b9_7f4a_7c15, state: 7 };
        for suffix in ["", ":a-suffix-of-several-words"] {
            let slots = (0..4_096).map(|n| hash.hash_one(format!("user:{n}{suffix}")) % 4_096);
            assert!(slots.collect::<HashSet<_>>().len() > 2_400, "chance would use 2,589");
        }
        assert_ne!(NameHash::default().hash_one("a"), NameHash::default().hash_one("a"));
    }
}
