//! Writes the archive for one broker.
//!
//! | file | owns |
//! |---|---|
//! | `segments.rs` | the uploads of the partitions that are led here |
//! | `journals.rs` | this broker's part of a point |
//! | `ownership.rs` | the controller's proof that the archive is its cluster's |
//! | `stores.rs` | the proof that all brokers reach the same store |
//! | `moves.rs` | the checks before the cluster follows another URL |
//! | `departure.rs` | what the cluster leaves in an archive that it no longer writes, and what it reports about it |
//! | `pause.rs`, `points.rs` | the controller's way to a point |
//! | `sweep.rs` | the horizon, and the deletion of what only earlier points need |
//! | `tiering.rs` | the relief of a disk that fills up, and the indexes that retention needs |
//! | `checks.rs` | the proof that the bucket still has the segments of the partitions that are led here |
//! | `chains.rs` | the controller's proof that it still has the journals |
//! | `holders.rs` | which replicas have records on their disks that the others lack |
//! | `standby.rs`, `copying.rs` | a standby's copy of its source, and the fence of a promotion |
//! | `takeover.rs`, `seeding.rs` | the first point of a promoted cluster, and the logs of its replicas |
//! | `status.rs`, `failures.rs` | what the controller reports, and the failures that last long enough for that |
//! | `host.rs`, `messages.rs` | the broker, and the questions to other ones |

mod chains;
mod checks;
mod copying;
mod departure;
mod failures;
mod holders;
mod host;
mod journals;
mod messages;
mod moves;
mod ownership;
mod pause;
mod points;
mod seeding;
mod segments;
mod standby;
mod status;
mod stores;
mod sweep;
mod takeover;
mod tiering;

pub use host::{Event, Host, ObjectKind};
pub use standby::{Promotion, Standby};
pub use status::{Recovery, Role, State, Status};

use crate::format::{ObjectWriter, Point};
use crate::{Archive, ArchiveError};
use bytes::Bytes;
use messages::{Question, QuestionKind, Reply, ReplyKind};
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_core::archive::ArchiveLimits;
use weir_core::archive::points::{CallId, ClosingId, PointLimits, Request};
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::metadata::state::ArchiveClaim;
use weir_core::node::Node;
use weir_core::shards::FIRST_SHARD;

/// Limit of the journals that stay in memory while many groups are read.
const JOURNAL_CACHE_BYTES: u64 = 32 << 20;

const NO_ARCHIVE: &str =
    "the broker has no archive in its settings; give all brokers the same section";

/// What an archiver does.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Address of the archive.
    pub url: String,
    /// Time between two points.
    pub interval_ms: u64,
    /// Time for which a point can be recovered.
    pub history_ms: u64,
    /// Sizes and times of objects.
    pub limits: ArchiveLimits,
    /// Times of the pause.
    pub points: PointLimits,
}

/// Returns the archive at a URL, with the cluster's own credentials. It makes no request.
pub type Opener = Box<dyn Fn(&str) -> Archive + Send + Sync>;

/// What the parts of an archiver tell each other.
#[derive(Default)]
struct Shared {
    /// Id in the root that this broker has read last; 0 for none.
    seen_archive: u64,
    /// Whether the store has refused a second creation.
    is_probed: bool,
    /// The key of a probe that the store has refused to delete.
    kept_probe: Option<String>,
    /// Why sweeps keep failing.
    sweep_failure: Option<ArchiveError>,
    /// Why a partition of a promoted cluster cannot be recovered here.
    seeding_obstacle: Option<messages::Obstacle>,
    failing_uploads: failures::Failures,
    /// Those of reading segments back.
    failing_reads: BTreeMap<RaftGroupId, failures::Failures>,
    checks: checks::Checks,
    seen_journals: chains::SeenJournals,
    /// The point that this broker has created last, while it is the controller.
    newest: Option<Arc<Point>>,
    /// The last listings in a row that have missed a journal.
    broken_listings: u32,
    /// The newest point from before this controller whose journals it has not seen; 0 at the end.
    unseen_point: Option<u64>,
    /// The number of a final point that had all its objects, and the monotonic time of its next check.
    final_check: (u64, u64),
    /// Whether this broker's last point or copy has failed because the bucket is full.
    is_full: bool,
    /// The id of an archive, and the horizon that its next point should record.
    wanted_horizon: Option<(u64, u64)>,
    /// `None` unless this broker is the controller.
    status: Option<status::Tracker>,
    /// The times for the next pause, after the first one.
    pause_limits: Option<PointLimits>,
    /// Why the cluster that this one has replaced may not know that.
    unfenced: Option<String>,
    /// Its last point, if that has turned out to be much later than the promoted one.
    missed_point: Option<u64>,
    /// Tokens of the claims whose archives this broker has marked as left.
    marked_tokens: BTreeSet<u64>,
    /// The claim whose archive it has failed to mark when it left.
    unmarked: Option<ArchiveClaim>,
    /// The newest point after an accepted loss, and the monotonic time at which it was found.
    watched: Option<(u64, u64)>,
}

