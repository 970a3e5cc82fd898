//! The checks before a cluster follows another URL. No record may be left behind.

use super::Archiver;
use super::messages::{ColdGroup, QuestionKind, ReplyKind};
use super::ownership::Newest;
use crate::format::{GroupRecord, Point, Root, SEGMENTS, STANDBYS, standby_key};
use crate::{Archive, ArchiveError};
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeSet;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::metadata::command::{ClaimArchive, CommandKind};
use weir_core::machine::metadata::state::{ArchiveClaim, Assignment, MetadataState};
use weir_core::recovery::takeover::RecoveredGroup;

/// Time for the answer of a broker.
const ANSWER_MS: u64 = 2_000;
/// Limit of the groups that are read at one time.
const GROUPS_MAX: usize = 8;

/// A partition with cold records.
pub(super) struct ColdRecords {
    archive: u64,
    group: u64,
    /// Whether each such partition has a replica with all its records.
    is_on_disks: bool,
}

impl Archiver {
    /// Refuses to leave an archive that has the only copy of a record, or a final point. Returns its
    /// id if only its root is missing, or if it can be uploaded again from the disks. An emptied prefix
    /// keeps its id and its numbers, so that a person can put the objects back.
    pub(super) async fn needed_archive(
        &self,
        meta: &MetadataState,
        found: Option<&Root>,
    ) -> Result<Option<u64>, ArchiveError> {
        let found_id = found.map_or(0, |root| root.id);
        let Some(left) = meta.archive() else { return Ok(None) };
        // This holds for a copy, too: no standby of the earlier url would see the cluster resume there.
        if left.is_demoted && !left.is_fenced && left.url != self.settings.url {
            return Err(ArchiveError::Unsuitable(format!(
                "a standby may still take the final point in {}; return to that url, and remove \
                 demoted first",
                left.url
            )));
        }
        if left.archive == found_id {
            return Ok(None);
        }

        let Some(cold) = self.cold_group(meta, found_id).await? else {
            return Ok((found.is_none() && left.url == self.settings.url).then_some(left.archive));
        };
        if found.is_none() && cold.is_on_disks {
            return Ok(Some(cold.archive));
        }

        let claim = meta.claim_to(cold.archive).unwrap_or(left);
        if found.is_none() && claim.url == self.settings.url {
            let newest = self.find_newest(&self.archive, &Newest::default()).await?;
            if newest.point.as_ref().is_some_and(|point| point.archive == cold.archive) {
                return Ok(Some(cold.archive));
            }
            if newest.number == 0 {
                self.end_demotion(left, meta).await?;
            }
        }

        let topic = meta.groups.get(&cold.group).map(|group| group.topic);
        let topic = meta.topics.values().find(|known| Some(known.id) == topic);
        let topic = topic.map_or("a topic", |topic| &topic.name);
        Err(ArchiveError::Unsuitable(self.why_needed(claim, topic)))
    }

    /// Calls a switch off whose final point is gone. Otherwise no trim could give up the lost records.
    async fn end_demotion(
        &self,
        claim: &ArchiveClaim,
        meta: &MetadataState,
    ) -> Result<(), ArchiveError> {
        if self.is_demoted || !claim.is_demoted {
            return Ok(());
        }

        self.mark_missing_points(claim, meta).await?;
        let resumed = ArchiveClaim { is_demoted: false, ..claim.clone() };
        let change = ClaimArchive { claim: resumed, expected: Some(claim.clone()) };
        let command = CommandKind::ClaimArchive(change.into());
        self.host.propose(command.into()).await.map_err(ArchiveError::Interrupted)
    }

    fn why_needed(&self, claim: &ArchiveClaim, topic: &str) -> String {
        let ArchiveClaim { url, number, .. } = claim;
        let remedy = if *url == self.settings.url {
            "its objects are gone; bring them back, or give these records up with weir topic trim"
                .to_owned()
        } else if claim.is_fenced {
            format!("copy its objects to this url, except the points from {number} on")
        } else {
            "return to that url, or copy all its objects to this one".to_owned()
        };
        format!("some records, such as those of {topic}, are only in {url}; {remedy}")
    }

    /// Returns a group with cold records, `except` in one archive. A majority of each must answer.
    pub(super) async fn cold_group(
        &self,
        meta: &MetadataState,
        except: u64,
    ) -> Result<Option<ColdRecords>, ArchiveError> {
        let ask = async |broker: u64| {
            let reply = self.ask(BrokerId(broker), QuestionKind::FindCold(except));
            (broker, self.host.within(ANSWER_MS, reply).await)
        };

        let (mut answered, mut whole, mut cold) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for (broker, reply) in join_all(meta.running_brokers().map(|at| ask(at.id))).await {
            let Some(Ok(ReplyKind::Cold(ColdGroup { archive, group, is_whole }))) = reply else {
                continue;
            };
            if archive != 0 && is_whole.is_empty() {
                return Ok(Some(ColdRecords { archive, group, is_on_disks: false }));
            }

            answered.insert(broker);
            whole.extend(is_whole.iter().filter(|(_, is_whole)| **is_whole).map(|(id, _)| *id));
            cold.extend(is_whole.into_keys().map(|group| (archive, group)));
        }
        if let Some(&(archive, group)) = cold.iter().find(|(_, group)| !whole.contains(group)) {
            return Ok(Some(ColdRecords { archive, group, is_on_disks: false }));
        }

        let has_majority = |Assignment { replicas, .. }: &Assignment| {
            replicas.iter().filter(|at| answered.contains(&at.broker)).count() > replicas.len() / 2
        };
        if meta.groups.values().filter(|group| !group.is_volatile).all(has_majority) {
            let first = cold.first().copied();
            return Ok(first.map(|(archive, group)| ColdRecords {
                archive,
                group,
                is_on_disks: true,
            }));
        }
        let text = "the earlier archive may have the only copy of records; waiting for the brokers \
                    that are down, or do not have this url yet";
        Err(ArchiveError::Interrupted(text.to_owned()))
    }

