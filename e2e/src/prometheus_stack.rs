//! The chart kube-prometheus-stack, and the values of Weir's chart for it.

use crate::repository;
use anyhow::ensure;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Name of its release, as in [`example`].
pub const RELEASE: &str = "kube-prometheus-stack";

/// Its namespace, as in [`example`].
pub const NAMESPACE: &str = "monitoring";

/// Path of the values that the manual gives.
pub fn example() -> PathBuf {
    repository().join("examples/monitoring/kube-prometheus-stack.yaml")
}

/// Folder into which scripts install tools.
pub fn cache() -> PathBuf {
    let default = || weir_harness::cache_dir().join("e2e");
    std::env::var_os("WEIR_E2E_BIN").map_or_else(default, PathBuf::from)
}

/// Returns the folder of its `chart` or its `images`, which are installed if necessary.
pub fn installed(part: &str) -> anyhow::Result<PathBuf> {
    let mut script = Command::new(repository().join("e2e/prometheus-stack.sh"));
    let said = script.arg(cache()).arg(part).stderr(Stdio::inherit()).output()?;
    ensure!(said.status.success(), "e2e/prometheus-stack.sh could not install the {part}");
    Ok(String::from_utf8(said.stdout)?.trim().into())
}
