//! Policies that change while queues are in use, and the grants to set them.

use super::*;
use crate::queues::Definitions;
use crate::subscribe::Settlement;
use crate::subscribe::dispatcher::Update;
use weir_core::delivery::{Lease, Outstanding};
use weir_core::machine::metadata::command::Delete;
use weir_core::machine::metadata::security::RuleAction;
use weir_core::machine::metadata::state::QueuePolicy;

fn policy(definition: &[(&str, &str)]) -> QueuePolicy {
    QueuePolicy {
        name: full("p"),
        pattern: "^q".into(),
        apply_to: "queues".into(),
        definition: definition.iter().map(|&(key, value)| (key.into(), value.into())).collect(),
        ..Default::default()
    }
}

fn deletion() -> Delete {
    Delete { name: full("p"), ..Default::default() }
}

impl Rig {
    async fn set_policy(&self, definition: &[(&str, &str)]) {
        self.broker.queues.apply_policy(&Session::default(), policy(definition)).await.unwrap();
    }
}

#[test]
fn a_message_keeps_the_lifetime_with_which_it_arrived() {
    run(1, async |rig| {
        let dead_letters = [("dead-letter-exchange", ""), ("dead-letter-routing-key", "dead")];
        rig.declare("dead", |_| ()).await;
        rig.declare("q", |_| ()).await;
        rig.publish("q", &[Record::default()]).await.unwrap();

        rig.set_policy(&[dead_letters[0], dead_letters[1], ("message-ttl", "2000")]).await;
        sleep(5_000).await;
        assert_eq!(rig.settle_all("q", &Settlement::Ack).await, 1);

        rig.publish("q", &[Record::default()]).await.unwrap();
        rig.set_policy(&dead_letters).await;
        sleep(5_000).await;
        assert_eq!(rig.taken("dead"), Some(1));
    });
}

#[test]
fn a_consumer_timeout_begins_and_ends_for_a_message_that_is_held() {
    run(1, async |rig| {
        rig.declare("q", |_| ()).await;
        rig.set_policy(&[("consumer-timeout", "2000")]).await;
        rig.publish("q", &[Record::default()]).await.unwrap();

        let (consumer, mut inlet) = rig.attach(&Session::default(), "q").await.unwrap();
        let outstanding = Some(Outstanding { messages: 1, bytes: 0 });
        let lease = Some(Lease::WhileAttached { max_ms: 0 });
        consumer.update(Update { outstanding, lease, ..Default::default() }).await;

        let mut failure_within = async |seconds| loop {
            let sent = tokio::time::timeout(Duration::from_secs(seconds), inlet.recv()).await;
            if let Err(error) = sent.ok()?.unwrap() {
                return Some(error.kind);
            }
        };
        assert_eq!(failure_within(1).await, None);
        rig.broker.queues.delete_policy(&Session::default(), deletion()).await.unwrap();
        assert_eq!(failure_within(9).await, None);
        rig.set_policy(&[("consumer-timeout", "2000")]).await;
        assert_eq!(failure_within(9).await, Some(ErrorKind::LeaseTooLong));
    });
}

#[test]
fn definitions_are_checked_whole_and_can_be_repeated() {
    run(1, async |rig| {
        let declare = async |names: [&str; 2]| {
            let queues = names.map(|name| {
                let start = Start::Earliest.into();
                let subscription =
                    SubscriptionSpec { topic: full(name), start, ..Default::default() };
                QueueSpec { subscription, ..Default::default() }
            });
            let all = Definitions { queues: queues.into(), ..Default::default() };
            let outcome = rig.broker.queues.declare_definitions(&Session::default(), all).await;
            (outcome.is_ok(), rig.broker.engine.view.metadata().subscriptions.len())
        };
        rig.broker.engine.create_topic(1).await;

        assert_eq!(declare(["q", "t"]).await, (false, 0));
        assert_eq!(declare(["q", "r"]).await, (true, 2));
        assert_eq!(declare(["q", "r"]).await, (true, 2));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_needs_the_grants_for_its_whole_namespace() {
    let engine = testing::start_enforcing().await;
    let queues = Broker::new(engine.clone()).queues;
    let client = testing::client();
    let apply = || queues.apply_policy(&client, policy(&[("max-length", "1")]));

    let needed = [RuleAction::Manage, RuleAction::Read, RuleAction::Publish, RuleAction::Consume];
    for narrow in needed {
        engine
            .grant(&needed.map(|action| (action, if action == narrow { "*" } else { "#" })))
            .await;
        assert_eq!(apply().await.unwrap_err().kind, ErrorKind::Denied, "{narrow:?}");
        assert_eq!(
            queues.delete_policy(&client, deletion()).await.unwrap_err().kind,
            ErrorKind::Denied
        );
    }

    engine.grant(&needed.map(|action| (action, "#"))).await;
    apply().await.unwrap();
}
