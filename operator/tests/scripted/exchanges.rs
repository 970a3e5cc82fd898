//! The service Exchanges of the brokers in memory, and the life cycle of an Exchange.

use crate::api::Server;
use crate::brokers::{Scripted, not_found, refusal};
use crate::world::condition;
use crate::{ADDRESS, TOPIC, context, delete, reconcile, topic_object, with_ready_cluster};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;
use tonic::{Code, Request, Response, Status};
use weir_harness::eventually;
use weir_operator::brokers::Brokers;
use weir_operator::context::Context;
use weir_operator::health::Health;
use weir_operator::{retire, serve};
use weir_proto::{levels, v1};

pub(crate) const EXCHANGE: &str = "/apis/weir.dev/v1alpha1/namespaces/shop/exchanges/billing";
const NAME: &str = "shop/billing";
/// The resource definition admits it, and the brokers do not.
const INVALID_NAME: &str = "a%41";

/// What the service stores.
#[derive(Default)]
pub(crate) struct Stored {
    pub(crate) applied: BTreeMap<String, v1::ApplyExchangeRequest>,
    /// bindings of clients, from any exchange
    bound: Vec<v1::Binding>,
    /// number of changes
    version: u64,
}

pub(crate) type Reply<T = v1::ApplyResponse> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl v1::exchanges_server::Exchanges for Scripted {
    async fn apply_exchange(&self, request: Request<v1::ApplyExchangeRequest>) -> Reply {
        let asked = request.into_inner();
        let state = &mut *self.state();
        let is_missing =
            |b: &v1::Binding| !b.to_exchange && !state.topics.contains_key(&b.destination);
        if asked.bindings.iter().any(is_missing) {
            return Err(not_found());
        }
        state.exchanges.applied.insert(asked.name.clone(), asked);
        state.exchanges.version += 1;
        Ok(Response::new(v1::ApplyResponse::default()))
    }

    async fn delete_exchange(&self, request: Request<v1::DeleteRequest>) -> Reply {
        let v1::DeleteRequest { name, release, .. } = request.into_inner();
        let applied = &mut self.state().exchanges.applied;
        applied.get_mut(&name).ok_or_else(not_found)?.owner_uid.clear();
        if !release {
            applied.remove(&name);
        }
        Ok(Response::new(v1::ApplyResponse::default()))
    }

    async fn get_exchange(&self, request: Request<v1::GetExchangeRequest>) -> Reply<v1::Exchange> {
        if request.get_ref().name == format!("shop/{INVALID_NAME}") {
            return Err(refusal(Code::InvalidArgument, "NAME", "a letter is not escaped"));
        }

        let found = self.state().exchanges.applied.get(&request.get_ref().name).cloned();
        let v1::ApplyExchangeRequest { name, spec, owner_uid, .. } = found.ok_or_else(not_found)?;
        Ok(Response::new(v1::Exchange { name, spec, owner_uid, ..Default::default() }))
    }

    /// Each page has one binding, and their order is not that of the list.
    async fn list_bindings(
        &self,
        request: Request<v1::ListBindingsRequest>,
    ) -> Reply<v1::ListBindingsResponse> {
        let v1::ListBindingsRequest { exchange, after } = request.into_inner();
        let Stored { applied, bound, .. } = &self.state().exchanges;
        let all = Vec::from_iter(bound.iter().chain(applied[&exchange].bindings.iter().rev()));
        let at = all.iter().position(|b| Some(*b) == after.as_ref()).map_or(0, |last| last + 1);
        let status = |binding: &&v1::Binding| v1::BindingStatus {
            binding: Some((*binding).clone()),
            listed: at >= bound.len(),
        };
        let bindings = Vec::from_iter(all.get(at).map(status));
        Ok(Response::new(v1::ListBindingsResponse { bindings, has_more: at + 1 < all.len() }))
    }

    async fn list_exchanges(
        &self,
        _: Request<v1::ListExchangesRequest>,
    ) -> Reply<v1::ListExchangesResponse> {
        let listed = |found: &v1::ApplyExchangeRequest| v1::Exchange {
            name: found.name.clone(),
            owner_uid: found.owner_uid.clone(),
            ..Default::default()
        };
        let exchanges = self.state().exchanges.applied.values().map(listed).collect();
        Ok(Response::new(v1::ListExchangesResponse { exchanges, ..Default::default() }))
    }

    async fn bind(&self, _: Request<v1::Binding>) -> Reply {
        Err(Status::unimplemented("the operator applies whole lists"))
    }

    async fn unbind(&self, _: Request<v1::Binding>) -> Reply {
        Err(Status::unimplemented("the operator applies whole lists"))
    }
}

