//! Producer ids that belong to a principal, without a table of their owners. Bits 0 to 39 of an id
//! are its number, which the cluster allocates once. Bits 40 to 61 are the tag of its owner. An id
//! with the tag 0 has no owner.

use crate::principal::Principal;
use ring::hmac;

/// Number of ids that can have an owner.
pub const NUMBERS: u64 = 1 << 40;
const TAGS: u64 = 1 << 22;

/// Returns the bits that all producer ids of a principal have beside their numbers; never 0. The
/// key keeps tenants from computing a name with the tag of another principal.
pub fn tag(cluster_key: &[u8], owner: &Principal) -> u64 {
    let mut hash = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, cluster_key));
    hash.update(b"producer id\0");
    hash.update(owner.name.as_bytes());
    let hash = hash.sign().as_ref()[..8].iter().fold(0, |all, byte| all << 8 | u64::from(*byte));
    (1 + hash % (TAGS - 1)) * NUMBERS
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Another tag would stop all running producers during an upgrade.
    #[test]
    fn the_tag_of_a_principal_is_stable() {
        assert_eq!(tag(b"key", &Principal::user("shop", "erp")), 3_587_344 << 40);
    }
}
