//! Sends many idempotent changes to one broker while that answers. Choosing a broker for each change
//! would read all metadata.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Response, Status};
use weir_admin::versions::or_too_old;
use weir_client::transport::Transport;
use weir_client::{Client, Error, is_transient};
use weir_proto::v1;

/// Time within which a broker must answer a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Caller<'a> {
    client: &'a Client,
    channel: Mutex<Transport>,
    retry_timeout: Duration,
}

impl<'a> Caller<'a> {
    /// `retry_timeout` is the time for which a call is repeated after transient failures.
    pub(super) async fn new(client: &'a Client, retry_timeout: Duration) -> Result<Self, Error> {
        Ok(Self { client, channel: Mutex::new(client.any_broker().await?), retry_timeout })
    }

    /// Returns a version of the metadata that contains the change.
    pub(super) async fn send<Sent>(&self, call: impl Fn(Transport) -> Sent) -> Result<u64, Error>
    where
        Sent: Future<Output = Result<Response<v1::ApplyResponse>, Status>>,
    {
        let deadline = Instant::now() + self.retry_timeout;
        let mut failures = 0;
        loop {
            let channel = self.channel.lock().clone();
            let status = match timeout(CALL_TIMEOUT, call(channel)).await {
                Ok(Ok(answer)) => return Ok(answer.into_inner().version),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("the broker does not answer"),
            };

            failures += 1;
            if !is_repeated(&status, failures, Instant::now() < deadline) {
                return Err(or_too_old(status.into()));
            }

            sleep(RETRY_PAUSE).await;
            match self.client.any_broker().await {
                Ok(channel) => *self.channel.lock() = channel,
                Err(_) if Instant::now() < deadline => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// The chosen broker may have stopped long ago, so another one always gets a chance.
fn is_repeated(status: &Status, failures: u32, has_time: bool) -> bool {
    has_time && is_transient(status) || failures == 1 && status.code() == Code::Unavailable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_final_and_a_stopped_broker_is_replaced_at_least_once() {
        for (code, failures, has_time, expected) in [
            (Code::PermissionDenied, 1, true, false),
            (Code::Unavailable, 1, false, true),
            (Code::Unavailable, 2, false, false),
            (Code::DeadlineExceeded, 9, true, true),
            (Code::DeadlineExceeded, 1, false, false),
        ] {
            assert_eq!(is_repeated(&Status::new(code, ""), failures, has_time), expected, "{code}");
        }
    }
}
