//! The choice of a consistent-hash exchange, by weighted rendezvous hashing: each destination draws
//! a number from its name and the hashed value, and the best draw wins. No draw depends on another
//! binding, so a change moves values only to or from the destination that has changed.
//!
//! Brokers of all versions and processors must agree. The arithmetic therefore uses only integers,
//! and must never change.

use super::state::{Binding, ExchangeSpec};
use crate::hash::avalanche;
use bytes::Bytes;
use fnv::FnvHasher;
use std::cmp::Ordering;
use std::hash::Hasher as _;
use std::sync::Arc;
use weir_limits::binding_weight;

/// Marks a property among the headers by which a message is routed. Clients cannot use the prefix.
const PROPERTY_PREFIX: &str = "weir-property-";
/// Binary places of a logarithm.
const FRACTION_BITS: u32 = 32;

/// Returns the headers by which exchanges route a record: the hashable properties among `all` its
/// headers, and then the `visible` headers, which thus cannot hide a property.
pub fn routed_headers<'a>(
    all: &'a [(String, Option<Bytes>)],
    visible: impl IntoIterator<Item = &'a (String, Option<Bytes>)>,
) -> Vec<(&'a str, &'a [u8])> {
    let visible = visible.into_iter();
    let visible = visible.map(|(name, value)| (&**name, value.as_deref().unwrap_or_default()));
    routed_properties(all).chain(visible).collect()
}

fn routed_properties(headers: &[(String, Option<Bytes>)]) -> impl Iterator<Item = (&str, &[u8])> {
    headers.iter().filter_map(|(name, value)| {
        let routed_name = match name.as_str() {
            "message-id" => "weir-property-message_id",
            "weir-correlation-id" => "weir-property-correlation_id",
            "weir-timestamp" => "weir-property-timestamp",
            _ => return None,
        };
        Some((routed_name, value.as_deref()?))
    })
}

/// Returns true for the name of a property among the [`routed_headers`].
pub fn is_routed_property(name: &str) -> bool {
    name.starts_with(PROPERTY_PREFIX)
}

/// The part of a message that an exchange hashes. A missing header or property counts as empty.
pub(super) fn hashed_value<'a>(
    spec: &ExchangeSpec,
    routing_key: &'a str,
    headers: &[(&str, &'a [u8])],
) -> &'a [u8] {
    let mut headers = headers.iter();
    let found = match (spec.hash_header.as_str(), spec.hash_property.as_str()) {
        ("", "") => return routing_key.as_bytes(),
        (header, "") => headers.find(|(name, _)| *name == header),
        (_, property) => {
            headers.find(|(name, _)| name.strip_prefix(PROPERTY_PREFIX) == Some(property))
        }
    };
    found.map(|(_, value)| *value).unwrap_or_default()
}

/// Returns the binding that receives the messages with a hashed value.
pub(super) fn choose<'a>(bindings: &[&'a Arc<Binding>], value: &[u8]) -> Option<&'a Arc<Binding>> {
    let seed = hash(0, value);
    let draws = bindings.iter().filter_map(|binding| Some((Draw::new(binding, seed)?, *binding)));
    draws.min_by(|(a, _), (b, _)| a.rank(b)).map(|(_, binding)| binding)
}

struct Draw {
    /// Uniformly distributed, and never 0.
    number: u64,
    weight: u32,
}

impl Draw {
    fn new(binding: &Binding, seed: u64) -> Option<Self> {
        // without the namespace, so that copies of an arrangement choose alike
        let (_, name) = binding.destination.split_once('/')?;
        let seed = if binding.to_exchange { !seed } else { seed };
        let weight = binding_weight(&binding.key).ok()?;
        Some(Self { number: hash(seed, name.as_bytes()).max(1), weight })
    }

    /// Orders by `-log(number) / weight`. That is exponentially distributed, so the chance of being
    /// the least is proportional to the weight.
    fn rank(&self, other: &Self) -> Ordering {
        let by_number = other.number.cmp(&self.number);
        if self.weight == other.weight {
            return by_number;
        }

        let own = negative_log2(self.number) * u128::from(other.weight);
        let others = negative_log2(other.number) * u128::from(self.weight);
        own.cmp(&others).then(by_number)
    }
}

