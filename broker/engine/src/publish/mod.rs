//! Publishing by clients: single batches, and streams of them.

pub(crate) mod admission;
pub mod forward;
#[cfg(test)]
mod overload;
pub(crate) mod producer_ids;
#[cfg(test)]
mod readable;
mod request;

pub use request::{Appender, Stored, Submitted};

use crate::auth::access::LastTopic;
use crate::engine::{Engine, Found, check_bytes, no_key};
use crate::error::{Error, ErrorKind};
use crate::facade::broker::Broker;
use crate::memory::budget::{Answers, Connection, Held};
use crate::names::check_not_internal;
use crate::quota::{Charge, Usage};
use crate::runtime::driver::{Ack, AckTo, Append, Permit};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use weir_core::batch::BatchHeader;
use weir_core::ids::RaftGroupId;
use weir_records::{self as records, Compression, DecompressedSize, Framing, NotRepacked};
use weir_security::{Action, Resource, Session};

pub use crate::engine::Appended;

/// Memory of a batch's outcome in bytes, with the longest message of an error.
const OUTCOME_BYTES: usize = 1_024;
/// Interval of the notices that a batch waits for a quota.
const NOTICE_INTERVAL: Duration = Duration::from_millis(250);
/// A batch that is compressed again may double, and grow by this many bytes. Until it is admitted,
/// only the memory of its request is reserved.
const REPACKED_BYTES_MORE: usize = 256;

/// A batch that a client publishes.
#[derive(Clone, Debug)]
pub struct Batch {
    /// Full name of the topic.
    pub topic: String,
    /// Expected id of the topic; 0 for any.
    pub topic_id: u64,
    /// Partition of the topic.
    pub partition: u32,
    /// Records in Kafka's format of record batches.
    pub data: Bytes,
}

struct Accepted {
    topic: String,
    topic_id: u64,
    group: RaftGroupId,
    data: Bytes,
    header: BatchHeader,
    /// whether the topic has a limit
    is_limited: bool,
    needs_keys: bool,
    log_append_time: bool,
}

impl Accepted {
    fn usage(&self) -> Usage<'_> {
        Usage::Publish(self.data.len(), self.is_limited.then_some(&self.topic))
    }
}

fn invalid_records(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidRecords, format!("the records are invalid: {why}"))
}

fn too_large_decompressed() -> Error {
    let most = records::DECOMPRESSED_BYTES_MAX;
    let text = format!(
        "the records of the batch have more than {most} bytes after decompression; \
         send smaller batches"
    );
    Error::new(ErrorKind::TooLarge, text)
}

impl Broker {
    /// Publishes a batch. Returns once it is committed.
    pub async fn publish(&self, session: &Session, batch: Batch) -> Result<Appended, Error> {
        check_not_internal(&batch.topic)?;
        self.engine.authorize(session, Action::Publish, Resource::Topic(&batch.topic))?;
        let accepted = self.engine.accept(session, batch, &mut None).await?;
        self.commit(session, accepted).await
    }

    /// As [`Self::publish`], for an uncompressed batch whose topic and stamp the session may use.
    pub(crate) async fn publish_authorized(
        &self,
        session: &Session,
        batch: Batch,
    ) -> Result<Appended, Error> {
        let mut accepted = self.engine.check_batch(batch)?;
        if accepted.needs_keys {
            Box::pin(self.engine.check_records(&mut accepted)).await?;
        }
        self.commit(session, accepted).await
    }

    async fn commit(&self, session: &Session, accepted: Accepted) -> Result<Appended, Error> {
        self.engine.quotas.admit(Charge::call(session, accepted.usage())).await?;
        let started = Instant::now();
        let Accepted { topic, topic_id, group, data, header, .. } = accepted;
        let bytes = data.len();
        let permit = self.engine.admit(group, bytes).await;
        let base_offset = self.engine.driver.append_one(group, data, header, permit).await?;
        self.engine.metrics.published(&topic, header.count, bytes, started);
        Ok(Appended { topic_id, base_offset })
    }

