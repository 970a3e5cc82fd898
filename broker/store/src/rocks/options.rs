//! Options of the database and of its column families, each with its reason.

use crate::open_files::{files_limit, tables_open_max};
use crate::space::Sizes;
use rocksdb::{BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBRecoveryMode, Options};

pub(super) const LOG: &str = "log";
pub(super) const OFFSETS: &str = "offsets";
pub(super) const STATE: &str = "state";
pub(super) const META: &str = "meta";

/// Values of at least this many bytes are moved to blob files when they are flushed.
pub(super) const BLOB_BYTES_MIN: u64 = 1 << 10;
/// Write rate while the last memtable is in use, before writers have to wait for a flush. The
/// default of RocksDB, 16 MiB/s, would amount to a pause.
const DELAYED_BYTES_PER_SECOND: u64 = 128 << 20;
/// Flushed data is written to the disk in pieces of this size.
const PIECE_BYTES: u64 = 256 << 10;
/// Range deletions after which a memtable is flushed. Those of retention overlap, so the first read
/// after one takes time with the square of their number. Rows without payloads fill it too slowly.
const RANGE_DELETIONS_MAX: u32 = 1_000;

/// Returns the options for the threads of flushes and compactions. Each compaction needs its own
/// part of the reserve, so a larger machine divides them among threads instead of running more.
fn background_threads(processors: usize, sizes: Sizes) -> String {
    let compactions = if sizes.is_small { 1 } else { 2 };
    let threads = if sizes.is_small { 1 } else { (processors / 4).clamp(1, 4) };
    format!(
        "max_background_compactions={compactions};max_subcompactions={threads};\
         max_background_flushes={threads}"
    )
}

pub(super) fn database_options(direct: bool, sizes: Sizes) -> Options {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = background_threads(processors, sizes);
    // Strictness limits the flushed data that is on its way through the page cache. The crate has
    // no other way to set it.
    let known = format!(
        "strict_bytes_per_sync=true;delayed_write_rate={DELAYED_BYTES_PER_SECOND};{threads}"
    );
    let mut options =
        Options::default().get_options_from_string(known).expect("RocksDB knows these options");
    options.set_bytes_per_sync(PIECE_BYTES);
    options.set_writable_file_max_buffer_size(PIECE_BYTES);
    options.set_use_direct_io_for_flush_and_compaction(direct);
    // Flushed payloads are not in the page cache, and readers take them in the order of their file.
    // The default would turn off the kernel's read-ahead, so that each batch waited for the disk.
    options.set_advise_random_on_open(false);
    options.create_missing_column_families(true);
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_max_total_wal_size(sizes.log); // limits what a start after a kill replays
    options.set_db_write_buffer_size(sizes.memtables as usize);
    // otherwise RocksDB's own log files and its list of files would grow for years
    options.set_keep_log_file_num(3);
    options.set_max_log_file_size((sizes.memtable / 4) as usize);
    options.set_max_manifest_file_size(sizes.memtable as usize);
    options.set_max_open_files(i32::try_from(tables_open_max(files_limit())).unwrap_or(i32::MAX));
    options.set_skip_stats_update_on_db_open(true);
    options
}

fn log_options(sizes: Sizes, cache: &Cache) -> Options {
    let mut options = family_options(sizes, cache);
    options.set_max_write_buffer_number((sizes.memtables / sizes.memtable) as i32);
    options.set_enable_blob_files(true);
    options.set_min_blob_size(BLOB_BYTES_MIN);
    // a file is freed only after all its values are moved, also on a full disk
    options.set_blob_file_size(sizes.table);
    // compaction moves only keys; payloads are moved on request, see `rewrite.rs`
    options.set_enable_blob_gc(false);
    // the tables hold keys and are small, so writers need not wait because there are many
    options.set_level_zero_slowdown_writes_trigger(200);
    options.set_level_zero_stop_writes_trigger(400);
    options
}

fn family_options(sizes: Sizes, cache: &Cache) -> Options {
    let known = format!("memtable_max_range_deletions={RANGE_DELETIONS_MAX}");
    let mut options =
        Options::default().get_options_from_string(known).expect("RocksDB knows this option");
    options.set_write_buffer_size(sizes.memtable as usize);
    options.set_target_file_size_base(sizes.table);
    options.set_max_bytes_for_level_base(sizes.compaction);
    options.set_max_compaction_bytes(sizes.compaction);
    let mut tables = BlockBasedOptions::default();
    tables.set_block_cache(cache);
    tables.set_bloom_filter(10.0, false);
    options.set_block_based_table_factory(&tables);
    options
}

pub(super) fn families(
    damaged: bool,
    sizes: Sizes,
    cache: &Cache,
) -> impl Iterator<Item = ColumnFamilyDescriptor> + use<> {
    let small = || family_options(sizes, cache);
    let families =
        [(LOG, log_options(sizes, cache)), (OFFSETS, small()), (STATE, small()), (META, small())];
    families.into_iter().map(move |(name, mut options)| {
        // compactions would fail at the damaged file, and then every write would fail
        options.set_disable_auto_compactions(damaged);
        ColumnFamilyDescriptor::new(name, options)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_grow_with_the_machine_and_concurrent_compactions_do_not() {
        let numbers = |processors, disk| {
            let options = background_threads(processors, Sizes::of(disk));
            Vec::from_iter(options.chars().filter_map(|character| character.to_digit(10)))
        };

        let on_large_disk = [2, 8, 64].map(|processors| numbers(processors, 1 << 40));
        assert_eq!(on_large_disk, [[2, 1, 1], [2, 2, 2], [2, 4, 4]]);
        assert_eq!(numbers(64, 1 << 30), [1, 1, 1]);
    }
}
