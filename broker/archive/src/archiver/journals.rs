//! A broker's part of a point: the journals of the groups that it has noted.

use super::messages::{GroupOrder, JournalOrder, Journaled, Obstacle};
use super::{Archiver, Event, ObjectKind};
use crate::ArchiveError;
use crate::format::{GroupRecord, JournalName, ObjectWriter, Piece, PiecePlace, PointMark};
use std::collections::{BTreeMap, VecDeque};
use weir_core::archive::pieces::{Chain, PieceOrder, PiecePlan};
use weir_core::ids::RaftGroupId;
use weir_core::node::Node;
use weir_core::storage::StoreError;

/// Limit of the pieces that one turn of a shard plans. Each may encode a state.
const PLANS_AT_ONCE_MAX: usize = 128;

const DEMOTED_ALONE: &str = "its settings have demoted, unlike the controller's, so the cluster stops \
                             if it becomes the controller; give all brokers the same section";

/// A group that is being written.
struct Pending {
    plan: PiecePlan,
    /// What the point has of it after the pieces so far.
    record: GroupRecord,
}

/// One journal, with the groups that end in it.
struct Part {
    object: ObjectWriter,
    finished: BTreeMap<u64, GroupRecord>,
    unreadable: Vec<(RaftGroupId, StoreError)>,
}

impl Archiver {
    /// Writes what it can in half the time of a hold, and then ends the holds.
    pub(super) async fn journal(&self, mut order: JournalOrder) -> Journaled {
        self.shared.lock().checks.doubts += u64::from(order.follows_gap);
        self.set_recorded(order.archive, std::mem::take(&mut order.recorded));

        let mut groups = BTreeMap::new();
        let work = self.write_journals(&order, &mut groups);
        let outcome = self.host.within(self.settings.limits.hold_ms / 2, work).await;
        let too_slow = || Err(ArchiveError::Interrupted("its journals take too long".to_owned()));
        let error = outcome.unwrap_or_else(too_slow).err();

        // Without the hold, compaction may have removed a record for one that the point lacks.
        let shards = self.host.shards();
        for (shard, &hold) in order.holds.iter().enumerate().take(shards.count()) {
            let has_lasted = self.host.in_shard(shard, move |node| node.end_hold(hold)).await;
            if has_lasted != Ok(true) {
                groups.retain(|group, _| shards.of(RaftGroupId(*group)) != shard);
            }
        }

        if let Some(error) = &error {
            self.host.report(Event::Failed("upload a journal", error.clone()));
        }
        let error = error.or_else(|| {
            let (shared, now_ms) = (self.shared.lock(), self.host.now_ms());
            let of_reads = || {
                shared
                    .failing_reads
                    .values()
                    .find_map(|of| of.lasting("segments cannot be read", now_ms))
            };
            shared.failing_uploads.lasting("no segment can be uploaded", now_ms).or_else(of_reads)
        });
        let obstacle = error.map(Into::into).or_else(|| {
            let shared = self.shared.lock();
            shared.seeding_obstacle.clone().or_else(|| shared.checks.obstacle())
        });
        let differs = || Obstacle::Unsuitable(DEMOTED_ALONE.to_owned());
        let obstacle = obstacle.or_else(|| (self.is_demoted && order.is_undemoted).then(differs));
        Journaled { groups, obstacle }
    }

    async fn write_journals(
        &self,
        order: &JournalOrder,
        written: &mut BTreeMap<u64, GroupRecord>,
    ) -> Result<(), ArchiveError> {
        self.check_archive(order.archive).await?;
        let mut pending = self.plan_pieces(order).await?;
        let limits = self.settings.limits;

        let mut outcome = Ok(());
        while !pending.is_empty() {
            let bytes = pending.iter().map(|group| group.plan.bytes).sum::<u64>();
            let _memory = self.host.reserve(bytes.min(limits.object_bytes)).await;
            let name = JournalName { point: order.point.number, random: self.host.random() };
            let fill = move || {
                (fill(name, &mut pending, limits.object_bytes, limits.block_bytes), pending)
            };
            let (Part { object, finished, unreadable }, rest) = self.host.blocking(fill).await?;
            pending = rest;

            self.upload(ObjectKind::Journal, object).await?;
            written.extend(finished);
            for (group, error) in unreadable {
                outcome = Err(self.failed_read(group, error));
            }
        }
        outcome
    }

