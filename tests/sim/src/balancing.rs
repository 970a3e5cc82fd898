//! Uneven load, and an administrator who adds brokers and moves partitions.

use crate::host::Host;
use crate::state::{Asked, Joining};
use crate::{World, first_state, placed, small_limits};
use bytes::Bytes;
use weir_core::balance::status::{BalanceSettings, BalanceStatus, ManualMove, MoveRefusal};
use weir_core::batch::{BatchHeader, synthetic};
use weir_core::features::LEVEL_MAX;
use weir_core::ids::{BrokerId, RaftGroupId, Ticket};
use weir_core::limits::{BalanceLimits, Limits};
use weir_core::machine::metadata::command::{CommandKind, SetPhase};
use weir_core::machine::metadata::state::{Phase, TopicSpec};
use weir_core::replica::tail::LogBatch;

pub(crate) const BUSY_TOPIC: &str = "default/busy";
static RECORDS: [u8; 1 << 16] = [0; 1 << 16];

impl World {
    /// Creates a cluster with a broker for each letter, which is its rack; a space is none. It has
    /// a further topic of `partitions`.
    pub fn balanced(seed: u64, racks: &str, partitions: u32, balance: BalanceLimits) -> Self {
        let mut meta = first_state(racks.len() as u64, 3, TopicSpec::default(), LEVEL_MAX);
        for (id, rack) in (1..).zip(racks.chars()) {
            meta.brokers[&id].rack = rack.to_string().trim().into();
        }

        let spec = TopicSpec { partitions, replicas: 3, ..Default::default() };
        meta.apply(&placed(&meta, BUSY_TOPIC, spec).into()).expect("a right topic");
        Self::of(seed, meta, Limits { balance, ..small_limits() })
    }

    /// Publishes a batch to a partition of the further topic, and reads `read_bytes` from it.
    pub fn use_partition(&mut self, partition: u32, read_bytes: usize) {
        let group = self.metadata().and_then(|meta| meta.group_of(BUSY_TOPIC, partition));
        let Some((group, leader)) = group.and_then(|g| Some((g, self.leader_of(g)?))) else {
            return;
        };
        self.count_read(group, read_bytes);

        let data = synthetic(1, None, &RECORDS[..100]);
        let header = BatchHeader::validate(&data).expect("a right batch");
        let node = self.owner(leader, group).expect("it leads");
        node.publish(Ticket::NO_REPLY, group, data.into(), &header);
        self.pump(leader);
    }

    fn count_read(&self, group: RaftGroupId, bytes: usize) {
        let Some(leader) = self.leader_of(group).and_then(|at| self.group_at(at, group)) else {
            return;
        };
        let data = Bytes::from_static(&RECORDS[..bytes]);
        let batch = LogBatch { base_offset: 0, count: 1, term: 0, append_time_ms: 0, data };
        leader.log().tail().count_read(&[batch]);
    }

    /// Adds load to some partition, changes the fill of a disk, and may begin or cancel moves.
    pub fn upset_balance(&mut self) {
        let Some(meta) = self.metadata() else { return };
        let groups = Vec::from_iter(meta.groups.keys().map(|id| RaftGroupId(*id)));
        let group = self.dice.pick(&groups).expect("there are groups");
        self.count_read(group, RECORDS.len());

        let from = self.any();
        let free_bytes = 100_000 + self.dice.roll(900_000);
        if let Some(node) = self.node(from) {
            node.set_disk_size(1_000_000, free_bytes);
        }

        let to = self.any();
        let wanted = match self.dice.roll(10) {
            0 => ManualMove::Leader { to },
            1 | 2 => ManualMove::Replica { from, to },
            3 => {
                for group in groups {
                    let _ = self.request_move(group, ManualMove::Cancel);
                }
                return;
            }
            _ => return,
        };
        // Most random requests are refused.
        let _ = self.request_move(group, wanted);
    }

    /// An administrator begins or cancels a move.
    pub fn request_move(
        &mut self,
        group: RaftGroupId,
        wanted: ManualMove,
    ) -> Result<(), MoveRefusal> {
        let controller = self.controller().ok_or(MoveRefusal::NotController)?;
        let command = self.node(controller).expect("it leads").check_move(group, wanted)?;
        self.propose(controller, Asked::Administer, command);
        Ok(())
    }

    /// Changes the settings of the running brokers, until they restart.
    pub fn set_balancing(&mut self, settings: BalanceSettings) {
        for node in self.hosts.values_mut().flat_map(Host::inputs) {
            node.set_balancing(settings);
        }
    }

    /// The controller's view, if there is a controller.
    pub fn balance_status(&self) -> Option<BalanceStatus> {
        self.hosts[&self.controller()?].node()?.balance_status()
    }

    /// An administrator adds a broker.
    pub fn add_broker(&mut self, name: &str) {
        self.joining.push(Joining { name: name.into(), asked: 0, again_at: self.now, old: None });
    }

    /// An administrator drains a broker, and adds no other.
    pub fn retire(&mut self, BrokerId(broker): BrokerId) {
        let controller = self.controller().expect("somebody leads the metadata");
        let change = SetPhase { broker, phase: Phase::Draining.into(), removed: false };
        self.propose(controller, Asked::Administer, CommandKind::SetPhase(change));
    }
}
