//! The state of the gateway, and the requests that are one call to each leader.

use crate::allowance::Allowance;
use crate::combine::Combiner;
use crate::links::{Caller, Node, from_peer, once_known};
use crate::producers::Producers;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use std::sync::Arc;
use std::time::Duration;
use weir_engine::Broker;
use weir_engine::error::Error;
use weir_engine::facade::fetch::Position;
use weir_engine::subscribe::SubscriptionPartition;
use weir_engine::subscribe::seek::Target;
use weir_proto::v1::publisher_client::PublisherClient;
use weir_proto::v1::subscriber_client::SubscriberClient;
use weir_proto::v1::{self, seek_request::To};
use weir_rpc::forwarded::{Connector, ForwardChannel};
use weir_security::{Action, Session};

/// Number of partitions that one request calls at a time.
pub(crate) const CALLS_MAX: usize = 256;

/// Serves all partitions at one broker. It authorizes requests and charges their quotas. A request
/// whose leader cannot be reached for 10 s fails with `LeaderUnreachable`; only forwarded sessions
/// see `NotLeader`. Clones share all state.
#[derive(Clone)]
pub struct Gateway {
    node: Arc<Node>,
    pub(crate) producers: Arc<Producers>,
    pub(crate) combiner: Combiner,
}

impl Gateway {
    /// Creates the gateway of a broker, which reaches the others through `connector`.
    pub fn new(broker: Broker, connector: Connector) -> Self {
        let (partitions, undecoded) = (Allowance::of_partitions(), Allowance::of_undecoded_bytes());
        let node = Arc::new(Node { broker, connector, partitions, undecoded });
        Self { node, producers: Producers::start(), combiner: Combiner::default() }
    }

    /// The facade, for administration and metadata.
    pub fn broker(&self) -> &Broker {
        &self.node.broker
    }

    pub(crate) fn caller(&self, session: Session) -> Caller {
        Caller { node: self.node.clone(), session }
    }

    /// Charges one request, however many partitions it calls.
    pub(crate) async fn admit(&self, session: &Session) -> Result<Caller, Error> {
        Ok(self.caller(self.broker().quotas().admit_request(session).await?))
    }

    /// Calls the leader of a partition, and repeats the call after a failover. `call` receives the
    /// channel to the leader, or `None` for this broker. It must authorize the request; this broker
    /// is called if the partition does not exist.
    pub async fn at_leader<T, R: Future<Output = Result<T, Error>>>(
        &self,
        session: &Session,
        topic: &str,
        partition: u32,
        call: impl Fn(Option<ForwardChannel>) -> R,
    ) -> Result<T, Error> {
        self.caller(session.clone()).at_leader((topic, partition), Duration::ZERO, call).await
    }

    /// Cancels the scheduled message at a position that [`Self::publish`] returned.
    pub fn cancel_scheduled<'a>(
        &'a self,
        session: &'a Session,
        at: &'a Position,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let &Position { ref topic, topic_id, partition, offset } = at;
            let route = self.broker().topic_route(session, Action::Publish, topic)?;
            let schedule = self.broker().schedules.log_of(route.id);
            let call = |peer| async move {
                let Some(peer) = peer else {
                    let schedules = &self.broker().schedules;
                    return schedules.cancel(session, topic, topic_id, partition, offset).await;
                };
                let (topic, partition, offset) = (topic.clone(), Some(partition), Some(offset));
                let request = v1::CancelScheduledRequest { topic, partition, offset, topic_id };
                PublisherClient::new(peer)
                    .cancel_scheduled(request)
                    .await
                    .map(drop)
                    .map_err(from_peer)
            };
            self.at_leader(session, &schedule, partition, call).await
        })
    }

    /// Moves the position of a subscription in one partition of its topics, or in all. After an
    /// error, some positions may have moved.
    pub fn seek<'a>(
        &'a self,
        session: &'a Session,
        subscription: &'a str,
        partition: Option<u32>,
        to: Target,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let subscriptions = &self.broker().subscriptions;
            let find =
                || subscriptions.partitions(session, Action::Seek, subscription, None, partition);
            let places = futures::stream::iter(once_known(find).await?).map(Ok);
            places.try_for_each_concurrent(CALLS_MAX, |at| self.seek_one(session, at, &to)).await
        })
    }

    async fn seek_one(
        &self,
        session: &Session,
        place: SubscriptionPartition,
        to: &Target,
    ) -> Result<(), Error> {
        let call = |peer| {
            let (place, to) = (place.clone(), to.clone());
            async move {
                let Some(peer) = peer else {
                    return self.broker().subscriptions.seek(session, place, to).await.map(drop);
                };
                let request = v1::SeekRequest {
                    subscription: place.subscription,
                    subscription_id: place.subscription_id,
                    topic: place.topic,
                    topic_id: place.topic_id,
                    partition: Some(place.partition),
                    to: Some(match to {
                        Target::Offset(offset) => To::Offset(offset),
                        Target::Time(time_ms) => To::TimeMs(time_ms),
                        Target::Earliest => To::Earliest(true),
                        Target::Latest => To::Latest(true),
                        Target::Snapshot(name) => To::Snapshot(name),
                    }),
                };
                SubscriberClient::new(peer).seek(request).await.map(drop).map_err(from_peer)
            }
        };
        self.at_leader(session, &place.topic, place.partition, call).await
    }
}
