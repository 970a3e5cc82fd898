//! Tests on Kubernetes of what a StreamCluster tells administrators and Helm.

use weir_e2e::{Kubernetes, NAMESPACE, causes, plugin};

/// Drill: PodRefused; VolumeUnbound; Unschedulable; ImagePullFailed; Crashed
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-causes"]
async fn a_cluster_says_why_it_does_not_start_and_helm_waits_until_it_has() -> anyhow::Result<()> {
    let mut k = Kubernetes::connect().await?;
    k.helm = std::env::var("HELM4")?.into();
    k.install(None, &["cluster.create=false"])?;
    causes::are_named_and_repaired(&k).await?;
    let chart = weir_e2e::chart().display().to_string();
    let upgrade = ["upgrade", "weir", &chart, "-n", NAMESPACE, "--reuse-values", "--wait"];
    // this thread provides the volumes meanwhile
    let mut helm = tokio::process::Command::new(&k.helm);
    assert!(helm.args(upgrade).args(["--set", "cluster.create=true"]).status().await?.success());
    let status = k.cluster().await?.status.unwrap_or_default();
    assert_eq!(status.ready_brokers, Some(3), "{status:?}");
    assert!(status.conditions.iter().all(|c| c.type_ != "Colocated"), "{status:?}");
    plugin::bundle_has_no_secret(&k).await?;
    plugin::names_faults_of_a_running_cluster(&k).await
}