/// Writes the archive for one broker. Another URL or other settings need another archiver.
pub struct Archiver {
    host: Arc<dyn Host>,
    archive: Archive,
    settings: Settings,
    standby: Option<Standby>,
    is_demoted: bool,
    /// Whether the archive was removed from the settings, and only has cold records.
    is_retired: bool,
    /// Without it, an earlier URL is left as it is.
    opener: Option<Opener>,
    shared: Mutex<Shared>,
    /// Held while a standby replaces a damaged copy, which two of its tasks may find.
    replacing: futures::lock::Mutex<()>,
}

impl Archiver {
    /// Makes no request.
    pub fn new(host: Arc<dyn Host>, archive: Archive, settings: Settings) -> Self {
        Self {
            host,
            archive,
            settings,
            standby: None,
            is_demoted: false,
            is_retired: false,
            opener: None,
            shared: Mutex::default(),
            replacing: Default::default(),
        }
    }

    /// Makes the cluster a standby while it is unused, and lets it stop for a successor.
    pub fn with_role(self, standby: Option<Standby>, is_demoted: bool) -> Self {
        Self { standby, is_demoted, ..self }
    }

    /// Lets the controller mark the archive at the cluster's earlier URL as left.
    pub fn with_opener(self, opener: Opener) -> Self {
        Self { opener: Some(opener), ..self }
    }

    /// Lets the archiver upload nothing. It marks the archive as left, reports what the cluster still
    /// needs of it, and reads back the records that would leave with a replica.
    pub fn retired(self) -> Self {
        Self { is_retired: true, ..self }
    }

    /// Works until it is dropped. Without a successor, the caller then ends the archiving of all
    /// shards with [`Node::set_archiving`](weir_core::node::Node::set_archiving).
    pub async fn run(&self) {
        if self.is_retired {
            futures::join!(self.verify_removals(), self.watch_removed());
            return;
        }

        let (limits, is_standby) = (self.settings.limits, self.standby.is_some());
        for shard in 0..self.host.shards().count() {
            let configure = move |node: &mut Node| {
                node.set_archiving(Some(limits));
                node.set_standby(is_standby);
            };
            self.host.call_shard(shard, Box::new(configure));
        }

        futures::join!(
            self.follow_claim(),
            self.upload_segments(),
            self.measure(),
            self.take_points(),
            self.sweep(),
            self.relieve_disk(),
            self.verify_removals(),
            self.find_losses(),
            self.refine_indexes(),
            self.seed_replicas(),
            self.fence_late(),
            self.mark_late()
        );
    }

    /// Answers the question of another broker.
    pub async fn answer(&self, question: Bytes) -> Result<Bytes, String> {
        let Question { from, kind } = Question::decode(question).map_err(|e| e.to_string())?;
        let kind = kind.ok_or("the question about the archive is of a newer version")?;
        let only_reads = matches!(kind, QuestionKind::LocalStart(_) | QuestionKind::FindCold(_));
        if self.is_retired && !only_reads {
            return Err(NO_ARCHIVE.to_owned());
        }
        Ok(Reply { kind: self.reply(BrokerId(from), kind).await }.encode_to_vec().into())
    }

    async fn reply(&self, from: BrokerId, question: QuestionKind) -> Option<ReplyKind> {
        let (call, request) = match question {
            QuestionKind::Journal(order) => {
                return Some(ReplyKind::Journaled(self.journal(order).await));
            }
            QuestionKind::Evict(offsets) => {
                self.call_groups(offsets, Node::evict);
                return Some(ReplyKind::Present(true));
            }
            QuestionKind::Replace(offsets) => {
                self.call_groups(offsets, Node::replace_segments);
                self.shared.lock().checks.doubts += 1;
                return Some(ReplyKind::Present(true));
            }
            QuestionKind::FindCold(except) => {
                return self.find_cold(except).await.map(ReplyKind::Cold);
            }
            QuestionKind::LocalStart(group) => {
                return self.local_start(RaftGroupId(group)).await.map(ReplyKind::Offset);
            }
            QuestionKind::Lead(group) => {
                return self.prepare_to_lead(RaftGroupId(group)).await.map(ReplyKind::Present);
            }
            QuestionKind::FindPoint(claimed) => {
                return self.has_recent_point(claimed).await.ok().map(ReplyKind::Present);
            }
            QuestionKind::RollCall(call) => (call, Request::RollCall),
            QuestionKind::Pause(pause) => (pause.call, Request::Pause { ms: pause.ms }),
            QuestionKind::Release(release) => {
                (release.call, Request::Release(release.closing.map(ClosingId)))
            }
        };
        self.host.ask_gate(from, CallId(call), request).await.map(ReplyKind::from)
    }

