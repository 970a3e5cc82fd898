//! The ids of messages and of deliveries. `message-id` stays the same in each delivery, but a client
//! may also settle by it, so it must never stand for two unsettled deliveries of a connection.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use weir_gateway::AckId;

/// Beginning of the ids of JMS, which are meant to be unique.
const JMS_PREFIX: &str = "ID:";
/// Beginning of the ids that a broker gives to messages.
pub(crate) const GENERATED_PREFIX: &str = "ID:weir-";
/// Longest id of a publisher that is shown, in bytes.
const PUBLISHED_BYTES_MAX: usize = 255;

/// The numbers of a subscription in its connection, and of a message in that subscription.
pub(crate) type Delivery = (u64, u64);
/// Stands for a delivery that has ended. No subscription has the number 0.
const ENDED: Delivery = (0, 0);

/// How the client names a delivery when it settles it.
#[derive(Clone, Copy)]
pub(crate) enum SettledBy {
    Nothing,
    /// The header `ack` of STOMP 1.2, although some clients use `message-id`.
    AckHeader,
    /// `message-id`. A late ACK must not match another message with the same id of its publisher.
    MessageId,
    /// `message-id`, with all earlier deliveries. An ACK of a former connection must match nothing,
    /// because other messages may precede it now.
    CumulativeMessageId,
}

/// Returns the id of a new message.
pub(crate) fn generated() -> String {
    format!("{GENERATED_PREFIX}{:032x}", rand::random::<u128>())
}

/// Returns true for an id that earlier deliveries of the message have had, too.
pub(crate) fn is_stable(id: &str) -> bool {
    id.starts_with(JMS_PREFIX) || id.contains('@')
}

/// The ids of the deliveries of one connection.
pub(crate) struct DeliveryIds {
    /// Random, because a client that has connected again may settle a delivery of its former
    /// connection, whose other numbers now belong to another one.
    connection: u64,
    unsettled: HashMap<Arc<str>, Delivery>,
}

impl DeliveryIds {
    pub(crate) fn new() -> Self {
        Self { connection: rand::random::<u64>(), unsettled: HashMap::new() }
    }

    /// The header `ack`.
    pub(crate) fn ack(&self, (subscription, message): Delivery) -> String {
        format!("{}-{subscription}-{message}", self.connection)
    }

    /// Chooses the header `message-id`, which is taken until [`Self::release`]. `published` is the id
    /// in the record.
    pub(crate) fn assign(
        &mut self,
        delivery: Delivery,
        published: Option<&str>,
        position: &AckId,
        settled_by: SettledBy,
    ) -> Arc<str> {
        let is_plain = |id: &&str| {
            id.len() <= PUBLISHED_BYTES_MAX
                && id.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\')
        };
        let published = published.filter(is_plain);
        let AckId { topic_id, partition, offset, .. } = position;
        let placed = || {
            Arc::<str>::from(format!(
                "{}@{topic_id}-{partition}-{offset}",
                published.unwrap_or_default()
            ))
        };
        let of_jms = published.filter(|id| id.starts_with(JMS_PREFIX));

        let stable = match (settled_by, of_jms) {
            (SettledBy::CumulativeMessageId, _) => return self.ack(delivery).into(),
            (SettledBy::Nothing, _) => return of_jms.map_or_else(placed, Arc::from),
            (SettledBy::AckHeader | SettledBy::MessageId, _) => placed(),
        };
        match self.unsettled.entry(stable) {
            Entry::Vacant(free) => free.insert_entry(delivery).key().clone(),
            Entry::Occupied(_) => self.ack(delivery).into(),
        }
    }

    pub(crate) fn release(&mut self, message_id: &str) {
        self.unsettled.remove(message_id);
    }

    /// Finds the delivery for the value of `ack` or `message-id`. `None` for a text that is neither.
    pub(crate) fn find(&self, id: &str) -> Option<Delivery> {
        if is_stable(id) {
            return Some(self.unsettled.get(id).copied().unwrap_or(ENDED));
        }
        let mut parts = id.splitn(3, '-');
        let mut next = || parts.next()?.parse::<u64>().ok();
        let connection = next()?;
        let delivery = (next()?, next()?);
        Some(if connection == self.connection { delivery } else { ENDED })
    }
}

#[cfg(test)]
mod tests {
    use super::SettledBy::*;
    use super::*;

    fn at(offset: u64) -> AckId {
        AckId { subscription_id: 1, topic_id: 7, partition: 0, offset, lease: 0 }
    }

    #[test]
    fn each_unsettled_delivery_has_its_own_id_whatever_publishers_repeat() {
        for settled_by in [AckHeader, MessageId, CumulativeMessageId] {
            for published in [None, Some("ID:a"), Some("a"), Some("1-1-1"), Some("ID:\n")] {
                let mut ids = DeliveryIds::new();
                let shown = Vec::from_iter(
                    (0..6).map(|n| ids.assign((1, n), published, &at(n / 3), settled_by)),
                );
                for (number, id) in (0..).zip(shown) {
                    assert_eq!(ids.find(&id), Some((1, number)), "{id}");
                    ids.release(&id);
                }
                assert!(ids.unsettled.is_empty());
            }
        }
    }

    #[test]
    fn a_late_acknowledgement_by_message_id_settles_no_other_message() {
        for (settled_by, next_offset) in [(AckHeader, 1), (MessageId, 1), (CumulativeMessageId, 0)]
        {
            let former = DeliveryIds::new().assign((1, 1), Some("ID:a"), &at(0), settled_by);
            let mut ids = DeliveryIds::new();
            ids.assign((1, 1), Some("ID:a"), &at(next_offset), settled_by);
            assert_eq!(ids.find(&former), Some(ENDED));
        }
    }
}
