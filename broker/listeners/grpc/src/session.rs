//! The service `Session`: the identity of the caller, renewal, and SCRAM.

use crate::GrpcContext;
use crate::authentication::refuse;
use futures::channel::mpsc::{self, UnboundedReceiver};
use std::sync::Arc;
use std::time::Duration;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use weir_engine::auth::login::Login;
use weir_engine::error::{Error, ErrorKind};
use weir_proto::v1;
use weir_proto::v1::session_server::{Session, SessionServer};
use weir_rpc::api::RpcResult;
use weir_rpc::status::OrStatus as _;
use weir_security::{Origin, scram};

/// Limit of sessions in one renewal.
const RENEWED_MAX: usize = 1_024;
/// Largest request of `Authenticate`, in bytes.
const SASL_BYTES_MAX: usize = scram::MESSAGE_BYTES_MAX + 64;
/// Longest exchange of `Authenticate`.
const SASL_WITHIN: Duration = Duration::from_secs(10);

pub(crate) fn login<T>(request: &Request<T>) -> Result<Arc<Login>, Status> {
    let missing = || Error::new(ErrorKind::Unauthenticated, "the call has no session");
    request.extensions().get().cloned().ok_or_else(missing).or_status()
}

#[weir_rpc::async_service]
impl Session for GrpcContext {
    async fn who_am_i(&self, request: Request<v1::WhoAmIRequest>) -> RpcResult<v1::WhoAmIResponse> {
        let login = login(&request)?;
        Ok(Response::new(v1::WhoAmIResponse {
            principal: login.session.principal.to_string(),
            groups: login.session.principal.groups.iter().map(ToString::to_string).collect(),
            namespace: login.session.namespace.to_string(),
            until_ms: self.authenticator.until_ms(&login),
        }))
    }

    async fn renew(&self, request: Request<v1::RenewRequest>) -> RpcResult<v1::RenewResponse> {
        let login = login(&request)?;
        let ids = request.into_inner().sessions;
        if ids.len() > RENEWED_MAX {
            let text = format!("the request lists more than {RENEWED_MAX} sessions; divide it");
            return Err(Error::new(ErrorKind::TooLarge, text)).or_status();
        }
        let renewed = self.authenticator.renew(&login, ids).or_status()?;
        Ok(Response::new(v1::RenewResponse { renewed }))
    }

    type AuthenticateStream = UnboundedReceiver<Result<v1::SaslResponse, Status>>;

    async fn authenticate(
        &self,
        request: Request<Streaming<v1::SaslRequest>>,
    ) -> RpcResult<Self::AuthenticateStream> {
        let context = self.clone();
        let origin = self.connection(&request).origin.clone();
        self.authenticator.offer_sasl(&origin).map_err(|error| refuse(self, error))?;
        let (responses, stream) = mpsc::unbounded(); // gets two at most
        // a task, so that the deadline also holds for a client that does not read
        tokio::spawn(async move {
            let send = |response| drop(responses.unbounded_send(response));
            let exchange = context.exchange(&origin, request.into_inner(), |r| send(Ok(r)));
            let last = tokio::time::timeout(SASL_WITHIN, exchange).await;
            send(last.unwrap_or_else(|_| Err(Status::deadline_exceeded(UNFINISHED))));
        });
        Ok(Response::new(stream))
    }
}

const UNFINISHED: &str = "the client did not finish the SCRAM exchange; begin again";

impl GrpcContext {
    /// Adds `Authenticate` as a route of its own. Anybody may call it, so its requests are tiny and
    /// take nothing from the memory budget of other calls.
    pub(crate) fn with_sasl(&self, services: Routes) -> Routes {
        let service = SessionServer::new(self.clone()).max_decoding_message_size(SASL_BYTES_MAX);
        services.into_axum_router().route_service("/weir.v1.Session/Authenticate", service).into()
    }

    /// Runs an exchange, and returns its last response.
    async fn exchange(
        &self,
        origin: &Arc<Origin>,
        mut requests: Streaming<v1::SaslRequest>,
        challenge: impl FnOnce(v1::SaslResponse),
    ) -> Result<v1::SaslResponse, Status> {
        let refuse = |error| refuse(self, error);
        let unfinished = || refuse(Error::new(ErrorKind::Unauthenticated, UNFINISHED));
        let first = requests.message().await?.ok_or_else(unfinished)?;
        let exchange = self.authenticator.begin_sasl(origin, &first.mechanism, &first.data);
        let exchange = exchange.await.map_err(refuse)?;
        challenge(v1::SaslResponse { data: exchange.challenge().into(), token: String::new() });
        let last = requests.message().await?.ok_or_else(unfinished)?;
        let finished = self.authenticator.finish_sasl(exchange, &last.data).await;
        finished.map(|(data, token)| v1::SaslResponse { data: data.into(), token }).map_err(refuse)
    }
}
