//! JSON Web Tokens of ServiceAccounts and of OpenID Connect providers. They are verified with the
//! public keys of their issuers, without a request to the issuer. Revocations are left to the
//! caller.

mod key;
mod signer;
#[cfg(test)]
mod tests;
mod verify;

pub use key::{Key, parse_key_set};
pub use signer::{Claims, Signer};
pub use verify::{
    Issuer, IssuerKind, LEEWAY_MS, LIFETIME_MS_MAX, OUTAGE_AFTER_MS, Refusal, TOKEN_BYTES_MAX,
    Unverified, Verified, peek, verify,
};
