//! A producer with a transactional id, and its transactions.

use super::call::{Failure, Options, init, repeat};
use super::error::CommitError;
use super::publishes::Publishes;
use crate::handler::{Delivery, Settler};
use crate::subscriber::Delivered;
use crate::{Client, Error, Record};
use std::collections::BTreeMap;
use weir_proto::v1;

/// Returns true if the coordinator has aborted a transaction because of an acknowledgement.
fn is_conflict(error: &Error) -> bool {
    matches!(error.reason(), "RESERVED" | "NOT_LEASED" | "ALREADY_ACKNOWLEDGED")
}

fn outcome(Failure { error, is_uncertain }: Failure) -> CommitError {
    match error.reason() {
        "FENCED" | "TXN_ID_EXPIRED" => CommitError::Fenced(error),
        // Any other refusal, such as that of a grant, says nothing about an earlier attempt.
        _ if is_uncertain && !is_conflict(&error) => CommitError::Unknown(error),
        _ => CommitError::Aborted(error),
    }
}

/// Commits one transaction after the other. Use several transactional ids to commit in parallel.
#[derive(Debug)]
pub struct TransactionalProducer {
    client: Client,
    options: Options,
    id: String,
    epoch: u64,
    /// Number of the last commit, whatever its outcome.
    sequence: u64,
}

impl Client {
    /// Starts a [`TransactionalProducer`] with the default options.
    pub async fn transactional(&self, id: &str) -> Result<TransactionalProducer, Error> {
        TransactionalProducer::open(self, id, Options::default()).await
    }
}

impl TransactionalProducer {
    /// Starts a producer, and fences the earlier ones with this transactional id. When it returns,
    /// readers see all that they have committed.
    pub async fn open(client: &Client, id: &str, options: Options) -> Result<Self, Error> {
        let epoch = init(client, options.timeout, id).await?;
        Ok(Self { client: client.clone(), options, id: id.to_owned(), epoch, sequence: 0 })
    }

    /// Begins a transaction. It calls no broker.
    pub fn begin(&mut self) -> Transaction<'_> {
        Transaction {
            producer: self,
            publishes: Publishes::default(),
            acks: Vec::new(),
            deliveries: Vec::new(),
        }
    }

    async fn commit(
        &mut self,
        publishes: Publishes,
        acks: Vec<v1::TransactionAck>,
    ) -> Result<(), CommitError> {
        // before the call, which may be cancelled after it was sent
        self.sequence += 1;
        let request = v1::CommitRequest {
            transactional_id: self.id.clone(),
            epoch: self.epoch,
            sequence: self.sequence,
            publishes: publishes.finish().map_err(CommitError::Aborted)?,
            acks,
            wait_applied: self.options.wait_applied,
        };
        let call =
            repeat(&self.client, self.options.timeout, &request, |mut at, request| async move {
                at.commit(request).await
            });
        call.await.map(drop).map_err(outcome)
    }
}

fn by_partition(messages: &[Delivered]) -> Vec<v1::TransactionAck> {
    let mut all = BTreeMap::new();
    for delivered in messages {
        let ack = delivered.partition_ack();
        let key = (ack.subscription_id, ack.topic_id, ack.partition);
        let ranges = &mut all.entry(key).or_insert(ack).offsets;
        let start = delivered.message.offset;
        match ranges.last_mut() {
            Some(last) if last.end == start => last.end += 1,
            _ => ranges.push(v1::OffsetRange { start, end: start + 1 }),
        }
    }
    all.into_values().collect()
}

/// Messages and acknowledgements that take effect together. Nothing is sent before the commit. If
/// it is dropped instead, the messages that it would acknowledge are redelivered after their
/// deadline.
#[derive(Debug)]
#[must_use = "a transaction has no effect until it is committed"]
pub struct Transaction<'a> {
    producer: &'a mut TransactionalProducer,
    publishes: Publishes,
    acks: Vec<Delivered>,
    deliveries: Vec<(v1::TransactionAck, Settler)>,
}

impl Transaction<'_> {
    /// Adds a record for the partition of its key. A record without a key accompanies the first
    /// record of its topic.
    pub fn publish(&mut self, topic: &str, record: Record) {
        self.publishes.add(topic, None, record);
    }

    /// Adds a record for the given partition.
    pub fn publish_to(&mut self, topic: &str, partition: u32, record: Record) {
        self.publishes.add(topic, Some(partition), record);
    }

    /// Adds the acknowledgement of a message. Its lease must last until the commit.
    pub fn ack(&mut self, delivered: Delivered) {
        self.acks.push(delivered);
    }

    /// Adds the acknowledgement of a handler's message. Unless the commit succeeds, the handler
    /// counts as failed even if it returns `Ok`, unless it has kept the message.
    pub fn ack_delivery(&mut self, delivery: &Delivery) {
        self.deliveries.push(delivery.transaction_ack());
    }

    /// Discards the transaction, and releases the messages that it would acknowledge.
    pub fn abort(self) {
        self.acks.into_iter().for_each(Delivered::release);
    }

    /// Publishes and acknowledges, all or nothing. An attempt without an answer is repeated at
    /// other brokers until the producer's timeout, and takes effect once.
    ///
    /// # Errors
    /// Unless the transaction is committed after all, its received messages are delivered again.
    /// That counts as a failed delivery only if the transaction itself is at fault, for example
    /// because it is too large or a topic does not exist.
    pub async fn commit(self) -> Result<(), CommitError> {
        let Self { producer, publishes, acks, deliveries } = self;
        let mut all_acks = by_partition(&acks);
        all_acks.extend(deliveries.iter().map(|(ack, _)| ack.clone()));
        let result = producer.commit(publishes, all_acks).await;

        for (_, settler) in deliveries {
            settler.end_commit(&result);
        }
        for delivered in acks {
            match &result {
                Ok(()) => drop(delivered), // renews its credit
                Err(CommitError::Aborted(error))
                    if matches!(error, Error::Refused { .. }) && !is_conflict(error) =>
                {
                    delivered.nack(None);
                }
                Err(_) => delivered.release(),
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_an_uncertain_attempt_only_a_conflict_proves_an_abort() {
        let of = |reason: &str, is_uncertain| {
            let error = Error::missing(reason, String::new());
            match outcome(Failure { error, is_uncertain }) {
                CommitError::Aborted(_) => "aborted",
                CommitError::Unknown(_) => "unknown",
                CommitError::Fenced(_) => "fenced",
            }
        };
        for (reason, at_first, later) in [
            ("RESERVED", "aborted", "aborted"),
            ("NOT_LEASED", "aborted", "aborted"),
            ("ALREADY_ACKNOWLEDGED", "aborted", "aborted"),
            ("NO_TOPIC", "aborted", "unknown"),
            ("DENIED", "aborted", "unknown"),
            ("FENCED", "fenced", "fenced"),
            ("TXN_ID_EXPIRED", "fenced", "fenced"),
        ] {
            assert_eq!((of(reason, false), of(reason, true)), (at_first, later), "{reason}");
        }
    }
}
