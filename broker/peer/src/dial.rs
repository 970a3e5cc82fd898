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
        // The late answer of a cancelled call counts as an error, for the life of the connection.
        .http2_max_local_error_reset_streams(None)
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
    open_channel(dialer, target).await.map(client)
}

/// As [`connect`], and returns the bare connection.
pub(crate) async fn open_channel(
    dialer: &Dialer,
    target: Target<'_>,
) -> Result<Channel, tonic::transport::Error> {
    endpoint(target.address)?.connect_with_connector(dialer.connector(target.name)).await
}

/// Returns a client that connects whenever it is used without a connection.
pub(crate) fn connect_lazily(
    dialer: &Dialer,
    target: Target<'_>,
) -> Result<PeerClient<Channel>, tonic::transport::Error> {
    Ok(client(endpoint(target.address)?.connect_with_connector_lazy(dialer.connector(target.name))))
}

/// Client of a peer over an existing connection.
pub(crate) fn client(channel: Channel) -> PeerClient<Channel> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tower::ServiceExt as _;

    /// Serves one connection of HTTP/2. The body of each answer follows its cancellation.
    async fn answer_late(listener: TcpListener) -> std::io::Result<()> {
        const DATA: u8 = 0;
        const HEADERS: u8 = 1;
        const RESET: u8 = 3;
        const SETTINGS: u8 = 4;
        const CANCEL: &[u8] = &[0, 0, 0, 8];
        const STATUS_OK: u8 = 0x88;
        let (mut socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        socket.read_exact(&mut [0; 24]).await?;
        socket.write_all(&[0, 0, 0, SETTINGS, 0, 0, 0, 0, 0]).await?;
        loop {
            let mut head = [0; 9];
            socket.read_exact(&mut head).await?;
            let mut body = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
            socket.read_exact(&mut body).await?;
            let (kind, flags, byte) = match (head[3], &body[..]) {
                (HEADERS, _) => (HEADERS, 4, STATUS_OK),
                (RESET, CANCEL) => (DATA, 1, 0),
                _ => continue,
            };
            socket.write_all(&[&[0, 0, 1, kind, flags][..], &head[5..], &[byte]].concat()).await?;
        }
    }

    /// Each pull cancels probes, and a lost connection counts the deliveries of all its consumers.
    #[tokio::test]
    async fn late_answers_of_cancelled_calls_do_not_end_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = endpoint(&listener.local_addr().unwrap().to_string()).unwrap();
        tokio::spawn(answer_late(listener));
        let channel = endpoint.keep_alive_timeout(Duration::from_secs(600)).connect_lazy();
        for _ in 0..2_000 {
            channel.clone().oneshot(http::Request::new(tonic::body::Body::empty())).await.unwrap();
        }
    }
}
