//! The archive: a bucket that follows every stored Raft group; see `docs/internals/archive.md`.
//!
//! An [`Archive`] reads its objects, and an [`Archiver`] writes them for one broker. Both know the
//! bucket only as [`Objects`], and the broker only as a [`Host`], so the simulation runs this code.

pub mod archiver;
mod cold;
mod error;
pub mod format;
mod journal_cache;
mod objects;
mod reader;

pub use archiver::{Archiver, Host};
pub use cold::{ColdLog, ColdReader, Spawn};
pub use error::ArchiveError;
pub use objects::Objects;
pub use reader::Archive;
pub use weir_core::recovery::takeover::RecoveredGroup;
