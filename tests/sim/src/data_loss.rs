//! An administrator accepts a loss of data.

use crate::World;
use crate::state::Producer;
use std::sync::Arc;
use weir_checker::{Event, History, RecordPosition};
use weir_core::eraftpb::Entry;
use weir_core::ids::RaftGroupId;
use weir_core::machine::Machine;
use weir_core::node::Node;
use weir_core::recovery::data_loss::{
    BrokerReport, Inventory, LossDecision, LossPlan, LossRequest,
};
use weir_core::replica::tail::LogBatch;
use weir_core::storage::Store;

impl World {
    /// Stops all brokers, and lets those with a disk agree to continue. Returns `None` if they
    /// refuse. From then on, the records of each partition's newest copy count as acknowledged.
    pub fn accept_data_loss(&mut self, id: &str) -> Option<LossPlan> {
        let brokers = self.brokers();
        brokers.iter().for_each(|broker| self.stop(*broker, 0));
        self.wire.clear();
        self.hosts.values_mut().for_each(|host| host.socket_buffers.clear());

        let plan = self.agree(id)?;
        for broker in brokers {
            let store: Arc<dyn Store> = self.hosts[&broker].store.clone();
            if plan.survivors.contains_key(&broker.0) {
                plan.carry_out(broker, &store, self.wall_ms() as u64).expect("memory");
            } else {
                self.start_without_data(broker);
            }
        }

        self.tell_oracle(&plan);
        self.restart_clients();
        Some(plan)
    }

    /// Lets the oracle of points, if there is one, continue from what the survivors have kept.
    fn tell_oracle(&mut self, plan: &LossPlan) {
        if self.points.is_none() {
            return;
        }

        self.points().oracle.replace_metadata(&plan.metadata);
        for group in plan.groups.keys().copied().map(RaftGroupId) {
            let kept = self.newest_log(group);
            self.points().oracle.keep(group, &kept);
        }
    }

    fn agree(&self, id: &str) -> Option<LossPlan> {
        let absent = self.joining.iter().map(|joining| joining.name.clone()).collect();
        let request = LossRequest { id: id.to_owned(), absent };
        let read = |broker| {
            let host = &self.hosts[&broker];
            let store: Arc<dyn Store> = host.store.clone();
            let (inventory, meta) = Inventory::read(broker, &store).expect("memory");
            let name = host.name.clone();
            (BrokerReport { name, inventory, request: request.clone(), ..Default::default() }, meta)
        };
        let mut waiting = Vec::from_iter(self.brokers().into_iter().map(read));

        let mut obstacles = Vec::new();
        for _ in 0..2 * waiting.len() {
            let (mut own, meta) = waiting.remove(0);
            let others = Vec::from_iter(waiting.iter().map(|(report, _)| report.clone()));
            match own.decide(&meta, &others, &[]) {
                LossDecision::CarryOut(plan) => return Some(*plan),
                LossDecision::Refuse | LossDecision::Start => return None,
                LossDecision::Wait(obstacle) => obstacles.push(obstacle),
            }
            waiting.push((own, meta));
        }
        panic!("the brokers do not agree: {obstacles:?}");
    }

    /// Forgets what clients have observed of the lost time. Only producers and consumers continue.
    fn restart_clients(&mut self) {
        self.history = History::default();
        for (partition, group) in (0..).zip(self.groups.clone()) {
            for batch in self.kept_batches(group) {
                let Some(value) = self.value_in(&batch.data) else { continue };
                let at = RecordPosition { partition, offset: batch.base_offset };
                self.history.push(Event::Offered { producer: u64::MAX - value, value });
                self.history.push(Event::Acked { value, at });
            }
        }

        for producer in &mut self.producers {
            *producer = Producer::new(producer.id + 100, producer.partition);
        }
        self.allocator.next = u64::MAX;
        self.policies = Default::default();
        self.transactors = None;
        self.consumers = None;
        self.states.clear();
        self.ends.clear();
    }

    /// The batches on the newest disk, after those that are only in the archive.
    fn kept_batches(&self, group: RaftGroupId) -> Vec<LogBatch> {
        let local = Vec::from_iter(self.newest_log(group).iter().filter_map(LogBatch::of));
        let local_start = local.first().map_or(u64::MAX, |first| first.base_offset);

        let decided = self.points.iter().flat_map(|points| points.oracle.decided(group, 0));
        let cold = decided.map(|at| at.batch.clone()).take_while(|at| at.base_offset < local_start);
        cold.chain(local).collect()
    }

    fn newest_log(&self, group: RaftGroupId) -> Vec<Entry> {
        let logs = self.hosts.values().filter_map(|host| {
            let stored = host.store.load().ok()?.into_iter().find(|own| own.group == group)?;
            let indexes = stored.checkpoints.first()?.index + 1..=stored.last_index;
            let read = |index| host.store.entries(group, index, index + 1, 0).expect("readable");
            Some(Vec::from_iter(indexes.flat_map(read)))
        });
        logs.max_by_key(|log| log.last().map(|last| (last.term, last.index))).unwrap_or_default()
    }

    /// Number of the running replicas that wait for the end of a transaction.
    pub fn replicas_in_transactions(&self) -> usize {
        let replicas = self.nodes().flat_map(Node::groups);
        let waiting = replicas.filter(|replica| match replica.machine() {
            Machine::Partition(state) => {
                state.stable_offset() < state.next_offset
                    || state.transactions.reservations().next().is_some()
            }
            Machine::Coordinator(state) => state.groups().any(|group| !group.pending.is_empty()),
            Machine::Metadata(_) => false,
        });
        waiting.count()
    }
}
