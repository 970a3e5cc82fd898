//! Offline checker for consistency: compares a history of client observations with the guarantees.
//! The simulation, the system tests and `weir bench verify` share it. It does not depend on the
//! implementation and imports no other crate.
//!
//! A record whose publish received no answer may or may not be stored. Only [`Event::Refused`]
//! excludes that it is stored.

mod deliveries;
mod keys;
pub mod transactions;

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};
use std::fmt::{self, Debug, Display};

/// Position of a record in a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordPosition {
    /// Partition.
    pub partition: u32,
    /// Offset in the partition.
    pub offset: u64,
}

/// The message of a subscription that a consumer leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseKey {
    /// The subscription.
    pub subscription: u64,
    /// Position of the message.
    pub at: RecordPosition,
}

/// One observation of a client. `V` identifies a record. Each record is offered once, by one
/// producer.
#[derive(Clone, Debug)]
pub enum Event<V> {
    /// A producer starts to publish a record, after those that it offered earlier.
    Offered { producer: u64, value: V },
    /// The producer received the acknowledgement that the record is stored.
    Acked { value: V, at: RecordPosition },
    /// The producer received an error which means that the record is not stored and never will be.
    Refused { value: V },
    /// A reader received a record.
    Read { at: RecordPosition, value: V },
    /// A client read the position of a subscription. All records before it are acknowledged.
    Position { subscription: u64, partition: u32, offset: u64 },
    /// A client moved the position of a subscription.
    Sought { subscription: u64, partition: u32, offset: u64 },
    /// A consumer received a message with a lease until `until_ms`. All events use the same clock.
    Leased { lease: LeaseKey, consumer: u64, now_ms: u64, until_ms: u64 },
    /// The consumer returned or acknowledged the message.
    Released { lease: LeaseKey, consumer: u64 },
    /// The producer received an acknowledgement without a position.
    Stored { value: V },
    /// A consumer processes a message. Only [`History::check_deliveries`] uses this event and the
    /// following ones.
    Delivered { value: V },
    /// A message was returned or left to expire, and may be delivered once more.
    Returned { value: V },
    /// The brokers reported no backlog: no message that was delivered so far may be redelivered.
    NoBacklog,
    /// A broker failed. From now on, acknowledgements and leases may be lost.
    BrokerFailed,
}

/// The observations of all clients in the order of one observer: an event that ended before another
/// one began precedes it.
#[derive(Clone, Debug)]
pub struct History<V>(Vec<Event<V>>);

impl<V> Default for History<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

/// Final log of a partition, as one replica or one reader has it. All logs of one partition must
/// agree.
#[derive(Clone, Debug)]
pub struct Log<V> {
    /// Name of the replica or reader, for the report.
    pub of: String,
    /// Partition.
    pub partition: u32,
    /// First retained offset. Records before it are not expected in the log.
    pub start: u64,
    /// Offsets and records in order. Records that are not part of the history may be omitted.
    pub records: Vec<(u64, V)>,
}

/// Identifies a transaction in a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionId {
    /// The client that has begun it.
    pub client: u64,
    /// Number of the transactions that this client has begun before.
    pub number: u64,
}

/// A violated guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict<V> {
    /// An acknowledged record is not stored at the acknowledged position.
    Lost { value: V, at: RecordPosition },
    /// A record is stored more than once.
    Duplicated { value: V, places: Vec<RecordPosition> },
    /// A later record of a producer is stored or delivered before an earlier one.
    Reordered { producer: u64, earlier: V, later: V },
    /// Two different records were observed at one position.
    Diverging { at: RecordPosition, one: V, other: V },
    /// A record that was read is not in the final log.
    Vanished { value: V, at: RecordPosition },
    /// A refused record is in the final log.
    Undead { value: V, at: RecordPosition },
    /// A record in the final log was not offered by any producer.
    Invented { value: V, at: RecordPosition },
    /// The position of a subscription moved back without a seek.
    WentBack { subscription: u64, partition: u32, from: u64, to: u64 },
    /// Two consumers had a lease of the same message at the same time.
    HeldTwice { lease: LeaseKey, consumers: (u64, u64) },
    /// A record that was acknowledged without a position, or delivered, is not in the final log.
    NotStored { value: V },
    /// No consumer processed a stored record.
    Undelivered { value: V },
    /// A message was redelivered without a reason.
    Repeated { value: V },
    /// A compacted log lacks the last record of a key, which is not a tombstone.
    LostKey { of: String, value: V, at: RecordPosition },
    /// A compacted log has a record of a deleted key, and lacks the tombstone.
    Risen { of: String, value: V, at: RecordPosition },
    /// The final logs have only some records of a committed transaction.
    Torn { transaction: TransactionId, missing: Vec<V> },
    /// A record of a transaction that is not committed was read.
    AbortedRead { value: V, at: RecordPosition },
    /// A record of a committed transaction was read at a position where it did not stay.
    IntermediateRead { value: V, at: RecordPosition },
    /// Each transaction follows the next one in a promised order, and the last follows the first.
    Cycle { transactions: Vec<TransactionId> },
    /// Two committed transactions acknowledge the same message.
    DoubleAck { message: LeaseKey, transactions: (TransactionId, TransactionId) },
    /// A record of an aborted transaction is in the final log.
    Resurrected { value: V, at: RecordPosition },
    /// A record was visible before its producer asked for the commit.
    UndecidedSeen { value: V, at: RecordPosition },
}

