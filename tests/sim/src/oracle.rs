//! Properties that must hold for a simulated cluster.

use crate::balancing::BUSY_TOPIC;
use crate::compaction::key_of;
use crate::host::Host;
use crate::{Faults, World};
use bytes::Bytes;
use weir_checker::Log;
use weir_core::ids::{BrokerId, METADATA_GROUP};
use weir_core::machine::partition::PartitionState;
use weir_core::machine::{MachineKind, StateMachine as _};
use weir_core::node::Node;
use weir_core::node::incarnation::Startup;
use weir_core::replica::Replica;
use weir_core::replica::tail::LogBatch;
use weir_core::storage::{Checkpoint, Store as _, WriteOp};

/// Time after the last fault within which the cluster must be healthy, ms.
const SETTLES_WITHIN_MS: u64 = 120_000;
/// Further time for a damaged entry that the other replicas have left to the archive, ms. Its
/// replica looks for a lender for four minutes before it is rebuilt.
const REBUILD_WITHIN_MS: u64 = 240_000;
/// Time after which the load ends in such a case, ms. Tiny objects would not catch up with more.
const REBUILD_LOAD_MS: u64 = 30_000;

/// A bitmap of acknowledgements has two encodings where a list and runs take the same space.
fn is_same_partition(state: &Bytes, checkpoint: &Checkpoint) -> bool {
    let decode = |state| PartitionState::decode(state, checkpoint.next_offset).expect("a state");
    checkpoint.kind == MachineKind::Partition.stored() && decode(state) == decode(&checkpoint.state)
}

impl World {
    /// Returns true if all groups have the replicas that the metadata assigns, and each of them has
    /// the whole log, undamaged, and takes part.
    pub(crate) fn is_whole(&self) -> bool {
        if self.hosts.values().any(|host| !host.store.damaged().is_empty()) {
            return false;
        }
        let Some(controller) = self.controller() else { return false };
        let meta = self.hosts[&controller].node().expect("it leads").metadata().clone();
        let groups = self.groups.iter().copied().chain([METADATA_GROUP]).chain(meta.coordinators());
        let groups = groups.chain((0..).map_while(|at| meta.group_of(BUSY_TOPIC, at)));
        let queues = meta.subscriptions.values().filter(|s| s.queue.is_some());
        let groups = groups.chain(queues.filter_map(|queue| meta.group_of(&queue.name, 0)));
        groups.chain(self.transactors.iter().flat_map(|all| all.outputs())).all(|id| {
            let Some(assignment) = meta.assignment(id).filter(|a| a.is_settled()) else {
                return false;
            };
            let Some(leader) = self.leader_of(id).and_then(|b| self.group_at(b, id)) else {
                return false;
            };
            assignment.replicas.iter().all(|replica| {
                let takes_part = |n: &&Node| n.startup() == Startup::TakingPart;
                let node =
                    self.hosts.get(&BrokerId(replica.broker)).and_then(|host| host.owner(id));
                let held = node.filter(takes_part).and_then(|n| n.group(id));
                // The last entries may be in transit.
                held.is_some_and(|g| {
                    g.replica().0 == replica.id && g.applied() + 8 >= leader.applied()
                })
            })
        })
    }

    /// Returns true if each broker of the cluster knows the leaders of the clients' partitions.
    pub fn knows_all_leaders(&self) -> bool {
        let Some(meta) = self.metadata() else { return false };
        self.nodes().filter(|node| meta.follows_metadata(node.broker().0)).all(|node| {
            let known = |group| node.leader_of(group).map(|(_, broker)| broker);
            let mut owned = self.groups.iter().filter(|group| node.owns(**group));
            owned.all(|group| known(*group) == self.leader_of(*group))
        })
    }

    /// Checks that all replicas of a group have the same state at the same index, whether they
    /// applied the entries or received a checkpoint.
    pub(crate) fn check_checkpoints(&mut self, at: BrokerId, ops: &[WriteOp]) {
        for op in ops {
            let (group, checkpoint) = match op {
                WriteOp::PutCheckpoint { group, checkpoint }
                | WriteOp::Install { group, checkpoint } => (group, checkpoint),
                WriteOp::PutUnencoded { group, checkpoint } => (group, &checkpoint.encode()),
                _ => continue,
            };
            let (index, state) = (checkpoint.index, &checkpoint.state);
            let first = self.states.entry((*group, index)).or_insert_with(|| state.clone());
            assert!(
                first == state || is_same_partition(first, checkpoint),
                "broker {at} has another state of {group} at index {index}"
            );
            if matches!(op, WriteOp::Install { group: METADATA_GROUP, .. }) && index > 1 {
                *self.faults.entry("broker behind the log of the metadata").or_default() += 1;
            }
        }
    }

    /// Ends all faults, and checks that the cluster recovers and accepts records of all producers.
    pub fn settle(&mut self) {
        self.become_whole();
        let before = self.progress();
        self.run(3_000, Faults::None);
        let stuck = before.iter().zip(self.progress()).position(|(before, after)| *before == after);
        assert_eq!(
            stuck, None,
            "batches of this producer are refused although all faults have ended"
        );
        self.become_whole(); // leadership may be on its way to the preferred replicas
    }

