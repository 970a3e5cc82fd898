//! Changes of the metadata while its leadership is handed over.

use crate::trio::Trio;
use futures::future::join_all;
use weir_broker::Running;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{ApplyTopic, METADATA_GROUP, TopicSpec};
use weir_harness::eventually;
use weir_security::Session;

/// Waits until all brokers agree on the metadata leader, and returns its index.
async fn controller(brokers: &[Running]) -> usize {
    let leads =
        |leader: &Running| brokers.iter().all(|b| b.view.controller() == Some(leader.broker));
    eventually("the metadata has a leader", async || brokers.iter().position(leads)).await
}

/// Creates a topic and allocates a producer id. A repeated creation would fail as stale.
async fn change(broker: &Running, round: usize) -> [Result<u64, Error>; 2] {
    let session = Session::default();
    let name = format!("default/t-{round}-{}", broker.broker.0);
    let spec = TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
    let topic = ApplyTopic { name, spec, ..Default::default() };

    let creation = Box::pin(broker.api().apply_topic_if(&session, topic, Some(0)));
    let allocation = Box::pin(broker.api().allocate_producer_ids(&session, 1));
    let (created, allocated) = tokio::join!(creation, allocation);
    [created, allocated]
}

/// On an overloaded machine, a leader can be replaced after it has appended a command.
fn has_unknown_outcome(error: &Error) -> bool {
    error.kind == ErrorKind::LeadershipLost || error.message.contains("before it answered")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_broker_refuses_a_change_while_the_metadata_leader_hands_over() {
    let trio = Trio::open().await;
    let brokers = &trio.brokers;
    let mut accepted = 0;

    for round in 0..12 {
        let leader = controller(brokers).await;
        let successor = brokers[(leader + 1) % brokers.len()].broker;
        brokers[leader].transfer_leadership(METADATA_GROUP, successor);

        let outcomes = join_all(brokers.iter().map(|broker| change(broker, round))).await;
        for outcome in outcomes.into_iter().flatten() {
            match outcome {
                Ok(_) => accepted += 1,
                Err(error) => assert!(has_unknown_outcome(&error), "round {round}: {error:?}"),
            }
        }
    }

    assert!(accepted > 0);
    trio.stop().await;
}
