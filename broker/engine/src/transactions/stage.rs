//! Checks and encodes the messages that a coordinator holds until their transaction is committed.
//! A partition cannot refuse them afterwards, so they pass the checks of a publish here.

use super::Transactions;
use crate::engine::check_bytes;
use crate::error::{Error, ErrorKind};
use crate::memory::Reservation;
use crate::publish::{Appender, Encoding, TopicRoute};
use crate::quota::{Charge, Usage};
use crate::schedule::{self, HEADERS_BYTES_MAX, OVERHEAD_BYTES};
use std::collections::BTreeMap;
use weir_core::effects::Refusal;
use weir_core::hash::mix;
use weir_core::machine::channel::Step;
use weir_core::machine::coordinator::transactions::requests::{PARTICIPANTS_MAX, STAGED_BYTES_MAX};
use weir_records::{self as records, Compression, Record};
use weir_security::Session;

/// Messages of a transaction for one topic.
#[derive(Clone, Debug, Default)]
pub struct StagedPublish {
    /// Full name of the topic.
    pub topic: String,
    /// Expected id of the topic; 0 for any.
    pub topic_id: u64,
    /// Partition of all records. By default keys select partitions, and records without a key
    /// accompany the first one.
    pub partition: Option<u32>,
    /// At least one record.
    pub records: Vec<Record>,
    /// Delivery time of each record, in ms since the epoch; empty unless the records are scheduled.
    pub due_ms: Vec<u64>,
}

/// The records for one partition, or for its log of scheduled messages.
struct Destined {
    topic: String,
    topic_id: u64,
    partition: u32,
    is_scheduled: bool,
    batch_bytes_max: usize,
    /// Position in the request of its first record.
    position: usize,
    records: Vec<Record>,
}

pub(super) fn over_limit(limit: usize, of: &str) -> Error {
    let text = format!("a transaction can have at most {limit} {of}; divide it");
    Error::new(ErrorKind::TransactionTooLarge, text)
}

impl Transactions {
    /// Returns the steps that append messages, and their memory. The first step has the first
    /// message. Waits for quotas.
    pub(super) async fn stage(
        &self,
        session: &Session,
        publishes: Vec<StagedPublish>,
    ) -> Result<(Vec<Step>, Reservation), Error> {
        let all = publishes.iter().flat_map(|publish| &publish.records);
        let scheduled: usize = publishes.iter().map(|publish| publish.due_ms.len()).sum();
        let bytes =
            all.map(records::encoded_bytes_max).sum::<usize>() + scheduled * HEADERS_BYTES_MAX;
        if bytes > STAGED_BYTES_MAX {
            return Err(over_limit(STAGED_BYTES_MAX, "bytes of messages"));
        }

        let mut destined = self.divide(session, publishes)?;
        for (_, Destined { topic, records, .. }) in &destined {
            let usage = Usage::Publish(records::batch_bytes_max(records), Some(topic));
            self.engine.quotas.admit(Charge::bytes(&session.principal, usage)).await?;
        }

        for (group, to) in destined.iter_mut().filter(|(_, to)| to.is_scheduled) {
            let log =
                Box::pin(schedule::log::prepare(&self.engine, &to.topic, to.topic_id)).await?;
            *group = self.engine.find_partition(&log, to.partition)?.group.0;
            to.batch_bytes_max += OVERHEAD_BYTES as usize;
        }

        let memory = self.engine.budget.publishes.take(bytes).await;
        let encode = move || {
            let mut steps = Vec::new();
            destined.into_iter().try_for_each(|(target, to)| encode(target, &to, &mut steps))?;
            Ok::<_, Error>(steps)
        };
        Ok((self.engine.unpacker.run_encoding(bytes, encode).await?, memory))
    }

