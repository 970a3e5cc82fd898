//! The real archiver and cold reader of `weir-archive`, in every simulated broker.
//!
//! | file | owns |
//! |---|---|
//! | `tasks.rs`, `process.rs` | the futures of a process, and when they run |
//! | `host.rs`, `bucket.rs` | the broker and the bucket, as the archiver sees them |
//! | `readers.rs` | readers of cold records |
//! | `faults.rs` | faults of the bucket, and what makes records cold |
//! | `mistakes.rs` | a person who deletes or replaces objects, and what the archive can then restore |
//! | `audit.rs` | the checks of each creation, deletion and local cut |
//! | `recovery.rs` | the comparison of each point with what was committed |
//! | `succession.rs` | standbys, their promotion, and their clients |
//! | `inheritance.rs` | the checks of copied points and recovered logs |

mod audit;
mod bucket;
mod faults;
mod host;
mod inheritance;
mod mistakes;
pub(crate) mod process;
mod readers;
mod recovery;
mod succession;
pub(crate) mod tasks;

pub use bucket::Bucket;
pub(crate) use bucket::Request;
pub(crate) use mistakes::LostObjects;
pub use succession::StandbyBucket;

use crate::{Faults, TOPIC, World};
use audit::Audit;
use bucket::BucketWeather;
use std::collections::BTreeMap;
use weir_archive::ArchiveError;
use weir_archive::archiver::{Event, Settings, State, Status};
use weir_archive::format::Point;
use weir_core::archive::ArchiveLimits;
use weir_core::archive::points::PointLimits;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::metadata::state::TopicSpec;

/// Time after the last fault within which the archive must be current, ms, beside the time for the
/// uploads of its backlog.
const CATCHES_UP_WITHIN_MS: u64 = 60_000;
/// Time that the upload of one full segment may take, ms.
const SEGMENT_UPLOAD_MS: u64 = 500;
/// The clients go on for this long meanwhile. They can outpace the smallest objects.
const LOAD_MS: u64 = 10_000;

/// The archive of a cluster.
pub(crate) struct Archiving {
    settings: Settings,
    bucket: Bucket,
    weather: BucketWeather,
    audit: Audit,
    consumer_rests_until: u64,
    /// The time before which a new process of a broker has no archive in its settings.
    off_until: BTreeMap<BrokerId, u64>,
    /// What the archivers have reported as failed.
    failures: Vec<(&'static str, ArchiveError)>,
    /// `None` unless the cluster began as a standby.
    succession: Option<succession::Succession>,
    is_demoted: bool,
    keeps_segments: bool,
    read_bytes: u64,
    requests: u64,
}

/// Settings with which a few seconds of simulated traffic produce every kind of object.
pub fn small_settings() -> Settings {
    Settings {
        url: "memory://archive".to_owned(),
        interval_ms: 500,
        history_ms: 2_000,
        limits: ArchiveLimits {
            object_bytes: 4_000,
            block_bytes: 1_000,
            segment_ms: 700,
            merge_bytes: 1_000,
            index_segments: 3,
            rebase_ms: 2_000,
            piece_bytes_max: 1 << 20,
            hold_ms: 3_000,
        },
        points: PointLimits {
            roll_calls_max: 1,
            pause_ms: 200,
            reports_ms: 200,
            retry_ms: 0,
            attempts_max: 1,
            ..Default::default()
        },
    }
}

impl World {
    /// Gives a cluster that has not run yet an empty bucket. Its brokers must not change afterwards.
    pub fn with_archive(mut self, settings: Settings) -> Self {
        if let Some(cleaners) = &mut self.compaction {
            cleaners.has_large_values = true;
        }

        self = self.with_points(settings.points);
        self.points().next_at = u64::MAX;
        self.archiving = Some(Archiving {
            settings,
            bucket: Bucket::default(),
            weather: BucketWeather::default(),
            audit: Audit::default(),
            consumer_rests_until: 0,
            off_until: BTreeMap::new(),
            failures: Vec::new(),
            succession: None,
            is_demoted: false,
            keeps_segments: false,
            read_bytes: 0,
            requests: 0,
        });
        self
    }

    /// Forms a cluster that has not run yet again, with another spec for each of its topics.
    pub fn with_topics(self, change: impl Fn(&mut TopicSpec)) -> Self {
        self.with_metadata(|meta| {
            for name in Vec::from_iter(meta.topics.keys().cloned()) {
                change(&mut meta.topics[&name].spec);
            }
        })
    }

    fn archiving(&mut self) -> &mut Archiving {
        self.archiving.as_mut().expect("the cluster has an archive")
    }

    /// The bucket of the archive.
    pub fn bucket(&self) -> Bucket {
        self.archiving.as_ref().expect("the cluster has an archive").bucket.clone()
    }

    /// Lets the archive's URL lead to the bucket of another cluster.
    pub fn use_bucket(&mut self, bucket: Bucket) {
        self.archiving().bucket = bucket;
    }

    /// Removes all objects. No request may be under way.
    pub fn empty_bucket(&mut self) {
        self.use_bucket(Bucket::default());
        self.archiving().audit = Audit::default();
    }

    /// The points that this cluster has created, including the swept ones.
    pub fn archived_points(&mut self) -> &[Point] {
        &self.archiving().audit.points
    }

