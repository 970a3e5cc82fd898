//! The volume or the broker of another cluster takes the place of a member's.

use crate::cluster::{empty, refreshed, run_command};
use std::path::Path;
use std::process::Command;
use weir_client::Client;
use weir_harness::{Addresses, Spawned, eventually, is_ready, programs};

fn broker(addresses: &Addresses, data: &Path, name: &str) -> Command {
    let mut broker = Command::new(programs().join("weir-broker"));
    broker.args(addresses.arguments(data)).args(["--name", name]);
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_does_not_start_with_the_volume_of_another_broker_or_cluster() {
    let (cluster, client) = empty(2);
    let id = refreshed(&client).await.metadata.cluster_id.clone();
    let stopped = cluster.stop();
    let volume = stopped.data.path().join("weir-0");
    let other_id = "0b6e3f6c-6c3b-4a55-9d3e-2f0d5c1a7e11";

    for (name, cluster_id, cause) in [
        ("weir-1", id.as_str(), "has the data of weir-0".to_owned()),
        ("weir-0", other_id, format!("belongs to the cluster {id}")),
    ] {
        let mut broker = broker(&Addresses::free(), &volume, name);
        let (code, _, errors) = run_command(broker.args(["--cluster-id", cluster_id]), "");
        assert!(code != 0 && errors.contains(&cause), "{errors}");
    }

    let cluster = stopped.start();
    let client = Client::new(&cluster.servers).unwrap();
    assert_eq!(refreshed(&client).await.metadata.cluster_id, id);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_does_not_follow_another_cluster_at_the_address_of_a_member() {
    let (cluster, _) = empty(3);
    let servers = cluster.addresses("client");
    let client = Client::new(&servers[0]).unwrap();
    let id = refreshed(&client).await.metadata.cluster_id.clone();

    let folder = tempfile::tempdir().unwrap();
    let meanwhile = async {
        let addresses = Addresses { client: servers[1].parse().unwrap(), ..Addresses::free() };
        let _stranger = Spawned::new(&mut broker(&addresses, folder.path(), "weir-1"));
        eventually("the other cluster serves", async || is_ready(addresses.metrics).await).await;

        for _ in 0..40 {
            assert_eq!(refreshed(&client).await.metadata.cluster_id, id);
        }
    };
    let runtime = tokio::runtime::Handle::current();
    cluster.kill_and("weir-1", || tokio::task::block_in_place(|| runtime.block_on(meanwhile)));
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_of_different_clusters_are_refused() {
    let [(one, _), (other, _)] = [empty(1), empty(1)];
    let servers = format!("{},{}", one.servers, other.servers);

    for command in [&["publish", "t", "hello"][..], &["doctor"]] {
        let mut weir = Command::new(programs().join("weir"));
        let (code, out, errors) = run_command(weir.args(["--server", &servers]).args(command), "");
        let said = out + &errors;
        assert!(code != 0 && said.contains("only addresses of one cluster"), "{said}");
    }
}
