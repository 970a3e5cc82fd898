//! The controller of a standby: it copies the newest points of its source, and decides from which
//! one a promotion continues.

use super::copying::Copied;
use super::departure::{check_not_taken_over, other_successor};
use super::ownership::Newest;
use super::takeover::read_source;
use super::{Archiver, Event, ObjectKind};
use crate::format::{
    GroupRecord, ObjectWriter, Point, ROOT, Root, copies_key, point_key, standby_key,
};
use crate::{Archive, ArchiveError};
use std::sync::Arc;
use weir_core::ids::METADATA_GROUP;
use weir_core::machine::metadata::state::MetadataState;
use weir_core::shards::FIRST_SHARD;

/// Both buckets are listed again after this time without a new point, but three intervals at least.
/// In between, only the next numbers are read.
const QUIET_MS_MIN: u64 = 30_000;
/// Longest time between two listings.
const UNLISTED_MS_MAX: u64 = 3_600_000;
/// Rounds after which the source's metadata is read again.
const METADATA_ROUNDS: u32 = 60;
/// Rounds after which the recent journals of the own bucket are listed again.
const ROUNDS_PER_LISTING: u32 = 12;
/// Intervals by which the point of `exact` may be older than the newest one.
const EXACT_INTERVALS_MAX: u64 = 6;
/// In a bucket of copies, a generation begins at a multiple of this. A copy that arrives late, and
/// the points that the source has created since, then have lower numbers.
const GENERATION_GAP: u64 = 1_000_000;
/// Time for which a promotion waits for a source that fails, unless [`EXACT_INTERVALS_MAX`] are shorter.
const SOURCE_PATIENCE_MS: u64 = 30_000;
/// Time between two attempts to fence a source that was away during the promotion.
const FENCE_RETRY_MS: u64 = 2_000;

/// The point from which a standby continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// The last point of a demoted cluster.
    Final,
    /// The newest exact one.
    Exact,
    /// The newest one.
    Latest,
    /// The one with this number.
    Point(u64),
}

/// What makes an unused cluster a standby.
#[derive(Clone, Default)]
pub struct Standby {
    /// The archive that it copies; `None` if it waits at its own.
    pub source: Option<Archive>,
    /// Without it, the standby waits.
    pub promotion: Option<Promotion>,
    /// Id of the cluster that a promotion fences.
    pub replaces: Option<String>,
}

/// What the controller of a standby remembers from round to round.
#[derive(Default)]
pub(super) struct Following {
    own: Newest,
    source: Newest,
    copied: Copied,
    rounds: u32,
    /// The metadata of a recent point.
    recent: Option<Arc<MetadataState>>,
    /// Monotonic time of the last listing.
    listed_ms: u64,
    /// The same for the last new point of the source.
    advanced_ms: u64,
    /// Whether the last round has found nothing wrong.
    is_well: bool,
    /// Whether this round has begun without a new point, which a source that was left does not get.
    is_quiet: bool,
    /// Monotonic time since which the source has failed during a promotion.
    source_failed_ms: Option<u64>,
    /// The cluster whose points the own bucket marks as copies.
    marked_cluster: String,
    /// The doubts after which the own bucket had all objects.
    settled_doubts: Option<u64>,
}

impl Following {
    /// Time until the next round without a promotion. It begins just before the next point is due.
    pub(super) fn pause_ms(&self, interval_ms: u64, now_ms: u64) -> u64 {
        let tenth = interval_ms / 10;
        (self.advanced_ms + 9 * tenth).saturating_sub(now_ms).max(tenth)
    }

    fn forget_outdated(&mut self, interval_ms: u64, now_ms: u64) {
        let quiet_ms = now_ms - self.advanced_ms.max(self.listed_ms);
        if quiet_ms > QUIET_MS_MIN.max(3 * interval_ms) || now_ms - self.listed_ms > UNLISTED_MS_MAX
        {
            let Self { copied, settled_doubts, rounds, source_failed_ms, .. } =
                std::mem::take(self);
            *self = Self {
                copied,
                settled_doubts,
                rounds,
                source_failed_ms,
                listed_ms: now_ms,
                ..Default::default()
            };
        }
    }
}

