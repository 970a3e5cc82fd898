//! Decides which SCRAM verifiers the brokers store for a user.

use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use std::collections::HashMap;
use weir_crds::ValidatedUser;
use weir_proto::v1::ScramVerifier;
use weir_security::scram::{self, Hash, Verifier};

/// Replaced passwords that are valid at the same time.
const REPLACED_MAX: usize = 3;
/// Cached verifiers: twice those of a cluster with the largest number of users.
const CACHED_MAX: usize = 40_000;

/// Derives verifiers. A derivation takes milliseconds by design, so the results are cached.
#[derive(Default)]
pub struct Verifiers(Mutex<HashMap<Vec<u8>, Verifier>>);

impl Verifiers {
    /// Returns the verifiers of a password, and those of `applied` that are still valid. The salt
    /// depends only on the `uid` of the resource, since a broker sends one salt for all passwords.
    pub fn plan(
        &self,
        user: &ValidatedUser,
        uid: &str,
        password: &[u8],
        applied: &[ScramVerifier],
        now_ms: u64,
    ) -> Vec<ScramVerifier> {
        let end_ms = now_ms + user.overlap_ms;
        let mut all = Vec::new();
        for hash in &user.mechanisms {
            let current = self.derive(*hash, uid, password);
            all.push(current.clone());
            let replaced = applied.iter().filter(|old| {
                (&old.salt, old.iterations) == (&current.salt, current.iterations)
                    && old.stored_key != current.stored_key
            });
            let limited = replaced.map(|old| ScramVerifier {
                until_ms: Some(old.until_ms.unwrap_or(end_ms).min(end_ms)),
                ..old.clone()
            });
            all.extend(limited.filter(|old| old.until_ms > Some(now_ms)).take(REPLACED_MAX));
        }
        all
    }

    fn derive(&self, hash: Hash, uid: &str, password: &[u8]) -> ScramVerifier {
        let salt = digest(&SHA256, format!("{uid} {}", hash.name()).as_bytes());
        let salt = &salt.as_ref()[..scram::SALT_BYTES];
        let key = digest(&SHA256, &[salt, password].concat()).as_ref().to_vec();
        let mut cached = self.0.lock();
        if cached.len() >= CACHED_MAX {
            cached.clear();
        }
        let derive = || Verifier::derive(hash, password, salt, scram::ITERATIONS);
        let Verifier { salt, iterations, stored_key, server_key, .. } =
            cached.entry(key).or_insert_with(derive).clone();
        let mechanism = hash.name().to_owned();
        let [salt, stored_key, server_key] = [salt, stored_key, server_key].map(Into::into);
        ScramVerifier { mechanism, salt, iterations, stored_key, server_key, until_ms: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_password_ends_after_the_overlap_which_can_be_shortened_but_not_extended() {
        let (verifiers, mut applied) = (Verifiers::default(), Vec::new());
        for (password, overlap_ms, now_ms, ends) in [
            ("a", 100, 0, &[][..]),
            ("b", 100, 10, &[110]),
            ("b", 900, 20, &[110]),
            ("c", 100, 30, &[130, 110]),
            ("b", 100, 40, &[140, 110]),
            ("b", 100, 110, &[140]),
            ("b", 0, 120, &[]),
        ] {
            let mechanisms = vec![Hash::Sha256];
            let user = ValidatedUser { name: "a/b".into(), mechanisms, secret: None, overlap_ms };
            applied = verifiers.plan(&user, "uid", password.as_bytes(), &applied, now_ms);
            let found: Vec<u64> = applied.iter().filter_map(|v| v.until_ms).collect();
            assert_eq!((&found[..], applied.len()), (ends, ends.len() + 1), "at {now_ms}");
        }
    }
}
