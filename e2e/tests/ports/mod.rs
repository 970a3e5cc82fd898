//! The ports of one running cluster change to TLS, and then serve clients outside of Kubernetes.

mod exposure;
mod migration;
mod outside;

use anyhow::ensure;
use weir_e2e::invalid::topic;
use weir_e2e::{Kubernetes, LONG, NAMESPACE, steps};

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-ports"]
async fn a_running_cluster_is_secured_and_exposed() -> anyhow::Result<()> {
    let mut k = Kubernetes::connect().await?;
    ensure!(k.home.is_some(), "this test changes the network, so it needs the local cluster");

    k.values.push("operator.replicas=1".to_owned());
    k.namespace(NAMESPACE).await?;
    k.install(None, &[])?;
    k.apply(&topic("load", "partitions: 3, replicas: 3")).await?;
    k.settled(3, LONG).await?;
    k.topic_ready("load").await?;

    steps::run(&k, steps![migration::run(&k), exposure::run(&k)]).await
}
