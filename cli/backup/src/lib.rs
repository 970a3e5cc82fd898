//! The backups of `weir backup` and `weir restore`. `docs/internals/backups.md` has the design.

mod backup;
mod calls;
mod cut;
mod dead_letters;
mod inspect;
mod names;
mod recall;
mod recall_copy;
mod restore;

pub use backup::{BackupOptions, backup};
pub use inspect::{Contents, Extent, inspect};
pub use recall::Recall;
pub use restore::{RestoreOptions, abort, restore, restore_generated};
pub use weir_backup_file::{
    Location, LocationParser, Observer, Output, Pipe, SharedObserver, format, left_out_text,
    write_full,
};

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