fn refused(text: impl Into<String>) -> ArchiveError {
    ArchiveError::Refused(text.into())
}

fn no_point() -> ArchiveError {
    ArchiveError::Interrupted("the source has no point; check its url".to_owned())
}

/// Returns the number of the copy that a promotion would choose without its source.
fn newest_copy(standby: &Standby, own: &Point) -> u64 {
    let exact = own.newest_exact.filter(|_| standby.promotion == Some(Promotion::Exact));
    exact.map_or(own.number, |exact| exact.number)
}

/// Returns true for a point of this cluster that no fence has ended.
fn is_created_by(point: &Point, meta: &MetadataState) -> bool {
    point.cluster_id == meta.cluster_id && point.replaced_by.is_empty()
}

impl Archiver {
    /// Does one round. Once the cluster is promoted, it returns the number of the point that it continues.
    pub(super) async fn stand_by(
        &self,
        standby: &Standby,
        meta: &MetadataState,
        known: &mut Following,
    ) -> Result<Option<u64>, ArchiveError> {
        known.forget_outdated(self.settings.interval_ms, self.host.now_ms());
        known.is_quiet = !std::mem::take(&mut known.is_well);
        if !known.is_quiet {
            let source = standby.source.as_ref().unwrap_or(&self.archive);
            let Some(next) = source.find_point(known.source.number + 1).await? else {
                known.is_well = true;
                return Ok(None);
            };
            known.source = Arc::new(next).into();
            known.advanced_ms = self.host.now_ms();
        }

        known.rounds += 1;
        known.recent.take_if(|_| known.rounds.is_multiple_of(METADATA_ROUNDS));
        self.probe().await?;
        known.own = self.find_newest(&self.archive, &known.own).await?;
        if let Some(own) = known.own.point.clone() {
            if is_created_by(&own, meta) {
                return self.finish_promotion(&own).await;
            }
            self.show_copy(&own);
        }

        let reader = &self.bulk_reader();
        self.reach_source(standby, meta, reader, known).await?;
        let newest = known.own.point.clone().expect("a point was copied");
        // In a shared bucket, the first point of an earlier attempt may just have arrived.
        if is_created_by(&newest, meta) {
            return self.finish_promotion(&newest).await;
        }
        if !matches!(standby.promotion, Some(Promotion::Point(_))) {
            check_not_taken_over(&newest, meta)?;
            if known.is_quiet {
                self.check_not_left(&newest).await?;
            }
        }

        let Some(promotion) = standby.promotion else {
            // The status names an obstacle before the day on which the standby is needed.
            let recent = match &known.recent {
                Some(recent) => recent,
                None => known.recent.insert(read_source(reader, meta, &newest).await?),
            };
            self.check_recovery(meta, recent, &newest)?;
            known.is_well = true;
            return Ok(None);
        };
        let may_be_shared = newest.owner() != meta.cluster_id
            && !self.archive.has(&standby_key(&meta.cluster_id)).await?;
        if may_be_shared && standby.replaces.is_none() {
            return Err(refused(
                "this cluster has not begun the copy at its url, so another one may use it; give a \
                 rehearsal an empty url",
            ));
        }
        let chosen = self.choose(&self.archive, promotion, &newest).await?;

        // The replaced cluster may write to this very bucket, and looks only for its next number.
        if may_be_shared && standby.source.is_some() && newest.replaced_by.is_empty() {
            self.check_point(reader, meta, &chosen).await?;
            self.check_groups(reader, &chosen).await?;
            known.own = self.fence(&self.archive, meta, &known.own).await?.into();
        }

        // Only a listing finds the point if its creation seems to fail.
        let last = std::mem::take(&mut known.own).number;
        let number = match standby.source {
            Some(_) => (last + GENERATION_GAP / 2).next_multiple_of(GENERATION_GAP),
            None => last + 1,
        };
        let first = self.take_over(reader, meta, &chosen, &newest, number).await?;
        self.finish_promotion(&first).await
    }

