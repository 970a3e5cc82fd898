//! `PublishMessages`.

use crate::node::available;
use crate::secured::now_ms;
use crate::small_clients::{Stubs, reason, request};
use crate::trio::Trio;
use futures::TryStreamExt as _;
use futures::future::join_all;
use std::collections::BTreeMap;
use tonic::Status;
use weir_proto::v1::{
    self, PublishMessagesRequest as Request, PublishMessagesResponse as Response,
};

const PUBLISHER: &str = "0123456789abcdef";

/// Sends all requests on one stream, and repeats that after UNAVAILABLE.
async fn exchange(at: &Stubs, name: &str, requests: &[Request]) -> Result<Vec<Response>, Status> {
    let open = Some(v1::PublishOpen { topic: "t".into(), publisher: name.into() });
    let all = [&[Request { open, ..Default::default() }], requests].concat();
    available(async || {
        let stream = at.publisher().publish_messages(tokio_stream::iter(all.clone())).await?;
        stream.into_inner().try_collect().await.map(tonic::Response::new)
    })
    .await
}

async fn publish(at: &Stubs, requests: &[Request]) -> Vec<Response> {
    let all = exchange(at, PUBLISHER, requests).await.unwrap().into_iter();
    all.filter(|one| !one.offsets.is_empty()).map(|one| Response { route: None, ..one }).collect()
}

async fn numbered(at: &Stubs, first_number: u64, messages: Vec<v1::Message>) -> Request {
    let route = exchange(at, PUBLISHER, &[]).await.unwrap()[0].route;
    Request { open: None, first_number, route, messages }
}

fn failures(response: &Response) -> BTreeMap<&str, &[u32]> {
    let all = response.failures.iter();
    all.map(|failed| (&*failed.error.as_ref().unwrap().reason, &failed.indexes[..])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn repetitions_are_stored_once_and_in_order_through_any_broker_growth_and_a_failover() {
    let mut trio = Trio::open().await;
    trio.topic("t", 3).await;
    let mut all = join_all((0..3).map(async |at| Stubs(trio.channel(at).await))).await;
    let mut messages = request(&["a", "b", "c", "d", "", "ann", "later"], "").messages;
    messages[6].deliver_at_ms = Some(now_ms() + 3_600_000);
    // the numbers pass the end of a producer's sequence
    let number = |request: u64| (1 << 31) - 30 + 7 * request;
    let requests = join_all((0..8).map(|at| numbered(&all[0], number(at), messages.clone()))).await;

    let answers = join_all(all.iter().map(|at| publish(at, &requests))).await;
    let first = &answers[0];
    assert!(answers.iter().all(|answer| answer == first), "{answers:?}");
    let mut ends = [0; 5];
    for (response, scheduled) in first.iter().zip(0..) {
        assert_eq!((response.failures.len(), response.offsets[6]), (0, scheduled));
        for (partition, offset) in response.partitions.iter().zip(&response.offsets).take(6) {
            assert_eq!(*offset, ends[*partition as usize]);
            ends[*partition as usize] += 1;
        }
    }
    assert_eq!(ends.iter().sum::<u64>(), 48);

    trio.topic("t", 5).await;
    let leader = trio.leader("t", 0).await;
    trio.stop_broker(leader).await;
    all.remove(leader);
    for at in &all {
        assert_eq!(publish(at, &requests).await, *first);
        assert_eq!(join_all((0..5).map(|partition| at.end("t", partition))).await, ends);
    }
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_message_fails_alone_and_a_bad_request_ends_its_stream() {
    let trio = Trio::open().await;
    let policy = v1::CleanupPolicy::Compact.into();
    let spec = v1::TopicSpec {
        partitions: 1,
        replicas: 1,
        message_bytes_max: Some(1_000),
        cleanup: Some(v1::Cleanup { policy, ..Default::default() }),
        ..Default::default()
    };
    trio.topic_with("earlier", 1, 1).await;
    trio.topic_of("t", spec).await;
    let at = Stubs(trio.channel(trio.follower("t", 0).await).await);
    let mut messages = request(&["a", "large", "b", "", "seconds", "c"], "").messages;
    messages[1].value = Some(vec![0; 1_000].into());
    messages[4].deliver_at_ms = Some(60);
    let good = numbered(&at, 100, messages).await;

    let response = &publish(&at, std::slice::from_ref(&good)).await[0];
    assert_eq!(response.offsets, [0, 0, 1, 0, 0, 2]);
    let expected = [("TOO_LARGE", &[1][..]), ("RECORDS", &[3]), ("DELIVER_AT", &[4])];
    assert_eq!(failures(response), expected.into());

    let overtaken = numbered(&at, 99, request(&["a"], "").messages).await;
    let route = good.route.map(|route| v1::PublishRoute { topic_id: route.topic_id - 1, ..route });
    let foreign = Request { first_number: 200, route, ..overtaken.clone() };
    let responses = publish(&at, &[overtaken, foreign]).await;
    assert_eq!(failures(&responses[0]), [("SEQUENCE", &[0][..])].into());
    assert_eq!(failures(&responses[1]), [("TOPIC_RECREATED", &[0][..])].into());

    assert_eq!(reason(exchange(&at, "short", &[]).await), "PRODUCER");
    for bad in [
        good.clone(),
        Request { first_number: u64::MAX, ..good.clone() },
        Request { first_number: 300, route: None, ..good.clone() },
        Request { first_number: 300, messages: Vec::new(), ..good.clone() },
    ] {
        assert_eq!(reason(exchange(&at, PUBLISHER, &[good.clone(), bad]).await), "MESSAGES");
    }
    assert_eq!(at.end("t", 0).await, 3);
    trio.stop().await;
}
