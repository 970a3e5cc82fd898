//! Connections to the admin ports of one cluster, with the operator's certificate for it.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};
use weir_tls::dial::Dialer;
use weir_tls::internal::MemberIdentity;

/// Timeout of a call, and of the wait for the certificate.
const CALL_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Channels {
    dialer: Dialer,
    /// False until it is known whether the cluster uses TLS, and with which certificates.
    is_known: watch::Sender<bool>,
    by_address: Mutex<HashMap<String, Channel>>,
    /// Address of the broker that gets the calls for the Admin service while no pod is ready.
    pub(crate) substitute: Mutex<Option<String>>,
}

impl Channels {
    pub(crate) fn member(&self) -> Option<MemberIdentity> {
        self.dialer.changes().borrow().clone()
    }

    /// Sets the certificate. If it has changed, the connections end after their running calls.
    pub(crate) fn set_member(&self, member: Option<MemberIdentity>) {
        if self.dialer.set(member) {
            self.by_address.lock().clear();
        }
        self.is_known.send_replace(true);
    }

    /// Returns the channel for `address`, which connects to `to`. After a start of the operator it
    /// waits for the certificate, so that no call is made without TLS by accident.
    pub(crate) async fn get(&self, address: &str, to: &str) -> Result<Channel, String> {
        let mut is_known = self.is_known.subscribe();
        if tokio::time::timeout(CALL_MAX, is_known.wait_for(|known| *known)).await.is_err() {
            return Err("the operator has not loaded the cluster's CA yet".to_owned());
        }
        let mut channels = self.by_address.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let endpoint =
            |at| Endpoint::from_shared(format!("http://{at}")).map_err(|e| e.to_string());
        let channel = endpoint(to)?
            .origin(endpoint(address)?.uri().clone())
            .connect_timeout(Duration::from_secs(2))
            .timeout(CALL_MAX)
            .http2_keep_alive_interval(Duration::from_secs(5))
            .keep_alive_timeout(Duration::from_secs(5))
            .connect_with_connector_lazy(self.dialer.connector(None));
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}
