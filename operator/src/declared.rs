//! Reconciles the resources that are declared to the brokers of a StreamCluster: locate the cluster
//! → validate → apply to the brokers → status. A kind of resource is one implementation of
//! [`Declared`].

pub mod order;

use self::order::Step;
use crate::apply;
use crate::brokers::{BrokerError, Brokers, ClusterSnapshot};
use crate::cluster::RECONCILE_TIMEOUT;
use crate::cluster::kstatus::STALLED;
use crate::cluster::security::bundle;
use crate::conditions::{ConditionUpdate, alike, figures_are_due, holds, merge, merge_known, own};
use crate::context::Context;
use crate::deferred;
use crate::locate::{
    Blocked, FORCE_DELETE, Located, check_current, check_owner_is_deleted, deletion_blocked,
    hibernated, locate, locate_to_delete,
};
use crate::reason::Reason;
use crate::standby;
use crate::watched::Namespaced;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::core::object::HasStatus;
use kube::runtime::controller::Action;
use kube::runtime::finalizer::{self, Event, finalizer};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tonic::transport::Channel;
use weir_crds::{ClusterRef, DeletionPolicy, StreamCluster};
use weir_proto::levels;
use weir_proto::v1;
use weir_proto::v1::security_client::SecurityClient;

/// Interval between reconciliations of a resource that is ready and not degraded.
const IDLE: Duration = Duration::from_secs(30);
/// The same for policies and users, each of which takes one call to the brokers.
const IDLE_ACCESS: Duration = Duration::from_secs(60);
/// Interval between reconciliations of any other resource.
const BUSY: Duration = Duration::from_secs(2);

/// Reasons that last until somebody changes a resource. Helm, Flux and Argo CD then stop waiting.
const LASTING: [Reason; 3] = [Reason::Invalid, Reason::Refused, Reason::Conflict];

/// Reasons that end with a change of the resource or its cluster, which causes a reconciliation.
const RESTING: [Reason; 3] = [Reason::Expired, Reason::ClusterHibernated, Reason::ClusterStandby];

/// Response of the brokers to a change.
pub type Applied = Result<tonic::Response<v1::ApplyResponse>, tonic::Status>;

/// A kind of resource whose objects exist in the brokers. `Self::Status` is the type of its status.
pub trait Declared: Namespaced + HasStatus<Status: DeclaredStatus> {
    /// Spec in the form of the brokers' API, with all defaults, so that it can be compared.
    type Spec: Clone + PartialEq + Send + Sync;

    /// Keeps a deleted resource until the brokers have confirmed its deletion.
    const FINALIZER: &'static str;

