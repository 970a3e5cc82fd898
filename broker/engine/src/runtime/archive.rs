//! The engine's side of the archiver. The server runs it, so that the engine links no bucket.

use crate::error::{Error, ErrorKind};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use weir_core::ids::BrokerId;

/// Age at which the controller's status counts as unknown at another broker.
const STATUS_AGE_MAX: Duration = Duration::from_secs(10);

/// How well the archive follows the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveState {
    /// The controller has not reported lately.
    #[default]
    Unknown,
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
    /// The cluster cannot be promoted as its settings ask, or cannot be a standby.
    PromotionRefused,
    /// The cluster is promoted, but the cluster that it replaces may still accept messages.
    SourceNotFenced,
}

/// What a cluster is to its archive. Only a primary serves clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveRole {
    /// It writes points.
    #[default]
    Primary,
    /// It copies the points of its source, and waits for its promotion.
    Standby,
    /// It ends its archive with a final point.
    Demoted,
    /// Another cluster has replaced it.
    Fenced,
}

/// A point of the archive.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ArchivePoint {
    /// Its number.
    pub number: u64,
    /// Its time, ms since the epoch.
    pub time_ms: u64,
}

/// How a promoted cluster has begun.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ArchiveRecovery {
    /// The point from which it continues. Its time is 0 once it is deleted.
    pub point: ArchivePoint,
    /// The partitions of that point which still exist, with the internal ones.
    pub partitions: u32,
    /// Those of them that have had a leader since.
    pub recovered: u32,
    /// The last point of the replaced cluster, if that has turned out to be much later; otherwise 0.
    #[serde(default)]
    pub missed_point: u64,
}

/// What the controller reports. Brokers of different versions exchange it as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ArchiveStatus {
    /// Address of the archive, as in the settings.
    pub url: String,
    /// The summary.
    pub state: ArchiveState,
    /// Its cause; empty if all is well.
    pub message: String,
    /// The newest point; for a standby, the newest that it has copied.
    pub newest: Option<ArchivePoint>,
    /// The newest exact point.
    pub newest_exact: Option<ArchivePoint>,
    /// What the cluster is to its archive.
    #[serde(default)]
    pub role: ArchiveRole,
    /// Id of the cluster that has written a standby's source, or an archive that is in use: the value for `standby.replaces`.
    #[serde(default)]
    pub source_cluster_id: String,
    /// The newest point is the last one of a demoted cluster.
    #[serde(default)]
    pub is_final: bool,
    /// `None` unless the cluster is promoted, or is about to be.
    #[serde(default)]
    pub recovery: Option<ArchiveRecovery>,
    /// Monotonic time of the controller at which it has begun, ms.
    #[serde(skip)]
    pub since_ms: u64,
}

/// A running archiver.
pub trait ArchiveHook: Send + Sync {
    /// Answers the encoded question of another broker.
    fn answer(&self, question: Bytes) -> BoxFuture<'_, Result<Bytes, String>>;

    /// Returns the status at a time in ms since the epoch; `None` except at the controller.
    fn status(&self, time_ms: u64) -> Option<ArchiveStatus>;
}

/// This broker's archiver, and what the controller has reported.
#[derive(Default)]
pub struct ArchiveSlot {
    /// Weak, because the archiver holds the engine.
    hook: Mutex<Option<Weak<dyn ArchiveHook>>>,
    reported: Mutex<Option<Reported>>,
    /// False until it is known.
    is_successor: AtomicBool,
}

struct Reported {
    controller: BrokerId,
    at: Instant,
    status: ArchiveStatus,
}

impl ArchiveSlot {
    /// Uses an archiver until it is dropped or replaced.
    pub fn set(&self, hook: &Arc<dyn ArchiveHook>) {
        *self.hook.lock() = Some(Arc::downgrade(hook));
    }

    /// Records whether the promotion of this cluster has replaced its source.
    pub fn set_successor(&self, is_successor: bool) {
        self.is_successor.store(is_successor, Ordering::Relaxed);
    }

    pub(crate) fn is_successor(&self) -> bool {
        self.is_successor.load(Ordering::Relaxed)
    }

    fn hook(&self) -> Option<Arc<dyn ArchiveHook>> {
        self.hook.lock().as_ref()?.upgrade()
    }

    /// Answers the encoded question of another broker.
    pub async fn serve_peer(&self, question: Bytes) -> Result<Bytes, Error> {
        let text = "the broker has no archive in its settings; give all brokers the same section";
        let hook = self.hook().ok_or_else(|| Error::new(ErrorKind::FeatureNotEnabled, text))?;
        hook.answer(question).await.map_err(|why| Error::new(ErrorKind::Invalid, why))
    }

    pub(crate) fn own_status(&self, time_ms: u64) -> Option<ArchiveStatus> {
        self.hook()?.status(time_ms)
    }

    pub(crate) fn set_reported(&self, controller: BrokerId, status: Option<ArchiveStatus>) {
        let reported = status.map(|status| Reported { controller, at: Instant::now(), status });
        *self.reported.lock() = reported;
    }

    /// Returns what a controller has reported lately.
    pub(crate) fn reported_by(&self, controller: BrokerId) -> Option<ArchiveStatus> {
        let reported = self.reported.lock();
        let reported = reported.as_ref().filter(|reported| reported.controller == controller)?;
        (reported.at.elapsed() < STATUS_AGE_MAX).then(|| reported.status.clone())
    }
}
