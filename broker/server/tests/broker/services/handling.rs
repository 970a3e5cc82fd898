//! Starts and settlements in batches.

use crate::node::available;
use crate::small_clients::{Stubs, call, request, shared};
use crate::trio::Trio;
use tonic::Streaming;
use weir_proto::v1::{self, subscriber_client::SubscriberClient};
use weir_records::Record;

async fn next(stream: &mut Streaming<v1::ReceiveResponse>) -> (v1::ReceivedMessage, bool) {
    loop {
        let mut response = stream.message().await.unwrap().unwrap();
        if let Some(message) = response.messages.pop() {
            return (message, response.terms.unwrap().confirm_starts);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kept_lease_costs_no_attempt_and_the_last_error_is_in_the_dead_letter() {
    let trio = Trio::open().await;
    trio.topic_with("t", 1, 1).await;
    trio.topic_with("dead", 1, 1).await;
    let dead_letter_topic = "default/dead".into();
    let spec = v1::SubscriptionSpec { deliveries_max: Some(2), dead_letter_topic, ..shared("t") };
    trio.subscribe("work", spec).await;
    trio.subscribe("s", shared("dead")).await;
    let at = Stubs(trio.channel(trio.follower("t", 0).await).await);
    let mut stub = SubscriberClient::new(at.0.clone());
    at.publish(request(&["a"], "")).await.unwrap();

    let stream =
        call!(stub, receive(ReceiveRequest { subscription: "work", confirms_starts: true }));
    let mut stream = stream.unwrap();
    let (first, must_confirm) = next(&mut stream).await;
    assert!(!must_confirm);
    let keep = v1::ExtendIdsRequest {
        subscription: "work".into(),
        ack_ids: vec![first.ack_id],
        deadline_ms: 1,
        unstarted: true,
    };
    stub.extend_ids(keep).await.unwrap();

    for (attempt, error) in [(1, "first".to_owned()), (2, "é".repeat(200))] {
        let (message, must_confirm) = next(&mut stream).await;
        assert_eq!(message.delivery_attempt, attempt);
        assert!(must_confirm || attempt > 1, "its lease has expired");
        let ids = [message.ack_id];
        call!(stub, nack_ids(NackIdsRequest { subscription: "work", ack_ids: ids, error: error }))
            .unwrap();
    }

    let letter = Record::from(at.pull(1).await.remove(0).message.unwrap());
    assert_eq!(letter.header("weir-dead-reason").unwrap(), "2 deliveries failed");
    assert_eq!(letter.header("weir-dead-detail").unwrap(), &"é".repeat(127));
    drop(stream);
    trio.stop().await;
}
