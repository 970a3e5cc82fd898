//! The part of the metadata from which brokers authenticate and authorize. The core stores it and
//! limits its size, but does not interpret rules or keys. Its commands are in `access.rs`.

mod objects;

pub use objects::*;

use imbl::OrdMap;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

// Replicas apply these limits, so a change needs a feature level.

/// Limit of policies, and limit of users.
pub const OWNED_MAX: usize = 10_000;
/// Limit of all policies and users together, encoded, in bytes. Issuers and revocations do not
/// count, so that tenants cannot prevent their changes.
pub const OWNED_BYTES_MAX: usize = 32 << 20;
/// Limit of one encoded policy, user or issuer, in bytes.
pub const OBJECT_BYTES_MAX: usize = 256 << 10;
/// Limit of issuers.
pub const ISSUERS_MAX: usize = 32;
/// Limit of revocations.
pub const REVOCATIONS_MAX: usize = 10_000;
/// Limit of the uid or the name in a revocation, in bytes.
pub const REVOKED_BYTES_MAX: usize = 600;

/// Policies, users, issuers and revocations. The maps are persistent, and a command that changes
/// nothing does not touch them. So `ptr_eq` with an earlier clone of a map shows in constant time
/// that it is unchanged, and `diff` visits only the changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Security {
    /// Policies by full name.
    pub policies: OrdMap<String, Arc<Policy>>,
    /// Users by full name.
    pub users: OrdMap<String, Arc<User>>,
    /// Issuers by name.
    pub issuers: OrdMap<String, Arc<Issuer>>,
    /// Beginning of the last fetch from an issuer's current URL, ms since the epoch, by its name.
    pub key_fetches: OrdMap<String, u64>,
    /// Revocations. Expired ones remain until their space is needed.
    pub revocations: OrdMap<Revoked, Revocation>,
    /// Number of revocations that were removed before their end because the list was full.
    pub revocations_dropped: u64,
    /// The cluster's key, once a broker has needed it.
    pub cluster_key: Option<Arc<ClusterKey>>,
    /// Encoded size of all policies and users, in bytes.
    pub owned_bytes: usize,
}

/// The space that the policies and users of a namespace take.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Their number.
    pub count: usize,
    /// Their encoded size, in bytes.
    pub bytes: usize,
}

impl Usage {
    /// Returns the usage once `new` is stored, in the place of `old` if there is one.
    pub fn with<T: Message>(self, new: &T, old: Option<&Arc<T>>) -> Self {
        let bytes = self.bytes + new.encoded_len() - old.map_or(0, |old| old.encoded_len());
        Self { count: self.count + usize::from(old.is_none()), bytes }
    }
}

impl Security {
    /// Returns the usage of the namespace of a full name.
    pub fn usage_beside(&self, name: &str) -> Usage {
        let (namespace, _) = name.split_once('/').unwrap_or_default();
        // `0` is the character after `/`
        let within = format!("{namespace}/")..format!("{namespace}0");
        let users = self.users.range(within.clone());
        let usage = users.fold(Usage::default(), |sum, (_, user)| sum.with(&**user, None));
        self.policies.range(within).fold(usage, |sum, (_, policy)| sum.with(&**policy, None))
    }

    /// Returns true if credentials are revoked at a time, in ms since the epoch.
    pub fn is_revoked(&self, of: &Revoked, now_ms: u64) -> bool {
        self.revocations.get(of).is_some_and(|revocation| now_ms < revocation.until_ms)
    }
}

/// Encoding of [`Security`] in checkpoints.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StoredSecurity {
    #[prost(message, repeated, tag = "1")]
    policies: Vec<Policy>,
    #[prost(message, repeated, tag = "2")]
    users: Vec<User>,
    #[prost(message, repeated, tag = "3")]
    issuers: Vec<Issuer>,
    #[prost(btree_map = "string, uint64", tag = "4")]
    key_fetches: BTreeMap<String, u64>,
    #[prost(message, repeated, tag = "5")]
    revocations: Vec<Revocation>,
    #[prost(uint64, tag = "6")]
    revocations_dropped: u64,
    #[prost(message, optional, tag = "7")]
    cluster_key: Option<ClusterKey>,
}

impl From<&Security> for StoredSecurity {
    fn from(security: &Security) -> Self {
        fn values<T: Clone>(map: &OrdMap<String, Arc<T>>) -> Vec<T> {
            map.values().map(|value| T::clone(value)).collect()
        }
        Self {
            policies: values(&security.policies),
            users: values(&security.users),
            issuers: values(&security.issuers),
            key_fetches: security.key_fetches.clone().into_iter().collect(),
            revocations: security.revocations.values().cloned().collect(),
            revocations_dropped: security.revocations_dropped,
            cluster_key: security.cluster_key.as_deref().cloned(),
        }
    }
}

impl From<StoredSecurity> for Security {
    fn from(stored: StoredSecurity) -> Self {
        let policy_bytes = stored.policies.iter().map(Message::encoded_len);
        let revocations = stored.revocations.into_iter();
        Self {
            owned_bytes: policy_bytes.chain(stored.users.iter().map(Message::encoded_len)).sum(),
            policies: stored.policies.into_iter().map(|p| (p.name.clone(), Arc::new(p))).collect(),
            users: stored.users.into_iter().map(|u| (u.name.clone(), Arc::new(u))).collect(),
            issuers: stored.issuers.into_iter().map(|i| (i.name.clone(), Arc::new(i))).collect(),
            key_fetches: stored.key_fetches.into(),
            revocations: revocations.filter_map(|r| Some((r.of.clone()?, r))).collect(),
            revocations_dropped: stored.revocations_dropped,
            cluster_key: stored.cluster_key.map(Arc::new),
        }
    }
}