impl<V> Verdict<V> {
    /// Returns the kind as one word.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Lost { .. } | Self::NotStored { .. } => "lost",
            Self::Undelivered { .. } => "undelivered",
            Self::LostKey { .. } => "lost-key",
            Self::Risen { .. } => "risen",
            Self::Repeated { .. } => "repeated",
            Self::Duplicated { .. } => "duplicated",
            Self::Reordered { .. } => "reordered",
            Self::Diverging { .. } => "diverging",
            Self::Vanished { .. } => "vanished",
            Self::Undead { .. } => "undead",
            Self::Invented { .. } => "invented",
            Self::WentBack { .. } => "went-back",
            Self::HeldTwice { .. } => "held-twice",
            Self::Torn { .. } => "torn",
            Self::AbortedRead { .. } => "aborted-read",
            Self::IntermediateRead { .. } => "intermediate-read",
            Self::Cycle { .. } => "cycle",
            Self::DoubleAck { .. } => "double-ack",
            Self::Resurrected { .. } => "resurrected",
            Self::UndecidedSeen { .. } => "undecided-seen",
        }
    }
}

/// Number of verdicts that a report prints. All of them are counted.
const SHOWN_MAX: usize = 5;

/// The violated guarantees of a history. A correct history has an empty report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report<V>(pub Vec<Verdict<V>>);

impl<V: Debug> Report<V> {
    /// Returns the number of verdicts of a kind.
    pub fn count(&self, kind: &str) -> usize {
        self.0.iter().filter(|v| v.kind() == kind).count()
    }

    /// Panics with the report unless it is empty. For tests.
    #[track_caller]
    pub fn assert_clean(&self) {
        assert!(self.0.is_empty(), "{self}");
    }
}

impl<V: Debug> Display for Report<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
        self.0.iter().for_each(|v| *kinds.entry(v.kind()).or_default() += 1);
        let counts: Vec<String> = kinds.iter().map(|(kind, n)| format!("{n} {kind}")).collect();
        write!(
            f,
            "{}",
            if counts.is_empty() { "no violation".to_owned() } else { counts.join(", ") }
        )?;
        self.0.iter().take(SHOWN_MAX).try_for_each(|v| write!(f, "\n  {v:?}"))
    }
}

impl<V: Clone + Ord + Debug> History<V> {
    /// Appends an observation.
    pub fn push(&mut self, event: Event<V>) {
        self.0.push(event);
    }

    /// Returns the number of acknowledged records.
    pub fn acknowledged(&self) -> usize {
        self.0.iter().filter(|e| matches!(e, Event::Acked { .. } | Event::Stored { .. })).count()
    }

    /// Compares the history with the final logs. `logs` must contain at least one log of each
    /// partition to which records were published.
    pub fn check(&self, logs: &[Log<V>]) -> Report<V> {
        let mut out = Vec::new();
        let fin = Final::of(logs, &mut out);
        self.check_values(&fin, &mut out);
        self.check_order(&fin, &mut out);
        self.check_positions(&mut out);
        self.check_leases(&mut out);
        Report(out)
    }

