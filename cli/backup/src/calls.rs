//! Calls to brokers that are repeated through a failover.

use crate::cut::Cut;
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::{Response, Status};
use weir_client::transport::Transport;
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_proto::v1::backup_client::BackupClient;

/// Time for which a call is repeated, and time for one attempt.
pub(crate) const WITHIN: Duration = Duration::from_secs(60);
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Limit of the partitions that are worked on at one time.
const CONCURRENT_MAX: usize = 16;

pub(crate) fn service(channel: Transport) -> BackupClient<Transport> {
    BackupClient::new(channel).max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX)
}

async fn attempt<T, R>(
    client: &Client,
    at: String,
    call: &impl Fn(Transport) -> R,
) -> Result<T, Status>
where
    R: Future<Output = Result<Response<T>, Status>>,
{
    let channel = client.channel(&at).map_err(|error| Status::internal(error.to_string()))?;
    let late = |_| Status::deadline_exceeded(format!("{at} does not answer"));
    Ok(tokio::time::timeout(ANSWER_WITHIN, call(channel)).await.map_err(late)??.into_inner())
}

pub(crate) async fn at_leader<T, R>(
    client: &Client,
    of: &v1::BackupPartition,
    call: impl Fn(Transport) -> R,
) -> Result<T, Error>
where
    R: Future<Output = Result<Response<T>, Status>>,
{
    client.at_leader(&of.topic, of.partition, WITHIN, |at| attempt(client, at, &call)).await
}

pub(crate) async fn anywhere<T, R>(
    client: &Client,
    call: impl Fn(Transport) -> R,
) -> Result<T, Error>
where
    R: Future<Output = Result<Response<T>, Status>>,
{
    client.anywhere(|at| attempt(client, at, &call)).await
}

/// As [`anywhere`], after a first attempt at a broker that was chosen before.
pub(crate) async fn first_at<T, R>(
    client: &Client,
    channel: Transport,
    call: impl Fn(Transport) -> R,
) -> Result<T, Error>
where
    R: Future<Output = Result<Response<T>, Status>>,
{
    if let Ok(Ok(answer)) = tokio::time::timeout(ANSWER_WITHIN, call(channel)).await {
        return Ok(answer.into_inner());
    }
    anywhere(client, call).await
}

/// Runs a task for each item, several at once, until one fails. The results have any order.
pub(crate) async fn for_each<I, T, R>(
    items: Vec<I>,
    start: impl Fn(I) -> R,
) -> anyhow::Result<Vec<T>>
where
    R: Future<Output = anyhow::Result<T>> + Send + 'static,
    T: Send + 'static,
{
    let mut items = items.into_iter();
    let mut running = JoinSet::new();
    let mut results = Vec::new();
    loop {
        for item in items.by_ref().take(CONCURRENT_MAX - running.len()) {
            running.spawn(start(item));
        }
        let Some(ended) = running.join_next().await else { return Ok(results) };
        results.push(ended??);
    }
}

pub(crate) fn has_reason(error: &Error, wanted: &str) -> bool {
    matches!(error, Error::Refused { reason, .. } if reason == wanted)
}

/// Returns true for the answer of a broker of version 0.1.0 to a call of the service Backup.
pub(crate) fn is_unknown_call(error: &Error) -> bool {
    has_reason(&weir_admin::versions::or_too_old(error.clone()), "BROKER_TOO_OLD")
}

/// Waits until the transactions that are decided have taken effect, and returns the cut after them.
pub(crate) async fn await_transactions(client: &Client) -> Result<Cut, Error> {
    let has_steps = client.cluster().metadata.feature_level >= weir_proto::levels::SAFEGUARDS;
    let request = v1::AwaitTransactionsRequest {};
    let call = |channel| async move { service(channel).await_transactions(request).await };
    let awaited = anywhere(client, call).await?;
    Ok(if has_steps { Cut(awaited.last_steps) } else { Cut::default() })
}

/// Returns the consumer groups of a namespace, except those of the `skipped` coordinators.
pub(crate) async fn groups(
    client: &Client,
    namespace: &str,
    skipped: &[u32],
) -> Result<Vec<v1::Group>, Error> {
    let mut groups = Vec::new();
    let mut next = v1::ListGroupsRequest::default();
    loop {
        while skipped.contains(&next.coordinator) {
            next.coordinator += 1;
        }
        let request =
            v1::ReadGroupsRequest { namespace: namespace.to_owned(), page: Some(next.clone()) };
        let page = weir_admin::groups::at_any_coordinator(client, |channel| {
            let request = request.clone();
            async move { service(channel).read_groups(request).await }
        });
        let page = page.await?;
        groups.extend(page.groups);
        next.coordinator += u32::from(page.next_page_token.is_empty());
        next.page_token = page.next_page_token;
        if next.coordinator >= page.coordinators {
            return Ok(groups);
        }
    }
}

/// Returns the namespaces of full names, each once.
pub(crate) fn namespaces<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    let all = names.filter_map(|name| Some(name.split_once('/')?.0.to_owned()));
    all.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

/// Returns the error for a state of the cluster that keeps a restore from going on.
pub(crate) fn conflict(message: String) -> anyhow::Error {
    let reason = "CONFLICT".to_owned();
    Error::Refused { code: tonic::Code::FailedPrecondition, reason, message }.into()
}
