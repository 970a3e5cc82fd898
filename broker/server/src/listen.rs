//! The sockets of a broker, and the servers on them. All are bound before the store is opened, so
//! that an address in use fails the start at once.

use crate::config::Config;
use crate::files::Shares;
use anyhow::Context as _;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use tokio::net::{TcpListener, UnixListener};
use tonic::service::Routes;
use tonic::transport::Server;
use weir_engine::metrics::Metrics;
use weir_engine::{Broker, vital};
use weir_grpc::GrpcContext;
use weir_net::{Brief, Deadlines};
use weir_peer::service::PeerService;
use weir_proto::inproc::{self, Registration};
use weir_proto::v1::peer_server::PeerServer;
use weir_rpc::call_layer::CallLayer;

/// Bound sockets that are not served yet.
pub(crate) struct Sockets {
    pub(crate) clients: (TcpListener, Option<UnixListener>),
    pub(crate) peers: TcpListener,
    pub(crate) admins: TcpListener,
    pub(crate) scrapers: TcpListener,
}

impl Sockets {
    pub(crate) async fn bind(config: &Config) -> anyhow::Result<Self> {
        Ok(Self {
            clients: (
                bind(config.client_listen, "clients").await?,
                config.client_socket.as_deref().map(bind_unix).transpose()?,
            ),
            peers: bind(config.peer_listen, "peers").await?,
            admins: bind(config.admin_listen, "administrators").await?,
            scrapers: bind(config.metrics_listen, "metrics").await?,
        })
    }

    /// Returns the addresses for clients, peers, administrators and metrics.
    pub(crate) fn addresses(&self) -> std::io::Result<[SocketAddr; 4]> {
        let Self { clients: (clients, _), peers, admins, scrapers } = self;
        Ok([
            clients.local_addr()?,
            peers.local_addr()?,
            admins.local_addr()?,
            scrapers.local_addr()?,
        ])
    }
}

/// Serves metrics and probes, also before the broker is `running`.
pub(crate) fn serve_metrics(
    scrapers: TcpListener,
    running: Arc<OnceLock<Broker>>,
    config: &Config,
    shares: Shares,
    metrics: &Arc<Metrics>,
) {
    let scrapers = Brief::new(scrapers, shares.metrics, config.deadlines, metrics.clone());
    let data = config.data.clone();
    let disk_space = move || weir_store::room::of(&data);
    vital::serve("the metrics server", weir_http::serve(scrapers, disk_space, running));
}

/// Serves other brokers.
pub(crate) fn serve_peers(
    peers: TcpListener,
    service: PeerService,
    (shares, deadlines): (Shares, Deadlines),
    metrics: &Arc<Metrics>,
) {
    let service = PeerServer::new(service)
        .max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
    let service = CallLayer::new(service, metrics, &Default::default());
    let peers = weir_net::incoming(peers, shares.peers, deadlines, metrics.clone());
    let server = server(deadlines).add_service(service).serve_with_incoming(peers);
    vital::serve("the peer server", server);
}

/// Offers the services to clients in this process, if that is configured.
pub(crate) fn register(config: &Config, services: &Routes) -> anyhow::Result<Option<Registration>> {
    let taken = || format!("another broker in this process has the name '{}'", config.name);
    let local = || GrpcContext::in_process(services.clone());
    let register = || inproc::register(&config.name, local()).with_context(taken);
    config.inproc.then(register).transpose()
}

/// Serves clients and administrators.
pub(crate) fn serve_clients(
    context: &GrpcContext,
    services: Routes,
    (clients, socket): (TcpListener, Option<UnixListener>),
    admins: TcpListener,
    (shares, deadlines): (Shares, Deadlines),
) -> anyhow::Result<()> {
    let metrics = || context.metrics().clone();
    let clients = weir_net::incoming(clients, shares.clients, deadlines, metrics());
    let clients = server(deadlines).add_routes(services.clone()).serve_with_incoming(clients);
    let admins = weir_net::incoming(admins, shares.admins, deadlines, metrics());
    let admins =
        server(deadlines).add_routes(context.admin_services()?).serve_with_incoming(admins);
    vital::serve("the client server", clients);
    if let Some(socket) = socket {
        let incoming = weir_net::incoming_unix(socket, shares.socket, deadlines, metrics());
        let server = server(deadlines).add_routes(services).serve_with_incoming(incoming);
        vital::serve("the socket's server", server);
    }
    vital::serve("the admin server", admins);
    Ok(())
}

async fn bind(address: SocketAddr, what: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen on {address} for {what}; is it in use?"))
}

/// Binds a Unix socket; replaces a socket that a stopped broker left at the path.
fn bind_unix(path: &Path) -> anyhow::Result<UnixListener> {
    let stale = path.metadata().is_ok_and(|m| m.file_type().is_socket())
        && std::os::unix::net::UnixStream::connect(path)
            .is_err_and(|e| e.kind() == ErrorKind::ConnectionRefused);
    if stale {
        let _ = std::fs::remove_file(path);
    }
    UnixListener::bind(path)
        .with_context(|| format!("cannot listen on {} for clients; is it in use?", path.display()))
}

/// HTTP/2 windows for the requests of one stream and of one connection, in bytes. They bound the
/// bytes that a connection holds outside the memory budget: those that no call has read yet.
const REQUEST_WINDOW_BYTES: u32 = 2 << 20;
const REQUESTS_WINDOW_BYTES: u32 = 8 << 20;

fn server(deadlines: Deadlines) -> Server {
    Server::builder()
        .tcp_nodelay(true)
        .initial_stream_window_size(REQUEST_WINDOW_BYTES)
        .initial_connection_window_size(REQUESTS_WINDOW_BYTES)
        .max_frame_size(weir_proto::FRAME_BYTES)
        .max_concurrent_streams(1_024)
        .http2_keepalive_interval(Some(deadlines.ping_after))
        .http2_keepalive_timeout(Some(deadlines.answer_within))
}
