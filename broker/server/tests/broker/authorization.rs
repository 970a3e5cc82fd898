//! Every call of clients and administrators passes the authorizer. The descriptors of `weir.v1`
//! list the calls, so a new one fails this test until it is added.

use crate::node;
use futures::stream::iter;
use prost::Message as _;
use std::collections::BTreeSet;
use std::sync::Arc;
use tonic_types::StatusExt as _;
use weir_proto::v1;
use weir_security::{Action, Authorizer, Resource, Session};

struct DenyAll;

impl Authorizer for DenyAll {
    fn permits(&self, _: &Session, _: Action, _: Resource<'_>) -> bool {
        false
    }
}

/// Name of a call that is the same in the spellings of Protobuf and of Rust.
fn key(service: &str, method: &str) -> String {
    format!("{service}.{method}").replace('_', "").to_lowercase()
}

fn declared_calls() -> BTreeSet<String> {
    let set = prost_types::FileDescriptorSet::decode(weir_proto::FILE_DESCRIPTOR_SET).unwrap();
    let files = set.file.iter().filter(|file| file.package() == "weir.v1");
    let services = files.flat_map(|file| &file.service).filter(|s| s.name() != "Peer");
    services.flat_map(|s| s.method.iter().map(|m| key(s.name(), m.name()))).collect()
}

/// A message of `weir.v1` whose other fields have their defaults.
macro_rules! message {
    ($kind:ident { $($field:ident: $value:expr),* $(,)? }) => {{
        #[allow(clippy::needless_update)] // some have no other fields
        let message = v1::$kind { $($field: $value,)* ..Default::default() };
        message
    }};
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authorizer_that_denies_everything_makes_every_call_fail() {
    let data = tempfile::tempdir().unwrap();
    let config = node::config(data.path(), &[]);
    let running = weir_broker::start_with(config, Arc::new(DenyAll)).await.unwrap();
    running.ready().await;
    let mut called = BTreeSet::new();
    macro_rules! denied {
        ($service:ident.$method:ident($kind:ident { $($fields:tt)* })) => {
            denied!($service.$method(message!($kind { $($fields)* })))
        };
        ($service:ident.$method:ident($request:expr)) => {{
            let call = key(stringify!($service), stringify!($method));
            let status = $service.$method($request).await.map(drop).expect_err(&call);
            let reason = status.get_details_error_info().map(|info| info.reason);
            assert_eq!(reason.as_deref(), Some("DENIED"), "{call}: {status}");
            called.insert(call);
        }};
    }
    let channel = node::connect(running.client).await;
    let name = || "a".to_owned();

    let mut publisher = v1::publisher_client::PublisherClient::new(channel.clone());
    for (partition, at) in [(None, None), (Some(0), None), (Some(0), Some(1))] {
        let list = vec![message!(Message { deliver_at_ms: at })];
        denied!(publisher.publish(PublishRequest {
            topic: name(),
            partition: partition,
            messages: list
        }));
    }
    denied!(publisher.cancel_scheduled(CancelScheduledRequest {
        topic: name(),
        partition: Some(0),
        offset: Some(0)
    }));
    denied!(publisher.allocate_producer_ids(AllocateProducerIdsRequest { count: 1 }));
    // a stream names no topic; each of its batches is refused
    let batches = iter([message!(PublishBatch { topic: name(), partition: Some(0) })]);
    let mut acks = publisher.publish_stream(batches).await.unwrap().into_inner();
    match acks.message().await.unwrap().unwrap().outcome {
        Some(v1::publish_ack::Outcome::Error(error)) => assert_eq!(error.reason, "DENIED"),
        other => panic!("{other:?}"),
    }
    called.insert(key("publisher", "publish_stream"));

    let mut log = v1::log_client::LogClient::new(channel.clone());
    denied!(log.fetch(FetchRequest { topic: name(), partition: Some(0) }));
    denied!(log.fetch_stream(FetchRequest { topic: name(), partition: Some(0) }));
    denied!(log.list_offsets(ListOffsetsRequest { topic: name(), partition: Some(0) }));

    let mut subscriber = v1::subscriber_client::SubscriberClient::new(channel.clone());
    let first = message!(PullRequest {
        open: Some(message!(PullOpen { subscription: name(), partition: Some(0) }))
    });
    denied!(subscriber.streaming_pull(iter([first])));
    denied!(subscriber.pull(PullMessagesRequest { subscription: name() }));
    let acks = vec![message!(OffsetRange { end: 1 })];
    denied!(subscriber.acknowledge(AcknowledgeRequest {
        subscription: name(),
        partition: Some(0),
        offsets: acks
    }));
    let nacks = vec![message!(Nacked { end: 1 })];
    denied!(subscriber.nack(NackRequest {
        subscription: name(),
        partition: Some(0),
        offsets: nacks
    }));
    let later = vec![message!(Extension { end: 1, deadline_ms: 1 })];
    denied!(subscriber.extend_deadline(ExtendDeadlineRequest {
        subscription: name(),
        partition: Some(0),
        offsets: later
    }));
    denied!(subscriber.acknowledge_with_publish(AcknowledgeWithPublishRequest {
        subscription: name(),
        partition: Some(0),
        offset: Some(0),
        give_back: true
    }));
    let start = v1::seek_request::To::Offset(0);
    denied!(subscriber.seek(SeekRequest {
        subscription: name(),
        partition: Some(0),
        to: Some(start)
    }));

    let mut requester = v1::requester_client::RequesterClient::new(channel.clone());
    denied!(requester.inbox(InboxRequest {}));
    let reply = v1::Message::default();
    denied!(requester.reply(ReplyRequest { address: "1/a".into(), message: Some(reply) }));

    let mut metadata = v1::metadata_client::MetadataClient::new(channel);
    denied!(metadata.get(GetMetadataRequest {}));
    denied!(metadata.describe(DescribeRequest {}));

    let mut admin = v1::admin_client::AdminClient::new(node::connect(running.admin).await);
    let spec = message!(TopicSpec { partitions: 1, replicas: 1 });
    denied!(admin.apply_topic(ApplyTopicRequest { name: name(), spec: Some(spec) }));
    denied!(admin.delete_topic(DeleteRequest { name: name() }));
    let spec = message!(SubscriptionSpec { topic: name() });
    denied!(admin.apply_subscription(ApplySubscriptionRequest { name: name(), spec: Some(spec) }));
    denied!(admin.delete_subscription(DeleteRequest { name: name() }));
    denied!(admin.take_snapshot(SnapshotRequest { subscription: name(), name: name() }));
    denied!(admin.delete_snapshot(SnapshotRequest { subscription: name(), name: name() }));
    denied!(admin.open_redrive(OpenRedriveRequest { subscription: name() }));
    denied!(admin.add_broker(AddBrokerRequest { name: name() }));
    denied!(admin.drain_broker(DrainBrokerRequest { id: 1 }));
    denied!(admin.set_broker_rack(SetBrokerRackRequest { id: 1, rack: name() }));
    denied!(admin.finalize_upgrade(FinalizeUpgradeRequest {}));
    denied!(admin.set_log_level(SetLogLevelRequest { filter: "info".into() }));

    assert_eq!(called, declared_calls());
    running.stop().await;
}
