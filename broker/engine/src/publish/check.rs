//! The checks of a batch that do not depend on who publishes it.

use crate::engine::{Engine, Found, check_bytes, no_key};
use crate::error::{Error, ErrorKind};
use crate::quota::Usage;
use crate::runtime::remote::Limit;
use bytes::Bytes;
use weir_core::batch::BatchHeader;
use weir_records::{self as records, Compression, DecompressedSize, Framing, NotRepacked};

/// Largest batch that moves messages from one topic to another, in bytes: the largest that any
/// topic accepts, and the headers that brokers add.
const CARRIED_BYTES_MAX: usize = records::DECOMPRESSED_BYTES_MAX + (2 << 20);
/// A batch that is compressed again may double, and grow by this many bytes. Until it is admitted,
/// only the memory of its request is reserved.
const REPACKED_BYTES_MORE: usize = 256;

/// A batch to publish.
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

/// The encodings that a publisher may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// Any valid one. A framing that not all consumers read is compressed again.
    Any,
    /// As `Any`, but a framing that Kafka refuses is refused, and a batch may be transactional.
    Supported,
    /// This broker has encoded the records, and has checked or derived the producer's stamp.
    Own,
}

/// A batch whose partition is led here and accepts its size, and whose header is valid.
pub(super) struct Checked {
    pub(super) partition: Found,
    pub(super) header: BatchHeader,
    pub(super) data: Bytes,
}

impl Checked {
    pub(super) fn new(engine: &Engine, batch: Batch, limit: Limit) -> Result<Self, Error> {
        let Batch { topic, topic_id, partition, data } = batch;
        let partition = engine.find_partition(&topic, partition)?.of_topic(topic_id)?;
        let bytes_max = match limit {
            Limit::Topic => partition.batch_bytes_max as usize,
            Limit::Carried => CARRIED_BYTES_MAX,
        };
        check_bytes(&topic, data.len(), bytes_max)?;
        let header = BatchHeader::validate(&data)?;
        if !engine.view.leads(partition.group) {
            return Err(engine.view.not_leader(partition.group));
        }
        Ok(Self { partition, header, data })
    }

    pub(super) fn usage(&self) -> Usage<'_> {
        Usage::Publish(self.data.len(), self.partition.is_limited.then_some(&self.partition.topic))
    }

    /// Refuses a batch that would make consumers skip records or stop, and one for a compacted
    /// topic unless each of its records has a key. Corrects the largest timestamp of its header,
    /// which searches rely on.
    pub(super) async fn check_records(
        &mut self,
        engine: &Engine,
        encoding: Encoding,
    ) -> Result<(), Error> {
        if self.header.codec != 0 {
            check_decompressed_size(engine, &self.data).await?;
        }
        tokio::task::coop::consume_budget().await; // a request may have thousands of batches
        let framing = records::framing(&self.data);
        if framing != Framing::Common {
            self.data = repack(engine, &self.data).await?;
        }
        let mut checked = engine.unpacker.check(&self.data).await;
        if checked.is_err() && Compression::of_batch(&self.data) == Some(Compression::Gzip) {
            self.data = repack(engine, &self.data).await?; // it may have several members
            checked = engine.unpacker.check(&self.data).await;
        }
        let records::Checked { first_keyless, max_timestamp_ms, ineffective_header } =
            checked.map_err(invalid_records)?;
        if let Some(name) = ineffective_header {
            warn_of_header(engine, &self.partition.topic, &name);
        }
        if let Some(at) = first_keyless.filter(|_| self.partition.needs_keys) {
            return Err(no_key(&self.partition.topic, at));
        }
        if let (Framing::Unsupported(why), Encoding::Supported) = (framing, encoding) {
            return Err(invalid_records(why));
        }
        if self.header.max_timestamp_ms != max_timestamp_ms {
            let data = self.data.clone();
            let correct = move || records::with_max_timestamp(&data, max_timestamp_ms);
            // a copy takes a fraction of the time of encoding
            self.data = engine.unpacker.run_encoding(self.data.len() / 8, correct).await;
            self.header.max_timestamp_ms = max_timestamp_ms;
        }
        Ok(())
    }
}

/// Logs a header that its publisher may expect to have an effect. It is not refused, because
/// programs use such names for themselves, and copy them from messages that they receive.
pub(crate) fn warn_of_header(engine: &Engine, topic: &str, name: &str) {
    if engine.metrics.log_limiter.admit("header", topic) {
        tracing::warn!(topic, "{}", records::ineffective_header_warning(name));
    }
}

/// Refuses a batch whose records are too large to deliver after decompression. The size is read
/// from the compressed format without decompressing it. If the format gives only an upper bound
/// above the limit, the size is measured on a separate thread. A false size fails the check of the
/// records.
async fn check_decompressed_size(engine: &Engine, batch: &Bytes) -> Result<(), Error> {
    let size = records::decompressed_size(batch);
    let is_too_much = match size.filter(|s| s.bytes_max() > records::DECOMPRESSED_BYTES_MAX) {
        None => false,
        Some(DecompressedSize::Exactly(_)) => true,
        Some(DecompressedSize::AtMost(_)) => {
            let batch = batch.clone();
            engine.unpacker.at_length(move || records::is_too_large_decompressed(&batch)).await
        }
    };
    if is_too_much { Err(too_large_decompressed()) } else { Ok(()) }
}

/// Returns a batch in the framing that all consumers read.
async fn repack(engine: &Engine, batch: &Bytes) -> Result<Bytes, Error> {
    match engine.unpacker.repack(batch).await {
        Ok(common) if common.len() <= 2 * batch.len() + REPACKED_BYTES_MORE => Ok(common),
        Ok(_) => Err(invalid_records(
            "not all consumers read their compression, and they would more than double in \
             another; use one frame with the default settings of Kafka's producers",
        )),
        Err(NotRepacked::TooLarge) => Err(too_large_decompressed()),
        Err(NotRepacked::Malformed(why)) => Err(invalid_records(why)),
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
