//! Assignment of the replicas of a Raft group to brokers.

use crate::ids::{BrokerId, ReplicaId, ReplicaPlacement};

/// A replica that is assigned to a group.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ReplicaRecord {
    /// Replica id.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Broker id.
    #[prost(uint64, tag = "2")]
    pub broker: u64,
    /// Whether it is a learner, which never votes.
    #[prost(bool, tag = "3")]
    pub learner: bool,
}

impl From<ReplicaRecord> for ReplicaPlacement {
    fn from(r: ReplicaRecord) -> Self {
        Self { id: ReplicaId(r.id), broker: BrokerId(r.broker) }
    }
}

/// Why a partition moves. The goals of balancing, from `Disk` to `Leaders`, are in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum MoveReason {
    /// The move began below feature level 11.
    Unknown = 0,
    /// A replica is lost or damaged.
    Repair = 1,
    /// A broker is drained.
    Drain = 2,
    /// The number of replicas has changed.
    Replicas = 3,
    /// A broker has been silent for too long.
    Silence = 4,
    /// The replicas are not spread over the zones.
    Zones = 5,
    /// A disk is too full.
    Disk = 6,
    /// The brokers' loads differ.
    Load = 7,
    /// Their bytes differ.
    Bytes = 8,
    /// Their numbers of one topic's replicas differ.
    Topic = 9,
    /// Their numbers of all replicas differ.
    Count = 10,
    /// Their numbers of preferred leaders differ.
    Leaders = 11,
    /// An administrator has asked for it.
    Manual = 12,
    /// An administrator has cancelled a move. The replicas that were leaving stay, with their ids.
    Cancelled = 13,
}

impl MoveReason {
    /// Returns true for repairs, drains and the other moves that come before any balance.
    pub(crate) fn is_required(self) -> bool {
        self < Self::Disk
    }

    /// Returns true for the decisions of an administrator.
    pub(crate) fn is_manual(self) -> bool {
        matches!(self, Self::Manual | Self::Cancelled)
    }
}

/// What later controllers must know of a move.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MoveNote {
    /// See [`MoveReason`].
    #[prost(enumeration = "MoveReason", tag = "1")]
    pub reason: i32,
    /// Log time until which balancing leaves the group alone.
    #[prost(uint64, tag = "2")]
    pub rests_until_ms: u64,
    /// Epoch of the metadata group's assignment when the move began.
    #[prost(uint64, tag = "3")]
    pub cluster_epoch: u64,
}

/// Assignment of a group's replicas to brokers.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Assignment {
    /// Topic id; 0 for the metadata group.
    #[prost(uint64, tag = "1")]
    pub topic: u64,
    /// Number of the partition.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// Assigned replicas, the preferred leader first.
    #[prost(message, repeated, tag = "3")]
    pub replicas: Vec<ReplicaRecord>,
    /// Replicas of earlier assignments that may still be members.
    #[prost(message, repeated, tag = "4")]
    pub leaving: Vec<ReplicaRecord>,
    /// Number of the assignment, starting with 0.
    #[prost(uint64, tag = "5")]
    pub epoch: u64,
    /// Last epoch whose membership was reached, as the group's leader has reported.
    #[prost(uint64, tag = "6")]
    pub settled_epoch: u64,
    /// Number of the group's [`MachineKind`](crate::machine::MachineKind); feature level 2.
    #[prost(uint32, tag = "7")]
    pub kind: u32,
    /// Replicas of epoch 0, from the first reassignment until one has settled; feature level 2.
    #[prost(message, repeated, tag = "8")]
    pub founders: Vec<ReplicaRecord>,
    /// Raft term with which each replica begins; feature level 5.
    #[prost(uint64, tag = "20")]
    pub first_term: u64,
    /// Lowest id that a replica can have which was added since the last settled assignment; 0 if
    /// this one is settled. Feature level 6.
    #[prost(uint64, tag = "21")]
    pub joining_from: u64,
    /// Whether its only replica is in memory. It is never reassigned. Feature level 10.
    #[prost(bool, tag = "70")]
    pub is_volatile: bool,
    /// The note of the last reassignment; feature level 11.
    #[prost(message, optional, boxed, tag = "80")]
    pub last_move: Option<Box<MoveNote>>,
}

