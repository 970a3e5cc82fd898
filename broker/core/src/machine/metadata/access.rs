//! Commands about policies, users, issuers, revocations and the cluster key.

use super::command::{Answer, Delete, MetadataError, check_not_internal, check_owner, not_found};
use super::security::*;
use imbl::OrdMap;
use std::sync::Arc;

/// An object that a resource can own.
pub(super) trait Owned: prost::Message + Clone + PartialEq {
    const KIND: &'static str;
    /// Full name, uid of the owner, and generation.
    fn header(&self) -> (&str, &str, u64);
    fn with_owner(&self, uid: &str) -> Self;
    fn all(security: &mut Security) -> &mut OrdMap<String, Arc<Self>>;
}

impl Owned for Policy {
    const KIND: &'static str = "policy";

    fn header(&self) -> (&str, &str, u64) {
        (&self.name, &self.owner_uid, self.generation)
    }

    fn with_owner(&self, uid: &str) -> Self {
        Self { owner_uid: uid.to_owned(), ..self.clone() }
    }

    fn all(security: &mut Security) -> &mut OrdMap<String, Arc<Self>> {
        &mut security.policies
    }
}

impl Owned for User {
    const KIND: &'static str = "user";

    fn header(&self) -> (&str, &str, u64) {
        (&self.name, &self.owner_uid, self.generation)
    }

    fn with_owner(&self, uid: &str) -> Self {
        Self { owner_uid: uid.to_owned(), ..self.clone() }
    }

    fn all(security: &mut Security) -> &mut OrdMap<String, Arc<Self>> {
        &mut security.users
    }
}

fn at_limit(kind: &str, limit: usize, unit: &str) -> MetadataError {
    MetadataError::Invalid(format!(
        "the cluster has no room for this {kind}: the limit is {limit} {unit}; delete unused ones"
    ))
}

impl Security {
    pub(super) fn apply_owned<T: Owned>(&mut self, change: &T) -> Result<Answer, MetadataError> {
        let (name, uid, generation) = change.header();
        check_not_internal(name)?;
        let Some(existing) = T::all(self).get(name).cloned() else {
            if T::all(self).len() >= OWNED_MAX {
                return Err(at_limit(T::KIND, OWNED_MAX, "of its kind"));
            }
            return self.store(change.clone(), None);
        };
        let (_, owner, stored) = existing.header();
        check_owner(name, owner, uid)?;
        // A delayed request must not restore a grant that its resource has withdrawn since.
        if !uid.is_empty() && uid == owner && generation < stored {
            return Err(MetadataError::Invalid(format!(
                "{name} already has generation {stored}, which is newer than {generation}; \
                 if its resource was restored from a backup, re-create it"
            )));
        }
        self.store(change.with_owner(if uid.is_empty() { owner } else { uid }), Some(&existing))
    }

    fn store<T: Owned>(&mut self, new: T, old: Option<&T>) -> Result<Answer, MetadataError> {
        let bytes = self.owned_bytes + new.encoded_len() - old.map_or(0, T::encoded_len);
        if bytes > OWNED_BYTES_MAX {
            return Err(at_limit(T::KIND, OWNED_BYTES_MAX >> 20, "MiB of policies and users"));
        }
        if old != Some(&new) {
            self.owned_bytes = bytes;
            T::all(self).insert(new.header().0.to_owned(), Arc::new(new));
        }
        Ok(Answer::Done)
    }

    pub(super) fn delete_owned<T: Owned>(
        &mut self,
        change: &Delete,
    ) -> Result<Answer, MetadataError> {
        let existing = T::all(self).get(&change.name).cloned();
        let existing = existing.ok_or_else(|| not_found(T::KIND, &change.name))?;
        check_owner(&change.name, existing.header().1, &change.owner_uid)?;
        if change.release {
            return self.store(existing.with_owner(""), Some(&existing));
        }
        self.owned_bytes -= existing.encoded_len();
        T::all(self).remove(&change.name);
        Ok(Answer::Done)
    }

