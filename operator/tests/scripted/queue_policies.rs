//! The service Queues of the brokers in memory, and the life cycle of a QueuePolicy.

use crate::brokers::{Scripted, not_found};
use crate::exchanges::{EXCHANGE, Reply, Shop};
use crate::{SUBSCRIPTION, TOPIC, delete, subscription_object};
use serde_json::{Value, json};
use tonic::{Request, Response, Status};
use weir_proto::{levels, v1};

pub(crate) const QUEUE_POLICY: &str = "/apis/weir.dev/v1alpha1/namespaces/shop/queuepolicies/short";
const NAME: &str = "shop/short";

#[tonic::async_trait]
impl v1::queues_server::Queues for Scripted {
    async fn apply_queue_policy(&self, request: Request<v1::ApplyQueuePolicyRequest>) -> Reply {
        let policy = request.into_inner().policy.unwrap();
        self.state().queue_policies.insert(policy.name.clone(), policy);
        Ok(Response::new(v1::ApplyResponse::default()))
    }

    async fn delete_queue_policy(&self, request: Request<v1::DeleteRequest>) -> Reply {
        let v1::DeleteRequest { name, release, .. } = request.into_inner();
        let policies = &mut self.state().queue_policies;
        policies.get_mut(&name).ok_or_else(not_found)?.owner_uid.clear();
        if !release {
            policies.remove(&name);
        }
        Ok(Response::new(v1::ApplyResponse::default()))
    }

    async fn get_queue_policy(
        &self,
        request: Request<v1::GetQueuePolicyRequest>,
    ) -> Reply<v1::QueuePolicy> {
        let found = self.state().queue_policies.get(&request.get_ref().name).cloned();
        found.map(Response::new).ok_or_else(not_found)
    }

    async fn list_queue_policies(
        &self,
        _: Request<v1::ListQueuePoliciesRequest>,
    ) -> Reply<v1::ListQueuePoliciesResponse> {
        let policies = self.state().queue_policies.values().cloned().collect();
        Ok(Response::new(v1::ListQueuePoliciesResponse { policies, ..Default::default() }))
    }

    async fn declare_definitions(&self, _: Request<v1::DeclareDefinitionsRequest>) -> Reply {
        Err(Status::unimplemented("the operator applies resources"))
    }
}

pub(crate) fn queue_policy_object() -> Value {
    json!({"apiVersion": "weir.dev/v1alpha1", "kind": "QueuePolicy",
        "metadata": {"name": "short", "namespace": "shop", "uid": "q-uid", "generation": 1,
            "resourceVersion": "1"},
        "spec": {"pattern": "^jobs", "definition": {"max-length": 5}}})
}

#[tokio::test]
async fn a_policy_follows_its_resource_and_stays_in_force_while_that_is_invalid() {
    let shop = Shop::at_level(levels::SAFEGUARDS).await;
    shop.server.change(|objects| objects.insert(QUEUE_POLICY.into(), queue_policy_object()));
    let stored = || shop.brokers.state().queue_policies[NAME].spec.clone().unwrap();
    assert_eq!(shop.settle(QUEUE_POLICY).await.unwrap(), "Serving");

    shop.server.change_spec(QUEUE_POLICY, "definition", json!({"max-length": "many"}));
    assert_eq!(shop.settle(QUEUE_POLICY).await.unwrap(), "Invalid");
    assert_eq!(stored().definition["max-length"], "5");

    shop.server.change_spec(QUEUE_POLICY, "definition", json!({"max-length": 6}));
    shop.settle(QUEUE_POLICY).await;
    assert_eq!(stored().definition["max-length"], "6");

    shop.brokers.state().queue_policies.clear();
    shop.settle(QUEUE_POLICY).await;
    assert_eq!(stored().pattern, "^jobs", "a deleted policy is restored");

    delete(&shop.server, QUEUE_POLICY);
    assert_eq!(shop.settle(QUEUE_POLICY).await, None);
    assert!(shop.brokers.state().queue_policies.is_empty());
}

#[tokio::test]
async fn policies_and_the_settings_of_queues_wait_for_their_feature_level() {
    let shop = Shop::at_level(levels::QUEUES).await;
    let mut queue = subscription_object();
    queue["spec"] = json!({"subscriptionName": "orders", "topic": "orders", "mode": "shared",
        "start": "earliest", "queue": {}});

    for (path, object) in [(QUEUE_POLICY, queue_policy_object()), (SUBSCRIPTION, queue)] {
        shop.server.change(|objects| objects.insert(path.into(), object));
        assert_eq!(shop.settle(path).await.unwrap(), "FeatureLevelTooLow", "{path}");
    }
}

#[tokio::test]
async fn limits_of_an_existing_queue_wait_for_their_dead_letter_exchange() {
    let mut policy = queue_policy_object();
    policy["spec"] = json!({"pattern": "^orders",
        "definition": {"max-length": 5, "dead-letter-exchange": "billing"}});
    let mut queue = subscription_object();
    queue["spec"] = json!({"subscriptionName": "orders", "topic": "orders", "mode": "shared",
        "start": "earliest", "messageTtl": "1h", "queue": {"deadLetterExchange": "billing"}});

    for (path, object) in [(QUEUE_POLICY, policy), (SUBSCRIPTION, queue)] {
        let shop = Shop::at_level(levels::SAFEGUARDS).await;
        shop.settle(TOPIC).await;
        let name = "shop/orders".to_owned();
        let found =
            v1::Subscription { name, queue: Some(Default::default()), ..Default::default() };
        shop.brokers.state().subscriptions.insert(found.name.clone(), found);

        shop.server.change(|objects| objects.insert(path.into(), object));
        assert_eq!(shop.settle(path).await.unwrap(), "AwaitingResources", "{path}");

        shop.settle(EXCHANGE).await;
        assert_ne!(shop.settle(path).await.unwrap(), "AwaitingResources", "{path}");
    }
}
