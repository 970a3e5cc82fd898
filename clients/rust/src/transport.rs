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

pub(crate) use self::deadline::response_of;
pub(crate) use self::scheme::Scheme;

use self::detour::Detour;
use self::link::Link;
use crate::Error;
use crate::keyring::Keyring;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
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

/// Returns true if the server at an address answers an HTTP/1 request. Brokers do so only on their
/// metrics port.
pub(crate) async fn speaks_http1(address: &str, within: Duration) -> bool {
    let ask = async {
        let mut stream = TcpStream::connect(address).await?;
        stream
            .write_all(
                format!("GET / HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n")
                    .as_bytes(),
            )
            .await?;
        let mut answer = [0; 7];
        stream.read_exact(&mut answer).await?;
        std::io::Result::Ok(answer == *b"HTTP/1.")
    };
    matches!(tokio::time::timeout(within, ask).await, Ok(Ok(true)))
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
}
