//! What the producers remember.

use super::ledger::Ledger;
use super::requests::{Kind, Request};
use std::collections::BTreeSet;
use weir_core::machine::coordinator::transactions::records::ProducerEpoch;
use weir_core::machine::metadata::state::MetadataState;

/// The producers, and what they know.
pub(crate) struct Transactors {
    /// The first metadata, whose Raft groups never change.
    pub(super) meta: MetadataState,
    pub(super) actors: Vec<Actor>,
    pub(super) ledger: Ledger,
    /// Earlier requests, which the network may deliver again.
    pub(super) delayed: Vec<Request>,
    /// Term and offset of each reservation without a reply, which a dispatcher would remember.
    pub(super) reserving: BTreeSet<(u64, u64)>,
    /// Only the checks of half messages continue.
    pub(super) is_ending: bool,
}

/// The next request of a producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Init,
    /// It has no transaction.
    Idle,
    Begin,
    Reserve {
        attempt: u64,
    },
    /// With an attempt but without an input, the reservation has failed.
    Commit {
        attempt: u64,
        input: Option<u64>,
    },
    Enlist,
    Publish {
        partition: u32,
    },
    Pend,
    End,
    Prepare,
    Decide,
    /// It repeats its decision the other way, which must be refused.
    Contradict,
}

pub(super) struct Actor {
    pub(super) kind: Kind,
    pub(super) name: &'static str,
    pub(super) stage: Stage,
    pub(super) producer: ProducerEpoch,
    /// Number of the transactions that it has ended in its epoch.
    pub(super) sequence: u64,
    /// Number of its transaction in the ledger.
    pub(super) number: usize,
    pub(super) due_ms: u64,
    /// Number of its last request. It ignores answers to earlier ones.
    pub(super) serial: u64,
}

impl Actor {
    pub(super) fn new(kind: Kind, name: &'static str) -> Self {
        let has_id = matches!(kind, Kind::Native | Kind::Kafka { .. });
        let stage = if has_id { Stage::Init } else { Stage::Idle };
        let producer = ProducerEpoch::default();
        Self { kind, name, stage, producer, sequence: 0, number: 0, due_ms: 0, serial: 0 }
    }

    /// Forgets its transaction, as a process that starts again.
    pub(super) fn restart(&mut self) {
        let Self { kind, name, due_ms, serial, .. } = *self;
        *self = Self { due_ms, serial: serial + 1, ..Self::new(kind, name) };
    }
}
