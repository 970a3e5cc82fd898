//! Proves a password to one broker.

use crate::credentials::Credential;
use crate::keyring::authorization;
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http::HeaderValue;
use tonic::transport::Channel;
use tonic::{Code, Status};
use weir_proto::v1;
use weir_security::scram::{self, Hash};

/// Time within which an exchange must end. Brokers delay it after many failures.
const EXCHANGE_WITHIN: Duration = Duration::from_secs(10);

/// Returns the header for calls to this broker: a token that SCRAM has obtained, or `basic` if the
/// listener does not offer SCRAM.
pub(super) async fn log_in(
    channel: Channel,
    user: String,
    password: String,
    basic: HeaderValue,
) -> Result<HeaderValue, Status> {
    let prove = |hash| {
        let exchange = exchange(channel.clone(), hash, &user, password.clone());
        super::response_of(async { exchange.await.map(tonic::Response::new) }, EXCHANGE_WITHIN)
    };
    match prove(Hash::Sha256).await {
        Err(status) if status.code() == Code::FailedPrecondition => Ok(basic),
        // A broker does not reveal which mechanisms a user has.
        Err(status) if status.code() == Code::Unauthenticated => prove(Hash::Sha512).await,
        proved => proved,
    }
}

async fn exchange(
    channel: Channel,
    hash: Hash,
    user: &str,
    password: String,
) -> Result<HeaderValue, Status> {
    let invalid =
        |why| Status::unauthenticated(format!("the broker's SCRAM answer is invalid: {why}"));
    let ended = || Status::unavailable("the SCRAM exchange ended early; retry");
    let scram = scram::Client::new(hash, user);
    let (requests, receiver) = tokio::sync::mpsc::channel(2);
    let first = v1::SaslRequest { mechanism: hash.name().to_owned(), data: scram.first().into() };
    let _ = requests.try_send(first);
    let mut client = v1::session_client::SessionClient::new(channel);
    let mut responses = client.authenticate(ReceiverStream::new(receiver)).await?.into_inner();
    let challenge = responses.message().await?.ok_or_else(ended)?.data;
    let derived =
        tokio::task::spawn_blocking(move || scram.respond(password.as_bytes(), &challenge));
    let (proof, expected) = derived.await.map_err(|_| ended())?.map_err(invalid)?;
    let _ = requests.try_send(v1::SaslRequest { data: proof.into(), ..Default::default() });
    let last = responses.message().await?.ok_or_else(ended)?;
    expected.verify(&last.data).map_err(invalid)?;
    authorization(&Credential::Token(last.token)).map_err(Status::internal)
}
