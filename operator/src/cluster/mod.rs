//! Reconciles a StreamCluster: dereference → plan → apply → call the brokers → status. All
//! decisions are in [`plan`].

mod archive;
mod balance;
pub mod build;
mod calls;
mod cause;
mod claim_metadata;
mod claim_owner;
pub mod claims;
mod config;
mod data_loss;
mod error;
mod exemption;
pub(crate) mod finalizer;
mod findings;
pub mod hibernation;
pub mod kstatus;
mod lost;
pub mod names;
mod network;
mod observe;
mod outage;
mod owned;
pub mod plan;
mod queue;
mod recovery;
mod redundancy;
mod reminder;
mod repair;
mod retention;
pub mod security;
pub mod seen;
pub mod status;
pub mod storage;
mod surplus;
mod template;
pub mod upgrade;
mod volumes;

use crate::apply;
use crate::brokers::BrokerError;
use crate::conditions::{ConditionUpdate, merge, merge_known, own};
use crate::context::Context;
use crate::reason::{Blocked, Reason};
use crate::standby;
use crate::tokens::issuers;
use crate::withdrawal;
use build::Children;
use calls::call_brokers;
use error::kube;
pub use error::{ClusterError, RECONCILE_TIMEOUT};
use findings::Observation;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudgetSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use k8s_openapi::jiff::Timestamp;
use kstatus::Outlook;
use kube::api::{Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::{Api, Resource as _, ResourceExt as _};
use names::{LISTENER_LABEL, Names};
use observe::observe;
use owned::Foreign;
use plan::Plan;
use retention::Fate;
use security::Security;
use seen::Seen;
use std::sync::Arc;
use std::time::Duration;
use storage::SetStep;
use weir_crds::{StreamCluster, StreamClusterStatus};
use weir_proto::v1;

/// Interval between reconciliations of a cluster that is ready and does not change.
const IDLE: Duration = Duration::from_secs(10);
/// Interval between reconciliations of any other cluster.
const BUSY: Duration = Duration::from_secs(1);

/// Conditions that follow the brokers also during a pause.
const OBSERVED: [&str; 2] = ["Ready", "Degraded"];

/// Why the brokers of a paused cluster are not observed while a Secret is missing.
const NEEDS_SECRETS: &str = "it needs the cluster's three Secrets";

/// Reconciles a cluster once, within [`RECONCILE_TIMEOUT`].
pub async fn reconcile(
    cluster: Arc<StreamCluster>,
    context: Arc<Context>,
) -> Result<Action, ClusterError> {
    let once = reconcile_once(cluster, context);
    tokio::time::timeout(RECONCILE_TIMEOUT, once).await.unwrap_or(Err(ClusterError::TooLong))
}

async fn reconcile_once(
    cluster: Arc<StreamCluster>,
    context: Arc<Context>,
) -> Result<Action, ClusterError> {
    let names = Names::of(&cluster);
    let finalized = finalizer::update(&context.client, &cluster).await;
    if cluster.metadata.deletion_timestamp.is_some() {
        // Kubernetes deletes all owned objects, and the volumes if the deletion policy requires it
        context.brokers.forget_cluster(&names.admin_address(&context.settings.domain));
        let is_done = finalized.map_err(kube("applying spec.deletionPolicy"))?;
        return Ok(if is_done { Action::await_change() } else { Action::requeue(BUSY) });
    }
    if let Err(error) = finalized {
        tracing::info!(%error, "cannot update the finalizer; retrying");
    }
    // also during a pause, in which other resources need the connections to the brokers
    let security = Security::read(&context, &cluster, &names).await;
    if cluster.spec.paused || security.is_err() {
        // the StatefulSet is not applied then, and a pause is when administrators scale it
        if let Err(error) = retention::apply(&context.client, &cluster, Fate::Kept).await {
            tracing::warn!(%error, "Kubernetes may delete volumes by mistake; retrying");
        }
        if let Err(error) = exemption::withdraw(&context, &names).await {
            tracing::warn!(%error, "the PodDisruptionBudget may leave out a pod; retrying");
        }
    }
    if cluster.spec.paused {
        // an administrator deletes all Secrets during a pause to replace them together
        let renewed = match security {
            Ok(security) if security.has_all_secrets() => renew(&context, &names, &security).await,
            Ok(_) => return paused(&cluster, &context, Err(NEEDS_SECRETS.to_owned())).await,
            Err(error) => return paused(&cluster, &context, Err(error.to_string())).await,
        };
        let action =
            paused(&cluster, &context, renewed.as_ref().map_err(ToString::to_string)).await;
        return renewed.and(action);
    }
    let security = match security {
        Err(ClusterError::Blocked(why)) => return blocked(&cluster, &context, why).await,
        other => other?,
    };
    let seen = observe(&context, &cluster, &names).await?;
    let mut plan = plan::plan(&security.cluster, &names, &seen, Timestamp::now());
    security.report_archive(&seen, &mut plan);
    // before the steps that can fail
    if !retention::are_kept(&seen)
        && let Err(error) = retention::apply(&context.client, &cluster, Fate::Kept).await
    {
        let text = format!("removing the owners of the claims: {}", apply::explain(&error));
        plan.report_blocked(Reason::ApplyFailed, &text);
    }
    let executed = execute_plan(&context, &cluster, &names, &security, &seen, &mut plan).await;
    // the status is written even if a step has failed
    if let Err(error) = &executed {
        report_error(&mut plan, error);
    }
    let address = names.admin_address(&context.settings.domain);
    let snapshot = seen.snapshot.as_deref();
    issuers::reconcile(&context, &cluster, &address, snapshot, &mut plan.conditions).await;
    let progresses = plan.conditions.iter().any(|c| c.kind == "Progressing" && c.holds);
    let is_unwell = |c: &ConditionUpdate| !c.holds && c.reason != Reason::Hibernated;
    let unwell = plan.conditions.iter().any(|c| c.kind == "Ready" && is_unwell(c));
    report(&context, &cluster, plan, observation(&cluster, &seen)).await?;
    let mut deletes = false;
    if let Some(snapshot) = snapshot.filter(|_| !cluster.spec.is_hibernated())
        && standby::check_primary(&cluster, snapshot).is_ok()
    {
        deletes =
            withdrawal::carry_out(&context, &cluster, snapshot).await.unwrap_or_else(|error| {
                tracing::info!(%error, "cannot carry out the deferred deletions; retrying");
                true
            });
    }
    let busy = executed? || progresses || unwell || deletes;
    Ok(Action::requeue(if busy { BUSY } else { IDLE }))
}

fn observation<'a>(cluster: &StreamCluster, seen: &'a Seen) -> Observation<'a> {
    match &seen.snapshot {
        _ if cluster.spec.is_hibernated() && !hibernation::is_held(cluster) => Observation::Nothing,
        Some(snapshot) => Observation::Brokers(snapshot),
        None => Observation::Silence(&seen.unreachable),
    }
}

