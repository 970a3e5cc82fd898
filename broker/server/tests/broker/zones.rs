//! Consumers at a gateway that is in another zone than their leader.

use crate::trio::Trio;
use std::ops::Range;
use tokio::time::timeout;
use weir_broker::Running;
use weir_engine::model::RaftGroupId;
use weir_engine::{Identity, Messages};
use weir_gateway::{Credit, ReceiveSpec, Received, Receiver, Settlement};
use weir_harness::{PATIENCE, eventually};
use weir_proto::v1;
use weir_records::Record;
use weir_security::Session;
use weir_security::settings::Settings;

const TOPIC: &str = "default/t";
const SUBSCRIPTION: &str = "default/s";
const VALUE_BYTES: usize = 1_000;
const CROSSED: &str = "weir_cross_zone_bytes_total{kind=\"delivery\"}";
const ACCEPTED: &str = "weir_zone_offers_total{outcome=\"accepted\"}";
const REFUSED: &str = "weir_zone_offers_total{outcome=\"refused\"}";

fn record(offset: u64) -> Record {
    Record {
        key: Some(offset.to_string().into()),
        value: Some(vec![offset as u8; VALUE_BYTES].into()),
        headers: vec![("empty".into(), None)],
        timestamp_ms: 1_000 + offset as i64,
    }
}

fn replicated() -> v1::TopicSpec {
    v1::TopicSpec { partitions: 1, replicas: 3, ..Default::default() }
}

async fn next(receiver: &mut Receiver) -> Received {
    timeout(PATIENCE, receiver.next()).await.unwrap().unwrap()
}

/// Three brokers, and a subscription of one partition.
struct Zones {
    trio: Trio,
    leader: usize,
    session: Session,
}

impl Zones {
    async fn start(topic: v1::TopicSpec) -> Self {
        let trio = Trio::start_with(Settings::open(), |config| config.rack = config.name.clone());
        Self::of(trio.await, topic).await
    }

    async fn of(trio: Trio, topic: v1::TopicSpec) -> Self {
        trio.topic_of(TOPIC, topic).await;
        let spec = v1::SubscriptionSpec {
            topic: "t".into(),
            mode: v1::SubscriptionMode::Shared.into(),
            ack_deadline_ms: Some(600_000),
            ..Default::default()
        };
        trio.subscribe(SUBSCRIPTION, spec).await;

        let leader = trio.leader(TOPIC, 0).await;
        Self { trio, leader, session: Session::default() }
    }

    fn leader(&self) -> &Running {
        &self.trio.brokers[self.leader]
    }

    fn gateway(&self) -> &Running {
        &self.trio.brokers[(self.leader + 1) % 3]
    }

    fn group(&self) -> RaftGroupId {
        RaftGroupId(self.leader().view.metadata().topics[TOPIC].groups[0])
    }

    async fn metric(&self, series: &str) -> f64 {
        self.trio.metric(self.leader, series).await
    }

    /// Publishes one batch.
    async fn publish(&self, offsets: Range<u64>) {
        let messages = Messages {
            topic: TOPIC.into(),
            topic_id: 0,
            partition: 0,
            records: offsets.map(record).collect(),
            due_ms: Vec::new(),
            identity: Identity::None,
        };
        self.leader().api().publish_messages(&self.session, messages).await.unwrap();
    }

    async fn wait_for_replica(&self) {
        let led = self.leader().view.partition(self.group()).unwrap().tail;
        eventually("the gateway's replica is in sync", async || {
            let Some(replica) = self.gateway().view.partition(self.group()) else { return false };
            led.gate().followers_in_sync().contains(&self.gateway().broker)
                && replica.tail.high_watermark() == led.high_watermark()
        })
        .await;
    }

    async fn open(&self) -> Receiver {
        let credit = Credit { messages: 1_000, bytes: None };
        let spec = ReceiveSpec { consumer: "c".into(), credit, ..Default::default() };
        let answers = self.gateway().api().budget().answers(Default::default());
        self.gateway().gateway().receive(&self.session, SUBSCRIPTION, spec, &answers).await.unwrap()
    }

