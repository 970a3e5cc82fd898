//! The way from an address to a broker.

use crate::embedded::Embedded;
use std::sync::Arc;
use std::time::Duration;
use weir_client::{Client, Error};

/// Time to wait for a broker in another process.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);

/// A client, with the broker that runs for as long as it is used.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) embedded: Option<Arc<Embedded>>,
}

impl Connection {
    pub(crate) async fn open(address: &str) -> Result<Self, Error> {
        let embedded = match address.strip_prefix("inproc:") {
            Some(name) if name.is_empty() || name.contains(',') || name.trim() != name => {
                return Err(Error::Address(address.to_owned()));
            }
            Some(name) => Embedded::find_or_start(name)?,
            None => None,
        };
        let client = if let Some(embedded) = &embedded {
            embedded.ready().await;
            Client::builder().build(embedded.address())?
        } else {
            let client = Client::new(address)?;
            client.connect(CONNECT_WITHIN).await?;
            client
        };
        Ok(Self { client, embedded })
    }
}
