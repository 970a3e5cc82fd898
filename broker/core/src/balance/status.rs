//! What administrators set, ask and see of balancing.

use crate::ids::{BrokerId, RaftGroupId};
pub use crate::machine::metadata::state::MoveReason;
use thiserror::Error;

/// Settings of a broker. Those of the controller decide about moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BalanceSettings {
    /// Whether no move begins for balance. Repairs, drains and manual moves continue.
    pub paused: bool,
    /// Rate at which this broker reads for replicas that catch up; `None` for the default.
    pub bytes_per_second: Option<u64>,
    /// Silence after which a broker's replicas are rebuilt within its zone; `None` for never.
    pub replace_after_ms: Option<u64>,
}

impl Default for BalanceSettings {
    fn default() -> Self {
        Self { paused: false, bytes_per_second: None, replace_after_ms: Some(30 * 60_000) }
    }
}

/// The controller's view of the cluster's balance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalanceStatus {
    /// What balancing does at present.
    pub state: BalanceState,
    /// The brokers that have reported.
    pub brokers: Vec<BrokerUsage>,
    /// The moves that have begun, followed by those that wait.
    pub moves: Vec<MoveStatus>,
    /// Goals that the last plan could not meet.
    pub unmet: Vec<UnmetGoal>,
    /// Bytes that all moves still have to copy.
    pub remaining_bytes: u64,
    /// Estimated time for them; `None` while nothing is being copied.
    pub remaining_ms: Option<u64>,
}

/// What balancing does at present.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BalanceState {
    /// It pursues all goals.
    #[default]
    Active,
    /// See [`BalanceSettings::paused`].
    Paused,
    /// A running broker has not reported to this controller yet.
    AwaitingReports,
    /// Bytes and load are ignored until the upgrade is finalized.
    CountsOnly,
}

/// What a broker has reported of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerUsage {
    /// The broker.
    pub broker: BrokerId,
    /// Size of its volume; 0 if it is not known.
    pub capacity_bytes: u64,
    /// Bytes of the volume that are not free.
    pub used_bytes: u64,
    /// Bytes of its stored replicas.
    pub replica_bytes: u64,
    /// Bytes in and out each second, with a charge for each entry.
    pub load: u64,
}

/// A change of a partition's replicas or of its preferred leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveStatus {
    /// Raft group of the partition.
    pub group: RaftGroupId,
    /// Brokers that lose their replicas.
    pub from: Vec<BrokerId>,
    /// Brokers that get one. A drain or a repair that waits has not chosen them yet.
    pub to: Vec<BrokerId>,
    /// The preferred leader afterwards. Only that changes if `from` and `to` are empty.
    pub leader: BrokerId,
    /// Why it moves.
    pub reason: MoveReason,
    /// Bytes of all its copies.
    pub total_bytes: u64,
    /// Those that are not copied yet.
    pub remaining_bytes: u64,
    /// `None` while it makes progress.
    pub obstacle: Option<MoveObstacle>,
}

/// What a move waits for.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum MoveObstacle {
    /// It has not begun.
    #[error("it waits for other moves")]
    Queued,
    /// It cannot begin.
    #[error("no broker can take the replica; add or start one, or free or enlarge its disk")]
    NoTarget,
    /// The partition has no leader.
    #[error("no majority of the partition's replicas runs; start their brokers")]
    NoMajority,
    /// A receiver is silent or lost.
    #[error("the receiving broker does not answer")]
    TargetSilent,
    /// A receiver has no space.
    #[error("the disk of the receiving broker is full")]
    TargetFull,
    /// A table of a receiver is damaged.
    #[error("the store of the receiving broker is damaged")]
    TargetDamaged,
    /// The leader cannot read all of its log.
    #[error("the leader has damaged entries that are not repaired yet")]
    SourceDamaged,
    /// The leaving replica may have the last copy of records on a disk.
    #[error(
        "the archive has not returned the old records of the leaving replica yet; if that lasts, \
         repair the archive, or cancel the move or the drain"
    )]
    ArchiveUnread,
}

