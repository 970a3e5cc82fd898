//! Requests of clients whose contract does not mark `partition` and `offset` as `optional`, so that
//! they omit a 0.

use crate::cluster::{backlog, make_subscription, make_topic, read_all, start, weir};
use tonic::transport::Endpoint;
use weir_harness::eventually_is;
use weir_proto::v1;
use weir_records::{Compression, Record};

/// Creates a request in which only these fields are set.
macro_rules! request {
    ($kind:ident { $($field:ident: $value:expr),* }) => {
        v1::$kind { $($field: $value.into(),)* ..Default::default() }
    };
}

#[tokio::test]
async fn an_omitted_partition_or_offset_is_zero() {
    let (cluster, client) = start(1).await;
    make_topic(&client, "t", 2, 1).await;
    make_topic(&client, "results", 1, 1).await;
    make_subscription(&client, "s", "t", v1::SubscriptionMode::Shared).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.servers)).unwrap();
    let channel = endpoint.connect().await.unwrap();
    let mut publisher = v1::publisher_client::PublisherClient::new(channel.clone());
    let mut subscriber = v1::subscriber_client::SubscriberClient::new(channel.clone());
    let mut log = v1::log_client::LogClient::new(channel);

    let records = vec![Record { value: Some("v".into()), ..Default::default() }; 3];
    let batch = weir_records::encode(&records, Compression::None, None).unwrap();
    let batches = futures::stream::iter([request!(PublishBatch { topic: "t", batch: batch })]);
    let mut acks = publisher.publish_stream(batches).await.unwrap().into_inner();
    let ack = acks.message().await.unwrap().unwrap();
    assert_eq!(ack.outcome, Some(v1::publish_ack::Outcome::BaseOffset(0)));
    assert_eq!(read_all(&client, "t", 1).await.len(), 3, "partition 0 has the records");
    let fetched = log.fetch(request!(FetchRequest { topic: "t" })).await.unwrap();
    assert_eq!(fetched.get_ref().batches[0].count, 3);
    let offsets = log.list_offsets(request!(ListOffsetsRequest { topic: "t" })).await.unwrap();
    assert_eq!(offsets.get_ref().high_watermark, 3);

    let open = request!(PullOpen { subscription: "s", messages: true });
    let open = request!(PullRequest { open: open, credit_messages: 3u32 });
    let (requests, stream) = tokio::sync::mpsc::channel(1);
    requests.send(open).await.unwrap();
    let stream = tokio_stream::wrappers::ReceiverStream::new(stream);
    let mut responses = subscriber.streaming_pull(stream).await.unwrap().into_inner();
    let mut received = 0;
    while received < 3 {
        received += responses.message().await.unwrap().unwrap().messages.len();
    }
    let messages = [v1::Message { value: Some("done".into()), ..Default::default() }];
    let result = request!(AcknowledgeWithPublishRequest {
        subscription: "s",
        to: "results",
        messages: messages
    });
    subscriber.acknowledge_with_publish(result).await.unwrap();
    let range = v1::Extension { start: 1, end: 3, deadline_ms: 60_000 };
    let extend = request!(ExtendDeadlineRequest { subscription: "s", offsets: [range] });
    subscriber.extend_deadline(extend).await.unwrap();
    let range = v1::OffsetRange { start: 1, end: 2 };
    let ack = request!(AcknowledgeRequest { subscription: "s", offsets: [range] });
    assert_eq!(subscriber.acknowledge(ack).await.unwrap().get_ref().acknowledged, 1);
    let range = v1::Nacked { start: 2, end: 3, ..Default::default() };
    subscriber.nack(request!(NackRequest { subscription: "s", offsets: [range] })).await.unwrap();
    eventually_is("two are acknowledged", 1, async || backlog(&client, "s", &["t"]).await).await;
    let seek = request!(SeekRequest { subscription: "s", to: v1::seek_request::To::Latest(true) });
    assert_eq!(subscriber.seek(seek).await.unwrap().get_ref().offset, Some(3));

    let later = v1::Message {
        deliver_at_ms: Some(weir_records::now_ms() + 3_600_000),
        ..Default::default()
    };
    let schedule =
        request!(PublishRequest { topic: "t", partition: 0u32, messages: vec![later; 2] });
    publisher.publish(schedule).await.unwrap();
    // also waits until the scheduler runs
    weir(&cluster, &["topic", "unschedule", "t", "0", "1"]);
    let cancel = request!(CancelScheduledRequest { topic: "t" });
    publisher.cancel_scheduled(cancel.clone()).await.unwrap();
    assert_eq!(publisher.cancel_scheduled(cancel).await.unwrap_err().code(), tonic::Code::NotFound);
}
