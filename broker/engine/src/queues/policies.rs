//! The policies of queues and exchanges. Changes return a version of the metadata that contains them.

use super::state::Queues;
use crate::declarations::Object;
use crate::error::{Error, ErrorKind};
use std::collections::BTreeSet;
use weir_core::machine::metadata::command::{
    ApplyQueuePolicy, CommandKind, Delete, DeleteQueuePolicy,
};
use weir_core::machine::metadata::state::{MetadataState, QueuePolicy};
use weir_core::pattern::name::namespace;
use weir_security::{Action, Resource, Session};

/// The pattern of all names in the namespace of a policy.
fn scope_of(policy: &str) -> String {
    format!("{}/#", namespace(policy))
}

/// Applies the change of a policy to a copy of the metadata, which can take long.
async fn try_on(mut copy: MetadataState, command: CommandKind) -> Result<MetadataState, Error> {
    let trial = tokio::task::spawn_blocking(move || copy.apply(&command.into()).map(|_| copy));
    let ended =
        |_| Error::new(ErrorKind::NotReady, "the check of the policy has ended early; retry");
    Ok(trial.await.map_err(ended)??)
}

impl Queues {
    /// A policy can drop the messages of any queue of its namespace, or divert them to any topic. So
    /// can a deletion, which lets another policy apply.
    pub fn authorize_policy(&self, session: &Session, name: &str, uid: &str) -> Result<(), Error> {
        let all = scope_of(name);
        for action in [Action::Manage, Action::Read, Action::Publish] {
            self.engine.authorize(session, action, Resource::Topic(&all))?;
        }
        for action in [Action::Manage, Action::Consume] {
            self.engine.authorize(session, action, Resource::Subscription(&all))?;
        }

        let meta = self.engine.view.metadata();
        if uid.is_empty()
            && meta.queue_policies.get(name).is_none_or(|old| old.owner_uid.is_empty())
        {
            return Ok(());
        }
        self.engine.authorize(session, Action::Administer, Resource::Cluster)
    }

    /// Returns the command that applies a policy, if the session may apply it.
    async fn admit_policy(
        &self,
        session: &Session,
        policy: QueuePolicy,
    ) -> Result<CommandKind, Error> {
        let QueuePolicy { name, owner_uid, .. } = &policy;
        self.authorize_policy(session, name, owner_uid)?;
        policy.check().map_err(|why| Error::new(ErrorKind::InvalidSpec, why))?;
        self.engine.admit_declaration(session, name, owner_uid, Object::QueuePolicy).await?;

        let at_ms = self.engine.view.stamp_ms();
        Ok(CommandKind::ApplyQueuePolicy(ApplyQueuePolicy { policy, at_ms }))
    }

    /// Creates or replaces a policy.
    pub async fn apply_policy(&self, session: &Session, policy: QueuePolicy) -> Result<u64, Error> {
        let name = policy.name.clone();
        let command = self.admit_policy(session, policy).await?;
        self.change_policy(session, "ApplyQueuePolicy", &name, command).await
    }

    /// Checks that policies could be applied in this order. The iterator may compile patterns, so it
    /// is read only up to the first refusal. Returns the version of the metadata.
    pub async fn check_policies(
        &self,
        session: &Session,
        policies: impl Iterator<Item = Result<QueuePolicy, Error>>,
    ) -> Result<u64, Error> {
        self.catch_up().await?;
        let mut trial = MetadataState::clone(&self.engine.view.metadata());
        let version = trial.version;

        let mut names = BTreeSet::new();
        for policy in policies {
            let policy = policy?;
            // With distinct names, the limits of policies also bound the work of a request.
            if !names.insert(policy.name.clone()) {
                let text = format!("policy {} is listed twice; list it once", policy.name);
                return Err(Error::new(ErrorKind::InvalidSpec, text));
            }

            let command = self.admit_policy(session, policy).await?;
            let _turn = self.changing_policy.lock().await;
            trial = try_on(trial, command).await?;
        }
        Ok(version)
    }

    /// Deletes a policy, or removes its owner. Fails with [`ErrorKind::NotFound`].
    pub async fn delete_policy(&self, session: &Session, change: Delete) -> Result<u64, Error> {
        let Delete { name, owner_uid, release } = change;
        self.authorize_policy(session, &name, &owner_uid)?;
        self.catch_up().await?;
        if self.engine.view.metadata().queue_policies.get(&name).is_none() {
            return Err(Error::new(ErrorKind::NotFound, format!("policy {name} does not exist")));
        }

        let action = if release { "ReleaseQueuePolicy" } else { "DeleteQueuePolicy" };
        let at_ms = self.engine.view.stamp_ms();
        let change = DeleteQueuePolicy { name: name.clone(), owner_uid, release, at_ms };
        self.change_policy(session, action, &name, CommandKind::DeleteQueuePolicy(change)).await
    }

    /// A change can rewrite all queues of a namespace, on the core of every broker. A broker therefore
    /// proposes one at a time, and first tries it on a copy to keep refusals out of the log.
    async fn change_policy(
        &self,
        session: &Session,
        action: &str,
        name: &str,
        command: CommandKind,
    ) -> Result<u64, Error> {
        self.catch_up().await?;
        let _turn = self.changing_policy.lock().await;

        let copy = MetadataState::clone(&self.engine.view.metadata());
        try_on(copy, command.clone()).await?;

        self.audited(session, action, name, command).await?;
        Ok(self.engine.view.metadata().version)
    }

    /// Finds a policy by its full name.
    pub fn policy(&self, session: &Session, name: &str) -> Result<Option<QueuePolicy>, Error> {
        self.engine.authorize(session, Action::Describe, Resource::Topic(&scope_of(name)))?;
        Ok(self.engine.view.metadata().queue_policies.get(name).cloned())
    }

    /// Returns up to `count` policies that the session may describe, from a full name on.
    pub fn policies(&self, session: &Session, from: &str, count: usize) -> Vec<QueuePolicy> {
        let shows = |policy: &&QueuePolicy| {
            self.engine.access.shows(
                session,
                Action::Describe,
                Resource::Topic(&scope_of(&policy.name)),
            )
        };

        let meta = self.engine.view.metadata();
        let later = meta.queue_policies.all().skip_while(|policy| policy.name.as_str() < from);
        later.filter(shows).take(count).cloned().collect()
    }

    /// The policy that applies to an exchange. It is not authorized.
    pub fn policy_of_exchange(&self, name: &str) -> Option<QueuePolicy> {
        let meta = self.engine.view.metadata();
        meta.queue_policies.get(&meta.routes.policy_of(name)?.policy).cloned()
    }
}
