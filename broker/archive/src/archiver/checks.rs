//! Checks that the bucket still has the segments of the partitions that are led here. A segment is
//! read back before its records leave the disks. Each new leader looks for all segments of its
//! partition, and so does every leader after a sign that the bucket has lost objects. In between,
//! the partitions take turns.

use super::holders::Search;
use super::messages::{Obstacle, QuestionKind};
use super::{Archiver, Event};
use crate::format::{SEGMENTS, segment_key, segment_of};
use crate::reader::Unreadable;
use crate::{Archive, ArchiveError};
use futures::{StreamExt as _, stream};
use std::collections::BTreeMap;
use weir_core::archive::eviction::Listed;
use weir_core::archive::segments::{Segment, SegmentName};
use weir_core::ids::RaftGroupId;
use weir_core::node::Node;
use weir_core::node::tiering::Removal;

/// Time between two searches for cuts while none is wanted.
const SEARCH_MS: u64 = 500;
/// Time between two searches for new leaders, and the shortest before a check is repeated.
const ROUND_MS: u64 = 2_000;
/// Limit of the partitions that are checked at one time.
const GROUPS_MAX: usize = 8;
/// Limit of the segments that one cut covers, so that their checks are recent.
const SEGMENTS_PER_CUT: usize = 4;
/// Intervals between two checks of a partition whose lost records are on no disk here.
const LOST_INTERVALS: u64 = 6;
/// Segments of a partition for which the next turn waits a further interval. They have about one index.
const SEGMENTS_PER_INTERVAL: u64 = 64;

/// The sizes of the segments that the bucket has of one group.
pub(super) type Sizes = BTreeMap<SegmentName, u64>;

/// What brings lost records back, the worst case first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Remedy {
    /// No disk has them. These arguments of a trim give them up.
    Trim(String),
    /// A replica that does not answer may have them.
    StartBrokers,
    /// They are being uploaded again.
    Upload,
}

/// What the bucket lacks of a partition.
struct Lack {
    error: ArchiveError,
    remedy: Remedy,
    /// Monotonic time of the next check.
    due_ms: u64,
}

/// What the checks have found.
#[derive(Default)]
pub(super) struct Checks {
    /// Counts the signs that the bucket has lost objects.
    pub(super) doubts: u64,
    /// Those after which all partitions were checked.
    settled_doubts: u64,
    /// Segments that keep records from leaving the disks.
    damaged: BTreeMap<RaftGroupId, Lack>,
    missing: BTreeMap<RaftGroupId, Lack>,
}

impl Checks {
    /// Returns false if a new replica of a partition must copy all records that it can.
    pub(super) fn trusts(&self, group: RaftGroupId) -> bool {
        self.doubts == self.settled_doubts
            && !self.damaged.contains_key(&group)
            && !self.missing.contains_key(&group)
    }

    /// Why the archive is not current, whatever its newest point says.
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        let lacks = self.damaged.values().chain(self.missing.values());
        let worst = lacks.min_by_key(|at| &at.remedy);
        Some(match worst {
            Some(Lack { error, remedy: Remedy::Trim(trim), .. }) => Obstacle::Unsuitable(format!(
                "{error}, and no replica has all of these records; put the object back, or give \
                 up those and all earlier ones with weir topic trim {trim}"
            )),
            Some(Lack { error, remedy: Remedy::StartBrokers, .. }) => {
                Obstacle::Unsuitable(format!(
                    "{error}, and a replica that may have these records does not answer; put the object \
                     back, or start and upgrade all brokers"
                ))
            }
            Some(Lack { error, .. }) => {
                Obstacle::Other(format!("{error}; its records are being uploaded again"))
            }
            None if self.doubts == self.settled_doubts => return None,
            None => {
                Obstacle::Other("the bucket has lost objects; checking the segments".to_owned())
            }
        })
    }
}