    /// Types of conditions whose beginning causes an event, with the reason of the event.
    const EVENTS: &'static [(&'static str, Reason)] = &[];

    /// The resources are reconciled when a labelled Secret changes.
    const READS_SECRETS: bool = false;

    /// The resources are reconciled when grants change.
    const NEEDS_GRANTS: bool = false;

    /// The objects give access, and are stored by the Security service, outside of snapshots. They
    /// are withdrawn if their spec is invalid.
    const GIVES_ACCESS: bool = false;

    /// Returns the feature level without which older brokers would ignore a part of the resource.
    fn level_needed(&self) -> u32 {
        if Self::GIVES_ACCESS { levels::SECURITY } else { 0 }
    }

    /// Returns the name of the object in the brokers, if the spec sets one.
    fn object_name(&self) -> Option<String> {
        None
    }

    /// Returns the reference to the StreamCluster.
    fn cluster_ref(&self) -> Option<&ClusterRef>;

    /// Returns what happens in the brokers when the resource is deleted.
    fn deletion_policy(&self) -> DeletionPolicy {
        DeletionPolicy::Delete
    }

    /// Validates the resource and converts its spec, with the defaults of its cluster.
    fn validate_in(&self, cluster: &StreamCluster) -> Result<Named<Self::Spec>, Blocked>;

    /// Adds the contents of Secrets to a validated spec. `_applied` is the spec that the brokers
    /// have from this resource.
    fn dereference(
        &self,
        _context: &Context,
        _wanted: &mut Self::Spec,
        _applied: Option<&Self::Spec>,
    ) -> impl Future<Output = Result<(), Blocked>> + Send {
        async { Ok(()) }
    }

    /// Finds the object in the brokers.
    fn find(
        lookup: Lookup<'_>,
    ) -> impl Future<Output = Result<Option<Existing<Self::Spec>>, BrokerError>> + Send;

    /// Returns true if the object must be applied again although its spec is unchanged.
    fn must_apply(&self, _name: &str, _snapshot: &ClusterSnapshot) -> bool {
        false
    }

    /// Describes the change to a spec, or the deletion, if it can make a queue drop messages.
    fn step(_spec: Option<&Self::Spec>) -> Option<Step<'_>> {
        None
    }

    /// Returns the conditions other than `Ready` that change while the resource is blocked.
    fn while_blocked(_why: &Blocked) -> Vec<ConditionUpdate> {
        Vec::new()
    }

    /// Creates or changes the object in the brokers.
    fn apply(
        to: Channel,
        object: Named<Self::Spec>,
        owner: Owner,
    ) -> impl Future<Output = Applied> + Send;

    /// Deletes the object in the brokers, or removes only its owner.
    fn delete(to: Channel, request: v1::DeleteRequest) -> impl Future<Output = Applied> + Send;

    /// Computes the status of the applied object, without its conditions, and their updates.
    /// `version` is that of the metadata if the object was applied just now.
    fn observe(
        &self,
        applied: &Named<Self::Spec>,
        snapshot: &ClusterSnapshot,
        version: Option<u64>,
    ) -> (Self::Status, Vec<ConditionUpdate>);
}

/// Status of a declared resource. Kinds whose status has no figures that change with the traffic
/// implement only the first two functions.
pub trait DeclaredStatus: Clone + Default + PartialEq + Serialize + Send + Sync {
    /// Returns the observed generation and the conditions.
    fn observed(&self) -> (Option<i64>, &[Condition]);

    /// Sets the observed generation and the conditions.
    fn set_observed(&mut self, generation: Option<i64>, conditions: Vec<Condition>);

    /// Copies the figures that change with the traffic.
    fn copy_figures(&mut self, _from: &Self) {}

    /// Returns the time at which these figures were measured.
    fn measured_at(&self) -> Option<&Time> {
        None
    }

    /// Sets the time at which these figures were measured.
    fn set_measured_at(&mut self, _at: Option<Time>) {}
}

/// Implements [`DeclaredStatus`], with the fields that change with the traffic.
macro_rules! declared_status {
    ($status:ty $(: $($figure:ident),+)?) => {
        impl DeclaredStatus for $status {
            fn observed(&self) -> (Option<i64>, &[Condition]) {
                (self.observed_generation, &self.conditions)
            }

            fn set_observed(&mut self, generation: Option<i64>, conditions: Vec<Condition>) {
                self.observed_generation = generation;
                self.conditions = conditions;
            }
            $(
            fn copy_figures(&mut self, from: &Self) {
                $(self.$figure.clone_from(&from.$figure);)+
            }

            fn measured_at(&self) -> Option<&Time> {
                self.measured_at.as_ref()
            }

            fn set_measured_at(&mut self, at: Option<Time>) {
                self.measured_at = at;
            }
            )?
        }
    };
}

declared_status!(weir_crds::access::AccessPolicyStatus);
declared_status!(weir_crds::access::StreamUserStatus);
declared_status!(weir_crds::ExchangeStatus: bindings);
declared_status!(weir_crds::QueuePolicyStatus: queues);
declared_status!(weir_crds::TopicStatus: size);
declared_status!(weir_crds::SubscriptionStatus:
    backlog, expired_messages, overflowed_messages, backlog_size, oldest_unacked_seconds);

