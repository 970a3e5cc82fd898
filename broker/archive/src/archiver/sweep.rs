//! The only deletions: those of objects that no recoverable point needs. A point records the new
//! horizon before anything is deleted, unless the bucket has no space for it. Nothing is judged by
//! its age or by the present state.

use super::checks::Sizes;
use super::host::Office;
use super::messages::QuestionKind;
use super::ownership::Newest;
use super::points::is_lost_history;
use super::{Archiver, Event, Promotion, Role, Standby};
use crate::format::{JOURNALS, JournalName, Point, SEGMENTS, point_key, segment_key};
use crate::{Archive, ArchiveError};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_core::archive::segments::SegmentName;
use weir_core::ids::{METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::state::MetadataState;
use weir_core::node::Node;
use weir_core::shards::FIRST_SHARD;

/// Longest time between two sweeps. With a shorter history, it is that history.
const SWEEP_MS_MAX: u64 = 86_400_000;
/// A sweep that has failed is repeated after this part of the time between two sweeps.
const RETRY_DIVISOR: u64 = 100;
/// Limit of a sweep's requests at one time.
const REQUESTS_MAX: usize = 8;

impl Archiver {
    pub(super) async fn sweep(&self) {
        let (mut swept, mut has_failed, mut freed) = (None, false, None);
        loop {
            self.host.sleep(self.settings.interval_ms).await;
            if self.shared.lock().is_full {
                if let Err(error) = self.make_space(&mut freed).await {
                    self.host.report(Event::Failed("make space in the bucket", error));
                }
                self.host.sleep(self.sweep_ms() / RETRY_DIVISOR).await;
                continue;
            }
            let Some(newest) = self.shared.lock().newest.clone() else { continue };

            // What an earlier controller has left is deleted with the next horizon.
            let horizon = (newest.archive, newest.horizon);
            let outcome = if *swept.get_or_insert(horizon) == horizon {
                self.choose_horizon(&newest).await.map(drop)
            } else {
                self.delete_before_horizon(&newest, true).await.inspect(|()| swept = Some(horizon))
            };

            // One failure may be chance.
            let failure = outcome.clone().err().filter(|at| matches!(at, ArchiveError::Bucket(_)));
            let is_repeated = std::mem::replace(&mut has_failed, failure.is_some());
            self.shared.lock().sweep_failure = failure
                .filter(|_| is_repeated)
                .map(|error| ArchiveError::Bucket(format!("cannot delete old objects: {error}")));

            if let Err(error) = outcome {
                // Damage would not go away, but a later horizon may not need that object.
                if error.is_damage() {
                    swept = Some(horizon);
                }
                self.host.report(Event::Failed("delete old objects", error));
                self.host.sleep(self.sweep_ms() / RETRY_DIVISOR).await;
            }
        }
    }

    fn sweep_ms(&self) -> u64 {
        self.settings.history_ms.min(SWEEP_MS_MAX)
    }

    /// Sweeps a bucket that has no space for a point with a new horizon, as if it had one. `freed`
    /// is the archive and the horizon of the last such sweep.
    async fn make_space(&self, freed: &mut Option<(u64, u64)>) -> Result<(), ArchiveError> {
        // The metadata must be older than the listing, as for a claim.
        let ask = |node: &mut Node| Office::of(node).zip(node.confirmed_ms());
        let Some((Office { meta, .. }, now_ms)) = self.host.in_shard(FIRST_SHARD, ask).await?
        else {
            return Ok(());
        };
        let newest = self.find_newest(&self.archive, &Newest::default()).await?;
        let unwritten = match self.standby.as_ref().filter(|_| meta.is_unused()) {
            Some(standby) => self.unwritten_copy(standby, &newest).await?,
            None => self.unwritten_point(&meta, &newest, now_ms).await?,
        };
        let Some(unwritten) = unwritten else { return Ok(()) };

        let horizon = Some((unwritten.archive, unwritten.horizon));
        if *freed != horizon {
            self.delete_before_horizon(&unwritten, false).await?;
            *freed = horizon;
        }
        Ok(())
    }

    /// Returns the cluster's newest point with the horizon that the next one would record.
    async fn unwritten_point(
        &self,
        meta: &MetadataState,
        newest: &Newest,
        now_ms: u64,
    ) -> Result<Option<Point>, ArchiveError> {
        let Some(last) = newest.point.as_deref().filter(|_| newest.is_own(meta)) else {
            return Ok(None);
        };
        // The last claim has no point. A bucket that lacks further ones is an older copy.
        let is_whole = meta.claim_to(last.archive).is_some_and(|claim| {
            claim.url == self.settings.url && !claim.is_fenced && claim.number <= last.number + 1
        });
        if !is_whole {
            return Ok(None);
        }

        let losses = meta.losses.len() as u64;
        let mut unwritten = Point { time_ms: now_ms, horizon_moved_ms: 0, losses, ..last.clone() };
        unwritten.horizon = self.choose_horizon(&unwritten).await?.unwrap_or(last.horizon);
        Ok(Some(unwritten))
    }

    /// Returns a standby's newest copy with the horizon of its source. The newest exact copy stays.
    async fn unwritten_copy(
        &self,
        standby: &Standby,
        own: &Newest,
    ) -> Result<Option<Point>, ArchiveError> {
        let names_point = matches!(standby.promotion, Some(Promotion::Point(_)));
        let source = standby.source.as_ref().filter(|_| !names_point);
        let Some((source, own)) = source.zip(own.point.as_deref()) else { return Ok(None) };

        let newest = self.find_newest(source, &Newest::default()).await?.point;
        let is_later = |newest: &Arc<Point>| {
            (newest.archive, &newest.generations) == (own.archive, &own.generations)
                && newest.number > own.number
        };
        let Some((newest, exact)) = newest.filter(is_later).zip(own.newest_exact) else {
            return Ok(None);
        };

        let horizon = newest.horizon.min(exact.number).max(own.horizon);
        Ok(Some(Point { horizon, losses: newest.losses, ..own.clone() }))
    }

    /// Finds the oldest point within the history, if a sweep is due. The newest exact point stays.
    /// Points of earlier generations may be no ancestors, so the horizon passes them all at once.
    async fn choose_horizon(&self, newest: &Point) -> Result<Option<u64>, ArchiveError> {
        let is_due = newest.time_ms.saturating_sub(newest.horizon_moved_ms) >= self.sweep_ms();
        let exact = newest.newest_exact.filter(|exact| is_due && exact.number > newest.horizon);
        let first = newest.generations.last().copied().unwrap_or(0);
        let is_copy = self.shared.lock().status.as_ref().is_none_or(|at| at.role == Role::Standby);
        let Some(exact) = exact.filter(|exact| exact.number >= first && !is_copy) else {
            return Ok(None);
        };

        let oldest_ms = newest.time_ms.saturating_sub(self.settings.history_ms);
        if newest.horizon < first && self.archive.point(first).await?.time_ms >= oldest_ms {
            return Ok(None);
        }

        let mut numbers = self.archive.point_numbers().await?;
        numbers.retain(|number| (newest.horizon.max(first)..exact.number).contains(number));
        let (mut low, mut high) = (0, numbers.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.archive.point(numbers[middle]).await?.time_ms < oldest_ms {
                low = middle + 1;
            } else {
                high = middle;
            }
        }

        let horizon = numbers.get(low).copied().unwrap_or(exact.number);
        self.shared.lock().wanted_horizon = Some((newest.archive, horizon));
        Ok(Some(horizon))
    }

    /// Lets a new point record the horizon that was chosen.
    pub(super) fn move_horizon(&self, point: &mut Point) {
        if let Some((archive, horizon)) = self.shared.lock().wanted_horizon
            && archive == point.archive
            && horizon >= point.horizon
            && point.newest_exact.is_some_and(|exact| exact.number >= horizon)
        {
            point.horizon = horizon;
            point.horizon_moved_ms = point.time_ms;
        }
    }

    /// Nothing is deleted before the horizon is checked. The points go first, so that none is left
    /// without its objects. They go in order, so that a point which exists proves that no later one
    /// is swept.
    async fn delete_before_horizon(
        &self,
        newest: &Point,
        is_recorded: bool,
    ) -> Result<(), ArchiveError> {
        let mut points = self.archive.point_numbers().await?;
        let Some(horizon) = self.find_horizon(newest, &points).await? else { return Ok(()) };
        let unlisted = self.unlisted_segments(&horizon, newest.losses).await?;

        points.retain(|number| *number < horizon.number && !newest.generations.contains(number));
        let mut deleted = 0;
        for number in points {
            deleted += self.delete(vec![point_key(number)]).await?;
        }

        // A promotion that knows no horizon may have continued one of those points meanwhile.
        if !is_recorded && self.archive.point_numbers().await?.last() != Some(&newest.number) {
            return Err(ArchiveError::Interrupted("the bucket has a new point".to_owned()));
        }

        // Each later point continues the horizon's pieces, or has bases of its own.
        let bases = horizon.groups.values().map(|record| record.base.number);
        let oldest = bases.fold(horizon.number, u64::min);
        let journals = self.archive.list(JOURNALS).await?.into_iter().map(|(key, _)| key);
        let is_old = |key: &String| JournalName::of(key).is_some_and(|name| name.point < oldest);
        deleted += self.delete(journals.filter(is_old).collect()).await?;

        deleted += self.delete(unlisted).await?;
        let probe = self.shared.lock().kept_probe.clone();
        deleted += self.delete(Vec::from_iter(probe)).await?;
        self.shared.lock().kept_probe = None;
        self.host.report(Event::Swept(deleted));
        Ok(())
    }

    /// Returns the oldest ancestor from the horizon on, unless that is of an earlier generation. A
    /// standby may lack the horizon itself, and its bucket may have points of a former primary.
    async fn find_horizon(
        &self,
        newest: &Point,
        numbers: &[u64],
    ) -> Result<Option<Point>, ArchiveError> {
        if newest.generations.last().is_some_and(|first| newest.horizon < *first) {
            return Ok(None);
        }

        for &number in numbers.iter().filter(|at| (newest.horizon..=newest.number).contains(at)) {
            let point = self.archive.point(number).await?;
            if point.cluster_id == newest.cluster_id {
                return Ok(Some(point));
            }
        }
        Ok(None)
    }

    pub(super) async fn delete(&self, keys: Vec<String>) -> Result<u64, ArchiveError> {
        let count = keys.len() as u64;
        let delete = |key: String| async move { self.archive.objects.delete(&key).await };
        let deletions = stream::iter(keys).map(delete).buffer_unordered(REQUESTS_MAX);
        deletions.try_collect::<()>().await.map_err(ArchiveError::Bucket)?;
        Ok(count)
    }

    /// Also has the segments replaced that the horizon lists and the bucket lacks.
    ///
    /// The survivors of a loss may list segments that lost entries have replaced, cut or deleted. So
    /// only states from after all `losses` count, and an inexact point may still have earlier ones.
    async fn unlisted_segments(
        &self,
        horizon: &Point,
        losses: u64,
    ) -> Result<Vec<String>, ArchiveError> {
        let Some(record) = horizon.groups.get(&METADATA_GROUP.0) else { return Ok(Vec::new()) };
        let machine = self.archive.group(METADATA_GROUP, record).await?.machine;
        let Some(meta) = machine.metadata() else { return Ok(Vec::new()) };
        if horizon.losses != losses || meta.losses.len() as u64 != losses {
            return Ok(Vec::new());
        }

        let mut found = self.archive.sizes(SEGMENTS).await?;
        for (id, _) in meta.groups.iter().filter(|(_, assignment)| assignment.topic != 0) {
            found.entry(RaftGroupId(*id)).or_default();
        }
        found.retain(|group, _| {
            horizon.groups.get(&group.0).is_none_or(|at| !is_lost_history(*group, at, meta))
        });

        let reader = &self.bulk_reader();
        let judge = |(group, found): (RaftGroupId, Sizes)| async move {
            let verdict = match meta.is_deleted(group) {
                true => Ok((found.into_keys().collect(), None)),
                false => self.compare_segments(reader, horizon, group, found).await,
            };
            (group, verdict)
        };
        let mut verdicts = stream::iter(found).map(judge).buffer_unordered(REQUESTS_MAX);

        let (mut unlisted, mut damaged) = (Vec::new(), BTreeMap::new());
        while let Some((group, verdict)) = verdicts.next().await {
            match verdict {
                Ok((names, offset)) => {
                    unlisted.extend(names.into_iter().map(|name| segment_key(group, name)));
                    damaged.extend(offset.map(|offset| (group, offset)));
                }
                Err(error) if error.is_damage() => {
                    self.host.report(Event::Failed("check the segments of a partition", error));
                }
                Err(error) => return Err(error),
            }
        }

        // A standby has no leaders, and copies the segments again itself.
        self.shared.lock().checks.doubts += u64::from(!damaged.is_empty());
        self.tell_leaders(damaged, QuestionKind::Replace).await?;
        Ok(unlisted)
    }

    /// Returns the names that a partition can never list again, and the last offset of a listed
    /// segment that is missing, has another size, or is an index that cannot be read.
    async fn compare_segments(
        &self,
        reader: &Archive,
        horizon: &Point,
        group: RaftGroupId,
        mut found: Sizes,
    ) -> Result<(Vec<SegmentName>, Option<u64>), ArchiveError> {
        let Some(record) = horizon.groups.get(&group.0) else { return Ok(Default::default()) };
        let machine = reader.group(group, record).await?.machine;
        let state = machine.partition().filter(|state| state.segments.archive() == horizon.archive);
        let Some(state) = state else { return Ok(Default::default()) };

        let listed = state.segments.segments();
        let missing =
            self.archive.find_missing(group, listed, state.cut.offset, &mut found).await?;
        for lost in &missing {
            self.host.report(Event::Failed("find a segment", lost.error.clone()));
        }

        // A replaced segment may be the last copy of what is missing, and the names below a missing
        // index are unknown.
        let last = state.segments.last_name();
        let unlisted = found.into_keys().filter(|name| missing.is_empty() && *name <= last);
        Ok((unlisted.collect(), missing.last().map(|lost| lost.segment.extent.end - 1)))
    }
}
