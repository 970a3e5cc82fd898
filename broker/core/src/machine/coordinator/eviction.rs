//! Members that a coordinator removes because their time is up, for the broker's log.

use super::records::MemberRecord;

/// The removal of a member that did not ask to leave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// Full name of the group.
    pub group: String,
    /// Id of the member.
    pub member_id: String,
    /// Name that the client gave itself.
    pub client_id: String,
    /// The time limit that has passed.
    pub cause: EvictionCause,
}

/// Why a member was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionCause {
    /// It sent no heartbeat.
    SessionTimeout { ms: u32 },
    /// It did not join, ask for its assignment, or revoke partitions.
    RebalanceTimeout { ms: u32 },
    /// It was new, and the other members did not complete its first rebalance.
    FirstJoinTimeout,
}

impl Eviction {
    pub(super) fn new(group: &str, member: &MemberRecord, cause: EvictionCause) -> Self {
        Self {
            group: group.to_owned(),
            member_id: member.id.clone(),
            client_id: member.client_id.clone(),
            cause,
        }
    }
}
