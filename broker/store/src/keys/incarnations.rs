//! Column family `meta`: the identity of the broker, and the newest known incarnation of each
//! broker, including this one. [`super::payloads`] has its other rows.
//!
//! | key | value |
//! |---|---|
//! | `identity` | `weir_peer::formation::Identity` as protobuf |
//! | `incarnation/` ‖ broker u64 | CRC-32C u32 of key and rest ‖ incarnation u64 |
//!
//! The 64 highest ids are no brokers. They have the bounds of this broker's recent starts.

use super::state::{seal, unseal};
use super::u64_at;
use weir_core::ids::BrokerId;
use weir_core::node::incarnation::Incarnation;

/// Key of the broker's identity.
pub const IDENTITY: &[u8] = b"identity";
/// Prefix of the keys of incarnations.
pub const PREFIX: &[u8] = b"incarnation/";

/// Key of a broker's incarnation.
pub fn key(broker: BrokerId) -> Vec<u8> {
    [PREFIX, &broker.0.to_be_bytes()].concat()
}

/// Value of a broker's incarnation.
pub fn encode(broker: BrokerId, incarnation: Incarnation) -> Vec<u8> {
    seal(&key(broker), &incarnation.0.to_be_bytes())
}

/// Decodes a row; `None` if it is damaged.
pub fn decode(key: &[u8], value: &[u8]) -> Option<(BrokerId, Incarnation)> {
    let broker = BrokerId(u64_at(key.strip_prefix(PREFIX)?, 0)?);
    Some((broker, Incarnation(u64_at(unseal(key, value)?, 0)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incarnation_has_a_stable_encoding_and_is_damaged_under_the_key_of_another_broker() {
        let (broker, incarnation) = (BrokerId(3), Incarnation(1 << 32));
        let value = encode(broker, incarnation);
        assert_eq!(value[4..], [0, 0, 0, 1, 0, 0, 0, 0]);
        assert_eq!(decode(&key(broker), &value), Some((broker, incarnation)));
        assert_eq!(decode(&key(BrokerId(4)), &value), None);
        assert_eq!(decode(&key(broker), &value[..8]), None);
    }
}
