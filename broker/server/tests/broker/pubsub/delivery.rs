//! Messages through brokers that do not lead their partition.

use super::*;
use crate::trio::Trio;
use tonic_types::StatusExt as _;

/// Returns callers at the two brokers that do not lead the topic.
async fn start(subscription: wire::Subscription) -> (Trio, Caller, Caller) {
    let trio = Trio::start(with_pubsub(Settings::open())).await;
    trio.topic_with("p/T %23", 1, 1).await;
    let at = trio.follower("p/T %23", 0).await;
    let (a, b) = (Caller(trio.channel(at).await), Caller(trio.channel((at + 1) % 3).await));
    b.ok("CreateTopic", wire!(Topic { name: "projects/p/topics/other" })).await;
    a.ok("CreateSubscription", subscription).await;
    let get = || b.code("GetSubscription", wire!(OfSubscription { subscription: SUBSCRIPTION }));
    eventually("both know the subscription", async || get().await == Code::Ok).await;
    (trio, a, b)
}

impl Caller {
    async fn publish(&self, messages: Vec<wire::Message>) {
        self.ok("Publish", wire!(PublishRequest { topic: TOPIC, messages: messages })).await;
    }

    async fn pull(&self, at_once: bool) -> Option<wire::Delivery> {
        let request = wire!(PullRequest { subscription: SUBSCRIPTION, max_messages: 1 });
        let request = wire::PullRequest { return_immediately: at_once, ..request };
        self.call::<wire::PullResponse>("Pull", request).await.unwrap().received_messages.pop()
    }

    async fn ack(&self, ids: &[String]) -> Result<(), Status> {
        let request = wire!(AckRequest { subscription: SUBSCRIPTION, ack_ids: ids });
        self.call("Acknowledge", request).await
    }

    async fn nack(&self, id: &str) {
        let ids = [id.to_owned()];
        let request = wire!(DeadlineRequest { subscription: SUBSCRIPTION, ack_ids: ids });
        self.ok("ModifyAckDeadline", request).await;
    }
}

