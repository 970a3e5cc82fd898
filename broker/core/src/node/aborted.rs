//! Lets a partition that is not compacted forget its aborted batches, of which it can remember only
//! a limited number. Each replica empties them in a [pass](crate::compaction), and reports that. The
//! leader then records the offset that all have reached, before which nothing is left to hide.

use crate::compaction::PassPlan;
use crate::entry::Control;
use crate::features::LEVEL_SAFEGUARDS;
use crate::ids::{RaftGroupId, Ticket};
use crate::machine::channel::{ChannelMessage, Content, Emptied};
use crate::node::Node;
use crate::replica::Outbox;
use std::collections::BTreeSet;

impl Node {
    /// Finds the replicas with too many aborted batches, and acts on the passes that they have made.
    pub(super) fn maintain_aborted(&mut self) {
        if self.meta.feature_level() < LEVEL_SAFEGUARDS || !self.takes_part() {
            return;
        }

        let crowded = self.groups.values().filter(|group| group.first_excess_abort().is_some());
        let mut crowded = BTreeSet::from_iter(crowded.map(|group| group.id()));
        // Compaction empties them anyway, and a memory topic drops its oldest records.
        crowded.retain(|id| {
            !self.cleaner.groups.contains_key(id) && !self.volatile.groups.contains(id)
        });
        self.cleaner.emptying.retain(|id, _| crowded.contains(id));

        for id in crowded {
            self.cleaner.emptying.entry(id).or_default();
            self.report_emptied(id);
            self.forget_emptied(id);
        }
    }

    /// Returns the next pass that is due for such a replica.
    pub(super) fn plan_emptying(&mut self) -> Option<PassPlan> {
        let mut ready =
            self.cleaner.emptying.iter().filter(|(_, state)| state.paused_until <= self.ticks);
        ready.find_map(|(id, _)| self.groups.get_mut(id)?.plan_emptying(&mut self.ops))
    }

    fn report_emptied(&mut self, id: RaftGroupId) {
        let follower = self.groups.get(&id).filter(|g| !g.is_leader() && g.emptied_offset() > 0);
        let Some(follower) = follower else { return };

        let report = Emptied { replica: follower.replica().0, offset: follower.emptied_offset() };
        let content = Some(Content::Emptied(report));
        let messages = vec![ChannelMessage { source: 0, target: id.0, content }];
        self.send_outbox(id, Outbox { messages, ..Default::default() });
    }

    fn forget_emptied(&mut self, id: RaftGroupId) -> Option<()> {
        let leader = self.groups.get(&id).filter(|group| group.serves())?;
        let emptied = self.cleaner.emptying.get(&id)?.reached_by_all(
            leader,
            leader.emptied_offset(),
            &self.meta,
        )?;
        if emptied <= leader.first_excess_abort()? {
            return None;
        }

        let control = Control { forget_aborted_before: emptied, ..Default::default() };
        self.control(Ticket::NO_REPLY, id, &control);
        let leader = self.groups.get(&id)?;
        self.cleaner.emptying.get_mut(&id)?.proposed = (leader.term(), leader.last_index());
        Some(())
    }
}
