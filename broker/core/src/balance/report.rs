//! The messages in which brokers tell the controller their bytes and load. They are not
//! replicated, and a broker that does not know them ignores them.

/// A request of the controller, or the answer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReportMessage {
    /// In a request, the id of the last report that the controller has; 0 for none.
    #[prost(uint64, tag = "1")]
    pub(crate) known_id: u64,
    /// `None` in a request.
    #[prost(message, optional, boxed, tag = "2")]
    pub(crate) report: Option<Box<Report>>,
}

/// The state of one broker.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Report {
    /// Differs for all reports of a broker, also across restarts; never 0.
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    /// Id of the report since which `replicas` have changed; 0 if all replicas are listed.
    #[prost(uint64, tag = "2")]
    pub(crate) base_id: u64,
    /// Version of the broker's metadata.
    #[prost(uint64, tag = "3")]
    pub(crate) version: u64,
    /// Size of the volume; 0 if it is not known.
    #[prost(uint64, tag = "4")]
    pub(crate) capacity_bytes: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) used_bytes: u64,
    /// Bytes of recently removed replicas, which `used_bytes` may still include.
    #[prost(uint64, tag = "6")]
    pub(crate) freeing_bytes: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) replica_bytes: u64,
    #[prost(uint64, tag = "8")]
    pub(crate) load: u64,
    /// The part of `load` that belongs to memory topics, which cannot move.
    #[prost(uint64, tag = "9")]
    pub(crate) fixed_load: u64,
    /// Bytes that joining replicas receive each second.
    #[prost(uint64, tag = "10")]
    pub(crate) copy_rate: u64,
    #[prost(message, repeated, tag = "11")]
    pub(crate) replicas: Vec<ReplicaReport>,
}

/// The state of a stored replica. Negligible figures are 0.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct ReplicaReport {
    #[prost(uint64, tag = "1")]
    pub(crate) group: u64,
    #[prost(bool, tag = "2")]
    pub(crate) is_leader: bool,
    #[prost(uint64, tag = "3")]
    pub(crate) bytes: u64,
    /// Appended bytes each second, with a charge for each entry; `None` until it is measured.
    #[prost(uint64, optional, tag = "4")]
    pub(crate) write_rate: Option<u64>,
    /// Bytes that consumers read from this replica each second.
    #[prost(uint64, tag = "5")]
    pub(crate) read_rate: u64,
    /// At a leader, the bytes that the joining replicas lack together; `None` without such.
    #[prost(uint64, optional, tag = "6")]
    pub(crate) remaining_bytes: Option<u64>,
    /// Epoch of the assignment to which `remaining_bytes` refers.
    #[prost(uint64, tag = "7")]
    pub(crate) epoch: u64,
    /// At a leader, the bytes that a new replica copies if it leaves the others to the archive.
    #[prost(uint64, optional, tag = "8")]
    pub(crate) copy_bytes: Option<u64>,
    /// At a leader, whether a leaving replica stays until the archive has returned its records.
    #[prost(bool, tag = "9")]
    pub(crate) awaits_archive: bool,
}

/// What a replica does. Its rates are measured anew when that changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    #[default]
    Follower,
    Joining,
    InMemory,
}

/// The counters of a replica.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) group: u64,
    pub(crate) epoch: u64,
    pub(crate) role: Role,
    /// Number of the group's assigned replicas.
    pub(crate) replicas: u64,
    pub(crate) bytes: u64,
    pub(crate) written: u64,
    pub(crate) read: u64,
    pub(crate) remaining_bytes: Option<u64>,
    pub(crate) copy_bytes: Option<u64>,
    pub(crate) awaits_archive: bool,
}