/// A goal that a broker misses even after all planned moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnmetGoal {
    /// [`MoveReason::Disk`], [`MoveReason::Load`] or [`MoveReason::Bytes`].
    pub goal: MoveReason,
    /// The broker.
    pub broker: BrokerId,
    /// Its use of the disk, or its load or bytes in relation to the mean.
    pub percent: u32,
    /// Why no move helps.
    pub cause: UnmetCause,
}

/// Why no move brings a broker closer to a goal.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum UnmetCause {
    /// This partition alone is too much.
    #[error("one partition exceeds a broker's share; spread its messages over more partitions")]
    LargePartition(RaftGroupId),
    /// Moves may follow later.
    #[error("partitions that have moved recently are resting")]
    Resting,
    /// The other disks are too full, or hold the same partitions.
    #[error("no other broker can take its replicas; add brokers, or enlarge the volumes")]
    NoSpace,
    /// The zones or the sizes of the partitions allow nothing better.
    #[error("no move helps; use more partitions, or the same number of brokers in each zone")]
    NoUsefulMove,
}

/// A move that an administrator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManualMove {
    /// Moves a replica. That of the preferred leader stays the preferred leader.
    Replica { from: BrokerId, to: BrokerId },
    /// Makes another replica the preferred leader.
    Leader { to: BrokerId },
    /// Cancels the move of a replica, which then stays where it was.
    Cancel,
}

/// Why a manual move is refused. Brokers appear with their names.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum MoveRefusal {
    /// Only the controller has the reports.
    #[error("this broker does not lead the metadata; retry")]
    NotController,
    /// The controller is new, or the receiver is.
    #[error("the brokers have not reported their disks yet; retry")]
    AwaitingReports,
    /// Older controllers would undo the move.
    #[error(
        "manual moves need a higher feature level; upgrade all brokers and finalize the upgrade"
    )]
    NotEnabled,
    /// The group is deleted, in memory, or the metadata.
    #[error("only the partitions of stored topics can move")]
    NotMovable,
    /// Its assignment is not settled.
    #[error("the partition is already moving; wait until that move has ended, or cancel it")]
    AlreadyMoving,
    /// The cancellation of its last move is not settled.
    #[error("the partition's last move is being cancelled; wait until that has ended")]
    Cancelling,
    /// There is nothing to cancel.
    #[error("no replica of the partition is being copied; `weir cluster moves` lists the moves")]
    NotMoving,
    /// The controller would begin the move again at once.
    #[error(
        "only manual moves and moves for balance can be cancelled; remove the reason or the \
         obstacle that `weir cluster moves` names"
    )]
    Required,
    /// The replica that would stay could not catch up.
    #[error("broker {broker}, which would keep its replica, {problem}")]
    UnfitSource { broker: String, problem: &'static str },
    /// The partition has no leader.
    #[error("no majority of the partition's replicas runs; start their brokers first")]
    NoMajority,
    /// The source, or the new leader, is no member.
    #[error("broker {broker} has no replica of the partition; name one that has")]
    NoReplica { broker: String },
    /// The receiver is a member.
    #[error("broker {broker} already has a replica of the partition; choose another broker")]
    HasReplica { broker: String },
    /// The receiver is not active, or has an outage or too many replicas.
    #[error("broker {broker} {problem}; choose another broker")]
    UnfitTarget { broker: String, problem: &'static str },
    /// The replicas would be spread less evenly.
    #[error(
        "the move would break the spread over zones: zone \"{zone}\" would have {replicas} of the \
         partition's replicas; choose a broker in the zone that the replica leaves"
    )]
    BreaksSpread { zone: String, replicas: usize },
    /// The receiver's disk would be too full.
    #[error(
        "the move would fill the disk of broker {broker} to {percent}%, and the limit is 80%; \
         choose another broker, or enlarge its volume"
    )]
    FillsDisk { broker: String, percent: u32 },
}
