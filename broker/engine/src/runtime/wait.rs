//! Waits for leaders and for metadata. The core's changes wake the waiting tasks, so none polls.

use super::view::BrokerView;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::index::Metadata;

/// Time within which the leadership of the metadata group passes to another broker.
pub(crate) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Calls `find` at once, after each change and at the deadline, until it returns a value. Unlike
/// [`watch::Receiver::wait_for`], it holds no lock meanwhile, so `find` may read the view.
async fn wait_until<S, T>(
    source: &watch::Sender<S>,
    deadline: Instant,
    mut find: impl FnMut() -> Option<T>,
) -> Option<T> {
    let mut changes = source.subscribe();
    loop {
        match find() {
            None if Instant::now() < deadline => {}
            found => return found,
        }
        let _ = timeout_at(deadline, changes.changed()).await;
    }
}

impl BrokerView {
    /// Waits until the metadata meets a condition. Returns false if it does not by the deadline.
    pub(crate) async fn wait_for_metadata(
        &self,
        deadline: Instant,
        mut condition: impl FnMut(&Metadata) -> bool,
    ) -> bool {
        let find = || condition(&self.metadata()).then_some(());
        wait_until(&self.metadata, deadline, find).await.is_some()
    }

    /// Returns the leader of a Raft group, or `None` if none is known by the deadline.
    pub(crate) async fn wait_for_leader(
        &self,
        group: RaftGroupId,
        deadline: Instant,
    ) -> Option<BrokerId> {
        wait_until(&self.leader_changes, deadline, || self.leader(group)).await
    }

    /// Waits until all partitions of a topic have leaders, or until the deadline.
    pub(crate) async fn wait_for_leaders(&self, topic: &str, deadline: Instant) {
        let meta = self.metadata();
        let Some(topic) = meta.topics.get(topic) else { return };
        for group in &topic.groups {
            self.wait_for_leader(RaftGroupId(*group), deadline).await;
        }
    }

    /// Returns the metadata leader, and waits for one if the last was lost a moment ago. The time
    /// counts from that loss, so that requests do not queue up in a cluster without a majority.
    pub(crate) async fn wait_for_handover(&self) -> Option<BrokerId> {
        if let Some(controller) = self.controller() {
            return Some(controller);
        }

        let lost_at = *self.controller_lost_at.lock();
        self.wait_for_leader(METADATA_GROUP, lost_at? + HANDOVER_TIMEOUT).await
    }

    /// Waits until a broker no longer leads a Raft group, in order to abandon a call that a failed
    /// machine would never end. It waits at least for `grace_period`, because a leader that hands
    /// over its group still answers.
    pub(crate) async fn wait_for_leader_change(
        &self,
        group: RaftGroupId,
        leader: BrokerId,
        grace_period: Duration,
    ) {
        sleep(grace_period).await;

        let mut changes = self.leader_changes.subscribe();
        while self.leader(group) == Some(leader) {
            changes.changed().await.expect("the view holds the sender");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use futures::FutureExt as _;
    use std::pin::pin;
    use tokio::time::timeout;

    /// A group that the core does not know, so that only the test sets its leader.
    const GROUP: RaftGroupId = RaftGroupId(1_000);
    const LEADER: BrokerId = BrokerId(9);
    const BOUND: Duration = Duration::from_secs(60);

    #[tokio::test(flavor = "multi_thread")]
    async fn an_election_and_a_replacement_end_their_waits() {
        let engine = testing::start().await;
        let view = &engine.view;
        let moment = Duration::from_millis(10);
        assert_eq!(view.wait_for_leader(GROUP, Instant::now() + moment).await, None);

        let mut elected = pin!(view.wait_for_leader(GROUP, Instant::now() + 10 * BOUND));
        assert_eq!(elected.as_mut().now_or_never(), None);
        view.set_leader(GROUP, Some((1, LEADER)), None);
        assert_eq!(timeout(BOUND, elected).await, Ok(Some(LEADER)));

        let mut replaced = pin!(view.wait_for_leader_change(GROUP, LEADER, Duration::ZERO));
        view.set_leader(GROUP, Some((2, LEADER)), None);
        assert!(timeout(moment, &mut replaced).await.is_err(), "the same broker still leads");
        view.set_leader(GROUP, None, None);
        timeout(BOUND, replaced).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_wait_for_metadata_ends_with_the_change_or_the_deadline() {
        let engine = testing::start().await;
        let has_topic = |meta: &Metadata| meta.topics.contains_key("default/t");
        assert!(!engine.view.wait_for_metadata(Instant::now(), has_topic).await);

        let mut created =
            pin!(engine.view.wait_for_metadata(Instant::now() + 10 * BOUND, has_topic));
        assert_eq!(created.as_mut().now_or_never(), None);
        engine.create_topic(1).await;
        assert_eq!(timeout(BOUND, created).await, Ok(true));
    }
}
