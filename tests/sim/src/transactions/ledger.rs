//! What producers and readers have learned about each transaction. No two may contradict each other.

use super::requests::{Kind, Request};
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_core::batch::{HEADER_BYTES, ProducerStamp, synthetic};
use weir_core::effects::Reply;
use weir_core::ids::RaftGroupId;
use weir_core::machine::coordinator::transactions::records::ProducerEpoch;
use weir_core::replica::tail::LogBatch;

/// The content of a transaction's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Content {
    /// Number of the transaction.
    pub(super) number: usize,
    /// Offset of the message that it acknowledges.
    pub(super) input: Option<u64>,
}

impl Content {
    pub(super) fn batch(self, by: Option<ProducerStamp>) -> Bytes {
        let words = [self.number as u64, self.input.unwrap_or(u64::MAX)];
        synthetic(1, by, words.map(u64::to_be_bytes).as_flattened()).into()
    }

    /// Returns `None` for a batch that is hidden.
    pub(super) fn of(batch: &LogBatch) -> Option<Self> {
        let ([number, input], _) = batch.data[HEADER_BYTES..].as_chunks() else { return None };
        let input = Some(u64::from_be_bytes(*input)).filter(|input| *input != u64::MAX);
        Some(Self { number: u64::from_be_bytes(*number) as usize, input })
    }
}

#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) kind: Kind,
    pub(super) name: &'static str,
    producer: ProducerEpoch,
    /// Whether its producer wants to commit it.
    pub(super) commits: bool,
    /// Whether its half message is known to be stored.
    pub(super) is_prepared: bool,
    /// Whether it began in a cluster that was recovered from an earlier point.
    pub(super) may_be_lost: bool,
    /// Whether a request to commit it was sent.
    may_be_committed: bool,
    /// True if it is known to be committed.
    outcome: Option<bool>,
}

impl Transaction {
    pub(super) fn new(
        kind: Kind,
        name: &'static str,
        producer: ProducerEpoch,
        commits: bool,
    ) -> Self {
        Self {
            kind,
            name,
            producer,
            commits,
            is_prepared: false,
            may_be_lost: false,
            may_be_committed: false,
            outcome: None,
        }
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    transactions: Vec<Transaction>,
    /// What readers have seen at each offset of each partition.
    seen: BTreeMap<(RaftGroupId, u64), Option<Content>>,
}

impl Ledger {
    /// Returns the number of a new transaction.
    pub(super) fn add(&mut self, transaction: Transaction) -> usize {
        self.transactions.push(transaction);
        self.transactions.len() - 1
    }

    pub(super) fn get(&self, number: usize) -> &Transaction {
        &self.transactions[number]
    }

    pub(super) fn len(&self) -> usize {
        self.transactions.len()
    }

    /// Any transaction may have been lost with its cluster.
    pub(super) fn forget_outcomes(&mut self) {
        self.seen.clear();
        for transaction in &mut self.transactions {
            transaction.outcome = None;
            transaction.may_be_lost = true;
        }
    }

    pub(super) fn prepared(&mut self, number: usize) {
        self.transactions[number].is_prepared = true;
    }

    pub(super) fn sends(&mut self, request: &Request) {
        if let Some((number, true)) = request.decides {
            self.transactions[number].may_be_committed = true;
        }
    }

    /// A decision that is accepted is the outcome, however late it arrives.
    pub(super) fn answered(&mut self, request: &Request, reply: &Reply) {
        if let (Some((number, commits)), Reply::Transaction(outcome)) = (request.decides, reply)
            && outcome.is_ok()
        {
            self.conclude(number, commits);
        }
    }

    pub(super) fn conclude(&mut self, number: usize, is_committed: bool) {
        let one = &mut self.transactions[number];
        assert!(one.may_be_committed || !is_committed, "{number} is undecided, yet seen: {one:?}");
        let known = *one.outcome.get_or_insert(is_committed);
        assert_eq!(known, is_committed, "transaction {number} has two outcomes: {one:?}");
    }

    /// Aborts what the predecessors of a producer have not asked to commit yet.
    pub(super) fn fence(&mut self, name: &str, by: ProducerEpoch) {
        let is_fenced = |one: &&mut Transaction| {
            one.name == name && one.producer.id == by.id && one.producer.epoch < by.epoch
        };
        let fenced = self.transactions.iter_mut().filter(is_fenced);
        fenced.filter(|one| !one.may_be_committed).for_each(|one| one.outcome = Some(false));
    }

    /// A reader sees only committed transactions, and the same as all others.
    pub(super) fn saw(&mut self, partition: RaftGroupId, batch: &LogBatch) {
        let (content, offset) = (Content::of(batch), batch.base_offset);
        let first = *self.seen.entry((partition, offset)).or_insert(content);
        assert_eq!(first, content, "readers disagree about offset {offset} of {partition}");
        content.inspect(|content| self.conclude(content.number, true));
    }
}