    /// What the archivers have reported as failed.
    pub fn archive_failures(&mut self) -> &[(&'static str, ArchiveError)] {
        &self.archiving().failures
    }

    /// The state that the controller reports.
    pub fn archive_state(&self) -> Option<State> {
        Some(self.archive_status()?.state)
    }

    /// The controller's report.
    pub fn archive_status(&self) -> Option<Status> {
        let host = &self.hosts[&self.controller()?];
        host.process.as_ref()?.archiver.status(host.time(self.now).log_ms)
    }

    /// The first offset of the first partition that each of its running replicas has on disk.
    pub fn local_starts(&self) -> Vec<u64> {
        let replicas = self.hosts.keys().filter_map(|at| self.group_at(*at, self.group()));
        replicas.map(|replica| replica.log().tail().local_start()).collect()
    }

    /// Publishes to each queue.
    pub fn publish_to_queues(&mut self) {
        let Some(meta) = self.metadata() else { return };
        let queues =
            meta.topics.iter().filter(|(name, at)| *name != TOPIC && at.spec.until_acknowledged);
        for (_, queue) in queues.filter(|(_, queue)| !queue.spec.memory) {
            self.publish_to(RaftGroupId(queue.groups[0]));
        }
    }

    fn reported(&mut self, event: Event) {
        if let Event::Failed(what, error) = event {
            self.archiving().failures.push((what, error));
        }
    }

    /// Ends all faults, waits until the archive has caught up, and checks its points.
    pub fn check_archive(&mut self) {
        self.heal_bucket();
        self.become_whole();
        self.await_archive();

        let is_foreign = |(_, error): &&(_, ArchiveError)| {
            use ArchiveError::{Fenced, InUse, Unsuitable, Unsupported};
            matches!(error, Fenced(_) | InUse(_) | Unsuitable(_) | Unsupported(_))
        };
        let foreign = self.archiving().failures.iter().find(is_foreign);
        assert_eq!(foreign, None, "the cluster does not recognize its archive");

        let points = self.archiving().audit.points.clone();
        let recoveries = std::mem::take(&mut self.archiving().audit.recoveries);
        self.run(200, Faults::None);
        self.check_recoveries(&points, &recoveries);
    }

    /// Waits for an exact point whose segments have all records that are decided now, and which
    /// needs no lost object.
    fn await_archive(&mut self) {
        let meta = self.metadata().expect("the cluster is whole");
        let stored = meta.groups.iter().filter(|(_, assignment)| !assignment.is_volatile);
        let ends = Vec::from_iter(stored.filter_map(|(id, _)| {
            let group = RaftGroupId(*id);
            Some((group, self.oracle().partition(group)?.stable_offset()))
        }));
        let earlier = self.archived_points().len();

        let load_end = self.now + LOAD_MS;
        let mut deadline = self.now + CATCHES_UP_WITHIN_MS;
        let object_bytes = self.archiving().settings.limits.object_bytes;
        let mut backlog = self.unarchived_bytes(&ends);
        let mut has_set_clocks = false;
        while let Some(lack) = self.archiving().lack(earlier, &ends) {
            if !has_set_clocks && self.has_wrong_time() {
                has_set_clocks = true;
                self.set_all_clocks();
            }

            if self.now >= load_end {
                self.lull(200);
            }

            // Uploads earn the time that they may take, but fast ones save none for a standstill.
            let uploaded = backlog.saturating_sub(self.unarchived_bytes(&ends));
            backlog -= uploaded;
            deadline += SEGMENT_UPLOAD_MS * uploaded / object_bytes;
            deadline = deadline.min(self.now + CATCHES_UP_WITHIN_MS);

            let failure = self.archiving().failures.last().cloned();
            assert!(self.now < deadline, "{lack}; the last failure is {failure:?}");
            self.run(100, Faults::None);
        }
    }

    /// Size of the retained batches before these ends that no listed segment has.
    fn unarchived_bytes(&self, ends: &[(RaftGroupId, u64)]) -> u64 {
        let mut bytes = 0;
        for (group, end) in ends {
            let Some(state) = self.oracle().partition(*group) else { continue };
            let decided = self.oracle().decided(*group, state.segments.end().max(state.cut.offset));
            let unarchived = decided.iter().take_while(|at| at.batch.base_offset < *end);
            bytes += unarchived.map(|at| at.batch.data.len() as u64).sum::<u64>();
        }
        bytes
    }

    /// Sweeps, promotions and the first point wait for a confirmed time that is not behind the last point.
    fn has_wrong_time(&mut self) -> bool {
        let last_ms = self.archived_points().last().map_or(0, |point| point.time_ms);
        let controller = self.controller().and_then(|at| self.hosts[&at].node());
        controller.is_some_and(|node| node.confirmed_ms().is_none_or(|ms| ms + 10_000 < last_ms))
    }
}

impl Archiving {
    /// Describes what the newest point lacks, or that it is one of the `earlier` points.
    fn lack(&self, earlier: usize, ends: &[(RaftGroupId, u64)]) -> Option<String> {
        if !self.audit.points[earlier..].last().is_some_and(Point::is_exact) {
            return Some("no new point is exact".to_owned());
        }

        ends.iter().find_map(|(group, end)| {
            let (record, keys) = self.audit.newest.get(group)?;
            if record.covered_offset < *end {
                return Some(format!("the segments of {group} end at {}", record.covered_offset));
            }
            let lost = keys.iter().find(|key| self.bucket.is_lost(key))?;
            Some(format!("{lost} is not replaced"))
        })
    }
}