    /// Lists the groups whose replicas here have left records to an archive other than `except`.
    pub(super) async fn find_cold(&self, except: u64) -> Option<ColdGroup> {
        let mut cold = ColdGroup::default();
        for shard in 0..self.host.shards().count() {
            let found = self.host.in_shard(shard, move |node| node.cold_groups(except));
            for (RaftGroupId(group), archive, is_whole) in found.await.ok()? {
                (cold.archive, cold.group) = (archive, group);
                cold.is_whole.insert(group, is_whole);
            }
        }
        Some(cold)
    }

    /// Refuses a copy of the cluster's archive that is outdated or incomplete. The partitions list
    /// its segments, and would leave their records to them.
    pub(super) async fn check_copy(
        &self,
        meta: &MetadataState,
        claim: Option<&ArchiveClaim>,
        newest: &Newest,
    ) -> Result<(), ArchiveError> {
        let Some(claim) = claim.filter(|claim| claim.url != self.settings.url) else {
            return Ok(());
        };

        self.check_copy_is_unused(meta, newest).await?;
        if newest.number == 0 && self.cold_group(meta, 0).await?.is_some_and(|at| at.is_on_disks) {
            return Ok(());
        }

        // The last claim may have no point.
        let lack = match &newest.point {
            _ if claim.is_fenced && newest.number + 1 < claim.number => {
                return Err(ArchiveError::Unsuitable(format!(
                    "this copy of {} lacks the last points of this cluster; if they are swept, remove \
                     archive, run weir topic recall for each topic, and then set an empty url",
                    claim.url
                )));
            }
            _ if newest.number + 1 < claim.number => "its last points are missing".to_owned(),
            None => return Ok(()),
            Some(point) => match self.find_all_segments(&self.bulk_reader(), point).await {
                Err(error) if error.is_damage() => error.to_string(),
                other => return other,
            },
        };
        Err(ArchiveError::Unsuitable(format!(
            "this copy of {} is incomplete: {lack}; copy the remaining objects, or return to that url",
            claim.url
        )))
    }

    /// The bucket of a standby or a rehearsal looks like a copy of the cluster's archive.
    async fn check_copy_is_unused(
        &self,
        meta: &MetadataState,
        newest: &Newest,
    ) -> Result<(), ArchiveError> {
        let last = newest.point.as_deref();
        let mut firsts = Vec::new();
        for &number in last.iter().flat_map(|point| &point.generations) {
            firsts.extend(self.archive.find_point(number).await?);
        }

        if let Some(other) = newest.successor(meta) {
            // The claim that follows fences a cluster that was replaced.
            let is_replaced = last.is_some_and(|fence| fence.cluster_id == meta.cluster_id)
                || firsts.iter().any(|first| first.replaces == meta.cluster_id);
            return if is_replaced { Ok(()) } else { Err(ArchiveError::InUse(other.to_owned())) };
        }

        // A true copy has the marks of the standbys from which this cluster descends.
        let ids = firsts.iter().map(|first| &first.cluster_id).chain([&meta.cluster_id]);
        let inherited = Vec::from_iter(ids.map(|id| standby_key(id)));
        let mut marks = self.archive.list(STANDBYS).await?;
        marks.retain(|(key, _)| !inherited.contains(key));

        let Some((key, _)) = marks.first() else { return Ok(()) };
        Err(ArchiveError::Unsuitable(format!(
            "this url has the copy of a standby; choose another one, or delete the object {key} if \
             that standby is gone"
        )))
    }

    /// Fails unless the bucket has all objects of a point.
    pub(super) async fn find_all_segments(
        &self,
        reader: &Archive,
        point: &Point,
    ) -> Result<(), ArchiveError> {
        let sizes = &self.archive.sizes(SEGMENTS).await?;

        let find = |group, recovered: RecoveredGroup| async move {
            let Some(state) = recovered.machine.partition() else { return Ok(()) };

            let listed = state.segments.segments_in(point.archive);
            let found = &mut sizes.get(&group).cloned().unwrap_or_default();
            let missing = self.archive.find_missing(group, listed, state.cut.offset, found).await?;
            missing.into_iter().next().map_or(Ok(()), |first| Err(first.error))
        };
        self.check_each_group(reader, point, find).await
    }

    /// Reads each group of a point, and fails unless it passes `check`.
    pub(super) async fn check_each_group<F: Future<Output = Result<(), ArchiveError>>>(
        &self,
        reader: &Archive,
        point: &Point,
        check: impl Fn(RaftGroupId, RecoveredGroup) -> F,
    ) -> Result<(), ArchiveError> {
        let check = &check;
        let read = |(id, record): (u64, GroupRecord)| async move {
            let (recovered, _memory) = self.read_group(reader, RaftGroupId(id), &record).await?;
            check(RaftGroupId(id), recovered).await
        };

        let all = stream::iter(point.groups.clone()).map(read);
        all.buffer_unordered(GROUPS_MAX).try_collect().await
    }
}
