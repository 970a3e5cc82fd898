//! Runs `weir` in a pod that meets the restricted profile.

use super::{Account, output_of};
use crate::Exit;
use crate::consume::Stop;
use anyhow::Context as _;
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt as _;

/// Time within which the pod must start, and within which its end must be reported.
const CHANGES_WITHIN: Duration = Duration::from_secs(180);
/// Interval at which its status is read.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Runs the pod to its end or until an interrupt, and deletes it. Fails with its exit code.
pub(super) async fn run(account: &Account, arguments: Vec<String>) -> anyhow::Result<()> {
    let Account { flags, namespace, .. } = account;
    let name = format!("weir-run-{:08x}", fastrand::u32(..));
    let reads_input = arguments.iter().any(|word| word == "publish" || word == "-");
    let pod = manifest(account, &name, arguments, reads_input).await?.to_string();
    let mut stop = Stop::new()?;
    let mut create = flags.kubectl(&["create", "-f", "-"]);
    let mut create = create.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
    create.stdin.take().expect("piped").write_all(pod.as_bytes()).await?;
    anyhow::ensure!(create.wait().await?.success(), "the pod was not created");
    let object = format!("pod/{name}");
    let ended = tokio::select! {
        ended = follow(account, &object, reads_input) => ended,
        () = stop.requested() => Err(anyhow::anyhow!("interrupted")),
    };
    let mut delete = flags.kubectl(&["delete", &object, "-n", namespace, "--wait=false"]);
    ended.and(output_of(&mut delete).await.map(drop))
}

async fn manifest(
    account: &Account,
    name: &str,
    arguments: Vec<String>,
    reads_input: bool,
) -> anyhow::Result<Value> {
    let flags = &account.flags;
    let brokers = match &flags.image {
        Some(image) => json!({"containers": [{"image": image}]}),
        None => {
            let (namespace, cluster) = &flags.cluster;
            let set = format!("statefulset/{cluster}-broker");
            let spec = flags.field(namespace, &set, ".spec.template.spec").await;
            let remedy = "cannot read the image of the brokers; set --cluster or --image";
            serde_json::from_str(&spec.context(remedy)?)?
        }
    };
    // The CA is an annotation, because the namespace may have no copy of the ConfigMap.
    let (ca, server) = (account.ca().await?, flags.server().await?);
    let field = json!({"fieldPath": "metadata.annotations['weir.dev/ca']"});
    let sources = json!([
        {"serviceAccountToken": {"audience": flags.audience(), "path": "token"}},
        {"downwardAPI": {"items": [{"path": "ca.crt", "fieldRef": field}]}},
    ]);
    let broker = &brokers["containers"][0];
    // Kubernetes expands $(NAME) in arguments.
    let arguments: Vec<_> = arguments.iter().map(|word| word.replace('$', "$$")).collect();
    let container = json!({
        "name": "weir", "image": broker["image"], "imagePullPolicy": broker["imagePullPolicy"],
        "command": ["/usr/local/bin/weir"], "args": arguments,
        "stdin": reads_input, "stdinOnce": reads_input,
        "env": [{"name": "WEIR_SERVER", "value": server}],
        "volumeMounts": [{"name": "weir", "mountPath": weir_client::POD_VOLUME, "readOnly": true}],
        "securityContext": {"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"]}},
    });
    Ok(json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": account.namespace,
            "labels": {"app.kubernetes.io/name": "weir-run"}, "annotations": {"weir.dev/ca": ca}},
        "spec": {
            "restartPolicy": "Never", "serviceAccountName": account.name,
            "automountServiceAccountToken": false, "enableServiceLinks": false,
            "imagePullSecrets": brokers["imagePullSecrets"],
            "securityContext": {"runAsNonRoot": true, "runAsUser": 65532,
                "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [container],
            "volumes": [{"name": "weir", "projected": {"sources": sources}}],
        },
    }))
}

async fn follow(account: &Account, object: &str, reads_input: bool) -> anyhow::Result<()> {
    let Account { flags, namespace, .. } = account;
    wait_for(account, object, "start", |status| (status["phase"] != "Pending").then_some(()))
        .await?;
    // The output is taken from the log, because attaching misses its beginning.
    let mut attach = flags.kubectl(&["attach", object, "-n", namespace, "--stdin", "--quiet"]);
    attach.stdin(Stdio::inherit()).stdout(Stdio::null());
    let _input = reads_input.then(|| attach.spawn()).transpose()?;
    let log = flags.kubectl(&["logs", object, "-n", namespace, "--follow"]).status().await?;
    anyhow::ensure!(log.success(), "the output of {object} is incomplete");
    let code =
        |status: &Value| status["containerStatuses"][0]["state"]["terminated"]["exitCode"].as_u64();
    match wait_for(account, object, "end", code).await? {
        0 => Ok(()),
        code => Err(Exit(code.try_into().unwrap_or(1)).into()),
    }
}

/// Reads the status of the pod until `find` returns a value.
async fn wait_for<T>(
    account: &Account,
    object: &str,
    event: &str,
    find: impl Fn(&Value) -> Option<T>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        let status = account.flags.field(&account.namespace, object, ".status").await?;
        if let Some(found) = find(&serde_json::from_str(&status)?) {
            return Ok(found);
        }
        anyhow::ensure!(started.elapsed() < CHANGES_WITHIN, "{object} did not {event}: {status}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
