//! Publishing by streams of batches. Outcomes return in the order in which they are decided, under
//! ids that the client chose.

use super::appender::{Appender, Rules};
use super::check::{Batch, Encoding};
use super::commit::{self, InFlight, Memory};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::memory::budget::{Answers, Connection, Held};
use crate::metrics::Metrics;
use crate::runtime::driver::{AckTo, Committed};
use std::borrow::Cow;
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use weir_security::Session;

/// Memory of a batch's outcome in bytes, with the longest message of an error.
const OUTCOME_BYTES: usize = 1_024;
/// Interval of the notices that a batch waits for a quota.
const NOTICE_INTERVAL: Duration = Duration::from_millis(250);

/// An outcome that the client has not read.
struct Unread {
    id: u64,
    /// boxed, because a queue allocates many entries at once
    outcome: Result<(Box<InFlight>, Committed), Error>,
    _memory: Held,
}

/// Sending end of a stream of batches.
pub struct StreamAppender {
    /// Whether a batch that waits for a quota causes notices, so that the client knows that the
    /// broker has not failed. They are errors of the kind `Throttled` before its real outcome.
    pub reports_throttling: bool,
    appender: Appender<'static>,
    session: Session,
    /// budget of the outcomes
    unread: Answers,
    to: mpsc::UnboundedSender<Unread>,
}

impl StreamAppender {
    pub(crate) fn open(
        engine: &Engine,
        session: &Session,
        connection: Arc<Connection>,
    ) -> (Self, Outcomes) {
        let (to, unread) = mpsc::unbounded_channel();
        let rules = Rules { encoding: Encoding::Any, is_call: false };
        engine.metrics.open_streams.inc();
        let stream = Self {
            reports_throttling: false,
            appender: Appender::new(Cow::Owned(engine.clone()), rules),
            session: session.clone(),
            unread: engine.budget.outcomes(connection),
            to,
        };
        (stream, Outcomes { metrics: engine.metrics.clone(), unread, counts_publishes: true })
    }

    /// Submits a batch. Batches are appended in the order of their submission. Waits while there is
    /// no memory for the outcome, so that a client that does not read its outcomes is not read
    /// either. An error in the place of a batch is its outcome. Returns false if the receiving end
    /// is closed.
    pub async fn submit(&mut self, id: u64, batch: Result<Batch, Error>) -> bool {
        let memory = tokio::select! {
            memory = self.unread.take(OUTCOME_BYTES) => memory,
            () = self.to.closed() => return false,
        };
        // ends the wait for a quota once the receiving end is closed
        let notify = async {
            while tokio::time::timeout(NOTICE_INTERVAL, self.to.closed()).await.is_err() {
                if self.reports_throttling
                    && let Some(memory) = self.unread.try_take(OUTCOME_BYTES)
                {
                    let notice = Error::new(ErrorKind::Throttled, "the batch waits for a quota");
                    let _ = self.to.send(Unread { id, outcome: Err(notice), _memory: memory });
                }
            }
            Error::stopping()
        };
        let admitted = async { self.appender.admit(&self.session, batch?, notify).await };
        let (payload, in_flight) = match admitted.await {
            Ok(batch) => commit::begin(batch),
            Err(error) => {
                let outcome = Err(error.shortened());
                return self.to.send(Unread { id, outcome, _memory: memory }).is_ok();
            }
        };
        let in_flight = Box::new(in_flight);
        let to = self.to.clone();
        let respond = move |outcome: Result<Committed, Error>| {
            let outcome = outcome.map(|committed| (in_flight, committed));
            let _ = to.send(Unread { id, outcome, _memory: memory });
        };
        let batch = (payload, AckTo::Callback(Box::new(respond)));
        commit::append(&self.appender.engine, once(batch), Memory::Reserve).await;
        true
    }
}

impl Drop for StreamAppender {
    fn drop(&mut self) {
        self.appender.engine.metrics.open_streams.dec();
    }
}

/// Receiving end of a stream of batches.
pub struct Outcomes {
    /// False if the broker that sends the batches counts the publishes of its clients itself.
    pub counts_publishes: bool,
    metrics: Arc<Metrics>,
    unread: mpsc::UnboundedReceiver<Unread>,
}

impl Outcomes {
    /// Waits for the next outcome: the id of the batch, and its base offset once it is committed.
    /// Returns `None` once the stream has ended and all batches have their outcomes.
    pub async fn next(&mut self) -> Option<(u64, Result<u64, Error>)> {
        let Unread { id, outcome, .. } = self.unread.recv().await?;
        let error = outcome.as_ref().err();
        let is_notice = error.is_some_and(|error| error.kind == ErrorKind::Throttled);
        if self.counts_publishes && !is_notice {
            self.metrics.requests.count_publish(error);
        }
        if let Some(error) = error.filter(|_| !is_notice) {
            self.metrics.rejected.with_label_values(&[error.kind.reason()]).inc();
        }
        Some((
            id,
            outcome.map(|(batch, committed)| batch.end(&self.metrics, committed).base_offset),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[tokio::test(flavor = "multi_thread")]
    async fn unread_refusals_of_all_streams_of_a_connection_are_bounded() {
        let engine = testing::start().await;
        let connection = Arc::<Connection>::default();
        let unknown = Batch {
            topic: "default/unknown".to_owned(),
            topic_id: 0,
            partition: 0,
            data: Default::default(),
        };
        let mut unread = Vec::new();
        for _ in 0..10 {
            let (mut producer, outcomes) =
                StreamAppender::open(&engine, &Session::default(), connection.clone());
            let batch = unknown.clone();
            tokio::spawn(async move { while producer.submit(0, Ok(batch.clone())).await {} });
            unread.push(outcomes);
        }
        let outcomes = engine.budget.outcomes(connection);
        let is_full = async {
            while outcomes.try_take(OUTCOME_BYTES).is_some() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), is_full).await.expect("they are bounded");
        let unread: usize = unread.iter().map(|stream| stream.unread.len()).sum();
        assert!(unread <= engine.budget.outcomes.limit() / OUTCOME_BYTES, "{unread} refusals");
        let other = engine.budget.outcomes(Default::default());
        assert!(other.try_take(OUTCOME_BYTES).is_some(), "another connection can publish");
    }
}
