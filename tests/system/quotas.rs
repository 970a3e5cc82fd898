//! The Rust client and the command line with a topic that has a limit.

use crate::cluster::{make_topic_of, start};
use weir_client::producer::{Options, Producer};
use weir_harness::PATIENCE;
use weir_proto::v1;
use weir_records::Record;

/// The waiting batches are larger than the HTTP/2 window of a connection.
#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_producer_blocks_no_other_request_of_its_client_and_stores_each_record_once() {
    let (cluster, client) = start(1).await;
    let unlimited = v1::TopicSpec { partitions: 6, replicas: 1, ..Default::default() };
    let limited =
        v1::TopicSpec { publish_bytes_per_second: Some(1), log_append_time: true, ..unlimited };
    make_topic_of(&client, "slow", limited).await;
    let described = crate::cluster::weir(&cluster, &["topic", "describe", "slow", "-o", "json"]);
    let topic: serde_json::Value = serde_json::from_str(&described).unwrap();
    assert_eq!(topic["publishBytesPerSecond"], 1);
    assert_eq!(topic["timestampType"], "logAppendTime");
    let options = || Options { deadline: 4 * PATIENCE, ..Default::default() };
    let record = Record { value: Some(vec![1; 500_000].into()), ..Default::default() };
    let (slow, mut receipts) = (Producer::open(&client, "slow", options()).await.unwrap(), vec![]);
    for number in 0..48 {
        receipts.push(slow.send_to(number % 6, record.clone()).await.unwrap());
    }
    let other = async {
        let producer = Producer::open(&client, "t", options()).await.unwrap();
        for _ in 0..40 {
            producer.send(record.clone()).await.unwrap().await.unwrap();
        }
    };
    tokio::time::timeout(PATIENCE, other).await.expect("another topic is served");
    let stored = async || {
        let statuses = client.describe(&["default/slow".to_owned()]).await.unwrap();
        statuses.iter().map(|status| status.high_watermark).sum::<u64>()
    };
    assert_eq!(stored().await, 1);
    make_topic_of(&client, "slow", unlimited).await;
    for receipt in receipts {
        receipt.await.unwrap();
    }
    assert_eq!(stored().await, 48);
}
