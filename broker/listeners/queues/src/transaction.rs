//! Publishes and acknowledgements that take effect together. They wait here until their commit,
//! so a rollback never reaches a coordinator.

use crate::client::QueueClient;
use crate::publisher::Destination;
use crate::transaction_ids::{IDLE_IDS_MAX, Id};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::{Instant, sleep};
use weir_client::follow::{self, BACKOFF_MAX};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::{CallerKey, Reservation};
use weir_engine::model::OffsetRange;
use weir_engine::subscribe::SubscriptionPartition;
use weir_engine::transactions::{
    NativeCommit, STAGED_BYTES_MAX, StagedAck, StagedPublish, TransactionName,
};
use weir_gateway::{AckId, Ledger, PATIENCE, Settlement, is_passing};
use weir_records::Record;
use weir_security::Session;

/// Deliveries of one consumer that a transaction settles in the same way.
struct Settled {
    ledger: Arc<Ledger>,
    subscription: String,
    ids: Vec<AckId>,
    how: Settlement,
}

/// An open transaction.
#[derive(Default)]
pub struct Transaction {
    /// by the id of the topic and the partition
    publishes: BTreeMap<(u64, u32), StagedPublish>,
    settled: Vec<Settled>,
    /// with the addresses of their inboxes
    replies: Vec<(String, Record)>,
    bytes: usize,
    memory: Option<Reservation>,
}

impl Transaction {
    /// Counts memory that is held until the commit. Fails beyond the limit of a transaction.
    pub fn hold(&mut self, by: &QueueClient, bytes: usize) -> Result<(), Error> {
        let QueueClient { gateway, session, .. } = by;
        self.bytes += bytes;
        if self.bytes > STAGED_BYTES_MAX {
            let text =
                format!("a transaction can have {STAGED_BYTES_MAX} bytes of messages; divide it");
            return Err(Error::new(ErrorKind::TransactionTooLarge, text));
        }
        let pool = &gateway.broker().budget().client_streams;
        let memory = self.memory.get_or_insert_with(|| pool.empty(Some(CallerKey::of(session))));
        Ok(memory.try_grow_to(self.bytes)?)
    }

    /// Adds a reply, which is passed to its inbox after the commit.
    pub fn reply(&mut self, by: &QueueClient, inbox: String, reply: Record) -> Result<(), Error> {
        by.broker().inboxes.authorize_reply(&by.session)?;
        self.hold(by, weir_records::encoded_bytes_max(&reply))?;
        self.replies.push((inbox, reply));
        Ok(())
    }

    /// Adds a copy of a message for each topic.
    pub fn publish(
        &mut self,
        by: &QueueClient,
        to: &Destination,
        record: &Record,
    ) -> Result<(), Error> {
        self.hold(by, to.check(record)? * to.route().targets.len())?;
        for target in &to.route().targets {
            let partition = by.publisher.partition(target, record.key.as_deref());
            let staged = self.publishes.entry((target.route.id, partition)).or_insert_with(|| {
                let topic = target.topic.clone();
                StagedPublish {
                    topic,
                    topic_id: target.route.id,
                    partition: Some(partition),
                    records: Vec::new(),
                }
            });
            staged.records.push(record.clone());
        }
        Ok(())
    }

    /// Adds the settlement of a delivery from the subscription with a full name. An acknowledgement
    /// is part of the commit, and any other settlement follows it.
    pub fn settle(
        &mut self,
        ledger: &Arc<Ledger>,
        subscription: &str,
        id: AckId,
        how: &Settlement,
    ) {
        match self.settled.last_mut() {
            Some(last) if Arc::ptr_eq(&last.ledger, ledger) && last.how == *how => {
                last.ids.push(id)
            }
            _ => self.settled.push(Settled {
                ledger: ledger.clone(),
                subscription: subscription.to_owned(),
                ids: vec![id],
                how: how.clone(),
            }),
        }
    }