/// Carries out a plan, and adds to its conditions what is refused. Returns true if the state has
/// changed since the plan was made, or is about to.
async fn execute_plan(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
    security: &Security<'_>,
    seen: &Seen,
    plan: &mut Plan,
) -> Result<bool, ClusterError> {
    if let Err(invalid) = cluster.spec.validate() {
        plan.report_blocked(Reason::Invalid, &invalid.to_string());
    }
    let exempt = exemption::kept(seen.exempt.as_deref(), plan.wanted.exempt.as_deref());
    if seen.exempt.as_deref() != exempt {
        exemption::withdraw(context, names).await?;
    }
    let settings = &context.settings;
    let is_open = security.is_open();
    let mut children =
        build::children(&security.cluster, names, seen, &plan.wanted, settings, is_open);
    let foreign = Foreign::find(context, names, seen, &children).await?;
    if let Some(message) = foreign.conflict() {
        // a cluster that runs goes on without the object
        let is_new = seen.set.is_none() && plan.wanted.cluster_id.is_empty();
        if is_new || foreign.contains(&children.brokers) {
            return Err(ClusterError::Blocked(Blocked { reason: Reason::Conflict, message }));
        }
        plan.report_blocked(Reason::Conflict, &message);
    }
    let has_template = merge_template(cluster, &mut children, plan);
    security.add_archive_access(&mut children);
    recovery::mark_pods(&mut children, plan.wanted.replaced_cluster.as_deref());
    if !children.allows_disruption() {
        let mut budget = children.budget.clone();
        budget.spec.get_or_insert_default().selector = Some(exemption::selector(names, exempt));
        foreign.apply_unless(context, &budget, "applying the PodDisruptionBudget").await?;
    }
    // before the StatefulSet, so that a new broker has its key
    let waits_for_brokers = security.apply(seen, plan).await.map_err(|error| match error {
        ClusterError::Kube { source: kube::Error::Api(e), .. } if e.code == 409 => {
            ClusterError::Outdated(e.message)
        }
        other => other,
    })?;
    volumes::mark(context, names, &plan.claims.steps).await?;
    // before the claims, so that the spare is labelled when the successor is scheduled
    let labelled = surplus::label(context, names, cluster.spec.brokers, seen).await;
    // a claim that cannot be deleted must not block the other steps
    let deleted = volumes::delete(context, cluster, names, &plan.claims.steps).await;
    // a Service that is refused, such as one with a taken node port, must not keep brokers from starting
    let exposed = apply_services(context, cluster, names, seen, &children, &foreign).await;
    if let Some(refusal) =
        apply_children(context, cluster, names, seen, &children, &foreign).await?
    {
        plan.report_blocked(Reason::Refused, &format!("spec.logLevel: {refusal}"));
    }
    let mut renewed = Ok(());
    if has_template {
        let applied = apply_set(context, seen, &children, plan).await;
        // a template that Kubernetes refuses must not prevent a hibernation
        if let Some((running, had)) = plan.wanted.running.zip(seen.pods_wanted)
            && applied.is_err()
            && running != had
        {
            scale_set(context, names, running).await?;
        }
        applied?;
        renewed = volumes::renew_template(context, cluster, names, seen, &plan.wanted.set).await;
    } else if let Some(had) = seen.pods_wanted {
        let members = plan::known_brokers(&plan.status, names);
        let running = plan.wanted.running.unwrap_or(had.max(members));
        if running != had {
            scale_set(context, names, running).await?;
        }
    }
    volumes::adopt(context, names, seen).await?;
    reminder::remind(context, names, seen).await;
    // a volume that cannot grow must not block the other steps
    let grown = volumes::grow(context, cluster, names, &seen.claims).await;
    if let Ok(Some(refusal)) = &grown {
        plan.report_blocked(Reason::VolumeCannotGrow, refusal);
    }
    let claim_metadata = &security.cluster.spec.storage.metadata;
    if let Some(failure) = volumes::label(context, names, claim_metadata, &seen.claims).await {
        plan.report_blocked(Reason::ApplyFailed, &failure);
    }
    let results = call_brokers(context, cluster, names, plan).await?;
    match results.refusal {
        Some(refusal) if results.made == 0 => plan.report_blocked(Reason::DrainRefused, &refusal),
        // another call has succeeded, and the next reconciliation reports what is in progress
        Some(_) => {}
        None => plan.report_calls(),
    }
    for pod in &plan.replace {
        volumes::replace(context, cluster, pod).await?;
    }
    // applied last, so that evictions stay forbidden if the operator ends before this point
    let mut has_changed = false;
    if children.allows_disruption() || plan.wanted.exempt.as_deref() != exempt {
        has_changed = !is_still_allowed(context, cluster, names, plan).await?;
        if !has_changed {
            foreign
                .apply_unless(context, &children.budget, "applying the PodDisruptionBudget")
                .await?;
        }
    }
    exposed?;
    grown?;
    labelled?;
    deleted?;
    renewed?;
    has_changed |= results.made > 0;
    if plan.finalizes_upgrade && !has_changed {
        has_changed = finalize_upgrade(context, cluster, names).await?;
    }
    let has_steps = !plan.claims.steps.is_empty() || plan.wanted.set != SetStep::Apply;
    Ok(has_changed || waits_for_brokers || has_steps)
}

