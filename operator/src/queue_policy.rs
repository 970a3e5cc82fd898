//! The resource kind QueuePolicy, see [`Declared`].

use crate::brokers::{BrokerError, ClusterSnapshot};
use crate::conditions::ConditionUpdate;
use crate::declared::order::Step;
use crate::declared::{Applied, Declared, Existing, Lookup, Named, Owner};
use crate::locate::Blocked;
use tonic::transport::Channel;
use weir_crds::{ClusterRef, DeletionPolicy, QueuePolicy, QueuePolicyStatus, StreamCluster};
use weir_proto::v1::queues_client::QueuesClient;
use weir_proto::{levels, v1};

impl Declared for QueuePolicy {
    type Spec = v1::QueuePolicySpec;

    const FINALIZER: &'static str = "weir.dev/queue-policy";

    fn level_needed(&self) -> u32 {
        levels::SAFEGUARDS
    }

    fn object_name(&self) -> Option<String> {
        self.spec.policy_name.clone()
    }

    fn cluster_ref(&self) -> Option<&ClusterRef> {
        self.spec.cluster_ref.as_ref()
    }

    fn deletion_policy(&self) -> DeletionPolicy {
        self.spec.deletion_policy
    }

    fn validate_in(&self, _: &StreamCluster) -> Result<Named<Self::Spec>, Blocked> {
        let valid = self.validate()?;
        Ok(Named { name: valid.name, spec: valid.spec.unwrap_or_default() })
    }

    async fn find(lookup: Lookup<'_>) -> Result<Option<Existing<Self::Spec>>, BrokerError> {
        let request = v1::GetQueuePolicyRequest { name: lookup.name.to_owned() };
        let get = |to| async { QueuesClient::new(to).get_queue_policy(request).await };
        let found = lookup.read(get).await?;
        Ok(found.map(|policy| Existing { spec: policy.spec, owner_uid: policy.owner_uid }))
    }

    fn step(spec: Option<&Self::Spec>) -> Option<Step<'_>> {
        Some(Step::Policy(spec))
    }

    async fn apply(
        to: Channel,
        Named { name, spec }: Named<Self::Spec>,
        Owner { uid: owner_uid, generation }: Owner,
    ) -> Applied {
        let policy = v1::QueuePolicy { name, spec: Some(spec), owner_uid, generation };
        QueuesClient::new(to).apply_queue_policy(v1::ApplyQueuePolicyRequest::from(policy)).await
    }

    async fn delete(to: Channel, request: v1::DeleteRequest) -> Applied {
        QueuesClient::new(to).delete_queue_policy(request).await
    }

    fn observe(
        &self,
        applied: &Named<Self::Spec>,
        snapshot: &ClusterSnapshot,
        _: Option<u64>,
    ) -> (QueuePolicyStatus, Vec<ConditionUpdate>) {
        let subscriptions = snapshot.metadata.subscriptions.iter();
        let effects = subscriptions.filter_map(|subscription| subscription.policy.as_ref());
        let queues = effects.filter(|effect| effect.name == applied.name).count();

        let status = QueuePolicyStatus { queues: Some(queues as u32), ..Default::default() };
        (status, vec![ConditionUpdate::serving(format!("{} is in force", applied.name))])
    }
}
