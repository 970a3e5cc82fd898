//! How long a write may take.

/// What the writer of a round waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Patience {
    /// Nothing; the round is refused instead.
    None,
    /// The write.
    Write,
    /// The write, and a sync after it.
    Sync,
}