/// The full name of an object, `namespace/name`, and its spec.
#[derive(Clone, Debug)]
pub struct Named<S> {
    /// Full name.
    pub name: String,
    /// Spec in the form of the brokers' API.
    pub spec: S,
}

/// An object as the brokers store it.
#[derive(Debug)]
pub struct Existing<S> {
    /// Spec in the form of the brokers' API.
    pub spec: Option<S>,
    /// Uid of the resource that declared it; empty if none did.
    pub owner_uid: String,
}

/// A search for an object in a cluster.
pub struct Lookup<'a> {
    /// Full name of the object.
    pub name: &'a str,
    /// Recent state of the cluster.
    pub snapshot: &'a ClusterSnapshot,
    brokers: &'a Brokers,
    address: &'a str,
}

impl<'a> Lookup<'a> {
    /// Prepares the search for an object in the cluster with this admin address.
    pub(crate) fn new(
        brokers: &'a Brokers,
        address: &'a str,
        snapshot: &'a ClusterSnapshot,
        name: &'a str,
    ) -> Self {
        Self { name, snapshot, brokers, address }
    }

    /// Reads the object with a call of the Security service.
    pub async fn get<T, R: Future<Output = Result<tonic::Response<T>, tonic::Status>>>(
        self,
        call: impl FnOnce(SecurityClient<Channel>, v1::GetRequest) -> R,
    ) -> Result<Option<T>, BrokerError> {
        let request = v1::GetRequest { name: self.name.to_owned() };
        self.read(|to| call(SecurityClient::new(to), request)).await
    }

    /// Reads the object with any calls. Returns `None` if the brokers lack it or its whole kind, or
    /// refuse its name.
    pub async fn read<T, R: Future<Output = Result<tonic::Response<T>, tonic::Status>>>(
        self,
        call: impl FnOnce(Channel) -> R,
    ) -> Result<Option<T>, BrokerError> {
        match self.brokers.call_at(self.address, self.address, call).await {
            Err(error) if error.is_absence() => Ok(None),
            Err(BrokerError::Refused { reason, .. }) if reason == "NAME" => Ok(None),
            found => found.map(Some),
        }
    }
}

/// The resource that declares an object.
#[derive(Clone, Debug)]
pub struct Owner {
    /// Uid of the resource.
    pub uid: String,
    /// Generation of the resource.
    pub generation: u64,
}

