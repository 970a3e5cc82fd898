//! Transactions of Kafka's producers, whose batches are in their partitions before the decision.

use super::{TransactionName, Transactions};
use crate::engine::TopicPartition;
use crate::error::{Error, ErrorKind};
use crate::groups::GroupName;
use crate::names::check_not_internal;
use futures::future::BoxFuture;
use weir_core::ids::BrokerId;
use weir_core::machine::channel::Step;
use weir_core::machine::coordinator::transactions::records::ProducerEpoch;
use weir_core::machine::coordinator::transactions::requests::*;
use weir_core::node::Node;
use weir_security::producer::NUMBERS;
use weir_security::{Action, Session};

pub use weir_core::machine::partition::PartitionProducer;

impl Transactions {
    /// Returns the broker that coordinates a transactional id.
    pub async fn find(&self, session: &Session, name: &TransactionName) -> Result<BrokerId, Error> {
        self.authorize(session, Action::Describe, name)?;
        self.groups.leader_of(self.coordinator(name).await?).await
    }

    /// Starts a producer, and fences the earlier ones. `current` is a producer that wants another
    /// epoch after an error.
    pub fn init_producer<'a>(
        &'a self,
        session: &'a Session,
        name: &'a TransactionName,
        timeout_ms: u64,
        current: Option<ProducerEpoch>,
    ) -> BoxFuture<'a, Result<ProducerEpoch, Error>> {
        Box::pin(async move {
            self.admit(session, Action::Publish, name).await?;
            let max_ms = self.engine.settings.borrow().kafka.max_transaction_timeout_ms;
            if !(1..=max_ms).contains(&timeout_ms) {
                let text = format!(
                    "the timeout of transactions is out of bounds; use 1 to {max_ms} ms, or raise \
                     kafka.maxTransactionTimeoutMs"
                );
                return Err(Error::new(ErrorKind::InvalidTransaction, text));
            }
            let spare_id = self.engine.next_producer_id(session).await?;
            let init = Init { spare_id, owner: spare_id / NUMBERS, timeout_ms, current };
            Ok(self.ask(name, TransactionCall::Init(init)).await?.producer)
        })
    }

    /// Fails as [`Self::enlist`] would because of one partition.
    pub fn check_partition(&self, session: &Session, at: &TopicPartition) -> Result<(), Error> {
        self.participant(session, at).map(drop)
    }

    fn participant(&self, session: &Session, at: &TopicPartition) -> Result<Step, Error> {
        check_not_internal(&at.topic)?;
        let found =
            self.engine.resolve_partition(session, Action::Publish, &at.topic, at.partition);
        Ok(Step { target: found?.of_topic(at.topic_id)?.group.0, ..Default::default() })
    }

    /// Adds partitions, and the offsets of a consumer group, to the transaction of a producer. The
    /// first call begins it. They accept its batches and offsets once this has returned.
    pub fn enlist<'a>(
        &'a self,
        session: &'a Session,
        name: &'a TransactionName,
        producer: ProducerEpoch,
        partitions: &'a [TopicPartition],
        group: Option<&'a GroupName>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.admit(session, Action::Publish, name).await?;
            let participants = partitions.iter().map(|at| self.participant(session, at));
            let mut participants = participants.collect::<Result<Vec<_>, _>>()?;
            if let Some(group) = group {
                self.check_group(session, group)?;
                let target = self.groups.shard_or_create(group.full()).await?.0;
                participants.push(Step {
                    target,
                    group: group.full().into(),
                    ..Default::default()
                });
            }
            let enlist = Enlist { producer, participants, author: self.grantee(session) };
            self.ask(name, TransactionCall::Enlist(enlist)).await.map(drop)
        })
    }

    /// Fails as [`Self::enlist`] would because of a consumer group.
    pub fn check_group(&self, session: &Session, group: &GroupName) -> Result<(), Error> {
        self.groups.authorize(session, Action::Consume, group)
    }

    /// Commits or aborts the transaction of a producer. Returns the identity with which it
    /// continues, which is another one if it `bumps` its epoch with each transaction.
    pub fn end<'a>(
        &'a self,
        session: &'a Session,
        name: &'a TransactionName,
        producer: ProducerEpoch,
        commits: bool,
        bumps: bool,
    ) -> BoxFuture<'a, Result<ProducerEpoch, Error>> {
        Box::pin(async move {
            self.admit(session, Action::Publish, name).await?;
            let spare_id = match bumps && producer.epoch >= KAFKA_EPOCH_MAX {
                true => self.engine.next_producer_id(session).await?,
                false => 0,
            };
            let end = End { producer, commits, bumps, spare_id };
            Ok(self.ask_to_decide(session, name, TransactionCall::End(end)).await?.producer)
        })
    }

    /// Lists the producers that a partition remembers. It must be led here.
    pub async fn producers(
        &self,
        session: &Session,
        at: &TopicPartition,
    ) -> Result<Vec<PartitionProducer>, Error> {
        let found =
            self.engine.resolve_partition(session, Action::Read, &at.topic, at.partition)?;
        let group = found.of_topic(at.topic_id)?.group;
        self.engine.led_partition(group).await?;
        let read = move |node: &Node| Some(node.group(group)?.machine().partition()?.clients());
        self.engine
            .driver
            .inspect_group(group, read)
            .await?
            .ok_or_else(|| self.engine.view.not_leader(group))
    }
}
