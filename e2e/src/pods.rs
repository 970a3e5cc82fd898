//! Pods that do nothing, and lend their network to programs of this machine. NetworkPolicies treat
//! such a program as that pod. This needs the cluster that `make e2e` started.

use crate::{Kubernetes, LONG, apply, container};
use anyhow::{Context as _, bail};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, ResourceExt as _};
use serde_json::json;
use std::path::PathBuf;
use tokio::process::Command;
use weir_harness::Process;

/// The network namespace of a pod.
pub struct PodNetwork {
    /// Address of the pod.
    pub ip: String,
    file: PathBuf,
}

impl PodNetwork {
    /// Starts a pod in an existing namespace.
    pub async fn start(k: &Kubernetes, namespace: &str, name: &str) -> anyhow::Result<Self> {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "terminationGracePeriodSeconds": 1,
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{"name": "pause", "image": "weir/pause:1", "securityContext":
                {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}],
        }});
        // refused until the namespace has its ServiceAccount
        let create = async || Ok(apply(&k.client, namespace, &pod.to_string()).await?);
        k.until_ok(&format!("pod {name} is created"), LONG, create).await?;
        let pods: Api<Pod> = Api::namespaced(k.client.clone(), namespace);
        let running = async || {
            let pod = pods.get(name).await.ok()?;
            let ip = pod.status.as_ref()?.pod_ip.clone()?;
            container(&pod)?.ready.then_some((ip, pod.uid()?))
        };
        k.until(&format!("pod {name} runs"), LONG, &running).await?;
        let (ip, uid) = running().await.context("a running pod")?;
        let process = processes(&uid, "pause").pop().context("a process of the pod")?;
        Ok(Self { ip, file: process.file("ns/net") })
    }

    /// Returns a command that runs a program in the pod's network, with the files of this machine.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.file.display())).arg(program).kill_on_drop(true);
        command
    }

    /// Returns true if a TCP connection is accepted, and false if it is refused.
    pub async fn connects(&self, ip: &str, port: u16) -> anyhow::Result<bool> {
        let mut bash = self.command("bash");
        bash.env("LC_ALL", "C").args(["-c", &format!("exec 3<>/dev/tcp/{ip}/{port}")]);
        let said = bash.output().await?;
        let error = String::from_utf8_lossy(&said.stderr);
        if !said.status.success() && !error.contains("Connection refused") {
            bail!("connecting to port {port} of {ip}: {error}");
        }
        Ok(said.status.success())
    }
}

/// Returns the processes of a program in a pod, as this machine sees them.
pub(crate) fn processes(pod_uid: &str, program: &str) -> Vec<Process> {
    let is_program =
        |p: &Process| p.arguments().first().is_some_and(|path| path.ends_with(program));
    Process::all().filter(|p| p.read("cgroup").contains(pod_uid)).filter(is_program).collect()
}
