//! New replicas leave old records to the archive, so the replicas of a partition begin at different
//! offsets. Its leader asks them when that matters.

use super::Archiver;
use super::messages::{QuestionKind, ReplyKind};
use crate::ArchiveError;
use futures::future::join_all;
use std::ops::Range;
use weir_core::ids::RaftGroupId;
use weir_core::node::Node;
use weir_core::node::tiering::Holder;

/// Time for the answer of a broker.
const ANSWER_MS: u64 = 2_000;
/// Time in which a new leader finds the lost segments of its partition.
const FINDING_MS: u64 = 15_000;

/// Whether another replica has lost records that their leader lacks.
pub(super) enum Search {
    /// It has been asked to lead.
    Found,
    /// Some replica does not answer.
    Unfinished,
    Failed,
}

impl Archiver {
    /// Returns the voters of a group, and the first offset on the disk of each one that answers.
    async fn local_starts(
        &self,
        group: RaftGroupId,
    ) -> Result<Vec<(Holder, Option<u64>)>, ArchiveError> {
        let list = move |node: &mut Node| node.holders(group);
        let holders = self.host.in_shard(self.host.shards().of(group), list).await?;

        let ask = async |holder: Holder| {
            let reply = self.ask(holder.broker, QuestionKind::LocalStart(group.0));
            match self.host.within(ANSWER_MS, reply).await {
                Some(Ok(ReplyKind::Offset(start))) => (holder, Some(start)),
                _ => (holder, None),
            }
        };
        Ok(join_all(holders.into_iter().map(ask)).await)
    }

    pub(super) async fn local_start(&self, group: RaftGroupId) -> Option<u64> {
        let read = move |node: &mut Node| {
            let log = node.group(group)?.log();
            log.oldest().map(|_| log.tail().local_start())
        };
        self.host.in_shard(self.host.shards().of(group), read).await.ok()?
    }

    /// Returns the records that only leaving replicas may have.
    pub(super) async fn offsets_at_stake(
        &self,
        group: RaftGroupId,
    ) -> Result<Range<u64>, ArchiveError> {
        let starts = self.local_starts(group).await?;
        let (leaving, staying): (Vec<_>, Vec<_>) =
            starts.into_iter().partition(|(at, _)| at.is_leaving);

        let start = leaving.iter().map(|(_, start)| start.unwrap_or(0)).min();
        let end = staying.iter().filter_map(|(_, start)| *start).min();
        Ok(start.unwrap_or(u64::MAX)..end.unwrap_or(u64::MAX))
    }

    /// Passes the leadership to the oldest replica, if it has a lost segment that this one lacks.
    /// The lost segments begin at these offsets.
    pub(super) async fn hand_to_holder(
        &self,
        group: RaftGroupId,
        lost: &[u64],
    ) -> Result<Search, ArchiveError> {
        let starts = self.local_starts(group).await?;
        let own = self.local_start(group).await.unwrap_or(0);
        let answers = starts.iter().filter_map(|(holder, start)| Some((*holder, (*start)?)));
        let oldest = answers.min_by_key(|(_, start)| *start);

        let helps = |(_, start): &(Holder, u64)| lost.iter().any(|at| (*start..own).contains(at));
        let Some((holder, _)) = oldest.filter(helps) else {
            let have_answered = starts.iter().all(|(_, start)| start.is_some());
            return Ok(if have_answered { Search::Failed } else { Search::Unfinished });
        };

        let reply = self.ask(holder.broker, QuestionKind::Lead(group.0));
        if !matches!(self.host.within(ANSWER_MS, reply).await, Some(Ok(_))) {
            return Ok(Search::Unfinished);
        }
        let hand_over = move |node: &mut Node| node.hand_to_holder(group, holder.replica);
        self.host.in_shard(self.host.shards().of(group), hand_over).await?;
        Ok(Search::Found)
    }

    pub(super) async fn prepare_to_lead(&self, group: RaftGroupId) -> Option<bool> {
        let prepare = move |node: &mut Node| node.expect_lost_segments(group, FINDING_MS);
        self.host.in_shard(self.host.shards().of(group), prepare).await.ok().map(|()| true)
    }
}
