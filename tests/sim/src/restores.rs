//! An administrator who restores a backup of one partition. It keeps no state, but repeats whatever
//! a leader has not applied yet.

use crate::World;
use crate::state::Asked;
use weir_core::batch::synthetic;
use weir_core::entry::CursorUpdate;
use weir_core::machine::metadata::command::*;
use weir_core::machine::metadata::state::{SubscriptionSpec, TopicSpec};
use weir_core::machine::metadata::{names, placement};
use weir_core::machine::partition::cursor::staged_id;
use weir_core::replica::restore::RestoredPart;
use weir_core::replica::tail::LogBatch;

const NAME: &str = "default/restored";
/// Start and end of the log in the backup, and the position of its subscription.
pub const SAVED: [u64; 3] = [5_000_000_000, 5_000_000_120, 5_000_000_050];
/// Records of a batch.
const COUNT: u32 = 3;

fn part_from(end: u64) -> RestoredPart {
    let [start, saved_end, position] = SAVED;
    let batch = |base_offset: u64| {
        let data = synthetic(COUNT, None, &base_offset.to_be_bytes()).into();
        LogBatch { base_offset, count: COUNT, term: 0, append_time_ms: 1, data }
    };
    let batches = (end.max(start)..saved_end).step_by(COUNT as usize).take(2).map(batch).collect();
    let cursor =
        CursorUpdate { subscription: staged_id(NAME), seek: Some(position), ..Default::default() };
    RestoredPart { start, batches, cursors: Vec::from_iter((end == saved_end).then_some(cursor)) }
}

impl World {
    /// Makes the next request of the restore. Returns true once that is committed.
    pub fn continue_restore(&mut self) -> bool {
        let Some(controller) = self.controller() else { return false };
        let meta = self.hosts[&controller].node().expect("it leads").metadata().clone();
        if meta.topics.contains_key(NAME) {
            return true;
        }
        let id = meta.restores.open;
        let step = match meta.group_of(&names::staged(id, 0), 0) {
            None if id == 0 => RestoreStep::Begin(()),
            None => {
                let Ok(placed) = placement::place_topic(&meta, meta.candidates(), NAME, 1, 3)
                else {
                    return false;
                };
                let placements =
                    vec![Placement { brokers: placed[0].iter().map(|b| b.0).collect() }];
                let spec = TopicSpec { partitions: 1, replicas: 3, ..Default::default() };
                let topic =
                    ApplyTopic { name: NAME.into(), spec, placements, ..Default::default() };
                RestoreStep::Stage(RestoreStage { number: 0, topic, schedule: Vec::new() })
            }
            Some(group) => {
                let Some(leader) = self.leader_of(group) else { return false };
                let state = self.group_at(leader, group).and_then(|g| g.machine().partition());
                let state = state.expect("it leads");
                if state.cursors.get(staged_id(NAME)).is_none() {
                    let part = part_from(state.next_offset);
                    let ticket = self.ticket(leader, Asked::Administer);
                    self.owner(leader, group).expect("it leads").restore(ticket, group, part);
                    self.pump(leader);
                    return false;
                }
                let spec = SubscriptionSpec { topic: NAME.into(), ..Default::default() };
                let subscriptions =
                    vec![ApplySubscription { name: NAME.into(), spec, ..Default::default() }];
                RestoreStep::Commit(RestoreCommit {
                    topics: vec![0],
                    subscriptions,
                    sealed: Vec::new(),
                })
            }
        };
        self.propose(
            controller,
            Asked::Administer,
            CommandKind::Restore(Restore { id, step: Some(step) }),
        );
        false
    }

    /// What [`SAVED`] lists, for each replica of the restored partition that has no other cursor.
    pub fn restored(&self) -> Vec<[u64; 3]> {
        let of_node = |node: &weir_core::node::Node| {
            let meta = node.metadata();
            let replica = node.group(meta.group_of(NAME, 0)?)?;
            let cursors = &replica.machine().partition()?.cursors;
            let cursor = cursors.get(meta.subscriptions.get(NAME)?.id)?;
            let tail = replica.log().tail();
            (cursors.iter().count() == 1)
                .then(|| [tail.start_offset(), tail.high_watermark(), cursor.position()])
        };
        self.nodes().filter_map(of_node).collect()
    }
}
