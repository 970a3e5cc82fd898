//! What the controller reports about the archive.

use super::Archiver;
use crate::ArchiveError;
use crate::format::{Point, PointMark};
use weir_core::machine::metadata::state::MetadataState;

/// An attempt at a point counts as late after this many intervals.
const LATE_INTERVALS: u64 = 3;

const FENCED_STANDBY: &str = "a standby needs empty volumes and an empty url, and this cluster \
                              serves again only without that section, at another url";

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
    /// A successor or a copy of this cluster has taken over the archive.
    Fenced,
    /// The cluster cannot be promoted as its settings say.
    PromotionRefused,
    /// The cluster that this one has replaced may still serve clients.
    SourceNotFenced,
}

/// What a cluster does for its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It serves them.
    Primary,
    /// It waits for its promotion.
    Standby,
    /// It has stopped for a successor.
    Demoted,
    /// A successor has replaced it.
    Fenced,
}

impl Role {
    pub(super) fn of(meta: &MetadataState, is_standby: bool) -> Self {
        match meta.archive() {
            _ if is_standby => Self::Standby,
            Some(claim) if claim.is_replaced => Self::Fenced,
            Some(claim) if claim.is_demoted => Self::Demoted,
            _ => Self::Primary,
        }
    }
}

/// How a promoted cluster has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The point from which it continues. Its time is 0 once it is swept.
    pub point: PointMark,
    /// The partitions of that point which still exist, with the internal ones.
    pub partitions: u32,
    /// Those of them that have had a leader since.
    pub recovered: u32,
}

/// The controller's report about the archive.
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
    /// What the cluster does for its clients.
    pub role: Role,
    /// Whether the newest point is the last one of a demoted cluster.
    pub is_final: bool,
    /// The cluster that a promotion would replace: the source of a standby, or the owner of an
    /// archive that is in use.
    pub source_cluster_id: String,
    /// `None` unless the cluster is promoted, or is about to be.
    pub recovery: Option<Recovery>,
    /// The last point of the replaced cluster, if that has turned out to be much later.
    pub missed_point: Option<u64>,
    /// Monotonic time at which this controller has begun, ms.
    pub since_ms: u64,
}

/// Follows the outcomes of a controller's attempts.
pub(super) struct Tracker {
    /// `None` until the first attempt has ended.
    verdict: Option<(State, String)>,
    newest: Option<PointMark>,
    newest_exact: Option<PointMark>,
    is_final: bool,
    since_ms: u64,
    pub(super) role: Role,
    pub(super) source_cluster_id: Option<String>,
    /// Whether the settings ask for a standby, although the cluster has had topics.
    pub(super) ignores_standby: bool,
    pub(super) recovery: Option<Recovery>,
}

impl Tracker {
    pub(super) fn new(since_ms: u64) -> Self {
        Self {
            verdict: None,
            newest: None,
            newest_exact: None,
            is_final: false,
            since_ms,
            role: Role::Primary,
            source_cluster_id: None,
            ignores_standby: false,
            recovery: None,
        }
    }

    pub(super) fn found(&mut self, point: &Point) {
        self.newest = Some(point.mark());
        self.newest_exact = point.newest_exact;
        self.is_final = point.is_final;
    }

    /// A standby has all that its source has.
    pub(super) fn followed(&mut self, obstacle: Option<&ArchiveError>) {
        self.verdict = Some(match obstacle {
            Some(error) => verdict_of(error),
            None if self.newest == self.newest_exact => (State::Current, String::new()),
            None => (State::Inexact, "the newest point of the source is not exact".to_owned()),
        });
    }

    /// A promotion has come this far.
    pub(super) fn promotes(&mut self, point: PointMark, step: &str, done: usize, all: usize) {
        let text =
            format!("the promotion of point {} {step} {done} of {all} partitions", point.number);
        self.verdict = Some((State::Behind, text));
        self.recovery = Some(Recovery { point, partitions: all as u32, recovered: 0 });
    }

