//! Calls of the service Transactions, which are repeated unchanged until a broker answers.

use crate::transport::{Transport, WithoutPings, response_of};
use crate::{BACKOFF_MAX, Client, Error, backoff, is_transient};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};
use weir_proto::v1::{self, transactions_client::TransactionsClient};

/// Time after which a broker that has not answered is left for another one.
const ATTEMPT_WITHIN: Duration = Duration::from_secs(15);

/// Options of a transactional producer or of a producer group.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Time for which a call is repeated. Default: 60 s.
    pub timeout: Duration,
    /// Whether a commit returns only once readers see its messages. By default it returns when the
    /// decision is stored, a moment earlier.
    pub wait_applied: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { timeout: Duration::from_secs(60), wait_applied: false }
    }
}

/// A call that has not succeeded.
pub(super) struct Failure {
    pub(super) error: Error,
    /// One of its attempts may have taken effect.
    pub(super) is_uncertain: bool,
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

/// Starts a producer, and returns its epoch. A silent broker is not left for another one: once it
/// continued, its attempt would fence this very producer.
pub(super) async fn init(client: &Client, within: Duration, id: &str) -> Result<u64, Error> {
    let started = Instant::now();
    client.connect(within).await?; // avoids a broker that is silent already
    let left = within.saturating_sub(started.elapsed());

    let request = v1::InitTransactionsRequest { transactional_id: id.to_owned() };
    let call =
        repeat_attempts(client, left, Duration::MAX, &request, |mut at, request| async move {
            let mut request = Request::new(request);
            request.extensions_mut().insert(WithoutPings);
            at.init_transactions(request).await
        });
    Ok(call.await?.epoch)
}

/// Sends a request to the broker that has answered last. After a transient error it sends it to any
/// broker, for at most `within`.
pub(super) async fn repeat<Q: Clone, T, R>(
    client: &Client,
    within: Duration,
    request: &Q,
    call: impl Fn(TransactionsClient<Transport>, Q) -> R,
) -> Result<T, Failure>
where
    R: Future<Output = Result<Response<T>, Status>>,
{
    repeat_attempts(client, within, ATTEMPT_WITHIN, request, call).await
}

async fn repeat_attempts<Q: Clone, T, R>(
    client: &Client,
    within: Duration,
    attempt_within: Duration,
    request: &Q,
    call: impl Fn(TransactionsClient<Transport>, Q) -> R,
) -> Result<T, Failure>
where
    R: Future<Output = Result<Response<T>, Status>>,
{
    let started = Instant::now();
    let left = || within.saturating_sub(started.elapsed());
    let mut pauses = backoff();
    let mut known = client.any_address();
    let mut is_uncertain = false;
    loop {
        let failure = move |error| Failure { error, is_uncertain };
        let address = match known.take() {
            Some(address) => Some(address),
            None => {
                client.connect(left()).await.map_err(failure)?;
                client.any_address()
            }
        };
        let mut last = "no broker has announced its address yet".to_owned();
        if let Some(address) = address {
            let stub = TransactionsClient::new(client.channel(&address).map_err(failure)?)
                .max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
            let answer = response_of(call(stub, request.clone()), left().min(attempt_within));
            let status = match answer.await {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            // A broker that has failed may have stored the request, and a repetition tells.
            if !is_transient(&status) && status.code() != Code::Internal {
                is_uncertain |= status.code() == Code::DataLoss;
                return Err(Failure { error: status.into(), is_uncertain });
            }
            is_uncertain = true;
            last = status.message().to_owned();
        }
        let pause = pauses.next().unwrap_or(BACKOFF_MAX);
        if left() <= pause {
            return Err(Failure { error: Error::Deadline { after: within, last }, is_uncertain });
        }
        tokio::time::sleep(pause).await;
    }
}