/// Why the reconciliation of a declared resource failed.
#[derive(Debug, Error)]
pub enum ReconcileError {
    /// A request to the API server failed.
    #[error("{}", apply::explain(.0))]
    Kube(#[from] kube::Error),
    /// The brokers have not confirmed the deletion of the resource.
    #[error("{0}")]
    Brokers(#[from] BrokerError),
    /// The API server or a broker did not respond in time.
    #[error("the reconciliation took longer than {RECONCILE_TIMEOUT:?}")]
    TooLong,
    /// The finalizer could not be added or removed.
    #[error("{0}")]
    Finalizer(String),
}

/// Reconciles a resource once, within [`RECONCILE_TIMEOUT`].
pub async fn reconcile<K: Declared>(
    object: Arc<K>,
    context: Arc<Context>,
) -> Result<Action, ReconcileError> {
    tokio::time::timeout(RECONCILE_TIMEOUT, reconcile_once(object, context))
        .await
        .unwrap_or(Err(ReconcileError::TooLong))
}

async fn reconcile_once<K: Declared>(
    object: Arc<K>,
    context: Arc<Context>,
) -> Result<Action, ReconcileError> {
    context.wait_for_clusters().await;
    let api = object.api(&context.client);
    let retains = object.deletion_policy() == DeletionPolicy::Retain;
    let has_finalizer = object.finalizers().iter().any(|f| f == K::FINALIZER);
    if retains && object.meta().deletion_timestamp.is_none() && !has_finalizer {
        // its deletion needs no action, so it needs no finalizer
        return apply(&*object, &context).await;
    }
    let done = finalizer(&api, K::FINALIZER, object, |event| async {
        match event {
            Event::Apply(object) => apply(&*object, &context).await,
            Event::Cleanup(object) => clean_up(&*object, &context).await,
        }
    });
    done.await.map_err(|error| match error {
        finalizer::Error::ApplyFailed(e) | finalizer::Error::CleanupFailed(e) => e,
        other => ReconcileError::Finalizer(other.to_string()),
    })
}

async fn apply<K: Declared>(object: &K, context: &Context) -> Result<Action, ReconcileError> {
    let namespace = object.namespace().unwrap_or_default();
    let mut outcome = match locate(context, &namespace, object.cluster_ref()) {
        Ok(located) => {
            bundle::copy_for(context, &located.cluster, &object.object_ref(&())).await;
            apply_to_cluster(object, context, &located).await
        }
        Err(blocked) => Err(blocked),
    };
    let now = Timestamp::now();
    let before = own_status(object);
    let (_, known) = before.observed();
    let mut is_withdrawn = false;
    if let Err(Blocked { reason, message }) = &mut outcome
        && K::GIVES_ACCESS
        && matches!(reason, Reason::Invalid | Reason::NamespaceNotAllowed)
    {
        is_withdrawn = withdraw(object, context).await.is_ok();
        let state = if is_withdrawn { "not in force" } else { "a previous spec may be in force" };
        *message = format!("{state}: {message}");
    }
    let (mut status, updates) = match &outcome {
        Ok(observed) => {
            let (mut status, updates) = observed.clone();
            status.set_measured_at(Some(Time(now)));
            (status, updates)
        }
        Err(Blocked { reason: Reason::Outdated, .. }) => return Ok(Action::requeue(BUSY)),
        Err(why @ Blocked { reason, message }) => {
            let ready = ConditionUpdate::new("Ready", false, *reason, message.clone());
            let mut updates = [vec![ready], K::while_blocked(why)].concat();
            if LASTING.contains(reason) {
                updates.push(ConditionUpdate::new(STALLED, true, *reason, message.clone()));
            }
            (if is_withdrawn { Default::default() } else { before.clone() }, updates)
        }
    };
    if let Err(Blocked { reason, message }) = &outcome
        && !known.iter().any(|c| c.reason == reason.name())
    {
        context.event(&object.object_ref(&()), *reason, "Apply", message.clone()).await;
    }
    for (kind, reason) in K::EVENTS {
        let begins = |u: &&ConditionUpdate| u.kind == *kind && u.holds && !holds(known, kind);
        if let Some(update) = updates.iter().find(begins) {
            let note = update.message.clone();
            context.event(&object.object_ref(&()), *reason, "Observe", note).await;
        }
    }
    let is_settled = updates.iter().all(|update| match update.kind {
        "Ready" => update.holds || RESTING.contains(&update.reason),
        "Degraded" => !update.holds,
        _ => true,
    });
    let merge = if outcome.is_ok() { merge } else { merge_known };
    let generation = object.meta().generation;
    let is_stalled = updates.iter().any(|update| update.kind == STALLED);
    let mut conditions = merge(known, updates, generation, now);
    conditions.retain(|condition| is_stalled || condition.type_ != STALLED);
    status.set_observed(generation, conditions);
    write_status(object, &before, &with_recent_figures(&before, status, now), context).await?;
    if matches!(outcome, Err(Blocked { reason: Reason::AwaitingResources, .. })) {
        return Ok(Action::requeue(crate::turns::QUIET));
    }

    let idle = if K::GIVES_ACCESS { IDLE_ACCESS } else { IDLE };
    Ok(Action::requeue(if is_settled || is_withdrawn { idle } else { BUSY }))
}

/// Returns the part of a status that this operator wrote.
fn own_status<K: Declared>(object: &K) -> K::Status {
    let mut status = object.status().cloned().unwrap_or_default();
    let (generation, conditions) = status.observed();
    let conditions = own(conditions);
    status.set_observed(generation, conditions);
    status
}

async fn write_status<K: Declared>(
    object: &K,
    before: &K::Status,
    after: &K::Status,
    context: &Context,
) -> Result<(), kube::Error> {
    apply::status(&context.client, object, object.status().map(|_| before), after).await
}

/// Returns the new status, but with the old figures if they are recent and nothing else has
/// changed.
fn with_recent_figures<S: DeclaredStatus>(before: &S, after: S, now: Timestamp) -> S {
    let mut kept = after.clone();
    kept.copy_figures(before);
    let has_same_figures = kept == after;
    kept.set_measured_at(before.measured_at().cloned());
    let (_, old) = before.observed();
    let (generation, new) = after.observed();
    let mut rest = kept.clone();
    rest.set_observed(generation, old.to_vec());
    let is_unchanged = rest == *before && alike(old, new);
    let is_recent = has_same_figures || !figures_are_due(before.measured_at(), now);
    if is_unchanged && is_recent { kept } else { after }
}

/// Applies a resource if the brokers have another spec or owner of its object. This also repairs
/// changes that were made in the brokers.
async fn apply_to_cluster<K: Declared>(
    object: &K,
    context: &Context,
    located: &Located,
) -> Result<(K::Status, Vec<ConditionUpdate>), Blocked> {
    let mut wanted = object.validate_in(&located.cluster)?;
    let brokers = &context.brokers;
    let address = &*located.address;
    let uid = object.uid().unwrap_or_default();
    let mut snapshot = brokers.snapshot(address).await.map_err(blocked)?;
    if !K::GIVES_ACCESS {
        standby::check_primary(&located.cluster, &snapshot)?;
    }
    let level = object.level_needed();
    if snapshot.metadata.feature_level < level {
        let message = format!("the cluster needs feature level {level}; finalize its upgrade");
        return Err(Blocked { reason: Reason::FeatureLevelTooLow, message });
    }
    let lookup = Lookup::new(brokers, address, &snapshot, &wanted.name);
    let existing = K::find(lookup).await.map_err(blocked)?;
    let applied = existing.as_ref().filter(|e| e.owner_uid == uid).and_then(|e| e.spec.as_ref());
    object.dereference(context, &mut wanted.spec, applied).await?;
    let mut version = None;
    if applied != Some(&wanted.spec) || object.must_apply(&wanted.name, &snapshot) {
        let _turn = order::admit(object, Some(&wanted.spec), context, located).await?;
        check_current(context, object).await?;

        let is_lost = existing.is_none() && has_existed(object);
        if let Some(before) = existing.filter(|e| !e.owner_uid.is_empty() && e.owner_uid != uid) {
            // This resource takes over the retained data of a deleted one, but no access.
            if !K::GIVES_ACCESS {
                check_owner_is_deleted(context, object, &before.owner_uid, &wanted.name).await?;
                let pending = deferred::is_pending(context, &located.cluster, &before.owner_uid);
                if pending.await.unwrap_or(true) {
                    let message = "the deletion of its predecessor is pending".to_owned();
                    return Err(Blocked { reason: Reason::Outdated, message });
                }
            }
            let request = v1::DeleteRequest {
                name: wanted.name.clone(),
                owner_uid: before.owner_uid,
                release: !K::GIVES_ACCESS,
            };
            delete::<K>(brokers, address, request).await.map_err(blocked)?;
        }
        let owner = Owner { uid, generation: object.meta().generation.unwrap_or(0) as u64 };
        let call = |to| K::apply(to, wanted.clone(), owner);
        version =
            match brokers.call_at(address, address, call).await {
                Err(BrokerError::Refused {
                    code: tonic::Code::InvalidArgument, message, ..
                }) if K::GIVES_ACCESS => return Err(Blocked { reason: Reason::Invalid, message }),
                other => Some(other.map_err(blocked)?.version),
            };
        if K::GIVES_ACCESS {
            brokers.on_grants_changed();
        } else {
            if is_lost {
                let note = format!(
                    "{} no longer existed in the brokers, and was created again without its data",
                    wanted.name
                );
                context.event(&object.object_ref(&()), Reason::Recreated, "Apply", note).await;
            }
            brokers.forget(address);
            snapshot = brokers.snapshot(address).await.map_err(blocked)?;
        }
    }
    if K::GIVES_ACCESS {
        brokers.add_reports(address, &snapshot).await;
    }
    Ok(object.observe(&wanted, &snapshot, version))
}

/// Returns true if the brokers have had the object, and have not deleted it by its own rules.
fn has_existed<K: Declared>(object: &K) -> bool {
    object.status().is_some_and(|status| {
        status.measured_at().is_some() && !holds(status.observed().1, "Expired")
    })
}

/// Deletes or releases an object. It succeeds if the brokers do not have it from this owner.
async fn delete<K: Declared>(
    brokers: &Brokers,
    address: &str,
    request: v1::DeleteRequest,
) -> Result<(), BrokerError> {
    match brokers.call_at(address, address, |to| K::delete(to, request)).await {
        Ok(_) if K::GIVES_ACCESS => brokers.on_grants_changed(),
        Ok(_) => brokers.forget(address),
        Err(error) if error.is_absence() => {}
        Err(BrokerError::Refused { reason, .. }) if reason == "CONFLICT" || reason == "NAME" => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Deletes the object of a resource that cannot be applied, since its previous spec may give access
/// that the current one does not.
async fn withdraw<K: Declared>(object: &K, context: &Context) -> Result<(), Blocked> {
    let namespace = object.namespace().unwrap_or_default();
    let address = locate_to_delete(context, &namespace, object.cluster_ref())?;
    let Some(address) = &address else { return Ok(()) };
    let brokers = &context.brokers;
    let request = delete_request(object);
    let snapshot = brokers.snapshot(address).await.map_err(blocked)?;
    let lookup = Lookup::new(brokers, address, &snapshot, &request.name);
    if K::find(lookup).await.map_err(blocked)?.is_some_and(|e| e.owner_uid == request.owner_uid) {
        check_current(context, object).await?;
        delete::<K>(brokers, address, request).await.map_err(blocked)?;
    }
    Ok(())
}

/// Returns the full name of a resource's object.
pub(crate) fn full_name<K: Declared>(object: &K) -> String {
    let name = object.object_name().unwrap_or_else(|| object.name_any());
    format!("{}/{name}", object.namespace().unwrap_or_default())
}

fn delete_request<K: Declared>(object: &K) -> v1::DeleteRequest {
    v1::DeleteRequest {
        name: full_name(object),
        owner_uid: object.uid().unwrap_or_default(),
        release: object.deletion_policy() == DeletionPolicy::Retain,
    }
}

/// Maps an error of the brokers to a reason and message of a condition.
pub(crate) fn blocked(error: BrokerError) -> Blocked {
    let reason = match &error {
        BrokerError::Unreachable { .. } | BrokerError::RolledBack { .. } => {
            Reason::ClusterUnreachable
        }
        BrokerError::Refused { reason, .. } if reason == "CONFLICT" => Reason::Conflict,
        BrokerError::Refused { reason, .. } if reason == "TOO_FEW_BROKERS" => Reason::TooFewBrokers,
        BrokerError::Refused { reason, .. } if reason == "NOT_FOUND" => Reason::TopicNotFound,
        BrokerError::Refused { reason, .. } if reason == "FEATURE_NOT_ENABLED" => {
            Reason::FeatureLevelTooLow
        }
        BrokerError::Refused { reason, .. } if reason == "DENIED" => Reason::AccessDenied,
        BrokerError::Refused { reason, .. } if reason == "SUBSCRIPTION_EXPIRED" => Reason::Expired,
        BrokerError::Refused { reason, .. } if reason == crate::brokers::STANDBY => {
            Reason::ClusterStandby
        }
        BrokerError::Refused { .. } => Reason::Refused,
    };
    Blocked { reason, message: error.to_string() }
}

/// Returns the cluster of a resource if it cannot delete the object now: it is hibernated, or no
/// primary.
async fn deferring_cluster<K: Declared>(
    object: &K,
    context: &Context,
) -> Option<Arc<StreamCluster>> {
    let namespace = object.namespace().unwrap_or_default();
    let asleep = hibernated(context, &namespace, object.cluster_ref());
    if asleep.is_some() || K::GIVES_ACCESS {
        return asleep;
    }

    let Located { cluster, address } = locate(context, &namespace, object.cluster_ref()).ok()?;
    cluster.spec.archive.as_ref()?;
    let snapshot = context.brokers.snapshot(&address).await.ok()?;
    standby::check_primary(&cluster, &snapshot).is_err().then_some(cluster)
}

async fn clean_up<K: Declared>(object: &K, context: &Context) -> Result<Action, ReconcileError> {
    let namespace = object.namespace().unwrap_or_default();
    if object.annotations().contains_key(FORCE_DELETE) {
        return Ok(Action::await_change());
    }
    if let Some(cluster) = deferring_cluster(object, context).await {
        if !K::GIVES_ACCESS
            && let Err(error) =
                deferred::record(context, &cluster, &K::kind(&()), delete_request(object)).await
        {
            return report_blocked_deletion(object, context, &error.to_string()).await;
        }
        return Ok(Action::await_change());
    }
    let address = match locate_to_delete(context, &namespace, object.cluster_ref()) {
        Ok(Some(address)) => address,
        Ok(None) => return Ok(Action::await_change()), // its cluster no longer exists
        Err(waiting) => return report_blocked_deletion(object, context, &waiting.message).await,
    };

    match is_without_owner(object, context, &address).await {
        Ok(true) => {
            tracing::info!(name = full_name(object), "kept an object that no resource has adopted");
            return Ok(Action::await_change());
        }
        Ok(false) => {}
        Err(error) => return report_blocked_deletion(object, context, &error.to_string()).await,
    }

    let admitted = match locate(context, &namespace, object.cluster_ref()) {
        Ok(located) if object.deletion_policy() == DeletionPolicy::Delete => {
            order::admit(object, None, context, &located).await
        }
        _ => Ok(None),
    };
    let _turn = match admitted {
        Ok(turn) => turn,
        Err(waiting) => return report_blocked_deletion(object, context, &waiting.message).await,
    };
    match delete::<K>(&context.brokers, &address, delete_request(object)).await {
        Ok(()) => Ok(Action::await_change()),
        Err(error) => report_blocked_deletion(object, context, &error.to_string()).await,
    }
}

/// Returns true if the resource names a client's object, which it has not adopted. The brokers would
/// delete such an object too. Access is withdrawn regardless, also from brokers without a snapshot.
async fn is_without_owner<K: Declared>(
    object: &K,
    context: &Context,
    address: &str,
) -> Result<bool, BrokerError> {
    if K::GIVES_ACCESS {
        return Ok(false);
    }

    context.brokers.forget(address);
    let snapshot = context.brokers.snapshot(address).await?;
    let name = full_name(object);
    let found = K::find(Lookup::new(&context.brokers, address, &snapshot, &name)).await?;
    Ok(found.is_some_and(|found| found.owner_uid.is_empty()))
}

/// Writes into the status why the resource is not deleted yet, and fails, so that this is retried.
async fn report_blocked_deletion<K: Declared>(
    object: &K,
    context: &Context,
    why: &str,
) -> Result<Action, ReconcileError> {
    let message = deletion_blocked(why);
    let updates =
        vec![ConditionUpdate::new("Ready", false, Reason::DeletionWaits, message.clone())];
    let before = own_status(object);
    let generation = object.meta().generation;
    let conditions = merge_known(before.observed().1, updates, generation, Timestamp::now());
    let mut status = before.clone();
    status.set_observed(generation, conditions);
    write_status(object, &before, &status, context).await?;
    let address = object.namespace().unwrap_or_default();
    Err(BrokerError::Unreachable { address, cause: message }.into())
}
