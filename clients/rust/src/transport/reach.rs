//! Whether connections to an address succeed.

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::codegen::{Service as _, StdError};
use tonic::transport::Uri;
use weir_tls::dial::Connector;

/// Time within which a name must be resolved and a connection made, with its TLS handshake.
pub(super) const CONNECT_WITHIN: Duration = Duration::from_secs(2);
/// Shortest interval between two probes of an address.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which calls wait for a probe. One that takes longer still counts for later calls.
const PROBE_WAIT: Duration = Duration::from_millis(100);

/// A connection that is made only to learn whether that succeeds.
#[derive(Clone)]
struct Probe {
    begun: Instant,
    ended: Shared<BoxFuture<'static, ()>>,
}

/// Connects to one address, and records the outcome of the last attempt.
pub(super) struct Reach {
    uri: Uri,
    connector: Connector,
    has_failed: Arc<AtomicBool>,
    probe: Mutex<Option<Probe>>,
}

impl Reach {
    pub(super) fn new(uri: Uri, inner: Connector) -> Self {
        let has_failed = Arc::<AtomicBool>::default();
        let outcome = has_failed.clone();
        let connector = Connector::new(tower::service_fn(move |uri: Uri| {
            // the connectors of `weir_tls` are always ready
            let attempt = timeout(CONNECT_WITHIN, inner.clone().call(uri));
            let outcome = outcome.clone();
            // A task completes the attempt even if the call that began it is cancelled.
            let task = tokio::spawn(async move {
                let connected = attempt.await.unwrap_or_else(|_| Err(timed_out()));
                outcome.store(connected.is_err(), Ordering::Relaxed);
                connected
            });
            async move { task.await? }
        }));
        Self { uri, connector, has_failed, probe: Mutex::default() }
    }

    pub(super) fn connector(&self) -> Connector {
        self.connector.clone()
    }

    /// Returns true if the last attempt to connect has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Returns true if the address is reachable. After a failure, it is probed first.
    pub(super) async fn check(&self) -> bool {
        if self.has_failed() {
            let Probe { begun, ended } = self.probe();
            let _ = timeout_at(begun + PROBE_WAIT, ended).await;
        }
        !self.has_failed()
    }

    /// Returns a recent probe, or begins one.
    fn probe(&self) -> Probe {
        let mut last = self.probe.lock();
        last.take_if(|probe| probe.begun.elapsed() >= PROBE_INTERVAL);
        let begin = || {
            let task = tokio::spawn(self.connector().call(self.uri.clone()).map(drop));
            Probe { begun: Instant::now(), ended: task.map(drop).boxed().shared() }
        };
        last.get_or_insert_with(begin).clone()
    }
}

fn timed_out() -> StdError {
    std::io::Error::new(ErrorKind::TimedOut, "the connection was not established in time").into()
}
