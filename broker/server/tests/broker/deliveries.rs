//! Deliveries to the consumers of a subscription, over plain gRPC with the default settings of a
//! client: which deliveries count as failed, how large answers are, and that slow readers delay no
//! others.

use crate::node;
use crate::node::{broker, connect};
use bytes::Bytes;
use futures::StreamExt as _;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};
use v1::subscriber_client::SubscriberClient;
use v1::{
    SubscriptionMode, admin_client::AdminClient, log_client::LogClient,
    publisher_client::PublisherClient,
};
use weir_broker::Running;
use weir_broker::config::Config;
use weir_harness::{PATIENCE, broker_config, eventually, metric, requests};
use weir_net::Deadlines;
use weir_proto::v1;

/// Default size limit of gRPC clients. The answers of brokers are smaller.
const USUAL_BYTES_MAX: usize = 4 << 20;

/// Creates a topic `t` with one partition, and subscriptions that start at its beginning.
async fn declare(
    running: &Running,
    topic: v1::TopicSpec,
    subscriptions: &[(&str, v1::SubscriptionSpec)],
) {
    let admin = connect(running.admin).await;
    node::apply_topic(admin.clone(), "t", v1::TopicSpec { partitions: 1, replicas: 1, ..topic })
        .await;
    for (name, spec) in subscriptions {
        let spec = v1::SubscriptionSpec { topic: "t".into(), from_earliest: true, ..spec.clone() };
        node::subscribe(admin.clone(), name, spec).await;
    }
    let mut metadata = v1::metadata_client::MetadataClient::new(connect(running.client).await);
    eventually("the partition has a leader", async || {
        let described = metadata.describe(v1::DescribeRequest::default()).await.unwrap();
        described.get_ref().partitions.iter().any(|p| p.topic == "default/t")
    })
    .await;
}

fn message(value: impl Into<Bytes>, header_bytes: usize) -> v1::Message {
    let header = v1::Header { name: "h".into(), value: Some(vec![b'h'; header_bytes].into()) };
    let headers = (header_bytes > 0).then_some(header).into_iter().collect();
    v1::Message { value: Some(value.into()), headers, ..Default::default() }
}

async fn publish(running: &Running, messages: Vec<v1::Message>) {
    let mut publisher = PublisherClient::new(connect(running.client).await);
    publisher.publish(requests::publish("t", messages)).await.unwrap();
}

/// Ends the requests of a stream when it is dropped.
type Requests = tokio::sync::mpsc::Sender<v1::PullRequest>;

async fn open(channel: Channel, credit: u32) -> (Requests, Streaming<v1::PullResponse>) {
    let (requests, receiver) = tokio::sync::mpsc::channel(16);
    requests.send(requests::open("s", "m", credit)).await.unwrap();
    let stream = tokio_stream::wrappers::ReceiverStream::new(receiver);
    let responses =
        SubscriberClient::new(channel).streaming_pull(stream).await.unwrap().into_inner();
    (requests, responses)
}

/// Returns offsets and delivery attempts of the next `count` messages.
async fn take(responses: &mut Streaming<v1::PullResponse>, count: usize) -> Vec<(u64, u32)> {
    let mut out = Vec::new();
    while out.len() < count {
        let next = tokio::time::timeout(PATIENCE, responses.message())
            .await
            .expect("no message arrived in time");
        out.extend(
            next.unwrap()
                .expect("the stream ended")
                .messages
                .iter()
                .map(|m| (m.offset, m.delivery_attempt)),
        );
    }
    out
}

/// A proxy. When it is dropped, all its connections are cut.
struct Wire {
    at: SocketAddr,
    tasks: tokio::task::JoinSet<()>,
}

async fn wire(to: SocketAddr) -> Wire {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(async move {
        let mut each = tokio::task::JoinSet::new();
        while let Ok((mut from, _)) = listener.accept().await {
            let mut to = TcpStream::connect(to).await.unwrap();
            each.spawn(
                async move { drop(tokio::io::copy_bidirectional(&mut from, &mut to).await) },
            );
        }
    });
    Wire { at, tasks }
}

