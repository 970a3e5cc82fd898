//! The record of an accepted loss of data.

/// A loss of data after which an administrator has let the cluster continue.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AcceptedLoss {
    /// The id that the administrator has chosen.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Term of the last entry that was added to the kept copy of each group.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Brokers and groups with ids up to this one are from before the loss.
    #[prost(uint64, tag = "3")]
    pub last_id: u64,
    /// Incarnation with which the survivors have continued.
    #[prost(uint64, tag = "4")]
    pub incarnation: u64,
}