impl Assignment {
    /// Returns true for a partition on disks, which can move.
    pub(crate) fn is_stored(&self) -> bool {
        self.topic != 0 && !self.is_volatile
    }

    /// Brokers of the assigned replicas, that of the preferred leader first.
    pub(crate) fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas.iter().map(|replica| BrokerId(replica.broker))
    }

    /// Brokers of the replicas that are [joining](Self::is_joining).
    pub(crate) fn joining(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas.iter().filter(|r| self.is_joining(r)).map(|r| BrokerId(r.broker))
    }

    /// The replicas that leave, without the former targets of the same move.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &ReplicaRecord> {
        self.leaving.iter().filter(|replica| !self.is_joining(replica))
    }

    /// Brokers of the assigned replicas, with each target of a move replaced by its source.
    pub(crate) fn former_brokers(&self) -> Vec<BrokerId> {
        let mut sources = self.sources();
        let former = |replica: &ReplicaRecord| {
            let source = self.is_joining(replica).then(|| sources.next()).flatten();
            BrokerId(source.unwrap_or(replica).broker)
        };
        self.replicas.iter().map(former).collect()
    }

    /// Returns true if a broker has a replica of an earlier assignment.
    pub(crate) fn is_leaving(&self, broker: BrokerId) -> bool {
        self.leaving.iter().any(|replica| replica.broker == broker.0)
    }

    /// The id that the cancellation of a move has taken, until the group has settled.
    pub(crate) fn cancellation_id(&self) -> Option<u64> {
        let is_cancelling = !self.is_settled() && self.move_reason() == MoveReason::Cancelled;
        is_cancelling.then_some(self.joining_from)
    }

    /// Those of some brokers that have no assigned replica.
    pub(crate) fn without_replica(&self, brokers: &[BrokerId]) -> Vec<BrokerId> {
        brokers.iter().copied().filter(|broker| self.replica_on(*broker).is_none()).collect()
    }

    /// The reason of the last reassignment. The replacement of a damaged replica has no note.
    pub fn move_reason(&self) -> MoveReason {
        let is_replaced = |old: &ReplicaRecord| self.replica_on(BrokerId(old.broker)).is_some();
        match &self.last_move {
            Some(note) => note.reason(),
            None if self.leaving.iter().any(is_replaced) => MoveReason::Repair,
            None => MoveReason::Unknown,
        }
    }

    /// Broker of a replica, which may also belong to an earlier assignment.
    pub fn broker_of(&self, replica: ReplicaId) -> Option<BrokerId> {
        self.replicas
            .iter()
            .chain(&self.leaving)
            .find(|r| r.id == replica.0)
            .map(|r| BrokerId(r.broker))
    }

    /// The replica that is assigned to a broker.
    pub fn replica_on(&self, broker: BrokerId) -> Option<ReplicaRecord> {
        self.replicas.iter().find(|r| r.broker == broker.0).copied()
    }

    /// The replicas with which the group begins, as long as it may never have had a leader.
    pub(crate) fn initial_replicas(&self) -> &[ReplicaRecord] {
        if self.epoch == 0 { &self.replicas } else { &self.founders }
    }

    /// Returns true if a replica was added by a reassignment that has not settled yet.
    pub fn is_joining(&self, replica: &ReplicaRecord) -> bool {
        self.joining_from > 0 && replica.id >= self.joining_from
    }

    /// Returns true if the group has the assigned membership.
    pub fn is_settled(&self) -> bool {
        self.epoch == self.settled_epoch
    }
}
