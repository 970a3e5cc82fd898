//! The resource kind Exchange, see [`Declared`].

use crate::brokers::{BrokerError, ClusterSnapshot};
use crate::conditions::ConditionUpdate;
use crate::declared::order::Step;
use crate::declared::{Applied, Declared, Existing, Lookup, Named, Owner, full_name};
use crate::locate::Blocked;
use tonic::Status;
use tonic::transport::Channel;
use weir_crds::{
    ClusterRef, DeletionPolicy, Exchange, ExchangeStatus, ExchangeType, StreamCluster,
    sort_bindings,
};
use weir_proto::v1::exchanges_client::ExchangesClient;
use weir_proto::{levels, v1};

impl Declared for Exchange {
    /// A request without its owner.
    type Spec = v1::ApplyExchangeRequest;

    const FINALIZER: &'static str = "weir.dev/exchange";

    fn level_needed(&self) -> u32 {
        let is_hashing = self.spec.kind == ExchangeType::ConsistentHash;
        let is_predefined = weir_proto::queues::predefined(&full_name(self)).is_some();
        if is_hashing || is_predefined { levels::SAFEGUARDS } else { levels::QUEUES }
    }

    fn object_name(&self) -> Option<String> {
        self.spec.exchange_name.clone()
    }

    fn cluster_ref(&self) -> Option<&ClusterRef> {
        self.spec.cluster_ref.as_ref()
    }

    fn deletion_policy(&self) -> DeletionPolicy {
        self.spec.deletion_policy
    }

    fn validate_in(&self, _: &StreamCluster) -> Result<Named<Self::Spec>, Blocked> {
        let spec = self.validate()?;
        Ok(Named { name: spec.name.clone(), spec })
    }

    async fn find(lookup: Lookup<'_>) -> Result<Option<Existing<Self::Spec>>, BrokerError> {
        let name = lookup.name.to_owned();
        lookup.read(|to| async { read(to, name).await.map(tonic::Response::new) }).await
    }

    fn step(spec: Option<&Self::Spec>) -> Option<Step<'_>> {
        spec.is_none().then_some(Step::ExchangeDeletion)
    }

    async fn apply(
        to: Channel,
        Named { spec, .. }: Named<Self::Spec>,
        Owner { uid: owner_uid, generation }: Owner,
    ) -> Applied {
        let request = v1::ApplyExchangeRequest { owner_uid, generation, ..spec };
        ExchangesClient::new(to).apply_exchange(request).await
    }

    async fn delete(to: Channel, request: v1::DeleteRequest) -> Applied {
        ExchangesClient::new(to).delete_exchange(request).await
    }

    fn observe(
        &self,
        applied: &Named<Self::Spec>,
        _: &ClusterSnapshot,
        _: Option<u64>,
    ) -> (ExchangeStatus, Vec<ConditionUpdate>) {
        let bindings = Some(applied.spec.bindings.len() as u32);
        let ready = ConditionUpdate::serving(format!("routes the messages for {}", applied.name));
        (ExchangeStatus { bindings, ..Default::default() }, vec![ready])
    }
}

/// Reads an exchange with the bindings of its list. Those of clients are no difference to its spec.
async fn read(to: Channel, name: String) -> Result<Existing<v1::ApplyExchangeRequest>, Status> {
    let mut client = ExchangesClient::new(to);
    let found = client.get_exchange(v1::GetExchangeRequest { name }).await?;
    let v1::Exchange { name, spec, owner_uid, .. } = found.into_inner();
    let mut bindings = Vec::new();
    let mut after = None;
    loop {
        let request = v1::ListBindingsRequest { exchange: name.clone(), after };
        let page = client.list_bindings(request).await?.into_inner();
        after = page.bindings.last().and_then(|last| last.binding.clone());
        let listed = page.bindings.into_iter().filter(|found| found.listed);
        bindings.extend(listed.filter_map(|found| found.binding));
        if !page.has_more {
            break;
        }
    }
    sort_bindings(&mut bindings);
    let spec = v1::ApplyExchangeRequest { name, spec, bindings, ..Default::default() };
    Ok(Existing { spec: Some(spec), owner_uid })
}
