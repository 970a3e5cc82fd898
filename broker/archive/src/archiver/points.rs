//! The controller's way to a point: a claim, a pause, the journals of all brokers, and the object.

use super::host::Office;
use super::messages::{GroupOrder, JournalOrder, Journaled, Obstacle, QuestionKind, ReplyKind};
use super::ownership::Newest;
use super::standby::{Following, Standby};
use super::status::{Recovery, Role, Tracker};
use super::stores::SAME_STORE;
use super::{Archiver, Event, ObjectKind};
use crate::ArchiveError;
use crate::format::{GroupRecord, ObjectWriter, Point, PointMark, point_key};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_core::archive::points::verdict::{self, End};
use weir_core::features::LEVEL_ARCHIVE;
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::state::{ArchiveClaim, MetadataState};
use weir_core::shards::FIRST_SHARD;

/// Time between two checks whether this broker is the controller.
const CHECK_MS: u64 = 250;
/// Longest time after which a point that has failed is tried again.
const RETRY_MS_MAX: u64 = 5_000;
/// Longest time between two rounds of a promotion, and between the points that change a role.
const SWITCH_MS_MAX: u64 = 500;
/// Points after which the recent journals are listed again.
const POINTS_PER_LISTING: u64 = 3;
/// Intervals after which the objects of a final point are looked for again.
const INTERVALS_PER_FINAL_CHECK: u64 = 5;

/// What the brokers have journaled for a point.
#[derive(Default)]
struct Journals {
    groups: BTreeMap<u64, GroupRecord>,
    /// Groups that keep their earlier state, although they have changed.
    behind: BTreeSet<u64>,
    obstacle: Option<ArchiveError>,
}

impl Archiver {
    pub(super) async fn take_points(&self) {
        let (mut term, mut due_ms) = (0, 0);
        let mut following = Following::default();
        loop {
            let office = self.host.in_shard(FIRST_SHARD, |node| Office::of(node)).await;
            let Ok(Some(office)) = office else {
                self.leave_office();
                self.host.sleep(CHECK_MS).await;
                continue;
            };
            if office.term != term {
                self.leave_office();
                (term, due_ms, following) = (office.term, 0, Following::default());
            }

            let now_ms = self.host.now_ms();
            if now_ms < due_ms {
                self.host.sleep(CHECK_MS.min(due_ms - now_ms)).await;
                continue;
            }

            let standby = self.standby.as_ref().filter(|_| office.meta.is_unused());
            let role = Role::of(&office.meta, standby.is_some());
            self.shared.lock().status.get_or_insert_with(|| Tracker::new(now_ms)).role = role;
            let interval_ms = self.settings.interval_ms;

            if let Some(standby) = standby {
                let outcome = self.stand_by(standby, &office.meta, &mut following).await;
                let pause_ms = match (&outcome, standby.promotion) {
                    (Ok(_), None) => following.pause_ms(interval_ms, self.host.now_ms()),
                    (Err(_), None) => interval_ms.min(RETRY_MS_MAX),
                    (Ok(_), Some(_)) => interval_ms.min(SWITCH_MS_MAX),
                    (Err(_), Some(_)) => 2 * interval_ms.min(SWITCH_MS_MAX),
                };
                due_ms = self.host.now_ms() + pause_ms;
                self.record_round(outcome);
                continue;
            }

            // A promoted cluster follows nothing, also if its settings no longer ask for the promotion.
            let is_ignored =
                |at: &Standby| office.meta.recovery.is_none() || at.promotion.is_none();
            if let Some(tracker) = &mut self.shared.lock().status {
                tracker.ignores_standby = self.standby.as_ref().is_some_and(is_ignored);
            }
            let outcome = self.take_point(&office.meta).await;
            if let Ok((point, _)) = &outcome {
                self.show_recovery(&office.meta, point).await;
            }
            let is_switching = self.is_demoted || role == Role::Demoted;
            due_ms = match &outcome {
                Ok((point, _)) if is_switching && !(self.is_demoted && point.is_final) => {
                    now_ms + interval_ms.min(SWITCH_MS_MAX)
                }
                Ok(_) => now_ms + interval_ms,
                Err(_) => self.host.now_ms() + interval_ms.min(RETRY_MS_MAX),
            };
            self.record_outcome(outcome);
        }
    }