    /// Fails unless this cluster can continue a point of its own bucket.
    async fn check_point(
        &self,
        reader: &Archive,
        meta: &MetadataState,
        point: &Point,
    ) -> Result<(), ArchiveError> {
        let recovered = read_source(reader, meta, point).await?;
        self.check_recovery(meta, &recovered, point)
    }

    /// Refuses a point whose journals are damaged. After a fence, no cluster would serve.
    async fn check_groups(&self, reader: &Archive, point: &Point) -> Result<(), ArchiveError> {
        match self.check_each_group(reader, point, |_, _| std::future::ready(Ok(()))).await {
            Err(error) if error.is_damage() => Err(refused(format!(
                "point {} cannot be promoted: {error}; name one that passes weir archive verify",
                point.number
            ))),
            checked => checked,
        }
    }

    async fn finish_promotion(&self, own: &Point) -> Result<Option<u64>, ArchiveError> {
        if own.recovery_term == 0 {
            return Err(refused(
                "this cluster has written points to its url before it became a standby; choose an \
                 empty url",
            ));
        }
        self.import(own).await.map(|()| Some(own.parent))
    }

    /// Follows the source. That may be lost with its region, so a promotion that names the cluster
    /// of the own copies can do without it.
    async fn reach_source(
        &self,
        standby: &Standby,
        meta: &MetadataState,
        reader: &Archive,
        known: &mut Following,
    ) -> Result<(), ArchiveError> {
        let is_named = |own: &Arc<Point>| {
            standby.replaces.as_deref() == Some(own.owner()) || own.owner() == meta.cluster_id
        };
        let may_do_without = standby.source.is_some()
            && standby.promotion.is_some_and(|promotion| promotion != Promotion::Final)
            && known.own.point.as_ref().is_some_and(is_named);
        let is_numbered = matches!(standby.promotion, Some(Promotion::Point(_)));

        let source = standby.source.as_ref().unwrap_or(&self.archive);
        known.source = match self.find_newest(source, &known.source).await {
            Ok(Newest { point: None, .. }) if may_do_without => return Ok(()),
            // A store that refuses a key is not lost, and neither may its cluster be.
            Err(error) if may_do_without && error.is_denied() && !is_numbered => {
                let own = known.own.point.as_deref().expect("it names the cluster");
                return Err(refused(format!(
                    "the source may have later points; correct its credentials, or promote {} to \
                     give these up: {error}",
                    newest_copy(standby, own)
                )));
            }
            Err(ArchiveError::Bucket(why)) if may_do_without => {
                return self.give_source_up(known, &why);
            }
            Err(ArchiveError::Bucket(why))
                if standby.promotion.is_some()
                    && standby.source.is_some()
                    && let Some(own) = &known.own.point =>
            {
                return Err(refused(format!(
                    "if the source is lost, promote exact and set replaces to {}; it cannot be read: {why}",
                    own.owner()
                )));
            }
            newest => newest?,
        };
        known.source_failed_ms = None;

        match self.follow(standby, source, meta, reader, known).await {
            Err(error) if may_do_without && error.is_damage() => {
                self.check_copy_is_recent(standby, known, &error)?;
                self.host.report(Event::Failed("copy the newest point", error));
                Ok(())
            }
            followed => followed,
        }
    }

    /// Refuses own copies that `damage` at the source has left far behind. That choice is a person's.
    fn check_copy_is_recent(
        &self,
        standby: &Standby,
        known: &Following,
        damage: &ArchiveError,
    ) -> Result<(), ArchiveError> {
        let (Some(own), Some(newest)) = (&known.own.point, &known.source.point) else {
            return Ok(());
        };
        let behind_ms = newest.time_ms.saturating_sub(own.time_ms);
        if matches!(standby.promotion, Some(Promotion::Point(_)))
            || behind_ms <= EXACT_INTERVALS_MAX * self.settings.interval_ms
        {
            return Ok(());
        }

        Err(refused(format!(
            "the newest copy is {} s older than point {} of the source; promote {} to give up what \
             is newer, or repair the source: {damage}",
            behind_ms / 1_000,
            newest.number,
            newest_copy(standby, own),
        )))
    }