/// Merges `spec.template` into the StatefulSet. Returns false if it is invalid: the StatefulSet then
/// stays as it is, since pods would otherwise lose what an earlier template gave them.
fn merge_template(cluster: &StreamCluster, children: &mut Children, plan: &mut Plan) -> bool {
    let (Some(own), Some(set)) = (&cluster.spec.template, &mut children.brokers.spec) else {
        return true;
    };
    match template::merge(&mut set.template, own) {
        Ok(ignored) => {
            plan.conditions.extend(ignored);
            true
        }
        Err(why) => {
            plan.report_blocked(Reason::Invalid, &why);
            plan.report_cause(Reason::Invalid, &why);
            if plan.outlook.cause.as_ref().is_none_or(|cause| cause.reason != Reason::ClaimDeleted)
            {
                plan.outlook.cause = Some(Blocked { reason: Reason::Invalid, message: why });
            }
            false
        }
    }
}

/// Hibernates or wakes a cluster whose StatefulSet is not applied.
async fn scale_set(context: &Context, names: &Names, pods: i32) -> Result<(), ClusterError> {
    let sets: Api<StatefulSet> = Api::namespaced(context.client.clone(), &names.namespace);
    let patch = Patch::Merge(serde_json::json!({"spec": {"replicas": pods}}));
    let scaled = sets.patch(&names.stateful_set(), &PatchParams::default(), &patch).await;
    scaled.map(drop).map_err(kube("scaling the StatefulSet"))
}