    /// The smallest pieces come first, so that a large one cannot keep them out of the point.
    async fn plan_pieces(&self, order: &JournalOrder) -> Result<VecDeque<Pending>, ArchiveError> {
        let mut pending = Vec::new();
        let by_shard = self.host.shards().split(order.groups.clone(), |of| RaftGroupId(of.group));
        for (shard, groups) in Vec::from_iter(by_shard) {
            let Some(&hold) = order.holds.get(shard) else { continue };
            for groups in groups.chunks(PLANS_AT_ONCE_MAX) {
                let (groups, point) = (groups.to_vec(), order.point);
                let plan_all = move |node: &mut Node| {
                    Vec::from_iter(groups.iter().filter_map(|of| plan(node, hold, of, point)))
                };
                pending.extend(self.host.in_shard(shard, plan_all).await?);
            }
        }

        pending.sort_by_key(|group| group.plan.bytes);
        Ok(pending.into())
    }
}

fn plan(node: &Node, hold: u64, order: &GroupOrder, point: PointMark) -> Option<Pending> {
    let GroupOrder { group, leader_term, index, covered_offset, previous } = *order;
    let age_ms = |record: &GroupRecord| point.time_ms.saturating_sub(record.base.time_ms);
    let piece = PieceOrder {
        group: RaftGroupId(group),
        index,
        covered_offset,
        previous: previous.map(|record| (record.chain, age_ms(&record))),
    };
    let plan = node.plan_piece(hold, &piece)?;

    let continued = previous.filter(|_| !plan.has_base());
    let before = continued.unwrap_or(GroupRecord { base: point, ..Default::default() });
    let chain =
        Chain { index, term: plan.term, tombstones_end: plan.tombstones_end, ..before.chain };
    Some(Pending { plan, record: GroupRecord { chain, leader_term, covered_offset, ..before } })
}

/// Adds pieces to a journal until it is full. It may wait for the disk.
fn fill(
    name: JournalName,
    pending: &mut VecDeque<Pending>,
    bytes_max: u64,
    piece_bytes: u64,
) -> Part {
    let object = ObjectWriter::new(name.key());
    let mut part = Part { object, finished: BTreeMap::new(), unreadable: Vec::new() };

    while part.object.bytes < bytes_max
        && let Some(mut group) = pending.pop_front()
    {
        if group.plan.is_read() {
            part.finished.insert(group.plan.group.0, group.record);
            continue;
        }

        // A base cannot be split, and a large one may take too long for the groups beside it.
        if group.plan.has_base() && group.plan.bytes > bytes_max && !part.finished.is_empty() {
            pending.push_front(group);
            break;
        }

        match add_piece(name, &mut part.object, &mut group, piece_bytes) {
            Ok(()) if group.plan.is_read() => {
                _ = part.finished.insert(group.plan.group.0, group.record)
            }
            Ok(()) => pending.push_front(group),
            Err(error) => part.unreadable.push((group.plan.group, error)),
        }
    }
    part
}

fn add_piece(
    journal: JournalName,
    object: &mut ObjectWriter,
    Pending { plan, record }: &mut Pending,
    bytes_max: u64,
) -> Result<(), StoreError> {
    let base = plan.read_base()?;
    if let Some(base) = &base {
        record.chain.base_offset = base.next_offset;
    }

    let entries = plan.read_entries(bytes_max)?.into_iter().map(Into::into).collect();
    let previous = base.is_none().then_some(record.last);
    let place = object.add(&Piece { group: plan.group.0, base, previous, entries });

    record.last = PiecePlace { journal, position: place.start, bytes: place.end - place.start };
    record.chain.bytes += record.last.bytes;
    Ok(())
}