/// Returns the next response that is more than the answer to a ping.
async fn content(stream: &mut Pulling) -> wire::StreamResponse {
    loop {
        let response = next(stream).await.unwrap().unwrap();
        if !response.received_messages.is_empty() || response.acknowledge_confirmation.is_some() {
            return response;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selected_message_is_pulled_again_after_a_nack_and_after_each_seek() {
    let filter = "attributes.kind = \"é\"".into();
    let (trio, a, b) = start(wire::Subscription { filter, ..subscription() }).await;
    a.ok("CreateSnapshot", wire!(NewSnapshot { name: SNAPSHOT, subscription: SUBSCRIPTION })).await;
    let attributes = [wire!(Pair { key: "empty" }), wire!(Pair { key: "kind", value: "é" })];
    let sent = wire!(Message { data: vec![0, 255], ordering_key: "k", attributes: attributes });
    a.publish(vec![wire!(Message { data: "other" }), sent.clone()]).await;
    let wire::Delivery { ack_id, message, .. } = a.pull(false).await.unwrap();
    let publish_time = message.as_ref().unwrap().publish_time.filter(|time| time.seconds > 0);
    assert_eq!(message, Some(wire::Message { message_id: "0-1".into(), publish_time, ..sent }));
    b.nack(&ack_id).await;
    let mut again = b.pull(false).await.unwrap();
    assert_eq!(again.delivery_attempt, 2);
    b.nack(&again.ack_id).await;
    again.ack_id = ack_id; // the id of an ended lease still acknowledges
    for seek in [
        wire!(SeekRequest { subscription: SUBSCRIPTION, snapshot: SNAPSHOT }),
        wire!(SeekRequest { subscription: SUBSCRIPTION, time: publish_time }),
    ] {
        a.ack(&[again.ack_id]).await.unwrap();
        assert_eq!(b.pull(true).await, None);
        a.ok("Seek", seek).await;
        again = b.pull(false).await.unwrap();
        assert_eq!(again.message, message);
    }
    let future = wire!(Time { seconds: i64::MAX });
    a.ok("Seek", wire!(SeekRequest { subscription: SUBSCRIPTION, time: future })).await;
    assert_eq!(b.pull(true).await, None);
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_confirms_each_id_and_its_leases_are_settled_anywhere_even_after_its_end() {
    let (trio, a, b) =
        start(wire::Subscription { enable_exactly_once_delivery: true, ..subscription() }).await;
    let first =
        wire::StreamRequest { protocol_version: 1, max_outstanding_messages: 1, ..opening() };
    let mut stream = a.stream(first).await.unwrap();
    let properties = wire!(Properties { exactly_once_delivery_enabled: true });
    for _ping in 0..2 {
        let response = next(&mut stream).await.unwrap().unwrap();
        assert_eq!(response, wire!(StreamResponse { subscription_properties: properties }));
        stream.0.unbounded_send(Default::default()).unwrap();
    }
    a.publish(vec![wire!(Message { data: "m" }); 2]).await;
    let [ended] = &content(&mut stream).await.received_messages[..] else { panic!("over 1") };
    b.nack(&ended.ack_id).await;
    let ids = [ended.ack_id.clone(), content(&mut stream).await.received_messages.remove(0).ack_id];
    let extend = wire!(StreamRequest {
        ack_ids: &ids[..1],
        modify_deadline_ack_ids: &ids[1..],
        modify_deadline_seconds: [600],
    });
    stream.0.unbounded_send(extend).unwrap();
    let confirmed = content(&mut stream).await;
    assert_eq!(confirmed.acknowledge_confirmation.unwrap().invalid_ack_ids, ids[..1]);
    assert_eq!(confirmed.modify_ack_deadline_confirmation.unwrap().ack_ids, ids[1..]);
    stream.0.close_channel();
    assert_eq!(next(&mut stream).await.unwrap(), None);
    assert_eq!(b.pull(false).await.unwrap().message.unwrap().message_id, "0-1");
    let listed = b.ack(&ids).await.unwrap_err().get_details_error_info().unwrap().metadata;
    assert_eq!(listed, [(ids[0].clone(), "PERMANENT_FAILURE_INVALID_ACK_ID".into())].into());
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_order_a_stream_holds_one_message_of_each_key() {
    let ordered = wire::Subscription { enable_message_ordering: true, ..subscription() };
    let (trio, a, b) = start(ordered).await;
    a.publish(["a", "a", "b"].map(|key| wire!(Message { data: "m", ordering_key: key })).into())
        .await;
    let (mut stream, mut held) = (a.stream(opening()).await.unwrap(), Vec::new());
    let id = |delivery: &wire::Delivery| delivery.message.clone().unwrap().message_id;
    while held.len() < 2 {
        held.extend(content(&mut stream).await.received_messages);
    }
    assert_eq!(Vec::from_iter(held.iter().map(id)), ["0-0", "0-2"]);
    b.ack(&[held.remove(0).ack_id]).await.unwrap();
    assert_eq!(id(&content(&mut stream).await.received_messages[0]), "0-1");
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_order_a_nack_holds_back_the_later_messages_of_its_key_and_no_others() {
    let ordered = wire::Subscription { enable_message_ordering: true, ..subscription() };
    let (trio, a, b) = start(ordered).await;
    let keys = ["k", "k", "", ""];
    a.publish(keys.map(|key| wire!(Message { data: "m", ordering_key: key })).into()).await;
    let id = |delivery: &wire::Delivery| delivery.message.clone().unwrap().message_id;
    let first = a.pull(false).await.unwrap();
    let keyless = [a.pull(false).await.unwrap(), a.pull(false).await.unwrap()];
    assert_eq!([&first, &keyless[0], &keyless[1]].map(id), ["0-0", "0-2", "0-3"]);
    b.nack(&first.ack_id).await;
    let again = a.pull(false).await.unwrap();
    assert_eq!((id(&again), a.pull(true).await), (id(&first), None));
    b.ack(&[again.ack_id]).await.unwrap();
    assert_eq!(id(&a.pull(false).await.unwrap()), "0-1");
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_have_at_most_two_mebibytes_and_a_stopping_broker_is_unavailable() {
    let broker = Secured::start(with_pubsub(Settings::open())).await;
    let caller = Caller(broker.channel().await);
    caller.ok("CreateTopic", wire!(Topic { name: TOPIC })).await;
    caller.ok("CreateSubscription", subscription()).await;
    caller.publish(vec![wire!(Message { data: vec![7; 100_000] }); 90]).await;
    let pull = wire!(PullRequest { subscription: SUBSCRIPTION, max_messages: i32::MAX });
    let pulled: wire::PullResponse = caller.call("Pull", pull).await.unwrap();
    assert!(pulled.encoded_len() <= 2 << 20);
    let (mut stream, mut count) =
        (caller.stream(opening()).await.unwrap(), pulled.received_messages.len());
    while count < 90 {
        let response = content(&mut stream).await;
        assert!(response.encoded_len() <= 2 << 20);
        count += response.received_messages.len();
    }
    let end = async move {
        loop {
            if let Err(status) = next(&mut stream).await.map(Option::unwrap) {
                return status.code();
            }
        }
    };
    assert_eq!(tokio::join!(end, broker.running.stop()).0, Code::Unavailable);
}