    fn leave_office(&self) {
        let mut shared = self.shared.lock();
        shared.newest = None;
        shared.seen_journals.clear();
        shared.broken_listings = 0;
        shared.unseen_point = None;
        shared.is_full = false;
        shared.sweep_failure = None;
        shared.wanted_horizon = None;
        shared.status = None;
    }

    /// `outcome` has the number of the point from which a promoted standby continues.
    fn record_round(&self, outcome: Result<Option<u64>, ArchiveError>) {
        self.shared.lock().is_full = outcome.as_ref().is_err_and(ArchiveError::is_full);
        match outcome {
            Ok(Some(point)) => {
                self.leave_office();
                self.host.report(Event::Promoted(point));
            }
            Ok(None) => {
                let mut shared = self.shared.lock();
                let obstacle = shared.sweep_failure.clone();
                shared.status.iter_mut().for_each(|tracker| tracker.followed(obstacle.as_ref()));
            }
            Err(error) => {
                self.host.report(Event::Failed("follow the source", error.clone()));
                self.shared.lock().status.iter_mut().for_each(|at| at.failed(error.clone()));
            }
        }
    }

    /// Shows the newest point in the own bucket of a standby, and lets the sweep follow it.
    pub(super) fn show_copy(&self, point: &Arc<Point>) {
        let mut shared = self.shared.lock();
        if self.standby.as_ref().is_some_and(|standby| standby.source.is_some()) {
            shared.newest = Some(point.clone());
        }
        if let Some(tracker) = &mut shared.status {
            tracker.found(point);
            tracker.source_cluster_id.get_or_insert_with(|| point.owner().to_owned());
        }
    }

    pub(super) fn show_owner(&self, newest: &Point) {
        if let Some(tracker) = &mut self.shared.lock().status {
            tracker.source_cluster_id = Some(newest.owner().to_owned());
        }
    }

    async fn show_recovery(&self, meta: &MetadataState, newest: &Point) {
        let Some(first) = meta.recovery.map(|recovery| recovery.point) else { return };
        let is_known = self.shared.lock().status.as_ref().is_none_or(|at| at.recovery.is_some());
        // Another archive lacks the first point. After a failure, the next point tries again.
        let is_wanted = !is_known && newest.generations.contains(&first);
        let found = if is_wanted { self.continued_point(first).await.ok() } else { None };

        if let Some(tracker) = &mut self.shared.lock().status {
            let recovery = found.map(|point| Recovery { point, partitions: 0, recovered: 0 });
            tracker.recovery = tracker.recovery.or(recovery);
            tracker.count_recovered(meta, newest);
        }
    }

    async fn continued_point(&self, first: u64) -> Result<PointMark, ArchiveError> {
        let number = self.archive.point(first).await?.parent;
        let time_ms = self.archive.find_point(number).await?.map_or(0, |point| point.time_ms);
        Ok(PointMark { number, time_ms })
    }

    fn record_outcome(&self, outcome: Result<(Arc<Point>, Option<ArchiveError>), ArchiveError>) {
        if let Err(error) = &outcome {
            self.host.report(Event::Failed("create a point", error.clone()));
        }

        // After a failure, only the bucket knows which point is the newest.
        let mut shared = self.shared.lock();
        shared.newest = outcome.as_ref().ok().map(|(point, _)| point.clone());
        shared.is_full = outcome.as_ref().is_err_and(ArchiveError::is_full);
        if outcome
            .as_ref()
            .is_ok_and(|(at, _)| shared.wanted_horizon == Some((at.archive, at.horizon)))
        {
            shared.wanted_horizon = None;
        }

        let Some(tracker) = &mut shared.status else { return };
        tracker.source_cluster_id = match &outcome {
            Err(ArchiveError::InUse(owner)) => Some(owner.clone()),
            _ => None,
        };
        match outcome {
            Ok((point, obstacle)) => tracker.created(&point, obstacle),
            Err(error) => tracker.failed(error),
        }
    }