    /// Ends all faults and checks the result: [`Self::settle`], then [`Self::check`].
    pub fn finish(&mut self) {
        self.settle();
        self.check();
    }

    pub(crate) fn become_whole(&mut self) {
        let begun = self.now;
        let has_damage = self.hosts.values().any(|host| !host.store.damaged().is_empty());
        let may_rebuild = self.archiving.is_some() && has_damage;
        let limit_ms = SETTLES_WITHIN_MS + if may_rebuild { REBUILD_WITHIN_MS } else { 0 };

        self.heal();
        while !(self.is_whole()
            && self.knows_all_leaders()
            && self.joining.is_empty()
            && self.draining.is_none())
        {
            if may_rebuild && self.now - begun >= REBUILD_LOAD_MS {
                self.lull(500);
            }
            self.run(500, Faults::None);
            self.heal();
            self.restart_disowned();
            self.repair_awaited_bucket();
            let waited = self.now - begun;
            assert!(
                waited < limit_ms,
                "not recovered {waited} ms after the last fault: {}",
                self.describe()
            );
        }
    }

    pub(crate) fn describe(&self) -> String {
        let group = |g: &Replica| {
            let (leader, asleep) =
                (g.leader().map_or(0, |l| l.0), if g.is_asleep() { " asleep" } else { "" });
            let voters = &g.conf().voters;
            format!(
                "{}:r{} t{} a{} l{leader} of {voters:?}{asleep}",
                g.id(),
                g.replica().0,
                g.term(),
                g.applied()
            )
        };
        let shard = |node: &Node| {
            let groups: Vec<String> = node.groups().map(group).collect();
            format!("[{}] {:?} closed {:?}", groups.join(", "), node.startup(), node.damaged())
        };
        let host = |(id, host): (&BrokerId, &Host)| {
            let shards: Vec<String> = host.nodes().map(shard).collect();
            let state = if shards.is_empty() { "down".to_owned() } else { shards.join("; ") };
            format!("{} {id} {state}, damaged {:?}", host.name, host.store.damaged())
        };
        let hosts: Vec<String> = self.hosts.iter().map(host).collect();
        let meta = self.controller().and_then(|c| Some(self.hosts[&c].node()?.metadata().clone()));
        let groups: Vec<String> = meta
            .iter()
            .flat_map(|m| m.groups.iter().map(|(id, a)| format!("{id}: {a:?}")))
            .collect();
        format!(
            "{}\n{}\ndraining {:?}, {} joining",
            hosts.join("\n"),
            groups.join("\n"),
            self.draining,
            self.joining.len()
        )
    }

    /// Compares every replica with what the clients observed.
    pub fn check(&mut self) {
        for partition in 0..self.groups.len() as u32 {
            let leader = self.leader_of(self.groups[partition as usize]).expect("it has recovered");
            self.saw_position(leader, partition);
        }
        let logs: Vec<Log<u64>> =
            self.hosts.iter().flat_map(|(id, host)| self.logs_of(*id, host)).collect();
        assert!(!logs.is_empty(), "no broker has a log");
        match self.compaction {
            Some(_) => self.history.check_compacted(&logs, key_of).assert_clean(),
            None => self.history.check(&logs).assert_clean(),
        }
        self.check_convergence();
        let ids = self.allocator.tester.serialized_history();
        assert!(ids.is_some(), "the metadata is not linearizable: {:?}", self.allocator.tester);
    }

    fn logs_of(&self, id: BrokerId, host: &Host) -> Vec<Log<u64>> {
        let of_partition = |(partition, group): (usize, &weir_core::ids::RaftGroupId)| {
            let group = self.group_at(id, *group)?;
            let log = group.log();
            let record = |batch: LogBatch| Some((batch.base_offset, self.value_in(&batch.data)?));
            let cold = self.cold_batches(id, group.id(), 0);
            let start = log.tail().start_offset();
            let cold_end = cold.last().map_or(start, LogBatch::end_offset);
            assert!(cold_end >= log.tail().local_start(), "{id} cannot read offset {cold_end}");

            let mut records = Vec::from_iter(cold.into_iter().filter_map(record));
            let mut index = log.oldest()?.index + 1;
            while index <= group.applied() {
                let entries =
                    log.tail().entries(index, group.applied() + 1, u64::MAX).unwrap_or_else(|| {
                        let high = log.tail().first_index().min(group.applied() + 1);
                        host.store.entries(group.id(), index, high, u64::MAX).expect("readable")
                    });
                index += entries.len() as u64;
                records.extend(entries.iter().filter_map(LogBatch::of).filter_map(record));
            }
            Some(Log { of: id.to_string(), partition: partition as u32, start, records })
        };
        self.groups.iter().enumerate().filter_map(of_partition).collect()
    }
}
