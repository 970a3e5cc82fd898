//! What the controller reports about the archive.

use super::Archiver;
use crate::ArchiveError;
use crate::format::{Point, PointMark};

/// An attempt at a point counts as late after this many intervals.
const LATE_INTERVALS: u64 = 3;

/// How well the archive follows the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The newest point is recent and exact.
    Current,
    /// There is no recent point, or it lacks recent records of some groups.
    Behind,
    /// The newest point may contain a transaction in part.
    Inexact,
    /// Requests to the bucket fail.
    BucketUnreachable,
    /// The store does not do what an archive needs.
    BucketUnsuitable,
    /// The archive belongs to another cluster.
    ArchiveInUse,
    /// A copy of this cluster has taken over the archive.
    Fenced,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The summary.
    pub state: State,
    /// Its cause; empty if all is well.
    pub message: String,
    /// The newest point.
    pub newest: Option<PointMark>,
    /// The newest exact point.
    pub newest_exact: Option<PointMark>,
    /// Monotonic time at which this controller has begun, ms.
    pub since_ms: u64,
}

/// Follows the outcomes of a controller's attempts.
pub(super) struct Tracker {
    /// `None` until the first attempt has ended.
    verdict: Option<(State, String)>,
    newest: Option<PointMark>,
    newest_exact: Option<PointMark>,
    since_ms: u64,
}

impl Tracker {
    pub(super) fn new(since_ms: u64) -> Self {
        Self { verdict: None, newest: None, newest_exact: None, since_ms }
    }

    pub(super) fn found(&mut self, point: &Point) {
        self.newest = Some(point.mark());
        self.newest_exact = point.newest_exact;
    }

    pub(super) fn created(&mut self, point: &Point, obstacle: Option<ArchiveError>) {
        self.found(point);

        let (behind, unproven) = (point.behind.len(), point.unproven.len());
        self.verdict = Some(match obstacle {
            Some(error) => verdict_of(&error),
            None if behind > 0 => (
                State::Behind,
                format!("partitions whose records are still being uploaded: {behind}"),
            ),
            None if unproven > 0 => {
                let why =
                    "a partition had no leader, or too many of its brokers did not pause in time";
                (State::Inexact, format!("point {} is not exact: {why}", point.number))
            }
            None => (State::Current, String::new()),
        });
    }

    pub(super) fn failed(&mut self, error: ArchiveError) {
        self.verdict = Some(verdict_of(&error));
    }
}

fn verdict_of(error: &ArchiveError) -> (State, String) {
    let state = match error {
        ArchiveError::Bucket(_) => State::BucketUnreachable,
        ArchiveError::Unsuitable(_)
        | ArchiveError::Unsupported(_)
        | ArchiveError::Damaged { .. } => State::BucketUnsuitable,
        ArchiveError::InUse(_) => State::ArchiveInUse,
        ArchiveError::Fenced(_) => State::Fenced,
        ArchiveError::Interrupted(_) => State::Behind,
    };
    (state, error.to_string())
}

impl Archiver {
    /// Returns the status at a time in ms since the epoch; `None` unless this broker is the
    /// controller.
    pub fn status(&self, time_ms: u64) -> Option<Status> {
        let shared = self.shared.lock();
        let &Tracker { ref verdict, newest, newest_exact, since_ms } = shared.status.as_ref()?;

        let age_ms = newest.map(|newest| time_ms.saturating_sub(newest.time_ms));
        let is_late = age_ms.is_none_or(|ms| ms > LATE_INTERVALS * self.settings.interval_ms);
        let (state, message) = match verdict.clone() {
            None if !is_late && newest == newest_exact => (State::Current, String::new()),
            None => (State::Behind, "the controller is taking its first point".to_owned()),
            Some((State::Current | State::Inexact, _)) if is_late => {
                (State::Behind, "the next point is late; the bucket may be slow".to_owned())
            }
            Some(verdict) => verdict,
        };
        Some(Status { state, message, newest, newest_exact, since_ms })
    }
}
