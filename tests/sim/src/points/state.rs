//! What a cluster that takes points remembers.

use super::oracle::Oracle;
use std::collections::BTreeMap;
use weir_core::archive::points::gate::Gate;
use weir_core::archive::points::taker::Taker;
use weir_core::archive::points::verdict::Point;
use weir_core::archive::points::{Answer, CallId, PointLimits, Request};
use weir_core::ids::{BrokerId, RaftGroupId};

#[derive(Clone)]
pub(super) enum Content {
    Request(Request),
    Answer(Answer),
}

#[derive(Clone)]
pub(super) struct Message {
    pub(super) from: BrokerId,
    pub(super) to: BrokerId,
    pub(super) call: CallId,
    pub(super) content: Content,
}

/// The part of a broker's process in points. It ends with the process.
pub(crate) struct Process {
    pub(super) gate: Gate,
    /// The time before which each shard does not get to its note.
    pub(super) notes_due: Vec<u64>,
    /// The point that this broker takes, and the oracle's turn at its beginning.
    pub(super) taker: Option<(Taker, u64)>,
}

pub(crate) struct Points {
    pub(super) limits: PointLimits,
    pub(crate) oracle: Oracle,
    /// Messages in transit, by the time of their arrival.
    pub(super) wire: BTreeMap<u64, Vec<Message>>,
    /// Earliest time of the next point.
    pub(super) next_at: u64,
    /// Finished points, with the oracle's turns at their beginnings.
    pub(super) taken: Vec<(Point, u64)>,
    /// Number of their attempts.
    pub(super) attempts: u32,
}

/// The publishes of a measurement.
#[derive(Default)]
pub(crate) struct Stopwatch {
    /// Partition and arrival in µs of those that no leader has accepted yet.
    pub(super) waiting: Vec<(RaftGroupId, u64)>,
    pub(super) offered: usize,
    pub(super) latencies_us: Vec<u64>,
}