    /// Counts the recovered groups that a leader of this cluster has journaled.
    pub(super) fn count_recovered(&mut self, meta: &MetadataState, newest: &Point) {
        let Some((shown, recovery)) = self.recovery.as_mut().zip(meta.recovery) else { return };
        let is_inherited = |id: &&u64| (1..=recovery.last_id).contains(*id);
        let records =
            meta.groups.keys().filter(is_inherited).filter_map(|id| newest.groups.get(id));

        let terms = Vec::from_iter(records.map(|record| record.leader_term));
        shown.partitions = terms.len() as u32;
        shown.recovered = terms.iter().filter(|term| **term > recovery.term).count() as u32;
    }

    pub(super) fn created(&mut self, point: &Point, obstacle: Option<ArchiveError>) {
        self.found(point);

        let (behind, unproven) = (point.behind.len(), point.unproven.len());
        let unfinished = self.recovery.filter(|at| at.recovered < at.partitions);
        self.verdict = Some(match obstacle {
            Some(error) => verdict_of(&error),
            None if let Some(Recovery { point, partitions, recovered }) = unfinished => {
                let number = point.number;
                let text = format!(
                    "{recovered} of {partitions} partitions are recovered from point {number}"
                );
                (State::Behind, text)
            }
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
        self.recovery.take_if(|_| self.role == Role::Standby);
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
        ArchiveError::Fenced(_) | ArchiveError::Replaced(_) => State::Fenced,
        ArchiveError::Refused(_) => State::PromotionRefused,
        ArchiveError::Interrupted(_) => State::Behind,
    };
    (state, error.to_string())
}

impl Archiver {
    /// Returns the status at a time in ms since the epoch; `None` unless this broker is the
    /// controller.
    pub fn status(&self, time_ms: u64) -> Option<Status> {
        let shared = self.shared.lock();
        let tracker = shared.status.as_ref()?;
        let &Tracker { ref verdict, newest, newest_exact, is_final, since_ms, role, .. } = tracker;

        let age_ms = newest.map(|newest| time_ms.saturating_sub(newest.time_ms));
        let is_late =
            !is_final && age_ms.is_none_or(|ms| ms > LATE_INTERVALS * self.settings.interval_ms);
        let behind = |text: &str| (State::Behind, text.to_owned());
        let (state, message) = match verdict.clone() {
            None if role == Role::Standby => behind("the standby is copying its source"),
            None if !is_late && newest == newest_exact => (State::Current, String::new()),
            None => behind("the controller is taking its first point"),
            Some((State::Current | State::Inexact, _)) if is_late && role == Role::Standby => {
                behind("the source has no recent point, or its copy takes long")
            }
            Some((State::Current | State::Inexact, _)) if is_late => {
                behind("the next point is late; the bucket may be slow")
            }
            Some(verdict) => verdict,
        };

        let (state, message) = match (&shared.unfenced, state) {
            (Some(why), State::Current | State::Inexact | State::Behind) => {
                (State::SourceNotFenced, format!("stop the replaced cluster's clients: {why}"))
            }
            (None, State::Current | State::ArchiveInUse) if tracker.ignores_standby => {
                let text = "the cluster has had topics, so it is no standby; remove that section, \
                            or begin with empty volumes and an empty url";
                (State::PromotionRefused, text.to_owned())
            }
            (None, State::Fenced) if tracker.ignores_standby => {
                (state, format!("{message}; {FENCED_STANDBY}"))
            }
            _ => (state, message),
        };
        let message = match self.is_demoted && role == Role::Primary && !message.is_empty() {
            true => format!("{message}; the demotion waits, and clients are still served"),
            false => message,
        };

        let source_cluster_id = tracker.source_cluster_id.clone().unwrap_or_default();
        Some(Status {
            state,
            message,
            newest,
            newest_exact,
            role,
            is_final,
            source_cluster_id,
            recovery: tracker.recovery,
            missed_point: shared.missed_point,
            since_ms,
        })
    }
}
