//! The data folder of a broker. A store that must not be used, because its broker was removed from
//! the cluster or because it is damaged as a whole, is renamed, and the broker starts with an empty
//! store. The id of its cluster is kept in a separate file, so that such a broker joins that
//! cluster or waits, and never forms another. A renamed store is neither repaired nor deleted,
//! because it may have the last copy of a record.
//!
//! A damaged store is renamed only while live replicas on other brokers have a majority of every
//! group in it. Otherwise the broker serves what can be read, or exits with an error that names
//! what is missing. Each start decides again.

use crate::output;
use anyhow::Context as _;
use futures::future::BoxFuture;
use rustix::fs::Access;
use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use weir_core::ids::METADATA_GROUP;
use weir_core::storage::StoreError;
use weir_engine::metrics::Metrics;
use weir_engine::runtime::driver::Driver;
use weir_engine::runtime::exit;
use weir_store::rocks::RocksStore;
use weir_store::{space, synced, torn};

/// Exit code that requests a restart; EX_TEMPFAIL of sysexits.h.
pub const EXIT_RESTART: u8 = 75;

/// Format of the files in a data folder. A folder of a newer format is refused; it grows with each
/// change that an older version cannot read.
pub const FORMAT: u32 = 2;
/// Format of a new folder, until the feature level of its cluster allows payload files.
const FIRST_FORMAT: u32 = 1;

/// Interval of asking whether other brokers can replace a store that was found damaged at run time.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// File with the id of the cluster.
const CLUSTER: &str = "cluster";
/// File with [`FORMAT`].
const FORMAT_FILE: &str = "format";
/// File in a store that requests to rename it at the next start. It contains the reason. Versions up
/// to 0.3.0 write it beside the store.
const REMOVED: &str = "removed";
/// File with the reason why the previous store was renamed.
const WHY_RENAMED: &str = "rename-reason";
/// File in a store that is from before its cluster has grown from one broker.
const OUTGROWN: &str = "outgrown";
/// File in a store with the peer addresses that its metadata still has of members that have moved.
const LEFT_ADDRESSES: &str = "left-addresses";
/// File that keeps disk space free for small writes.
pub(crate) const RESERVE: &str = "reserve";

/// Bit of a folder whose contents belong to its group.
const SETGID: u32 = 0o2000;

/// Names of renamed stores begin with this; a number follows, which grows.
const RENAMED: &str = "db.renamed-";
/// Interval of measuring the renamed stores.
const MEASURE_EVERY: Duration = Duration::from_secs(60);
/// The broker warns of renamed stores while less than 1/8 of the disk is free.
const FREE_PART_MIN: u64 = 8;
/// Shortest interval between two warnings of renamed stores.
const WARN_EVERY: Duration = Duration::from_secs(3_600);

/// Folder of the database.
pub fn database(data: &Path) -> PathBuf {
    data.join("db")
}

/// Returns the data folder, given that or a store in it.
pub(crate) fn containing(path: &Path) -> &Path {
    let is_renamed =
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(RENAMED));
    path.parent().filter(|_| is_renamed || path.join("CURRENT").is_file()).unwrap_or(path)
}

fn has_mode(path: &Path, bits: u32) -> bool {
    path.metadata().is_ok_and(|found| found.mode() & bits == bits)
}

/// Creates a folder for data unless it exists. Only this user can enter it, or also the group if
/// its parent has the setgid bit: the kubelet sets that on a volume whose owner is the `fsGroup`.
pub fn create(folder: &Path) -> std::io::Result<()> {
    let new = Vec::from_iter(folder.ancestors().take_while(|path| !path.exists()));
    let parent = folder.parent().unwrap_or(folder);
    std::fs::create_dir_all(parent)?;
    let mode = if has_mode(parent, SETGID) { 0o770 } else { 0o700 };
    DirBuilder::new().recursive(true).mode(mode).create(folder)?;
    new.into_iter().try_for_each(sync_parent)
}

/// Makes the creation, renaming or deletion of a file survive a power loss.
fn sync_parent(path: &Path) -> std::io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    std::fs::File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

/// Returns true if all users can enter the store of a data folder. That of a pod's volume does not
/// count: the kubelet keeps it in a folder of its own, whatever its mode is.
pub fn is_public(data: &Path) -> bool {
    has_mode(data, 0o001) && has_mode(&database(data), 0o001) && !has_mode(data, SETGID)
}

