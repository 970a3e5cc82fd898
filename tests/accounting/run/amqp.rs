//! Publishing and consuming over AMQP 0-9-1.

use super::link::{ConsumerLink, PublisherLink};
use super::scene::{Scene, body, id_of};
use crate::history::{ConsumerId, Content, Message, MessageId, Receipt};
use crate::scenario::steps::{Burst, Manner, Settlement, Worker};
use anyhow::{Result, anyhow, bail, ensure};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use weir_amqp_client::methods::*;
use weir_amqp_client::{Array, Client, Closed, Properties, Received, Table, Value, short, table};

/// Headers that only the envelope determines. A worker forwards all others.
const ENVELOPE_HEADERS: [&str; 4] = ["weir-key", "color", "CC", "x-delay"];

pub(super) struct AmqpLink {
    client: Client,
    is_transactional: bool,
    published: u64,
    /// By delivery tag.
    unconfirmed: BTreeMap<u64, MessageId>,
    /// Deliveries that have arrived during a call.
    deliveries: VecDeque<Received>,
}

fn closed(Closed(code, text): Closed) -> anyhow::Error {
    anyhow!("{code} {text}")
}

impl AmqpLink {
    async fn open(scene: &Scene, broker: usize, is_transactional: bool) -> Result<Self> {
        let mut client = Client::connect(scene.ports[broker].amqp).await.map_err(closed)?;
        let select: Method<'_> =
            if is_transactional { TxSelect {}.into() } else { ConfirmSelect::default().into() };
        client.call(select).await.map_err(closed)?;

        Ok(Self {
            client,
            is_transactional,
            published: 0,
            unconfirmed: BTreeMap::new(),
            deliveries: VecDeque::new(),
        })
    }

    async fn response(&mut self) -> Result<Received> {
        loop {
            let received = self.client.receive().await.map_err(closed)?;
            match received.method() {
                Method::BasicDeliver(_) => self.deliveries.push_back(received),
                Method::BasicCancel(_) => bail!("the broker has cancelled the consumer"),
                Method::ConnectionBlocked(_) | Method::ConnectionUnblocked(_) => {}
                _ => return Ok(received),
            }
        }
    }

    async fn call(&mut self, method: impl Into<Method<'_>>) -> Result<()> {
        self.client.send(method).await;
        self.response().await.map(drop)
    }

    async fn send(&mut self, scene: &Scene, id: MessageId, input: Option<&Received>) {
        let Message { node, envelope, .. } = scene.message(id);

        let mut headers = table(&[
            ("weir-key", Value::Text(envelope.key.as_bytes())),
            ("color", Value::Text(envelope.color.as_bytes())),
        ]);
        if let Some(key) = envelope.cc {
            let mut keys = Vec::new();
            Value::Text(key.as_bytes()).encode(&mut keys);
            Value::Array(Array::decode(&keys).unwrap()).encode_as(short("CC"), &mut headers);
        }
        if let Some(delay) = envelope.exchange_delay {
            Value::I64(delay.as_millis() as i64).encode_as(short("x-delay"), &mut headers);
        }
        let inherited = input.and_then(|input| input.properties().headers);
        for (name, value) in inherited.into_iter().flat_map(Table::entries) {
            if ENVELOPE_HEADERS.iter().all(|own| own.as_bytes() != name.bytes()) {
                value.encode_as(name, &mut headers);
            }
        }

        let expiration = envelope.lifetime.map(|lifetime| lifetime.as_millis().to_string());
        let properties = Properties {
            headers: Some(Table::decode(&headers).unwrap()),
            priority: envelope.priority,
            expiration: expiration.as_deref().map(short),
            ..Default::default()
        };
        let name = scene.arrangement.node_name(node);
        let address = match scene.arrangement.exchange(node) {
            Some(_) => (name.as_str(), envelope.routing_key.unwrap_or_default()),
            None => ("", name.as_str()),
        };

        self.published += 1;
        self.unconfirmed.insert(self.published, id);
        self.client.publish(address, properties, &body(id, &envelope)).await;
    }

