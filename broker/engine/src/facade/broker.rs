//! The state of the facade, and the parts that listeners use directly.

use crate::auth::authenticate::Authenticator;
use crate::engine::Engine;
use crate::groups::Groups;
use crate::inbox::Inboxes;
use crate::memory::budget::Budget;
use crate::memory::unpack::Unpacker;
use crate::metrics::Metrics;
use crate::queues::Queues;
use crate::quota::Quotas;
use crate::runtime::readiness::{what_is_lacking, why_not_ready};
use crate::schedule::Schedules;
use crate::subscribe::Subscriptions;
use crate::survey::Survey;
use crate::transactions::Transactions;
use std::sync::Arc;
use tokio::sync::watch;
use weir_settings::EngineSettings;

/// A running broker, for listeners. It gives no access to its [`Engine`], which acts without a
/// session. Clones share all state.
#[derive(Clone)]
pub struct Broker {
    pub(crate) engine: Engine,
    /// Turns credentials into sessions.
    pub authenticator: Arc<Authenticator>,
    /// Subscriptions in the partitions led here.
    pub subscriptions: Subscriptions,
    /// Scheduled messages in the partitions led here.
    pub schedules: Schedules,
    /// Consumer groups, and their coordinators that are led here.
    pub groups: Groups,
    /// Transactions of all coordinators.
    pub transactions: Transactions,
    /// Queues, exchanges and bindings.
    pub queues: Queues,
    /// Inboxes of the requesters that are connected here.
    pub inboxes: Arc<Inboxes>,
    /// Answers the surveys of other brokers.
    pub survey: Survey,
}

impl Broker {
    /// Adds subscriptions, schedules and inboxes to a running engine.
    pub fn new(engine: Engine) -> Self {
        let subscriptions = Subscriptions::new(engine.clone());
        let groups = Groups::new(engine.clone());
        let authenticator = Arc::new(Authenticator::new(engine.clone()));
        Self {
            transactions: Transactions::new(engine.clone(), groups.clone(), subscriptions.clone()),
            queues: Queues::new(engine.clone()),
            survey: Survey::new(engine.clone(), authenticator.clone()),
            authenticator,
            subscriptions,
            schedules: Schedules::new(engine.clone()),
            groups,
            inboxes: Arc::new(Inboxes::new(engine.clone())),
            engine,
        }
    }

    /// Memory budget in which listeners hold requests and answers.
    pub fn budget(&self) -> &Budget {
        &self.engine.budget
    }

    /// Memory budget in which stored batches are decoded.
    pub fn unpacker(&self) -> &Unpacker {
        &self.engine.unpacker
    }

    /// Quotas, in which listeners count connections and streams.
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.engine.quotas
    }

    /// Metrics in which listeners count connections and refusals.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.engine.metrics
    }

    /// Settings in use. The receiver reports their changes.
    pub fn settings(&self) -> &watch::Receiver<Arc<EngineSettings>> {
        &self.engine.settings
    }

    /// Returns true if this broker knows a leader of the metadata, and so reaches a majority.
    pub fn has_controller(&self) -> bool {
        self.engine.view.controller().is_some()
    }

    /// Returns why a readiness probe fails. The text names no topic or subscription.
    pub fn why_not_ready(&self) -> Option<String> {
        let loading = || {
            self.engine.access.awaits_policies().then(|| "loading the access policies".to_owned())
        };
        why_not_ready(&self.engine.view)
            .or_else(|| what_is_lacking(&self.engine.view))
            .or_else(loading)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;
    use crate::facade::fetch::{FetchLimits, Position, TopicPartition};
    use crate::facade::messages::Messages;
    use crate::publish::Batch;
    use crate::subscribe::SubscriptionPartition;
    use crate::testing;
    use std::time::Duration;
    use weir_security::Session;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_request_of_a_client_is_decided_before_anything_is_looked_up() {
        let engine = testing::start_enforcing().await;
        engine.create_topic(1).await;
        let (client, topic_id, partition) = (&testing::client(), 0, 0);
        let answers = engine.budget.answers(Default::default());
        let broker = Broker::new(engine);
        let Broker { schedules, subscriptions, .. } = &broker;
        for name in ["default/t", "default/unknown"] {
            let topic = name.to_owned();
            let at = Position { topic: topic.clone(), topic_id, partition, offset: 0 };
            let of = TopicPartition { topic: topic.clone(), topic_id, partition };
            let batch = Batch { topic, topic_id, partition, data: Default::default() };
            let limits = FetchLimits { bytes_max: 1 << 20, wait: Duration::ZERO };
            let place = SubscriptionPartition { subscription: name.into(), ..Default::default() };
            let later = Messages { topic: name.into(), due_ms: vec![1], ..Default::default() };
            let refusals = [
                broker.publish(client, batch).await.err(),
                broker.topic_route(client, weir_security::Action::Publish, name).err(),
                broker.fetch(client, &at, limits, &answers).await.err(),
                broker.check_position(client, &at).await.err(),
                broker.offsets(client, &of, None).await.err(),
                broker.open_log(client, &of).await.err(),
                broker.latest(client, &of, b"key").await.err(),
                broker.delete_records(client, &of, None).await.err(),
                broker.next_producer_id(client).await.err(),
                broker.publish_messages(client, later).await.err(),
                schedules.cancel(client, name, topic_id, partition, 0).await.err(),
                subscriptions.permit(client, place).err(),
            ];
            for refusal in refusals {
                assert_eq!(refusal.map(|error| error.kind), Some(ErrorKind::Denied), "{name}");
            }
        }
        let at = Position { topic: "default/t".into(), topic_id, partition, offset: 0 };
        assert!(broker.check_position(&Session::broker(), &at).await.is_ok());
    }
}