    /// Returns the point, and what has kept a broker from its part.
    async fn take_point(
        &self,
        meta: &MetadataState,
    ) -> Result<(Arc<Point>, Option<ArchiveError>), ArchiveError> {
        if meta.feature_level() < LEVEL_ARCHIVE {
            let level = LEVEL_ARCHIVE.number();
            let text = format!("the archive needs feature level {level}; finish the upgrade");
            return Err(ArchiveError::Interrupted(text));
        }

        self.check_not_replaced(meta).await?;
        self.leave_earlier_url(meta).await;
        let archive = self.own_archive(meta).await?;
        let known = self.shared.lock().newest.clone().filter(|point| point.archive == archive);
        let known = known.map(Newest::from).unwrap_or_default();
        let newest = self.find_newest(&self.archive, &known).await?;
        self.check_copy(meta, meta.claim_to(archive), &newest).await?;
        newest.check_descent(meta)?;
        // A replaced cluster must find its fence even if it may no longer write.
        if newest.successor(meta).is_none() {
            self.probe().await?;
        }
        self.check_gap_is_shared(meta, newest.number).await?;
        let has_stopped = self.is_demoted && meta.refuses_clients() && newest.is_own(meta);
        let last = newest.point.clone().filter(|point| has_stopped && point.is_final);
        if let Some(last) = &last
            && self.is_whole(last).await?
        {
            return Ok((last.clone(), None));
        }

        let claim = self.claim_next(archive, meta, &newest).await?;
        let mut parent = newest.point.clone().filter(|point| point.archive == archive);
        if let Some(first) = parent.as_mut().filter(|parent| parent.recovery_term > 0) {
            // That is the metadata of the cluster before this one.
            Arc::make_mut(first).groups.remove(&METADATA_GROUP.0);
        }
        if let Some(last) = &mut parent {
            self.end_broken_chains(last).await;
        }
        let parent = parent.as_deref();
        if let (Some(parent), Some(tracker)) = (parent, &mut self.shared.lock().status) {
            tracker.found(parent);
        }

        let noted = self.pause().await?;
        let confirmed_ms = self.host.in_shard(FIRST_SHARD, |node| node.confirmed_ms()).await?;
        let time_ms = confirmed_ms.max(parent.map(|parent| parent.time_ms));
        let mark = PointMark { number: claim.number, time_ms: time_ms.unwrap_or(0) };
        let follows_gap =
            claim.number > newest.number + 1 || known.number > newest.number || last.is_some();
        let order = JournalOrder {
            archive,
            point: mark,
            follows_gap,
            is_undemoted: !self.is_demoted,
            ..Default::default()
        };
        let journals = self.collect_journals(order, meta, &noted, parent).await;

        let mut obstacle = journals.obstacle.clone();
        let mut point = assemble(&claim, meta, mark, &noted, parent, journals);
        if !point.groups.contains_key(&METADATA_GROUP.0) || time_ms.is_none() {
            let text = "the next point waits for the metadata's journal, or for a confirmed time";
            return Err(obstacle.unwrap_or(ArchiveError::Interrupted(text.to_owned())));
        }
        self.move_horizon(&mut point);
        if self.is_demoted {
            let why_not = why_not_final(meta, &noted, &point);
            obstacle = obstacle.or(why_not.map(ArchiveError::Interrupted));
            point.is_final = obstacle.is_none();
        }

        self.upload(ObjectKind::Point, ObjectWriter::of(point_key(point.number), &point)).await?;
        self.archive.withdraw_if_foreign(&point).await?;
        self.archive.confirm_creation(&point).await?;
        Ok((point.into(), obstacle.or_else(|| self.own_obstacle())))
    }

