//! Reads what the resources of a namespace declare. The caches of different kinds may lag behind
//! each other, so this asks the API server.

use super::Step;
use crate::context::Context;
use crate::declared::{Declared, full_name};
use crate::locate::{Blocked, FORCE_DELETE, Located, locate};
use crate::reason::Reason;
use kube::{Api, ResourceExt as _};
use std::collections::BTreeMap;
use weir_crds::order::Setup;
use weir_crds::{DeletionPolicy, Exchange, QueuePolicy, Subscription};
use weir_proto::v1;

/// Uid and generation of a resource, and whether it is being deleted.
pub(super) type Version = (Option<String>, Option<i64>, bool);

pub(super) fn version<K: Declared>(object: &K) -> Version {
    (object.uid(), object.meta().generation, object.meta().deletion_timestamp.is_some())
}

/// What a resource asks for.
pub(super) enum Intent<Spec> {
    Apply(Spec),
    Delete,
    Invalid,
}

/// The state after all resources of a namespace are reconciled.
#[derive(Default)]
pub(super) struct Goal {
    pub(super) setup: Setup,
    pub(super) exchanges: BTreeMap<String, Intent<v1::ApplyExchangeRequest>>,
    pub(super) invalid_policy: Option<String>,
    pub(super) invalid_subscriptions: Vec<String>,
    pub(super) versions: Vec<Version>,
}

impl Goal {
    /// `next` is the state after `step`.
    pub(super) async fn read(
        context: &Context,
        located: &Located,
        namespace: &str,
        next: &Setup,
        step: Step<'_>,
    ) -> Result<Self, Blocked> {
        let mut goal = Self { setup: next.clone(), ..Self::default() };
        goal.exchanges = goal.list::<Exchange>(context, located, namespace).await?;

        for (name, intent) in goal.list::<QueuePolicy>(context, located, namespace).await? {
            match intent {
                Intent::Apply(spec) => goal.setup.set_policy(&name, Some(&spec)),
                Intent::Delete => goal.setup.set_policy(&name, None),
                Intent::Invalid => goal.invalid_policy = Some(name),
            }
        }

        // There may be thousands of Subscriptions, so they are listed only if they can decide.
        if goal.invalid_policy.is_none() && !matches!(step, Step::Subscription(_)) {
            for (name, intent) in goal.list::<Subscription>(context, located, namespace).await? {
                match intent {
                    Intent::Apply(spec) => goal.setup.set_subscription(&name, &spec),
                    Intent::Delete => {}
                    Intent::Invalid => goal.invalid_subscriptions.push(name),
                }
            }
        }
        Ok(goal)
    }

    async fn list<K: Declared>(
        &mut self,
        context: &Context,
        located: &Located,
        namespace: &str,
    ) -> Result<BTreeMap<String, Intent<K::Spec>>, Blocked> {
        let api: Api<K> = Api::namespaced(context.client.clone(), namespace);
        let mut all = match api.list(&Default::default()).await {
            Ok(list) => list.items,
            // An upgrade may have left out the definition of the kind, or the right to read it.
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Vec::new(),
            Err(error) => {
                let message = format!("cannot list the {}: {error}", K::plural(&()));
                return Err(Blocked { reason: Reason::AwaitingResources, message });
            }
        };
        all.retain(|object| {
            let found = locate(context, namespace, object.cluster_ref());
            found.is_ok_and(|found| found.address == located.address)
        });
        self.versions.extend(all.iter().map(version));

        // Of two resources for one object, the older one counts unless it is being deleted.
        let is_deleted = |object: &K| object.meta().deletion_timestamp.is_some();
        all.sort_by_key(|object| (is_deleted(object), object.creation_timestamp()));

        let mut intents = BTreeMap::new();
        for object in &all {
            let is_kept = object.deletion_policy() == DeletionPolicy::Retain
                || object.annotations().contains_key(FORCE_DELETE);
            let intent = match object.validate_in(&located.cluster) {
                _ if is_deleted(object) && is_kept => continue,
                _ if is_deleted(object) => Intent::Delete,
                Ok(valid) => Intent::Apply(valid.spec),
                Err(_) => Intent::Invalid,
            };
            intents.entry(full_name(object)).or_insert(intent);
        }
        Ok(intents)
    }
}