    /// Opens a stream of batches of a connection. Each batch is authorized for its session.
    pub fn produce(&self, session: &Session, connection: Arc<Connection>) -> (Producer, Outcomes) {
        let (to, outcomes) = mpsc::unbounded_channel();
        let in_flight = InFlight::default();
        self.engine.metrics.open_streams.inc();
        let producer = Producer {
            engine: self.engine.clone(),
            unread: self.engine.budget.outcomes(connection),
            session: session.clone(),
            last_topic: LastTopic::default(),
            last_producer: None,
            to,
            in_flight: in_flight.clone(),
            reports_throttling: false,
        };
        (producer, Outcomes { engine: self.engine.clone(), outcomes, in_flight })
    }

    /// Allocates `count` consecutive ids for idempotent producers. Returns the first one.
    pub async fn allocate_producer_ids(&self, session: &Session, count: u32) -> Result<u64, Error> {
        self.engine.allocate_producer_ids(session, count).await
    }

    /// Returns a new id for one idempotent producer. Most calls need no replication.
    pub async fn next_producer_id(&self, session: &Session) -> Result<u64, Error> {
        self.engine.next_producer_id(session).await
    }
}

impl Engine {
    /// Checks a batch whose topic is authorized. `last_producer` saves a repeated check of an id.
    async fn accept(
        &self,
        session: &Session,
        batch: Batch,
        last_producer: &mut Option<(u64, u64)>,
    ) -> Result<Accepted, Error> {
        let mut accepted = self.check_batch(batch)?;
        if let Some(stamp) = accepted.header.producer {
            let this = Some((stamp.id, self.access.generation()));
            if *last_producer != this {
                self.check_producer(session, &accepted.topic, stamp.id).await?;
                *last_producer = this;
            }
        }
        self.check_decompressed_size(&accepted).await?;
        Box::pin(self.check_records(&mut accepted)).await?;
        Ok(accepted)
    }

    /// Refuses a batch that would make consumers skip records or stop, and one for a compacted
    /// topic unless each of its records has a key. Corrects the largest timestamp of its header,
    /// which searches rely on.
    async fn check_records(&self, batch: &mut Accepted) -> Result<(), Error> {
        tokio::task::coop::consume_budget().await; // a request may have thousands of batches
        if records::framing(&batch.data) != Framing::Common {
            batch.data = self.repack(&batch.data).await?;
        }
        let mut checked = self.unpacker.check(&batch.data).await;
        if checked.is_err() && Compression::of_batch(&batch.data) == Some(Compression::Gzip) {
            batch.data = self.repack(&batch.data).await?; // it may have several members
            checked = self.unpacker.check(&batch.data).await;
        }
        let records::Checked { first_keyless, max_timestamp_ms, ineffective_header } =
            checked.map_err(invalid_records)?;
        if let Some(name) = ineffective_header {
            self.warn_of_header(&batch.topic, &name);
        }
        if let Some(at) = first_keyless.filter(|_| batch.needs_keys) {
            return Err(no_key(&batch.topic, at));
        }
        if batch.header.max_timestamp_ms != max_timestamp_ms {
            let data = batch.data.clone();
            let correct = move || records::with_max_timestamp(&data, max_timestamp_ms);
            // a copy takes a fraction of the time of encoding
            batch.data = self.unpacker.run_encoding(batch.data.len() / 8, correct).await;
            batch.header.max_timestamp_ms = max_timestamp_ms;
        }
        Ok(())
    }

    /// Logs a header that its publisher may expect to have an effect. It is not refused, because
    /// programs use such names for themselves, and copy them from messages that they receive.
    pub(crate) fn warn_of_header(&self, topic: &str, name: &str) {
        if let Some(left_out) = self.metrics.log_limiter.admit("header", topic) {
            tracing::warn!(topic, left_out, "{}", records::ineffective_header_warning(name));
        }
    }

    /// Returns a batch in the framing that all consumers read.
    async fn repack(&self, batch: &Bytes) -> Result<Bytes, Error> {
        match self.unpacker.repack(batch).await {
            Ok(common) if common.len() <= 2 * batch.len() + REPACKED_BYTES_MORE => Ok(common),
            Ok(_) => Err(invalid_records(
                "not all consumers read their compression, and they would more than double in \
                 another; use one frame with the default settings of Kafka's producers",
            )),
            Err(NotRepacked::TooLarge) => Err(too_large_decompressed()),
            Err(NotRepacked::Malformed(why)) => Err(invalid_records(why)),
        }
    }

