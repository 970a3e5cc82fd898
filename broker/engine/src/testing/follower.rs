//! A broker without a core, which follows the metadata of a simulated leader with a delay. The
//! clock of the runtime must be paused.

use super::simulated::{Dice, simulate};
use crate::Engine;
use crate::alone::unreachable;
use crate::error::{Error, ErrorKind};
use crate::quota::Demand;
use crate::runtime::clock::Clock;
use crate::runtime::driver::{Applied, Driver};
use crate::runtime::remote::{Forwarded, GroupPositions, Remote};
use crate::runtime::view::BrokerView;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{HashSet, VecDeque};
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::command::Command;
use weir_core::machine::metadata::state::{Broker, MetadataState};
use weir_core::node::incarnation::Startup;
use weir_records::Record;
use weir_store::mem::MemStore;

pub(crate) const LEADER: BrokerId = BrokerId(1);
const FOLLOWER: BrokerId = BrokerId(1_000);

/// What the leader does with a forwarded proposal instead of appending it.
#[derive(Clone, Copy)]
pub(crate) enum Reaction {
    Fail(ErrorKind),
    Hang,
}

pub(crate) struct Follower {
    pub(crate) engine: Engine,
    pub(crate) leader: Engine,
    link: Arc<Link>,
}

impl Follower {
    /// Starts both brokers. The follower learns of a change up to `lag` after the leader.
    pub(crate) async fn start(lag: Duration) -> Self {
        let leader = simulate(Arc::new(MemStore::default()), false, 1, Dice(0)).await;
        let store = Arc::new(MemStore::default());
        let clock = Clock::simulated(1);
        let view = BrokerView::new(FOLLOWER, store, Arc::new(|_, _| {}), clock, HashSet::new());
        let view = Arc::new(view);
        view.set_startup(Some(Startup::TakingPart), None);
        copy_metadata(&leader.view, &view);
        tokio::spawn(follow(leader.view.clone(), view.clone(), lag));

        let link = Arc::new(Link { leader: leader.clone(), reactions: Mutex::default() });
        let settings = leader.settings.clone();
        let engine = Engine::new(
            view,
            Driver::new(Default::default()),
            Arc::default(),
            link.clone(),
            settings,
            Default::default(),
        );
        let follower = Self { engine, leader, link };
        follower.set_controller(Some(LEADER));
        follower
    }

    /// Sets the metadata leader that the follower knows.
    pub(crate) fn set_controller(&self, controller: Option<BrokerId>) {
        self.engine.view.set_leader(METADATA_GROUP, controller.map(|id| (1, id)), None);
    }

    /// Sets the reactions to the next proposals. The leader accepts all later ones.
    pub(crate) fn script(&self, reactions: impl IntoIterator<Item = Reaction>) {
        *self.link.reactions.lock() = reactions.into_iter().collect();
    }
}

async fn follow(leader: Arc<BrokerView>, follower: Arc<BrokerView>, lag: Duration) {
    let mut changes = leader.metadata.subscribe();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        tokio::time::sleep(lag).await;
        copy_metadata(&leader, &follower);
    }
}

/// Adds the follower to the copy, because only a member is ready.
fn copy_metadata(leader: &BrokerView, follower: &BrokerView) {
    let mut state = MetadataState::clone(&leader.metadata());
    state.brokers.insert(FOLLOWER.0, Broker { id: FOLLOWER.0, ..Default::default() });
    follower.set_metadata(Arc::new(state.into()), false, true);
}

/// The follower's connection to the leader.
struct Link {
    leader: Engine,
    reactions: Mutex<VecDeque<Reaction>>,
}

impl Remote for Link {
    fn propose(&self, _: &Broker, command: Command) -> BoxFuture<'_, Result<Applied, Error>> {
        let reaction = self.reactions.lock().pop_front();
        Box::pin(async move {
            match reaction {
                Some(Reaction::Fail(kind)) => Err(Error::new(kind, "injected fault")),
                Some(Reaction::Hang) => pending().await,
                None => self.leader.driver.propose(command).await,
            }
        })
    }

    fn await_version(&self, _: &Broker, version: u64) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move { Ok(self.leader.await_version(version).await) })
    }

    fn forward(&self, _: &Broker, _: Forwarded) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn pass_reply(&self, _: &Broker, _: String, _: Record) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(ready(unreachable()))
    }

    fn committed(&self, _: &Broker) -> BoxFuture<'_, Result<Vec<(RaftGroupId, u64)>, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn positioned(
        &self,
        _: &Broker,
        _: SubscriptionId,
    ) -> BoxFuture<'_, Result<Vec<RaftGroupId>, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn group_positions(
        &self,
        _: &Broker,
        _: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<GroupPositions>, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn transact(&self, _: &Broker, _: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn archive(&self, _: &Broker, _: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn survey(&self, _: &Broker, _: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn report_demand(&self, _: &Broker, _: &[Demand]) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(ready(unreachable()))
    }
}
