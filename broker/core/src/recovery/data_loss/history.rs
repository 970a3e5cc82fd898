//! Tells apart the parts of a cluster that have each continued without the other.

use crate::machine::metadata::state::MetadataState;

/// The accepted losses of a cluster, the oldest first. Each is named by the last id that it skips,
/// which depends on the stores that have continued.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History(pub Vec<u64>);

impl History {
    /// Returns the history that the metadata records.
    pub fn of(meta: &MetadataState) -> Self {
        Self(meta.losses.iter().map(|loss| loss.last_id).collect())
    }

    /// Returns true if each side has accepted a loss that the other lacks. Their ids and logs say
    /// nothing about each other then, and only a person can choose between them.
    pub fn contradicts(&self, other: &[u64]) -> bool {
        self.0.iter().zip(other).any(|(own, other)| own != other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_contradicts_neither_its_past_nor_its_future() {
        let own = History(vec![5, 9]);
        for agreeing in [&[][..], &[5], &[5, 9], &[5, 9, 12]] {
            assert!(!own.contradicts(agreeing), "{agreeing:?}");
        }
        for other in [&[6][..], &[5, 10], &[6, 9, 12]] {
            assert!(own.contradicts(other), "{other:?}");
        }
    }
}
