//! Restores queue policies before the commit. Otherwise a queue would discard its expired messages
//! before it has the dead-letter exchange of its policy. Policies that exist are kept.

use crate::format::{Catalog, Subscription};
use crate::{SharedObserver, calls};
use anyhow::{Context as _, ensure};
use std::collections::{HashMap, HashSet};
use weir_client::Client;
use weir_proto::policy::{DROPPING_KEYS, Ranked, Ranking};
use weir_proto::v1;
use weir_proto::v1::queues_client::QueuesClient;

/// Returns the policies that the cluster lacks. Fails if the restore could discard messages.
pub(super) async fn missing(
    client: &Client,
    catalog: &Catalog,
    observer: &SharedObserver,
) -> anyhow::Result<Vec<v1::QueuePolicy>> {
    let is_concerned = catalog.needs_queues() || catalog.has_queue_settings();
    let existing = if is_concerned { client.queue_policies().await? } else { Vec::new() };

    let mut missing = Vec::new();
    for saved in &catalog.queue_policies {
        match existing.iter().find(|policy| policy.name == saved.name) {
            None => missing.push(saved.clone()),
            Some(kept) if kept.spec == saved.spec => {}
            Some(kept) => observer
                .note(format!("queue policy {} differs from the backup, and is kept", kept.name)),
        }
    }

    let afterwards = Ranking::of(existing.iter().chain(&missing));
    let subscriptions = &client.cluster().metadata.subscriptions;
    check_dead_letters(catalog, subscriptions, &afterwards)?;
    check_limits(catalog, &afterwards)?;
    check_other_queues(catalog, subscriptions, &afterwards, &missing)?;
    Ok(missing)
}

/// Each queue must keep a dead-letter exchange, and be paused until that has its bindings.
fn check_dead_letters(
    catalog: &Catalog,
    existing: &[v1::Subscription],
    afterwards: &Ranking<'_>,
) -> anyhow::Result<()> {
    let saved = Ranking::of(&catalog.queue_policies);
    let existing: HashMap<_, _> = existing.iter().map(|found| (&found.name, found)).collect();

    for Subscription { name, queue, .. } in &catalog.subscriptions {
        if saved.dead_letters(name, queue.as_ref()).is_none() {
            continue;
        }
        ensure!(
            afterwards.dead_letters(name, queue.as_ref()).is_some(),
            "the queue policies of the cluster give {name} no dead-letter exchange, and those of \
             the backup do; change or delete them with `weir queue-policy`"
        );

        let Some(found) = existing.get(name) else { continue };
        ensure!(
            afterwards.dead_letters(name, found.queue.as_ref()).is_some(),
            "subscription {name} lacks the dead-letter exchange that it has in the backup; delete it \
             first, and apply its resource after the restore"
        );
        ensure!(
            found.spec.as_ref().is_none_or(|spec| spec.paused),
            "queue {name} could discard dead letters before their bindings are restored; pause it \
             with `weir subscription pause`, and resume it afterwards"
        );
    }
    Ok(())
}

/// A policy of the cluster must not drop restored messages. It may be the mistake that the restore undoes.
fn check_limits(catalog: &Catalog, afterwards: &Ranking<'_>) -> anyhow::Result<()> {
    let saved = Ranking::of(&catalog.queue_policies);
    let limit = |policy: Option<Ranked<'_>>, key: &str| {
        let text = policy.and_then(|policy| policy.spec.definition.get(key));
        text.and_then(|text| text.parse().ok()).unwrap_or(u64::MAX)
    };

    for Subscription { name, queue, .. } in &catalog.subscriptions {
        let Some(queue) = queue else { continue };
        let Some(gets) = afterwards.of_queue(name, queue) else { continue };
        let had = saved.of_queue(name, queue);
        for key in DROPPING_KEYS {
            ensure!(
                limit(Some(gets), key) >= limit(had, key),
                "queue policy {} gives {name} a lower {key} than the backup's policies, and could drop \
                 restored messages; change it, or exempt the queue by a policy of higher priority",
                gets.name
            );
        }
    }
    Ok(())
}

/// A restored policy must not apply to a queue outside of the restore, which may have messages.
fn check_other_queues(
    catalog: &Catalog,
    existing: &[v1::Subscription],
    afterwards: &Ranking<'_>,
    missing: &[v1::QueuePolicy],
) -> anyhow::Result<()> {
    let restored: HashSet<&String> = catalog.topics.iter().map(|topic| &topic.name).collect();

    for v1::Subscription { name, queue, .. } in existing {
        let queue = queue.as_ref().filter(|_| !restored.contains(name));
        let Some(policy) = queue.and_then(|queue| afterwards.of_queue(name, queue)) else {
            continue;
        };
        ensure!(
            missing.iter().all(|new| new.name != policy.name),
            "queue policy {} of the backup would also act on the existing queue {name}; see \
             `weir backup inspect`, and first create the policy with `weir queue-policy set`",
            policy.name
        );
    }
    Ok(())
}

pub(super) async fn create(client: &Client, policies: &[v1::QueuePolicy]) -> anyhow::Result<()> {
    for policy in policies {
        let applied = calls::anywhere(client, |channel| {
            let policy = v1::ApplyQueuePolicyRequest::from(policy.clone());
            async move { QueuesClient::new(channel).apply_queue_policy(policy).await }
        });
        applied.await.with_context(|| format!("cannot restore queue policy {}", policy.name))?;
    }
    Ok(())
}
