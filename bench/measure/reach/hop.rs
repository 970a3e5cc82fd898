//! The cost of a hop: one client publishes, receives and acknowledges in three ways, in turns.

use crate::load::{Load, block_on};
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, brokers, subscription, topic};
use anyhow::{Context as _, ensure};
use futures::StreamExt as _;
use futures::channel::mpsc;
use futures::stream::{self, BoxStream};
use std::time::{Duration, Instant};
use tonic::transport::Channel;
use weir_harness::stats::median;
use weir_proto::v1::publisher_client::PublisherClient;
use weir_proto::v1::subscriber_client::SubscriberClient;
use weir_proto::v1::{self, publish_ack::Outcome};

const RUN: Duration = Duration::from_millis(400);
/// The topic with the subscription `s`.
const CONSUMED: &str = "consumed";

#[derive(Clone, Copy, PartialEq)]
enum Way {
    /// PublishStream, StreamingPull and Acknowledge at the leader.
    Direct,
    /// Publish, Receive and AcknowledgeIds at the leader.
    Leader,
    /// The same calls at a broker that does not lead.
    Follower,
}

type Deliveries = BoxStream<'static, tonic::Result<Vec<v1::ReceivedMessage>>>;

async fn attach(channel: &Channel, way: Way) -> tonic::Result<Deliveries> {
    let mut stub = SubscriberClient::new(channel.clone());
    if way != Way::Direct {
        let request = v1::ReceiveRequest { subscription: "s".into(), ..Default::default() };
        return Ok(stub.receive(request).await?.into_inner().map(|r| Ok(r?.messages)).boxed());
    }
    let open = v1::PullOpen { subscription: "s".into(), partition: Some(0), ..Default::default() };
    let first =
        v1::PullRequest { open: Some(open), credit_messages: u32::MAX, ..Default::default() };
    let responses = stub.streaming_pull(stream::iter([first]).chain(stream::pending())).await?;
    Ok(responses.into_inner().map(|r| Ok(r?.messages)).boxed())
}

async fn acknowledge(
    channel: &Channel,
    way: Way,
    messages: Vec<v1::ReceivedMessage>,
) -> tonic::Result<()> {
    let mut stub = SubscriberClient::new(channel.clone());
    let subscription = "s".into();
    if way != Way::Direct {
        let ack_ids = messages.into_iter().map(|message| message.ack_id).collect();
        let request = v1::AcknowledgeIdsRequest { subscription, ack_ids };
        return stub.acknowledge_ids(request).await.map(drop);
    }
    let end = messages[messages.len() - 1].offset + 1;
    let offsets = vec![v1::OffsetRange { start: messages[0].offset, end }];
    let request =
        v1::AcknowledgeRequest { subscription, partition: Some(0), offsets, ..Default::default() };
    stub.acknowledge(request).await.map(drop)
}

/// Publishes `count` messages of 1 KiB at a time. Returns the brokers' processor time for a message
/// and the median time of a publish, in µs.
async fn measure(weir: &Weir, way: Way, topic: &str, count: usize) -> anyhow::Result<[f64; 2]> {
    let leader = weir.client()?.refresh().await?.leader(topic, 0).context("no leader")?;
    let to = weir.cluster.servers.split(',').find(|to| (*to == leader) != (way == Way::Follower));
    let channel =
        Channel::from_shared(format!("http://{}", to.context("no broker")?))?.connect_lazy();
    let mut deliveries = if topic == CONSUMED { Some(attach(&channel, way).await?) } else { None };
    let record = weir_records::Record { value: Some(vec![7; 1_024].into()), ..Default::default() };
    let records = vec![record; count];
    let batch =
        weir_records::encode(&records, Default::default(), None).map_err(anyhow::Error::msg)?;
    let batch =
        v1::PublishBatch { topic: topic.into(), partition: Some(0), batch, ..Default::default() };
    let messages = records.into_iter().map(Into::into).collect();
    let request = v1::PublishRequest { topic: topic.into(), messages, ..Default::default() };
    let mut stub = PublisherClient::new(channel.clone());
    let (batches, queued) = mpsc::unbounded();
    let mut acks = stub.publish_stream(queued).await?.into_inner();
    let processes = weir.processes();
    let cpu = || processes.iter().flat_map(|broker| broker.thread_cpu_times("")).sum::<Duration>();
    let before = cpu();
    let end = Instant::now() + RUN;
    let mut times = Vec::new();
    while times.is_empty() || Instant::now() < end {
        let begun = Instant::now();
        if way == Way::Direct {
            batches.unbounded_send(batch.clone())?;
            let outcome = acks.message().await?.and_then(|ack| ack.outcome);
            ensure!(matches!(outcome, Some(Outcome::BaseOffset(_))), "{outcome:?}");
        } else {
            stub.publish(request.clone()).await?;
        }
        times.push(begun.elapsed().as_secs_f64() * 1e6);
        let Some(deliveries) = &mut deliveries else { continue };
        let mut received = Vec::new();
        while received.len() < count {
            received.extend(deliveries.next().await.context("the stream has ended")??);
        }
        acknowledge(&channel, way, received).await?;
    }
    let cpu_us = cpu().saturating_sub(before).as_secs_f64() * 1e6;
    Ok([cpu_us / (times.len() * count) as f64, median(times).context("no publish")?])
}

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let topics = topic(CONSUMED, 1, 3, "") + &topic("published", 1, 3, "");
    let weir = Weir::start(brokers(3), &(topics + &subscription("s", CONSUMED, "")))?;
    weir.until_whole()?;
    in_turns(load.rounds, &["streams", "calls at the leader", "calls at a follower"], |at| {
        let way = [Way::Direct, Way::Leader, Way::Follower][at];
        let mut out = Figures::default();
        for (topic, count) in [("published", 1), ("published", 100), (CONSUMED, 1), (CONSUMED, 100)]
        {
            let [cpu, p50] = block_on(measure(&weir, way, topic, count))?;
            out.put(format!("{count} × 1 KiB {topic}, brokers' µs for a message"), cpu);
            out.put(format!("{count} × 1 KiB {topic}, publish p50 µs"), p50);
        }
        Ok(out)
    })
}