    /// Fails for a while. A source that returns may have much more than the own copies.
    fn give_source_up(&self, known: &mut Following, why: &str) -> Result<(), ArchiveError> {
        let patience_ms = SOURCE_PATIENCE_MS.min(EXACT_INTERVALS_MAX * self.settings.interval_ms);
        let now_ms = self.host.now_ms();
        if now_ms >= *known.source_failed_ms.get_or_insert(now_ms) + patience_ms {
            return Ok(());
        }
        Err(ArchiveError::Bucket(format!(
            "the source may have later points; the promotion continues without it after {} s: {why}",
            patience_ms.div_ceil(1_000)
        )))
    }

    /// Copies the source, and fences it if a promotion asks for that and is going to succeed.
    async fn follow(
        &self,
        standby: &Standby,
        source: &Archive,
        meta: &MetadataState,
        reader: &Archive,
        known: &mut Following,
    ) -> Result<(), ArchiveError> {
        let newest = known.source.point.clone().ok_or_else(no_point)?;
        self.show_owner(&newest);
        self.check_own_bucket(source, &newest, known.own.point.as_deref()).await?;
        if self.lacks_copy(source, &known.copied, known.rounds).await?
            || standby.source.is_some() && self.lacks_journal(known).await?
        {
            self.shared.lock().checks.doubts += 1;
        }
        let doubts = Some(self.shared.lock().checks.doubts);
        let may_lack_objects = known.own.point.is_some() && known.settled_doubts != doubts;
        if standby.source.is_some() && known.own.point.is_none() {
            self.copy_root(source, meta).await?;
        }
        self.copy_newest(standby, meta, newest.clone(), known).await?;
        if may_lack_objects && standby.source.is_some() {
            self.complete_copy(source, &newest).await?;
        }
        known.settled_doubts = doubts;
        if known.is_quiet {
            self.copy_mark(source, &newest).await?;
        }

        let Some(promotion) = standby.promotion else { return Ok(()) };
        if !matches!(promotion, Promotion::Point(_)) {
            check_not_taken_over(&newest, meta)?;
        }
        if promotion == Promotion::Final {
            check_can_fence(source, &newest.cluster_id).await?;
        }
        check_replaced(standby, meta, &newest)?;
        if standby.replaces.is_none() || newest.owner() == meta.cluster_id {
            return Ok(());
        }
        let chosen = self.choose(&self.archive, promotion, &newest).await?;
        if standby.source.is_some() {
            self.complete_copy(source, &chosen).await?;
        } else if promotion == Promotion::Final {
            // The demoted cluster can still upload what is missing.
            self.find_all_segments(reader, &chosen).await?;
        } else {
            self.check_groups(reader, &chosen).await?;
        }
        self.check_point(reader, meta, &chosen).await?;

        if other_successor(&newest, meta).is_some() {
            return Ok(());
        }

        // A demoted cluster resumes if its final point is deleted, which may have been put back since.
        if promotion == Promotion::Final && self.copy_mark(source, &newest).await? {
            return Ok(());
        }

        // A running source has gone on meanwhile.
        if promotion != Promotion::Final {
            known.source = self.find_newest(source, &known.source).await?;
            let newest = known.source.point.clone().ok_or_else(no_point)?;
            check_replaced(standby, meta, &newest)?;
            if other_successor(&newest, meta).is_some()
                || is_created_by(&newest, meta)
                || self.copy_mark(source, &newest).await?
            {
                return self.copy_newest(standby, meta, newest, known).await;
            }
            if promotion == Promotion::Exact {
                self.choose(source, promotion, &newest).await?;
            }
        }
        let may_be_late = standby.source.is_some() && promotion != Promotion::Final;
        let fence = match self.fence(source, meta, &known.source).await {
            Err(ArchiveError::Bucket(_)) if may_be_late => return Ok(()),
            fence => fence?,
        };
        known.source = fence.clone().into();
        self.copy_newest(standby, meta, fence, known).await
    }

