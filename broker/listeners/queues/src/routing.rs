//! Finds the topics that receive a message which is sent to an address.

use crate::address::{Address, TOPICS};
use crate::client::QueueClient;
use crate::publisher::Destination;
use std::sync::Arc;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::Routed;
use weir_gateway::message::routed_headers;
use weir_records::Record;

/// Longest routing key, in bytes.
const KEY_BYTES_MAX: usize = 255;

impl QueueClient {
    /// Authorizes publishing to an address. Returns the name of a queue that is to be created first.
    pub async fn missing_queue<'a>(&mut self, to: &'a Address) -> Result<Option<&'a str>, Error> {
        let Address::Queue { name, creates: true } = to else { return Ok(None) };
        let found = self.destination(to, &Record::default()).await?;
        Ok(found.route().targets.is_empty().then_some(name))
    }

    /// Authorizes a message, and finds its topics.
    pub async fn destination(
        &mut self,
        to: &Address,
        record: &Record,
    ) -> Result<Arc<Destination>, Error> {
        self.catch_up().await?;
        let (exchange, key) = match to {
            Address::Queue { name, .. } => ("", name),
            Address::Exchange { name, key } => (name.as_str(), key),
        };
        if key.len() > KEY_BYTES_MAX {
            let text = format!("a name or a routing key may have {KEY_BYTES_MAX} bytes");
            return Err(Error::new(ErrorKind::InvalidName, text));
        }

        // without headers, the publisher can reuse its last route
        let needs_headers = match exchange {
            "" => false,
            TOPICS => self.publisher.forwards_topics(),
            _ => true,
        };
        let headers = if needs_headers { routed_headers(record) } else { Vec::new() };
        let exchange = self.full_name(exchange)?;
        self.publisher.route(&exchange, Routed { keys: &[key], headers: &headers })
    }
}
