//! Requests that once took the memory of other clients, or multiplied the work of the broker.

use super::administration::election;
use super::logs::{batch, producing, with_topic};
use super::{Client, single};
use crate::secured::Secured;
use weir_engine::memory::Reservation;
use weir_engine::memory::budget::Held;
use weir_harness::eventually;
use weir_kafka::codec::*;

/// Takes the memory of requests, until less than `left_bytes` are free.
fn take_requests(broker: &Secured, left_bytes: usize) -> Vec<Reservation> {
    let api = broker.running.api();
    let memory = &api.budget().client_streams;
    std::iter::from_fn(|| memory.try_take(left_bytes / 2)).collect()
}

/// Takes all memory that an answer of more than 8 KiB could use.
pub(super) async fn take_all(broker: &Secured) -> (Held, Vec<Reservation>) {
    let common = broker.running.api().budget().metadata(Default::default());
    (common.take(usize::MAX).await, take_requests(broker, 8 << 10))
}

async fn until_a_request_waits(broker: &Secured) {
    let is_wanted = async || broker.running.api().budget().client_streams.is_wanted();
    eventually("a request waits for memory", is_wanted).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_that_an_anonymous_caller_only_announces_leave_memory_for_other_addresses() {
    let (broker, mut liars) = (single().await, Vec::new());
    for _ in 0..24 {
        let mut liar = Client::of(&broker.running).await;
        liar.write(b"\0\x40\0\0\0\0\0\x03\0\0\0\x01").await; // Produce of 4 MiB
        liars.push(liar);
    }
    until_a_request_waits(&broker).await;
    assert!(broker.running.api().budget().client_streams.try_take(8 << 20).is_some());
    drop(liars);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_is_answered_while_unread_answers_of_others_hold_the_common_memory() {
    let broker = single().await;
    let (mut client, api) = (with_topic(&broker, 1).await, broker.running.api());
    let metadata = api.budget().metadata(Default::default()).take(usize::MAX).await;
    let outcomes = api.budget().outcomes(Default::default()).take(usize::MAX).await;
    let elected = client.call(2, &election(0, Some(&[0; 1_000]))).await;
    assert_eq!(elected.replica_election_results[0].partition_result.len(), 1_000);
    let produced = client.call(9, &producing([(0, batch(0))])).await;
    assert_eq!(produced.responses[0].partition_responses[0].error_code, Code::NONE);
    drop((metadata, outcomes));
    broker.running.stop().await;
}

/// Each such request of 160 KB once kept 20 MB, of which 2 MB were counted.
#[tokio::test(flavor = "multi_thread")]
async fn a_produce_waits_for_the_memory_of_all_its_outcomes() {
    let broker = single().await;
    let (mut client, taken) = (with_topic(&broker, 1).await, take_requests(&broker, 16 << 20));
    client.send(8, &producing(vec![(1, Default::default()); 20_000])).await;
    tokio::select! {
        () = until_a_request_waits(&broker) => drop(taken),
        _ = client.frame() => panic!("it is answered without its memory"),
    }
    let produced = client.receive::<ProduceRequest>(8).await;
    assert_eq!(produced.responses[0].partition_responses.len(), 20_000);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_or_a_partition_that_a_request_repeats_is_read_once() {
    let broker = single().await;
    let (mut client, ids) = (with_topic(&broker, 1).await, vec![Text::from("g"); 2]);
    let partitions = vec![OffsetForLeaderPartition::default(); 2];
    let topics = vec![OffsetForLeaderTopic { topic: "t".into(), partitions }];
    let epochs = OffsetForLeaderEpochRequest { topics, ..Default::default() };
    let classic = DescribeGroupsRequest { groups: ids.clone(), ..Default::default() };
    let consumers = ConsumerGroupDescribeRequest { group_ids: ids, ..Default::default() };
    let group = OffsetFetchRequestGroup { group_id: "g".into(), ..Default::default() };
    let offsets = OffsetFetchRequest { groups: vec![group; 2], ..Default::default() };
    let epochs = client.call(4, &epochs).await.topics.remove(0).partitions;
    let codes: [Vec<Code>; 4] = [
        epochs.iter().map(|partition| partition.error_code).collect(),
        client.call(6, &classic).await.groups.iter().map(|group| group.error_code).collect(),
        client.call(1, &consumers).await.groups.iter().map(|group| group.error_code).collect(),
        client.call(8, &offsets).await.groups.iter().map(|group| group.error_code).collect(),
    ];
    let refused = codes.map(|all| [all[0], all[1]].map(|code| code == Code::INVALID_REQUEST));
    assert_eq!(refused, [[false, true]; 4]);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_names_too_many_topics_closes_its_connection() {
    let broker = single().await;
    for (count, is_closed) in [(10_000, false), (10_001, true)] {
        let (mut client, topics) =
            (Client::of(&broker.running).await, vec![Default::default(); count]);
        client.send(7, &OffsetCommitRequest { topics, ..Default::default() }).await;
        assert_eq!(client.frame().await.is_none(), is_closed);
    }
    broker.running.stop().await;
}