    /// Receives and acknowledges exactly these messages, in order and as first deliveries.
    async fn expect(&self, receiver: &mut Receiver, mut offsets: Range<u64>) {
        while !offsets.is_empty() {
            let Received { messages, handover, .. } = next(receiver).await;
            handover.complete();
            for message in &messages {
                assert_eq!(Some(message.offset), offsets.next());
                assert_eq!(message.record, record(message.offset));
                assert_eq!((message.delivery_attempt, message.is_redelivered), (1, false));
            }

            let acks = Vec::from_iter(messages.iter().map(|m| (m.ack_id, Settlement::Ack)));
            self.gateway().gateway().settle(&self.session, SUBSCRIPTION, &acks).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn less_than_a_twentieth_of_the_delivered_bytes_cross_zones() {
    let zones = Zones::start(replicated()).await;
    // The consumer's credit ends within batches.
    for batch in 0..40 {
        zones.publish(batch * 70..(batch + 1) * 70).await;
    }
    zones.wait_for_replica().await;

    zones.expect(&mut zones.open().await, 0..2_800).await;
    let share = zones.metric(CROSSED).await / (2_800 * VALUE_BYTES) as f64;
    println!("{share:.4} of the bytes have crossed zones");
    assert!(share > 0.0 && share < 0.05);
    zones.trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_keep_their_order_if_the_replica_has_lost_offered_records() {
    let zones = Zones::start(replicated()).await;
    let mut receiver = zones.open().await;

    // With two responses that are not handed out, the gateway reads no further one.
    let mut blocking = Vec::new();
    for offset in 0..2 {
        zones.publish(offset..offset + 1).await;
        blocking.push(next(&mut receiver).await);
    }

    // Two offers, and a message that is too small for one.
    for offsets in [2..12, 12..22, 22..23] {
        zones.wait_for_replica().await;
        let before = zones.metric(CROSSED).await;
        zones.publish(offsets).await;
        eventually("the leader responds", async || zones.metric(CROSSED).await > before).await;
    }

    // The replica could still serve the second offer.
    zones.wait_for_replica().await;
    zones.gateway().view.partition(zones.group()).unwrap().tail.raise_start_offset(12);

    blocking.into_iter().for_each(|received| received.handover.complete());
    zones.expect(&mut receiver, 2..23).await;
    assert_eq!(zones.metric(REFUSED).await, 2.0);

    let mut offset = 23;
    eventually("the gateway accepts offers again", async || {
        zones.publish(offset..offset + 10).await;
        zones.expect(&mut receiver, offset..offset + 10).await;
        offset += 10;
        zones.metric(ACCEPTED).await > 0.0
    })
    .await;
    receiver.close().await;
    zones.trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_without_memory_for_decoding_gets_the_records_from_the_leader() {
    let zones = Zones::start(replicated()).await;
    zones.publish(0..10).await;
    zones.wait_for_replica().await;

    let all = zones.gateway().api().budget().decoded.take(usize::MAX).await;
    zones.expect(&mut zones.open().await, 0..10).await;
    assert_eq!(zones.metric(REFUSED).await, 1.0);
    assert!(zones.metric(CROSSED).await > (10 * VALUE_BYTES) as f64);

    drop(all);
    zones.trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_offered_without_zones_or_without_a_replica() {
    let check = async |zones: Zones| {
        zones.publish(0..10).await;
        zones.expect(&mut zones.open().await, 0..10).await;
        assert_eq!(zones.metric(ACCEPTED).await + zones.metric(REFUSED).await, 0.0);

        let crossed = zones.metric(CROSSED).await;
        zones.trio.stop().await;
        crossed as usize
    };

    assert_eq!(check(Zones::of(Trio::open().await, replicated()).await).await, 0);

    let in_memory = v1::TopicSpec { memory: true, replicas: 1, ..replicated() };
    assert!(check(Zones::start(in_memory).await).await > 10 * VALUE_BYTES);
}
