//! Brokers that do not answer affect only the partitions that need them.

use crate::cluster::{delete_topic, spec, subscribe};
use crate::cluster::{empty, in_sync, launch, make_topic, metadata_shows, refreshed};
use tonic::{Code, Streaming};
use weir_client::Client;
use weir_harness::{Cluster, PATIENCE, Signal, eventually, free_ports};
use weir_proto::v1::{self, log_client::LogClient, subscriber_client::SubscriberClient};

/// Pauses the brokers with these ids. Returns the numbers of the others, and a client of them.
async fn pause(cluster: &Cluster, client: &Client, ids: &[u64]) -> (Vec<usize>, Client) {
    let mut running = Vec::new();
    for broker in &refreshed(client).await.metadata.brokers {
        if ids.contains(&broker.id) {
            cluster.signal(&broker.name, Signal::STOP);
        } else {
            running.push(broker.name.strip_prefix("weir-").unwrap().parse().unwrap());
        }
    }

    let addresses = cluster.addresses("client");
    let servers = Vec::from_iter(running.iter().map(|at: &usize| addresses[*at].as_str()));
    (running, Client::new(&servers.join(",")).unwrap())
}

async fn first_replicas(client: &Client, topic: &str) -> Vec<u64> {
    refreshed(client).await.topic(topic).unwrap().partitions[0].replicas.clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_whose_only_broker_is_down_counts_as_leaderless() {
    let (cluster, client) = empty(3);
    make_topic(&client, "t", 1, 1).await;
    let replicas = first_replicas(&client, "t").await;
    let (running, client) = pause(&cluster, &client, &replicas).await;

    // The metadata counts, too, while it has no leader.
    metadata_shows(&client, "a running broker is the controller", |known| {
        ![0, replicas[0]].contains(&known.metadata.controller)
    })
    .await;
    eventually("one broker reports it", async || {
        let mut counts = Vec::new();
        for at in &running {
            let in_majority = cluster.metric(*at, "weir_in_majority ").await as u32;
            let leaderless = cluster.metric(*at, "weir_partitions_leaderless ").await as u32;
            counts.push((in_majority, leaderless));
        }
        counts.sort_unstable();
        if counts == [(1, 0), (1, 1)] { Ok(()) } else { Err(counts) }
    })
    .await;
    cluster.kill_all();
}

async fn failure<T>(mut stream: Streaming<T>) -> Code {
    let read = async {
        loop {
            if let Err(status) = stream.message().await {
                return status.code();
            }
        }
    };
    tokio::time::timeout(PATIENCE, read).await.expect("the stream ends")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_a_majority_ends_the_streams_of_its_consumers() {
    let (cluster, client) = empty(3);
    make_topic(&client, "t", 1, 3).await;
    in_sync(&client, "t", 3).await;
    subscribe(&client, "s", spec("t", v1::SubscriptionMode::Shared)).await.unwrap();

    let channel = client.channel(&cluster.addresses("client")[0]).unwrap();
    let read = v1::ReadRequest { topic: "t".into(), follow: true, ..Default::default() };
    let read = LogClient::new(channel.clone()).read(read).await.unwrap();
    let receive = v1::ReceiveRequest { subscription: "s".into(), ..Default::default() };
    let received = SubscriberClient::new(channel).receive(receive).await.unwrap();

    ["weir-1", "weir-2"].iter().for_each(|name| cluster.signal(name, Signal::STOP));
    let codes = tokio::join!(failure(read.into_inner()), failure(received.into_inner()));
    assert_eq!(codes, (Code::Unavailable, Code::Unavailable));
    cluster.kill_all();
}

/// Drill: A broker with an empty disk does not join
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_an_empty_disk_joins_only_once_no_partition_needs_its_data() {
    let logs = tempfile::tempdir().unwrap();
    let log = logs.path().join("log");
    let (cluster, client) = launch(Cluster::builder().brokers(3).log(&log));
    make_topic(&client, "t", 1, 1).await;
    let id = first_replicas(&client, "t").await[0];
    let brokers = refreshed(&client).await.metadata.brokers.clone();
    let name = &brokers.iter().find(|broker| broker.id == id).unwrap().name;

    cluster.kill_and(name, || std::fs::remove_dir_all(cluster.data.path().join(name)).unwrap());
    eventually("it names the partition", async || {
        let text = std::fs::read_to_string(&log).unwrap();
        if text.contains("partition 0 of default/t has no majority") { Ok(()) } else { Err(text) }
    })
    .await;

    delete_topic(&client, "t").await;
    metadata_shows(&client, "it has a new id", |known| {
        known.metadata.brokers.iter().any(|broker| broker.name == *name && broker.id != id)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_of_five_brokers_are_ready_without_a_partition_and_take_all_new_ones() {
    // The fifth broker takes the ports at which the metrics usually begin.
    let port = free_ports();
    let [clients, metrics] = [port, port + 44].map(|port| format!("127.0.0.1:{port}"));
    let ports = ["--listen", &clients, "--metrics-listen", &metrics];
    let (cluster, client) = launch(Cluster::builder().brokers(5).args(ports));
    make_topic(&client, "t", 1, 3).await;
    in_sync(&client, "t", 3).await;
    let replicas = first_replicas(&client, "t").await;
    let (running, client) = pause(&cluster, &client, &replicas[1..]).await;

    let known = metadata_shows(&client, "only the partition has no leader", |known| {
        let controller = known.metadata.controller;
        let is_controlled = controller != 0 && !replicas[1..].contains(&controller);
        is_controlled && known.topic("t").is_some_and(|topic| topic.partitions[0].leader == 0)
    })
    .await;
    for at in &running {
        cluster.ready(*at).await;
    }

    // The broker with the remaining replica also becomes ready after a start.
    let name = &known.metadata.brokers.iter().find(|b| b.id == replicas[0]).unwrap().name;
    let before = cluster.process(name);
    cluster.kill(name);
    cluster.started_again(name, before).await;
    for at in &running {
        cluster.ready(*at).await;
    }

    make_topic(&client, "new", 10, 3).await;
    for partition in &refreshed(&client).await.topic("new").unwrap().partitions {
        assert!(partition.replicas.iter().all(|id| !replicas[1..].contains(id)), "{partition:?}");
    }
    cluster.kill_all();
}
