//! The backups of `weir backup` and `weir restore`. `docs/internals/backups.md` has the design.

mod backup;
mod calls;
mod cut;
mod dead_letters;
pub mod format;
mod inspect;
mod location;
mod names;
mod overwrite;
mod restore;

pub use backup::{BackupOptions, backup, write_full};
pub use inspect::{Contents, Extent, inspect};
pub use location::{Location, LocationParser, Output};
pub use names::left_out_text;
pub use restore::{Pipe, RestoreOptions, abort, restore, restore_generated};

use std::sync::Arc;

/// Receives what happens during a backup or a restore.
pub trait Observer: Send + Sync {
    /// Further bytes of batches are copied.
    fn copied(&self, bytes: u64);
    /// Something that the user should know, although the work continues.
    fn note(&self, text: String);
}

/// An observer that tasks share.
pub type SharedObserver = Arc<dyn Observer>;

/// What a backup or a restore has copied.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary {
    pub topics: u64,
    pub subscriptions: u64,
    pub groups: u64,
    pub exchanges: u64,
    pub bindings: u64,
    pub queue_policies: u64,
    /// Records, including scheduled messages.
    pub records: u64,
    /// Size of their batches.
    pub bytes: u64,
}
