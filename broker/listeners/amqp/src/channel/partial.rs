//! A message from the client: its method, its content header and the frames of its body.

use crate::client::{Client, text};
use crate::codec::methods::BasicPublish;
use crate::codec::{ContentHeader, Payload};
use crate::errors::{Code, Result, refuse};
use crate::message::Incoming;
use std::sync::Arc;
use std::time::Instant;
use weir_engine::memory::{CallerKey, Reservation};
use weir_engine::queues::MESSAGE_BYTES_MAX;
use weir_queues::grown_for_message;

/// The only incomplete message of a connection may have this size outside of the budget, in bytes.
const UNRESERVED_BYTES_MAX: usize = 16 << 10;
/// Bytes of memory for each byte of a table, at most: an entry of two bytes becomes a header.
const TABLE_GROWTH: usize = 32;
/// Bytes of memory for the other properties, at most.
const PROPERTIES_BYTES_MAX: usize = 4 << 10;

/// A message that is incomplete.
pub(super) struct Publish {
    pub(super) message: Incoming,
    pub(super) is_mandatory: bool,
    /// known from the content header on
    body_bytes: Option<usize>,
    pub(super) body: Vec<u8>,
    memory: Option<(Reservation, Instant)>,
    _counted: Arc<()>,
}

impl Publish {
    pub(super) fn new(client: &Client, method: BasicPublish<'_>) -> Result<Self> {
        Ok(Self {
            message: Incoming::new(text(method.exchange)?, text(method.routing_key)?),
            is_mandatory: method.mandatory,
            body_bytes: None,
            body: Vec::new(),
            memory: None,
            _counted: client.incomplete.clone(),
        })
    }

    pub(super) fn holds_memory_since(&self) -> Option<Instant> {
        self.memory.as_ref().map(|(_, since)| *since)
    }

    async fn take_header(
        &mut self,
        client: &Client,
        header: &ContentHeader<'_>,
        inbox: Option<&str>,
    ) -> Result {
        let claimed = header.body_bytes;
        let Some(body_bytes) = usize::try_from(claimed).ok().filter(|n| *n <= MESSAGE_BYTES_MAX)
        else {
            return refuse(format!(
                "message size {claimed} is larger than configured max size {MESSAGE_BYTES_MAX}"
            ));
        };
        let table = header.properties.headers.unwrap_or_default();
        let table_bytes = (table.bytes().len() * TABLE_GROWTH)
            .min(2 * table.bytes().len() + 128 * table.entries().count());
        let bytes = body_bytes + table_bytes + PROPERTIES_BYTES_MAX;
        if bytes > UNRESERVED_BYTES_MAX || Arc::strong_count(&client.incomplete) > 2 {
            let empty =
                client.broker().budget().client_streams.empty(Some(CallerKey::of(&client.session)));
            let memory = Box::pin(grown_for_message(empty, bytes)).await;
            let memory = memory.map_err(|why| Code::ResourceError.because(why.message))?;
            self.memory = Some((memory, Instant::now()));
        }
        self.body_bytes = Some(body_bytes);
        self.message.describe(&header.properties, &client.user, inbox)
    }

    /// Takes a frame. Returns true if that completes the message.
    pub(super) async fn take(
        &mut self,
        client: &Client,
        frame: &Payload<'_>,
        inbox: Option<&str>,
    ) -> Result<bool> {
        let unexpected = |text| Err(Code::UnexpectedFrame.because(text));
        match (self.body_bytes, frame) {
            (None, Payload::Header(header)) => self.take_header(client, header, inbox).await?,
            (None, _) => {
                return unexpected(
                    "expected content header for class 60, got non content header frame instead",
                );
            }
            (Some(bytes), Payload::Body(part)) if self.body.len() + part.len() <= bytes => {
                // it grows with what is received, and never beyond its reservation
                let wanted = (2 * self.body.len()).max(self.body.len() + part.len()).min(bytes);
                if self.body.capacity() < self.body.len() + part.len() {
                    self.body.reserve_exact(wanted - self.body.len());
                }
                self.body.extend_from_slice(part);
            }
            _ => return unexpected("expected content body, got non content body frame instead"),
        }
        Ok(self.body_bytes == Some(self.body.len()))
    }
}