    fn check_batch(&self, batch: Batch) -> Result<Accepted, Error> {
        let Batch { topic, topic_id, partition, data } = batch;
        let found = self.find_partition(&topic, partition)?;
        let Found {
            group,
            batch_bytes_max: limit,
            topic_id,
            is_limited,
            needs_keys,
            log_append_time,
            ..
        } = found.of_topic(topic_id)?;
        check_bytes(&topic, data.len(), limit as usize)?;
        let header = BatchHeader::validate(&data)?;
        if !self.view.leads(group) {
            return Err(self.view.not_leader(group));
        }
        Ok(Accepted {
            topic,
            topic_id,
            group,
            data,
            header,
            is_limited,
            needs_keys,
            log_append_time,
        })
    }

    /// Refuses a batch whose records are too large to deliver after decompression. The size is read
    /// from the compressed format without decompressing it. If the format gives only an upper bound
    /// above the limit, the size is measured on a separate thread. A false size fails the check of
    /// the records.
    async fn check_decompressed_size(&self, batch: &Accepted) -> Result<(), Error> {
        let size =
            if batch.header.codec == 0 { None } else { records::decompressed_size(&batch.data) };
        let is_too_much = match size.filter(|s| s.bytes_max() > records::DECOMPRESSED_BYTES_MAX) {
            None => false,
            Some(DecompressedSize::Exactly(_)) => true,
            Some(DecompressedSize::AtMost(_)) => {
                let data = batch.data.clone();
                self.unpacker.at_length(move || records::is_too_large_decompressed(&data)).await
            }
        };
        if is_too_much { Err(too_large_decompressed()) } else { Ok(()) }
    }

    /// Waits until a client may publish to a partition, and reserves the memory. A publisher that
    /// is slowed holds only that of its request while it waits.
    async fn admit(&self, group: RaftGroupId, bytes: usize) -> Permit {
        self.view.keep_pace(group, bytes).await;
        self.reserve(group, bytes).await
    }
}

/// A batch that is not answered yet.
struct Pending {
    topic: String,
    records: u32,
    bytes: usize,
    since: Instant,
}

/// Batches of a stream by the ids that the client chose.
type InFlight = Arc<Mutex<HashMap<u64, Pending>>>;

/// Sending end of a stream of batches.
pub struct Producer {
    /// Whether a batch that waits for a quota causes notices, so that the client knows that the
    /// broker has not failed. They are errors of the kind `Throttled` before its real outcome.
    pub reports_throttling: bool,
    engine: Engine,
    session: Session,
    last_topic: LastTopic,
    /// id of the last accepted producer, with the generation of the grants
    last_producer: Option<(u64, u64)>,
    /// budget of the outcomes
    unread: Answers,
    to: mpsc::UnboundedSender<Ack>,
    in_flight: InFlight,
}

impl Producer {
    /// Submits a batch. Batches are appended in the order of their submission. Waits while there is
    /// no memory for the outcome, so that a client that does not read its outcomes is not read
    /// either. An error in the place of a batch is its outcome. Returns false if the receiving end
    /// is closed.
    pub async fn submit(&mut self, id: u64, batch: Result<Batch, Error>) -> bool {
        let unread = tokio::select! {
            unread = self.unread.take(OUTCOME_BYTES) => unread,
            () = self.to.closed() => return false,
        };
        let accepted = match batch {
            Ok(batch) => self.accept(id, batch).await,
            Err(error) => Err(error),
        };
        match accepted {
            Ok(accepted) => self.append(id, accepted, unread).await,
            Err(error) => return self.to.send((id, Err(error.shortened()), unread)).is_ok(),
        }
        true
    }

    async fn accept(&mut self, id: u64, batch: Batch) -> Result<Accepted, Error> {
        check_not_internal(&batch.topic)?;
        self.engine.access.authorize_batch(&self.session, &batch.topic, &mut self.last_topic)?;
        let accepted = self.engine.accept(&self.session, batch, &mut self.last_producer).await?;
        let charge = Charge::bytes(&self.session.principal, accepted.usage());
        if !self.engine.quotas.try_admit(charge) {
            Box::pin(self.wait(id, charge)).await?;
            // the grant may have ended meanwhile
            self.engine.access.authorize_batch(
                &self.session,
                &accepted.topic,
                &mut self.last_topic,
            )?;
        }
        Ok(accepted)
    }

