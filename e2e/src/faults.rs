//! Faults in the cluster that `make e2e` started. The cluster's script carries out the files that
//! are put into `commands/`.

use crate::LONG;
use anyhow::ensure;
use std::path::Path;
use weir_harness::{Signal, try_eventually};

/// Gives the cluster's script a command and waits until it is carried out.
pub async fn command(home: &Path, name: &str) -> anyhow::Result<()> {
    let file = home.join("commands").join(name);
    std::fs::write(&file, "")?;
    try_eventually(LONG, async || {
        ensure!(!file.exists(), "{name} was not carried out");
        Ok(())
    })
    .await
}

/// Sends SIGKILL to every process of this program in a pod's container, from the node.
pub fn kill_in_pod(pod_uid: &str, program: &str) -> anyhow::Result<()> {
    signal_in_pod(pod_uid, program, Signal::KILL)
}

/// Sends a signal to every process of this program in a pod's container, from the node.
pub fn signal_in_pod(pod_uid: &str, program: &str, signal: Signal) -> anyhow::Result<()> {
    let processes = crate::pods::processes(pod_uid, program);
    ensure!(!processes.is_empty(), "no {program} was found in pod {pod_uid}");
    processes.into_iter().for_each(|process| process.signal(signal));
    Ok(())
}
