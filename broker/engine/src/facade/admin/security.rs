//! Administration of policies, users, issuers and revocations. Every request needs the action
//! Administer: a policy can grant everything in its namespace.

use crate::error::{Error, ErrorKind};
use crate::facade::broker::Broker;
use weir_core::machine::metadata::command::{CommandKind, Delete};
use weir_core::machine::metadata::security::{
    Issuer, OWNED_BYTES_MAX, OWNED_MAX, Policy, Revocation, Revoked, Security, Usage, User,
};
use weir_core::machine::metadata::state::MetadataState;
use weir_security::{Action, Resource, Session};

/// One namespace may use 1/4 of the cluster's capacity for policies and users.
const NAMESPACE_SHARE: usize = 4;

/// Refuses a change with which a namespace grows beyond its share. This is checked before the
/// proposal, so concurrent changes can exceed the share by their own size.
fn check_share(before: Usage, after: Usage) -> Result<(), Error> {
    let count_max = OWNED_MAX / NAMESPACE_SHARE;
    let bytes_max = OWNED_BYTES_MAX / NAMESPACE_SHARE;
    if after.count <= count_max.max(before.count) && after.bytes <= bytes_max.max(before.bytes) {
        return Ok(());
    }
    let text = format!(
        "a namespace has room for {count_max} policies and users of {} MiB; delete unused ones",
        bytes_max >> 20
    );
    Err(Error::new(ErrorKind::Invalid, text))
}

impl Broker {
    fn authorize_administrator(&self, session: &Session) -> Result<(), Error> {
        self.engine.authorize(session, Action::Administer, Resource::Cluster)
    }

    fn check_policy_fits(&self, stored: &Security, policy: &Policy) -> Result<(), Error> {
        self.check_cost(policy)?;
        let used = stored.usage_beside(&policy.name);
        check_share(used, used.with(policy, stored.policies.get(&policy.name)))
    }

    /// Tries policies on a copy of the metadata, and returns the version of the metadata. The names
    /// that each lists for a subject are added only to those of the stored policies.
    pub async fn check_policies(
        &self,
        session: &Session,
        policies: Vec<Policy>,
    ) -> Result<u64, Error> {
        self.authorize_administrator(session)?;
        let mut trial = MetadataState::clone(&self.engine.view.metadata());
        let version = trial.version;

        for policy in policies {
            self.check_policy_fits(&trial.security, &policy)?;
            trial.apply(&CommandKind::ApplyPolicy(policy).into())?;
            tokio::task::consume_budget().await;
        }
        Ok(version)
    }

    /// Creates or changes a policy.
    pub async fn apply_policy(&self, session: &Session, policy: Policy) -> Result<u64, Error> {
        self.authorize_administrator(session)?;
        self.check_policy_fits(&self.engine.view.metadata().security, &policy)?;
        let act = self.act(session, "ApplyPolicy", &policy.name);
        act.end(self.change(CommandKind::ApplyPolicy(policy)).await)
    }

    /// Deletes a policy, or removes its owner.
    pub async fn delete_policy(&self, session: &Session, change: Delete) -> Result<u64, Error> {
        self.authorize_administrator(session)?;
        let act = self.deletion(session, "Policy", &change);
        act.end(self.change(CommandKind::DeletePolicy(change)).await)
    }

    /// Creates or changes a user.
    pub async fn apply_user(&self, session: &Session, user: User) -> Result<u64, Error> {
        self.authorize_administrator(session)?;
        let stored = self.engine.view.metadata().security.clone();
        let used = stored.usage_beside(&user.name);
        check_share(used, used.with(&user, stored.users.get(&user.name)))?;
        let act = self.act(session, "ApplyUser", &user.name);
        act.end(self.change(CommandKind::ApplyUser(user)).await)
    }

    /// Deletes a user, or removes its owner.
    pub async fn delete_user(&self, session: &Session, change: Delete) -> Result<u64, Error> {
        self.authorize_administrator(session)?;
        let act = self.deletion(session, "User", &change);
        act.end(self.change(CommandKind::DeleteUser(change)).await)
    }

    /// Creates or changes an issuer. The periodic update of `seen_ms` is not audited.
    pub async fn apply_issuer(&self, session: &Session, issuer: Issuer) -> Result<u64, Error> {
        self.authorize_administrator(session)?;
        let security = self.engine.view.metadata().security.clone();
        let is_update = security.issuers.get(&issuer.name).is_some_and(|stored| {
            // an earlier time could begin the outage grace
            issuer.seen_ms >= stored.seen_ms
                && **stored
                    == Issuer { seen_ms: stored.seen_ms, ..security.with_fetched_keys(&issuer) }
        });
        if is_update {
            return self.change(CommandKind::ApplyIssuer(issuer)).await;
        }
        let act = self.act(session, "ApplyIssuer", &issuer.name);
        act.end(self.change(CommandKind::ApplyIssuer(issuer)).await)
    }

    /// Deletes an issuer.
    pub async fn delete_issuer(&self, session: &Session, name: String) -> Result<u64, Error> {
        self.authorize_administrator(session)?;
        let act = self.act(session, "DeleteIssuer", &name);
        act.end(self.change(CommandKind::DeleteIssuer(name)).await)
    }

    /// Refuses credentials until a time, in ms since the epoch. A time in the past ends that.
    pub async fn revoke(
        &self,
        session: &Session,
        of: Revoked,
        until_ms: u64,
    ) -> Result<u64, Error> {
        self.authorize_administrator(session)?;
        let at_ms = self.engine.view.now().log_ms;
        let (Revoked::ServiceAccountUid(name) | Revoked::Principal(name)) = &of;
        let act =
            self.act(session, if until_ms > at_ms { "Revoke" } else { "EndRevocation" }, name);
        let revocation = Revocation { of: Some(of), until_ms, at_ms };
        act.end(self.change(CommandKind::Revoke(revocation)).await)
    }

    /// Returns the stored policies, users, issuers and revocations, without the cluster key.
    pub fn security(&self, session: &Session) -> Result<Security, Error> {
        self.authorize_administrator(session)?;
        if !self.engine.view.is_metadata_current() {
            let text = "broker not ready: its metadata has not caught up; retry";
            return Err(Error::new(ErrorKind::NotReady, text));
        }
        Ok(Security { cluster_key: None, ..self.engine.view.metadata().security.clone() })
    }

    /// Returns the name of this broker, for a report about its security.
    pub fn name(&self, session: &Session) -> Result<String, Error> {
        self.authorize_administrator(session)?;
        let view = &self.engine.view;
        Ok(view.metadata().broker(view.broker).map(|b| b.name.clone()).unwrap_or_default())
    }
}