    /// What the controller itself has found wrong with a bucket that takes its points.
    fn own_obstacle(&self) -> Option<ArchiveError> {
        let shared = self.shared.lock();
        let loses_journals = (shared.broken_listings > 1).then(|| {
            ArchiveError::Unsuitable(format!(
                "new journals keep missing, so recent points cannot be restored; {SAME_STORE}"
            ))
        });
        loses_journals.or_else(|| shared.sweep_failure.clone())
    }

    /// Returns false if the bucket has lost an object of a final point, which another must then follow.
    async fn is_whole(&self, last: &Point) -> Result<bool, ArchiveError> {
        let now_ms = self.host.now_ms();
        let (number, due_ms) = self.shared.lock().final_check;
        if number == last.number && now_ms < due_ms {
            return Ok(true);
        }

        match self.find_all_segments(&self.bulk_reader(), last).await {
            Err(error) if error.is_damage() => {
                self.host.report(Event::Failed("find an object of the final point", error));
                return Ok(false);
            }
            found => found?,
        }
        let due_ms = now_ms + INTERVALS_PER_FINAL_CHECK * self.settings.interval_ms;
        self.shared.lock().final_check = (last.number, due_ms);
        Ok(true)
    }

    /// Removes the groups that need new bases from the parent of the next point.
    async fn end_broken_chains(&self, parent: &mut Arc<Point>) {
        self.note_journals(parent);
        if let Err(error) = self.note_earlier_journals(parent).await {
            self.host.report(Event::Failed("read an earlier point", error));
        }
        if !parent.number.is_multiple_of(POINTS_PER_LISTING) && !self.is_demoted {
            return;
        }

        match self.broken_chains(parent).await {
            Ok(broken) => {
                let listings = &mut self.shared.lock().broken_listings;
                *listings = if broken.is_empty() { 0 } else { *listings + 1 };
                broken.iter().for_each(|id| _ = Arc::make_mut(parent).groups.remove(id));
            }
            Err(error) => self.host.report(Event::Failed("look for missing journals", error)),
        }
    }

    /// Every broker that has reported gets an order, because that ends its holds.
    async fn collect_journals(
        &self,
        common: JournalOrder,
        meta: &MetadataState,
        noted: &verdict::Point,
        parent: Option<&Point>,
    ) -> Journals {
        let JournalOrder { archive, point, .. } = common;
        let order = |holds: &Vec<u64>| JournalOrder { holds: holds.clone(), ..common.clone() };
        let mut orders =
            BTreeMap::from_iter(noted.holds.iter().map(|(at, holds)| (*at, order(holds))));

        let mut journals = Journals::default();
        for (&RaftGroupId(group), end) in &noted.ends {
            let previous = parent.and_then(|parent| parent.groups.get(&group)).copied();
            let is_changed =
                previous.is_none_or(|previous| position(&previous) != (end.term, end.index));
            if is_changed {
                journals.behind.insert(group);
            }

            let Some(order) = orders.get_mut(&BrokerId(end.broker)) else { continue };
            let recorded = previous
                .filter(|record| !is_lost_history(RaftGroupId(group), record, meta))
                .map(|record| record.covered_offset)
                .filter(|at| *at > end.start_offset);
            order.recorded.offsets.extend(recorded.map(|offset| (group, offset)));
            if self.needs_piece(end, previous, point.time_ms) {
                let (leader_term, index, covered_offset) =
                    (end.term, end.index, end.covered_offset(archive));
                order.groups.push(GroupOrder {
                    group,
                    leader_term,
                    index,
                    covered_offset,
                    previous,
                });
            }
        }

        let answers = orders.into_iter().map(|(broker, order)| self.order_journal(broker, order));
        for (broker, Journaled { groups, obstacle }) in join_all(answers).await {
            let name = meta.broker(broker).map_or("a broker", |known| &known.name);
            journals.obstacle = journals.obstacle.or(obstacle.map(|obstacle| obstacle.at(name)));
            journals.groups.extend(groups);
        }
        journals.behind.retain(|group| !journals.groups.contains_key(group));
        journals
    }

