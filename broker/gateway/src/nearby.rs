//! Chooses the replica from which the gateway fetches.

use crate::leader::Leader;
use crate::links::Caller;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::facade::fetch::Position;
use weir_engine::memory::budget::Answers;
use weir_engine::model::LogBatch;

/// Longest wait for records at a follower. No election ends a call to one whose machine has failed.
const FOLLOWER_WAIT_MAX: Duration = Duration::from_secs(3);
/// Time within which a follower must answer, including that wait and the one for quotas.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(9);
/// Time for which a reader uses only leaders after such a timeout.
const FOLLOWER_PAUSE: Duration = Duration::from_secs(60);

/// When a follower last left a reader without an answer. Its fetches share this.
pub(crate) type LastTimeout = Arc<Mutex<Option<Instant>>>;

/// Batches, and the high watermark of the replica that has sent them.
type Fetched = (Vec<LogBatch>, u64);

impl Caller {
    /// Fetches from the leader, or, for a client with a zone, from a replica in this broker's zone.
    pub(crate) async fn fetch_batches(
        &self,
        from: &Position,
        wait: Duration,
        answers: &Answers,
        last_timeout: &LastTimeout,
    ) -> Result<Fetched, Error> {
        if self.session.zone.is_none() {
            return self.fetch_at_leader(from, wait, answers).await;
        }

        let mut here = self.clone();
        here.session.zone = self.broker().zone();
        let at_follower = Box::pin(here.fetch_at_follower(from, wait, answers, last_timeout)).await;
        let (batches, high_watermark) = match at_follower.transpose()? {
            // Only the leader may end a read that does not wait.
            Some(fetched) if !fetched.0.is_empty() || !wait.is_zero() => fetched,
            _ => here.fetch_at_leader(from, wait, answers).await?,
        };

        let bytes = batches.iter().map(|batch| batch.data.len()).sum();
        self.broker().count_cross_zone_read(&self.session, bytes);
        Ok((batches, high_watermark))
    }

    async fn fetch_at_leader(
        &self,
        from: &Position,
        wait: Duration,
        answers: &Answers,
    ) -> Result<Fetched, Error> {
        let fetch = |leader| async move {
            // A former leader in the session's zone would answer as a follower.
            let zoneless = self.broker().is_near(leader, &self.session).then(|| {
                let mut caller = Box::new(self.clone());
                caller.session.zone = None;
                caller
            });
            let caller = zoneless.as_deref().unwrap_or(self);
            self.way_to(leader)?.fetch(caller, from, wait, answers).await
        };
        self.follow_leader((&from.topic, from.partition), wait, fetch).await
    }

    /// Returns `None` if the leader must be asked, which is after any failure but that of a quota.
    async fn fetch_at_follower(
        &self,
        from: &Position,
        wait: Duration,
        answers: &Answers,
        last_timeout: &LastTimeout,
    ) -> Option<Result<Fetched, Error>> {
        if last_timeout.lock().is_some_and(|at| at.elapsed() < FOLLOWER_PAUSE) {
            return None;
        }
        let follower = self.broker().nearby_follower(&from.topic, from.partition)?;
        let way = self.peer(follower).ok()?.map_or(Leader::Local, Leader::Remote);

        let fetch = way.fetch(self, from, wait.min(FOLLOWER_WAIT_MAX), answers);
        match timeout(FOLLOWER_TIMEOUT, fetch).await {
            Ok(Err(error)) if error.kind != ErrorKind::Throttled => None,
            Ok(fetched) => Some(fetched),
            Err(_) => {
                *last_timeout.lock() = Some(Instant::now());
                None
            }
        }
    }
}
