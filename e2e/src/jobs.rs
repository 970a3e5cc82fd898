//! Jobs that run the program `weir` of the image, and their credentials.

use crate::{AUDIENCE, Credentials, Kubernetes, LONG, NAMESPACE, container};
use anyhow::{Context as _, ensure};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, LogParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use std::time::Duration;

/// Folder in which clients find their credentials.
const VOLUME: &str = "/var/run/secrets/weir.dev";

impl Kubernetes {
    /// Gives later Jobs a projected volume with these sources.
    pub fn mount(&self, sources: Value) {
        self.credentials.replace(Credentials { sources, env: Vec::new() });
    }

    /// Gives later Jobs the CA and the token of their ServiceAccount. This is the default.
    pub fn mount_token(&self) {
        self.mount(json!([{"serviceAccountToken": {"audience": AUDIENCE, "path": "token",
            "expirationSeconds": 600}}, {"configMap": {"name": "weir-default-ca"}}]));
    }

    /// Gives later Jobs the CA and the client certificate of a Secret.
    pub fn mount_certificate(&self, secret: &str) {
        let files = [("WEIR_CERT_FILE", "tls.crt"), ("WEIR_KEY_FILE", "tls.key")];
        let items = files.map(|(_, key)| json!({"key": key, "path": key}));
        self.mount(json!([{"secret": {"name": secret, "items": items}},
            {"configMap": {"name": "weir-default-ca"}}]));
        let env =
            files.map(|(name, key)| json!({"name": name, "value": format!("{VOLUME}/{key}")}));
        self.credentials.borrow_mut().env = env.into();
    }

    /// Runs a Job, and returns its output. Fails with the output unless its exit code is 0.
    pub async fn run(&self, name: &str, arguments: &[&str]) -> anyhow::Result<String> {
        self.start(name, arguments).await?;
        let (succeeded, log) = self.finish(name, LONG).await?;
        ensure!(succeeded, "job {name}: {log}");
        Ok(log)
    }

    /// Reads a topic from its start in a Job, and fails unless it has this number of records. The
    /// Job runs until its log has them all, because containerd may drop the last output of a
    /// container that has ended.
    pub async fn read_records(&self, job: &str, topic: &str, count: usize) -> anyhow::Result<()> {
        let consume = ["consume", "--topic", topic, "--from=earliest", "--format=%p/%o"];
        self.start(job, &consume).await?;

        let has_all = async || {
            let log = self.output(job).await?;
            let lines = log.lines().count();
            ensure!(lines >= count, "{lines} lines, the last of which is {:?}", log.lines().last());
            Ok(())
        };
        self.until_ok(&format!("job {job} prints {count} records"), LONG, has_all).await?;

        let lines = self.output(job).await?.lines().count();
        ensure!(lines == count, "job {job} has printed {lines} lines for {count} records");

        let pod = self.pod_of(job).await.with_context(|| format!("job {job} has no pod"))?;
        self.api::<Pod>().delete(&pod.name_any(), &DeleteParams::default().grace_period(1)).await?;
        self.api::<Job>().delete(job, &DeleteParams::background()).await?;
        Ok(())
    }

    /// Starts `weir ARGUMENTS` as a Job. In the local cluster it runs on node 0, which no test
    /// stops.
    pub async fn start(&self, name: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let node = self.home.as_ref().map(|_| json!({"kubernetes.io/hostname": "node-0"}));
        let Credentials { sources, mut env } = self.credentials.borrow().clone();
        env.push(json!({"name": "WEIR_SERVER", "value": format!("default.{NAMESPACE}.svc:7420")}));
        let job: Job = serde_json::from_value(json!({
            "apiVersion": "batch/v1", "kind": "Job",
            "metadata": {"name": name, "namespace": NAMESPACE},
            "spec": {"backoffLimit": 0, "template": {"spec": {
                "restartPolicy": "Never",
                "terminationGracePeriodSeconds": LONG.as_secs(),
                "nodeSelector": node,
                "automountServiceAccountToken": false,
                "securityContext": {"runAsNonRoot": true, "runAsUser": 65532,
                    "seccompProfile": {"type": "RuntimeDefault"}},
                "volumes": [{"name": "weir", "projected": {"sources": sources}}],
                "containers": [{
                    "name": "weir", "image": self.image, "imagePullPolicy": "IfNotPresent",
                    "command": ["/usr/local/bin/weir"], "args": arguments,
                    "env": env, "volumeMounts": [{"name": "weir", "mountPath": VOLUME}],
                    "securityContext": {"allowPrivilegeEscalation": false,
                        "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]}},
                }],
            }}},
        }))?;
        self.api::<Job>().create(&PostParams::default(), &job).await?;
        self.until(&format!("job {name} started"), LONG, async || {
            let phase = self.pod_of(name).await?.status?.phase?;
            (phase != "Pending").then_some(())
        })
        .await?;
        Ok(())
    }

    async fn pod_of(&self, job: &str) -> Option<Pod> {
        let selector = ListParams::default().labels(&format!("job-name={job}"));
        self.api::<Pod>().list(&selector).await.ok()?.items.pop()
    }

    /// Returns the output of a Job so far.
    pub async fn output(&self, job: &str) -> anyhow::Result<String> {
        let pod = self.pod_of(job).await.with_context(|| format!("job {job} has no pod"))?;
        Ok(self.api::<Pod>().logs(&pod.name_any(), &LogParams::default()).await?)
    }

    /// Waits until a Job ends, and returns whether it succeeded, with its output.
    pub async fn finish(&self, name: &str, within: Duration) -> anyhow::Result<(bool, String)> {
        let exit_code = async || {
            let pod = self.pod_of(name).await?;
            Some(container(&pod)?.state.as_ref()?.terminated.as_ref()?.exit_code)
        };
        self.until(&format!("job {name} done"), within, exit_code).await?;
        let (code, log) = (exit_code().await, self.output(name).await?);
        self.api::<Job>().delete(name, &DeleteParams::background()).await?;
        Ok((code == Some(0), log))
    }

    /// Sends SIGTERM to a Job, and returns its output. Fails unless its exit code is 0.
    pub async fn stop(&self, job: &str) -> anyhow::Result<String> {
        let pod = self.pod_of(job).await.with_context(|| format!("job {job} has no pod"))?;
        // unlike a deleted pod, one whose deadline has passed keeps its log
        let expired = Patch::Merge(json!({"spec": {"activeDeadlineSeconds": 1}}));
        self.api::<Pod>().patch(&pod.name_any(), &PatchParams::default(), &expired).await?;
        let (succeeded, log) = self.finish(job, LONG).await?;
        let lines: Vec<&str> = log.lines().collect();
        ensure!(succeeded, "job {job}: {}", lines[lines.len().saturating_sub(20)..].join("\n"));
        Ok(log)
    }
}