/// Returns true if there is a file at `path`. Anything else there is refused: to open a named pipe
/// would block, and a device may have no end.
fn is_file(path: &Path) -> Result<bool, String> {
    match path.metadata() {
        Ok(found) if found.is_file() => Ok(true),
        Ok(_) => Err(format!("{} is not a regular file; move it away", path.display())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

/// Reads a text file of a data folder; `None` if it does not exist.
fn read(data: &Path, name: &str) -> Result<Option<String>, String> {
    let path = data.join(name);
    if !is_file(&path)? {
        return Ok(None);
    }
    let bytes = std::fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(Some(String::from_utf8_lossy(&bytes).trim().to_owned()))
}

/// Refuses a path to which this process does not have `access`.
fn check_access(path: &Path, access: Access) -> Result<(), String> {
    rustix::fs::access(path, access).map_err(|error| {
        let path = path.display();
        let user = rustix::process::getuid().as_raw();
        let error = std::io::Error::from(error);
        format!("the broker runs as user {user}, which needs access to {path}: {error}")
    })
}

/// Refuses a data folder that a broker cannot use: it may not write there or not read a file, or
/// something else has the name of a file.
pub fn check(data: &Path) -> Result<(), String> {
    let database = database(data);
    for folder in [data, &database].into_iter().filter(|folder| folder.is_dir()) {
        check_access(folder, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK)?;
    }
    for name in [FORMAT_FILE, CLUSTER, REMOVED, WHY_RENAMED, RESERVE] {
        let path = data.join(name);
        if is_file(&path)? {
            check_access(&path, Access::READ_OK)?;
        }
    }
    check_database(&database)
}

/// Refuses the folder of a database in which something else has the name of a file.
pub fn check_database(path: &Path) -> Result<(), String> {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten().map(|e| e.path());
    entries.filter(|path| !path.is_dir()).try_for_each(|path| is_file(&path).map(drop))
}

/// Reads the format of a data folder; `None` if it has none yet.
///
/// # Errors
/// A message for users if the folder has a newer format, or if that cannot be read.
pub fn format(data: &Path) -> Result<Option<u32>, FormatError> {
    let Some(text) = read(data, FORMAT_FILE).map_err(FormatError::Unread)? else {
        return Ok(None);
    };
    match text.parse::<u32>() {
        Ok(format) if format <= FORMAT => Ok(Some(format)),
        Ok(format) => Err(FormatError::Newer { data: data.to_owned(), format }),
        Err(_) => Err(FormatError::Unread(format!(
            "{} does not contain a number; restore it, or write {FORMAT} into it if no newer \
             version of Weir used this folder",
            data.join(FORMAT_FILE).display()
        ))),
    }
}

/// Why a data folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// A newer version wrote it.
    #[error(
        "the data in {} has format {format}, this version reads formats up to {FORMAT}; \
         upgrade this broker, its data is intact",
        data.display()
    )]
    Newer { data: PathBuf, format: u32 },
    /// The file with the number cannot be read.
    #[error("{0}")]
    Unread(String),
}

/// Id of the cluster that this broker belongs to; empty if it is not known.
pub fn cluster_id(data: &Path) -> String {
    read(data, CLUSTER).ok().flatten().unwrap_or_default()
}

pub(crate) fn write_synced(path: &Path, text: &str) -> std::io::Result<()> {
    let new = path.with_extension("new");
    let _ = std::fs::remove_file(&new); // a named pipe there would block
    std::fs::write(&new, format!("{text}\n"))?;
    std::fs::File::open(&new)?.sync_all()?;
    std::fs::rename(&new, path)?;
    sync_parent(path)
}

/// Makes earlier versions refuse a folder, before it gets files that they cannot read.
pub(crate) fn raise_format(data: &Path) -> std::io::Result<()> {
    if matches!(format(data), Ok(Some(FORMAT))) {
        return Ok(());
    }
    write_synced(&data.join(FORMAT_FILE), &FORMAT.to_string())
}

/// Stores the id of the cluster that this broker belongs to.
pub fn record_cluster_id(data: &Path, cluster_id: &str) -> std::io::Result<()> {
    if self::cluster_id(data) == cluster_id {
        Ok(())
    } else {
        write_synced(&data.join(CLUSTER), cluster_id)
    }
}

