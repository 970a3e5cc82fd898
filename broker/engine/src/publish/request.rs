//! Publishing by requests that contain batches for several partitions, as Kafka's clients do. The
//! batches of a request reach the core together, and several requests can be outstanding.
//!
//! A partition may not remember a producer that is in the middle of its sequence, because its topic
//! was created again or many other producers have written since. These clients expect to continue.
//! But the same happens if the producer's first batch is merely late, and accepting the second one
//! would reorder them. Therefore the batch is refused once. A client repeats its oldest outstanding
//! batch first, so if it repeats this one, no earlier batch is missing.

use super::{Accepted, Batch, invalid_records};
use crate::auth::access::LastTopic;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::facade::broker::Broker;
use crate::names::check_not_internal;
use crate::quota::{Charge, Usage};
use crate::runtime::driver::{AckTo, Append};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::oneshot;
use weir_core::batch::{BatchHeader, ProducerStamp};
use weir_core::ids::RaftGroupId;
use weir_records::Framing;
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
pub struct Appender {
    engine: Engine,
    last_topic: LastTopic,
    last_producer: Option<(u64, u64)>,
    refused: Arc<Mutex<Refused>>,
}

struct Waiting {
    topic: String,
    group: RaftGroupId,
    header: BatchHeader,
    bytes: usize,
    log_append_time: bool,
    outcome: oneshot::Receiver<Result<(u64, u64), Error>>,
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
    engine: Engine,
    since: Instant,
    batches: Vec<Result<Waiting, Error>>,
    refused: Arc<Mutex<Refused>>,
}

impl Broker {
    /// Creates the appender of a connection. All its requests must have the same principal.
    pub fn appender(&self) -> Appender {
        let (last_topic, last_producer, refused) = Default::default();
        Appender { engine: self.engine.clone(), last_topic, last_producer, refused }
    }
}

impl Appender {
    /// Submits the batches of a request. Waits for quotas, memory and the windows of its
    /// partitions, but not for its own replication.
    pub async fn submit(&mut self, session: &Session, request: Vec<Batch>) -> Submitted {
        let (engine, principal) = (self.engine.clone(), &session.principal);
        let _ = engine.quotas.admit(Charge::request(principal, Usage::Request)).await;
        // Batches wait for quotas before any of them holds memory that other publishers need.
        let (mut all, mut pause_ms) = (Vec::with_capacity(request.len()), 0);
        for batch in request {
            let accepted = self.accept(session, batch).await.map_err(Error::shortened);
            if accepted.is_err() {
                tokio::task::coop::consume_budget().await; // a refusal waits for nothing else
            }
            let charge = accepted.as_ref().map(|batch| Charge::request(principal, batch.usage()));
            pause_ms = pause_ms.max(charge.map_or(0, |charge| engine.quotas.pause_ms(charge)));
            all.push(accepted);
        }
        let (mut batches, mut appends) = (Vec::with_capacity(all.len()), Vec::new());
        let since = Instant::now();
        for accepted in all {
            let accepted = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    batches.push(Err(error));
                    continue;
                }
            };
            let Accepted { topic, group, data, mut header, log_append_time, .. } = accepted;
            header.resumes =
                header.producer.is_some_and(|stamp| self.refused.lock().is_repeated(group, stamp));
            let bytes = data.len();
            let permit = match engine.try_reserve(group, bytes) {
                Some(permit) => permit,
                None => {
                    // Requests that keep their permits while they wait could block each other.
                    engine.driver.append(appends.drain(..));
                    engine.reserve(group, bytes).await
                }
            };
            let (to, outcome) = oneshot::channel();
            appends.push(Append { group, data, header, to: AckTo::Request(to), permit });
            batches.push(Ok(Waiting { topic, group, header, bytes, log_append_time, outcome }));
        }
        engine.driver.append(appends);
        Submitted { pause_ms, engine, since, batches, refused: self.refused.clone() }
    }

    async fn accept(&mut self, session: &Session, batch: Batch) -> Result<Accepted, Error> {
        let engine = &self.engine;
        check_not_internal(&batch.topic)?;
        engine.access.authorize_batch(session, &batch.topic, &mut self.last_topic)?;
        let framing = weir_records::framing(&batch.data);
        let accepted = engine.accept(session, batch, &mut self.last_producer).await?;
        if let Framing::Unsupported(why) = framing {
            return Err(invalid_records(why)); // as Kafka does
        }
        engine.quotas.admit(Charge::bytes(&session.principal, accepted.usage())).await?;
        engine.view.keep_pace(accepted.group, accepted.data.len()).await;
        // the grant may have ended meanwhile
        engine.access.authorize_batch(session, &accepted.topic, &mut self.last_topic)?;
        Ok(accepted)
    }
}

impl Submitted {
    /// Waits until all batches are committed or refused.
    /// [`ErrorKind::UnknownProducer`] means that the batch must be sent again.
    pub async fn outcomes(self) -> Vec<Result<Stored, Error>> {
        let Self { engine, since, batches, refused, .. } = self;
        let mut outcomes = Vec::with_capacity(batches.len());
        for batch in batches {
            let outcome = async {
                let Waiting { topic, group, header, bytes, log_append_time, outcome } = batch?;
                let mut outcome = outcome.await.unwrap_or_else(|_| Err(Error::stopping()));
                match (&mut outcome, header.producer) {
                    (Ok(_), stamp) => {
                        engine.metrics.published(&topic, header.count, bytes, since);
                        stamp.inspect(|stamp| refused.lock().remove(group, *stamp));
                    }
                    (Err(error), Some(stamp)) if error.kind == ErrorKind::UnknownProducer => {
                        if header.resumes {
                            // The producer is known, but not this earlier batch of it.
                            error.kind = ErrorKind::OutOfOrder;
                        } else {
                            refused.lock().add(group, stamp);
                        }
                    }
                    (Err(_), _) => {}
                }
                let (base_offset, append_time_ms) = outcome?;
                let timestamp_ms = log_append_time.then_some(append_time_ms);
                Ok(Stored {
                    base_offset,
                    start_offset: engine.view.start_offset(group),
                    timestamp_ms,
                })
            };
            outcomes.push(outcome.await.inspect_err(|error: &Error| {
                engine.metrics.rejected.with_label_values(&[error.kind.reason()]).inc();
            }));
        }
        outcomes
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