impl Archive {
    /// Returns the segments from `start` on that are not `found` with their sizes, and the indexes
    /// that cannot be read. It removes the others from `found`.
    pub(super) async fn find_missing(
        &self,
        group: RaftGroupId,
        listed: &[Segment],
        start: u64,
        found: &mut Sizes,
    ) -> Result<Vec<Unreadable>, ArchiveError> {
        let mut missing = Vec::new();
        for entry in listed {
            let segments =
                match self.expand_within(group, &[*entry], start..u64::MAX, usize::MAX).await {
                    Ok(segments) => segments,
                    Err(index) if index.error.is_damage() => {
                        missing.push(index);
                        continue;
                    }
                    Err(index) => return Err(index.error),
                };

            for segment in segments {
                if found.remove(&segment.name) != Some(segment.object_bytes()) {
                    let key = segment_key(group, segment.name);
                    let error = ArchiveError::damaged(&key, "it is missing, or has another size");
                    missing
                        .push(Unreadable { segment, error: error.with_offsets(&segment.extent) });
                }
            }
        }
        Ok(missing)
    }

    /// Lists the segments below a folder, by group.
    pub(super) async fn sizes(
        &self,
        folder: &str,
    ) -> Result<BTreeMap<RaftGroupId, Sizes>, ArchiveError> {
        let mut sizes = BTreeMap::<_, Sizes>::new();
        for (key, bytes) in self.list(folder).await? {
            if let Some((group, name)) = segment_of(&key) {
                sizes.entry(group).or_default().insert(name, bytes);
            }
        }
        Ok(sizes)
    }
}

/// Records that leave the disks.
impl Archiver {
    pub(super) async fn verify_removals(&self) {
        loop {
            let archive = self.shared.lock().seen_archive;
            let list = move |node: &mut Node| {
                let cuts = node.wanted_cuts(archive).into_iter().map(|at| (at, Removal::Cut));
                Vec::from_iter(cuts.chain(node.wanted_read_backs(archive)))
            };
            let mut wanted = self.in_all_shards(list).await;
            {
                let now_ms = self.host.now_ms();
                let is_wanted =
                    |group: &RaftGroupId| wanted.iter().any(|(at, _)| at.group == *group);
                let mut shared = self.shared.lock();
                shared.failing_reads.retain(|group, _| is_wanted(group));
                let damaged = &mut shared.checks.damaged;
                damaged.retain(|group, _| is_wanted(group));
                wanted
                    .retain(|(at, _)| damaged.get(&at.group).is_none_or(|at| at.due_ms <= now_ms));
            }

            let verify = |(listed, removal): (Listed, Removal)| async move {
                let group = listed.group;
                let outcome = self.verify_removal(archive, listed, removal).await;
                let now_ms = self.host.now_ms();
                self.shared.lock().failing_reads.entry(group).or_default().record(&outcome, now_ms);
                outcome
            };
            let steps = stream::iter(wanted).map(verify).buffer_unordered(GROUPS_MAX);
            let outcomes = steps.collect::<Vec<_>>().await;
            if let Some(error) = outcomes.iter().find_map(|outcome| outcome.clone().err()) {
                self.host.report(Event::Failed("verify a segment", error));
                self.host.sleep(ROUND_MS).await;
            } else if !outcomes.contains(&Ok(true)) {
                self.host.sleep(SEARCH_MS).await;
            }
        }
    }

