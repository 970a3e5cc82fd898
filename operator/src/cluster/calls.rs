//! Makes the calls to the brokers that a plan contains, and records them as events.

use super::ClusterError;
use super::names::Names;
use super::plan::{self, AdminCall, Plan};
use crate::brokers::BrokerError;
use crate::context::Context;
use crate::reason::Reason;
use kube::Resource as _;
use weir_crds::StreamCluster;
use weir_proto::v1;

/// Reason with which brokers refuse a drain because a topic needs the broker.
const TOO_FEW_BROKERS: &str = "TOO_FEW_BROKERS";

/// Results of a plan's calls.
#[derive(Default)]
pub(super) struct CallResults {
    /// Number of calls that succeeded.
    pub(super) made: usize,
    /// Why a drain was refused. The pods are kept until the spec or the topics allow it.
    pub(super) refusal: Option<String>,
}

/// Makes the calls of a plan. A drain that is refused because a topic needs the broker is no error.
pub(super) async fn call_brokers(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
    plan: &Plan,
) -> Result<CallResults, ClusterError> {
    let address = names.admin_address(&context.settings.domain);
    let about = cluster.object_ref(&());
    let brokers = |doing: &'static str| move |source| ClusterError::Brokers { doing, source };
    let mut results = CallResults::default();
    for call in &plan.calls {
        match call.clone() {
            AdminCall::Add(name) => {
                let request = v1::AddBrokerRequest { name: name.clone() };
                let call = |mut admin: v1::admin_client::AdminClient<_>| async move {
                    admin.add_broker(request).await
                };
                context.brokers.call(&address, call).await.map_err(brokers("adding a broker"))?;
                context
                    .event(&about, Reason::BrokerAdded, "Scale", format!("{name} registered"))
                    .await;
            }
            AdminCall::Drain { .. } if results.refusal.is_some() => continue, // higher ordinals go first
            AdminCall::Drain { id, name } => {
                let request = v1::DrainBrokerRequest { id, cancel: false };
                let call = |mut admin: v1::admin_client::AdminClient<_>| async move {
                    admin.drain_broker(request).await
                };
                match context.brokers.call(&address, call).await {
                    Ok(_) => {
                        let note = format!("{name} is being drained");
                        context.event(&about, Reason::BrokerDraining, "Scale", note).await;
                    }
                    Err(BrokerError::Refused { reason, message, .. })
                        if reason == TOO_FEW_BROKERS =>
                    {
                        results.refusal =
                            Some(plan::drain_refused(cluster.spec.brokers, names, &name, &message));
                        continue;
                    }
                    Err(error) => return Err(brokers("draining a broker")(error)),
                }
            }
            AdminCall::Keep { id, name } => {
                let request = v1::DrainBrokerRequest { id, cancel: true };
                let call = |mut admin: v1::admin_client::AdminClient<_>| async move {
                    admin.drain_broker(request).await
                };
                context.brokers.call(&address, call).await.map_err(brokers("stopping a drain"))?;
                context.event(&about, Reason::BrokerKept, "Scale", format!("{name} is kept")).await;
            }
            AdminCall::SetRack { id, rack } => {
                let request = v1::SetBrokerRackRequest { id, rack };
                let call = |mut admin: v1::admin_client::AdminClient<_>| async move {
                    admin.set_broker_rack(request).await
                };
                context
                    .brokers
                    .call(&address, call)
                    .await
                    .map_err(brokers("setting a broker's zone"))?;
            }
        }
        results.made += 1;
    }
    Ok(results)
}
