//! Brokers that do not answer affect only the partitions that need them.

use crate::cluster::{empty, in_sync, launch, make_topic, metadata_shows, refreshed};
use weir_client::Client;
use weir_harness::{Cluster, Signal, eventually, free_ports};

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
