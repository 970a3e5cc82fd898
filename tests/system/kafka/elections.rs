//! Administration during an election of the metadata leader, by a client that never retries.

use crate::cluster;
use crate::cluster::kafka_calls::call;
use std::time::Duration;
use tokio::time::sleep;
use weir_harness::{Cluster, Signal, eventually};
use weir_kafka::codec::{
    Code, CreatableTopic, CreatePartitionsRequest, CreatePartitionsTopic, CreateTopicsRequest,
    DeleteTopicsRequest,
};

/// Longer than a single attempt waits for a metadata leader.
const OUTAGE: Duration = Duration::from_secs(6);

async fn create(address: &str, name: &str) -> Code {
    let name = name.into();
    let topic =
        CreatableTopic { name, num_partitions: 1, replication_factor: 3, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    call(address, 7, request).await.topics[0].error_code
}

async fn grow(address: &str, name: &str) -> Code {
    let topic = CreatePartitionsTopic { name: name.into(), count: 2, assignments: None };
    let request = CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
    call(address, 3, request).await.results[0].error_code
}

async fn delete(address: &str, name: &str) -> Code {
    let request = DeleteTopicsRequest { topic_names: vec![name.into()], ..Default::default() };
    call(address, 5, request).await.responses[0].error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_topics_outlast_an_election_of_the_metadata_leader() {
    let (brokers, client) = cluster::launch(Cluster::builder().brokers(3).kafka());
    let address = &brokers.addresses("kafka")[0];
    for name in ["grown", "deleted"] {
        eventually("the first broker knows the topic", async || {
            create(address, name).await == Code::TOPIC_ALREADY_EXISTS
        })
        .await;
    }

    let signal_majority = |signal| {
        brokers.signal("weir-1", signal);
        brokers.signal("weir-2", signal);
    };
    signal_majority(Signal::STOP);
    eventually("the metadata leader is lost", async || {
        delete(address, "missing").await == Code::LEADER_NOT_AVAILABLE
    })
    .await;

    let resume = async {
        sleep(OUTAGE).await;
        signal_majority(Signal::CONT);
    };
    let (created, grown, deleted, ()) = tokio::join!(
        create(address, "created"),
        grow(address, "grown"),
        delete(address, "deleted"),
        resume
    );

    // After a second election, a retry can find that its change is already made.
    assert!([Code::NONE, Code::TOPIC_ALREADY_EXISTS].contains(&created), "{created:?}");
    assert!([Code::NONE, Code::INVALID_PARTITIONS].contains(&grown), "{grown:?}");
    assert!([Code::NONE, Code::UNKNOWN_TOPIC_OR_PARTITION].contains(&deleted), "{deleted:?}");
    cluster::metadata_shows(&client, "all changes are made", |known| {
        let partitions = |name: &str| known.topic(name).map(|topic| topic.partitions.len());
        ["created", "grown", "deleted"].map(partitions) == [Some(1), Some(2), None]
    })
    .await;
}
