//! Publishing and consuming with the Rust client.

use super::link::{ConsumerLink, PublisherLink};
use super::scene::{Scene, body, id_of};
use crate::history::{ConsumerId, Content, MessageId, Receipt};
use crate::scenario::steps::{Burst, Manner, Settlement, Worker};
use anyhow::{Context as _, Result};
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};
use weir_checker::RecordPosition;
use weir_client::producer::Producer;
use weir_client::schedule::schedule;
use weir_client::subscriber::{Delivered, Options, Subscriber};
use weir_client::transaction::{CommitError, TransactionalProducer};
use weir_client::{Error, Record};

const EXPIRES: &str = "weir-expires-ms";
const MARKS: [&str; 3] = ["weir-dead-subscription", "weir-dead-reason", "weir-only-for"];

pub(super) fn topic_of(scene: &Scene, id: MessageId) -> String {
    scene.arrangement.node_name(scene.message(id).node)
}

pub(super) fn record(scene: &Scene, id: MessageId) -> Record {
    let envelope = scene.message(id).envelope;
    let now = UNIX_EPOCH.elapsed().unwrap();
    let mut record = Record {
        key: Some(envelope.key.into()),
        value: Some(body(id, &envelope).into()),
        headers: Vec::new(),
        timestamp_ms: now.as_millis() as i64,
    };

    record.set_header("color", envelope.color);
    if let Some(priority) = envelope.priority {
        record.set_header("weir-priority", priority.to_string());
    }
    if let Some(lifetime) = envelope.lifetime {
        record.set_header(EXPIRES, (now + lifetime).as_millis().to_string());
    }
    record
}

pub(super) fn forwarded(scene: &Scene, input: &Record, output: MessageId) -> Record {
    Record { headers: input.headers.clone(), ..record(scene, output) }
}

pub(super) fn content(record: &Record, partition: u32, offset: u64) -> Content {
    let mark = |name| Some(format!("{name}={}", record.header(name)?.escape_ascii()));
    Content {
        message: id_of(record.value.as_deref().unwrap_or_default()),
        is_redelivered: None,
        position: Some(RecordPosition { partition, offset }),
        has_expiry: record.header(EXPIRES).is_some(),
        marks: MARKS.into_iter().filter_map(mark).collect(),
    }
}

pub(super) fn receipt<T>(result: Result<T, Error>) -> Receipt {
    match result {
        Ok(_) => Receipt::Confirmed,
        Err(error) if error.reason() == "BACKLOG_FULL" => Receipt::Nacked,
        Err(error) => Receipt::Unknown(error.to_string()),
    }
}

fn commit_receipt(result: &Result<(), CommitError>) -> Receipt {
    match result {
        Ok(()) => Receipt::Confirmed,
        Err(CommitError::Aborted(error)) => Receipt::Aborted(error.to_string()),
        Err(error) => Receipt::Unknown(error.to_string()),
    }
}

impl PublisherLink for Producer {
    async fn connect(scene: &Scene, burst: &Burst) -> Result<Self> {
        let topic = scene.arrangement.node_name(burst.messages[0].0);
        Ok(Self::open(&scene.client, &topic, Default::default()).await?)
    }

    async fn publish(
        &mut self,
        scene: &Scene,
        burst: &Burst,
        batch: Range<MessageId>,
    ) -> Result<()> {
        let first = scene.message(batch.start);
        if first.is_transactional {
            return transact(scene, burst.manner, batch).await;
        }

        if let Some(delay) = first.envelope.scheduled_in {
            let records = batch.clone().map(|id| (record(scene, id), SystemTime::now() + delay));
            schedule(&scene.client, &topic_of(scene, batch.start), records.collect()).await?;
            scene.conclude(batch, Receipt::Confirmed);
            return Ok(());
        }

        let mut pending = Vec::new();
        for id in batch {
            pending.push((id, self.send(record(scene, id)).await?));
        }
        for (id, position) in pending {
            scene.conclude([id], receipt(position.await));
        }
        Ok(())
    }
}

async fn transact(scene: &Scene, manner: Manner, batch: Range<MessageId>) -> Result<()> {
    let mut producer = scene.client.transactional(&format!("batch{}", batch.start)).await?;
    let mut transaction = producer.begin();
    for id in batch.clone() {
        transaction.publish(&topic_of(scene, id), record(scene, id));
    }

    match manner {
        Manner::RolledBack => transaction.abort(),
        _ => scene.conclude(batch, commit_receipt(&transaction.commit().await)),
    }
    Ok(())
}

pub(super) struct SubscriberLink {
    subscriber: Subscriber,
    producer: Option<TransactionalProducer>,
}

impl ConsumerLink for SubscriberLink {
    type Input = Delivered;

    async fn attach(scene: &Scene, worker: &Worker, id: ConsumerId) -> Result<Self> {
        let consumer = format!("consumer{id}");
        let producer = match worker.is_transactional {
            true => Some(scene.client.transactional(&consumer).await?),
            false => None,
        };

        let name = scene.arrangement.subscription_name(worker.subscription);
        let options = Options { consumer, credit: worker.prefetch.into(), ..Default::default() };
        Ok(Self { subscriber: Subscriber::open(&scene.client, &name, options).await?, producer })
    }

    async fn receive(&mut self) -> Result<(Content, Delivered)> {
        let input = self.subscriber.next().await.context("the subscription has ended")??;
        let message = &input.message;
        Ok((content(&message.record, message.partition, message.offset), input))
    }

    async fn settle(&mut self, input: Delivered, settlement: Settlement) -> Result<()> {
        match settlement {
            Settlement::Ack => input.ack(),
            Settlement::Requeue => input.nack(None),
            Settlement::Reject => input.reject("flawed"),
        }
        Ok(())
    }

    async fn forward(&mut self, scene: &Scene, input: Delivered, output: MessageId) -> Result<()> {
        let topic = topic_of(scene, output);
        let record = forwarded(scene, &input.message.record, output);

        let Some(producer) = &mut self.producer else {
            let producer = Producer::open(&scene.client, &topic, Default::default()).await?;
            scene.conclude([output], receipt(producer.send(record).await?.await));
            input.ack();
            return Ok(());
        };

        let mut transaction = producer.begin();
        transaction.publish(&topic, record);
        transaction.ack(input);
        let result = transaction.commit().await;
        scene.conclude([output], commit_receipt(&result));
        Ok(result?)
    }

    async fn close(self) -> Result<()> {
        self.subscriber.close().await;
        Ok(())
    }
}
