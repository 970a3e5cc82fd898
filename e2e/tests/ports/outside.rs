//! A machine outside of Kubernetes: a network namespace with a link to node 0. It has routes to
//! that node and to the load balancers, but none to pods or ClusterIPs, and no DNS.

use anyhow::{Context as _, ensure};
use std::process::Stdio;
use tempfile::TempDir;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use weir_e2e::{HOST, shell};

/// The first three bytes of the load balancers' addresses.
pub(super) const LOAD_BALANCERS: &str = "10.202.0";

pub(super) struct OutsideMachine {
    /// The process that keeps the namespace, and with it the link.
    holder: Child,
    folder: TempDir,
}

impl OutsideMachine {
    /// Starts a machine in the network whose addresses begin with these three bytes.
    pub(super) async fn start(network: &str) -> anyhow::Result<Self> {
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "sh", "-c", "echo; exec cat"]).kill_on_drop(true);
        let mut holder = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        holder.stdout.as_mut().context("a pipe")?.read_u8().await.context("unshare")?;

        let pid = holder.id().context("a process")?;
        shell(&format!(
            "ip link add out{pid} type veth peer name eth0 netns {pid}
             ip addr add {network}.1/24 dev out{pid}
             ip link set out{pid} up"
        ))
        .await?;

        let machine = Self { holder, folder: tempfile::tempdir()? };
        let routes = format!(
            "ip addr add {network}.2/24 dev eth0
             ip link set eth0 up
             ip route add {HOST} via {network}.1
             ip route add {LOAD_BALANCERS}.0/24 via {network}.1"
        );
        machine.write("hosts", "")?;
        machine.run(&routes).await?;
        Ok(machine)
    }

    /// Writes a file into the folder of [`Self::run`]. The file `hosts` is the machine's `/etc/hosts`.
    pub(super) fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        Ok(std::fs::write(self.folder.path().join(name), text)?)
    }

    /// Runs a script for at most two minutes, with `weir` on the PATH, and returns its output.
    pub(super) async fn run(&self, script: &str) -> anyhow::Result<String> {
        let pid = self.holder.id().context("a process")?;
        let path = format!("{}:{}", weir_harness::programs().display(), std::env::var("PATH")?);

        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{pid}/ns/net"));
        command.args(["unshare", "--mount", "timeout", "120", "bash", "-ec"]);
        command.arg(format!("mount --bind hosts /etc/hosts\n{script}"));
        command.env_clear().env("PATH", path).current_dir(&self.folder).stdin(Stdio::null());
        let output = command.output().await?;

        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let messages = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{script}: {}: {messages}{printed}", output.status);
        Ok(printed)
    }
}
