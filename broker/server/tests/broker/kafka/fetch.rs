//! Fetch: its limits, its waiting, and its sessions.

use super::logs::{batch, batches_of, delete_topic, fetching, timed, with_topic};
use super::{Client, single};
use weir_kafka::codec::*;
use weir_records::Compression;

/// Returns each partition of an answer with the base offsets of its batches.
fn offsets(response: &FetchResponse) -> Vec<(i32, Vec<i64>)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|p| (p.partition_index, batches_of(p).iter().map(|b| b.0).collect())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_of_every_codec_are_returned_unchanged_with_their_offsets_and_epochs() {
    use Compression::{Gzip, Lz4, Snappy, Zstd};
    let broker = single().await;
    let mut client = with_topic(&broker, 1).await;
    let sent = [Compression::None, Gzip, Snappy, Lz4, Zstd].map(|c| timed(&[7; 300], c, None));
    for batch in &sent {
        client.append(0, batch.clone()).await;
    }
    let epoch = client.list_offset(-1).await.leader_epoch;
    for version in 4..=12 {
        let response = client.call(version, &fetching(&[(0, 1)])).await;
        let data = &response.responses[0].partitions[0];
        assert_eq!((data.high_watermark, data.last_stable_offset), (1_500, 1_500));
        let found =
            batches_of(data).into_iter().map(|(at, epoch, all)| (at, epoch, all.slice(16..)));
        assert!(found.eq((0..).zip(&sent).map(|(at, all)| (300 * at, epoch, all.slice(16..)))));
    }
    let cases = [
        (epoch - 1, 0, Code::FENCED_LEADER_EPOCH),
        (epoch + 1, 0, Code::UNKNOWN_LEADER_EPOCH),
        (epoch, 1_500, Code::NONE),
        (epoch, 1_501, Code::OFFSET_OUT_OF_RANGE),
        (epoch, -1, Code::OFFSET_OUT_OF_RANGE),
    ];
    for (epoch, offset, code) in cases {
        let mut request = fetching(&[(0, offset)]);
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        assert_eq!(client.fetch_one(&request).await.error_code, code);
    }
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_batch_may_exceed_the_limits() {
    let broker = single().await;
    let mut client = with_topic(&broker, 3).await;
    for partition in [1, 1, 2, 2] {
        client.append(partition, batch(0)).await;
    }
    let size = batch(0).len() as i32;
    let cases = [
        ((0, 0), [vec![0], vec![]]),
        ((9 * size, 1), [vec![0], vec![]]),
        ((9 * size, 2 * size - 1), [vec![0], vec![0]]),
        ((3 * size, 9 * size), [vec![0, 1], vec![0]]),
        ((i32::MAX, 1), [vec![0], vec![]]),
        ((i32::MAX, 2 * size - 1), [vec![0], vec![0]]),
        ((i32::MAX, 2 * size), [vec![0, 1], vec![0, 1]]),
    ];
    for ((max_bytes, of_partition), [first, second]) in cases {
        let mut request = FetchRequest { max_bytes, ..fetching(&[(0, 0), (2, 0), (1, 0)]) };
        request.topics[0].partitions.iter_mut().for_each(|p| p.partition_max_bytes = of_partition);
        assert_eq!(
            offsets(&client.call(12, &request).await),
            [(0, vec![]), (2, first), (1, second)]
        );
    }
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_for_its_minimum_or_a_full_partition_or_an_error() {
    let broker = single().await;
    let (mut producer, mut consumer) =
        (with_topic(&broker, 2).await, Client::of(&broker.running).await);
    let waiting = |from| FetchRequest { max_wait_ms: i32::MAX, ..fetching(from) };
    let size = batch(0).len() as i32;
    consumer.send(12, &FetchRequest { min_bytes: 3 * size, ..waiting(&[(0, 0), (1, 0)]) }).await;
    for partition in [0, 1, 0] {
        producer.append(partition, batch(0)).await;
    }
    let response = consumer.receive::<FetchRequest>(12).await;
    assert_eq!(offsets(&response), [(0, vec![0, 1]), (1, vec![0])]);

    let mut request = FetchRequest { min_bytes: 9 * size, ..waiting(&[(0, 0)]) };
    request.topics[0].partitions[0].partition_max_bytes = size;
    assert_eq!(offsets(&consumer.call(12, &request).await), [(0, vec![0])]);
    let request = FetchRequest { max_wait_ms: 20, ..fetching(&[(0, 2)]) };
    assert_eq!(offsets(&consumer.call(12, &request).await), [(0, vec![])]);
    consumer.send(12, &waiting(&[(0, 2)])).await;
    delete_topic(&broker).await;
    let response = consumer.receive::<FetchRequest>(12).await;
    assert_ne!(response.responses[0].partitions[0].error_code, Code::NONE);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_reports_only_changes_and_serves_its_partitions_in_turn() {
    let broker = single().await;
    let (mut producer, mut client) =
        (with_topic(&broker, 3).await, Client::of(&broker.running).await);
    let first = FetchRequest { session_epoch: 0, ..fetching(&[(0, 0), (1, 0), (2, 0)]) };
    let response = client.call(12, &first).await;
    let session_id = response.session_id;
    assert_eq!((session_id > 0, offsets(&response).len()), (true, 3));
    let next = |session_epoch, from| FetchRequest {
        session_id,
        session_epoch,
        max_bytes: 1,
        ..fetching(from)
    };
    assert_eq!(offsets(&client.call(12, &next(1, &[])).await), []);
    client.send(12, &FetchRequest { max_wait_ms: i32::MAX, ..next(2, &[]) }).await;
    producer.append(2, batch(0)).await;
    assert_eq!(offsets(&client.receive::<FetchRequest>(12).await), [(2, vec![0])]);
    for partition in [0, 0, 1] {
        producer.append(partition, batch(0)).await;
    }
    assert_eq!(offsets(&client.call(12, &next(3, &[(2, 1)])).await), [(0, vec![0]), (1, vec![])]);
    assert_eq!(offsets(&client.call(12, &next(4, &[(0, 1)])).await), [(1, vec![0])]);

    // an error is repeated until its partition is forgotten
    let mut request = next(5, &[(1, 1), (7, 0)]);
    let forget =
        |partitions| vec![ForgottenTopic { topic: "t".into(), partitions, ..Default::default() }];
    request.forgotten_topics_data = forget(vec![0, 9]);
    assert_eq!(offsets(&client.call(12, &request).await), [(7, vec![])]);
    assert_eq!(offsets(&client.call(12, &next(6, &[])).await), [(7, vec![])]);
    let request = FetchRequest { forgotten_topics_data: forget(vec![7]), ..next(7, &[]) };
    assert_eq!(offsets(&client.call(12, &request).await), []);

    assert_eq!(client.call(12, &next(7, &[])).await.error_code, Code::INVALID_FETCH_SESSION_EPOCH);
    assert_eq!(client.call(13, &next(8, &[])).await.error_code, Code::FETCH_SESSION_TOPIC_ID_ERROR);
    assert_eq!(producer.call(12, &next(8, &[])).await.error_code, Code::FETCH_SESSION_ID_NOT_FOUND);
    assert_eq!(client.call(12, &next(-1, &[])).await.session_id, 0);
    assert_eq!(client.call(12, &next(8, &[])).await.error_code, Code::FETCH_SESSION_ID_NOT_FOUND);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_id_never_reaches_a_later_topic_of_the_same_name() {
    let broker = single().await;
    let mut client = with_topic(&broker, 1).await;
    let all = MetadataRequest { topics: None, ..Default::default() };
    let topic_id = client.call(12, &all).await.topics[0].topic_id;
    let mut produce = super::logs::producing([(0, batch(0))]);
    let mut fetch = FetchRequest { session_epoch: 0, ..fetching(&[(0, 0)]) };
    (produce.topic_data[0].topic_id, fetch.topics[0].topic_id) = (topic_id, topic_id);
    assert_eq!(client.call(13, &produce).await.responses[0].partition_responses[0].base_offset, 0);
    let response = client.call(17, &fetch).await;
    assert_eq!(
        (response.responses[0].topic_id, offsets(&response)),
        (topic_id, vec![(0, vec![0])])
    );

    delete_topic(&broker).await;
    with_topic(&broker, 1).await.append(0, batch(1)).await;
    let produced = client.call(13, &produce).await.responses[0].partition_responses[0].error_code;
    let fetch = FetchRequest { session_id: response.session_id, session_epoch: 1, ..fetching(&[]) };
    let fetched = client.call(17, &fetch).await.responses[0].partitions[0].error_code;
    assert_eq!([produced, fetched], [Code::UNKNOWN_TOPIC_ID; 2]);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_would_multiply_the_work_of_the_broker_are_refused() {
    let broker = single().await;
    let partitions = vec![ListOffsetsPartition::default(); 2];
    let topics = vec![ListOffsetsTopic { name: "t".into(), partitions }];
    let twice = ListOffsetsRequest { topics, ..Default::default() };
    let found = with_topic(&broker, 1).await.call(7, &twice).await.topics.remove(0).partitions;
    assert_eq!([found[0].error_code, found[1].error_code], [Code::NONE, Code::INVALID_REQUEST]);
    for (name_bytes, count) in [(250, 1), (1, 20_001)] {
        let (topic, partitions) = ("x".repeat(name_bytes).into(), vec![0; count]);
        let forgotten_topics_data =
            vec![ForgottenTopic { topic, partitions, ..Default::default() }];
        let mut client = Client::of(&broker.running).await;
        client.send(12, &FetchRequest { forgotten_topics_data, ..fetching(&[]) }).await;
        assert_eq!(client.frame().await, None);
    }
    broker.running.stop().await;
}