pub(crate) fn exchange_object() -> Value {
    let bindings = ["paid", "open"].map(|key| json!({"topic": "orders", "key": key}));
    json!({"apiVersion": "weir.dev/v1alpha1", "kind": "Exchange",
        "metadata": {"name": "billing", "namespace": "shop", "uid": "e-uid", "generation": 1,
            "resourceVersion": "1"},
        "spec": {"bindings": bindings}})
}

/// A ready cluster, with an Exchange and a Topic that are not reconciled yet.
pub(crate) struct Shop {
    pub(crate) server: Server,
    pub(crate) brokers: Scripted,
    pub(crate) context: Arc<Context>,
}

impl Shop {
    pub(crate) async fn at_level(level: u32) -> Self {
        let server =
            Server::with(&[(EXCHANGE, exchange_object()), (TOPIC, topic_object("Retain"))]);
        let (brokers, context) = with_ready_cluster(&server).await;
        brokers.state().feature_level = level;
        Self { server, brokers, context }
    }

    /// Reconciles a resource three times. Returns the reason of `Ready`, unless it is gone.
    pub(crate) async fn settle(&self, path: &str) -> Option<String> {
        self.context.brokers.forget(ADDRESS);
        for _ in 0..3 {
            reconcile(self.server.get(path)?, &self.context).await.unwrap();
        }
        condition(&self.server.get(path)?, "Ready")["reason"].as_str().map(str::to_owned)
    }

    fn keys(&self) -> Vec<String> {
        let state = self.brokers.state();
        state.exchanges.applied[NAME].bindings.iter().map(|b| b.key.clone()).collect()
    }
}

#[tokio::test]
async fn an_exchange_waits_for_its_topic_and_is_applied_again_only_if_its_own_list_differs() {
    let shop = Shop::at_level(levels::QUEUES).await;
    assert_eq!(shop.settle(EXCHANGE).await.unwrap(), "TopicNotFound");
    shop.settle(TOPIC).await;
    assert_eq!(shop.settle(EXCHANGE).await.unwrap(), "Serving");
    assert_eq!(shop.server.get(EXCHANGE).unwrap()["status"]["bindings"], 2);

    let of_client = v1::Binding { key: "mine".into(), ..Default::default() };
    shop.brokers.state().exchanges.bound.push(of_client);
    let writes = shop.server.changes();
    shop.settle(EXCHANGE).await;
    assert_eq!((shop.brokers.state().exchanges.version, shop.server.changes()), (1, writes));

    shop.brokers.state().exchanges.applied.get_mut(NAME).unwrap().bindings.pop();
    shop.settle(EXCHANGE).await;
    assert_eq!(shop.keys(), ["open", "paid"], "a lost binding is restored");

    shop.server.change_spec(EXCHANGE, "bindings", json!([{"topic": "orders", "key": "sent"}]));
    shop.settle(EXCHANGE).await;
    assert_eq!(shop.keys(), ["sent"]);
    assert_eq!(shop.server.get(EXCHANGE).unwrap()["status"]["bindings"], 1);

    delete(&shop.server, EXCHANGE);
    assert_eq!(shop.settle(EXCHANGE).await, None);
    assert!(shop.brokers.state().exchanges.applied.is_empty());
}

