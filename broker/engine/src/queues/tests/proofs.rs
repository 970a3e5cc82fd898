//! A proof covers the objects that were authorized, and no others.

use super::{Rig, full};
use crate::auth::proof::{has_proof, trust_forwarder};
use crate::error::ErrorKind;
use crate::queues::{FoundQueue, GeneratedId, Target};
use crate::subscribe::SubscriptionPartition;
use crate::transactions::StagedAck;
use crate::{Broker, testing};
use std::sync::Arc;
use weir_core::machine::metadata::routing::Routed;
use weir_core::machine::metadata::security::RuleAction;
use weir_security::{Action, Resource, Session};

impl Rig {
    /// Starts a broker whose client may publish to topic `t`, and consume and purge its queue `s`.
    async fn enforcing() -> Self {
        let engine = testing::start_enforcing().await;
        engine.create_topic(1).await;
        engine.create_topic_named("default/other", 1).await;
        engine.subscribe_shared(10_000).await;
        let grants =
            [(RuleAction::Publish, "t"), (RuleAction::Consume, "s"), (RuleAction::Seek, "s")];
        engine.grant(&grants).await;

        let broker = Broker::new(engine);
        Self { ownership: broker.queues.open().unwrap(), broker }
    }

    fn targets(&self) -> Vec<Target> {
        let message = Routed { keys: &["t"], headers: &[] };
        self.broker.queues.route(&testing::client(), "default", "", message).unwrap().targets
    }

    async fn find_for(&self, action: Action) -> FoundQueue {
        let found =
            self.broker.queues.find(&testing::client(), &self.ownership, action, "default/s").await;
        found.unwrap().unwrap()
    }

    /// Removes all grants, and lists what a session may still do.
    async fn proven(&self, session: &Session) -> Vec<String> {
        let engine = &self.broker.engine;
        engine.grant(&[]).await;

        let topics = ["default/t", "default/other"].map(Resource::Topic);
        let queues = ["default/s", "default/other"].map(Resource::Subscription);
        let mut allowed = Vec::new();
        for resource in topics.into_iter().chain(queues) {
            for action in Action::ALL {
                if engine.access.check(session, action, resource).is_ok() {
                    allowed.push(format!("{action:?} {resource}"));
                }
            }
        }
        allowed
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_allows_only_publishing_to_its_topic() {
    let rig = Rig::enforcing().await;
    let session = rig.targets()[0].session_for(&testing::client());

    assert_eq!(rig.proven(&session).await, ["Publish topic default/t"]);
    rig.broker.engine.allocate_producer_ids(&session, 1).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_found_queue_allows_only_what_its_action_requires() {
    let rig = Rig::enforcing().await;
    let consumed = rig.find_for(Action::Consume).await;
    let counted = rig.find_for(Action::Describe).await;
    let purged = rig.find_for(Action::Seek).await;

    let attach = "Consume subscription default/s";
    assert!(rig.proven(&consumed.session).await.is_empty(), "a consumer ends with its grant");
    assert_eq!(rig.proven(&counted.session).await, [attach]);
    assert_eq!(rig.proven(&purged.session).await, [attach, "Seek subscription default/s"]);

    let browse = |queue, topic| rig.broker.queues.authorize_browsing(queue, &full(topic));
    assert_eq!(rig.proven(&browse(&consumed, "t").unwrap()).await, ["Read topic default/t"]);
    assert_eq!(browse(&consumed, "other").unwrap_err().kind, ErrorKind::WrongTopic);
    assert_eq!(browse(&counted, "t").unwrap_err().kind, ErrorKind::Denied);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_allows_only_its_participants_and_its_transactional_id() {
    let rig = Rig::enforcing().await;
    let client = testing::client();
    let targets = rig.targets();
    let at = SubscriptionPartition { subscription: full("s"), ..Default::default() };
    let acks = [StagedAck { at, ..Default::default() }];
    let permit = || rig.broker.queues.permit_commit(&client, &rig.ownership, &targets, &acks);

    let id = GeneratedId::new("default");
    let session = permit().await.unwrap().into_session(&id);
    assert_eq!(
        rig.proven(&session).await,
        ["Publish topic default/t", "Consume subscription default/s"]
    );
    assert!(permit().await.is_err(), "the grant to consume has ended");

    let may_use = |id: &GeneratedId| {
        let resource = id.name().resource();
        rig.broker.engine.authorize(&session, Action::Publish, resource).is_ok()
    };
    assert!(may_use(&id));
    assert!(!may_use(&GeneratedId::new("default")));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_forwarding_broker_is_trusted_and_never_with_a_change() {
    let rig = Rig::enforcing().await;
    let invented = trust_forwarder(Session { proof: Some(Arc::new(true)), ..testing::client() });
    assert!(!has_proof(&invented));
    assert!(rig.proven(&invented).await.is_empty());

    let forwarded = trust_forwarder(Session { via: Some("b".into()), ..testing::client() });
    let is_denied = |action: &Action| {
        rig.broker.engine.authorize(&forwarded, *action, Resource::Topic("default/t")).is_err()
    };
    let denied = Vec::from_iter(Action::ALL.into_iter().filter(is_denied));
    assert_eq!(denied, [Action::Manage, Action::Administer]);
}
