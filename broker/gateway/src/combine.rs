//! Group commit of small calls for partitions that are led here. A call that is alone is published
//! at once. The calls of the same principal that arrive before its commit become one batch, and so
//! one Raft entry. A call thus waits for at most one earlier batch, and never for a timer.

use crate::links::{Caller, ClientKey, client_key, principal_key};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::facade::fetch::TopicPartition;
use weir_engine::publish::Batch;
use weir_engine::{Broker, Messages};
use weir_records::{self as records, Compression, Record};
use weir_security::Session;

/// Limit of a combined batch, in bytes. Calls that do not fit are published alone.
const BATCH_BYTES_MAX: usize = 128 << 10;

/// A client, the id of a topic, and a partition.
type Key = (ClientKey, u64, u32);
type Outcome = Result<u64, Error>;

/// Calls that wait for the batch in flight.
struct NextBatch {
    broker: Broker,
    /// of the first call; authorization is the same for all
    session: Session,
    topic: String,
    /// upper bound of the size of their batch
    bytes: usize,
    calls: Vec<(Vec<Record>, oneshot::Sender<Outcome>)>,
}

/// Has an entry for each client and partition with a batch in flight.
#[derive(Clone, Default)]
pub(crate) struct Combiner(Arc<Mutex<HashMap<Key, Option<NextBatch>>>>);

/// The right to have a batch in flight. Dropping it publishes the calls that have waited.
struct Turn(Combiner, Key);

enum Place {
    First(Turn),
    Behind(oneshot::Receiver<Outcome>),
    Alone,
}

impl Combiner {
    /// Publishes records at this broker in one batch, and returns the first offset. The call must
    /// be authorized, because another one may represent it at the facade.
    pub(crate) async fn publish(
        &self,
        caller: &Caller,
        messages: &Messages,
        batch_bytes_max: usize,
    ) -> Outcome {
        use ErrorKind::{BacklogFull, Denied, InvalidRecords, TooLarge};
        let _turn = match self.enter(caller, messages, batch_bytes_max.min(BATCH_BYTES_MAX)) {
            Place::First(turn) => Some(turn),
            Place::Alone => None,
            Place::Behind(outcome) => match outcome.await.map_err(|_| Error::stopping())? {
                // nothing is stored, and the cause may be the records of another call
                Err(Error { kind: BacklogFull | InvalidRecords | TooLarge, .. }) => None,
                // the grant has ended meanwhile, and each call is audited with its own address
                Err(Error { kind: Denied, .. }) => None,
                outcome => return outcome,
            },
        };
        let Messages { ref topic, topic_id, partition, ref records, .. } = *messages;
        let to = TopicPartition { topic: topic.clone(), topic_id, partition };
        append(caller.broker(), &caller.session, to, records).await
    }

    fn enter(&self, caller: &Caller, messages: &Messages, bytes_max: usize) -> Place {
        let bytes = records::batch_bytes_max(&messages.records);
        if bytes > bytes_max || !caller.may_share(&messages.topic, bytes) {
            return Place::Alone;
        }

        let client = match caller.broker().publishes_by_grant(&caller.session, &messages.topic) {
            true => principal_key(&caller.session),
            false => client_key(&caller.session),
        };
        let key = (client, messages.topic_id, messages.partition);
        let mut table = self.0.lock();
        let waiting = match table.entry(key) {
            Entry::Vacant(free) => {
                let key = free.key().clone();
                free.insert(None);
                return Place::First(Turn(self.clone(), key));
            }
            Entry::Occupied(busy) => busy.into_mut().get_or_insert_with(|| NextBatch {
                broker: caller.broker().clone(),
                session: caller.session.clone(),
                topic: messages.topic.clone(),
                bytes: 0,
                calls: Vec::new(),
            }),
        };
        if waiting.bytes + bytes > bytes_max {
            return Place::Alone;
        }
        let (to, outcome) = oneshot::channel();
        waiting.calls.push((messages.records.clone(), to));
        waiting.bytes += bytes;
        Place::Behind(outcome)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Self(combiner, key) = &*self;
        let waiting = {
            let mut table = combiner.0.lock();
            let waiting = table.get_mut(key).and_then(Option::take);
            if waiting.is_none() {
                table.remove(key);
            }
            waiting
        };
        if let Some(waiting) = waiting {
            // a task, because any of the calls may be cancelled
            tokio::spawn(waiting.publish(Self(combiner.clone(), key.clone())));
        }
    }
}

impl NextBatch {
    async fn publish(self, turn: Turn) {
        let mut records = Vec::new();
        let mut calls = Vec::new();
        for (own, to) in self.calls.into_iter().filter(|(_, to)| !to.is_closed()) {
            calls.push((records.len() as u64, to));
            records.extend(own);
        }
        let (_, topic_id, partition) = turn.1;
        let to = TopicPartition { topic: self.topic, topic_id, partition };
        let cancelled = async {
            for (_, to) in &mut calls {
                to.closed().await;
            }
        };
        let outcome = tokio::select! {
            biased;
            () = cancelled => return,
            outcome = append(&self.broker, &self.session, to, &records) => outcome,
        };
        for (index, to) in calls {
            let _ = to.send(outcome.clone().map(|base| base + index));
        }
    }
}

async fn append(
    broker: &Broker,
    session: &Session,
    TopicPartition { topic, topic_id, partition }: TopicPartition,
    records: &[Record],
) -> Outcome {
    let data = records::encode(records, Compression::None, None)
        .map_err(|why| Error::new(ErrorKind::InvalidRecords, why))?;
    Ok(broker.publish(session, Batch { topic, topic_id, partition, data }).await?.base_offset)
}