    /// Authorizes messages, and sorts them by the Raft groups of their partitions.
    fn divide(
        &self,
        session: &Session,
        publishes: Vec<StagedPublish>,
    ) -> Result<Vec<(u64, Destined)>, Error> {
        let meta = self.engine.view.metadata();
        let mut appender = Appender::of_call(&self.engine, Encoding::Own);
        let mut destined = BTreeMap::new();
        for StagedPublish { topic, topic_id, partition, records, due_ms } in publishes {
            appender.authorize(session, &topic)?;
            let found = meta.topics.get(&topic).ok_or_else(|| self.engine.unknown_topic(&topic))?;
            let route = TopicRoute::of(found);
            route.check(&topic, topic_id, partition)?;
            route.check_keys(&topic, &records)?;

            // The restore would replace its partitions before they take the messages.
            let staged = || meta.topics.values().filter_map(|other| other.staged.as_ref());
            if meta.restores.open != 0 && staged().any(|staged| staged.name == topic) {
                return Err(Refusal::Sealed.into());
            }
            if records.is_empty() {
                return Err(Error::new(ErrorKind::Empty, "messages must not be empty"));
            }

            let is_scheduled = !due_ms.is_empty();
            let records = if is_scheduled {
                self.to_scheduled(session, &topic, route.batch_bytes_max, records, due_ms)?
            } else {
                records
            };

            let count = route.partitions;
            let any = || (mix(self.engine.view.now().mono_ms) % u64::from(count)) as u32;
            let mut first = None;
            for record in records {
                let own = record.key.as_ref().map(|key| records::partition_of(key, count));
                let number = partition.or(own).or(first).unwrap_or_else(any);
                first.get_or_insert(number);

                let group = found.groups[number as usize];
                let position = destined.len();
                let to = destined.entry((group, is_scheduled)).or_insert_with(|| Destined {
                    topic: topic.clone(),
                    topic_id: found.id,
                    partition: number,
                    is_scheduled,
                    batch_bytes_max: route.batch_bytes_max,
                    position,
                    records: Vec::new(),
                });
                to.records.push(record);
            }
            if destined.len() > PARTICIPANTS_MAX {
                return Err(over_limit(PARTICIPANTS_MAX, "partitions"));
            }
        }
        let mut destined = Vec::from_iter(destined.into_iter().map(|((group, _), to)| (group, to)));
        destined.sort_by_key(|(_, to)| to.position);
        Ok(destined)
    }

    /// Gives records the form of scheduled messages. Their topic's limit applies now, because a
    /// scheduler publishes them whatever the limit is then.
    fn to_scheduled(
        &self,
        session: &Session,
        topic: &str,
        batch_bytes_max: usize,
        records: Vec<Record>,
        due_ms: Vec<u64>,
    ) -> Result<Vec<Record>, Error> {
        if records.len() != due_ms.len() {
            let text = "only some messages have a delivery time; publish the others separately";
            return Err(Error::new(ErrorKind::InvalidMessages, text));
        }

        let owner = schedule::message::owner_for(&self.engine, session);
        let to_stored = |(record, due_ms): (Record, u64)| {
            let bytes = records::batch_bytes_max(std::slice::from_ref(&record));
            check_bytes(topic, bytes, batch_bytes_max)?;
            schedule::message::to_stored(record, due_ms, owner.as_ref())
                .map_err(|why| Error::new(ErrorKind::InvalidRecords, why))
        };
        records.into_iter().zip(due_ms).map(to_stored).collect()
    }
}

/// Adds the records of a partition as few batches as its topic allows.
fn encode(target: u64, to: &Destined, steps: &mut Vec<Step>) -> Result<(), Error> {
    let mut rest = &to.records[..];
    while !rest.is_empty() {
        let mut bytes = records::batch_bytes_max(&[]);
        let fits = |record: &&Record| {
            bytes += records::encoded_bytes_max(record);
            bytes <= to.batch_bytes_max
        };
        let together;
        (together, rest) = rest.split_at(rest.iter().take_while(fits).count().max(1));
        let batch = records::encode(together, Compression::None, None);
        let batch = batch.map_err(|why| Error::new(ErrorKind::InvalidRecords, why))?;
        check_bytes(&to.topic, batch.len(), to.batch_bytes_max)?;
        steps.push(Step { target, batch, ..Default::default() });
    }
    Ok(())
}