    /// A deposed leader must not take a group back, and an idle group must not keep old journals.
    fn needs_piece(&self, end: &End, previous: Option<GroupRecord>, now_ms: u64) -> bool {
        let Some(previous) = previous else { return true };
        let is_old = now_ms.saturating_sub(previous.base.time_ms) >= self.settings.limits.rebase_ms;

        let noted = (end.term, end.index);
        noted > position(&previous) || noted == position(&previous) && is_old
    }

    async fn order_journal(&self, broker: BrokerId, order: JournalOrder) -> (BrokerId, Journaled) {
        let reply = self.ask(broker, QuestionKind::Journal(order));
        let why = match self.host.within(self.settings.limits.hold_ms, reply).await {
            Some(Ok(ReplyKind::Journaled(journaled))) => return (broker, journaled),
            Some(Err(why)) => why,
            _ => "it does not answer".to_owned(),
        };
        (broker, Journaled { groups: BTreeMap::new(), obstacle: Some(Obstacle::Other(why)) })
    }
}

/// A broker that does not know of the demotion could become a leader, and acknowledge more. So each
/// must have known it since the claim that `meta` has, which is the one before the point's.
fn why_not_final(meta: &MetadataState, noted: &verdict::Point, point: &Point) -> Option<String> {
    let claim = meta.claim_to(point.archive).filter(|claim| claim.is_demoted);
    let is_quiet = |broker: u64| {
        let known = noted.quiet.get(&BrokerId(broker));
        claim.zip(known).is_some_and(|(claim, known)| *known >= claim.number)
    };

    let waits_for = match meta.running_brokers().find(|broker| !is_quiet(broker.id)) {
        Some(broker) => broker.name.as_str(),
        None if !point.is_exact() => "a partition",
        None => return None,
    };
    Some(format!("the final point waits for {waits_for}"))
}

/// Orders the states of a group. After a loss of data, a later one may have a lower index.
fn position(record: &GroupRecord) -> (u64, u64) {
    (record.leader_term, record.chain.index)
}

/// Returns true if a record is from before an accepted loss, and so says nothing about the segments
/// that its partition lists now. A later point keeps such a record until the group is journaled.
pub(super) fn is_lost_history(
    group: RaftGroupId,
    record: &GroupRecord,
    meta: &MetadataState,
) -> bool {
    record.leader_term < meta.kept_term(group)
}

fn assemble(
    claim: &ArchiveClaim,
    meta: &MetadataState,
    mark: PointMark,
    noted: &verdict::Point,
    parent: Option<&Point>,
    journals: Journals,
) -> Point {
    let mut unproven = journals.behind.clone();
    unproven.extend(noted.unproven.iter().map(|group| group.0));

    let mut groups = parent.map(|parent| parent.groups.clone()).unwrap_or_default();
    groups.extend(journals.groups);
    // Only metadata of this instant proves that a group was deleted.
    if !unproven.contains(&METADATA_GROUP.0) {
        groups.retain(|id, _| noted.ends.contains_key(&RaftGroupId(*id)) || unproven.contains(id));
    }

    Point {
        number: mark.number,
        time_ms: mark.time_ms,
        parent: parent.map_or(0, |parent| parent.number),
        archive: claim.archive,
        cluster_id: meta.cluster_id.clone(),
        token: claim.token,
        feature_level: meta.feature_level().number(),
        losses: meta.losses.len() as u64,
        generations: parent.map_or(vec![mark.number], |parent| parent.generations.clone()),
        // Lost points may be put back. Like those before a promotion, they stay for one history.
        horizon: parent.map_or(1, |parent| parent.horizon),
        horizon_moved_ms: parent.map_or(mark.time_ms, |parent| parent.horizon_moved_ms),
        newest_exact: unproven.is_empty().then_some(mark).or(parent.and_then(|p| p.newest_exact)),
        groups,
        unproven: unproven.into_iter().collect(),
        behind: journals.behind.into_iter().collect(),
        ..Default::default()
    }
}
