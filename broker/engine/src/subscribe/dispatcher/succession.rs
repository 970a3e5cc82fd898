//! What the leader of a queue records for its successor, and learns from its predecessor.

use super::acks::propose;
use super::scope::Scope;
use crate::error::{Error, ErrorKind};
use crate::runtime::view::PartitionReader;
use weir_core::delivery::{Delivery, Grant};
use weir_core::entry::{CursorUpdate, DeliveredMark};

/// Writes a change of the cursor and waits for it. Returns false if that must be repeated.
pub(super) async fn record(scope: &Scope, update: CursorUpdate) -> Result<bool, Error> {
    match propose(scope, update).await {
        Ok(()) => Ok(true),
        Err(error) if error.kind == ErrorKind::Overloaded => Ok(false),
        Err(error) => Err(error),
    }
}

/// As [`Delivery::grants`]. A queue leases messages only while its mark is open, and notes them in
/// the same step, so that no delivery follows a closed mark.
pub(super) async fn grants(
    scope: &Scope,
    delivery: &mut Delivery,
    max: usize,
    partition: &PartitionReader,
) -> Result<Vec<Grant>, Error> {
    if scope.queue.is_none() {
        return Ok(delivery.grants(scope.now_ms(), max));
    }

    let is_open = partition.tail.deliveries().is_open;
    let must_open = !is_open && scope.has_safeguards() && delivery.has_room();
    let opens = must_open && {
        let delivered = Some(DeliveredMark { term: scope.term, offsets: Vec::new() });
        Box::pin(record(scope, CursorUpdate { delivered, ..Default::default() })).await?
    };

    let mut deliveries = partition.tail.deliveries();
    if !deliveries.belongs_to(scope.subscription.0, scope.term) {
        return Ok(Vec::new()); // the next tick ends this dispatcher
    }
    deliveries.is_open |= opens;
    // the metadata here can lack the level at which an earlier leader has written a mark
    if !deliveries.is_open && (scope.has_safeguards() || delivery.cursor().delivered().is_some()) {
        return Ok(Vec::new());
    }

    let grants = delivery.grants(scope.now_ms(), max);
    if !grants.is_empty() {
        deliveries.forget_before(partition.tail.start_offset());
        deliveries.add(grants.iter().map(|grant| grant.offset));
    }
    Ok(grants)
}
