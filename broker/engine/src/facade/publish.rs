//! Publishing of batches that clients have encoded, and the ids of their producers.

use crate::engine::Appended;
use crate::error::Error;
use crate::facade::broker::Broker;
use crate::memory::budget::Connection;
use crate::publish::{Appender, Batch, Encoding, Outcomes, RequestAppender, StreamAppender};
use std::sync::Arc;
use weir_security::Session;

impl Broker {
    /// Publishes a batch. Returns once it is committed.
    pub async fn publish(&self, session: &Session, batch: Batch) -> Result<Appended, Error> {
        Appender::of_call(&self.engine, Encoding::Any).publish(session, batch).await
    }

    /// Opens a stream of batches of a connection. Each batch is authorized for its session.
    pub fn produce(&self, session: &Session, on: Arc<Connection>) -> (StreamAppender, Outcomes) {
        StreamAppender::open(&self.engine, session, on)
    }

    /// Creates the appender of a connection. All its requests must have the same principal.
    pub fn appender(&self, session: &Session) -> RequestAppender {
        RequestAppender::new(self.engine.clone(), session)
    }

    /// Allocates `count` consecutive ids for idempotent producers. Returns the first one.
    pub async fn allocate_producer_ids(&self, session: &Session, count: u32) -> Result<u64, Error> {
        self.engine.allocate_producer_ids(session, count).await
    }

    /// Returns a new id for one idempotent producer. Most calls need no replication.
    pub async fn next_producer_id(&self, session: &Session) -> Result<u64, Error> {
        self.engine.next_producer_id(session).await
    }
}