    /// Lets the first of these records leave. Returns true if further ones can follow.
    async fn verify_removal(
        &self,
        archive: u64,
        mut listed: Listed,
        removal: Removal,
    ) -> Result<bool, ArchiveError> {
        let group = listed.group;
        let wanted = listed.offsets.clone();
        if let Removal::Deletion { .. } = removal {
            let at_stake = self.offsets_at_stake(group).await?;
            listed.offsets = wanted.start.max(at_stake.start)..wanted.end.min(at_stake.end);
        }

        if self.is_retired && !listed.offsets.is_empty() {
            self.check_claim().await?;
        }

        let end = match self.read_back(&listed).await {
            Ok(end) if end >= listed.offsets.end => wanted.end,
            Ok(end) => end,
            Err(unreadable) if unreadable.error.is_damage() => {
                let lack = self.lack_of(&listed, unreadable, removal).await?;
                self.shared.lock().checks.damaged.extend(lack.map(|lack| (group, lack)));
                return Ok(false);
            }
            Err(unreadable) => return Err(unreadable.error),
        };

        if !listed.offsets.is_empty() {
            self.confirm_archive(archive).await?;
            if removal == Removal::Cut {
                self.check_points(archive).await?;
            }
        }

        self.shared.lock().checks.damaged.remove(&group);
        let read = wanted.start..end;
        let take = move |node: &mut Node| node.allow_removal(group, archive, read, removal);
        let has_advanced = self.host.in_shard(self.host.shards().of(group), take).await?;
        Ok(has_advanced && end < wanted.end)
    }

    /// Has the records of a damaged segment uploaded again. A follower asks its leader for that.
    async fn lack_of(
        &self,
        listed: &Listed,
        unreadable: Unreadable,
        removal: Removal,
    ) -> Result<Option<Lack>, ArchiveError> {
        let (error, last) = (unreadable.error.clone(), unreadable.segment.extent.end - 1);
        if self.is_retired {
            return Ok(Some(self.report_lack(error, Remedy::Upload)));
        }

        let lack = self.replace_lost(listed, vec![unreadable]).await?;
        if lack.is_some() || removal == Removal::Cut {
            return Ok(lack);
        }

        self.tell_leaders([(listed.group, last)].into(), QuestionKind::Replace).await?;
        Ok(Some(self.report_lack(error, Remedy::Upload)))
    }

    /// Returns the offset up to which the first segments were read.
    async fn read_back(&self, cut: &Listed) -> Result<u64, Unreadable> {
        let Listed { group, offsets, segments } = cut;
        let first = self.archive.expand_within(*group, segments, offsets.clone(), SEGMENTS_PER_CUT);

        let mut end = offsets.start;
        for segment in first.await?.into_iter().filter(|segment| segment.level == 0) {
            let _memory = self.host.reserve(segment.object_bytes()).await;
            let checked = self.archive.checked_segment(*group, &segment).await;
            checked.map_err(|error| Unreadable { segment, error })?;
            end = segment.extent.end;
        }
        Ok(end)
    }
}

/// Missing segments.
impl Archiver {
    pub(super) async fn find_losses(&self) {
        // By group: the archive, the term and the doubts of its last check.
        let mut checked = BTreeMap::new();
        // The partition that had the last turn, and the monotonic time of the next.
        let (mut turn, mut turn_ms) = (RaftGroupId(0), 0);
        loop {
            self.host.sleep(ROUND_MS).await;
            let (archive, doubts) = {
                let shared = self.shared.lock();
                (shared.seen_archive, shared.checks.doubts)
            };
            let led = self.in_all_shards(move |node| node.archived_groups(archive)).await;
            let mut due = BTreeMap::from_iter(
                led.into_iter().map(|(group, term)| (group, (archive, term, doubts))),
            );
            checked.retain(|group, _| due.contains_key(group));
            if self.host.now_ms() >= turn_ms {
                let later = checked.keys().find(|group| **group > turn);
                turn = later.or(checked.keys().next()).copied().unwrap_or(turn);
                turn_ms = self.host.now_ms() + self.settings.interval_ms;
                checked.remove(&turn);
            }
            {
                let now_ms = self.host.now_ms();
                let missing = &mut self.shared.lock().checks.missing;
                missing.retain(|group, _| due.contains_key(group));
                due.retain(|group, check| {
                    checked.get(group) != Some(check)
                        || missing.get(group).is_some_and(|lack| lack.due_ms <= now_ms)
                });
            }

            let check = |(group, check)| async move {
                (group, check, self.find_loss(archive, group).await)
            };
            let mut outcomes = stream::iter(due).map(check).buffer_unordered(GROUPS_MAX);
            let mut failure = None;
            while failure.is_none()
                && let Some((group, check, outcome)) = outcomes.next().await
            {
                if let Ok(segments) = outcome {
                    checked.insert(group, check);
                    let intervals =
                        if group == turn { segments / SEGMENTS_PER_INTERVAL } else { 0 };
                    turn_ms += intervals * self.settings.interval_ms;
                }
                failure = outcome.err();
            }
            match failure {
                Some(error) => self.host.report(Event::Failed("look for missing segments", error)),
                None => self.shared.lock().checks.settled_doubts = doubts,
            }
        }
    }

