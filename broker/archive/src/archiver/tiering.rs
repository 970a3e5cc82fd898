//! The archiver's part in tiering: it relieves a disk that fills up, and reads indexes for retention.

use super::messages::{GroupOffsets, QuestionKind};
use super::{Archiver, Event};
use crate::ArchiveError;
use futures::future::join_all;
use std::collections::BTreeMap;
use weir_core::archive::eviction::Evictor;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::node::Node;
use weir_core::shards::FIRST_SHARD;

/// Time between two rounds of either task, and for an answer in one.
const ROUND_MS: u64 = 2_000;
/// Intervals without a point after which a new replica copies all records that it can.
const TRUSTED_INTERVALS: u64 = 3;

impl Archiver {
    pub(super) async fn relieve_disk(&self) {
        let mut evictor = Evictor::default();
        loop {
            self.host.sleep(ROUND_MS).await;
            // The next round repeats what a failure leaves.
            let _ = self.evict_oldest(&mut evictor).await;
        }
    }

    /// Asks the leaders, because they decide for all replicas.
    async fn evict_oldest(&self, evictor: &mut Evictor) -> Result<(), ArchiveError> {
        let (capacity, used) = self.host.in_shard(FIRST_SHARD, |node| node.disk_use()).await?;
        let excess = evictor.excess(capacity, used);
        if excess == 0 {
            return Ok(());
        }

        let stretches = self.in_all_shards(|node| node.stretches()).await;
        let mut offsets = BTreeMap::new();
        for (shard, chosen) in self.by_shard(evictor.choose(stretches, excess)) {
            let prepare = move |node: &mut Node| {
                Vec::from_iter(
                    chosen.into_iter().map(|(id, at)| (id, node.prepare_eviction(id, at))),
                )
            };
            offsets.extend(self.host.in_shard(shard, prepare).await?);
        }

        self.tell_leaders(offsets, QuestionKind::Evict).await
    }

    /// Sends each leader the offsets of its groups. Nothing is repeated.
    pub(super) async fn tell_leaders(
        &self,
        offsets: BTreeMap<RaftGroupId, u64>,
        question: fn(GroupOffsets) -> QuestionKind,
    ) -> Result<(), ArchiveError> {
        let mut by_leader = BTreeMap::<BrokerId, GroupOffsets>::new();
        for (shard, chosen) in self.by_shard(offsets) {
            let with_leaders = move |node: &mut Node| {
                Vec::from_iter(chosen.iter().filter_map(|at| Some((node.leader_of(at.0)?.1, *at))))
            };
            for (leader, (group, offset)) in self.host.in_shard(shard, with_leaders).await? {
                by_leader.entry(leader).or_default().offsets.insert(group.0, offset);
            }
        }

        let requests = by_leader.into_iter().map(|(at, offsets)| self.ask(at, question(offsets)));
        self.host.within(ROUND_MS, join_all(requests)).await;
        Ok(())
    }

    pub(super) fn call_groups(&self, offsets: GroupOffsets, call: fn(&mut Node, RaftGroupId, u64)) {
        for (shard, offsets) in self.by_shard(offsets.into_pairs()) {
            let each =
                move |node: &mut Node| offsets.into_iter().for_each(|(id, at)| call(node, id, at));
            self.host.call_shard(shard, Box::new(each));
        }
    }

    pub(super) fn set_recorded(&self, archive: u64, recorded: GroupOffsets) {
        let (trusted, doubted): (Vec<_>, Vec<_>) = {
            let checks = &self.shared.lock().checks;
            recorded.into_pairs().partition(|(group, _)| checks.trusts(*group))
        };

        let trusted_ms = TRUSTED_INTERVALS * self.settings.interval_ms + ROUND_MS;
        for (offsets, ms) in [(trusted, trusted_ms), (doubted, 0)] {
            for (shard, offsets) in self.by_shard(offsets) {
                let set = move |node: &mut Node| node.set_recorded(archive, &offsets, ms);
                self.host.call_shard(shard, Box::new(set));
            }
        }
    }

    fn by_shard(
        &self,
        offsets: impl IntoIterator<Item = (RaftGroupId, u64)>,
    ) -> Vec<(usize, Vec<(RaftGroupId, u64)>)> {
        self.host.shards().split(offsets, |(group, _)| *group).collect()
    }

    pub(super) async fn refine_indexes(&self) {
        loop {
            self.host.sleep(ROUND_MS).await;
            for shard in 0..self.host.shards().count() {
                if let Err(error) = self.refine_indexes_of(shard).await {
                    self.host.report(Event::Failed("read an index for retention", error));
                }
            }
        }
    }

    /// A damaged index does not keep the others from being read.
    async fn refine_indexes_of(&self, shard: usize) -> Result<(), ArchiveError> {
        let archive = self.shared.lock().seen_archive;
        let mut outcome = Ok(());
        for (group, index) in
            self.host.in_shard(shard, move |node| node.coarse_segments(archive)).await?
        {
            match self.archive.footer(group, &index).await {
                Ok(footer) => {
                    self.host
                        .in_shard(shard, move |node| node.refine(group, &index, footer.segments))
                        .await?;
                }
                Err(error) if error.is_damage() => outcome = Err(error),
                Err(error) => return Err(error),
            }
        }
        outcome
    }
}