/// Applies the StatefulSet. Only the response shows whether the pods that were seen are current.
async fn apply_set(
    context: &Context,
    seen: &Seen,
    children: &Children,
    plan: &mut Plan,
) -> Result<(), ClusterError> {
    if matches!(plan.wanted.set, SetStep::Wait(_)) {
        return Ok(());
    }
    let applied = apply::apply(&context.client, &children.brokers).await;
    let applied = applied.map_err(kube("applying the StatefulSet"))?;
    if applied.metadata.generation != seen.set.as_ref().and_then(|set| set.generation) {
        plan.outlook.has_all_pods = false;
    } else if plan.is_rolled_out {
        plan.status.rolled_out_by = Some(queue::operator(&context.settings));
    }
    Ok(())
}

/// Raises the feature level of a cluster, which cannot be undone. Returns false if the resource has
/// changed since it was read: the spec may require the previous version again.
async fn finalize_upgrade(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
) -> Result<bool, ClusterError> {
    let clusters: Api<StreamCluster> = Api::namespaced(context.client.clone(), &names.namespace);
    let now = clusters.get_metadata_opt(&names.name).await.map_err(kube("reading the cluster"))?;
    if now.and_then(|now| now.resource_version()) != cluster.resource_version() {
        return Ok(false);
    }
    let call = |mut admin: v1::admin_client::AdminClient<_>| async move {
        admin.finalize_upgrade(v1::FinalizeUpgradeRequest {}).await
    };
    let address = names.admin_address(&context.settings.domain);
    let doing = "finalizing the upgrade";
    let done = context.brokers.call(&address, call).await;
    done.map(|_| true).map_err(|source| ClusterError::Brokers { doing, source })
}

/// Adds the error of a step to the conditions. If no broker responds, the next plan reports that.
fn report_error(plan: &mut Plan, error: &ClusterError) {
    let text = error.to_string();
    match error {
        ClusterError::Blocked(Blocked { reason, .. }) => {
            plan.set_condition(ConditionUpdate::new("Ready", false, *reason, text.clone()));
            plan.set_condition(ConditionUpdate::new("Progressing", false, *reason, text));
        }
        ClusterError::Kube { .. } | ClusterError::Certificate(_) => {
            plan.report_cause(Reason::ApplyFailed, &text);
            let failed = ConditionUpdate::new("Progressing", false, Reason::ApplyFailed, text);
            plan.set_condition(failed);
        }
        ClusterError::Brokers { source: BrokerError::Refused { .. }, .. } => {
            plan.report_blocked(Reason::Refused, &text);
        }
        ClusterError::Outdated(_) => plan.outlook.has_all_pods = false, // the template may be old
        ClusterError::Brokers { .. } | ClusterError::TooLong => {}
    }
}

/// Observes the cluster again before the budget allows an eviction, since the plan may be outdated.
async fn is_still_allowed(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
    plan: &Plan,
) -> Result<bool, ClusterError> {
    let budget = exemption::read_budget(context, names).await?;
    let allows = |spec: &PodDisruptionBudgetSpec| spec.max_unavailable != Some(IntOrString::Int(0));
    if budget.and_then(|b| b.spec).as_ref().is_some_and(allows) {
        return Ok(true);
    }
    let seen = observe(context, cluster, names).await?;
    let again = plan::plan(cluster, names, &seen, Timestamp::now());
    Ok(again.wanted.disruption == plan.wanted.disruption
        && again.wanted.exempt == plan.wanted.exempt)
}

/// Carries out only the part of a plan that concerns certificates, which expire also in a pause.
async fn renew(
    context: &Context,
    names: &Names,
    security: &Security<'_>,
) -> Result<(Plan, Seen), ClusterError> {
    let seen = observe(context, &security.cluster, names).await?;
    let mut plan = plan::plan(&security.cluster, names, &seen, Timestamp::now());
    security.report_archive(&seen, &mut plan);
    security.apply(&seen, &mut plan).await?;
    Ok((plan, seen))
}

