//! Results of `ack_with_publish` that are repeated after many others.

use crate::cluster::{
    backlog, empty, leader, make_topic, next, number, preferred_replicas_lead, publish_all,
    read_all, spec, subscribe,
};
use futures::{Stream, StreamExt as _};
use std::ops::Range;
use weir_client::subscriber::Subscriber;
use weir_client::{Client, Error, Record};
use weir_harness::Signal;
use weir_proto::v1::SubscriptionMode;

const HELD: Range<u64> = 0..3_000;
/// More than a partition remembers the offsets of.
const BUSY: Range<u64> = HELD.end..HELD.end + 50_000;

/// Copies the messages of a subscription to `results`. Yields true for each that it has confirmed
/// without an offset.
async fn copy(client: &Client, subscription: &str) -> impl Stream<Item = bool> + use<> {
    let subscriber = Subscriber::open(client, subscription, Default::default()).await.unwrap();
    let deliveries =
        futures::stream::unfold(subscriber, async |mut from| Some((next(&mut from).await, from)));
    let calls = deliveries.map(|delivered| {
        let result = Record { value: delivered.message.record.value.clone(), ..Default::default() };
        delivered.ack_with_publish("results", vec![result])
    });
    calls.buffer_unordered(256).filter_map(async |answer| match answer {
        Ok(at) => Some(at.is_none()),
        // a leader has changed, and the message is delivered again
        Err(Error::Refused { reason, .. }) if reason == "NOT_DELIVERED" => None,
        Err(other) => panic!("{other:?}"),
    })
}

/// Copies until the subscription of a topic has no backlog. Counts the results without an offset.
async fn copy_all(client: &Client, topic: &str) -> usize {
    let is_done = async {
        while backlog(client, topic, &[topic]).await > 0 {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    let answers = copy(client, topic).await.take_until(is_done);
    answers.filter(|is_late| std::future::ready(*is_late)).count().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_is_stored_once_although_50_000_others_come_while_its_broker_is_paused() {
    let (cluster, client) = empty(3);
    make_topic(&client, "results", 1, 3).await;
    for (topic, numbers) in [("held", HELD), ("busy", BUSY)] {
        make_topic(&client, topic, 1, 3).await;
        subscribe(&client, topic, spec(topic, SubscriptionMode::Shared)).await.unwrap();
        let task = |n: u64| Record { value: Some(n.to_string().into()), ..Default::default() };
        publish_all(&client, topic, numbers.map(task)).await.unwrap();
    }
    preferred_replicas_lead(&client, None).await;
    let (_, paused) = leader(&client, "held").await;
    assert_ne!(paused, leader(&client, "results").await.1);

    // The pause finds results that are stored without their acknowledgements, or not yet sent.
    let mut held = Box::pin(copy(&client, "held").await);
    assert_eq!(held.by_ref().take(1_000).count().await, 1_000);
    cluster.signal(&paused, Signal::STOP);
    drop(held);
    copy_all(&client, "busy").await;
    cluster.signal(&paused, Signal::CONT);
    println!("{} results were repeated", copy_all(&client, "held").await);

    let mut results = Vec::from_iter(read_all(&client, "results", 1).await.iter().map(number));
    results.sort_unstable();
    assert_eq!(results.len() as u64, BUSY.end, "each result once");
    assert!(results.into_iter().eq(0..BUSY.end));
}