    /// Returns the stored issuer if it has its keys from the same URL and CAs as `issuer`.
    fn with_same_source(&self, issuer: &Issuer) -> Option<&Issuer> {
        let stored = self.issuers.get(&issuer.name).filter(|_| !issuer.jwks_uri.is_empty())?;
        (stored.jwks_uri == issuer.jwks_uri && stored.jwks_ca == issuer.jwks_ca).then_some(stored)
    }

    /// Returns an issuer as it would be stored: fetched keys are kept while the URL is the same.
    pub fn with_fetched_keys(&self, change: &Issuer) -> Issuer {
        match self.issuers.get(&change.name) {
            Some(stored) if !change.jwks_uri.is_empty() && stored.jwks_uri == change.jwks_uri => {
                Issuer { keys: stored.keys.clone(), ..change.clone() }
            }
            _ => change.clone(),
        }
    }

    pub(super) fn apply_issuer(&mut self, change: &Issuer) -> Result<Answer, MetadataError> {
        if self.issuers.len() >= ISSUERS_MAX && !self.issuers.contains_key(&change.name) {
            return Err(at_limit("issuer", ISSUERS_MAX, "issuers"));
        }
        if self.with_same_source(change).is_none() {
            self.key_fetches.remove(&change.name);
        }
        Ok(self.store_issuer(self.with_fetched_keys(change)))
    }

    fn store_issuer(&mut self, issuer: Issuer) -> Answer {
        if self.issuers.get(&issuer.name).is_none_or(|stored| **stored != issuer) {
            self.issuers.insert(issuer.name.clone(), Arc::new(issuer));
        }
        Answer::Done
    }

    pub(super) fn delete_issuer(&mut self, name: &str) -> Result<Answer, MetadataError> {
        // `remove` copies a part of a shared map even if it lacks the key.
        if !self.issuers.contains_key(name) {
            return Err(not_found("issuer", name));
        }
        self.issuers.remove(name);
        self.key_fetches.remove(name);
        Ok(Answer::Done)
    }

    pub(super) fn begin_key_fetch(
        &mut self,
        change: &BeginKeyFetch,
    ) -> Result<Answer, MetadataError> {
        let has_url = self.issuers.get(&change.issuer).is_some_and(|i| !i.jwks_uri.is_empty());
        if !has_url || self.key_fetches.get(&change.issuer) != change.previous_ms.as_ref() {
            return Err(MetadataError::Stale);
        }
        self.key_fetches.insert(change.issuer.clone(), change.begun_ms);
        Ok(Answer::Done)
    }

    pub(super) fn set_issuer_keys(
        &mut self,
        SetIssuerKeys { issuer, begun_ms }: &SetIssuerKeys,
    ) -> Result<Answer, MetadataError> {
        let is_newest = self.key_fetches.get(&issuer.name) == Some(begun_ms);
        let stored = self.with_same_source(issuer).filter(|_| is_newest);
        let stored = stored.ok_or(MetadataError::Stale)?.clone();
        Ok(self.store_issuer(Issuer { keys: issuer.keys.clone(), ..stored }))
    }

    pub(super) fn revoke(&mut self, change: &Revocation) -> Answer {
        if let Some(of) = &change.of
            && self.revocations.get(of).is_none_or(|stored| stored.until_ms != change.until_ms)
        {
            self.revocations.insert(of.clone(), change.clone());
        }
        // Only one entry is removed, so a proposer with a wrong clock cannot empty the list.
        // Tenants can delete ServiceAccounts at will, which must not displace revoked principals.
        let rank = |(of, r): &(&Revoked, &Revocation)| {
            (r.until_ms > change.at_ms, matches!(of, Revoked::Principal(_)), r.at_ms)
        };
        if self.revocations.len() > REVOCATIONS_MAX
            && let Some(of) = self.revocations.iter().min_by_key(rank).map(|(of, _)| of.clone())
        {
            self.revocations_dropped += u64::from(self.is_revoked(&of, change.at_ms));
            self.revocations.remove(&of);
        }
        Answer::Done
    }

    pub(super) fn set_cluster_key(&mut self, key: &ClusterKey) -> Answer {
        self.cluster_key.get_or_insert(Arc::new(key.clone()));
        Answer::Done
    }
}
