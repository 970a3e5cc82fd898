//! The connection under the clients that use a listener's own codec.

use crate::web::soon;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weir_broker::Running;

pub(super) struct Socket {
    stream: TcpStream,
    /// received, and not yet taken
    pub(super) unread: Vec<u8>,
}

impl Socket {
    /// Connects to the listener with a name.
    pub(super) async fn connect(broker: &Running, listener: &str) -> Self {
        let found = broker.report().listeners.into_iter().find(|l| l.name == listener).unwrap();
        let stream = TcpStream::connect((broker.client.ip(), found.port as u16)).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, unread: Vec::new() }
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// Waits for further bytes.
    pub(super) async fn fill(&mut self) {
        let count = soon(self.stream.read_buf(&mut self.unread)).await.unwrap();
        assert!(count > 0, "the broker has closed the connection");
    }

    /// Waits for a number of bytes, and removes them.
    pub(super) async fn take(&mut self, count: usize) -> Vec<u8> {
        while self.unread.len() < count {
            self.fill().await;
        }
        self.unread.drain(..count).collect()
    }

    /// Returns when the broker has handled all that was sent, and has closed its side.
    pub(super) async fn close(mut self) {
        self.stream.shutdown().await.unwrap();
        self.read_to_end().await;
    }

    /// Waits until the broker closes its side, and returns what was not taken.
    pub(super) async fn read_to_end(mut self) -> Vec<u8> {
        soon(self.stream.read_to_end(&mut self.unread)).await.unwrap();
        self.unread
    }
}