    /// Returns the number of the partition's segments in the bucket.
    async fn find_loss(&self, archive: u64, group: RaftGroupId) -> Result<u64, ArchiveError> {
        let list = move |node: &mut Node| node.listed_segments(group, archive);
        let Some(listed) = self.host.in_shard(self.host.shards().of(group), list).await? else {
            return Ok(0);
        };

        let mut sizes = self.archive.sizes(&format!("{SEGMENTS}/{group}")).await?;
        let found = sizes.entry(group).or_default();
        let count = found.len() as u64;
        let lost = self.archive.find_missing(group, &listed.segments, listed.offsets.start, found);
        let lack = self.replace_lost(&listed, lost.await?).await?;

        let missing = &mut self.shared.lock().checks.missing;
        missing.remove(&group);
        missing.extend(lack.map(|lack| (group, lack)));
        Ok(count)
    }

    /// Has the records of lost segments uploaded again. Returns the worst loss that still matters.
    async fn replace_lost(
        &self,
        listed: &Listed,
        lost: Vec<Unreadable>,
    ) -> Result<Option<Lack>, ArchiveError> {
        if lost.is_empty() {
            return Ok(None);
        }

        let Listed { group, segments, offsets } = listed.clone();
        let starts =
            Vec::from_iter(lost.iter().map(|at| at.segment.extent.start.max(offsets.start)));
        let replace = move |node: &mut Node| {
            let outcomes = lost.into_iter().filter_map(|Unreadable { segment, error }| {
                let entry = segments.iter().find(|at| at.extent.end >= segment.extent.end)?;
                let cold = node.replace_damaged(group, entry, &segment)?;
                Some(((!cold.is_empty()).then_some(cold.end), error))
            });
            let (cold_end, error) = outcomes.max_by_key(|(cold_end, _)| *cold_end)?;

            let meta = node.metadata();
            let (topic, partition) =
                (&meta.topic_of(group)?.name, meta.assignment(group)?.partition);
            let trim =
                cold_end.map(|end| format!("{topic} --partition {partition} --before {end}"));
            Some((trim, error))
        };
        let worst = self.host.in_shard(self.host.shards().of(group), replace).await?;

        let Some((trim, error)) = worst else { return Ok(None) };
        let remedy = match trim {
            None => Remedy::Upload,
            Some(trim) => match self.hand_to_holder(group, &starts).await? {
                Search::Found => Remedy::Upload,
                Search::Unfinished => Remedy::StartBrokers,
                Search::Failed => Remedy::Trim(trim),
            },
        };
        Ok(Some(self.report_lack(error, remedy)))
    }

    fn report_lack(&self, error: ArchiveError, remedy: Remedy) -> Lack {
        self.host.report(Event::Failed("find a segment", error.clone()));

        let intervals = if matches!(remedy, Remedy::Trim(_)) { LOST_INTERVALS } else { 1 };
        let due_ms = self.host.now_ms() + ROUND_MS.max(intervals * self.settings.interval_ms);
        Lack { error, remedy, due_ms }
    }
}
