//! Requests of the engine to other brokers.

use super::driver::Applied;
use crate::error::Error;
use crate::quota::Demand;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::command::Command;
use weir_core::machine::metadata::state::Broker;
use weir_records::Record;

/// Timeout of a question to a leader.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Size limit of a batch that a broker publishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The limit that the topic has for clients.
    Topic,
    /// The limit of any topic, and the headers that brokers add. It applies to messages that were
    /// accepted before, perhaps by a topic with a higher limit or when this topic had one.
    Carried,
}

/// A batch to append at the leader of its partition.
#[derive(Clone, Debug)]
pub struct Forwarded {
    /// Full name of the topic.
    pub topic: String,
    /// Partition of the topic.
    pub partition: u32,
    /// The batch.
    pub batch: Bytes,
    /// Size limit of the batch.
    pub limit: Limit,
}

/// The committed offsets of a consumer group in the partitions that one broker leads.
#[derive(Clone, Debug)]
pub struct GroupPositions {
    /// Full name of the group.
    pub name: String,
    /// Number of its members.
    pub members: usize,
    /// Offsets, by the Raft group of their partition.
    pub offsets: BTreeMap<RaftGroupId, u64>,
}

/// Connections to other brokers. Errors keep the kind that the other broker reported. If it does
/// not answer, the kind is `LeaderUnreachable`.
pub trait Remote: Send + Sync {
    /// Appends a batch at the `leader` of its partition. Returns its base offset.
    fn forward(&self, leader: &Broker, batch: Forwarded) -> BoxFuture<'_, Result<u64, Error>>;

    /// Proposes a metadata command at the leader of the metadata group.
    fn propose(
        &self,
        controller: &Broker,
        command: Command,
    ) -> BoxFuture<'_, Result<Applied, Error>>;

    /// Passes a reply to the broker at which its requester has an inbox.
    fn pass_reply(
        &self,
        to: &Broker,
        address: String,
        reply: Record,
    ) -> BoxFuture<'_, Result<(), Error>>;

    /// Asks a `leader` for the commit indexes of the groups that it leads and that have a replica
    /// here.
    fn committed(&self, leader: &Broker) -> BoxFuture<'_, Result<Vec<(RaftGroupId, u64)>, Error>>;

    /// Asks a `leader` for the partitions that it leads and in which a subscription has a position.
    fn positioned(
        &self,
        leader: &Broker,
        subscription: SubscriptionId,
    ) -> BoxFuture<'_, Result<Vec<RaftGroupId>, Error>>;

    /// Asks a `coordinator` for the offsets of consumer groups in the partitions led here. Without
    /// `names`, it reports the groups that have metrics of their own.
    fn group_positions(
        &self,
        coordinator: &Broker,
        names: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<GroupPositions>, Error>>;

    /// Passes an encoded request about a transaction to a `leader`, and returns its answer.
    fn transact(&self, leader: &Broker, errand: Bytes) -> BoxFuture<'_, Result<Bytes, Error>>;

    /// Passes an encoded question of a survey to a broker, and returns its answer.
    fn survey(&self, broker: &Broker, question: Bytes) -> BoxFuture<'_, Result<Bytes, Error>>;

    /// Passes an encoded question to a broker's archiver, and returns its answer. That may take as
    /// long as an upload.
    fn archive(&self, broker: &Broker, question: Bytes) -> BoxFuture<'_, Result<Bytes, Error>>;

    /// Lets another broker wait briefly for a version of the metadata. Returns the one that it has.
    fn await_version(&self, at: &Broker, version: u64) -> BoxFuture<'_, Result<u64, Error>>;

    /// Reports this broker's demand for quotas to another one.
    fn report_demand(&self, to: &Broker, demands: &[Demand]) -> BoxFuture<'_, Result<(), Error>>;
}

/// Waits for the answer of a leader about its groups. Returns an empty list if the leader refuses
/// or does not answer in time; callers repeat the question.
pub(crate) async fn ask<T>(
    leader: &Broker,
    subject: &str,
    answer: BoxFuture<'_, Result<Vec<T>, Error>>,
) -> Vec<T> {
    try_ask(leader, subject, answer).await.unwrap_or_default()
}

/// As [`ask`], but returns `None` without an answer.
pub(crate) async fn try_ask<T>(
    leader: &Broker,
    subject: &str,
    answer: BoxFuture<'_, Result<T, Error>>,
) -> Option<T> {
    match tokio::time::timeout(ANSWER_TIMEOUT, answer).await {
        Ok(Ok(answer)) => Some(answer),
        Ok(Err(error)) => {
            tracing::debug!(peer = leader.id, %error, "cannot get {subject}");
            None
        }
        Err(_) => None,
    }
}
