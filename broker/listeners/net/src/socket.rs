//! Listening sockets.

use std::io::{ErrorKind, Result};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use weir_engine::metrics::Metrics;
use weir_tls::listen::{self, BACKLOG};

/// Pause of accepting after an error, such as too many open files.
const PAUSE: Duration = Duration::from_millis(200);

/// A listening socket. It is closed with its last clone.
#[derive(Clone)]
pub struct Socket(Arc<Listening>);

enum Listening {
    Tcp(TcpListener),
    Unix(UnixListener),
}

/// A connection before its handshake.
pub(crate) enum Incoming {
    Tcp(TcpStream),
    /// With the caller's user id if it is not that of this process.
    Unix(UnixStream, Option<u32>),
}

impl Incoming {
    pub(crate) fn source_port(&self) -> Option<u16> {
        let Self::Tcp(stream) = self else { return None };
        stream.peer_addr().ok().map(|address| address.port())
    }
}

impl Socket {
    /// Listens at a TCP address. Also returns the bound address, which never has port 0.
    pub fn tcp(address: SocketAddr) -> Result<(Self, SocketAddr)> {
        let listener = listen::tcp(address)?;
        let bound = listener.local_addr()?;
        Ok((Self(Arc::new(Listening::Tcp(listener))), bound))
    }

    /// Listens at a path that only this user can open. Replaces a socket that a stopped process
    /// left there.
    pub fn unix(path: &Path) -> Result<Self> {
        let is_stale = path.metadata().is_ok_and(|m| m.file_type().is_socket())
            && std::os::unix::net::UnixStream::connect(path)
                .is_err_and(|e| e.kind() == ErrorKind::ConnectionRefused);
        if is_stale {
            let _ = std::fs::remove_file(path);
        }
        let socket = tokio::net::UnixSocket::new_stream()?;
        socket.bind(path)?;
        // before listening, so that nobody connects under the mode of the umask
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
        Ok(Self(Arc::new(Listening::Unix(socket.listen(BACKLOG)?))))
    }

    pub(crate) async fn accept(&self) -> Result<(Incoming, Option<IpAddr>)> {
        match &*self.0 {
            Listening::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                // answers are small and must not wait for more data
                let _ = stream.set_nodelay(true);
                Ok((Incoming::Tcp(stream), Some(address.ip().to_canonical())))
            }
            Listening::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                let user = stream.peer_cred()?.uid();
                let own = rustix::process::geteuid().as_raw();
                Ok((Incoming::Unix(stream, (user != own).then_some(user)), None))
            }
        }
    }
}

/// Returns the next connection. Accepting pauses while the system has no free file descriptor,
/// since it would fail again at once.
pub(crate) async fn next<T, F>(accept: impl Fn() -> F, metrics: &Metrics) -> T
where
    F: Future<Output = Result<T>>,
{
    loop {
        match accept().await {
            Ok(accepted) => return accepted,
            // the client closed the connection before it was accepted
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
            Err(error) => {
                metrics.rejected.with_label_values(&["ACCEPT"]).inc();
                if metrics.log_limiter.admit("accept", "") {
                    let text = "cannot accept connections; pausing";
                    tracing::warn!(%error, pause = ?PAUSE, "{text}");
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn accepting_pauses_while_there_is_no_free_file_descriptor() {
        let (tries, metrics) = (std::cell::Cell::new(0), Metrics::default());
        let accept = || async {
            tries.update(|count| count + 1);
            if tries.get() < 3 { Err(rustix::io::Errno::MFILE.into()) } else { Ok(()) }
        };
        let mut connection = Box::pin(next(accept, &metrics));
        assert!(connection.as_mut().now_or_never().is_none());
        assert_eq!(tries.get(), 1, "it must not try again at once");
        connection.await;
        assert_eq!(metrics.rejected.with_label_values(&["ACCEPT"]).get(), 2);
    }
}
