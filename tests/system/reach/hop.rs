//! The cost of a hop: one client publishes, receives and acknowledges in three ways, in turns.
//! `WEIR_HOP_TURN_MS` sets the length of a turn.

use crate::cluster::{self, Cluster, in_sync, make_subscription, refreshed};
use futures::StreamExt as _;
use futures::channel::mpsc;
use futures::stream::{self, BoxStream};
use std::time::{Duration, Instant};
use tonic::transport::Channel;
use weir_client::{Client, proto as v1};
use weir_proto::v1::publisher_client::PublisherClient;
use weir_proto::v1::subscriber_client::SubscriberClient;

const TURNS: usize = 7;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    /// PublishStream, StreamingPull and Acknowledge at the leader.
    Direct,
    /// Publish, Receive and AcknowledgeIds at the leader.
    Leader,
    /// The same calls at a broker that does not lead.
    Follower,
}

/// Processor time of all brokers, in µs.
fn cpu_us(cluster: &Cluster) -> f64 {
    let threads = |at| {
        std::fs::read_dir(format!("/proc/{}/task", cluster.pid(&format!("weir-{at}")).unwrap()))
            .unwrap()
    };
    let ns = |thread: std::fs::DirEntry| {
        std::fs::read_to_string(thread.path().join("schedstat"))
            .ok()?
            .split(' ')
            .next()?
            .parse::<f64>()
            .ok()
    };
    (0..3).flat_map(threads).flatten().filter_map(ns).sum::<f64>() / 1e3
}

fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all[all.len() / 2]
}

async fn attach(channel: &Channel, way: Way) -> BoxStream<'static, Vec<v1::ReceivedMessage>> {
    let (mut stub, subscription) = (SubscriberClient::new(channel.clone()), "s".into());
    if way != Way::Direct {
        let request = v1::ReceiveRequest { subscription, ..Default::default() };
        return stub
            .receive(request)
            .await
            .unwrap()
            .into_inner()
            .map(|r| r.unwrap().messages)
            .boxed();
    }
    let open = Some(v1::PullOpen { subscription, partition: Some(0), ..Default::default() });
    let first = v1::PullRequest { open, credit_messages: u32::MAX, ..Default::default() };
    let (open, rest) = mpsc::unbounded();
    let responses = stub.streaming_pull(stream::iter([first]).chain(rest)).await.unwrap();
    let messages = responses.into_inner().map(move |response| {
        let _ = &open;
        response.unwrap().messages
    });
    messages.boxed()
}

async fn acknowledge(channel: &Channel, way: Way, messages: Vec<v1::ReceivedMessage>) {
    let (mut stub, subscription) = (SubscriberClient::new(channel.clone()), "s".into());
    if way == Way::Direct {
        let (start, end) = (messages[0].offset, messages[messages.len() - 1].offset + 1);
        let offsets = vec![v1::OffsetRange { start, end }];
        let request = v1::AcknowledgeRequest {
            subscription,
            partition: Some(0),
            offsets,
            ..Default::default()
        };
        stub.acknowledge(request).await.unwrap();
    } else {
        let ack_ids = messages.into_iter().map(|message| message.ack_id).collect();
        stub.acknowledge_ids(v1::AcknowledgeIdsRequest { subscription, ack_ids }).await.unwrap();
    }
}

/// Returns the processor time of a message and the median time of a publish, in µs.
async fn turn(
    cluster: &Cluster,
    client: &Client,
    way: Way,
    count: usize,
    consumes: bool,
) -> (f64, f64) {
    let length = std::env::var("WEIR_HOP_TURN_MS").map_or(400, |ms| ms.parse().unwrap());
    let leader = refreshed(client).await.leader("t", 0).unwrap();
    let to = cluster.servers.split(',').find(|to| (*to == leader) != (way == Way::Follower));
    let channel = Channel::from_shared(format!("http://{}", to.unwrap())).unwrap().connect_lazy();
    let mut deliveries = if consumes { Some(attach(&channel, way).await) } else { None };
    let records =
        vec![
            weir_records::Record { value: Some(vec![7; 1_024].into()), ..Default::default() };
            count
        ];
    let batch = weir_records::encode(&records, Default::default(), None).unwrap();
    let batch =
        v1::PublishBatch { topic: "t".into(), partition: Some(0), batch, ..Default::default() };
    let messages = records.into_iter().map(Into::into).collect();
    let request = v1::PublishRequest { topic: "t".into(), messages, ..Default::default() };
    let (mut stub, (batches, queued)) = (PublisherClient::new(channel.clone()), mpsc::unbounded());
    let mut acks = stub.publish_stream(queued).await.unwrap().into_inner();
    let (before, end, mut times) =
        (cpu_us(cluster), Instant::now() + Duration::from_millis(length), Vec::new());
    while times.is_empty() || Instant::now() < end {
        let begun = Instant::now();
        if way == Way::Direct {
            batches.unbounded_send(batch.clone()).unwrap();
            let outcome = acks.message().await.unwrap().unwrap().outcome;
            assert!(
                matches!(outcome, Some(v1::publish_ack::Outcome::BaseOffset(_))),
                "{outcome:?}"
            );
        } else {
            stub.publish(request.clone()).await.unwrap();
        }
        times.push(begun.elapsed().as_secs_f64() * 1e6);
        let Some(deliveries) = &mut deliveries else { continue };
        let mut received = Vec::new();
        while received.len() < count {
            received.extend(deliveries.next().await.unwrap());
        }
        acknowledge(&channel, way, received).await;
    }
    ((cpu_us(cluster) - before) / (times.len() * count) as f64, median(times))
}

async fn compare(ways: &[Way], consumes: bool) {
    let (cluster, client) = cluster::start(3).await;
    if consumes {
        make_subscription(&client, "s", "t", v1::SubscriptionMode::Shared).await;
    }
    in_sync(&client, "t", 3).await;
    let work = if consumes { "published, received and acknowledged" } else { "published" };
    for count in [1, 100] {
        let mut results = vec![Vec::new(); ways.len()];
        for (at, way) in ways.iter().enumerate().cycle().take(TURNS * ways.len()) {
            results[at].push(turn(&cluster, &client, *way, count, consumes).await);
        }
        for (way, results) in ways.iter().zip(results) {
            let (cpu, p50) = results.into_iter().unzip();
            let (cpu, p50) = (median(cpu), median(p50));
            println!(
                "figure: hop, {count} × 1 KiB {work}, {way:?}: {cpu:.1} µs of the brokers' CPU for \
                 each message, publish p50 {p50:.0} µs"
            );
        }
    }
}

#[tokio::test]
#[ignore = "a measurement"]
async fn a_message_is_published_and_consumed_directly_at_the_leader_and_at_a_follower() {
    compare(&[Way::Direct, Way::Leader, Way::Follower], true).await;
}

#[tokio::test]
#[ignore = "a measurement"]
async fn a_message_is_published_at_the_leader_and_at_a_follower() {
    compare(&[Way::Leader, Way::Follower], false).await;
}

/// With `WEIR_BIN_DIR`, this also measures the call of a version without a gateway.
#[tokio::test]
#[ignore = "a measurement"]
async fn the_leader_takes_a_batch_and_a_call() {
    compare(&[Way::Direct, Way::Leader], false).await;
}
