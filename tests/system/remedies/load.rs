//! A publisher that calls the first broker ten times a second, and repeats no call.

use super::site::Site;
use crate::cluster::read_all;
use futures::StreamExt as _;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use weir_harness::{eventually, requests};
use weir_proto::v1;
use weir_proto::v1::publisher_client::PublisherClient;

const CALLS_MAX: u64 = 6_000;
const OPEN_CALLS_MAX: usize = 100;

pub(super) struct Load {
    topic: &'static str,
    confirmed: Arc<Mutex<BTreeSet<u64>>>,
    task: tokio::task::JoinHandle<()>,
}

impl Load {
    /// Creates the topic `load`, and publishes messages of this size to it.
    pub(super) async fn start(site: &Site, bytes: usize) -> Self {
        site.create_topic("load").await;
        Self::start_on(site, "load", bytes).await
    }

    pub(super) async fn start_on(site: &Site, topic: &'static str, bytes: usize) -> Self {
        let channel = site.client.channel(&site.machines[0].at.client.to_string()).unwrap();
        let value = bytes::Bytes::from_iter((0..bytes).map(|_| fastrand::u8(..)));
        let confirmed = Arc::new(Mutex::new(BTreeSet::new()));

        let shared = confirmed.clone();
        let publish = move |number: u64| {
            let key = Some(number.to_string().into());
            let message = v1::Message { key, value: Some(value.clone()), ..Default::default() };
            let mut publisher = PublisherClient::new(channel.clone());
            let confirmed = shared.clone();
            async move {
                if publisher.publish(requests::publish(topic, vec![message])).await.is_ok() {
                    confirmed.lock().unwrap().insert(number);
                }
            }
        };
        let numbers = futures::stream::iter(0..CALLS_MAX);
        let paced = tokio_stream::StreamExt::throttle(numbers, Duration::from_millis(100));
        let task = tokio::spawn(paced.for_each_concurrent(OPEN_CALLS_MAX, publish));

        let load = Self { topic, confirmed, task };
        load.confirms(1).await;
        load
    }

    /// Waits until further messages are confirmed.
    pub(super) async fn confirms(&self, more: usize) {
        let count = || self.confirmed.lock().unwrap().len();
        let wanted = count() + more;
        eventually("messages are confirmed", async || count() >= wanted).await;
    }

    pub(super) fn stop(&self) {
        self.task.abort();
    }

    /// Stops, and checks that the topic has every confirmed message.
    pub(super) async fn verify(self, site: &Site) {
        self.stop();
        let mut missing = self.confirmed.lock().unwrap().clone();
        for message in read_all(&site.client, self.topic, 1).await {
            let key = message.record.key.unwrap();
            missing.remove(&std::str::from_utf8(&key).unwrap().parse().unwrap());
        }
        assert!(missing.is_empty(), "confirmed messages are lost: {missing:?}");
    }
}
