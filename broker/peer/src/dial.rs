//! Connections to the peer ports of other brokers.

use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use weir_proto::v1;
use weir_proto::v1::peer_client::PeerClient;
use weir_tls::dial::Dialer;

/// Client endpoint for the gRPC address of a broker.
pub(crate) fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(Duration::from_secs(1))
        .initial_stream_window_size(weir_proto::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(weir_proto::CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(2)))
}

/// A peer port.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// Name that the certificate of the broker must have; `None` for any broker of the cluster.
    pub name: Option<&'a str>,
    /// Its `host:port`.
    pub address: &'a str,
}

impl<'a> Target<'a> {
    /// The peer port of the broker with this name.
    pub fn named(name: &'a str, address: &'a str) -> Self {
        Self { name: Some(name), address }
    }
}

/// Connects to a peer.
pub(crate) async fn connect(
    dialer: &Dialer,
    target: Target<'_>,
) -> Result<PeerClient<Channel>, tonic::transport::Error> {
    endpoint(target.address)?
        .connect_with_connector(dialer.connector(target.name))
        .await
        .map(client)
}

/// Returns a client that connects whenever it is used without a connection.
pub(crate) fn connect_lazily(
    dialer: &Dialer,
    target: Target<'_>,
) -> Result<PeerClient<Channel>, tonic::transport::Error> {
    Ok(client(endpoint(target.address)?.connect_with_connector_lazy(dialer.connector(target.name))))
}

/// Client of a peer over an existing connection.
fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(weir_proto::MESSAGE_BYTES_MAX)
}

/// Asks a broker for its identity; times out after 1 s.
pub async fn hello(
    dialer: &Dialer,
    target: Target<'_>,
    name: &str,
    cluster_id: &str,
) -> anyhow::Result<v1::HelloResponse> {
    let ask = async {
        let request = v1::HelloRequest { name: name.to_owned(), cluster_id: cluster_id.to_owned() };
        anyhow::Ok(connect(dialer, target).await?.hello(request).await?.into_inner())
    };
    tokio::time::timeout(Duration::from_secs(1), ask).await?
}
