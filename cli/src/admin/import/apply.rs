//! The calls of an import. All are idempotent, and are repeated through a failover.

use super::existing::Existing;
use super::plan::Plan;
use super::precedence::by_priority;
use super::topology::Topology;
use crate::admin::caller::Caller;
use crate::admin::common::found;
use anyhow::Context as _;
use prost::Message as _;
use std::collections::BTreeSet;
use std::time::Duration;
use weir_client::{Client, Error};
use weir_proto::queues::DEFINITIONS_MAX;
use weir_proto::v1;
use weir_proto::v1::queues_client::QueuesClient;
use weir_proto::v1::security_client::SecurityClient;

/// Size of the AccessPolicies that are checked together, in bytes. A request may have 4 MiB.
const CHECKED_BYTES_MAX: usize = 3 << 20;
/// Time for which a check is repeated. Giving up leaves nothing half done.
const CHECK_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a call is repeated. Each attempt keeps what earlier ones have created.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);

/// Reads the objects that may affect a plan.
pub(super) async fn read_existing(client: &Client, plan: &Plan) -> anyhow::Result<Existing> {
    let cluster = client.cluster();
    let v1::GetMetadataResponse { feature_level, topics, subscriptions, .. } = &cluster.metadata;
    let mut existing = Existing {
        feature_level: *feature_level,
        topics: topics.iter().map(|topic| (topic.name.clone(), topic.temporary)).collect(),
        subscriptions: subscriptions.iter().map(|s| (s.name.clone(), s.clone())).collect(),
        ..Default::default()
    };

    for exchange in client.exchanges().await.map_err(weir_admin::versions::or_too_old)? {
        existing.exchanges.insert(exchange.name.clone(), exchange);
    }
    for policy in client.queue_policies().await? {
        existing.policies.insert(policy.name, policy.spec.unwrap_or_default());
    }

    let mut sources = BTreeSet::from_iter(plan.topology.bindings.iter().map(|b| b.source.clone()));
    sources.retain(|source| existing.exchanges.contains_key(source));
    let bindings = client.bindings(&Vec::from_iter(sources)).await?;
    existing.bindings = bindings.into_iter().filter_map(|status| status.binding).collect();

    let mut security = SecurityClient::new(client.any_broker().await?);
    for grants in &plan.grants {
        let request = v1::GetRequest { name: grants.request.name.clone() };
        let stored = found(security.get_policy(request).await)
            .context("cannot import permissions; --no-permissions leaves them out")?;
        existing.access_policies.extend(stored.map(|policy| (policy.name, policy.rules)));

        let user = found(security.get_user(v1::GetRequest { name: grants.user.clone() }).await)?;
        existing.users.extend(user.map(|user| user.name));
    }
    Ok(existing)
}

/// Lets a broker check a plan. Objects that count for the same limits are checked together.
pub(super) async fn check(client: &Client, plan: &Plan) -> anyhow::Result<()> {
    let caller = Caller::new(client, CHECK_RETRY_TIMEOUT).await?;
    if let Some(whole) = batches(&plan.topology, usize::MAX).pop() {
        declare(&caller, &v1::DeclareDefinitionsRequest { validate_only: true, ..whole }).await?;
    }

    let mut preceding = by_priority(&plan.policies);
    if let policy @ Some(_) = preceding.pop() {
        let request = v1::ApplyQueuePolicyRequest { policy, validate_only: true, preceding };
        send_policy(&caller, &request).await.context("the policies are refused")?;
    }

    for request in &grant_checks(plan) {
        let call =
            |at| async move { SecurityClient::new(at).check_policies(request.clone()).await };
        let checked = caller.send(call).await;
        checked.context("cannot import permissions; --no-permissions leaves them out")?;
    }
    Ok(())
}

/// Returns as few requests as hold all AccessPolicies.
fn grant_checks(plan: &Plan) -> Vec<v1::CheckPoliciesRequest> {
    let mut requests = Vec::<v1::CheckPoliciesRequest>::new();
    let mut used = 0;
    for grants in &plan.grants {
        let policy = grants.request.clone();
        let bytes = policy.encoded_len();
        match requests.last_mut() {
            Some(last) if used + bytes <= CHECKED_BYTES_MAX => {
                last.policies.push(policy);
                used += bytes;
            }
            _ => {
                requests.push(v1::CheckPoliciesRequest { policies: vec![policy] });
                used = bytes;
            }
        }
    }
    requests
}

pub(super) async fn create(
    client: &Client,
    plan: &Plan,
    existing: &Existing,
) -> anyhow::Result<()> {
    let (early, late) = existing.schedule_policies(plan);
    let caller = Caller::new(client, RETRY_TIMEOUT).await?;
    let mut version: u64 = 0;

    for policy in early {
        version = version.max(apply_policy(&caller, policy).await?);
    }
    for request in batches(&plan.topology, DEFINITIONS_MAX) {
        version = version.max(declare(&caller, &request).await?);
    }
    for policy in late {
        version = version.max(apply_policy(&caller, policy).await?);
    }

    for grants in &plan.grants {
        let request = &grants.request;
        let call = |at| async move { SecurityClient::new(at).apply_policy(request.clone()).await };
        let applied = caller.send(call).await;
        version = version.max(applied.with_context(|| format!("AccessPolicy {}", request.name))?);
    }

    weir_admin::change::spread(client, version).await;
    Ok(())
}

/// Returns requests of up to `size` definitions, in which both ends of a binding precede it.
fn batches(topology: &Topology, size: usize) -> Vec<v1::DeclareDefinitionsRequest> {
    let mut exchanges = (topology.exchanges.clone().into_iter())
        .map(|(name, spec)| v1::ExchangeDefinition { name, spec: Some(spec) });
    let mut queues = topology.queues.clone().into_iter().map(|(name, arguments)| {
        v1::QueueDefinition { name, arguments: arguments.into_iter().collect() }
    });
    let mut bindings = topology.bindings.iter().cloned();

    let next = || {
        let exchanges = Vec::from_iter(exchanges.by_ref().take(size));
        let room = size - exchanges.len();
        let queues = Vec::from_iter(queues.by_ref().take(room));
        let bindings = Vec::from_iter(bindings.by_ref().take(room - queues.len()));
        v1::DeclareDefinitionsRequest { exchanges, queues, bindings, ..Default::default() }
    };
    let empty = v1::DeclareDefinitionsRequest::default();
    std::iter::repeat_with(next).take_while(|request| *request != empty).collect()
}

async fn declare(
    caller: &Caller<'_>,
    request: &v1::DeclareDefinitionsRequest,
) -> Result<u64, Error> {
    let call = |at| async move { QueuesClient::new(at).declare_definitions(request.clone()).await };
    caller.send(call).await
}

async fn apply_policy(caller: &Caller<'_>, policy: v1::QueuePolicy) -> anyhow::Result<u64> {
    let subject = format!("policy {}", policy.name);
    send_policy(caller, &policy.into()).await.context(subject)
}

async fn send_policy(
    caller: &Caller<'_>,
    request: &v1::ApplyQueuePolicyRequest,
) -> Result<u64, Error> {
    let call = |at| async move { QueuesClient::new(at).apply_queue_policy(request.clone()).await };
    caller.send(call).await
}
