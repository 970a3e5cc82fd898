//! Subscriptions that adopt consumer groups. The leader of each partition copies the committed
//! offset of the group into the cursor of the subscription. Backlog, status, snapshots and
//! retention then work as for any subscription. A cursor stays while its group has no offset in the
//! partition, and while the coordinator does not answer.

use super::positions::partitions;
use crate::engine::Engine;
use crate::runtime::clock;
use crate::runtime::driver::Leadership;
use crate::runtime::remote::GroupPositions;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;
use weir_core::entry::{Control, CursorUpdate};
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::node::Node;

/// Pause between two comparisons of cursors and offsets.
const INTERVAL: Duration = Duration::from_millis(500);
/// Time to wait for a moved cursor. A partition without a majority must not delay the others.
const WRITTEN_WITHIN: Duration = Duration::from_secs(1);

type Key = (RaftGroupId, SubscriptionId);

/// Returns the term of a partition served here, the position of a cursor, and the end of the log.
fn read_cursor(node: &Node, (partition, subscription): Key) -> Option<(u64, u64, u64)> {
    let replica = node.group(partition).filter(|replica| replica.serves())?;
    let state = replica.machine().partition()?;
    Some((replica.term(), state.cursors.get(subscription.0)?.position(), state.next_offset))
}

impl Engine {
    /// Lets the cursors in the partitions led here follow their adopted groups. Never returns.
    pub async fn follow_adopted_groups(self) {
        loop {
            clock::pause(INTERVAL).await;
            let adopted = self.adopted_here();
            let mut members = HashMap::new();
            if !adopted.is_empty() {
                let names: BTreeSet<String> = adopted.iter().map(|(_, n)| n.clone()).collect();
                let groups = self.collect_positions(&names).await;
                let groups: BTreeMap<_, _> = groups.iter().map(|g| (&g.name, g)).collect();
                let follow = |(key, name): &(Key, String)| {
                    self.follow_group(*key, groups.get(name).copied())
                };
                let followed = futures::future::join_all(adopted.iter().map(follow)).await;
                members.extend(followed.into_iter().flatten());
            }
            self.consumer_counts.set_members(members);
        }
    }

    /// Lists the cursors of adopted groups in the partitions led here, with the groups' names.
    fn adopted_here(&self) -> Vec<(Key, String)> {
        let meta = self.view.metadata();
        let mut all = Vec::new();
        for found in meta.supervised() {
            let Some(group) = &found.spec.group else { continue };
            for partition in partitions(&meta, found) {
                if self.view.serves(partition) {
                    all.push(((partition, SubscriptionId(found.id)), group.name(&found.name)));
                }
            }
        }
        all
    }

    /// Moves a cursor to the offset of its group. Returns the number of members, unless the cursor
    /// does not exist yet, could not be moved, or has never been compared with the offset.
    async fn follow_group(&self, key: Key, group: Option<&GroupPositions>) -> Option<(Key, usize)> {
        let cursor = self.driver.inspect_group(key.0, move |node| read_cursor(node, key)).await;
        let (term, position, end) = cursor.ok()??;
        // A client may commit any offset, and a cursor must be within the log.
        let seek = group.and_then(|group| group.offsets.get(&key.0)).map(|at| end.min(*at));
        if seek.is_some_and(|offset| offset != position) {
            let update = CursorUpdate { subscription: key.1.0, seek, ..Default::default() };
            let record = Control { cursors: vec![update], ..Default::default() };
            let written = self.driver.control(Leadership { group: key.0, term }, record);
            tokio::time::timeout(WRITTEN_WITHIN, written).await.ok()?.ok()?;
        }
        let members =
            group.map(|group| group.members).or_else(|| self.consumer_counts.members(key));
        // No group has offsets before the coordinators exist.
        let has_coordinators = self.view.metadata().coordinators().next().is_some();
        Some((key, members.or((!has_coordinators).then_some(0))?))
    }
}

#[cfg(test)]
mod schedules;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use weir_core::machine::metadata::command::CommandKind;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cursor_counts_as_positioned_only_once_its_coordinator_has_answered() {
        let engine = testing::start().await;
        let partition = engine.create_topic(1).await[0];
        let name = engine.subscribe(Default::default()).await.subscription;
        engine.await_positions(&name).await.unwrap();
        let key = (partition, SubscriptionId(engine.view.metadata().subscriptions[&name].id));
        assert_eq!(engine.follow_group(key, None).await, Some((key, 0)), "no coordinators");
        let create = engine.view.metadata().place_coordinators(1, &Default::default()).unwrap();
        engine.propose(CommandKind::CreateCoordinators(create)).await.unwrap();
        assert_eq!(engine.follow_group(key, None).await, None);
        let answer = GroupPositions { name, members: 2, offsets: Default::default() };
        assert_eq!(engine.follow_group(key, Some(&answer)).await, Some((key, 2)));
    }
}
