//! Connects the core's balancing with the settings, and with the requests of administrators.

mod report;

pub use report::{Balance, BrokerUsage, PartitionMove, UnmetGoal};

use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use weir_core::balance::status::{BalanceSettings, ManualMove, MoveRefusal};
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::node::Node;

/// A move that an administrator asks for. Brokers exchange it as JSON, so keep its names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MoveRequest {
    /// Full name of the topic.
    pub topic: String,
    /// Partition of the topic.
    pub partition: u32,
    /// Id of the broker that gives up its replica; `None` if only the leadership moves.
    pub from: Option<u64>,
    /// Id of the broker that gets the replica or the leadership.
    pub to: u64,
}

/// The partition whose move an administrator cancels. Brokers exchange it as JSON, too.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CancelRequest {
    /// Full name of the topic.
    pub topic: String,
    /// Partition of the topic.
    pub partition: u32,
}

impl From<MoveRefusal> for Error {
    fn from(refusal: MoveRefusal) -> Self {
        let kind = match refusal {
            MoveRefusal::NotController => ErrorKind::NoController,
            MoveRefusal::AwaitingReports => ErrorKind::NotReady,
            MoveRefusal::NotEnabled => ErrorKind::FeatureNotEnabled,
            _ => ErrorKind::MoveRefused,
        };
        Self::new(kind, refusal.to_string())
    }
}

impl Engine {
    /// Applies the settings of balancing, and each change of them.
    pub(crate) async fn follow_balancing_settings(mut self) {
        loop {
            let balancing = self.settings.borrow_and_update().balancing.clone();
            let settings = BalanceSettings {
                paused: balancing.paused,
                bytes_per_second: balancing.bytes_per_second,
                // Settings are checked when they are loaded.
                replace_after_ms: balancing.replace_after_ms().unwrap_or_default(),
            };

            let applied = self.driver.update_shards(move |node| node.set_balancing(settings));
            if applied.await.is_err() || self.settings.changed().await.is_err() {
                return;
            }
        }
    }

    /// Reports the balance of the cluster. Fails unless this broker is the controller.
    pub(crate) async fn balance_here(&self) -> Result<Balance, Error> {
        let read = |node: &Node| Some((node.balance_status()?, node.metadata().clone()));
        let (status, meta) = self.driver.inspect(read).await?.ok_or(MoveRefusal::NotController)?;
        Ok(Balance::new(status, &meta))
    }

    /// Checks a move and begins it. Returns the version of the metadata that contains it. Fails
    /// unless this broker is the controller.
    pub(crate) async fn move_here(&self, request: MoveRequest) -> Result<u64, Error> {
        let group = self.find_partition(&request.topic, request.partition)?.group;
        let meta = self.view.metadata();
        let broker = |id: u64| {
            let text = format!("broker {id} does not exist; `weir cluster status` lists the ids");
            let found = meta.brokers.contains_key(&id).then_some(BrokerId(id));
            found.ok_or_else(|| Error::new(ErrorKind::UnknownBroker, text))
        };
        let to = broker(request.to)?;
        let wanted = match request.from {
            Some(from) => ManualMove::Replica { from: broker(from)?, to },
            None => ManualMove::Leader { to },
        };

        self.propose_move(group, wanted).await
    }

    /// As [`Self::move_here`], for the cancellation of a move.
    pub(crate) async fn cancel_here(&self, request: CancelRequest) -> Result<u64, Error> {
        let group = self.find_partition(&request.topic, request.partition)?.group;
        self.propose_move(group, ManualMove::Cancel).await
    }

    async fn propose_move(&self, group: RaftGroupId, wanted: ManualMove) -> Result<u64, Error> {
        let command = self.driver.inspect(move |node| node.check_move(group, wanted)).await??;
        Ok(self.driver.propose(command).await?.version)
    }
}