    /// The acknowledgements of each partition, as few ranges.
    fn acks(&self) -> Vec<StagedAck> {
        let mut offsets = BTreeMap::<_, Vec<u64>>::new();
        for settled in self.settled.iter().filter(|settled| settled.how == Settlement::Ack) {
            for id in &settled.ids {
                let partition =
                    (id.subscription_id, id.topic_id, id.partition, &settled.subscription);
                offsets.entry(partition).or_default().push(id.offset);
            }
        }

        let mut acks = Vec::new();
        for ((subscription_id, topic_id, partition, name), mut offsets) in offsets {
            let at = SubscriptionPartition {
                subscription: name.clone(),
                subscription_id,
                topic_id,
                partition,
                ..Default::default()
            };
            let mut ack = StagedAck { at, ..Default::default() };
            offsets.sort_unstable();
            for offset in offsets {
                OffsetRange::one(offset).push_to(&mut ack.offsets);
            }
            acks.push(ack);
        }
        acks
    }

    /// Commits, and waits until consumers see the effects. What concerns a deleted queue is left
    /// out. After an error of the class `Unavailable`, the outcome is unknown.
    ///
    /// After any error, the deliveries are settled with `on_failure`. Without that, they stay with
    /// their consumers, which the caller must close.
    pub async fn commit(
        mut self,
        by: &QueueClient,
        on_failure: Option<&Settlement>,
    ) -> Result<(), Error> {
        let stored = Box::pin(self.store(by)).await;
        for Settled { ledger, ids, how, .. } in self.settled.drain(..) {
            match (&stored, on_failure) {
                (Ok(()), _) if how == Settlement::Ack => {
                    ids.iter().for_each(|id| ledger.forget(id))
                }
                (Ok(()), _) => ledger.settle(ids, &how),
                (Err(_), Some(failed)) => ledger.settle(ids, failed),
                (Err(_), None) => {}
            }
        }
        stored?;

        for (inbox, reply) in self.replies {
            // the transaction has committed, also if the grant was withdrawn meanwhile
            let _ = by.reply(inbox, reply).await;
        }
        Ok(())
    }

    async fn store(&mut self, by: &QueueClient) -> Result<(), Error> {
        let QueueClient { gateway, transaction_ids: ids, session, namespace, .. } = by;
        let broker = gateway.broker();
        let publishes = std::mem::take(&mut self.publishes)
            .into_values()
            .filter(|to| broker.has_topic(to.topic_id));
        let acks = self.acks().into_iter().filter(|ack| broker.has_topic(ack.at.topic_id));
        let commit = NativeCommit {
            publishes: publishes.collect(),
            acks: acks.collect(),
            waits: true,
            ..Default::default()
        };
        if commit.publishes.is_empty() && commit.acks.is_empty() {
            return Ok(());
        }
        let session = &Session { is_authorized: true, ..session.clone() };
        let deadline = Instant::now() + PATIENCE;
        let mut backoff = follow::backoff();
        let unused = ids.0.lock().get_mut(namespace).and_then(Vec::pop);
        let mut id = unused.unwrap_or_else(|| {
            let name = format!("{namespace}/amqp-{}", TransactionName::random_id());
            Id { name: TransactionName::new(name), next: None }
        });
        let mut is_first = true;
        let outcome = loop {
            let attempt = async {
                let (epoch, sequence) = match id.next {
                    Some(next) => next,
                    None => {
                        *id.next.insert((broker.transactions.init(session, &id.name).await?, 1))
                    }
                };
                let commit = NativeCommit { epoch, sequence, ..commit.clone() };
                broker.transactions.commit(session, &id.name, commit).await
            };
            match attempt.await {
                // nothing was stored under it; after a repetition, something may have been
                Err(Error {
                    kind: ErrorKind::TransactionalIdExpired | ErrorKind::ProducerFenced,
                    ..
                }) if is_first => id.next = None,
                Err(error) if is_passing(&error) && Instant::now() < deadline => {
                    sleep(backoff.next().unwrap_or(BACKOFF_MAX)).await;
                }
                outcome => break outcome,
            }
            is_first = false;
        };
        id.next =
            id.next.filter(|_| outcome.is_ok()).map(|(epoch, sequence)| (epoch, sequence + 1));
        let mut all = ids.0.lock();
        let idle = all.entry(namespace.to_owned()).or_default();
        if idle.len() < IDLE_IDS_MAX {
            idle.push(id);
        }
        outcome
    }
}
