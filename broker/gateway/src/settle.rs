//! Settlement of deliveries by their ack ids, at any broker.

use crate::ack_id::AckId;
use crate::gateway::{CALLS_MAX, Gateway};
use crate::links::{Caller, from_peer, from_wire};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::subscribe::{self as engine, Settle, SubscriptionPartition};
use weir_proto::v1::subscriber_client::SubscriberClient;
use weir_proto::v1::{self, settled_lease::How};
use weir_security::{Action, Session};

/// Limit of settlements in one request.
pub(crate) const ITEMS_MAX: usize = 10_000;
/// Length to which the reason of a rejection is cut, in bytes.
pub const REASON_BYTES_MAX: usize = 255;

/// The answer of a consumer to a delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The message is processed.
    Ack,
    /// As `Ack`, but it is also accepted after the lease has ended, until a failover or a seek.
    LateAck,
    /// The delivery has failed.
    Nack {
        /// Time until the redelivery, at most a day; by default the subscription's backoff.
        delay: Option<Duration>,
    },
    /// The message is available again at once, and the delivery is not counted.
    Release,
    /// As `Release`, after a delay.
    Postpone {
        /// Time until the redelivery, at most a day.
        delay: Duration,
    },
    /// The message becomes a dead letter.
    Reject {
        /// Text for the dead letter, of which 255 bytes are kept.
        reason: String,
    },
    /// The lease continues.
    Extend {
        /// New deadline, counted from now: 1 ms to a day.
        deadline: Duration,
    },
}

pub(crate) fn ms(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

fn to_engine((id, how): &(AckId, Settlement)) -> Settle {
    let how = match how {
        Settlement::Ack => engine::Settlement::Ack,
        Settlement::LateAck => engine::Settlement::LateAck,
        Settlement::Nack { delay } => engine::Settlement::Nack { delay_ms: delay.map(ms) },
        Settlement::Postpone { delay } => engine::Settlement::Postpone { delay_ms: ms(*delay) },
        Settlement::Release => engine::Settlement::Release,
        Settlement::Reject { reason } => {
            let reason = reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned();
            engine::Settlement::Reject { reason }
        }
        Settlement::Extend { deadline } => {
            engine::Settlement::Extend { deadline_ms: ms(*deadline) }
        }
    };
    Settle { offset: id.offset, lease: id.lease, how }
}

fn to_wire(Settle { offset, lease, how }: Settle) -> v1::SettledLease {
    let how = match how {
        engine::Settlement::Ack => How::Ack(true),
        engine::Settlement::LateAck => How::LateAck(true),
        engine::Settlement::Nack { delay_ms } => How::Nack(v1::Redelivery { delay_ms }),
        engine::Settlement::Postpone { delay_ms } => How::PostponeMs(delay_ms),
        engine::Settlement::Release => How::Release(true),
        engine::Settlement::Reject { reason } => How::Reject(reason),
        engine::Settlement::Extend { deadline_ms } => How::ExtendMs(deadline_ms),
    };
    v1::SettledLease { offset, lease, how: Some(how) }
}

impl Gateway {
    /// Returns the smallest offset that a subscription has not acknowledged in a partition.
    pub fn position<'a>(
        &'a self,
        session: &'a Session,
        of: SubscriptionPartition,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let subscriptions = &self.broker().subscriptions;
            let (topic, partition) = (Some(&*of.topic), Some(of.partition));
            subscriptions.partitions(
                session,
                Action::Consume,
                &of.subscription,
                topic,
                partition,
            )?;
            let place = &subscriptions.permit(session, of.clone())?;
            let call = |peer| async move {
                let Some(peer) = peer else { return subscriptions.position(place).await };
                let SubscriptionPartition { subscription, topic, .. } = place.names().clone();
                let request = v1::GetPositionRequest { subscription, topic, partition };
                let answer = SubscriberClient::new(peer).get_position(request).await;
                Ok(answer.map_err(from_peer)?.into_inner().offset)
            };
            self.at_leader(session, &of.topic, of.partition, call).await
        })
    }

    /// Settles up to 10,000 deliveries of a subscription, and returns a result for each. A
    /// successful acknowledgement is in the log. An id whose lease has ended, or that belongs to
    /// another subscription, fails with `AckIdExpired`. So does one that took effect just before
    /// a failover.
    pub fn settle<'a>(
        &'a self,
        session: &'a Session,
        subscription: &'a str,
        items: &'a [(AckId, Settlement)],
    ) -> BoxFuture<'a, Result<Vec<Result<(), Error>>, Error>> {
        Box::pin(async move {
            if items.len() > ITEMS_MAX {
                let text =
                    format!("at most {ITEMS_MAX} ack ids are accepted; send several requests");
                return Err(Error::new(ErrorKind::TooManyRanges, text));
            }
            let mut indexes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
            for (index, (id, _)) in items.iter().enumerate() {
                indexes
                    .entry((id.subscription_id, id.topic_id, id.partition))
                    .or_default()
                    .push(index);
            }
            let subscriptions = &self.broker().subscriptions;
            let places =
                subscriptions.partitions(session, Action::Consume, subscription, None, None)?;
            let named = places.into_iter().filter_map(|at| {
                Some((indexes.remove(&(at.subscription_id, at.topic_id, at.partition))?, at))
            });
            let (named, caller) = (named.collect::<Vec<_>>(), &self.caller(session.clone()));
            let calls = futures::stream::iter(named).map(|(indexes, place)| async move {
                let list: Vec<_> = indexes.iter().map(|index| to_engine(&items[*index])).collect();
                let results = settle_partition(caller, &place, &list).await;
                (indexes, results.unwrap_or_else(|error| vec![Err(error); list.len()]))
            });
            let mut calls = calls.buffer_unordered(CALLS_MAX);
            let mut all = vec![None; items.len()];
            while let Some((indexes, results)) = calls.next().await {
                indexes.into_iter().zip(results).for_each(|(at, result)| all[at] = Some(result));
            }
            let text = "the ack id belongs to another subscription, or to one that was deleted";
            let foreign = || Err(Error::new(ErrorKind::AckIdExpired, text));
            Ok(all.into_iter().map(|result| result.unwrap_or_else(foreign)).collect())
        })
    }
}

/// Settles leases at the leader of their partition.
pub(crate) async fn settle_partition(
    caller: &Caller,
    place: &SubscriptionPartition,
    list: &[Settle],
) -> Result<Vec<Result<(), Error>>, Error> {
    let call = |peer| async move {
        let place = place.clone();
        let Some(peer) = peer else {
            let subscriptions = &caller.broker().subscriptions;
            let place = subscriptions.permit(&caller.session, place)?;
            return subscriptions.settle(&place, list.to_vec()).await;
        };
        let request = v1::SettleRequest {
            subscription: place.subscription,
            subscription_id: place.subscription_id,
            topic: place.topic,
            topic_id: place.topic_id,
            partition: Some(place.partition),
            leases: list.iter().cloned().map(to_wire).collect(),
        };
        let answer = SubscriberClient::new(peer).settle(request).await.map_err(from_peer)?;
        let mut results = vec![Ok(()); list.len()];
        for v1::RefusedLease { index, error } in answer.into_inner().refused {
            let v1::Error { code, reason, message, .. } = error.unwrap_or_default();
            if let Some(result) = results.get_mut(index as usize) {
                *result = Err(from_wire(code.into(), &reason, message));
            }
        }
        Ok(results)
    };
    caller.at_leader((&place.topic, place.partition), Duration::ZERO, call).await
}