    /// Checks that each observed record is stored at its position, and that refused records are not
    /// stored.
    fn check_values(&self, fin: &Final<V>, out: &mut Vec<Verdict<V>>) {
        let mut offered: BTreeSet<&V> = BTreeSet::new();
        let mut observed: BTreeMap<RecordPosition, &V> = BTreeMap::new();
        for event in &self.0 {
            let (value, at, acked) = match event {
                Event::Offered { value, .. } => {
                    offered.insert(value);
                    continue;
                }
                Event::Refused { value } => {
                    let places = fin.places.get(value).into_iter().flatten();
                    out.extend(places.map(|at| Verdict::Undead { value: value.clone(), at: *at }));
                    continue;
                }
                Event::Stored { value } if !fin.places.contains_key(value) => {
                    out.push(Verdict::NotStored { value: value.clone() });
                    continue;
                }
                Event::Acked { value, at } => (value, *at, true),
                Event::Read { at, value } => (value, *at, false),
                _ => continue,
            };
            match observed.entry(at) {
                Entry::Vacant(entry) => drop(entry.insert(value)),
                Entry::Occupied(entry) if *entry.get() != value => {
                    let (one, other) = ((*entry.get()).clone(), value.clone());
                    out.push(Verdict::Diverging { at, one, other });
                }
                Entry::Occupied(_) => {}
            }
            let kept = fin.starts.get(&at.partition).is_none_or(|start| at.offset >= *start);
            if kept && fin.values.get(&at) != Some(value) {
                let value = value.clone();
                out.push(if acked {
                    Verdict::Lost { value, at }
                } else {
                    Verdict::Vanished { value, at }
                });
            }
        }
        let invented = fin.values.iter().filter(|(_, v)| !offered.contains(v));
        out.extend(invented.map(|(at, value)| Verdict::Invented { value: value.clone(), at: *at }));
    }

    fn check_order(&self, fin: &Final<V>, out: &mut Vec<Verdict<V>>) {
        // The record with the highest offset so far, by producer and partition.
        let mut last: BTreeMap<(u64, u32), (u64, &V)> = BTreeMap::new();
        for event in &self.0 {
            let Event::Offered { producer, value } = event else { continue };
            for at in fin.places.get(value).into_iter().flatten() {
                let before = last.entry((*producer, at.partition)).or_insert((at.offset, value));
                if at.offset < before.0 {
                    let (earlier, later) = (before.1.clone(), value.clone());
                    out.push(Verdict::Reordered { producer: *producer, earlier, later });
                } else {
                    *before = (at.offset, value);
                }
            }
        }
    }

    fn check_positions(&self, out: &mut Vec<Verdict<V>>) {
        let mut positions: BTreeMap<(u64, u32), u64> = BTreeMap::new();
        for event in &self.0 {
            match *event {
                Event::Position { subscription, partition, offset } => {
                    let before =
                        positions.insert((subscription, partition), offset).unwrap_or(offset);
                    if offset < before {
                        out.push(Verdict::WentBack {
                            subscription,
                            partition,
                            from: before,
                            to: offset,
                        });
                    }
                }
                Event::Sought { subscription, partition, offset } => {
                    positions.insert((subscription, partition), offset);
                }
                _ => {}
            }
        }
    }

    fn check_leases(&self, out: &mut Vec<Verdict<V>>) {
        let mut held: BTreeMap<LeaseKey, (u64, u64)> = BTreeMap::new();
        for event in &self.0 {
            match *event {
                Event::Leased { lease, consumer, now_ms, until_ms } => {
                    let before = held.insert(lease, (consumer, until_ms));
                    if let Some((other, _)) =
                        before.filter(|(other, until)| *other != consumer && *until > now_ms)
                    {
                        out.push(Verdict::HeldTwice { lease, consumers: (other, consumer) });
                    }
                }
                Event::Released { lease, consumer }
                    if held.get(&lease).is_some_and(|(holder, _)| *holder == consumer) =>
                {
                    held.remove(&lease);
                }
                _ => {}
            }
        }
    }
}

/// The final logs, combined.
struct Final<V> {
    values: BTreeMap<RecordPosition, V>,
    places: BTreeMap<V, Vec<RecordPosition>>,
    /// Highest start of each partition: any replica may have deleted the records before it.
    starts: BTreeMap<u32, u64>,
}

impl<V: Clone + Ord + Debug> Final<V> {
    fn of(logs: &[Log<V>], out: &mut Vec<Verdict<V>>) -> Self {
        let mut this =
            Self { values: BTreeMap::new(), places: BTreeMap::new(), starts: BTreeMap::new() };
        for log in logs {
            let start = this.starts.entry(log.partition).or_default();
            *start = log.start.max(*start);
            for (offset, value) in &log.records {
                let at = RecordPosition { partition: log.partition, offset: *offset };
                match this.values.entry(at) {
                    Entry::Vacant(entry) => {
                        entry.insert(value.clone());
                        this.places.entry(value.clone()).or_default().push(at);
                    }
                    Entry::Occupied(entry) if entry.get() != value => {
                        let (one, other) = (entry.get().clone(), value.clone());
                        out.push(Verdict::Diverging { at, one, other });
                    }
                    Entry::Occupied(_) => {}
                }
            }
        }
        let twice = this.places.iter().filter(|(_, places)| places.len() > 1);
        out.extend(
            twice.map(|(v, places)| Verdict::Duplicated {
                value: v.clone(),
                places: places.clone(),
            }),
        );
        this
    }
}
