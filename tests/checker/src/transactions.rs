//! Compares a history of transactions with the final logs. Partitions are lists, and offsets give
//! their order. A commit without an answer counts as committed if the logs have any of its records.
//!
//! - `torn`: the logs have some records of a committed transaction, and lack others. If they lack
//!   all, these are `lost`.
//! - `aborted-read` (G1a): a reader received a record of a transaction that is not committed.
//! - `intermediate-read` (G1b): a reader received a record of a committed transaction at a position
//!   where it did not stay. Seeing only the first records of a transaction is allowed.
//! - `cycle` (G0, G1c): the promised orders contradict each other. A transaction follows the
//!   earlier ones of its transactional id, and those whose records its producer has read. Offsets
//!   order only the transactions of one id: others may reach two partitions in different orders,
//!   even if one has read from the other. Only one cycle is reported.
//! - `double-ack`: two committed transactions acknowledge one message of a subscription.
//! - `resurrected`: the logs have a record of a transaction whose producer was told of its abort.
//! - `undecided-seen`: a record was visible before its producer asked for the commit.
//!
//! Read skew is no verdict, because no reader is promised one view of several partitions. Logs do
//! not show whether an acknowledgement took effect, so the caller has to check the backlog.

use crate::{Final, LeaseKey, Log, RecordPosition, Report, TransactionId, Verdict};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

/// One observation of a client. `V` identifies a record, which is published once. All events but
/// `Read` and `Begun` concern the client's latest transaction.
#[derive(Clone, Debug)]
pub enum TransactionEvent<V> {
    /// The client received a record, inside or outside of a transaction.
    Read { at: RecordPosition, value: V },
    /// The client begins a transaction.
    Begun,
    /// The client adds a record.
    Published { value: V },
    /// The client adds the acknowledgement of a message.
    Acknowledged { message: LeaseKey },
    /// The client is about to ask for the commit. The outcome is unknown unless an answer follows.
    Committing,
    /// The client was told that the transaction is committed.
    Committed,
    /// The client was told that the transaction is not committed and never will be.
    Aborted,
}

/// The observations of all clients in the order of one observer. A client stands for one
/// transactional id, or only reads.
#[derive(Clone, Debug)]
pub struct TransactionHistory<V>(Vec<(u64, TransactionEvent<V>)>);

impl<V> Default for TransactionHistory<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<V: Clone + Ord + Debug> TransactionHistory<V> {
    /// Appends an observation of a client.
    pub fn push(&mut self, client: u64, event: TransactionEvent<V>) {
        self.0.push((client, event));
    }

    /// Compares the history with the final logs. These must be complete, and be read after the last
    /// transaction has ended. Partitions of different topics need different numbers.
    ///
    /// # Panics
    /// If a client uses a transaction before it has begun one.
    pub fn check(&self, logs: &[Log<V>]) -> Report<V> {
        let mut out = Vec::new();
        let fin = Final::of(logs, &mut out);
        let run = Run::of(self, &fin);
        run.check_logs(&mut out);
        run.check_reads(&mut out);
        run.check_acknowledgements(&mut out);
        out.extend(run.cycle().map(|transactions| Verdict::Cycle { transactions }));
        Report(out)
    }
}

/// What a client knows of its transaction.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Open,
    Unknown,
    Committed,
    Aborted,
}

struct Transaction<'a, V> {
    id: TransactionId,
    state: State,
    /// The client's previous transaction.
    previous: Option<usize>,
    /// What the client has read between its previous request for a commit and this one.
    inputs: Vec<&'a V>,
    outputs: Vec<&'a V>,
    acknowledged: BTreeSet<LeaseKey>,
}

struct Read<'a, V> {
    at: RecordPosition,
    value: &'a V,
    /// Whether the commit of the record had been asked for.
    is_after_request: bool,
}

/// A history by transactions, which refer to each other by their index.
struct Run<'a, V> {
    transactions: Vec<Transaction<'a, V>>,
    writers: BTreeMap<&'a V, usize>,
    reads: Vec<Read<'a, V>>,
    fin: &'a Final<V>,
}

