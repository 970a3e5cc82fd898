//! Limits of the files that a store opens.

/// Largest number of tables, blob files and payload files that are open at one time, below
/// [`AMPLE_LIMIT`].
const DATA_OPEN_MAX: usize = 512;
/// Limit of open files from which connections leave enough of them for [`AMPLE_PAYLOADS_OPEN`].
const AMPLE_LIMIT: usize = 1 << 18;
/// Payload files that then stay open for readers: 64 GiB.
const AMPLE_PAYLOADS_OPEN: usize = 1_024;
/// Number of other open files: logs, the manifest, and those of appenders, flushes and compactions.
const FILES_BESIDE: usize = 64;

/// Returns how many files of each large kind a store keeps open until they are deleted
/// (`removal.rs`), in a process that may open `limit` files.
pub(crate) fn held_max(limit: usize) -> usize {
    if limit < 4_096 { 16 } else { 64 }
}

/// Returns how many payload files rounds append to at one time, in a process that may open `limit`
/// files.
pub(crate) fn appenders_max(limit: usize) -> usize {
    held_max(limit) / 4
}

/// Returns the largest number of deleted payload files that are open until they are freed, in a
/// process that may open `limit` files.
pub(crate) fn deleted_open_max(limit: usize) -> usize {
    (limit / 4).min(DATA_OPEN_MAX) / 8
}

/// Returns the largest number of payload files that stay open for readers, in a process that may
/// open `limit` files.
pub(crate) fn payloads_open_max(limit: usize) -> usize {
    if limit < AMPLE_LIMIT { deleted_open_max(limit) } else { AMPLE_PAYLOADS_OPEN }
}

/// Returns the largest number of tables and blob files that are open at one time, in a process that
/// may open `limit` files.
pub(crate) fn tables_open_max(limit: usize) -> usize {
    (limit / 4).min(DATA_OPEN_MAX) - 2 * deleted_open_max(limit)
}

/// Returns the largest number of files that a store opens, in a process that may open `limit`
/// files.
pub fn files_max(limit: usize) -> usize {
    let payloads = payloads_open_max(limit) + deleted_open_max(limit);
    tables_open_max(limit) + payloads + 3 * held_max(limit) + FILES_BESIDE
}

/// Returns the number of files that this process may open.
pub(crate) fn files_limit() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    limit.map_or(usize::MAX, |n| usize::try_from(n).unwrap_or(usize::MAX))
}
