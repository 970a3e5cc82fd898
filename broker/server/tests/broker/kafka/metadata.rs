//! Metadata and DescribeCluster.

use super::{Client, address, single, trio};
use weir_harness::eventually;
use weir_kafka::codec::*;

pub(super) fn of_topics(names: &[&str]) -> MetadataRequest {
    let named =
        |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    MetadataRequest { topics: Some(names.iter().map(named).collect()), ..Default::default() }
}

pub(super) fn names(response: &MetadataResponse) -> Vec<&str> {
    response.topics.iter().map(|topic| topic.name.as_deref().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_broker_names_the_running_brokers_and_the_leaders_at_the_callers_listener() {
    let mut trio = trio().await;
    trio.topic("t", 3).await;
    for hidden in ["shop/other", "a b"] {
        trio.topic_with(hidden, 1, 1).await;
    }
    let nodes = |brokers: &[weir_broker::Running]| {
        let node = |b: &weir_broker::Running| (b.broker.0 as i32, i32::from(address(b).port()));
        brokers.iter().map(node).collect::<Vec<_>>()
    };
    let is_complete = |response: &MetadataResponse, nodes: &[(i32, i32)]| {
        let runs = |id: &i32| nodes.iter().any(|node| node.0 == *id);
        let is_led = |p: &MetadataResponsePartition| {
            runs(&p.leader_id) && p.replica_nodes.len() == 3 && p.isr_nodes.len() == nodes.len()
        };
        response.brokers.len() == nodes.len()
            && response.brokers.iter().all(|b| nodes.contains(&(b.node_id, b.port)))
            && response.topics[0].partitions.iter().filter(|p| is_led(p)).count() == 3
    };
    let (all, mut ids) = (MetadataRequest::default(), Vec::new());
    for broker in &trio.brokers {
        let mut client = Client::of(broker).await;
        eventually("the answer is complete", async || {
            let response = client.call(12, &all).await;
            assert_eq!(names(&response), ["t"]);
            ids.push(response.topics[0].topic_id);
            is_complete(&response, &nodes(&trio.brokers))
                && response.topics[0].partitions.iter().all(|p| p.leader_epoch > 0)
        })
        .await;
    }
    assert!(ids.iter().all(|id| *id == ids[0] && *id != Uuid::default()));
    trio.stop_broker(0).await;
    let mut client = Client::of(&trio.brokers[0]).await;
    eventually("the stopped broker is left out", async || {
        is_complete(&client.call(4, &all).await, &nodes(&trio.brokers))
    })
    .await;
    let cluster = client.call(2, &DescribeClusterRequest::default()).await;
    assert_eq!(*cluster.cluster_id, trio.brokers[0].api().cluster_id());
    assert_eq!(cluster.controller_id as u64, trio.brokers[0].broker.0);
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_automatically_created_topic_has_the_default_number_of_partitions() {
    let broker = single().await;
    broker.change(|settings| settings.listeners[1].auto_create_topics = true).await;
    let mut client = Client::of(&broker.running).await;
    for (name, default, expected) in [("a", None, 1), ("b", Some(4), 4)] {
        broker.change(|settings| settings.topic_defaults.partitions = default).await;
        let request = MetadataRequest { allow_auto_topic_creation: true, ..of_topics(&[name]) };
        assert_eq!(client.call(9, &request).await.topics[0].partitions.len(), expected);
    }
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_created_only_if_both_the_listener_and_the_request_allow_it() {
    let broker = single().await;
    let mut client = Client::of(&broker.running).await;
    let mut code = async |name, allow_auto_topic_creation| {
        let request = MetadataRequest { allow_auto_topic_creation, ..of_topics(&[name]) };
        client.call(9, &request).await.topics[0].error_code
    };
    assert_eq!(code("t", true).await, Code::UNKNOWN_TOPIC_OR_PARTITION);
    broker.change(|settings| settings.listeners[1].auto_create_topics = true).await;
    assert_eq!(code("t", false).await, Code::UNKNOWN_TOPIC_OR_PARTITION);
    for invalid in ["shop/t", "..", "", "__consumer_offsets"] {
        assert_eq!(code(invalid, true).await, Code::INVALID_TOPIC_EXCEPTION, "{invalid}");
    }
    assert_eq!(code("t", true).await, Code::NONE);
    assert_eq!(names(&client.call(0, &of_topics(&[])).await), ["t"]);
    assert!(client.call(1, &of_topics(&[])).await.topics.is_empty());
    let found = client.call(13, &of_topics(&["t", "t"])).await;
    assert_eq!(names(&found), ["t"]);
    let by_id = |topic_id| MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { topic_id, name: None }]),
        ..Default::default()
    };
    let mut id = found.topics[0].topic_id;
    assert_eq!(names(&client.call(12, &by_id(id)).await), ["t"]);
    let mut aliases = of_topics(&["a", "b"]);
    aliases.topics.iter_mut().flatten().for_each(|topic| topic.topic_id = id);
    assert_eq!(names(&client.call(12, &aliases).await), ["t"]);
    id.0[0] ^= 1; // of another cluster
    assert_eq!(client.call(12, &by_id(id)).await.topics[0].error_code, Code::UNKNOWN_TOPIC_ID);
    broker.running.stop().await;
}
