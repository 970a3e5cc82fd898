//! What a protocol provides so that publishers and workers can use it.

use super::scene::Scene;
use crate::history::{ConsumerId, Content, MessageId};
use crate::scenario::steps::{Burst, Settlement, Worker};
use anyhow::Result;
use std::ops::Range;

pub(super) trait PublisherLink: Sized {
    async fn connect(scene: &Scene, burst: &Burst) -> Result<Self>;

    /// Sends recorded messages in the manner of the burst, and records their receipts.
    async fn publish(
        &mut self,
        scene: &Scene,
        burst: &Burst,
        batch: Range<MessageId>,
    ) -> Result<()>;
}

/// The connection of a consumer. It is dropped after any error.
pub(super) trait ConsumerLink: Sized {
    /// An unsettled delivery.
    type Input;

    async fn attach(scene: &Scene, worker: &Worker, id: ConsumerId) -> Result<Self>;

    /// Waits for a delivery. Cancelling this call loses none.
    async fn receive(&mut self) -> Result<(Content, Self::Input)>;

    async fn settle(&mut self, input: Self::Input, settlement: Settlement) -> Result<()>;

    /// Publishes a recorded message with the input's headers, records its receipt, and acknowledges
    /// the input. A transactional worker commits both together.
    async fn forward(&mut self, scene: &Scene, input: Self::Input, output: MessageId)
    -> Result<()>;

    async fn close(self) -> Result<()>;
}