/// Reason why the previous store was renamed, until the broker has joined again; empty if none was.
pub fn read_renaming_reason(data: &Path) -> String {
    read(data, WHY_RENAMED).ok().flatten().unwrap_or_default()
}

/// Deletes the reason once the broker has joined: it is part of the metadata from then on.
pub fn delete_renaming_reason(data: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(data.join(WHY_RENAMED)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Exits because the cluster no longer accepts this broker's data, for the reason `why`. The next
/// start begins with an empty store.
pub fn exit_after_removal(data: &Path, broker: u64, why: &str) -> ! {
    output::note(format_args!(
        "weir-broker: broker {broker} {why}; the next start renames its store, \
         and the broker can then join again under a new id"
    ));
    mark_and_exit(&database(data).join(REMOVED), &format!("broker {broker} {why}"))
}

/// Exits because the call of a later member has shown the store to be an old copy. The next starts
/// treat it as rolled back.
pub(crate) fn exit_outgrown(data: &Path, caller: u64) -> ! {
    let why = format!("this volume was rolled back to before broker {caller} joined the cluster");
    output::note(format_args!("weir-broker: {why}; it serves no client any more"));
    mark_and_exit(&database(data).join(OUTGROWN), &why)
}

/// Leaves a file that tells the next start why this process has ended.
fn mark_and_exit(marker: &Path, why: &str) -> ! {
    if let Err(error) = write_synced(marker, why) {
        output::note(format_args!("weir-broker: {}: {error}", marker.display()));
    }
    exit::exit(EXIT_RESTART)
}

/// Returns true after [`exit_outgrown`], and logs the remedies.
pub(crate) fn is_outgrown(data: &Path) -> bool {
    let marker = database(data).join(OUTGROWN);
    let Ok(why) = std::fs::read_to_string(&marker) else { return false };
    tracing::error!(
        "{}. Attach the newest volume, or name the others in --peers to be rebuilt from them. \
         If they are gone for good, delete {} to continue alone without their records",
        why.trim(),
        marker.display()
    );
    true
}

/// Replaces the addresses that members have left by the result of `update`.
pub(crate) fn update_left_addresses(
    data: &Path,
    update: impl FnOnce(&BTreeSet<String>) -> BTreeSet<String>,
) -> std::io::Result<()> {
    let file = database(data).join(LEFT_ADDRESSES);
    let text = std::fs::read_to_string(&file).unwrap_or_default();
    let known = text.split_whitespace().map(str::to_owned).collect();

    match update(&known) {
        left if left == known => Ok(()),
        left if left.is_empty() => std::fs::remove_file(file),
        left => write_synced(&file, &Vec::from_iter(left).join("\n")),
    }
}

/// Returns whether other brokers can replace everything in this broker's store.
pub type CanReplace = Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

/// Result of opening a store.
pub struct Opened {
    /// The store.
    pub store: Arc<RocksStore>,
    /// True if a damaged store was renamed and this one is empty.
    pub rebuilt: bool,
}

/// Opens the store of a data folder. The store of a removed broker is renamed first. A damaged
/// store is renamed if the other brokers `can_replace` it. A store whose log lacks synced writes is
/// opened as it is if `accepted` names the last of them.
pub async fn open(
    data: &Path,
    accepted: Option<u64>,
    memory: space::StoreMemory,
    can_replace: CanReplace,
) -> anyhow::Result<Opened> {
    match format(data) {
        Ok(Some(_)) => {}
        Ok(None) => write_synced(&data.join(FORMAT_FILE), &FIRST_FORMAT.to_string())
            .with_context(|| format!("cannot write to {}", data.display()))?,
        Err(error @ FormatError::Newer { .. }) => exit::too_old(error),
        Err(error) => return Err(error.into()),
    }
    let path = database(data);
    retire_if_removed(data)?;
    let open = |accepted| {
        let path = path.clone();
        tokio::task::spawn_blocking(move || {
            create(&path).map_err(|e| StoreError::Io(format!("{}: {e}", path.display())))?;
            RocksStore::open_within(&path, accepted, memory)
        })
    };
    let damage = match RocksStore::noted_damage(&path) {
        Some(what) => Err(StoreError::Corrupt(what)),
        None => open(accepted).await?,
    };
    let cannot = || format!("cannot open the data in {}", data.display());
    let error = match damage {
        Ok(store) => return Ok(Opened { store: Arc::new(store), rebuilt: false }),
        Err(error) if !error.is_damage() => return Err(error).with_context(cannot),
        Err(error) => error,
    };
    if stays_replaceable(&can_replace).await {
        tracing::error!(
            %error,
            "the store is damaged; renaming it and rebuilding from the other brokers"
        );
        retire(data, &format!("its store was damaged: {error}"))?;
        let store = Arc::new(open(None).await?.with_context(cannot)?);
        return Ok(Opened { store, rebuilt: true });
    }
    // a store that opens despite its damage serves what can be read
    let store = match open(accepted).await? {
        Ok(store) => store,
        Err(error) => return Err(error).with_context(|| remedy(data)),
    };
    if accepted.is_some() {
        tracing::error!(
            "loss of acknowledged records accepted; using the log as far as it can be read"
        );
    }
    Ok(Opened { store: Arc::new(store), rebuilt: false })
}

/// Asks twice. Another broker with a damaged store may have stopped at the same time, and counts as
/// running until the others notice its silence.
async fn stays_replaceable(can_replace: &CanReplace) -> bool {
    if !can_replace().await {
        return false;
    }
    tokio::time::sleep(Duration::from_millis(weir_core::node::status::SILENCE_MS + 500)).await;
    can_replace().await
}

/// Returns a file without which no store opens, if it is missing: `CURRENT`, or the manifest that
/// it names.
fn missing_file(path: &Path) -> Option<PathBuf> {
    let current = path.join("CURRENT");
    let Ok(name) = std::fs::read_to_string(&current) else { return Some(current) };
    Some(path.join(name.trim())).filter(|manifest| !manifest.exists())
}

/// Describes the damage of a store that does not open, and the possible remedies.
fn remedy(data: &Path) -> String {
    let path = database(data);
    if let Some(missing) = missing_file(&path) {
        return format!(
            "{} is missing, and no majority of other brokers can replace the data. Restart once \
             they are reachable, restore the file from a copy, or move the folder away to start \
             with an empty store",
            missing.display()
        );
    }
    let log = torn::damaged_log(&path)
        .map_or(String::new(), |file| format!(" (damaged: {})", file.display()));
    let accept = synced::read(&path).map_or(String::new(), |mark| {
        format!(
            ", start once with --accept-loss {} to continue without the records that are lost \
             (a cluster then treats the volume as rolled back; see the runbook)",
            mark.sequence
        )
    });
    format!(
        "the data in {} is damaged{log}, and no majority of other brokers can replace it. \
         Restart once they are reachable and no topic has its only replica here, \
         restore the damaged file from a copy \
         (`weir-broker verify {}` names it){accept}, \
         or move the folder away to start with an empty store",
        data.display(),
        data.display()
    )
}

/// Monitors the store for damage. Once other brokers can replace it, the process exits, and the
/// next start renames the store. Until then the broker serves what can be read.
pub async fn watch(
    store: Weak<RocksStore>,
    driver: Driver,
    metrics: Arc<Metrics>,
    can_replace: CanReplace,
) {
    let mut reported = false;
    while driver.inspect(|_| ()).await.is_ok()
        && let Some(store) = store.upgrade()
    {
        let used = store.memory_used();
        metrics.memory.used.with_label_values(&["memtables"]).set(used.memtables as i64);
        metrics.memory.used.with_label_values(&["block_cache"]).set(used.block_cache as i64);
        let statistics = store.statistics();
        metrics.store.pending_compaction_bytes.set(statistics.pending_compaction_bytes as i64);
        metrics.store.live_bytes.set(statistics.live_bytes as i64);
        metrics.store.blob_bytes.set((store.blob_bytes() + store.payload_bytes().held) as i64);
        metrics.store.set_stalled(statistics.stalled.unwrap_or_default());

        let damage = store.damage().map(str::to_owned);
        drop(store);

        if let Some(what) = &damage {
            if !reported {
                reported = true;
                metrics.store_damaged(what);
                driver.report_damage(METADATA_GROUP, StoreError::Corrupt(what.clone()));

                // Two damaged brokers that stop together both have to keep their stores.
                tokio::time::sleep(ASK_EVERY.mul_f64(fastrand::f64())).await;
            }
            if can_replace().await {
                output::note(format_args!(
                    "weir-broker: the store is damaged ({what}); \
                     restarting to rebuild it from the other brokers"
                ));
                exit::exit(EXIT_RESTART);
            }
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Renames the store of a broker that has exited after its removal.
fn retire_if_removed(data: &Path) -> anyhow::Result<()> {
    let reason_in = |folder: &Path| read(folder, REMOVED).map_err(anyhow::Error::msg);
    let Some(why) = reason_in(data)?.or(reason_in(&database(data))?) else { return Ok(()) };
    retire(data, &why)?;

    // A person may put the renamed store back.
    let renamed = renamed_stores(data).pop().map(|(_, store)| store);
    let markers = renamed.iter().map(PathBuf::as_path).chain([data]).map(|at| at.join(REMOVED));
    for marker in markers.filter(|marker| marker.exists()) {
        std::fs::remove_file(&marker)?;
        sync_parent(&marker)?;
    }
    Ok(())
}

/// Renames the store of a data folder.
fn retire(data: &Path, why: &str) -> anyhow::Result<()> {
    let path = database(data);
    if !path.exists() {
        return Ok(());
    }
    write_synced(&data.join(WHY_RENAMED), &why.replace('\n', " "))?;
    let last = renamed_stores(data).last().map_or(0, |(number, _)| *number);
    let moved_to = data.join(format!("{RENAMED}{}", last.saturating_add(1)));
    std::fs::rename(&path, &moved_to)
        .and_then(|()| sync_parent(&path))
        .with_context(|| format!("cannot rename {}", path.display()))?;
    tracing::warn!(to = %moved_to.display(), "store renamed; keep it while records are missing");
    Ok(())
}

/// Renamed stores with their numbers, the oldest first.
pub(crate) fn renamed_stores(data: &Path) -> Vec<(u32, PathBuf)> {
    let number = |path: &Path| path.file_name()?.to_str()?.strip_prefix(RENAMED)?.parse().ok();
    let entries = std::fs::read_dir(data).into_iter().flatten().flatten().map(|e| e.path());
    let found = entries.filter_map(|path| Some((number(&path)?, path)));
    let mut stores: Vec<(u32, PathBuf)> = found.collect();
    stores.sort();
    stores
}

/// Size of the files of a store.
pub(crate) fn store_bytes(store: &Path) -> u64 {
    let files = std::fs::read_dir(store).into_iter().flatten().flatten();
    files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

/// Sizes of the renamed stores in bytes, the oldest store first.
fn renamed_sizes(data: &Path) -> Vec<(u64, PathBuf)> {
    let sized = |(_, store): (u32, PathBuf)| (store_bytes(&store), store);
    renamed_stores(data).into_iter().map(sized).collect()
}

/// Measures the renamed stores. Warns while there are any and the disk has little space, because it
/// may be full before the broker is rebuilt. The broker cannot know whether a renamed store has the
/// last copy of a record, so that only an administrator may delete it.
pub async fn watch_renamed(data: PathBuf, metrics: Arc<Metrics>) {
    let mut warned: Option<Instant> = None;
    loop {
        let folder = data.clone();
        let stores = tokio::task::spawn_blocking(move || renamed_sizes(&folder)).await;
        let stores = stores.unwrap_or_default();
        metrics.renamed_bytes.set(stores.iter().map(|(bytes, _)| *bytes as i64).sum());
        let is_low = space::of(&data).is_some_and(|(free, whole)| free < whole / FREE_PART_MIN);
        if is_low && warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            for (bytes, store) in stores {
                warned = Some(Instant::now());
                tracing::warn!(
                    store = %store.display(),
                    bytes,
                    "the disk has little space; \
                     delete this earlier store once no partition misses records"
                );
            }
        }
        tokio::time::sleep(MEASURE_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_else_has_the_name_of_a_file_is_refused_by_its_path() {
        let data = tempfile::tempdir().unwrap();
        let path = database(data.path());
        std::fs::create_dir(&path).unwrap();
        let names =
            [FORMAT_FILE, CLUSTER, REMOVED, WHY_RENAMED, RESERVE].map(|n| data.path().join(n));
        assert_eq!(check(data.path()), Ok(()));
        for path in names.iter().chain(&[path.join("CURRENT"), path.join("SYNCED")]) {
            std::os::unix::fs::symlink("/dev/zero", path).unwrap();
            let refusal = format!("{} is not a regular file; move it away", path.display());
            assert_eq!(check(data.path()), Err(refusal));
            std::fs::remove_file(path).unwrap();
        }
        for path in names {
            let pipe = std::process::Command::new("mkfifo").arg(&path).status().unwrap();
            assert!(pipe.success() && check(data.path()).is_err(), "{}", path.display());
            std::fs::remove_file(&path).unwrap();
            std::fs::create_dir(&path).unwrap();
            assert!(check(data.path()).is_err(), "{}", path.display());
            std::fs::remove_dir(&path).unwrap();
        }
        assert_eq!((cluster_id(data.path()), check(data.path())), (String::new(), Ok(())));
    }

    #[test]
    fn a_removal_renames_only_the_store_that_it_concerns_and_only_once() {
        let folder = tempfile::tempdir().unwrap();
        let (data, store) = (folder.path(), database(folder.path()));
        let removed = data.join("removed-store");
        std::fs::create_dir(&store).unwrap();
        std::fs::create_dir(&removed).unwrap();
        write_synced(&removed.join(REMOVED), "why").unwrap();
        let is_renamed = || retire_if_removed(data).map(|()| !store.exists()).unwrap();

        assert!(!is_renamed());
        std::fs::rename(&removed, &store).unwrap();
        assert!(is_renamed());
        std::fs::rename(data.join("db.renamed-1"), &store).unwrap();
        assert!(!is_renamed());

        write_synced(&data.join(REMOVED), "by an earlier version").unwrap();
        assert!(is_renamed() && !data.join(REMOVED).exists());
    }

    #[test]
    fn a_path_without_access_is_named_with_the_user_who_needs_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        // also root may not execute it
        let refusal = check_access(file.path(), Access::EXEC_OK).unwrap_err();
        let wanted = format!("needs access to {}: Permission denied", file.path().display());
        assert!(refusal.contains(&wanted), "{refusal}");
    }

    #[test]
    fn a_broker_with_a_damaged_cluster_id_does_not_count_as_one_without() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(CLUSTER), [0xff, 0xfe]).unwrap();
        assert!(!cluster_id(data.path()).is_empty(), "it would form another cluster");
    }

    #[test]
    fn a_missing_file_is_named_without_an_offer_that_does_not_help() {
        let data = tempfile::tempdir().unwrap();
        let path = database(data.path());
        drop(RocksStore::open(&path).unwrap());
        assert!(remedy(data.path()).contains("--accept-loss"));
        let manifest = std::fs::read_to_string(path.join("CURRENT")).unwrap();
        for name in [manifest.trim(), "CURRENT"] {
            std::fs::remove_file(path.join(name)).unwrap();
            let text = remedy(data.path());
            assert!(text.contains(&format!("db/{name} is missing")), "{text}");
            assert!(!text.contains("--accept-loss"), "{text}");
        }
    }

    #[test]
    fn renamed_stores_are_in_the_order_of_their_age_also_after_one_was_deleted() {
        let data = tempfile::tempdir().unwrap();
        let numbers = || renamed_stores(data.path()).iter().map(|(n, _)| *n).collect::<Vec<_>>();
        for _ in 0..11 {
            std::fs::create_dir(database(data.path())).unwrap();
            retire(data.path(), "test").unwrap();
        }
        assert_eq!(numbers(), (1..=11).collect::<Vec<_>>());
        std::fs::remove_dir(&renamed_stores(data.path())[0].1).unwrap();
        std::fs::create_dir(database(data.path())).unwrap();
        retire(data.path(), "test").unwrap();
        assert_eq!(numbers(), (2..=12).collect::<Vec<_>>());
    }

    #[test]
    fn the_size_of_a_renamed_store_is_that_of_its_files() {
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir(database(data.path())).unwrap();
        std::fs::write(database(data.path()).join("000001.sst"), [0; 500]).unwrap();
        std::fs::write(database(data.path()).join("000002.log"), [0; 7]).unwrap();
        retire(data.path(), "test").unwrap();
        assert_eq!(renamed_sizes(data.path()), [(507, data.path().join(format!("{RENAMED}1")))]);
    }
}