    /// Asks any broker, also this one.
    async fn ask(&self, broker: BrokerId, question: QuestionKind) -> Result<ReplyKind, String> {
        let me = self.host.broker();
        let reply = if broker == me {
            self.reply(me, question).await
        } else {
            let question = Question { from: me.0, kind: Some(question) }.encode_to_vec();
            let reply = self.host.ask(broker, question.into()).await?;
            Reply::decode(reply).map_err(|error| error.to_string())?.kind
        };
        reply.ok_or_else(|| "it has no answer".to_owned())
    }

    /// Concatenates a list of all shards. One that has stopped adds nothing.
    async fn in_all_shards<T: Send + 'static>(
        &self,
        list: impl Fn(&mut Node) -> Vec<T> + Clone + Send + 'static,
    ) -> Vec<T> {
        let mut all = Vec::new();
        for shard in 0..self.host.shards().count() {
            all.extend(self.host.in_shard(shard, list.clone()).await.unwrap_or_default());
        }
        all
    }

    /// Returns the archive for one attempt to read many groups.
    fn bulk_reader(&self) -> Archive {
        self.archive.with_journal_cache(JOURNAL_CACHE_BYTES)
    }

    /// Creates an object whose key nobody else should have.
    async fn upload(&self, kind: ObjectKind, object: ObjectWriter) -> Result<(), ArchiveError> {
        let (key, bytes) = (object.key.clone(), object.bytes);
        if !self.archive.create(object).await? {
            return Err(ArchiveError::Interrupted(format!("another broker has created {key}")));
        }

        self.host.report(Event::Uploaded(kind, bytes));
        Ok(())
    }

    /// Fails unless this broker's URL leads to the archive with this id.
    async fn check_archive(&self, archive: u64) -> Result<(), ArchiveError> {
        if self.shared.lock().seen_archive == archive {
            return self.check_url(archive).await.map(drop);
        }
        self.confirm_archive(archive).await
    }

    /// Refuses a copy of the archive, which has the same id, and stops the uploads to it. Returns the claim.
    async fn check_url(&self, archive: u64) -> Result<Option<ArchiveClaim>, ArchiveError> {
        let claim = move |node: &mut Node| node.metadata().claim_to(archive).cloned();
        match self.host.in_shard(FIRST_SHARD, claim).await? {
            Some(ArchiveClaim { url, .. }) if url != self.settings.url => {
                self.shared.lock().seen_archive = 0;
                Err(ArchiveError::Unsuitable(format!(
                    "its url is {}, and the cluster's archive is {url}; give all brokers the same url",
                    self.settings.url
                )))
            }
            claim => Ok(claim),
        }
    }

    /// Refuses a bucket that lacks the newest points. A copy may be behind the same URL, such as at
    /// another endpoint.
    async fn check_points(&self, archive: u64) -> Result<(), ArchiveError> {
        let claimed = self.check_url(archive).await?.map_or(0, |claim| claim.number);
        if self.has_recent_point(claimed).await? {
            return Ok(());
        }
        Err(ArchiveError::Interrupted(format!("the bucket lacks point {claimed} here")))
    }

    /// As [`Self::check_archive`], but it reads the root in any case: the URL may lead elsewhere by
    /// now, such as after another folder was mounted.
    async fn confirm_archive(&self, archive: u64) -> Result<(), ArchiveError> {
        self.check_url(archive).await?;
        let seen = self.archive.root().await?.map_or(0, |root| root.id);
        self.shared.lock().seen_archive = seen;
        if seen != archive {
            let url = &self.settings.url;
            return Err(ArchiveError::Unsuitable(format!(
                "{url} is not the controller's archive here; give all brokers the same url, and \
                 one folder that they share"
            )));
        }
        Ok(())
    }
}
