//! The refusal of a condition.

/// Reason why a text is not a filter or a selector.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// Description for users, which names the column or the unsupported construct.
    pub message: String,
}

impl Error {
    pub(crate) fn new(message: String) -> Self {
        Self { message }
    }
}