impl<'a, V: Clone + Ord> Run<'a, V> {
    fn of(history: &'a TransactionHistory<V>, fin: &'a Final<V>) -> Self {
        let mut all = Vec::<Transaction<'a, V>>::new();
        let mut writers = BTreeMap::new();
        let mut reads = Vec::new();
        let mut latest = BTreeMap::new();
        let mut inputs = BTreeMap::<u64, Vec<&V>>::new();
        let mut requested = BTreeSet::<&V>::new();
        for (client, event) in &history.0 {
            match event {
                TransactionEvent::Read { at, value } => {
                    let is_after_request = requested.contains(value);
                    reads.push(Read { at: *at, value, is_after_request });
                    inputs.entry(*client).or_default().push(value);
                }
                TransactionEvent::Begun => {
                    let previous = latest.insert(client, all.len());
                    let number = previous.map_or(0, |previous| all[previous].id.number + 1);
                    all.push(Transaction {
                        id: TransactionId { client: *client, number },
                        state: State::Open,
                        previous,
                        inputs: Vec::new(),
                        outputs: Vec::new(),
                        acknowledged: BTreeSet::new(),
                    });
                }
                TransactionEvent::Published { value } => {
                    writers.insert(value, latest[client]);
                    all[latest[client]].outputs.push(value);
                }
                TransactionEvent::Acknowledged { message } => {
                    all[latest[client]].acknowledged.insert(*message);
                }
                TransactionEvent::Committing => {
                    let transaction = &mut all[latest[client]];
                    transaction.state = State::Unknown;
                    transaction.inputs.extend(inputs.remove(client).unwrap_or_default());
                    requested.extend(&transaction.outputs);
                }
                TransactionEvent::Committed => all[latest[client]].state = State::Committed,
                TransactionEvent::Aborted => all[latest[client]].state = State::Aborted,
            }
        }
        for transaction in all.iter_mut().filter(|one| one.state == State::Unknown) {
            let is_stored = transaction.outputs.iter().any(|value| fin.places.contains_key(value));
            transaction.state = if is_stored { State::Committed } else { State::Aborted };
        }
        Self { transactions: all, writers, reads, fin }
    }

    fn state_of(&self, value: &V) -> Option<State> {
        self.writers.get(value).map(|writer| self.transactions[*writer].state)
    }

    fn committed(&self) -> impl Iterator<Item = &Transaction<'a, V>> {
        self.transactions.iter().filter(|one| one.state == State::Committed)
    }

    fn check_logs(&self, out: &mut Vec<Verdict<V>>) {
        for (&at, value) in &self.fin.values {
            out.push(match self.state_of(value) {
                None => Verdict::Invented { value: value.clone(), at },
                Some(State::Open) => Verdict::UndecidedSeen { value: value.clone(), at },
                Some(State::Aborted) => Verdict::Resurrected { value: value.clone(), at },
                Some(State::Committed | State::Unknown) => continue,
            });
        }
        for transaction in self.committed() {
            let outputs = transaction.outputs.iter().copied();
            let missing = outputs.filter(|value| !self.fin.places.contains_key(value));
            let missing: Vec<V> = missing.cloned().collect();
            if missing.len() == transaction.outputs.len() {
                out.extend(missing.into_iter().map(|value| Verdict::NotStored { value }));
            } else if !missing.is_empty() {
                out.push(Verdict::Torn { transaction: transaction.id, missing });
            }
        }
    }

    fn check_reads(&self, out: &mut Vec<Verdict<V>>) {
        for &Read { at, value, is_after_request } in &self.reads {
            let has_stayed = self.fin.values.get(&at) == Some(value);
            let value = value.clone();
            out.push(match self.state_of(&value) {
                None => Verdict::Invented { value, at },
                Some(State::Aborted) => Verdict::AbortedRead { value, at },
                _ if !is_after_request => Verdict::UndecidedSeen { value, at },
                _ if !has_stayed => Verdict::IntermediateRead { value, at },
                _ => continue,
            });
        }
    }

    fn check_acknowledgements(&self, out: &mut Vec<Verdict<V>>) {
        let mut owners = BTreeMap::new();
        for transaction in self.committed() {
            for &message in &transaction.acknowledged {
                if let Some(other) = owners.insert(message, transaction.id) {
                    out.push(Verdict::DoubleAck { message, transactions: (other, transaction.id) });
                }
            }
        }
    }

    /// Returns for each transaction those that precede it.
    fn predecessors(&self) -> Vec<Vec<usize>> {
        let writer = |value: &V| {
            let writer = self.writers.get(value).copied();
            writer.filter(|writer| self.transactions[*writer].state == State::Committed)
        };
        let mut all: Vec<Vec<usize>> = Vec::new();
        for transaction in &self.transactions {
            let read_from = transaction.inputs.iter().copied().filter_map(writer);
            all.push(read_from.chain(transaction.previous).collect());
        }
        let mut last = BTreeMap::new();
        for (at, value) in &self.fin.values {
            let Some(later) = writer(value) else { continue };
            let earlier = last.insert((at.partition, self.transactions[later].id.client), later);
            all[later].extend(earlier.filter(|earlier| *earlier != later));
        }
        all
    }

    /// Searches depth first, without recursion: a path can be as long as the history.
    fn cycle(&self) -> Option<Vec<TransactionId>> {
        let mut unexplored = self.predecessors();
        let mut is_on_path = vec![false; unexplored.len()];
        for start in 0..unexplored.len() {
            let mut path = vec![start];
            while let Some(&last) = path.last() {
                is_on_path[last] = true;
                match unexplored[last].pop() {
                    Some(earlier) if is_on_path[earlier] => {
                        let cycle = path.iter().skip_while(|index| **index != earlier);
                        return Some(cycle.map(|index| self.transactions[*index].id).collect());
                    }
                    Some(earlier) => path.push(earlier),
                    None => {
                        is_on_path[last] = false;
                        path.pop();
                    }
                }
            }
        }
        None
    }
}