/// Opens a connection whose flow-control windows hold only a part of one message.
async fn narrow(at: SocketAddr) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{at}")).unwrap();
    endpoint
        .initial_stream_window_size(65_535)
        .initial_connection_window_size(65_535)
        .connect()
        .await
        .unwrap()
}

fn all_first(count: u64) -> Vec<(u64, u32)> {
    (0..count).map(|offset| (offset, 1)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_lost_connection_counts_unanswered_messages_as_failed_deliveries() {
    const COUNT: u64 = 40;
    let modes = [
        SubscriptionMode::Exclusive,
        SubscriptionMode::Failover,
        SubscriptionMode::Shared,
        SubscriptionMode::KeyShared,
    ];
    for mode in modes {
        let data = tempfile::tempdir().unwrap();
        let running = broker(data.path()).await;
        let spec = v1::SubscriptionSpec {
            mode: mode.into(),
            deliveries_max: Some(3),
            ..Default::default()
        };
        declare(&running, v1::TopicSpec::default(), &[("s", spec)]).await;
        publish(&running, (0..COUNT).map(|at| message(at.to_string(), 0)).collect()).await;
        // a client that closes ends its requests, and one that is stopped cancels the call
        for cancel in [false, true, false] {
            let (requests, mut responses) = open(connect(running.client).await, COUNT as u32).await;
            assert_eq!(take(&mut responses, COUNT as usize).await, all_first(COUNT), "{mode:?}");
            if cancel {
                drop(responses);
            }
            drop(requests);
        }
        // released messages do not count as failed, and are delivered in their original order
        let (requests, mut responses) = open(connect(running.client).await, COUNT as u32).await;
        assert_eq!(take(&mut responses, COUNT as usize).await, all_first(COUNT), "{mode:?}");
        let released = v1::Nacked {
            start: 5,
            end: COUNT,
            delay_ms: Some(60_000),
            uncounted: true,
            reject: None,
        };
        let request = v1::PullRequest {
            nacks: vec![released],
            credit_messages: COUNT as u32,
            ..Default::default()
        };
        requests.send(request).await.unwrap();
        assert_eq!(
            take(&mut responses, COUNT as usize - 5).await,
            all_first(COUNT)[5..],
            "{mode:?}"
        );
        drop((requests, responses));
        // the connection is lost
        let wire = wire(running.client).await;
        let (_requests, mut responses) = open(connect(wire.at).await, COUNT as u32).await;
        assert_eq!(take(&mut responses, COUNT as usize).await, all_first(COUNT), "{mode:?}");
        drop(wire.tasks);
        // An exclusive consumer that reopens its stream before the broker has noticed the loss
        // would replace the earlier stream.
        eventually("the connection is lost", async || {
            node::metrics(&running).await.contains("\nweir_open_streams 0\n")
        })
        .await;
        let (_requests, mut responses) = open(connect(running.client).await, COUNT as u32).await;
        let again = take(&mut responses, COUNT as usize).await;
        let counted = again.iter().filter(|(_, delivery)| *delivery == 2).count() as u64;
        // without keys, all messages are in one lane, except in the mode `shared`
        assert_eq!(
            counted,
            if mode == SubscriptionMode::Shared { COUNT } else { 1 },
            "{mode:?}: {again:?}"
        );
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_messages_do_not_count_as_delivered_when_the_connection_is_lost() {
    const COUNT: u64 = 30;
    let data = tempfile::tempdir().unwrap();
    let running = broker(data.path()).await;
    let spec = v1::SubscriptionSpec {
        mode: SubscriptionMode::Shared.into(),
        deliveries_max: Some(1),
        ack_deadline_ms: Some(2_000),
        ..Default::default()
    };
    declare(&running, v1::TopicSpec::default(), &[("s", spec)]).await;
    for at in 0..COUNT {
        publish(&running, vec![message(vec![at as u8; 900_000], 0)]).await;
    }
    // the consumer reads nothing
    let wire = wire(running.client).await;
    let (_requests, responses) = open(narrow(wire.at).await, COUNT as u32).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    drop(wire.tasks);
    drop(responses);
    // the same for longer than the ack deadline, so that the broker gives up the consumer
    let (_requests, _responses) = open(narrow(running.client).await, COUNT as u32).await;
    let (mut seen, begun) = (Vec::new(), Instant::now());
    while seen.len() < COUNT as usize {
        assert!(begun.elapsed() < PATIENCE, "{seen:?}");
        let pull = requests::pull("s", 1_000);
        let mut subscriber = SubscriberClient::new(connect(running.client).await);
        for message in subscriber.pull(pull).await.unwrap().into_inner().messages {
            seen.push((message.offset, message.delivery_attempt));
            let offsets = vec![v1::OffsetRange { start: message.offset, end: message.offset + 1 }];
            let acknowledge = v1::AcknowledgeRequest {
                subscription: "s".into(),
                offsets,
                partition: Some(0),
                ..Default::default()
            };
            subscriber.acknowledge(acknowledge).await.unwrap();
        }
    }
    seen.sort_unstable();
    assert_eq!(seen, all_first(COUNT), "a message was counted as delivered");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_fit_the_default_limit_of_clients_whatever_the_headers_contain() {
    const COUNT: u64 = 1_000;
    let data = tempfile::tempdir().unwrap();
    let running = broker(data.path()).await;
    let shared = |mode: SubscriptionMode| v1::SubscriptionSpec {
        mode: mode.into(),
        deliveries_max: Some(3),
        ..Default::default()
    };
    let subscriptions =
        [("s", shared(SubscriptionMode::Shared)), ("x", v1::SubscriptionSpec::default())];
    declare(&running, v1::TopicSpec::default(), &subscriptions).await;
    for _ in 0..COUNT / 50 {
        publish(&running, (0..50).map(|_| message("1", 20_000)).collect()).await;
    }
    let channel = connect(running.client).await;
    // (a client's usual limit is 4 MiB: that of tonic, too)
    let mut subscriber = SubscriberClient::new(channel.clone());
    let mut seen = Vec::new();
    while seen.len() < COUNT as usize {
        let pull = v1::PullMessagesRequest {
            subscription: "s".into(),
            messages_max: Some(1_000),
            wait_ms: 30_000,
            ..Default::default()
        };
        let messages = subscriber.pull(pull).await.unwrap().into_inner().messages;
        assert!(!messages.is_empty(), "{} of {COUNT}", seen.len());
        seen.extend(messages.iter().map(|m| (m.offset, m.delivery_attempt)));
    }
    assert_eq!(seen, all_first(COUNT));
    for (messages, subscription) in [(true, "s"), (false, "x"), (true, "x")] {
        if subscription == "s" {
            let nacked =
                v1::Nacked { start: 0, end: COUNT, delay_ms: None, uncounted: true, reject: None };
            let nack = v1::NackRequest {
                subscription: "s".into(),
                offsets: vec![nacked],
                partition: Some(0),
                ..Default::default()
            };
            subscriber.nack(nack).await.unwrap();
        }
        let open = v1::PullOpen {
            subscription: subscription.into(),
            consumer: "m".into(),
            messages,
            partition: Some(0),
            ..Default::default()
        };
        let first =
            v1::PullRequest { open: Some(open), credit_messages: 2_000, ..Default::default() };
        let requests = futures::stream::iter([first]).chain(futures::stream::pending());
        let mut responses = subscriber.streaming_pull(requests).await.unwrap().into_inner();
        let mut count = 0;
        while count < COUNT {
            let response = tokio::time::timeout(PATIENCE, responses.message())
                .await
                .unwrap()
                .unwrap()
                .unwrap();
            assert!(prost::Message::encoded_len(&response) < USUAL_BYTES_MAX);
            count += response.messages.len() as u64 + response.until_offset - response.from_offset;
        }
    }
    let mut log = LogClient::new(channel);
    let fetch = v1::FetchRequest {
        topic: "t".into(),
        bytes_max: Some(u32::MAX),
        partition: Some(0),
        ..Default::default()
    };
    let fetched = log.fetch(fetch.clone()).await.unwrap().into_inner();
    let bytes = prost::Message::encoded_len(&fetched);
    assert!((2 << 20..=3 << 20).contains(&bytes), "{bytes}");
    let mut stream = log.fetch_stream(fetch).await.unwrap().into_inner();
    let mut next = 0;
    while next < COUNT {
        for batch in stream.message().await.unwrap().unwrap().batches {
            assert_eq!(batch.base_offset, next);
            next += u64::from(batch.count);
        }
    }
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_larger_than_an_answer_is_sent_alone() {
    let data = tempfile::tempdir().unwrap();
    let running = broker(data.path()).await;
    let shared =
        v1::SubscriptionSpec { mode: SubscriptionMode::Shared.into(), ..Default::default() };
    let topic = v1::TopicSpec { message_bytes_max: Some(8 << 20), ..Default::default() };
    declare(&running, topic, &[("s", shared)]).await;
    let mut publisher = PublisherClient::new(connect(running.client).await);
    for size in [10, 5 << 20, 10, 10] {
        let messages = vec![message(vec![1; size], 0)];
        publisher.publish(requests::publish("t", messages)).await.unwrap();
    }
    let mut subscriber =
        SubscriberClient::new(connect(running.client).await).max_decoding_message_size(8 << 20);
    let mut counts = Vec::new();
    while counts.iter().sum::<usize>() < 4 {
        let pull = v1::PullMessagesRequest {
            subscription: "s".into(),
            wait_ms: 30_000,
            ..Default::default()
        };
        counts.push(subscriber.pull(pull).await.unwrap().into_inner().messages.len());
    }
    assert_eq!(counts, [1, 1, 2]);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_read_nothing_are_closed_when_another_reader_needs_their_memory() {
    let data = tempfile::tempdir().unwrap();
    let ms = Duration::from_millis;
    let deadlines = Deadlines { ping_after: ms(100), unread: ms(500), ..Default::default() };
    let config = Config { deadlines, ..broker_config(data.path(), &[]) };
    let running = node::start(config).await;
    let topic = v1::TopicSpec { message_bytes_max: Some(9 << 20), ..Default::default() };
    declare(&running, topic, &[]).await;
    publish(&running, vec![message(vec![1; 8 << 20], 0)]).await;
    let fetch = v1::FetchRequest { topic: "t".into(), partition: Some(0), ..Default::default() };
    // together they request more memory than a broker has for answers
    let mut paused = Vec::new();
    for _ in 0..24 {
        let mut log = LogClient::new(narrow(running.client).await);
        paused.push(log.fetch_stream(fetch.clone()).await.unwrap());
    }
    let closed = "weir_rejected_total{reason=\"READS_NOTHING\"}";
    eventually("one is closed", async || node::metrics(&running).await.contains(closed)).await;
    let mut log = LogClient::new(connect(running.client).await).max_decoding_message_size(9 << 20);
    // on a slow machine, this connection may be closed as well
    eventually("another reader is served", async || log.fetch(fetch.clone()).await).await;
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_wait_for_credit_do_not_use_the_memory_of_other_readers() {
    let data = tempfile::tempdir().unwrap();
    let running = broker(data.path()).await;
    let topic = v1::TopicSpec { message_bytes_max: Some(32 << 20), ..Default::default() };
    let shared =
        v1::SubscriptionSpec { mode: SubscriptionMode::Shared.into(), ..Default::default() };
    // four times the batch is almost all memory that a broker has for answers
    let names = ["a", "b", "c", "d"];
    declare(&running, topic, &names.map(|name| (name, shared.clone()))).await;
    publish(&running, vec![message("1", 0), message(vec![1; 30 << 20], 0)]).await;
    let mut streams = Vec::new();
    for name in names {
        let first = requests::open(name, "m", 1);
        let requests = futures::stream::iter([first]).chain(futures::stream::pending());
        let mut subscriber = SubscriberClient::new(connect(running.client).await);
        let mut responses = subscriber.streaming_pull(requests).await.unwrap().into_inner();
        assert_eq!(take(&mut responses, 1).await, all_first(1));
        streams.push(responses);
    }
    let mut log = LogClient::new(connect(running.client).await).max_decoding_message_size(64 << 20);
    let fetch =
        log.fetch(v1::FetchRequest { topic: "t".into(), partition: Some(0), ..Default::default() });
    let fetched = tokio::time::timeout(PATIENCE, fetch).await.expect("another reader is served");
    assert_eq!(fetched.unwrap().into_inner().batches[0].count, 2);
    running.stop().await;
}

/// Returns a buffer that receives the log of this process.
fn logs() -> std::sync::Arc<std::sync::Mutex<Vec<u8>>> {
    #[derive(Clone, Default)]
    struct Kept(std::sync::Arc<std::sync::Mutex<Vec<u8>>>);
    impl std::io::Write for Kept {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let kept = Kept::default();
    let writer = kept.clone();
    tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).init();
    kept.0
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_without_a_topic_are_all_counted_and_logged_once_a_minute() {
    const COUNT: u64 = 20;
    let logs = logs();
    let data = tempfile::tempdir().unwrap();
    let running = broker(data.path()).await;
    let spec = v1::SubscriptionSpec {
        mode: SubscriptionMode::Shared.into(),
        deliveries_max: Some(1),
        dead_letter_topic: "nowhere".into(),
        ..Default::default()
    };
    declare(&running, v1::TopicSpec::default(), &[("s", spec)]).await;
    publish(&running, (0..COUNT).map(|at| message(at.to_string(), 0)).collect()).await;
    let (requests, mut responses) = open(connect(running.client).await, COUNT as u32).await;
    assert_eq!(take(&mut responses, COUNT as usize).await, all_first(COUNT));
    let failed = v1::Nacked { start: 0, end: COUNT, ..Default::default() };
    requests.send(v1::PullRequest { nacks: vec![failed], ..Default::default() }).await.unwrap();
    let begun = Instant::now();
    eventually("every message is tried again", async || {
        let text = node::metrics(&running).await;
        let line =
            text.lines().find(|l| l.starts_with("weir_dead_letters_total") && l.contains("failed"));
        line.is_some_and(|line| metric(line, "") >= 2.0 * COUNT as f64)
    })
    .await;
    let text = String::from_utf8(logs.lock().unwrap().clone()).unwrap();
    let said: Vec<&str> = text
        .lines()
        .filter(|l| l.contains("cannot move a message to the dead-letter topic"))
        .collect();
    // once a minute, for as long as the attempts take
    assert!(said.len() as u64 <= 1 + begun.elapsed().as_secs() / 60, "{said:#?}");
    assert!(said[0].contains("default/s") && said[0].contains("default/nowhere"), "{said:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misspelt_header_of_weir_is_stored_and_logged_with_its_topic() {
    let logs = logs();
    // with an id the broker encodes the batch; without one it checks a batch as Kafka's are checked
    for (name, message_id) in [("weir-dealy", String::new()), ("Weir-Priority", "id".to_owned())] {
        let data = tempfile::tempdir().unwrap();
        let running = broker(data.path()).await;
        declare(&running, v1::TopicSpec::default(), &[]).await;
        let headers =
            ["weir-priority", name].map(|name| v1::Header { name: name.into(), value: None });
        let messages = vec![v1::Message { headers: headers.into(), ..Default::default() }];
        let request =
            v1::PublishRequest { topic: "t".into(), messages, message_id, ..Default::default() };
        PublisherClient::new(connect(running.client).await).publish(request).await.unwrap();
        let text = String::from_utf8(logs.lock().unwrap().clone()).unwrap();
        let warning = format!("the header {name} is stored, but has no effect");
        assert!(text.lines().any(|l| l.contains(&warning) && l.contains("default/t")), "{text}");
    }
}

/// Tries to return a message of `s` as if it were a dead letter. Returns the message of the
/// refusal.
async fn refused_give_back(running: &Running, offset: u64) -> String {
    let mut subscriber = SubscriberClient::new(connect(running.client).await);
    let request = v1::AcknowledgeWithPublishRequest {
        subscription: "s".into(),
        topic: "t".into(),
        offset: Some(offset),
        give_back: true,
        partition: Some(0),
        ..Default::default()
    };
    let status = subscriber.acknowledge_with_publish(request).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::FailedPrecondition, "{status:?}");
    status.message().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_real_dead_letter_is_returned_to_the_topic_in_its_headers() {
    let data = tempfile::tempdir().unwrap();
    let running = broker(data.path()).await;
    let shared =
        v1::SubscriptionSpec { mode: SubscriptionMode::Shared.into(), ..Default::default() };
    // `other` has a dead-letter topic, but it is another one
    let other = v1::SubscriptionSpec { dead_letter_topic: "dead".into(), ..shared.clone() };
    declare(&running, v1::TopicSpec::default(), &[("s", shared), ("other", other)]).await;
    // scheduled messages are in an internal topic
    let mut later = message("later", 0);
    let mut publisher = PublisherClient::new(connect(running.client).await);
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    later.deliver_at_ms = Some(now.as_millis() as u64 + 86_400_000);
    let request =
        v1::PublishRequest { topic: "t".into(), messages: vec![later], ..Default::default() };
    publisher.publish(request).await.unwrap();
    let mut metadata = v1::metadata_client::MetadataClient::new(connect(running.client).await);
    let known = metadata.get(v1::GetMetadataRequest::default()).await.unwrap().into_inner();
    let internal = known
        .topics
        .iter()
        .find(|t| t.name.starts_with("weir-system/"))
        .expect("the topic is not listed")
        .name
        .clone();
    let forged = |topic: &str, subscription: &str| {
        let header = |name: &str, value: &str| v1::Header {
            name: name.into(),
            value: Some(value.to_owned().into()),
        };
        let headers =
            vec![header("weir-dead-topic", topic), header("weir-dead-subscription", subscription)];
        v1::Message { value: Some("forged".into()), headers, ..Default::default() }
    };
    let named = [
        (&*internal, "nobody"),
        (&*internal, "default/s"),
        ("default/t", "default/s"),
        ("default/t", "default/other"),
    ];
    publish(
        &running,
        named.iter().map(|(topic, subscription)| forged(topic, subscription)).collect(),
    )
    .await;
    let (_requests, mut responses) = open(connect(running.client).await, named.len() as u32).await;
    let taken = take(&mut responses, named.len()).await;
    for (offset, _) in taken {
        let why = refused_give_back(&running, offset).await;
        assert!(why.contains("not a dead letter of this topic"), "{why}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_of_one_topic_returns_no_messages_of_others() {
    let data = tempfile::tempdir().unwrap();
    let running = broker(data.path()).await;
    let shared =
        v1::SubscriptionSpec { mode: SubscriptionMode::Shared.into(), ..Default::default() };
    declare(&running, v1::TopicSpec::default(), &[("own", shared.clone())]).await;
    let mut admin = AdminClient::new(connect(running.admin).await);
    let mut publisher = PublisherClient::new(connect(running.client).await);
    for name in ["log.a", "log.b"] {
        let spec = v1::TopicSpec { partitions: 2, replicas: 1, ..Default::default() };
        let topic = requests::topic(name, spec);
        admin.apply_topic(topic).await.unwrap();
    }
    let spec = v1::SubscriptionSpec { topic: "log.*".into(), from_earliest: true, ..shared };
    let all = requests::subscription("all", spec);
    admin.apply_subscription(all).await.unwrap();
    for (topic, partition) in [("log.a", 0), ("log.a", 1), ("log.b", 0), ("log.b", 1)] {
        let messages = vec![message(topic, 0)];
        let partition = Some(partition);
        let request =
            v1::PublishRequest { topic: topic.into(), partition, messages, ..Default::default() };
        eventually("it has a leader", async || publisher.publish(request.clone()).await).await;
    }
    let mut subscriber = SubscriberClient::new(connect(running.client).await);
    let pull = |subscription: &str, topic: &str| v1::PullMessagesRequest {
        subscription: subscription.into(),
        topic: topic.into(),
        messages_max: Some(1),
        wait_ms: 30_000,
        ..Default::default()
    };
    for topic in ["default/log.b", "default/log.b", "default/log.a", "default/log.a"] {
        let answer = subscriber.pull(pull("all", topic)).await.unwrap().into_inner();
        let topics: Vec<_> = answer.messages.iter().map(|m| &*m.topic).collect();
        assert_eq!(topics, [topic]);
    }
    for (subscription, topic) in [("all", "t"), ("all", "log.c"), ("own", "log.a")] {
        let refused = subscriber.pull(pull(subscription, topic)).await.unwrap_err();
        assert!(refused.message().contains("log."), "{refused:?}");
    }
}