    /// Commits, or waits for the confirms, and records the receipts.
    async fn confirm(&mut self, scene: &Scene) -> Result<()> {
        if self.is_transactional {
            self.call(TxCommit {}).await?;
            scene.conclude(std::mem::take(&mut self.unconfirmed).into_values(), Receipt::Confirmed);
        }

        while !self.unconfirmed.is_empty() {
            let (last, is_multiple, receipt) = match self.response().await?.method() {
                Method::BasicAck(ack) => (ack.delivery_tag, ack.multiple, Receipt::Confirmed),
                Method::BasicNack(nack) => (nack.delivery_tag, nack.multiple, Receipt::Nacked),
                other => panic!("{other:?} instead of a confirm"),
            };
            let first = if is_multiple { 0 } else { last };
            let answered = self.unconfirmed.extract_if(first..=last, |_, _| true);
            scene.conclude(answered.map(|(_, id)| id), receipt);
        }
        Ok(())
    }
}

impl PublisherLink for AmqpLink {
    async fn connect(scene: &Scene, burst: &Burst) -> Result<Self> {
        let is_transactional = matches!(burst.manner, Manner::Committed | Manner::RolledBack);
        Self::open(scene, burst.amqp_broker.unwrap(), is_transactional).await
    }

    async fn publish(
        &mut self,
        scene: &Scene,
        burst: &Burst,
        batch: Range<MessageId>,
    ) -> Result<()> {
        for id in batch {
            self.send(scene, id, None).await;
        }
        if burst.manner == Manner::RolledBack {
            self.call(TxRollback {}).await?;
            self.unconfirmed.clear();
        }
        self.confirm(scene).await
    }
}

impl ConsumerLink for AmqpLink {
    type Input = Received;

    async fn attach(scene: &Scene, worker: &Worker, _: ConsumerId) -> Result<Self> {
        let mut link = Self::open(scene, worker.broker, worker.is_transactional).await?;
        let queue = scene.arrangement.subscription_name(worker.subscription);
        link.client.consume(&queue, worker.prefetch).await.map_err(closed)?;
        Ok(link)
    }

    async fn receive(&mut self) -> Result<(Content, Received)> {
        let input = match self.deliveries.pop_front() {
            Some(input) => input,
            None => self.client.receive().await.map_err(closed)?,
        };
        ensure!(matches!(input.method(), Method::BasicDeliver(_)), "{:?}", input.method());

        let headers = input.properties().headers.into_iter().flat_map(Table::entries);
        let marks = headers.filter_map(|(name, value)| match value {
            Value::Text(text) if name.bytes().starts_with(b"x-last-death") => {
                Some(format!("{}={}", name.bytes().escape_ascii(), text.escape_ascii()))
            }
            _ => None,
        });
        let content = Content {
            message: id_of(&input.body),
            is_redelivered: Some(input.delivery().1),
            marks: marks.collect(),
            ..Default::default()
        };
        Ok((content, input))
    }

    async fn settle(&mut self, input: Received, settlement: Settlement) -> Result<()> {
        let (delivery_tag, _) = input.delivery();
        let requeue = settlement == Settlement::Requeue;
        match settlement {
            Settlement::Ack => self.client.ack(delivery_tag).await,
            _ => self.client.send(BasicReject { delivery_tag, requeue }).await,
        }

        if self.is_transactional {
            self.call(TxCommit {}).await?;
        }
        Ok(())
    }

    async fn forward(&mut self, scene: &Scene, input: Received, output: MessageId) -> Result<()> {
        self.client.ack(input.delivery().0).await;
        self.send(scene, output, Some(&input)).await;
        self.confirm(scene).await
    }

    async fn close(mut self) -> Result<()> {
        self.call(ChannelClose::default()).await
    }
}
