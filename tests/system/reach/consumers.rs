//! Memory of many consumers at a broker that does not lead their partition.

use crate::cluster::{self, make_topic, spec, subscribe};
use futures::future::join_all;
use weir_client::producer::Producer;
use weir_client::proto::{self as v1, subscriber_client::SubscriberClient};
use weir_client::{Client, Record};

/// Consumers of one subscription, which share a connection.
const GROUP: usize = 100;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement; CONSUMERS sets its size"]
async fn ten_thousand_consumers_at_a_broker_that_does_not_lead() {
    let count = std::env::var("CONSUMERS").map_or(10_000, |count| count.parse().unwrap());
    let (cluster, client) = cluster::start(3).await;
    make_topic(&client, "t", 1, 1).await;
    let names: Vec<String> = (0..count / GROUP).map(|group| format!("s{group}")).collect();
    for name in &names {
        subscribe(&client, name, spec("t", v1::SubscriptionMode::Shared)).await.unwrap();
    }
    let known = cluster::refreshed(&client).await;
    let only = known.topic("t").unwrap().partitions[0].replicas[0];
    let [leader, entry] = [true, false]
        .map(|leads| known.metadata.brokers.iter().find(|b| (b.id == only) == leads).unwrap());
    let resident_mib = |broker: &v1::Broker| {
        let status = format!("/proc/{}/status", cluster.pid(&broker.name).unwrap());
        let status = std::fs::read_to_string(status).unwrap();
        let kib = status.lines().find_map(|l| l.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"));
        kib.unwrap().parse::<i64>().unwrap() / 1024
    };
    let (before, mut streams) = ([entry, leader].map(resident_mib), Vec::new());
    for subscription in names {
        let address = &entry.client_address;
        let channel = Client::new(address).unwrap().channel(address).unwrap();
        let max_outstanding_messages = Some(1);
        let request =
            v1::ReceiveRequest { subscription, max_outstanding_messages, ..Default::default() };
        let open = async |_| {
            let mut calls = SubscriberClient::new(channel.clone());
            (calls.receive(request.clone()).await.unwrap().into_inner(), calls)
        };
        streams.extend(join_all((0..GROUP).map(open)).await);
    }
    let producer = Producer::open(&client, "t", Default::default()).await.unwrap();
    for _ in 0..GROUP {
        let record = Record { value: Some(vec![0; 100].into()), ..Default::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }
    for (stream, _) in &mut streams {
        while stream.message().await.unwrap().unwrap().messages.is_empty() {}
    }
    let after = [entry, leader].map(resident_mib);
    println!(
        "figure: {count} consumers with one message each take {} MiB at their broker (goal: \
         256 MiB for 10,000; {} MiB resident) and {} MiB at the leader",
        after[0] - before[0],
        after[0],
        after[1] - before[1],
    );
}
