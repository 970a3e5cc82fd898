//! Outgoing gRPC connections whose TLS configuration is looked up for each connection, so that no
//! channel keeps a certificate that was replaced.

use crate::internal::{Admits, MemberIdentity};
use crate::read_ahead::ReadAhead;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tonic::transport::Uri;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt as _};

/// A connection with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The argument of tonic's `Endpoint::connect_with_connector`. The endpoint has an `http` URI.
pub type Connector = BoxCloneSyncService<Uri, TokioIo<Box<dyn Stream>>, BoxError>;

type Lookup = Result<Option<Arc<ClientConfig>>, BoxError>;

/// Creates a connector that calls `config` for each connection; `None` connects without TLS. The
/// server's certificate must have `server_name`, by default the host of the URI.
pub fn connector(
    server_name: Option<String>,
    config: impl Fn() -> Lookup + Clone + Send + Sync + 'static,
) -> Connector {
    Connector::new(tower::service_fn(move |uri: Uri| {
        let host = || uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let config = config();
        let name = server_name.clone().unwrap_or_else(host);
        async move {
            let config = config?;
            let mut tcp = HttpConnector::new();
            tcp.set_nodelay(true);
            let tcp = tcp.oneshot(uri).await?.into_inner();
            let stream: Box<dyn Stream> = match config {
                Some(config) => {
                    let name = ServerName::try_from(name)?;
                    Box::new(TlsConnector::from(config).connect(name, ReadAhead::new(tcp)).await?)
                }
                None => Box::new(tcp),
            };
            Ok(TokioIo::new(stream))
        }
    }))
}

/// Connects to the peer and admin ports of one cluster. It begins without TLS. Clones share their
/// certificate.
#[derive(Clone, Debug, Default)]
pub struct Dialer(watch::Sender<Option<MemberIdentity>>);

impl Dialer {
    /// Sets the certificate and the CAs of new connections; `None` connects without TLS. Returns
    /// true if they have changed.
    pub fn set(&self, member: Option<MemberIdentity>) -> bool {
        self.0.send_if_modified(|current| std::mem::replace(current, member) != *current)
    }

    /// Returns a receiver of changes, after which open connections should be replaced.
    pub fn changes(&self) -> watch::Receiver<Option<MemberIdentity>> {
        self.0.subscribe()
    }

    /// Creates a connector to the broker with this name, or to any broker of the cluster.
    pub fn connector(&self, broker: Option<&str>) -> Connector {
        let admits = broker.map_or(Admits::Brokers, |name| Admits::Broker(name.to_owned()));
        let member = self.changes();
        connector(Some("weir".to_owned()), move || {
            let config = member.borrow().as_ref().map(|member| member.client(admits.clone()));
            Ok(config.transpose()?.map(Arc::new))
        })
    }
}
