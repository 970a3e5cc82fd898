//! An open connection as its channels know it. Names in methods are translated here.

use crate::codec::Short;
use crate::errors::{Code, Exception, Result, refuse};
use crate::output::Output;
use std::sync::Arc;
use weir_engine::Broker;
use weir_engine::memory::budget::Answers;
use weir_engine::queues::{Ownership, Queues};
use weir_gateway::Gateway;
use weir_gateway::queues::{Publisher, TransactionIds};
use weir_rpc::names::Names;
use weir_security::Session;

/// What all connections share.
pub(crate) struct Shared {
    pub(crate) gateway: Gateway,
    pub(crate) transaction_ids: Arc<TransactionIds>,
}

/// What a client says about itself.
#[derive(Clone, Copy, Default)]
pub(crate) struct Capabilities {
    pub(crate) takes_cancel: bool,
    pub(crate) takes_blocked: bool,
    /// Whether `basic.qos` also changes running consumers. Celery expects that of every broker
    /// but RabbitMQ; its delayed tasks would block a worker otherwise.
    pub(crate) changes_prefetch: bool,
}

/// See the module.
pub(crate) struct Client {
    pub(crate) gateway: Gateway,
    pub(crate) session: Session,
    /// The only value that the property `user-id` may have.
    pub(crate) user: String,
    pub(crate) virtual_host: String,
    pub(crate) namespace: String,
    pub(crate) capabilities: Capabilities,
    pub(crate) output: Arc<Output>,
    pub(crate) answers: Answers,
    pub(crate) ownership: Ownership,
    pub(crate) publisher: Publisher,
    pub(crate) transaction_ids: Arc<TransactionIds>,
    /// Each consumer has a clone, and so has each message that is incomplete.
    pub(crate) consumers: Arc<()>,
    pub(crate) incomplete: Arc<()>,
    /// Whether the broker knows all declarations from before the last read.
    pub(crate) is_caught_up: bool,
}

/// Returns a name or a routing key as text.
pub(crate) fn text(name: Short<'_>) -> Result<&str> {
    str::from_utf8(name.bytes()).or_else(|_| refuse(format!("{name:?} is not UTF-8")))
}

impl Client {
    pub(crate) fn broker(&self) -> &Broker {
        self.gateway.broker()
    }

    pub(crate) fn queues(&self) -> &Queues {
        &self.broker().queues
    }

    /// Must precede the lookup of a name.
    pub(crate) async fn catch_up(&mut self) -> Result {
        if !self.is_caught_up {
            self.queues().catch_up().await?;
            self.is_caught_up = true;
        }
        Ok(())
    }

    /// Returns the full name of a queue or an exchange. That of the default exchange is empty.
    pub(crate) fn full_name(&self, name: &str) -> Result<String> {
        Ok(if name.is_empty() { String::new() } else { Names(&self.namespace).foreign(name)? })
    }

    /// Names a queue or an exchange in an error.
    pub(crate) fn describe(&self, kind: &str, name: &str) -> String {
        format!("{kind} '{name}' in vhost '{}'", self.virtual_host)
    }

    pub(crate) fn not_found(&self, kind: &str, name: &str) -> Exception {
        Code::NotFound.because(format!("no {}", self.describe(kind, name)))
    }
}
