//! Publishing by requests that contain batches for several partitions, as Kafka's clients do. The
//! batches of a request reach the core together, and several requests can be outstanding.
//!
//! A partition may not remember a producer that is in the middle of its sequence, because its topic
//! was created again or many other producers have written since. These clients expect to continue.
//! But the same happens if the producer's first batch is merely late, and accepting the second one
//! would reorder them. Therefore the batch is refused once. A client repeats its oldest outstanding
//! batch first, so if it repeats this one, no earlier batch is missing.

use super::appender::{Appender, Rules};
use super::check::{Batch, Encoding};
use super::commit::{self, InFlight, Memory};
use super::gaps::{Gaps, Span};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::memory::CallerKey;
use crate::metrics::Metrics;
use crate::quota::{Charge, Usage};
use crate::runtime::driver::{AckTo, Committed, Comparer, Promise};
use crate::runtime::view::BrokerView;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::future::pending;
use std::sync::Arc;
use weir_core::batch::ProducerStamp;
use weir_core::ids::RaftGroupId;
use weir_security::Session;

/// Limit of the refused producers that a connection remembers, each in one partition.
const REFUSED_MAX: usize = 4_096;

/// The oldest sequence of each producer and epoch that a partition has refused as unknown.
#[derive(Default)]
struct Refused(HashMap<(RaftGroupId, u64, u16), i32>);

impl Refused {
    fn add(&mut self, group: RaftGroupId, stamp: ProducerStamp) {
        if self.0.len() >= REFUSED_MAX {
            // Only one, so that most producers of a larger request still make progress.
            self.0.extract_if(|_, _| true).next();
        }
        let oldest = self.0.entry((group, stamp.id, stamp.epoch)).or_insert(stamp.sequence);
        *oldest = stamp.sequence.min(*oldest);
    }

    /// Forgets a producer that the partition knows again.
    fn remove(&mut self, group: RaftGroupId, stamp: ProducerStamp) {
        if !self.0.is_empty() {
            self.0.remove(&(group, stamp.id, stamp.epoch));
        }
    }

    /// Returns true if a batch repeats the oldest refused one, and none before it was sent since.
    fn is_repeated(&mut self, group: RaftGroupId, stamp: ProducerStamp) -> bool {
        let key = (group, stamp.id, stamp.epoch);
        let Some(oldest) = self.0.get_mut(&key) else { return false };
        if stamp.sequence == *oldest {
            return self.0.remove(&key).is_some();
        }
        *oldest = stamp.sequence.min(*oldest);
        false
    }
}

/// Appends the batches of one connection, in the order of its requests.
pub struct RequestAppender {
    appender: Appender<'static>,
    comparer: Arc<Comparer>,
    refused: Arc<Mutex<Refused>>,
    gaps: Arc<Mutex<Gaps>>,
}

/// A batch of a request that is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Offset of its first record.
    pub base_offset: u64,
    /// Start of its log.
    pub start_offset: u64,
    /// Its append time, if that is the timestamp of its records. A repeated batch has the time of
    /// the last committed entry instead.
    pub timestamp_ms: Option<u64>,
}

/// A request whose batches are being replicated.
pub struct Submitted {
    /// Time for which the client should pause in order to stay within its quotas, in ms.
    pub pause_ms: u64,
    view: Arc<BrokerView>,
    metrics: Arc<Metrics>,
    batches: Vec<Result<(InFlight, Promise<Committed>), Error>>,
    /// The transactional batches, by their positions.
    spans: BTreeMap<usize, Span>,
    refused: Arc<Mutex<Refused>>,
    gaps: Arc<Mutex<Gaps>>,
}

impl RequestAppender {
    pub(crate) fn new(engine: Engine, session: &Session) -> Self {
        let (memory, caller) = (engine.budget.undecoded.clone(), CallerKey::of(session));
        let comparer = Arc::new(Comparer::new(engine.unpacker.clone(), memory, caller));

        let rules = Rules { encoding: Encoding::Supported, is_call: false };
        let appender = Appender::new(Cow::Owned(engine), rules);
        Self { appender, comparer, refused: Arc::default(), gaps: Arc::default() }
    }

