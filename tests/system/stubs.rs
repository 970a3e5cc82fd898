//! Generated stubs that know one broker each, and repeat a call only after UNAVAILABLE.

use crate::cluster::{self, read_all, refreshed, start_with_partitions};
use futures::future::join_all;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Status};
use weir_client::proto as v1;
use weir_harness::{eventually, eventually_is};
use weir_proto::v1::publisher_client::PublisherClient;
use weir_proto::v1::subscriber_client::SubscriberClient;

const PARTITIONS: u32 = 6;

/// Repeats calls after UNAVAILABLE. tonic has other codes for the loss of its own connection.
async fn available<T>(mut call: impl AsyncFnMut() -> Result<T, Status>) -> T {
    loop {
        match call().await {
            Ok(answer) => return answer,
            Err(status) => {
                let is_lost = std::error::Error::source(&status).is_some();
                assert!(status.code() == Code::Unavailable || is_lost, "{status:?}");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
}

#[derive(Default)]
struct Seen {
    /// keys by partition and offset
    published: RefCell<BTreeMap<(u32, u64), String>>,
    received: RefCell<BTreeSet<(u32, u64)>>,
    /// publishes through each broker
    counts: [Cell<u32>; 3],
    is_over: Cell<bool>,
}

impl Seen {
    async fn publish(&self, at: usize, channel: &Channel) {
        let mut stub = PublisherClient::new(channel.clone());
        while !self.is_over.get() {
            let key = format!("{at}-{}", self.counts[at].get());
            let messages =
                vec![v1::Message { key: Some(key.clone().into()), ..Default::default() }];
            // without an id, a repetition may be stored twice
            let message_id = if has_id(&key) { key.clone() } else { String::new() };
            let request = v1::PublishRequest {
                topic: "t".into(),
                messages,
                message_id,
                ..Default::default()
            };
            let answer = available(async || stub.publish(request.clone()).await).await.into_inner();
            assert_eq!(answer.partition, weir_records::partition_of(key.as_bytes(), PARTITIONS));
            assert_eq!(
                self.published.borrow_mut().insert((answer.partition, answer.base_offset), key),
                None
            );
            self.counts[at].update(|count| count + 1);
        }
    }

    async fn acknowledge(&self, channel: &Channel, messages: Vec<v1::ReceivedMessage>) {
        if messages.is_empty() {
            return;
        }
        self.received.borrow_mut().extend(messages.iter().map(|m| (m.partition, m.offset)));
        let ack_ids = messages.into_iter().map(|message| message.ack_id).collect();
        let request = v1::AcknowledgeIdsRequest { subscription: "s".into(), ack_ids };
        let mut stub = SubscriberClient::new(channel.clone());
        let answer = available(async || stub.acknowledge_ids(request.clone()).await).await;
        for error in answer.into_inner().failures.into_iter().flat_map(|failure| failure.error) {
            assert!(
                error.reason == "ACK_ID_EXPIRED" || error.code == Code::Unavailable as i32,
                "{error:?}"
            );
        }
    }

    /// Pulls and receives at one broker, and acknowledges at another.
    async fn consume(&self, from: &Channel, to: &Channel) {
        let stub = || SubscriberClient::new(from.clone());
        let pull = available::<()>(async || {
            loop {
                let request = v1::PullMessagesRequest {
                    subscription: "s".into(),
                    wait_ms: 1_000,
                    ..Default::default()
                };
                self.acknowledge(to, stub().pull(request).await?.into_inner().messages).await;
            }
        });
        let receive = available::<()>(async || {
            let request = v1::ReceiveRequest {
                subscription: "s".into(),
                max_outstanding_messages: Some(PARTITIONS),
                ..Default::default()
            };
            let mut stream = stub().receive(request).await?.into_inner();
            loop {
                self.acknowledge(to, stream.message().await?.expect("no end").messages).await;
            }
        });
        tokio::join!(pull, receive);
    }

    async fn progress(&self) {
        let before = self.counts.clone();
        eventually("every broker takes publishes", async || {
            let has_grown = self.counts.iter().zip(&before).all(|(a, b)| a.get() > b.get() + 12);
            has_grown.then_some(()).ok_or(&self.counts)
        })
        .await;
    }
}

fn has_id(key: &str) -> bool {
    !key.ends_with(['0', '3', '6'])
}

#[tokio::test(flavor = "multi_thread")]
async fn stubs_at_each_broker_publish_receive_and_acknowledge_while_leaders_are_killed() {
    let (cluster, client) = start_with_partitions(3, PARTITIONS).await;
    let spec = v1::SubscriptionSpec {
        ack_deadline_ms: Some(2_000),
        ..cluster::spec("t", v1::SubscriptionMode::Shared)
    };
    cluster::subscribe(&client, "s", spec).await.unwrap();
    let connect = |to| Channel::from_shared(format!("http://{to}")).unwrap().connect_lazy();
    let (channels, seen) =
        (Vec::from_iter(cluster.servers.split(',').map(connect)), Seen::default());
    let faults = async {
        for partition in 0..2 {
            seen.progress().await;
            let known = refreshed(&client).await;
            let (leader, brokers) =
                (known.topic("t").unwrap().partitions[partition].leader, &known.metadata.brokers);
            cluster.kill(&brokers.iter().find(|b| b.id == leader).unwrap_or(&brokers[0]).name);
        }
        seen.progress().await;
        seen.is_over.set(true);
    };
    let work = async {
        tokio::join!(faults, join_all((0..3).map(|at| seen.publish(at, &channels[at]))));
        eventually_is("all is acknowledged", 0, async || {
            cluster::backlog(&client, "s", &["t"]).await
        })
        .await;
    };
    tokio::select! {
        () = work => {}
        _ = join_all((0..3).map(|at| seen.consume(&channels[at], &channels[(at + 1) % 3]))) => {}
    }
    let (mut published, received) = (seen.published.take(), seen.received.take());
    println!("{} messages were published", published.len());
    for stored in read_all(&client, "t", PARTITIONS).await {
        let key = String::from_utf8(stored.record.key.unwrap().into()).unwrap();
        let at = (stored.partition, stored.offset);
        assert!(received.contains(&at), "{key} was not delivered");
        match published.remove(&at) {
            Some(answered) => assert_eq!(answered, key),
            None => assert!(!has_id(&key), "{key} is stored twice"),
        }
    }
    assert_eq!(published, BTreeMap::new(), "these messages are lost");
}
