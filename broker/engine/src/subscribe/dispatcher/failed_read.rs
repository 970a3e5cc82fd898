//! Decides whom a failed read of new messages stops.

use super::acks::AckWriter;
use super::consumers::Consumers;
use super::questions::Questions;
use super::scope::Scope;
use crate::error::{Error, ErrorKind};
use weir_core::delivery::Delivery;

/// Returns the error if the dispatcher must end.
#[cold]
pub(super) fn handle(
    scope: &Scope,
    delivery: &mut Delivery,
    consumers: &mut Consumers,
    questions: &Questions,
    acks: &AckWriter,
    error: Error,
) -> Result<(), Error> {
    // The error ends deliveries, so it waits for the intact messages before it.
    let has_earlier = delivery.cursor().position() < delivery.next() || acks.is_writing();
    if has_earlier && !questions.need_reading(delivery) {
        return Ok(());
    }

    let is_damage = error.kind == ErrorKind::DamagedData;
    if !is_damage || scope.queue.is_none() || questions.has_unread_reclaims(delivery) {
        return Err(error);
    }

    // Passive consumers stay: publishers declare the queue, and a purge passes the damage.
    for id in consumers.ids() {
        if questions.asks_for_messages(id) || !has_earlier && delivery.is_subscribed(id) {
            consumers.evict(delivery, id, error.clone());
        }
    }
    Ok(())
}
