//! The folder of a stopped broker, for commands that read it without changing it.

use crate::data_dir;
use anyhow::bail;
use rustix::fs::FlockOperation;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// No broker starts on the folder until this value is dropped.
pub(crate) struct StoppedFolder {
    /// The folder of its store.
    pub(crate) database: PathBuf,
    /// Empty for a broker without a cluster.
    pub(crate) cluster_id: String,
    _lock: Option<std::fs::File>,
}

impl StoppedFolder {
    /// Fails if a broker uses the folder, or if it has no store that this program can read. The
    /// folder may also be a renamed or moved store.
    pub(crate) fn open(folder: &Path) -> anyhow::Result<Self> {
        weir_store::processor::check().map_err(anyhow::Error::msg)?;
        let data = data_dir::containing(folder);
        let path = if data == folder { data_dir::database(data) } else { folder.to_owned() };
        if let Err(error) = path.read_dir()
            && error.kind() == ErrorKind::PermissionDenied
        {
            bail!("{}: {error}; run this command as the owner of the folder", path.display());
        }
        if !path.is_dir() {
            let brokers = brokers_in(data);
            if !brokers.is_empty() {
                bail!(
                    "{} has the folders of several brokers; check each of them: {}",
                    data.display(),
                    brokers.join(", ")
                );
            }
            bail!("{} is not the folder of a broker: it has no {}", data.display(), path.display());
        }
        data_dir::format(data)?;
        data_dir::check_database(&path).map_err(anyhow::Error::msg)?;
        Ok(Self { _lock: lock(&path)?, database: path, cluster_id: data_dir::cluster_id(data) })
    }
}

/// Folders in which `weir serve --brokers N` keeps the data of its brokers.
fn brokers_in(data: &Path) -> Vec<String> {
    let folders = std::fs::read_dir(data).into_iter().flatten().flatten().map(|e| e.path());
    let brokers = folders.filter(|folder| data_dir::database(folder).is_dir());
    let mut names: Vec<String> = brokers.map(|folder| folder.display().to_string()).collect();
    names.sort();
    names
}

/// The lock that a running broker holds; taken for as long as the folder is read, without writing
/// to its file.
fn lock(path: &Path) -> anyhow::Result<Option<std::fs::File>> {
    let Ok(file) = std::fs::File::open(path.join("LOCK")) else { return Ok(None) };
    if rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockShared).is_err() {
        bail!("a broker runs on {}: stop it first", path.display());
    }
    Ok(Some(file))
}
