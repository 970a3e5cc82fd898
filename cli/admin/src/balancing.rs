//! Calls about the balance of a cluster, and the words for their results.

pub use weir_findings::words::broker_name;

use crate::words::{age, size};
use std::time::Duration;
use tonic::{Response, Status};
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_proto::v1::balancing_client::BalancingClient;

/// Time for a broker to find the controller and to get its answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);

async fn answer<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let answer = tokio::time::timeout(ANSWER_WITHIN, call).await;
    answer.map_err(|_| Status::deadline_exceeded("no answer"))?.map(Response::into_inner)
}

fn unusable(error: Error) -> Status {
    Status::internal(error.to_string())
}

pub(crate) async fn balance_at(client: &Client, address: String) -> Result<v1::Balance, Status> {
    let mut broker = BalancingClient::new(client.channel(&address).map_err(unusable)?);
    answer(broker.get_balance(v1::GetBalanceRequest {})).await
}

/// Asks any broker, and repeats that during an election.
pub async fn balance(client: &Client) -> Result<v1::Balance, Error> {
    client.anywhere(|address| balance_at(client, address)).await
}

/// Begins a move. It waits for a new controller to receive the brokers' reports.
pub async fn begin_move(client: &Client, request: &v1::MovePartitionRequest) -> Result<(), Error> {
    let begun = client.anywhere(|address| async move {
        let mut broker = BalancingClient::new(client.channel(&address).map_err(unusable)?);
        answer(broker.move_partition(request.clone())).await
    });
    begun.await.map(drop)
}

/// Cancels the move of a replica.
pub async fn cancel_move(client: &Client, request: &v1::CancelMoveRequest) -> Result<(), Error> {
    let cancelled = client.anywhere(|address| async move {
        let mut broker = BalancingClient::new(client.channel(&address).map_err(unusable)?);
        answer(broker.cancel_move(request.clone())).await
    });
    cancelled.await.map(drop)
}

/// Returns words such as `4 running, 9 waiting; 1.50 GiB left, about 3m`; `None` without moves.
pub fn progress(balance: &v1::Balance) -> Option<String> {
    let counts =
        [(balance.running, "running"), (balance.waiting, "waiting"), (balance.blocked, "blocked")];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts = Vec::from_iter(counts.map(|(count, state)| format!("{count} {state}")));
    if counts.is_empty() {
        return None;
    }

    let time = balance.remaining_ms.map(|ms| format!(", about {}", age(ms.max(1_000))));
    let left = size(balance.remaining_bytes);
    Some(format!("{}; {left} left{}", counts.join(", "), time.unwrap_or_default()))
}

/// Explains why balancing does not pursue all goals; `None` if it does.
pub fn restriction(balance: &v1::Balance) -> Option<&'static str> {
    match balance.state.as_str() {
        "paused" => Some("balancing is paused; repairs, drains and manual moves continue"),
        "awaitingReports" => Some("balancing waits until all brokers have reported their load"),
        "countsOnly" => Some("balancing ignores bytes and load until the upgrade is finalized"),
        _ => None,
    }
}

/// Returns the names of the brokers from which and to which a partition moves.
pub fn route(metadata: &v1::GetMetadataResponse, change: &v1::PartitionMove) -> (String, String) {
    let names = |ids: &[u64]| match ids {
        [] => "-".to_owned(),
        _ => Vec::from_iter(ids.iter().map(|id| broker_name(metadata, *id))).join(","),
    };

    let is_leader_only =
        change.from_brokers.is_empty() && change.to_brokers.is_empty() && change.total_bytes == 0;
    if is_leader_only {
        return ("(leader)".to_owned(), broker_name(metadata, change.leader));
    }
    (names(&change.from_brokers), names(&change.to_brokers))
}

/// Returns the name of a move's topic, or a word for the metadata.
pub fn moved_topic(change: &v1::PartitionMove) -> &str {
    if change.topic.is_empty() { "(metadata)" } else { &change.topic }
}
