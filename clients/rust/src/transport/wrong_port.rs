//! Recognizes the protocol of a port that does not answer gRPC.

use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const HTTP1: &str = "an HTTP/1 server answers there, such as the metrics port of a broker (9464)";
/// Kafka's ApiVersions request of version 0, whose correlation id is `weir`.
const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0weir\xff\xff";

/// Describes the server at an address, if it speaks a known protocol without TLS.
pub(crate) async fn identify(address: &str, within: Duration) -> Option<&'static str> {
    // AMQP and STOMP refuse this in their own words, while Kafka only closes the connection.
    let get = format!("GET / HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    let (http, kafka) =
        tokio::join!(ask(address, get.as_bytes(), within), ask(address, API_VERSIONS, within));
    http.and_then(describe).or_else(|| kafka.and_then(describe))
}

/// Returns the first bytes of the response to a request.
async fn ask(address: &str, request: &[u8], within: Duration) -> Option<[u8; 8]> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request).await?;

        let mut response = [0u8; 8];
        stream.read_exact(&mut response).await?;
        std::io::Result::Ok(response)
    };
    tokio::time::timeout(within, exchange).await.ok()?.ok()
}

fn describe(response: [u8; 8]) -> Option<&'static str> {
    if response.starts_with(b"HTTP/1.") {
        Some(HTTP1)
    } else if response.starts_with(b"AMQP") {
        Some("it is a port for AMQP clients")
    } else if response.starts_with(b"ERROR\n") {
        Some("it is a port for STOMP clients")
    } else {
        response.ends_with(b"weir").then_some("it is a port for Kafka clients")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_listeners_of_a_broker_are_recognized_by_their_responses() {
        for (response, protocol) in [
            (b"\0\0\x01<weir", "Kafka"),
            (b"AMQP\0\0\x09\x01", "AMQP"),
            (b"ERROR\nme", "STOMP"),
            (b"HTTP/1.1", "HTTP/1"),
        ] {
            assert!(describe(*response).unwrap().contains(protocol), "{protocol}");
        }
        assert_eq!(describe(*b"\0\0\x18\x04\0\0\0\0"), None, "the settings of HTTP/2");
    }
}
