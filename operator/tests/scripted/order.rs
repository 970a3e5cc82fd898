//! Resources that are applied or deleted together, and reconciled in the worst order.

use crate::exchanges::{EXCHANGE, Shop};
use crate::queue_policies::{QUEUE_POLICY, queue_policy_object};
use crate::world::condition;
use crate::{ADDRESS, SUBSCRIPTION, TOPIC, delete, reconcile, subscription_object};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use weir_operator::declared::order::SKIP_ORDER;
use weir_operator::turns::Turns;
use weir_proto::{levels, v1};

impl Shop {
    /// A client has declared the queue `orders`, with this dead-letter exchange.
    async fn with_queue(exchange: Option<&str>) -> Self {
        let shop = Self::at_level(levels::SAFEGUARDS).await;
        shop.settle(TOPIC).await;

        let dead_letters =
            exchange.map(|name| v1::DeadLetterExchange { exchange: name.into(), key: None });
        let queue = Some(v1::Queue { dead_letters, ..Default::default() });
        let found = v1::Subscription { name: "shop/orders".into(), queue, ..Default::default() };
        shop.brokers.state().subscriptions.insert(found.name.clone(), found);
        shop
    }

    /// Returns the path of a new policy for the queue.
    fn add_policy(&self, name: &str, priority: i32, definition: Value) -> String {
        let mut policy = queue_policy_object();
        policy["metadata"]["name"] = json!(name);
        policy["metadata"]["uid"] = json!(name);
        policy["spec"] = json!({"pattern": "^orders", "priority": priority});
        policy["spec"]["definition"] = definition;

        let path = QUEUE_POLICY.replace("short", name);
        self.server.change(|objects| objects.insert(path.clone(), policy));
        path
    }

    async fn assert_waits(&self, path: &str, cause: &str) {
        let policies = self.brokers.state().queue_policies.clone();
        self.context.brokers.forget(ADDRESS);
        for _ in 0..2 {
            // A blocked deletion is an error, so that it is retried.
            let _ = reconcile(self.server.get(path).unwrap(), &self.context).await;
        }

        let ready = condition(&self.server.get(path).unwrap(), "Ready").to_string();
        assert!(ready.contains(cause) && ready.contains(SKIP_ORDER), "{ready}");
        assert_eq!(self.brokers.state().queue_policies, policies);
    }

    async fn assert_serves(&self, path: &str) {
        assert_eq!(self.settle(path).await.unwrap(), "Serving");
    }
}

#[tokio::test]
async fn a_shadowed_limit_is_applied_last_and_deleted_first() {
    let shop = Shop::with_queue(None).await;
    let low = shop.add_policy("low", 0, json!({"max-length": 1}));
    let high = shop.add_policy("high", 9, json!({"max-length": "many"}));
    shop.assert_waits(&low, "QueuePolicy shop/high is valid").await;

    shop.server.change_spec(&high, "definition", json!({"max-length": 99}));
    shop.assert_waits(&low, "QueuePolicy shop/high is applied").await;
    shop.assert_serves(&high).await;
    shop.assert_serves(&low).await;

    delete(&shop.server, &high);
    delete(&shop.server, &low);
    shop.assert_waits(&high, "QueuePolicy shop/low").await;
    assert_eq!(shop.settle(&low).await, None);
    assert_eq!(shop.settle(&high).await, None);
}

#[tokio::test]
async fn a_limit_waits_for_the_declared_bindings_of_the_exchange_that_the_queue_names() {
    let shop = Shop::with_queue(Some("shop/billing")).await;
    shop.settle(EXCHANGE).await;
    shop.server.change_spec(EXCHANGE, "bindings", json!([{"topic": "orders", "key": "dead"}]));
    let policy = shop.add_policy("low", 0, json!({"max-length": 1}));
    shop.assert_waits(&policy, "Exchange shop/billing").await;

    shop.settle(EXCHANGE).await;
    shop.assert_serves(&policy).await;
}

#[tokio::test]
async fn an_undeclared_exchange_holds_back_a_policy_unless_a_client_named_it_or_that_is_waived() {
    let definition = json!({"max-length": 1, "dead-letter-exchange": "none"});
    let shop = Shop::with_queue(Some("shop/none")).await;
    shop.assert_serves(&shop.add_policy("low", 0, definition.clone())).await;

    let shop = Shop::with_queue(None).await;
    let policy = shop.add_policy("low", 0, definition);
    shop.assert_waits(&policy, "exchange shop/none exists").await;

    shop.server.change(|objects| {
        objects.get_mut(&policy).unwrap()["metadata"]["annotations"] = json!({SKIP_ORDER: ""});
    });
    shop.assert_serves(&policy).await;
}

#[tokio::test]
async fn a_limit_waits_for_the_subscription_that_brings_the_dead_letter_exchange() {
    let shop = Shop::with_queue(None).await;
    let mut queue = subscription_object();
    queue["spec"] = json!({"subscriptionName": "orders", "topic": "orders", "mode": "shared",
        "start": "earliest", "queue": {"deadLetterExchange": "billing"}});
    shop.server.change(|objects| objects.insert(SUBSCRIPTION.into(), queue));

    let policy = shop.add_policy("low", 0, json!({"max-length": 1}));
    shop.assert_waits(&policy, "Subscription shop/orders").await;
}

#[tokio::test]
async fn an_exchange_is_deleted_after_the_policy_that_uses_it() {
    let shop = Shop::with_queue(None).await;
    shop.settle(EXCHANGE).await;
    let definition = json!({"max-length": 1, "dead-letter-exchange": "billing"});
    let policy = shop.add_policy("low", 0, definition);
    shop.assert_serves(&policy).await;

    delete(&shop.server, EXCHANGE);
    delete(&shop.server, &policy);
    shop.assert_waits(EXCHANGE, "has left this exchange").await;
    assert_eq!(shop.settle(&policy).await, None);
    assert_eq!(shop.settle(EXCHANGE).await, None);
}

#[tokio::test]
async fn only_a_risky_change_waits_for_further_resources_to_arrive() {
    let mut shop = Shop::with_queue(None).await;
    Arc::get_mut(&mut shop.context).unwrap().turns = Turns::new(Duration::MAX);
    let low = shop.add_policy("low", 0, json!({"max-length": 1}));
    shop.assert_waits(&low, "stopped changing").await;

    shop.assert_serves(&shop.add_policy("high", 9, json!({"overflow": "reject-publish"}))).await;
    shop.assert_serves(&low).await;
}
