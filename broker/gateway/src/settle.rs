//! Settlement of deliveries by their ack ids, at any broker.

use crate::ack_id::AckId;
use crate::gateway::{CALLS_MAX, Gateway};
use crate::leader::Leader;
use crate::links::Caller;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::subscribe::{Settle, Settlement, SubscriptionPartition};
use weir_security::{Action, Session};

/// Limit of settlements in one request.
pub const SETTLEMENTS_MAX: usize = 10_000;

impl Gateway {
    /// As [`Self::settle`], for ack ids as a client has sent them. A malformed one fails alone.
    pub async fn settle_ids(
        &self,
        session: &Session,
        subscription: &str,
        ids: &[impl AsRef<str>],
        how: Settlement,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let ids: Vec<Result<AckId, Error>> = ids.iter().map(|id| id.as_ref().parse()).collect();
        let items: Vec<_> = ids.iter().flatten().map(|id| (*id, how.clone())).collect();
        let mut results = self.settle(session, subscription, &items).await?.into_iter();
        let mut next = || results.next().expect("each item has a result");
        Ok(ids.into_iter().map(|id| id.and_then(|_| next())).collect())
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
            if items.len() > SETTLEMENTS_MAX {
                let text = format!(
                    "at most {SETTLEMENTS_MAX} ack ids are accepted; send several requests"
                );
                return Err(Error::new(ErrorKind::TooManyRanges, text));
            }
            let mut indexes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
            for (index, (id, _)) in items.iter().enumerate() {
                let partition = (id.subscription_id, id.topic_id, id.partition);
                indexes.entry(partition).or_default().push(index);
            }
            let subscriptions = &self.broker().subscriptions;
            let places =
                subscriptions.partitions(session, Action::Consume, subscription, None, None)?;
            let named = places.into_iter().filter_map(|at| {
                Some((indexes.remove(&(at.subscription_id, at.topic_id, at.partition))?, at))
            });
            let named: Vec<_> = named.collect();
            let caller = &self.caller(session.clone());
            let calls = futures::stream::iter(named).map(|(indexes, place)| async move {
                let leases = indexes.iter().map(|index| items[*index].clone());
                let settle =
                    |(id, how): (AckId, _)| Settle { offset: id.offset, lease: id.lease, how };
                let list: Vec<_> = leases.map(settle).collect();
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
    let settle = |leader: Leader| leader.settle(caller, place.clone(), list.to_vec());
    caller.at_leader((&place.topic, place.partition), Duration::ZERO, settle).await
}
