//! Lets listeners wait for metadata and leaders. The waits are not authorized.

use super::broker::Broker;
use crate::error::{Error, ErrorKind};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Time within which a broker usually learns of an object that was created at another broker.
const KNOWN_WITHIN: Duration = Duration::from_millis(100);
/// Further time for a broker whose metadata is behind that of the metadata leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

fn is_unknown(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::UnknownTopic | ErrorKind::UnknownSubscription)
}

impl Broker {
    /// Waits for a condition that depends on the metadata. Returns false if it does not hold by
    /// the deadline.
    pub async fn wait_for_metadata(
        &self,
        deadline: Instant,
        mut condition: impl FnMut() -> bool,
    ) -> bool {
        self.engine.view.wait_for_metadata(deadline, |_| condition()).await
    }

    /// Waits until a topic exists and all its partitions have leaders, or until the deadline.
    pub async fn wait_for_leaders(&self, topic: &str, deadline: Instant) {
        let view = &self.engine.view;
        view.wait_for_metadata(deadline, |meta| meta.topics.contains_key(topic)).await;
        view.wait_for_leaders(topic, deadline).await;
    }

    /// Waits while the leadership of the metadata group passes to another broker. In that time, the
    /// lookup of a missing object fails with [`ErrorKind::NotReady`].
    pub async fn wait_for_handover(&self) {
        self.engine.view.wait_for_handover().await;
    }

    /// Looks up a topic or a subscription that another broker may have created a moment ago.
    pub async fn once_known<T>(&self, find: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
        match find() {
            Err(error) if is_unknown(&error) => {}
            found => return found,
        }

        // boxed, so that the usual path stays small
        Box::pin(self.wait_until_known(|| !find().is_err_and(|error| is_unknown(&error)))).await;
        find()
    }

    async fn wait_until_known(&self, is_known: impl FnMut() -> bool) {
        if !self.wait_for_metadata(Instant::now() + KNOWN_WITHIN, is_known).await {
            // Only the metadata leader can tell a missing object from a slow broker.
            let _ = timeout(CATCH_UP_TIMEOUT, self.engine.catch_up_with_controller()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use crate::testing::follower::{Follower, LEADER};
    use futures::FutureExt as _;
    use weir_core::ids::RaftGroupId;
    use weir_security::{Action, Session};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_lookup_finds_a_topic_that_is_created_while_it_waits() {
        let broker = Broker::new(testing::start().await);
        let find = || broker.topic_route(&Session::default(), Action::Read, "default/t");
        assert!(broker.once_known(find).await.is_err());

        let mut lookup = std::pin::pin!(broker.once_known(find));
        assert!(lookup.as_mut().now_or_never().is_none());

        broker.engine.create_topic(2).await;
        assert_eq!(lookup.await.unwrap().partitions, 2);
    }

    /// Much longer than [`KNOWN_WITHIN`].
    const LAG: Duration = Duration::from_millis(800);

    /// Returns a broker that does not know the new topic `default/t` yet, and the topic's group.
    async fn lagging(lag: Duration) -> (Broker, RaftGroupId) {
        let follower = Follower::start(lag).await;
        let groups = follower.leader.create_topic(1).await;

        let broker = Broker::new(follower.engine);
        assert!(find_topic(&broker, "default/t").is_err());
        (broker, groups[0])
    }

    fn find_topic(broker: &Broker, name: &str) -> Result<(), Error> {
        broker.topic_route(&Session::default(), Action::Read, name).map(drop)
    }

    #[tokio::test(start_paused = true)]
    async fn a_lagging_broker_tells_a_new_topic_from_a_missing_one() {
        let (broker, _) = lagging(LAG).await;
        broker.once_known(|| find_topic(&broker, "default/t")).await.unwrap();

        let missing = broker.once_known(|| find_topic(&broker, "default/missing")).await;
        assert_eq!(missing.unwrap_err().kind, ErrorKind::UnknownTopic);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_ends_at_a_broker_that_does_not_catch_up() {
        let (broker, _) = lagging(100 * LAG).await;
        assert!(broker.once_known(|| find_topic(&broker, "default/t")).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lagging_broker_catches_up_before_it_looks_for_a_queue() {
        let (broker, _) = lagging(LAG).await;
        broker.queues.catch_up().await.unwrap();
        find_topic(&broker, "default/t").unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_lagging_broker_waits_for_a_new_topic_and_then_for_its_leader() {
        let (broker, group) = lagging(LAG).await;
        let deadline = Instant::now() + 100 * LAG;
        let mut elected = std::pin::pin!(broker.wait_for_leaders("default/t", deadline));
        assert!(timeout(2 * LAG, &mut elected).await.is_err());

        broker.engine.view.set_leader(group, Some((1, LEADER)), None);
        timeout(LAG, elected).await.unwrap();
    }
}
