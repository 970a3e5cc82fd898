//! What a channel remembers, and its end.

use super::confirms::Confirms;
use super::consumers::Consumers;
use super::deliveries::Deliveries;
use super::partial::Publish;
use super::replies::Replies;
use super::transaction::Open;
use crate::codec::Method;
use crate::errors::Result;
use crate::output::Output;
use std::sync::Arc;
use std::time::Instant;
use weir_queues::Leaving;

/// An open channel.
pub(crate) struct Channel {
    pub(super) number: u16,
    pub(super) output: Arc<Output>,
    /// The queue that an empty name stands for.
    pub(super) last_queue: Option<String>,
    pub(super) publish: Option<Publish>,
    pub(super) confirms: Confirms,
    pub(super) deliveries: Arc<Deliveries>,
    pub(super) consumers: Consumers,
    pub(super) replies: Option<Replies>,
    pub(super) transaction: Option<Open>,
}

impl Channel {
    pub(crate) fn new(number: u16, output: &Arc<Output>) -> Self {
        Self {
            number,
            output: output.clone(),
            last_queue: None,
            publish: None,
            confirms: Confirms::new(number),
            deliveries: Arc::new(Deliveries::new(number, output)),
            consumers: Consumers::default(),
            replies: None,
            transaction: None,
        }
    }

    /// The time since which it has memory for a message that is incomplete.
    pub(crate) fn holds_memory_since(&self) -> Option<Instant> {
        self.publish.as_ref()?.holds_memory_since()
    }

    #[expect(clippy::unnecessary_wraps, reason = "it ends a handler")]
    pub(super) fn answer<'a>(&self, is_declined: bool, method: impl Into<Method<'a>>) -> Result {
        if !is_declined {
            self.output.send(self.number, method);
        }
        Ok(())
    }

    /// Waits until its publishes and settlements have their effect, or have failed.
    pub(super) async fn sync(&mut self) {
        tokio::join!(self.confirms.sync(), self.consumers.sync());
    }

    /// Completes what it has begun, and returns its unsettled messages to their queues.
    pub(crate) async fn close(mut self: Box<Self>, how: Leaving) {
        self.deliveries.close();
        if let Some(replies) = self.replies.take() {
            replies.close().await;
        }
        tokio::join!(self.confirms.sync(), self.consumers.close(&self.deliveries, how));
    }
}
