//! Consuming with `Receive` and ack ids, through the gateway of one broker.

use super::link::ConsumerLink;
use super::native::{content, forwarded, receipt, topic_of};
use super::scene::Scene;
use crate::history::{ConsumerId, Content, MessageId, Receipt};
use crate::scenario::steps::{Settlement, Worker};
use anyhow::{Context as _, Result};
use std::collections::VecDeque;
use weir_client::proto::publisher_client::PublisherClient;
use weir_client::proto::subscriber_client::SubscriberClient;
use weir_client::proto::transactions_client::TransactionsClient;
use weir_client::transport::Transport;
use weir_client::{Error, Record, proto};

/// Reasons for which a commit is certainly aborted.
const CONFLICTS: [&str; 3] = ["RESERVED", "NOT_LEASED", "ALREADY_ACKNOWLEDGED"];

pub(super) struct ReceiveLink {
    transport: Transport,
    subscription: String,
    stream: tonic::Streaming<proto::ReceiveResponse>,
    received: VecDeque<proto::ReceivedMessage>,
    /// The id, epoch and last sequence number of a transactional worker.
    commit: Option<proto::CommitRequest>,
}

pub(super) struct Leased {
    ack_id: String,
    record: Record,
}

impl ConsumerLink for ReceiveLink {
    type Input = Leased;

    async fn attach(scene: &Scene, worker: &Worker, id: ConsumerId) -> Result<Self> {
        let transport =
            scene.client.channel(&scene.ports[worker.broker].native.client.to_string())?;

        let mut commit = None;
        if worker.is_transactional {
            let transactional_id = format!("consumer{id}");
            let request =
                proto::InitTransactionsRequest { transactional_id: transactional_id.clone() };
            let mut transactions = TransactionsClient::new(transport.clone());
            let epoch = transactions.init_transactions(request).await?.into_inner().epoch;
            commit = Some(proto::CommitRequest { transactional_id, epoch, ..Default::default() });
        }

        let subscription = scene.arrangement.subscription_name(worker.subscription);
        let request = proto::ReceiveRequest {
            subscription: subscription.clone(),
            max_outstanding_messages: Some(worker.prefetch.into()),
            ..Default::default()
        };
        let stream = SubscriberClient::new(transport.clone()).receive(request).await?.into_inner();
        Ok(Self { transport, subscription, stream, received: VecDeque::new(), commit })
    }

    async fn receive(&mut self) -> Result<(Content, Leased)> {
        loop {
            if let Some(received) = self.received.pop_front() {
                let record = Record::from(received.message.unwrap());
                let content = content(&record, received.partition, received.offset);
                return Ok((content, Leased { ack_id: received.ack_id, record }));
            }
            let response = self.stream.message().await?.context("the stream has ended")?;
            self.received.extend(response.messages);
        }
    }

    async fn settle(&mut self, input: Leased, settlement: Settlement) -> Result<()> {
        let mut subscriber = SubscriberClient::new(self.transport.clone());
        let subscription = self.subscription.clone();
        let ack_ids = vec![input.ack_id];

        if settlement == Settlement::Ack {
            subscriber
                .acknowledge_ids(proto::AcknowledgeIdsRequest { subscription, ack_ids })
                .await?;
        } else {
            let reject = (settlement == Settlement::Reject).then(|| "flawed".to_owned());
            let request =
                proto::NackIdsRequest { subscription, ack_ids, reject, ..Default::default() };
            subscriber.nack_ids(request).await?;
        }
        Ok(())
    }

    async fn forward(&mut self, scene: &Scene, input: Leased, output: MessageId) -> Result<()> {
        let topic = topic_of(scene, output);
        let messages = vec![forwarded(scene, &input.record, output).into()];

        let Some(commit) = &mut self.commit else {
            let request = proto::PublishRequest { topic, messages, ..Default::default() };
            let result = PublisherClient::new(self.transport.clone()).publish(request).await;
            scene.conclude([output], receipt(result.map_err(Error::from)));
            return self.settle(input, Settlement::Ack).await;
        };

        commit.sequence += 1;
        commit.publishes =
            vec![proto::TransactionPublish { topic, messages, ..Default::default() }];
        commit.acks = vec![proto::TransactionAck {
            subscription: self.subscription.clone(),
            ack_ids: vec![input.ack_id.clone()],
            ..Default::default()
        }];
        let result = TransactionsClient::new(self.transport.clone()).commit(commit.clone()).await;

        match result.map_err(Error::from) {
            Ok(_) => scene.conclude([output], Receipt::Confirmed),
            Err(error) if CONFLICTS.contains(&error.reason()) => {
                scene.conclude([output], Receipt::Aborted(error.reason().to_owned()));
                self.settle(input, Settlement::Requeue).await?;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    async fn close(self) -> Result<()> {
        Ok(())
    }
}
