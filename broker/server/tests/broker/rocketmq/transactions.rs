//! Half messages, their decisions and their checks.

use super::*;
use v1::transactions_client::TransactionsClient;
use v2::TransactionResolution::{Commit, Rollback, Unspecified};

async fn status(trio: &Trio, id: &str) -> v1::TransactionStatus {
    let request = v1::TransactionRequest { name: "t".into(), id: id.into() };
    let mut native = TransactionsClient::new(trio.channel(0).await);
    native.get_transaction(request).await.unwrap().into_inner()
}

#[tokio::test]
async fn a_half_message_is_delivered_once_after_its_commit_and_never_after_a_rollback() {
    let (trio, a, b) = start().await;
    declare(&trio, v1::SubscriptionMode::Shared).await;
    let route = of!(QueryRouteRequest { topic: named("t") });
    let queues = a.one::<v2::QueryRouteResponse>("QueryRoute", route).await.message_queues;
    assert!(queues[0].accept_message_types().any(|kind| kind == MessageType::Transaction));
    for id in ["dropped", "kept", "kept"] {
        let receipt = a.publish(half(id, LONG_MS)).await;
        assert_eq!([receipt.message_id, receipt.transaction_id], [id; 2]);
    }
    let kept = status(&trio, "kept").await;
    assert_eq!((&*kept.state, kept.due_ms - kept.started_ms), ("open", LONG_MS));
    assert_eq!(b.end("kept", Unspecified).await, Code::Ok);
    a.publish(message("before")).await;
    assert_eq!(b.next(receive(LONG_MS)).await.message_id, "before");
    for (id, resolution, expected) in [
        ("dropped", Rollback, Code::Ok),
        ("dropped", Commit, Code::BadRequest),
        ("kept", Commit, Code::Ok),
        ("kept", Commit, Code::Ok),
        ("kept", Rollback, Code::BadRequest),
        ("other", Commit, Code::InvalidTransactionId),
        ("", Commit, Code::InvalidTransactionId),
    ] {
        assert_eq!(b.end(id, resolution).await, expected, "{id}");
    }
    assert_eq!(b.next(receive(LONG_MS)).await.message_id, "kept");
    assert_eq!(a.publish(message("after")).await.offset, 2);
    trio.stop().await;
}

#[tokio::test]
async fn a_producer_at_another_broker_is_asked_and_its_silence_counts_as_a_check() {
    let (trio, a, b) = start().await;
    declare(&trio, v1::SubscriptionMode::Shared).await;
    let mut sent = half("m", 0);
    sent.user_properties = [("order".into(), "7".into())].into();
    let mut producer = b.producer().await;
    a.publish(sent.clone()).await;
    let check = producer.check().await;
    let asked = check.message.unwrap();
    assert_eq!([check.transaction_id, asked.system_properties.unwrap().message_id], ["m"; 2]);
    assert_eq!((asked.topic, asked.body), (sent.topic, sent.body));
    assert_eq!(asked.user_properties, sent.user_properties);
    eventually("the check counts", async || status(&trio, "m").await.checks == 1).await;
    assert_eq!(b.end("m", Commit).await, Code::Ok);
    assert_eq!(a.next(receive(LONG_MS)).await.message_id, "m");
    trio.stop().await;
}

#[tokio::test]
async fn a_producer_is_not_asked_about_a_native_group_with_the_name_of_its_topic() {
    let (trio, a, _) = start().await;
    let messages = vec![v1::Message::default()];
    let request = v1::PrepareRequest {
        group: "t".into(),
        id: "native".into(),
        publishes: vec![v1::TransactionPublish {
            topic: "t".into(),
            messages,
            ..Default::default()
        }],
        check_after_ms: Some(0),
        ..Default::default()
    };
    TransactionsClient::new(trio.channel(0).await).prepare(request).await.unwrap();
    let mut producer = a.producer().await;
    for id in ["first", "second"] {
        a.publish(half(id, 0)).await;
        assert_eq!(producer.check().await.transaction_id, id);
    }
    assert_eq!(status(&trio, "native").await.checks, 0);
    trio.stop().await;
}

#[tokio::test]
async fn a_half_message_is_sent_alone_without_a_delay_and_within_the_limits() {
    let (trio, a, _) = start().await;
    let changed = |change: fn(&mut v2::SystemProperties)| {
        let mut message = half("m", 0);
        change(message.system_properties.as_mut().unwrap());
        vec![message]
    };
    let negative = changed(|m| {
        m.orphaned_transaction_recovery_duration.as_mut().unwrap().seconds = -1;
    });
    let delayed = changed(|m| m.delivery_timestamp = Some(std::time::SystemTime::now().into()));
    let large = v2::Message { body: vec![0; 5 << 20].into(), ..half("m", 0) };
    for (messages, expected) in [
        (vec![message("other"), half("m", 0)], Code::BadRequest),
        (vec![half("", 0)], Code::IllegalMessageId),
        (vec![half("m", 25 * LONG_MS)], Code::BadRequest),
        (negative, Code::BadRequest),
        (delayed, Code::IllegalDeliveryTime),
        (vec![large], Code::MessageBodyTooLarge),
        (vec![v2::Message { topic: named("absent"), ..half("m", 0) }], Code::TopicNotFound),
    ] {
        assert_eq!(a.code("SendMessage", v2::SendMessageRequest { messages }).await, expected);
    }
    assert_eq!(a.publish(message("first")).await.offset, 0);
    trio.stop().await;
}

#[tokio::test]
async fn below_the_feature_level_only_the_calls_of_a_transaction_are_refused() {
    let mut settings = Settings::open();
    settings.listeners[0].apis = vec![Api::Weir, Api::Rocketmq];
    let level = weir_proto::levels::TRANSACTIONS - 1;
    let trio = Trio::start_with(settings, |config| config.feature_level_max = level).await;
    trio.topic_with("t", 1, 1).await;
    let a = Client::new(trio.channel(0).await, "a");
    let _producer = a.producer().await;
    a.publish(message("m")).await;
    let request = of!(SendMessageRequest { messages: vec![half("m", 0)] });
    assert_eq!(a.code("SendMessage", request).await, Code::Unsupported);
    assert_eq!(a.end("m", Commit).await, Code::Unsupported);
    assert_eq!(trio.metric(0, r#"weir_rejected_total{reason="FEATURE_NOT_ENABLED"}"#).await, 2.0);
    trio.stop().await;
}