    async fn lacks_journal(&self, known: &Following) -> Result<bool, ArchiveError> {
        let Some(own) = &known.own.point else { return Ok(false) };
        self.note_present_journals(own).await?;
        self.note_journals(own);

        let is_due = known.rounds.is_multiple_of(ROUNDS_PER_LISTING);
        Ok(is_due && !self.broken_chains(own).await?.is_empty())
    }

    /// Refuses an exact point that lacks much more than an interval. That choice is a person's.
    async fn choose(
        &self,
        archive: &Archive,
        promotion: Promotion,
        newest: &Point,
    ) -> Result<Point, ArchiveError> {
        let chosen = choose_in(archive, promotion, newest).await?;
        let behind_ms = newest.time_ms.saturating_sub(chosen.time_ms);
        if promotion == Promotion::Exact && self.lacks_much(&chosen, newest) {
            return Err(refused(format!(
                "the newest exact point {exact} is {} s older than point {}; promote {exact} to give \
                 up what is newer, or latest to keep it, perhaps with transactions in part",
                behind_ms / 1_000,
                newest.number,
                exact = chosen.number,
            )));
        }
        Ok(chosen)
    }

    /// Returns true if a point is much older than a `later` one, and lacks some of its records.
    fn lacks_much(&self, point: &Point, later: &Point) -> bool {
        let is_behind = |(id, record): (&u64, &GroupRecord)| {
            let earlier = point.groups.get(id).map(|record| record.chain.index);
            *id != METADATA_GROUP.0 && earlier != Some(record.chain.index)
        };

        let behind_ms = later.time_ms.saturating_sub(point.time_ms);
        behind_ms > EXACT_INTERVALS_MAX * self.settings.interval_ms
            && later.groups.iter().any(is_behind)
    }

    /// Refuses an own bucket whose points are not the source's, because a copy would fence the
    /// cluster that writes them.
    async fn check_own_bucket(
        &self,
        source: &Archive,
        newest: &Point,
        own: Option<&Point>,
    ) -> Result<(), ArchiveError> {
        let Some(own) = own else { return Ok(()) };
        let is_earlier =
            own.archive == newest.archive && newest.generations.starts_with(&own.generations);

        let is_later =
            own.archive == newest.archive && own.generations.starts_with(&newest.generations);
        if !is_earlier && is_later && own.owner() == newest.owner() {
            let text = "the archive at this url continues the source; remove the source in order to \
                        recover from it";
            return Err(refused(text));
        }
        if !is_earlier && own.owner() == newest.owner() && own.replaced_by.is_empty() {
            return Err(ArchiveError::Unsuitable(format!(
                "the source has begun a new archive, so the copies here end with point {}; give \
                 this standby an empty url, or stop that cluster and remove the source in order to \
                 promote that point",
                own.number
            )));
        }

        // The bucket of a former primary ends with a fence, which its successor may not have.
        let is_shared = own.cluster_id == newest.cluster_id
            || !own.replaced_by.is_empty()
            || source.find_point(own.number).await?.is_none_or(|at| at.token == own.token);
        if is_earlier && is_shared { Ok(()) } else { Err(ArchiveError::InUse(own.owner().into())) }
    }

