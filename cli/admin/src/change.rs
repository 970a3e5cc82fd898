//! Creates topics and subscriptions, and changes some of their settings. A change is derived from
//! the stored spec, and derived again if another caller has changed that meanwhile.

use crate::versions::or_too_old;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_proto::v1::metadata_client::MetadataClient;

/// Time for which a change is repeated, and within which a broker must report it.
const WITHIN: Duration = Duration::from_secs(10);
/// Time for which the other brokers are awaited.
const SPREADS_WITHIN: Duration = Duration::from_secs(2);
/// Pause before the metadata is read again.
const PAUSE: Duration = Duration::from_millis(50);

/// The spec before and after a change.
#[derive(Clone, Debug)]
pub struct Changed<Spec> {
    pub before: Spec,
    pub after: Spec,
}

/// Sends a change of a topic, and waits until the client's metadata has it.
pub async fn send_topic(client: &Client, request: v1::ChangeTopicRequest) -> Result<(), Error> {
    let sent = client.admin().await?.change_topic(request).await;
    await_version(client, sent).await
}

/// As [`send_topic`].
pub async fn send_subscription(
    client: &Client,
    request: v1::ChangeSubscriptionRequest,
) -> Result<(), Error> {
    let sent = client.admin().await?.change_subscription(request).await;
    await_version(client, sent).await
}

/// Returns the error of a change, or waits until it has [`spread`].
pub async fn await_version(
    client: &Client,
    sent: Result<tonic::Response<v1::ApplyResponse>, tonic::Status>,
) -> Result<(), Error> {
    let version = sent.map_err(|status| or_too_old(status.into()))?.into_inner().version;
    spread(client, version).await;
    Ok(())
}

/// Waits until the client and all brokers that answer have a version of the metadata, so that the
/// next command sees the change at any broker. The change is stored even if that takes too long.
pub async fn spread(client: &Client, version: u64) {
    let Ok(cluster) = client.refresh_to(version, WITHIN).await else { return };
    let others = cluster.metadata.brokers.iter().filter(|b| b.id != cluster.metadata.answered_by);
    let waits = others.filter(|broker| broker.phase == "active").map(async |broker| {
        let Ok(channel) = client.channel(&broker.client_address) else { return };
        let mut metadata = MetadataClient::new(channel);
        while let Ok(answer) = metadata.get(v1::GetMetadataRequest::default()).await
            && answer.get_ref().version < version
        {
            sleep(PAUSE).await;
        }
    });
    let _ = timeout(SPREADS_WITHIN, futures::future::join_all(waits)).await;
}

/// Replaces the spec of a topic by what `edit` makes of it. A dry run only checks the result.
pub async fn topic(
    client: &Client,
    name: &str,
    is_dry_run: bool,
    edit: impl Fn(&v1::TopicSpec) -> anyhow::Result<v1::TopicSpec>,
) -> anyhow::Result<Changed<v1::TopicSpec>> {
    let until = Instant::now() + WITHIN;
    loop {
        let stored = client.topic(name, v1::Action::Manage).await?;
        check_not_declared("topic", &stored.name, &stored.owner_uid)?;
        let before = stored.spec.unwrap_or_default();
        let after = edit(&before)?;
        // also without a difference, because only the brokers know whether `before` is current
        let request = v1::ChangeTopicRequest {
            name: stored.name,
            spec: Some(after),
            expected_id: Some(stored.id),
            expected_spec: Some(before),
            validate_only: is_dry_run,
        };
        if is_done(client, send_topic(client, request).await, until).await? {
            return Ok(Changed { before, after });
        }
    }
}

/// As [`topic`].
pub async fn subscription(
    client: &Client,
    name: &str,
    is_dry_run: bool,
    edit: impl Fn(&v1::SubscriptionSpec) -> anyhow::Result<v1::SubscriptionSpec>,
) -> anyhow::Result<Changed<v1::SubscriptionSpec>> {
    let until = Instant::now() + WITHIN;
    loop {
        let stored = client.subscription(name, v1::Action::Manage).await?;
        check_not_declared("subscription", &stored.name, &stored.owner_uid)?;
        let before = stored.spec.unwrap_or_default();
        let after = edit(&before)?;
        let request = v1::ChangeSubscriptionRequest {
            name: stored.name,
            spec: Some(after.clone()),
            expected_id: Some(stored.id),
            expected_spec: Some(before.clone()),
            validate_only: is_dry_run,
        };
        if is_done(client, send_subscription(client, request).await, until).await? {
            return Ok(Changed { before, after });
        }
    }
}

/// Returns false if the change was stale or met an election, and must be derived again.
async fn is_done(client: &Client, sent: Result<(), Error>, until: Instant) -> Result<bool, Error> {
    let is_stale = matches!(&sent, Err(Error::Refused { reason, .. }) if reason == "STALE");
    match sent {
        Err(error) if (is_stale || error.is_unavailable()) && Instant::now() < until => {
            sleep(PAUSE).await;
            client.connect(WITHIN).await.map(|_| false)
        }
        sent => sent.map(|()| true),
    }
}

/// Refuses a change that the operator would undo.
fn check_not_declared(kind: &str, name: &str, owner_uid: &str) -> Result<(), Error> {
    if owner_uid.is_empty() {
        return Ok(());
    }
    let namespace = name.split('/').next().unwrap_or_default();
    let message = format!(
        "a resource declares {kind} {name}, and the operator would undo this change; set the \
         field in the resource with `kubectl -n {namespace} edit {kind}s.weir.dev`"
    );
    Err(Error::Refused { code: Code::FailedPrecondition, reason: "DECLARED".to_owned(), message })
}