/// FNV-1a, followed by the finalizer of SplitMix64, which spreads similar names.
fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let offset_basis = FnvHasher::default().finish();
    let mut hasher = FnvHasher::with_key(seed ^ offset_basis);
    hasher.write(bytes);

    avalanche(hasher.finish())
}

/// Returns `-log2(number / 2^64)` in fixed point. Each squaring yields one binary place.
fn negative_log2(number: u64) -> u128 {
    let mut log = u128::from(number.ilog2());
    let mut mantissa = number << number.leading_zeros();
    for _ in 0..FRACTION_BITS {
        let square = u128::from(mantissa) * u128::from(mantissa);
        let carry = square >> 127;
        log = (log << 1) | carry;
        mantissa = (square >> (63 + carry)) as u64;
    }
    (64 << FRACTION_BITS) - log
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NAMES: [char; 4] = ['a', 'b', 'c', 'd'];

    /// The destinations of `count` keys, of which `d` is an exchange. A weight of 0 is no binding.
    fn choices(weights: [u32; 4], count: usize) -> String {
        let bound = NAMES.into_iter().zip(weights).filter(|(_, weight)| *weight > 0);
        let bindings = Vec::from_iter(bound.map(|(name, weight)| {
            Arc::new(Binding {
                key: weight.to_string(),
                destination: format!("n/{name}"),
                to_exchange: name == 'd',
                ..Default::default()
            })
        }));
        let mut bindings = Vec::from_iter(&bindings);
        bindings.sort();

        let chosen = (0..count).map(|n| choose(&bindings, format!("key-{n}").as_bytes()).unwrap());
        chosen.map(|binding| &binding.destination[2..]).collect()
    }

    /// Another result would move the keys of running applications during an upgrade.
    #[test]
    fn the_choice_is_the_same_in_every_version() {
        assert_eq!(choices([1; 4], 40), "cdbbcacabbcbcdccdbadaacdbaabdaacccbbadab");
        assert_eq!(choices([5, 10, 20, 7], 40), "cdbbcacccbcbccccdbaddccdcaacccacccbbcdab");
        assert_eq!([1, 3 << 62, u64::MAX].map(negative_log2), [64 << 32, 1_782_572_487, 1]);
    }

    #[test]
    fn destinations_receive_keys_in_proportion_to_their_weights() {
        let chosen = choices([1, 2, 3, 4], 10_000);
        for (name, expected) in NAMES.into_iter().zip([1_000, 2_000, 3_000, 4_000]) {
            assert!(chosen.matches(name).count().abs_diff(expected) < 150, "{name}");
        }
    }

    #[test]
    fn the_hashed_value_is_the_key_a_header_or_a_property() {
        let stored = ["message-id", "weir-correlation-id", "weir-timestamp"];
        let stored = stored.map(|name| (name.to_owned(), Some(Bytes::from(name))));
        let mut headers: Vec<(&str, &[u8])> = vec![("timestamp", b"header")];
        headers.extend(routed_properties(&stored));

        for (header, property, expected) in [
            ("", "", "key"),
            ("timestamp", "", "header"),
            ("message-id", "", ""),
            ("", "message_id", "message-id"),
            ("", "correlation_id", "weir-correlation-id"),
            ("", "timestamp", "weir-timestamp"),
        ] {
            let spec = ExchangeSpec {
                hash_header: header.into(),
                hash_property: property.into(),
                ..Default::default()
            };
            assert_eq!(hashed_value(&spec, "key", &headers), expected.as_bytes());
        }
    }

    proptest! {
        #[test]
        fn a_lighter_or_removed_binding_moves_only_its_own_keys(
            weights in prop::array::uniform4(prop_oneof![9 => 1..5u32, 1 => Just(u32::MAX)]),
            changed in 0..4usize,
        ) {
            let mut lighter = weights;
            lighter[changed] /= 2;

            let before = choices(weights, 50);
            let after = choices(lighter, 50);
            for (before, after) in before.chars().zip(after.chars()) {
                prop_assert!(before == after || before == NAMES[changed]);
            }
        }
    }
}