async fn paused(
    cluster: &StreamCluster,
    context: &Context,
    renewed: Result<&(Plan, Seen), String>,
) -> Result<Action, ClusterError> {
    let mut before = own_status(cluster);
    let mut updates: Vec<ConditionUpdate> = Vec::new();
    let seen = renewed.as_ref().map(|(_, seen)| seen);
    let observation = seen.map_or(Observation::Nothing, |seen| observation(cluster, seen));
    match &renewed {
        Ok((Plan { status, conditions, .. }, _)) => {
            before.security.clone_from(&status.security);
            before.archive.clone_from(&status.archive);
            updates.extend(conditions.iter().find(|c| c.kind == archive::CONDITION).cloned());
            (before.brokers, before.ready_brokers) = (status.brokers, status.ready_brokers);
            (before.leaderless, before.under_replicated) =
                (status.leaderless, status.under_replicated);

            let observed = conditions.iter().filter(|c| OBSERVED.contains(&c.kind));
            updates
                .extend(observed.map(|c| ConditionUpdate { reason: Reason::Paused, ..c.clone() }));
        }
        Err(why) => {
            let known = OBSERVED
                .into_iter()
                .chain([archive::CONDITION])
                .filter(|kind| before.conditions.iter().any(|c| c.type_ == *kind));
            let text = format!("the operator cannot observe the brokers; {why}");
            updates.extend(known.map(|kind| ConditionUpdate::unknown(kind, Reason::Paused, &text)));
        }
    }
    updates.push(ConditionUpdate::new(
        "Progressing",
        false,
        Reason::Paused,
        "spec.paused is true; set it to false to resume changes",
    ));
    report_halt(cluster, context, before, updates, observation).await
}

async fn blocked(
    cluster: &StreamCluster,
    context: &Context,
    Blocked { reason, message }: Blocked,
) -> Result<Action, ClusterError> {
    if own_status(cluster).conditions.iter().all(|c| c.reason != reason.name()) {
        context.event(&cluster.object_ref(&()), reason, "Observe", message.clone()).await;
    }
    let update = |kind| ConditionUpdate::new(kind, false, reason, message.clone());
    let updates = ["Ready", "Progressing"].map(update).into();
    report_halt(cluster, context, own_status(cluster), updates, Observation::Nothing).await
}

/// Writes the conditions of a cluster that is not observed, and the `rest` of its status.
async fn report_halt(
    cluster: &StreamCluster,
    context: &Context,
    rest: StreamClusterStatus,
    updates: Vec<ConditionUpdate>,
    observation: Observation<'_>,
) -> Result<Action, ClusterError> {
    let before = own_status(cluster);
    let mut status =
        StreamClusterStatus { observed_generation: cluster.metadata.generation, ..rest };
    if !matches!(observation, Observation::Brokers(_)) {
        (status.leaderless, status.under_replicated) = (None, None);
    }
    let generation = cluster.metadata.generation;
    let now = Timestamp::now();
    status.conditions = merge_known(&before.conditions, updates, generation, now);
    status.conditions.retain(|condition| !kstatus::is_summary(condition));
    if !cluster.spec.paused {
        let unknown = Outlook::default();
        let summary =
            kstatus::summary(&before.conditions, &status.conditions, &unknown, generation, now);
        status.conditions.extend(summary);
    }
    findings::report(&mut status, &before, observation, &cluster.spec, now);
    apply::status(&context.client, cluster, cluster.status.as_ref().map(|_| &before), &status)
        .await
        .map_err(kube("writing the status"))?;
    Ok(Action::requeue(IDLE))
}

/// Returns the part of a cluster's status that this operator wrote.
fn own_status(cluster: &StreamCluster) -> StreamClusterStatus {
    let status = cluster.status.clone().unwrap_or_default();
    StreamClusterStatus { conditions: own(&status.conditions), ..status }
}

