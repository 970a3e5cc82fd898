//! The wait for the response to a call.

use std::time::Duration;

/// Returns the answer to a call, or `DEADLINE_EXCEEDED` if it does not arrive in time.
pub(crate) async fn response_of<T>(
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    within: Duration,
) -> Result<T, tonic::Status> {
    let late = |_| Err(tonic::Status::deadline_exceeded("no answer"));
    tokio::time::timeout(within, call).await.unwrap_or_else(late).map(tonic::Response::into_inner)
}