    /// Submits the batches of a request. Waits for quotas, memory and the windows of its
    /// partitions, but not for its own replication.
    pub async fn submit(&mut self, session: &Session, request: Vec<Batch>) -> Submitted {
        let charge = Charge::request(&session.principal, Usage::Request);
        let _ = self.appender.engine.quotas.admit(charge).await; // only a call can fail
        // Batches wait for quotas before any of them holds memory that other publishers need.
        let mut admitted = Vec::with_capacity(request.len());
        let mut pause_ms = 0;
        let mut spans = BTreeMap::new();
        for batch in request {
            if let Some(span) = Span::of(&batch) {
                spans.insert(admitted.len(), span);
            }
            let batch = self.appender.admit(session, batch, pending()).await;
            match &batch {
                Ok(batch) => {
                    let next = Charge::request(&session.principal, batch.usage());
                    pause_ms = pause_ms.max(self.appender.engine.quotas.pause_ms(next));
                }
                Err(_) => tokio::task::coop::consume_budget().await, // it waited for nothing else
            }
            admitted.push(batch.map_err(Error::shortened));
        }
        let mut appends = Vec::with_capacity(admitted.len());
        let batches = admitted.into_iter().map(|batch| {
            let mut batch = batch?;
            let is_repeated = |stamp| self.refused.lock().is_repeated(batch.partition.group, stamp);
            batch.header.resumes = batch.header.producer.is_some_and(is_repeated);
            let (payload, in_flight) = commit::begin(batch);
            let (to, outcome) = match in_flight.header.is_transactional {
                true => AckTo::transactional(self.comparer.clone()),
                false => AckTo::promise(),
            };
            appends.push((payload, to));
            Ok((in_flight, outcome))
        });
        let batches = batches.collect();
        let engine = &*self.appender.engine;
        commit::append(engine, appends.into_iter(), Memory::Reserve).await;
        Submitted {
            pause_ms,
            view: engine.view.clone(),
            metrics: engine.metrics.clone(),
            batches,
            spans,
            refused: self.refused.clone(),
            gaps: self.gaps.clone(),
        }
    }
}

impl Submitted {
    /// Waits until all batches are committed or refused. Call it in the order of the requests.
    /// [`ErrorKind::UnknownProducer`] means that the batch must be sent again.
    pub async fn outcomes(mut self) -> Vec<Result<Stored, Error>> {
        let mut outcomes = Vec::with_capacity(self.batches.len());
        for batch in std::mem::take(&mut self.batches) {
            let span = self.spans.remove(&outcomes.len());
            let outcome = match batch {
                Ok((batch, outcome)) => {
                    let outcome = outcome.await;
                    self.stored(&batch, self.unless_behind_gap(span, outcome))
                }
                Err(error) => self.unless_behind_gap(span, Err(error)),
            };
            if let Err(error) = &outcome {
                self.metrics.rejected.with_label_values(&[error.kind.reason()]).inc();
            }
            self.metrics.requests.count_publish(outcome.as_ref().err());
            outcomes.push(outcome);
        }
        outcomes
    }

    fn unless_behind_gap<T>(
        &self,
        span: Option<Span>,
        outcome: Result<T, Error>,
    ) -> Result<T, Error> {
        if span.is_none_or(|span| self.gaps.lock().acknowledges(span, outcome.is_ok())) {
            return outcome;
        }

        let text = "the batch before this one was refused; repeat both";
        outcome.and(Err(Error::new(ErrorKind::Overloaded, text)))
    }

    fn stored(
        &self,
        batch: &InFlight,
        mut outcome: Result<Committed, Error>,
    ) -> Result<Stored, Error> {
        let group = batch.partition.group;
        match (&mut outcome, batch.header.producer) {
            (Ok(_), Some(stamp)) => self.refused.lock().remove(group, stamp),
            (Err(error), Some(stamp)) if error.kind == ErrorKind::UnknownProducer => {
                if batch.header.resumes {
                    // The producer is known, but not this earlier batch of it.
                    error.kind = ErrorKind::OutOfOrder;
                } else {
                    self.refused.lock().add(group, stamp);
                }
            }
            _ => {}
        }
        let committed = outcome?;
        Ok(Stored {
            base_offset: batch.end(&self.metrics, committed).base_offset,
            start_offset: self.view.start_offset(group),
            timestamp_ms: batch.partition.log_append_time.then_some(committed.append_time_ms),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_outstanding_batch_of_an_unknown_producer_resumes() {
        let (mut refused, group) = (Refused::default(), RaftGroupId(1));
        let stamp = |sequence| ProducerStamp { id: 1, epoch: 0, sequence };
        [5, 10].into_iter().for_each(|sequence| refused.add(group, stamp(sequence)));
        assert_eq!([10, 5, 5].map(|s| refused.is_repeated(group, stamp(s))), [false, true, false]);
        refused.add(group, stamp(5));
        assert_eq!([0, 5].map(|s| refused.is_repeated(group, stamp(s))), [false, false]);
        refused.remove(group, stamp(0));
        refused.add(group, stamp(90));
        assert!(refused.is_repeated(group, stamp(90)), "it is forgotten again later");
        for id in 0..2 * REFUSED_MAX as u64 {
            refused.add(group, ProducerStamp { id, ..stamp(1) });
        }
        assert!(refused.0.len() <= REFUSED_MAX);
    }
}