    /// Copies the newest point, after the earlier ones that a promotion may need.
    async fn copy_newest(
        &self,
        standby: &Standby,
        meta: &MetadataState,
        newest: Arc<Point>,
        known: &mut Following,
    ) -> Result<(), ArchiveError> {
        let Some(source) = &standby.source else {
            known.own = newest.into();
            return Ok(());
        };

        let mut numbers = vec![newest.number];
        numbers.extend(newest.newest_exact.map(|exact| exact.number));
        if let Some(Promotion::Point(number)) = standby.promotion {
            numbers.extend(Some(number).filter(|at| (newest.horizon..newest.number).contains(at)));
        }
        numbers.sort_unstable();

        for number in numbers {
            if number <= known.own.number {
                continue;
            }
            let point = match number == newest.number {
                true => newest.clone(),
                false => source.point(number).await?.into(),
            };
            if known.own.point.is_none() || known.marked_cluster != point.cluster_id {
                let root = Root { id: point.archive, cluster_id: point.cluster_id.clone() };
                self.archive.create(ObjectWriter::of(copies_key(&point.cluster_id), &root)).await?;
                known.marked_cluster = root.cluster_id;
            }
            self.copy_point(source, &point, known.own.point.as_deref(), &mut known.copied).await?;
            self.show_copy(&point);
            known.own = point.into();
        }

        // An interrupted promotion may have put its fence into the own bucket.
        let is_later =
            |own: &Point| own.token != newest.token && own.replaced_by != meta.cluster_id;
        if known.own.point.as_deref().is_none_or(is_later) {
            let text = "the own bucket has later numbers than the source; waiting for its points";
            return Err(ArchiveError::Interrupted(text.to_owned()));
        }
        Ok(())
    }

    async fn copy_root(&self, source: &Archive, meta: &MetadataState) -> Result<(), ArchiveError> {
        let root = source.root().await?.ok_or_else(|| ArchiveError::missing(ROOT))?;
        if self.archive.root().await?.is_none() {
            self.archive.create(ObjectWriter::of(standby_key(&meta.cluster_id), &root)).await?;
        }

        if self.archive.create(ObjectWriter::of(ROOT.to_owned(), &root)).await? {
            return Ok(());
        }
        Err(ArchiveError::InUse(self.archive.root().await?.unwrap_or_default().cluster_id))
    }

    /// Creates the source's next point, so that its cluster cannot. It has the same contents as the
    /// one before it.
    async fn fence(
        &self,
        source: &Archive,
        meta: &MetadataState,
        newest: &Newest,
    ) -> Result<Arc<Point>, ArchiveError> {
        let before = newest.point.as_deref().expect("the source has a point");
        let fence = Point {
            number: newest.number + 1,
            parent: before.number,
            token: self.host.random(),
            replaced_by: meta.cluster_id.clone(),
            ..before.clone()
        };

        let object = ObjectWriter::of(point_key(fence.number), &fence);
        let bytes = object.bytes;
        if !source.create(object).await? {
            return Err(ArchiveError::Interrupted("the source has created a later point".into()));
        }
        self.host.report(Event::Uploaded(ObjectKind::Point, bytes));
        source.confirm_creation(&fence).await?;
        Ok(fence.into())
    }

    /// After a promotion, fences a source that was away until then. Never returns.
    pub(super) async fn fence_late(&self) {
        if let Some(standby @ Standby { replaces: Some(replaced), .. }) = &self.standby {
            loop {
                match self.try_to_fence(standby, replaced).await {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(error) => {
                        self.shared.lock().unfenced = Some(error.to_string());
                        self.host.report(Event::Failed("fence the replaced cluster", error));
                    }
                }
                self.host.sleep(FENCE_RETRY_MS).await;
            }
            self.shared.lock().unfenced = None;
        }
        std::future::pending().await
    }

