//! Brokers and their clients need neither the API server nor the operator.

use super::direct::with_token;
use crate::deployment::scale_operator;
use crate::load::Load;
use crate::{Kubernetes, LONG, NAMESPACE, faults, invalid};
use anyhow::Context as _;
use kube::ResourceExt as _;
use std::path::Path;
use std::time::Duration;
use weir_crds::Subscription;
use weir_proto::v1;
use weir_proto::v1::session_client::SessionClient;

/// Stops both for $WEIR_E2E_OUTAGE seconds (60), and kills a broker meanwhile. The tokens of the
/// clients expire during an outage of more than 600 s.
pub async fn run(k: &Kubernetes, home: &Path) -> anyhow::Result<()> {
    let outage = Duration::from_secs(weir_harness::setting::<u64>("WEIR_E2E_OUTAGE", 60));
    k.apply(&invalid::subscription("outage", "topic: load, mode: shared")).await?;
    k.ready::<Subscription>("outage").await?;
    let (load, ()) = tokio::try_join!(
        Load::start(k, &["--topic=load", "--rate=20", "--size=1"]),
        k.start("outage", &["consume", "--subscription=outage", "-o", "raw"])
    )?;
    let (unused, channels) = (k.token(NAMESPACE, "late").await?, k.client_channels().await?);
    let victim = k.brokers().await?.remove(2);
    let replicas = scale_operator(k, 0).await?;
    faults::command(home, "stop-api").await?;
    tokio::time::sleep(outage / 2).await;
    faults::kill_in_pod(&victim.uid().context("a uid")?, "weir-broker")?;
    tokio::time::sleep(outage / 2).await;
    for channel in channels {
        let request = with_token(&unused, v1::WhoAmIRequest {});
        SessionClient::new(channel).who_am_i(request).await.context("a token that is new")?;
    }
    faults::command(home, "start-api").await?;
    k.restarted(&victim).await?;
    scale_operator(k, replicas).await?;
    k.settled(3, LONG).await?;
    let what = format!("API server and operator stopped for {outage:?}, a broker killed meanwhile");
    let published = load.verify(k, &what).await?;
    crate::load::consumed(k, "outage", published).await.map(drop)
}