/// Applies all Services that the API server accepts, and deletes those that are no longer wanted.
/// Returns the first failure.
async fn apply_services(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
    seen: &Seen,
    children: &Children,
    foreign: &Foreign,
) -> Result<(), ClusterError> {
    let services = &children.services;
    let mut outcome = Ok(());
    for service in services {
        outcome = outcome.and(foreign.apply_unless(context, service, "applying a Service").await);
    }

    for old in seen.services.iter().filter(|s| s.labels().contains_key(LISTENER_LABEL)) {
        if services.iter().all(|service| service.metadata.name != old.metadata.name) {
            let all: Api<Service> = Api::namespaced(context.client.clone(), &names.namespace);
            let deleted = apply::delete_owned(&all, &old.name_any(), &cluster.metadata).await;
            outcome = outcome.and(deleted.map_err(kube("deleting a Service")));
        }
    }
    outcome
}

/// Applies the ServiceAccount, the ConfigMap and the NetworkPolicy. Returns why the brokers refuse
/// the log level, if so.
async fn apply_children(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
    seen: &Seen,
    children: &Children,
    foreign: &Foreign,
) -> Result<Option<String>, ClusterError> {
    let client = &context.client;
    let Children { account, config, policy, .. } = children;
    foreign.apply_unless(context, account, "applying the ServiceAccount").await?;
    let address = names.admin_address(&context.settings.domain);
    let mut refusal = None;
    if !foreign.contains(config) {
        refusal = config::apply_config(context, &address, seen, config).await?;
    }
    match policy {
        Some(policy) => foreign.apply_unless(context, policy, "applying the NetworkPolicy").await?,
        None => {
            let all: Api<NetworkPolicy> = Api::namespaced(client.clone(), &names.namespace);
            let deleted = apply::delete_owned(&all, &names.config(), &cluster.metadata).await;
            deleted.map_err(kube("deleting the NetworkPolicy"))?;
        }
    }
    Ok(refusal)
}

/// Returns true if the change of a condition requires an event.
fn is_event(update: &ConditionUpdate, before: &[Condition]) -> bool {
    let old = before.iter().find(|c| c.type_ == update.kind);
    match update.kind {
        // a new cluster is not ready and lacks replicas, which needs no action
        "Ready" | "Degraded" if update.reason != Reason::VersionTooOld => {
            old.is_some_and(|c| (c.status == "True") != update.holds)
        }
        // every new archive is behind, and the brokers' messages contain figures
        archive::CONDITION => {
            let needs_action = update.reason.section().is_some() && update.reason != Reason::Behind;
            needs_action && old.is_none_or(|c| c.reason != update.reason.name())
        }
        _ => {
            let is_new =
                |c: &Condition| c.reason != update.reason.name() || c.message != update.message;
            update.reason.section().is_some() && old.is_none_or(is_new)
        }
    }
}

async fn report(
    context: &Context,
    cluster: &StreamCluster,
    plan: Plan,
    observation: Observation<'_>,
) -> Result<(), ClusterError> {
    let before = own_status(cluster);
    let Plan { mut status, conditions, outlook, rebuilt, .. } = plan;
    let about = cluster.object_ref(&());
    for note in rebuilt {
        context.event(&about, Reason::BrokerRebuilt, "Rebuild", note).await;
    }
    let mut written = Vec::new(); // two conditions may have one reason
    for update in &conditions {
        if is_event(update, &before.conditions) && !written.contains(&update.reason) {
            let note =
                if update.message.is_empty() { update.reason.name() } else { &update.message };
            context.event(&about, update.reason, "Observe", note.to_owned()).await;
            written.push(update.reason);
        }
    }
    if status.cluster_id.is_some() && status.cluster_id != before.cluster_id {
        let note = format!(
            "the brokers formed cluster {}",
            status.cluster_id.as_deref().unwrap_or_default()
        );
        context.event(&about, Reason::Formed, "Form", note).await;
    }
    if let (Some(old), Some(new)) = (before.feature_level, status.feature_level)
        && old < new
    {
        let note = format!("the upgrade is finalized: the feature level was raised to {new}");
        context.event(&about, Reason::UpgradeFinalized, "Upgrade", note).await;
    }
    if status.members.is_empty() {
        status.members = before.members.clone(); // no broker responded: keep the last known ones
    }
    let generation = cluster.metadata.generation;
    let now = Timestamp::now();
    status.conditions = merge(&before.conditions, conditions, generation, now);
    let summary =
        kstatus::summary(&before.conditions, &status.conditions, &outlook, generation, now);
    status.conditions.extend(summary);
    findings::report(&mut status, &before, observation, &cluster.spec, now);
    let client = &context.client;
    let known = cluster.status.as_ref().map(|_| &before);
    apply::status(client, cluster, known, &status).await.map_err(kube("writing the status"))
}
