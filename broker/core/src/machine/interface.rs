//! What a replica requires of a replicated state machine.

use crate::features::{FeatureLevel, UnknownRecord};
use bytes::Bytes;
use raft::eraftpb::Entry;

/// A deterministic state machine: its state depends on nothing but the entries that it applied.
pub trait StateMachine: Sized {
    /// Result of an entry for its proposer.
    type Answer;

    /// Applies one committed entry. Entries without a context change nothing.
    ///
    /// # Errors
    /// [`UnknownRecord`] if a broker that supports levels up to `supported` cannot apply the entry.
    /// The broker must stop then.
    fn apply(
        &mut self,
        entry: &Entry,
        supported: FeatureLevel,
    ) -> Result<Self::Answer, UnknownRecord>;

    /// Highest feature level of the records that led to the state.
    fn level(&self) -> FeatureLevel;

    /// Encodes the state for [`Checkpoint::state`](crate::storage::Checkpoint::state).
    fn encode(&self) -> Bytes;

    /// Restores the state from two fields of a checkpoint. No bytes give the initial state.
    ///
    /// # Errors
    /// If `state` is not an encoded state of this machine.
    fn decode(state: &Bytes, next_offset: u64) -> Result<Self, prost::DecodeError>;
}
