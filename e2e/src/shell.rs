//! A shell for the commands that the manual prints.

use crate::{LONG, NAMESPACE, tool};
use anyhow::{Context as _, ensure};
use std::process::Stdio;
use tokio::process::Command;

/// Runs a script in an empty folder, with `kubectl`, `kubectl weir`, `helm` and `weir` on the PATH,
/// and returns its output. It ends at the first command that fails, and the error has its messages.
pub async fn shell(script: &str) -> anyhow::Result<String> {
    let plugins = tempfile::tempdir()?;
    std::os::unix::fs::symlink(weir_harness::program(), plugins.path().join("kubectl-weir"))?;
    let programs = [plugins.path().to_owned(), tool(""), weir_harness::programs()];
    let programs = programs.map(|path| path.display().to_string());
    let path = format!("{}:{}", programs.join(":"), std::env::var("PATH")?);

    let folder = tempfile::tempdir()?;
    let mut bash = Command::new("bash");
    bash.args(["-ec", script]).env("PATH", path).current_dir(&folder).kill_on_drop(true);
    let output = tokio::time::timeout(2 * LONG, bash.stdin(Stdio::null()).output()).await;
    let output = output.with_context(|| format!("{script} does not end"))??;

    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let messages = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{script}: {messages}{printed}");
    Ok(printed)
}

/// Runs kubectl in the namespace of Weir. The shell splits `line` into arguments.
pub async fn kubectl(line: &str) -> anyhow::Result<String> {
    shell(&format!("kubectl -n {NAMESPACE} {line}")).await
}
