//! Publishing of single messages, which the broker encodes as one batch.

use crate::engine::Appended;
use crate::error::{Error, ErrorKind};
use crate::facade::broker::Broker;
use crate::publish::forward::to_stamp;
use crate::publish::{Appender, Batch, Encoding, warn_of_header};
use futures::future::BoxFuture;
use ring::digest::{Context, SHA256};
use weir_core::batch::ProducerStamp;
use weir_core::effects::Refusal;
use weir_core::features::{FeatureLevel, LEVEL_REACH, LEVEL_SERVICES};
use weir_core::machine::partition::numbered::NUMBERS_PER_ID;
use weir_records::{self as records, Compression, Record, Stamp};
use weir_security::{Principal, Session};

/// Longest message id, in bytes.
pub const MESSAGE_ID_BYTES_MAX: usize = 1_024;

/// How a partition recognizes repeated messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// A repetition is stored again.
    #[default]
    None,
    /// By the id and the sequence of a producer.
    Producer(Stamp),
    /// By an id that the caller chose. Ids of different principals never match.
    MessageId(String),
    /// By a number that is higher than those of the publisher's earlier messages. Publishers of
    /// different principals never match. See [`Broker::check_publisher`].
    Numbered {
        /// Name that the publisher chose.
        publisher: String,
        /// Number of the first message.
        number: u64,
    },
}

/// Messages for one partition, which stores all of them or none.
#[derive(Clone, Debug, Default)]
pub struct Messages {
    /// Full name of the topic.
    pub topic: String,
    /// Expected id of the topic; 0 for any.
    pub topic_id: u64,
    /// Partition of the topic.
    pub partition: u32,
    /// At least one record.
    pub records: Vec<Record>,
    /// Delivery time of each record in ms since the epoch; empty to publish them now.
    pub due_ms: Vec<u64>,
    /// How a repetition is recognized.
    pub identity: Identity,
}

impl Broker {
    /// Refuses [`Identity::Numbered`] with a name that may not be unique, and while a leader may
    /// have a version that ignores it.
    pub fn check_publisher(&self, name: &str) -> Result<(), Error> {
        if !(16..=255).contains(&name.len()) {
            let text = "publisher must be a random text of 16 to 255 bytes, such as a UUID";
            return Err(Error::new(ErrorKind::InvalidProducer, text));
        }
        self.require_level(LEVEL_SERVICES)
    }

    /// Fails while a leader may not know [`Settlement::Keep`](crate::subscribe::Settlement).
    pub fn check_kept_leases(&self) -> Result<(), Error> {
        self.require_level(LEVEL_SERVICES)
    }

    pub(super) fn require_level(&self, needed: FeatureLevel) -> Result<(), Error> {
        let level = self.engine.view.metadata().feature_level();
        if level >= needed {
            return Ok(());
        }
        let text = Refusal::FeatureNotEnabled { level: level.number() }.to_string();
        Err(self.engine.not_found(ErrorKind::FeatureNotEnabled, text))
    }

    /// Publishes messages to a partition led here, or schedules them for any partition. Returns
    /// once they are committed. A message id fails with `FeatureNotEnabled` below feature level 4,
    /// and with `Conflict` if it was used for another number of messages.
    pub fn publish_messages<'a>(
        &'a self,
        session: &'a Session,
        messages: Messages,
    ) -> BoxFuture<'a, Result<Appended, Error>> {
        Box::pin(async move {
            let Messages { topic, topic_id, partition, records, due_ms, identity } = messages;
            let mut appender = Appender::of_call(&self.engine, Encoding::Own);
            appender.authorize(session, &topic)?;
            if let Some(name) = ineffective_header(&records) {
                warn_of_header(&self.engine, &topic, name);
            }
            let stamp = match identity {
                Identity::None => None,
                Identity::Producer(stamp) => {
                    self.engine.check_producer(session, &topic, stamp.id as u64).await?;
                    Some(stamp)
                }
                Identity::MessageId(id) => {
                    // also here, because the leader of a schedule may run an older version
                    self.require_level(LEVEL_REACH)?;
                    Some(stamp_of(&session.principal, &id)?)
                }
                Identity::Numbered { publisher, number } => {
                    Some(stamp_of_number(&session.principal, &publisher, number))
                }
            };
            if due_ms.is_empty() {
                let data = records::encode(&records, Compression::None, stamp);
                let data = data.map_err(|e| Error::new(ErrorKind::InvalidRecords, e))?;
                drop(records); // the call may wait below
                return appender.publish(session, Batch { topic, topic_id, partition, data }).await;
            }
            if due_ms.len() != records.len() {
                let text = "a delivery time must be set for all messages of a call or for none";
                return Err(Error::new(ErrorKind::InvalidDeliverAt, text));
            }
            let list = records.into_iter().zip(due_ms).collect();
            Box::pin(self.schedules.add(session, &topic, topic_id, partition, list, stamp)).await
        })
    }
}

fn ineffective_header(records: &[Record]) -> Option<&String> {
    let mut names = records.iter().flat_map(|record| &record.headers).map(|(name, _)| name);
    names.find(|name| records::is_ineffective_header(name.as_bytes()))
}

fn stamp_of(principal: &Principal, id: &str) -> Result<Stamp, Error> {
    if !(1..=MESSAGE_ID_BYTES_MAX).contains(&id.len()) {
        let text =
            format!("the message id has {} bytes; use 1 to {MESSAGE_ID_BYTES_MAX}", id.len());
        return Err(Error::new(ErrorKind::InvalidMessages, text));
    }
    Ok(to_stamp(ProducerStamp::of_message_id(digest_of(principal, id))))
}

fn stamp_of_number(principal: &Principal, publisher: &str, number: u64) -> Stamp {
    let digest = digest_of(principal, &format!("{}/{publisher}", number / NUMBERS_PER_ID));
    to_stamp(ProducerStamp::of_number(digest as u64, number))
}

fn digest_of(principal: &Principal, id: &str) -> u128 {
    let mut digest = Context::new(&SHA256);
    digest.update(&(id.len() as u64).to_be_bytes());
    digest.update(id.as_bytes());
    digest.update(principal.name.as_bytes());
    u128::from_be_bytes(*digest.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With another stamp, an upgrade would forget all ids.
    #[test]
    fn the_stamp_of_a_message_id_is_stable() {
        let stamp = stamp_of(&Principal::user("shop", "erp"), "order-1").unwrap();
        assert_eq!(
            (stamp.id, stamp.epoch, stamp.sequence),
            (8_325_528_642_576_237_217, i16::MAX, 1_377_811_985)
        );
    }
}