#[tokio::test]
async fn a_retained_exchange_is_taken_over_by_a_new_resource() {
    let shop = Shop::at_level(levels::QUEUES).await;
    shop.server.change_spec(EXCHANGE, "deletionPolicy", json!("Retain"));
    shop.settle(TOPIC).await;
    shop.settle(EXCHANGE).await;
    let mut successor = exchange_object();
    successor["metadata"]["uid"] = json!("successor");
    shop.server.change(|objects| objects.insert(EXCHANGE.into(), successor));
    assert_eq!(shop.settle(EXCHANGE).await.unwrap(), "Serving");
    assert_eq!(shop.brokers.state().exchanges.applied[NAME].owner_uid, "successor");
}

#[tokio::test]
async fn exchanges_and_the_topics_of_queues_wait_for_their_feature_level_and_can_be_deleted() {
    for (field, value) in [("durability", json!("memory")), ("untilAcknowledged", json!(true))] {
        let shop = Shop::at_level(levels::QUEUES - 1).await;
        shop.server.change_spec(TOPIC, field, value);
        for path in [TOPIC, EXCHANGE] {
            assert_eq!(shop.settle(path).await.unwrap(), "FeatureLevelTooLow", "{path}");
        }
        delete(&shop.server, EXCHANGE);
        assert_eq!(shop.settle(EXCHANGE).await, None);
        shop.brokers.state().feature_level = levels::QUEUES;
        assert_eq!(shop.settle(TOPIC).await.unwrap(), "Serving");
    }
}

#[tokio::test]
async fn an_exchange_with_an_invalid_name_can_be_deleted() {
    let shop = Shop::at_level(levels::QUEUES).await;
    shop.server.change_spec(EXCHANGE, "exchangeName", json!(INVALID_NAME));
    assert_eq!(shop.settle(EXCHANGE).await.unwrap(), "Invalid");

    delete(&shop.server, EXCHANGE);
    assert_eq!(shop.settle(EXCHANGE).await, None);
}

#[tokio::test]
async fn a_consistent_hash_exchange_waits_for_its_feature_level() {
    let shop = Shop::at_level(levels::QUEUES).await;
    shop.server.change_spec(EXCHANGE, "type", json!("consistentHash"));
    shop.server.change_spec(EXCHANGE, "bindings", json!([{"topic": "orders", "key": "1"}]));
    shop.settle(TOPIC).await;
    assert_eq!(shop.settle(EXCHANGE).await.unwrap(), "FeatureLevelTooLow");

    shop.brokers.state().feature_level = levels::SAFEGUARDS;
    assert_eq!(shop.settle(EXCHANGE).await.unwrap(), "Serving");
}

#[tokio::test]
async fn the_operator_is_ready_and_can_retire_although_it_cannot_list_the_newer_kinds() {
    for (kind, code) in [("exchanges", 403), ("queuepolicies", 404)] {
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {}});
        let at = "/apis/apps/v1/namespaces/shop/deployments/operator";
        let server = Server::with(&[(at, deployment)]);
        server.refuse_all(&format!("/apis/weir.dev/v1alpha1/{kind}"), code);
        let health = Arc::new(Health::default());
        let is_ready = async || {
            let has_tried = server.take_requests().iter().any(|r| r.1.ends_with(kind));
            health.has_reached(Instant::now());
            has_tried && health.why_not_ready(Instant::now()).is_none()
        };
        let context = context(&server, Brokers::default());
        tokio::select! {
            () = Box::pin(serve::controllers(context, health.clone())) => panic!("they have ended"),
            () = eventually("it is ready", is_ready) => {}
        }
        retire::retire(
            server.client(),
            crate::retirement::REQUEST,
            &Default::default(),
            std::future::pending(),
        )
        .await
        .unwrap();
    }
}
