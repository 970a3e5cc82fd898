//! Transports to brokers. The prefix of an address selects one: `http://`, `https://`, `unix:PATH`,
//! or `inproc:NAME` for a broker in this process.

mod deadline;
mod detour;
pub(crate) mod diagnosis;
mod link;
mod login;
pub(crate) mod name;
mod reach;
mod scheme;
pub(crate) mod wrong_port;

pub(crate) use self::deadline::response_of;
pub(crate) use self::link::WithoutPings;
pub(crate) use self::scheme::Scheme;

use self::detour::Detour;
use self::link::Link;
use crate::Error;
use crate::keyring::Keyring;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::{Service, StdError, http};
use tonic::service::Routes;
use weir_proto::inproc;

/// A transport for calls to one broker, with the credential of its client. Cheap to clone.
#[derive(Clone)]
pub struct Transport(Kind);

#[derive(Clone)]
enum Kind {
    /// A TCP or Unix socket.
    Socket(Arc<Link>),
    /// A TCP socket that cannot be connected, with another way to its broker.
    Detour(Detour),
    /// The services of a broker in this process.
    Inproc(Routes),
}

impl Transport {
    /// Returns true if the last attempt to connect has failed.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(&self.0, Kind::Socket(link) if link.reach.has_failed())
    }

    /// Sends the calls about partitions through `via` while the broker with this id is unreachable.
    pub(crate) fn with_detour(self, broker: u64, via: Self) -> Self {
        match (self.0, via.0) {
            (Kind::Socket(direct), Kind::Socket(via)) => {
                Self(Kind::Detour(Detour { direct, broker, via }))
            }
            (kind, _) => Self(kind),
        }
    }
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Transport")
    }
}

impl Service<http::Request<Body>> for Transport {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match &mut self.0 {
            Kind::Socket(link) => link.clone().call(request).boxed(),
            Kind::Detour(detour) => detour.clone().call(request).boxed(),
            Kind::Inproc(services) => {
                services.call(request).map(|answer| answer.map_err(Into::into)).boxed()
            }
        }
    }
}

/// Creates a transport that connects when it is first used.
pub(crate) fn open(
    scheme: Scheme,
    address: &str,
    keyring: &Arc<Keyring>,
) -> Result<Transport, Error> {
    let unknown = || Error::Address(address.to_owned());
    Ok(Transport(match scheme {
        Scheme::Inproc => Kind::Inproc(inproc::find(address).ok_or_else(unknown)?),
        _ => Kind::Socket(Link::open(scheme, keyring.sources.route(address), keyring)?),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_proto::v1::{self, transactions_client::TransactionsClient};

    #[test]
    fn the_prefix_of_an_address_selects_the_transport() {
        let cases = [
            ("127.0.0.1:7420", (Scheme::Http, "127.0.0.1:7420")),
            ("http://weir:7420/", (Scheme::Http, "weir:7420")),
            ("https://weir:7420", (Scheme::Https, "weir:7420")),
            ("unix:/run/weir.sock", (Scheme::Unix, "/run/weir.sock")),
            ("inproc:weir-0", (Scheme::Inproc, "weir-0")),
        ];
        for (address, split) in cases {
            assert_eq!(Scheme::parse(address).unwrap(), split);
        }
    }

    #[test]
    fn an_address_without_a_host_and_a_port_is_refused_by_every_client() {
        for address in ["127.0.0.1:1", "weir:65535", "[::1]:7420", "https://weir:443"] {
            assert!(crate::Client::new(address).is_ok(), "{address}");
        }
        for address in [
            "",
            "127.0.0.1",
            "127.0.0.1:",
            "127.0.0.1:0",
            "127.0.0.1:-1",
            "127.0.0.1:74200",
            "127.0.0.1:http",
            ":7420",
            "[::1]",
            "::1:7420",
            "weir:7420/topics",
            "http://weir",
            "https://weir:",
            "unix:",
            "inproc:",
        ] {
            let refused = crate::Client::new(address).unwrap_err();
            assert!(matches!(&refused, Error::Address(named) if named == address), "{address}");
            assert!(refused.to_string().contains("a port from 1 to 65535"), "{refused}");
            let list = format!("127.0.0.1:7420, {address}");
            assert!(crate::Client::new(&list).is_err(), "{list}");
        }
    }

    #[test]
    fn the_error_for_an_address_omits_its_password() {
        for (address, shown) in [
            ("amqp://me:secret@weir:5672", "amqp://***@weir:5672"),
            ("me:secret@weir", "***@weir"),
            ("https://me:se,c@r/et@weir:7420", "https://***@weir:7420"),
            ("me:se://cret@weir", "***@weir"),
        ] {
            let refused = crate::Client::new(address).unwrap_err();
            assert!(matches!(&refused, Error::Address(named) if named == shown), "{refused}");
        }
    }

    #[test]
    fn a_seed_loses_its_password_but_a_path_is_unchanged() {
        let seeds = Scheme::parse_list("me:secret@a:1, https://me:secret@b:2,unix:/run/a@b");
        assert_eq!(seeds.unwrap(), ["a:1", "https://b:2", "unix:/run/a@b"]);
    }

    #[tokio::test]
    async fn a_call_without_pings_outlasts_ordinary_calls_to_a_frozen_broker() {
        let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = frozen.local_addr().unwrap().to_string();
        let client = crate::Client::builder().build(&address).unwrap();
        let mut patient = TransactionsClient::new(client.channel(&address).unwrap());
        let mut ordinary = patient.clone();

        let mut request = tonic::Request::new(v1::InitTransactionsRequest::default());
        request.extensions_mut().insert(WithoutPings);
        let waiting = tokio::spawn(async move { patient.init_transactions(request).await });
        for _ in 0..2 {
            let call = ordinary.commit(v1::CommitRequest::default());
            assert!(tokio::time::timeout(weir_harness::PATIENCE, call).await.unwrap().is_err());
        }
        assert!(!waiting.is_finished());
    }
}