    /// Returns false unless this broker is the controller of the promoted cluster.
    async fn try_to_fence(&self, standby: &Standby, replaced: &str) -> Result<bool, ArchiveError> {
        let meta = self.host.in_shard(FIRST_SHARD, |node| node.metadata().state().clone()).await?;
        let Some(recovery) = meta.recovery.filter(|_| self.shared.lock().status.is_some()) else {
            return Ok(false);
        };
        let Some(source) = &standby.source else {
            return check_can_fence(&self.archive, replaced).await.map(|()| true);
        };

        let checking = || "the source has not answered yet".to_owned();
        self.shared.lock().unfenced.get_or_insert_with(checking);
        let newest = self.find_newest(source, &Newest::default()).await?;
        let last = newest.point.as_deref().ok_or_else(no_point)?;
        if last.cluster_id != meta.cluster_id && source.was_left(last).await? {
            return Err(refused(
                "it has left the source, so it cannot be fenced; remove the section standby once it \
                 has stopped",
            ));
        }
        match last.owner() {
            owner if owner == meta.cluster_id => {}
            owner if owner == replaced && last.replaced_by.is_empty() => {
                let first = self.archive.point(recovery.point).await?;
                if first.replaces != replaced {
                    return Err(refused(format!(
                        "this cluster was promoted without replacing {replaced}, and lacks its later \
                         records"
                    )));
                }
                self.fence(source, &meta, &newest).await?;
            }
            owner => {
                return Err(refused(format!(
                    "the cluster {owner} has taken over the source, and may serve as well; remove \
                     the section standby once it has stopped"
                )));
            }
        }
        if last.cluster_id == replaced && !matches!(standby.promotion, Some(Promotion::Point(_))) {
            self.note_missed_point(recovery.point, last).await?;
        }
        check_can_fence(source, replaced).await.map(|()| true)
    }

    /// Lets the status say if the source has gone on long after the promoted point. `first` is the
    /// number of this cluster's first point, and `last` the source's last one, or its fence.
    async fn note_missed_point(&self, first: u64, last: &Point) -> Result<(), ArchiveError> {
        let Some(first) = self.archive.find_point(first).await? else { return Ok(()) };
        let promoted = match self.archive.find_point(first.parent).await {
            Err(error) if error.is_damage() => None,
            found => found?,
        };
        if self.lacks_much(promoted.as_ref().unwrap_or(&first), last) {
            let number = if last.replaced_by.is_empty() { last.number } else { last.parent };
            self.shared.lock().missed_point = Some(number);
        }
        Ok(())
    }
}

/// Refuses an archive that a standby has copied, because the cluster does not look there for a fence.
async fn check_can_fence(archive: &Archive, cluster_id: &str) -> Result<(), ArchiveError> {
    let mark = copies_key(cluster_id);
    if !archive.has(&mark).await? {
        return Ok(());
    }
    Err(refused(format!(
        "by its object {mark}, the archive that was followed is only a copy, where a fence stops \
         nobody; make that cluster's own archive the source, or delete the object if it is that one"
    )))
}

/// Refuses a promotion unless a person has named the cluster that it stops.
fn check_replaced(
    standby: &Standby,
    meta: &MetadataState,
    newest: &Point,
) -> Result<(), ArchiveError> {
    let owner = newest.owner();
    match &standby.replaces {
        _ if owner == meta.cluster_id => Ok(()),
        Some(replaced) if replaced == owner => Ok(()),
        None if standby.source.is_some() && standby.promotion != Some(Promotion::Final) => Ok(()),
        _ => Err(refused(format!(
            "the source belongs to the cluster {owner}; set replaces to that id in order to stop it"
        ))),
    }
}

async fn choose_in(
    archive: &Archive,
    promotion: Promotion,
    newest: &Point,
) -> Result<Point, ArchiveError> {
    let number = match promotion {
        Promotion::Final if !newest.is_final => {
            return Err(refused(
                "the source has no final point yet; demote it and wait, or promote exact if it is \
                 lost",
            ));
        }
        Promotion::Final | Promotion::Latest => return Ok(newest.clone()),
        Promotion::Exact => {
            let text = "the archive has no exact point; promote latest";
            newest.newest_exact.ok_or_else(|| refused(text))?.number
        }
        Promotion::Point(number) if number > newest.number => {
            return Err(refused(format!(
                "point {number} does not exist yet, and is promoted as soon as it does; correct or \
                 remove promote unless you want that"
            )));
        }
        Promotion::Point(number) => number,
    };

    let point = archive.find_point(number).await?.filter(|_| number >= newest.horizon);
    point.ok_or_else(|| {
        refused(format!(
            "the archive at this url lacks point {number}; see weir archive points, or give a \
             standby an empty url to copy it from its source"
        ))
    })
}
