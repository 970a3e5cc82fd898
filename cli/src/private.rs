//! Files that only their owner can read.

use anyhow::Context as _;
use std::fs::{DirBuilder, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Replaces a file atomically, and creates its folder if necessary.
pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let write = || {
        DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
        let new = path.with_added_extension("new");
        let _ = std::fs::remove_file(&new); // left by a crash
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new)?;
        file.write_all(content.as_ref())?;
        file.sync_all()?;
        std::fs::rename(new, path)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// Reads a file, which is created first if it does not exist.
pub(crate) fn read_or(
    path: &Path,
    create: impl FnOnce() -> anyhow::Result<Vec<u8>>,
) -> anyhow::Result<Vec<u8>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let content = create()?;
            write(path, &content)?;
            Ok(content)
        }
        read => read.with_context(|| format!("cannot read {}", path.display())),
    }
}
