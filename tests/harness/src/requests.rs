//! Requests of the gRPC API with the fields that most tests set. All concern partition 0.

use weir_proto::v1;

pub fn topic(name: impl Into<String>, spec: v1::TopicSpec) -> v1::ApplyTopicRequest {
    v1::ApplyTopicRequest { name: name.into(), spec: Some(spec), ..Default::default() }
}

pub fn subscription(
    name: impl Into<String>,
    spec: v1::SubscriptionSpec,
) -> v1::ApplySubscriptionRequest {
    v1::ApplySubscriptionRequest { name: name.into(), spec: Some(spec), ..Default::default() }
}

pub fn publish(topic: impl Into<String>, messages: Vec<v1::Message>) -> v1::PublishRequest {
    v1::PublishRequest { topic: topic.into(), partition: Some(0), messages, ..Default::default() }
}

pub fn batch(id: u64, topic: impl Into<String>, batch: bytes::Bytes) -> v1::PublishBatch {
    v1::PublishBatch { id, topic: topic.into(), partition: Some(0), batch, ..Default::default() }
}

pub fn pull(subscription: impl Into<String>, wait_ms: u32) -> v1::PullMessagesRequest {
    let subscription = subscription.into();
    v1::PullMessagesRequest { subscription, partition: Some(0), wait_ms, ..Default::default() }
}

/// The first request of a stream that delivers single messages.
pub fn open(subscription: impl Into<String>, consumer: &str, credit: u32) -> v1::PullRequest {
    let open = v1::PullOpen {
        subscription: subscription.into(),
        partition: Some(0),
        consumer: consumer.into(),
        messages: true,
        ..Default::default()
    };
    v1::PullRequest { open: Some(open), credit_messages: credit, ..Default::default() }
}
