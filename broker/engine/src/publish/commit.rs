//! Passes admitted batches to the core, and counts them once they are committed.

use super::check::Checked;
use crate::engine::{Appended, Engine, Found};
use crate::error::Error;
use crate::metrics::Metrics;
use crate::runtime::driver::{AckTo, Append, Committed, Permit};
use bytes::Bytes;
use std::iter::once;
use std::time::Instant;
use weir_core::batch::BatchHeader;
use weir_core::ids::RaftGroupId;

/// How a batch gets its memory.
#[derive(Clone, Copy)]
pub(super) enum Memory {
    /// With its permit.
    Reserve,
    /// The publisher holds it already.
    Held,
}

/// What the core gets of a batch.
pub(super) struct Payload {
    group: RaftGroupId,
    header: BatchHeader,
    data: Bytes,
}

/// What the publisher keeps of a batch until its outcome.
pub(super) struct InFlight {
    pub(super) partition: Found,
    pub(super) header: BatchHeader,
    bytes: usize,
    since: Instant,
}

impl InFlight {
    /// Counts the batch as published.
    pub(super) fn end(&self, metrics: &Metrics, committed: Committed) -> Appended {
        metrics.published(&self.partition.topic, self.header.count, self.bytes, self.since);
        Appended { topic_id: self.partition.topic_id, base_offset: committed.base_offset }
    }
}

/// Divides a batch, and starts the clock of its latency.
pub(super) fn begin(Checked { partition, header, data }: Checked) -> (Payload, InFlight) {
    let in_flight = InFlight { partition, header, bytes: data.len(), since: Instant::now() };
    (Payload { group: in_flight.partition.group, header, data }, in_flight)
}

/// Passes batches to the core in their order, and in one turn unless one must wait for its permit.
pub(super) async fn append(
    engine: &Engine,
    mut batches: impl ExactSizeIterator<Item = (Payload, AckTo)>,
    memory: Memory,
) {
    let mut earlier = Vec::new();
    while let Some((Payload { group, header, data }, to)) = batches.next() {
        let free = match memory {
            Memory::Reserve => engine.try_reserve(group, data.len()),
            Memory::Held => None,
        };
        if free.is_none() && !earlier.is_empty() {
            // Publishers that keep their permits while they wait could block each other.
            engine.driver.append(earlier.drain(..));
        }
        let permit = match (free, memory) {
            (Some(permit), _) => permit,
            (None, Memory::Reserve) => engine.reserve(group, data.len()).await,
            (None, Memory::Held) => engine.reserve_window(group, data.len()).await,
        };
        let append = Append { group, data, header, to, permit };
        if batches.len() == 0 {
            // a single batch needs no list
            return engine.driver.append(earlier.into_iter().chain([append]));
        }
        earlier.push(append);
    }
}

/// Reserves for a client's batch if others are in flight, which makes further ones likely.
fn permit_among_others(engine: &Engine, batch: &Payload, memory: Memory) -> Option<Permit> {
    let pool = &engine.budget.publishes;
    let has_others = matches!(memory, Memory::Reserve) && pool.free() < pool.limit();
    has_others.then(|| engine.try_reserve(batch.group, batch.data.len()))?
}

/// Appends one batch. Returns once it is committed.
pub(super) async fn one(
    engine: &Engine,
    batch: Checked,
    memory: Memory,
) -> Result<Appended, Error> {
    let (payload, in_flight) = begin(batch);
    let (to, outcome) = AckTo::promise();
    match permit_among_others(engine, &payload, memory) {
        Some(permit) => {
            let Payload { group, header, data } = payload;
            engine.driver.append_with_others(Append { group, data, header, to, permit }).await;
        }
        None => append(engine, once((payload, to)), memory).await,
    }
    Ok(in_flight.end(&engine.metrics, outcome.await?))
}
