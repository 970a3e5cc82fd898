//! A dispatcher's part in a deletion on conditions.

use super::scope::Scope;
use crate::error::{Error, ErrorKind};
use std::time::Duration;
use weir_core::delivery::Delivery;
use weir_core::machine::metadata::state::{Conditions, Obstacle};

/// What the consumers of a deleted subscription are told.
pub(super) fn deleted() -> Error {
    Error::new(ErrorKind::UnknownSubscription, "the subscription was deleted")
}

/// Refuses a consumer while the deletion of its subscription is being decided, or has happened.
pub(super) fn check_open(scope: &Scope) -> Result<(), Error> {
    let meta = scope.engine.view.metadata();
    let found = meta.subscription_by_id(scope.subscription).filter(|found| !found.is_ending);
    let found = found.ok_or_else(deleted)?;
    if found.open_closing().is_some() {
        let text = "the brokers are deciding whether to delete the subscription; retry";
        return Err(Error::new(ErrorKind::Starting, text));
    }
    Ok(())
}

/// Returns what stands against a deletion now. `is_settled` is false while consumers of an earlier
/// leader may return, or undecodable batches are being moved. `are_stuck` is true if dead letters
/// cannot be moved now.
pub(super) fn obstacle(
    scope: &Scope,
    delivery: &Delivery,
    are_stuck: bool,
    conditions: Conditions,
    is_settled: bool,
) -> Option<Obstacle> {
    let engine = &scope.engine;
    let partition = engine.view.partition(scope.group);
    let Some(partition) = partition.filter(|led| led.serving() == Some(scope.term)) else {
        return Some(Obstacle::Undecided);
    };

    let lifetime = Duration::from_millis(scope.spec.expire_after_ms);
    let was_used = conditions.if_expired_at_ms.is_some()
        && engine.consumer_counts.is_used_within(scope.subscription, lifetime);
    if was_used || conditions.if_unused && delivery.consumer_count() > 0 {
        return Some(Obstacle::InUse);
    }
    if conditions.if_empty && delivery.available(partition.tail.high_watermark()) > 0 {
        return Some(Obstacle::NotEmpty);
    }

    let is_reading = delivery.wants() > 0 && delivery.next() < partition.tail.stable_offset();
    let has_expired = delivery.next_expiry_ms().is_some_and(|ms| ms <= engine.view.stamp_ms());
    let may_owe = is_reading || has_expired || delivery.exhausted(0).next().is_some();
    if may_owe && scope.has_dead_letters() {
        return Some(if are_stuck { Obstacle::DeadLetters } else { Obstacle::MovingDeadLetters });
    }
    (!is_settled).then_some(Obstacle::Undecided)
}