    /// Waits for the quotas of a batch. Fails if the receiving end is closed before.
    async fn wait(&self, id: u64, charge: Charge<'_>) -> Result<(), Error> {
        let mut admitted = std::pin::pin!(self.engine.quotas.admit(charge));
        loop {
            tokio::select! {
                biased;
                () = self.to.closed() => return Err(Error::stopping()),
                admitted = &mut admitted => return admitted,
                () = tokio::time::sleep(NOTICE_INTERVAL), if self.reports_throttling => {}
            }
            if let Some(unread) = self.unread.try_take(OUTCOME_BYTES) {
                let notice = Error::new(ErrorKind::Throttled, "the batch waits for a quota");
                let _ = self.to.send((id, Err(notice), unread));
            }
        }
    }

    async fn append(&self, id: u64, accepted: Accepted, unread: Held) {
        let Accepted { topic, group, data, header, .. } = accepted;
        let bytes = data.len();
        let permit = self.engine.admit(group, bytes).await;
        let pending = Pending { topic, records: header.count, bytes, since: Instant::now() };
        self.in_flight.lock().insert(id, pending);
        let to = AckTo::Stream { to: self.to.clone(), id, unread };
        self.engine.driver.append([Append { group, data, header, to, permit }]);
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.engine.metrics.open_streams.dec();
    }
}

/// Receiving end of a stream of batches.
pub struct Outcomes {
    engine: Engine,
    outcomes: mpsc::UnboundedReceiver<Ack>,
    in_flight: InFlight,
}

impl Outcomes {
    /// Waits for the next outcome: the id of the batch, and its base offset once it is committed.
    /// Returns `None` once the stream has ended and all batches are answered.
    pub async fn next(&mut self) -> Option<(u64, Result<u64, Error>)> {
        let (id, outcome, _unread) = self.outcomes.recv().await?;
        if outcome.as_ref().is_err_and(|notice| notice.kind == ErrorKind::Throttled) {
            return Some((id, outcome));
        }
        let pending = self.in_flight.lock().remove(&id);
        let metrics = &self.engine.metrics;
        match (&outcome, pending) {
            (Ok(_), Some(Pending { topic, records, bytes, since })) => {
                metrics.published(&topic, records, bytes, since);
            }
            (Ok(_), None) => {}
            (Err(error), _) => {
                metrics.rejected.with_label_values(&[error.kind.reason()]).inc();
            }
        }
        Some((id, outcome))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::budget::{PART_BYTES_MAX, PUBLISHES_BYTES_MAX};
    use crate::testing;
    use futures::FutureExt as _;

    /// Each stream once had a limit of its own.
    #[tokio::test(flavor = "multi_thread")]
    async fn unread_refusals_of_all_streams_of_a_connection_are_bounded() {
        let engine = testing::start().await;
        let connection = Arc::<Connection>::default();
        let unknown = Batch {
            topic: "default/unknown".to_owned(),
            topic_id: 0,
            partition: 0,
            data: Bytes::new(),
        };
        let mut unread = Vec::new();
        for _ in 0..10 {
            let (mut producer, outcomes) =
                Broker::new(engine.clone()).produce(&Session::default(), connection.clone());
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
        let unread: usize = unread.iter().map(|stream| stream.outcomes.len()).sum();
        assert!(unread <= PART_BYTES_MAX / OUTCOME_BYTES, "{unread} refusals");
        let other = engine.budget.outcomes(Default::default());
        assert!(other.try_take(OUTCOME_BYTES).is_some(), "another connection can publish");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_publisher_that_is_slowed_holds_no_memory() {
        let (engine, group) = (testing::start().await, RaftGroupId(7));
        engine.view.set_pace(group, Some(1), engine.view.now().mono_ms);
        drop(engine.admit(group, 1 << 20).await);
        let mut slowed = Box::pin(engine.admit(group, 1 << 20));
        assert!((&mut slowed).now_or_never().is_none());
        assert!(engine.budget.publishes.try_take(PUBLISHES_BYTES_MAX).is_some());
    }
}
