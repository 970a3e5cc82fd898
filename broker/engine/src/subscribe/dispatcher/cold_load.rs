//! A dispatcher's read from the archive. The dispatcher handles its commands meanwhile, and its
//! consumers wait for a bucket that is away, instead of losing their leases.

use crate::error::{Error, ErrorKind};
use crate::runtime::view::PartitionReader;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::time::Instant;
use weir_core::replica::tail::LogBatch;

/// Pause after a failure that may pass, and the time for which another one is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

type Read = Result<Option<Vec<LogBatch>>, Error>;

/// At most one read, and the last one that has found damage.
#[derive(Default)]
pub(super) struct ColdLoad {
    pending: Option<(u64, BoxFuture<'static, Read>)>,
    /// time of the first of the consecutive reads that the bucket has not answered
    unanswered: Option<Instant>,
    damage: Option<Box<(u64, Instant, Error)>>,
}

impl ColdLoad {
    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Time for which the pending read has waited, with the failed ones before it.
    pub(super) fn wait(&self) -> Duration {
        let unanswered = self.unanswered.filter(|_| self.is_pending());
        unanswered.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Forgets failed reads that were not repeated.
    pub(super) fn tick(&mut self) {
        self.unanswered.take_if(|_| self.pending.is_none());
    }

    /// Returns batches if the cache has them. Otherwise [`Self::next`] returns them, unless another
    /// read is pending.
    pub(super) fn read(&mut self, partition: &PartitionReader, offset: u64, most: usize) -> Read {
        if let Some((at, time, error)) = self.damage.as_deref()
            && *at == offset
            && time.elapsed() < RETRY_PAUSE
        {
            return Err(error.clone());
        }
        if self.is_pending() {
            return Ok(None);
        }

        let partition = partition.clone();
        let mut read = Box::pin(async move {
            match partition.read(offset, most).await {
                Err(error) if error.kind == ErrorKind::NotRead => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                    Ok(None)
                }
                read => read.map(Some),
            }
        });
        read.as_mut().now_or_never().unwrap_or_else(|| {
            self.unanswered.get_or_insert_with(Instant::now);
            self.pending = Some((offset, read));
            Ok(None)
        })
    }

    /// Waits for the pending read, or forever. It has no batches after a failure.
    pub(super) async fn next(&mut self) -> Vec<LogBatch> {
        let Some((offset, read)) = &mut self.pending else { return std::future::pending().await };
        let (offset, read) = (*offset, read.await);
        self.pending = None;
        self.unanswered.take_if(|_| !matches!(read, Ok(None)));

        let remember = |error| Box::new((offset, Instant::now(), error));
        self.damage = read.as_ref().err().cloned().map(remember);
        read.ok().flatten().unwrap_or_default()
    }
}
