//! An attempt to delete a subscription or a queue on conditions; feature level 11.

/// What must hold for a deletion. In any case, no dead letter may wait for its move.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Conditions {
    /// No consumer is attached.
    #[prost(bool, tag = "1")]
    pub if_unused: bool,
    /// No message waits for a consumer, or for its delivery time.
    #[prost(bool, tag = "2")]
    pub if_empty: bool,
    /// The subscription has expired at this time, ms since the epoch. Without it, the subscription
    /// must be a queue.
    #[prost(uint64, optional, tag = "3")]
    pub if_expired_at_ms: Option<u64>,
}

/// Why an attempt has deleted nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Obstacle {
    /// A leader has not answered, or the metadata has changed.
    Undecided = 0,
    /// The subscription has a consumer, or had one too recently to expire.
    InUse = 1,
    /// A message waits for a consumer, or for its delivery time.
    NotEmpty = 2,
    /// The target of a dead letter does not take it.
    DeadLetters = 3,
    /// Dead letters are being moved.
    MovingDeadLetters = 4,
}

/// The last attempt to delete a subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Closing {
    /// Id of the attempt.
    #[prost(uint64, tag = "1")]
    pub attempt: u64,
    /// What must hold.
    #[prost(message, required, tag = "2")]
    pub conditions: Conditions,
    /// Raft groups whose leaders have not agreed yet. The attempt has ended if there is none.
    #[prost(uint64, repeated, tag = "3")]
    pub pending: Vec<u64>,
    /// Why the attempt has ended.
    #[prost(enumeration = "Obstacle", tag = "4")]
    pub obstacle: i32,
}
