//! New partitions in shards that receive the metadata late.

use super::*;
use weir_core::machine::metadata::command::ApplyTopic;
use weir_core::machine::metadata::state::TopicSpec;
use weir_core::shards::Shards;

/// Enough to reach further shards.
const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

async fn start() -> Rig {
    let store = Arc::new(MemStore::default());
    let engine = testing::simulate_sharded(store, false, 1, Dice(1), Shards::new(3)).await;
    let broker = Broker::new(engine);
    let ownership = broker.queues.open().unwrap();
    Rig { broker, ownership }
}

#[tokio::test(start_paused = true)]
async fn a_temporary_queue_is_usable_straight_after_its_declaration() {
    let rig = start().await;
    let session = Session::default();
    for name in NAMES {
        let spec = QueueSpec { is_durable: false, is_temporary: true, ..durable_queue(name) };
        rig.broker.queues.declare(&session, &rig.ownership, spec).await.unwrap();
        assert_eq!(rig.publish(name, &[Record::default()]).await, Ok(0));

        let consume = weir_security::Action::Consume;
        let queue = rig.broker.queues.find(&session, &rig.ownership, consume, &full(name)).await;
        assert_eq!(rig.attach(&queue.unwrap().unwrap().session, name).await.err(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_memory_topic_is_usable_straight_after_its_creation() {
    let rig = start().await;
    for name in NAMES {
        let spec = TopicSpec { partitions: 1, replicas: 1, memory: true, ..Default::default() };
        let topic = ApplyTopic { name: full(name), spec, ..Default::default() };
        rig.broker.apply_topic(&Session::default(), topic).await.unwrap();
        assert_eq!(rig.publish(name, &[Record::default()]).await, Ok(0));
    }
}
