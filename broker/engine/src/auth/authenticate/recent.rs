//! What a broker remembers of recent credentials. Any caller can fill these tables, so each is
//! bounded.

use super::trust::{Cause, Trust};
use crate::auth::login::Identity;
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use weir_security::jwt::{Issuer, Unverified};

/// A table keeps at least this many of its last entries, and at most twice as many.
pub(super) const ENTRIES_MIN: usize = 10_000;
/// Limit of unknown key ids of an issuer.
pub(super) const KEY_IDS_MAX: usize = 16;
/// Time for which an unknown key id is reported, in ms.
const KEY_ID_KEPT_MS: u64 = 60_000;
/// Failures of one address in one second that are answered at once.
const FAILURES_PER_SECOND: u32 = 10;

/// Keyed hash of a credential.
pub(super) type Digest = [u8; 32];

/// The newer and the older half of a cache. The older is dropped when the newer is full.
struct Halves<V>([HashMap<Digest, V>; 2]);

impl<V> Default for Halves<V> {
    fn default() -> Self {
        Self(Default::default())
    }
}

impl<V> Halves<V> {
    fn get(&self, digest: &Digest) -> Option<&V> {
        self.0.iter().find_map(|half| half.get(digest))
    }

    fn insert(&mut self, digest: Digest, value: V) {
        if self.0[0].len() == ENTRIES_MIN {
            self.0[1] = std::mem::take(&mut self.0[0]);
        }
        self.0[0].insert(digest, value);
    }
}

/// Results of verifications. Refusals are separate, so that they cannot displace valid credentials.
#[derive(Default)]
pub(super) struct Results {
    valid: Halves<Arc<Identity>>,
    /// each with the generation of the rules that refused it
    refused: Halves<(u64, Cause)>,
}

impl Results {
    /// Returns the result for a credential, unless a verification could have another one now.
    pub(super) fn find(
        &self,
        digest: &Digest,
        trust: &Trust,
        now_ms: u64,
    ) -> Option<Result<Arc<Identity>, Cause>> {
        let valid = self.valid.get(digest).filter(|i| trust.check_proof(i, now_ms).is_ok());
        valid.cloned().map(Ok).or_else(|| {
            let (generation, cause) = self.refused.get(digest)?;
            (*generation == trust.generation).then_some(Err(*cause))
        })
    }

    /// Stores a result. A refusal must be one that time alone does not change.
    pub(super) fn insert(
        &mut self,
        digest: Digest,
        trust: &Trust,
        result: Result<Arc<Identity>, Cause>,
    ) {
        match result {
            Ok(identity) => self.valid.insert(digest, identity),
            Err(cause) => self.refused.insert(digest, (trust.generation, cause)),
        }
    }

    pub(super) fn identities(&self) -> Vec<Arc<Identity>> {
        self.valid.0.iter().flat_map(HashMap::values).cloned().collect()
    }
}

/// Key ids that tokens named, each with its last time, by the value of `iss`.
#[derive(Default)]
pub(super) struct UnknownKeys(HashMap<String, VecDeque<(String, u64)>>);

impl UnknownKeys {
    pub(super) fn insert(&mut self, token: Unverified, issuers: &[Issuer], now_ms: u64) {
        let ids = self.0.entry(token.issuer).or_default();
        ids.retain(|(id, _)| *id != token.key_id);
        ids.push_front((token.key_id, now_ms));
        ids.truncate(KEY_IDS_MAX);
        self.0.retain(|name, _| issuers.iter().any(|issuer| issuer.issuer == *name));
    }

    /// The recent key ids that an issuer still lacks.
    pub(super) fn of(&self, issuer: &Issuer, now_ms: u64) -> impl Iterator<Item = &String> {
        let ids = self.0.get(&issuer.issuer).into_iter().flatten();
        let recent = ids.filter(move |(_, at_ms)| now_ms.abs_diff(*at_ms) < KEY_ID_KEPT_MS);
        recent.map(|(id, _)| id).filter(|id| !issuer.keys.iter().any(|key| key.id == **id))
    }
}

/// Wrong passwords and signatures in the current second, by address.
#[derive(Default)]
pub(super) struct Failures {
    second: u64,
    counts: HashMap<Option<IpAddr>, u32>,
}

impl Failures {
    /// Counts a failure; returns true if its answer is to be delayed.
    pub(super) fn count(&mut self, source: Option<IpAddr>, now_ms: u64) -> bool {
        if self.second != now_ms / 1_000 {
            *self = Self { second: now_ms / 1_000, counts: HashMap::new() };
        }
        self.counts.len() == ENTRIES_MIN
            || *self.counts.entry(source).and_modify(|n| *n += 1).or_insert(1) > FAILURES_PER_SECOND
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::login::Proof;
    use weir_security::Principal;

    #[test]
    fn a_flood_of_refusals_is_bounded_and_displaces_no_valid_credential() {
        let (mut results, trust) = (Results::default(), Trust::default());
        let digest = |n: u32| Digest::try_from(n.to_be_bytes().repeat(8)).unwrap();
        let identity = Identity::new(Principal::user("a", "b"), None, Proof::Transport);
        results.insert(digest(0), &trust, Ok(identity));
        (1..=60_000).for_each(|n| results.insert(digest(n), &trust, Err(Cause::Malformed)));
        assert!(results.refused.0.iter().all(|half| half.len() <= ENTRIES_MIN));
        assert!(results.find(&digest(0), &trust, 0).unwrap().is_ok());
        assert!(results.find(&digest(60_000), &trust, 0).unwrap().is_err());
        let changed = trust.update(Arc::default(), &Default::default());
        assert!(results.find(&digest(60_000), &changed, 0).is_none());
    }

    #[test]
    fn only_the_last_unknown_keys_of_known_issuers_are_kept() {
        let issuers = [Issuer { issuer: "0".into(), ..Default::default() }];
        let mut keys = UnknownKeys::default();
        for n in 0..1_000 {
            let token = Unverified { issuer: (n % 10).to_string(), key_id: n.to_string() };
            keys.insert(token, &issuers, 0);
        }
        assert_eq!((keys.0.len(), keys.of(&issuers[0], 0).count()), (1, KEY_IDS_MAX));
        assert_eq!(keys.of(&issuers[0], KEY_ID_KEPT_MS).count(), 0);
    }

    #[test]
    fn the_eleventh_failure_of_an_address_in_a_second_is_delayed() {
        let (mut failures, address) = (Failures::default(), |n: u32| Some(n.to_be_bytes().into()));
        assert_eq!((1..20).find(|ms| failures.count(address(1), *ms)), Some(11));
        assert!(!failures.count(address(2), 999) && !failures.count(address(1), 1_000));
        (0..20_000).for_each(|n| _ = failures.count(address(n), 1_000));
        assert_eq!(failures.counts.len(), ENTRIES_MIN);
    }
}
