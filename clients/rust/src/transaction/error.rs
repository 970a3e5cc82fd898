//! The outcomes of a commit that fails.

use crate::Error;

/// Reason for which a commit has not succeeded.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CommitError {
    /// Nothing of the transaction takes effect. The producer can begin another one.
    #[error("the transaction is not committed: {0}")]
    Aborted(Error),
    /// The transaction takes effect completely or not at all, and it is not known which. The
    /// producer can begin another one.
    #[error("the outcome of the transaction is unknown: {0}")]
    Unknown(Error),
    /// The producer has lost its transactional id, and can commit nothing any more. If that
    /// happened during this commit, the transaction may have been committed before.
    #[error("the producer is fenced: {0}")]
    Fenced(Error),
}
