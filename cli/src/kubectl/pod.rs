//! Runs `weir` in a pod that meets the restricted profile.

use super::account::{Account, output_of};
use crate::Exit;
use crate::consume::Stop;
use anyhow::Context as _;
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// Time within which the pod must start, and within which its end must be reported.
const CHANGES_WITHIN: Duration = Duration::from_secs(180);
/// Interval at which its status is read.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Attaching also fails if `weir` has just ended. Its log then ends within this time.
const LOG_ENDS_WITHIN: Duration = Duration::from_secs(5);
/// Name of the container that runs `weir`.
const CONTAINER: &str = "weir";
/// Name of the broker's container in its pod.
const BROKER_CONTAINER: &str = "broker";

/// Runs the pod to its end or until an interrupt, and deletes it. Fails with its exit code.
pub(super) async fn run(account: &Account, arguments: Vec<String>) -> anyhow::Result<()> {
    let Account { flags, namespace, .. } = account;
    let name = format!("weir-run-{:08x}", fastrand::u32(..));
    let reads_input = arguments.iter().any(|word| word == "publish" || word == "-");
    let cluster = Cluster::read(account).await?;
    let pod = manifest(account, &cluster, &name, &arguments, reads_input).to_string();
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

/// What the pod takes from its cluster.
struct Cluster {
    /// Spec of the brokers' pods.
    brokers: Value,
    ca: String,
    server: String,
}

impl Cluster {
    async fn read(account: &Account) -> anyhow::Result<Self> {
        let flags = &account.flags;
        let brokers = match &flags.image {
            Some(image) => json!({"containers": [{"name": BROKER_CONTAINER, "image": image}]}),
            None => {
                let (namespace, cluster) = &flags.cluster;
                let set = format!("statefulset/{cluster}-broker");
                let spec = flags.field(namespace, &set, ".spec.template.spec").await;
                let remedy = "cannot read the image of the brokers; set --cluster or --image";
                serde_json::from_str(&spec.context(remedy)?)?
            }
        };
        Ok(Self { brokers, ca: account.ca().await?, server: flags.server().await? })
    }
}

/// Returns the element of a list with a name, or null. Service meshes add containers to pods.
fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|item| item["name"] == name).unwrap_or(&Value::Null)
}

/// Returns the user's labels or annotations, with one of our own.
fn with_entry(given: &[(String, String)], key: &str, value: &str) -> Value {
    let given = given.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    given.chain([(key, value)]).collect()
}

fn manifest(
    account: &Account,
    Cluster { brokers, ca, server }: &Cluster,
    name: &str,
    arguments: &[String],
    reads_input: bool,
) -> Value {
    let flags = &account.flags;
    let labels = with_entry(&flags.pod_label, "app.kubernetes.io/name", "weir-run");
    // The CA is an annotation, because the namespace may have no copy of the ConfigMap.
    let annotations = with_entry(&flags.pod_annotation, "weir.dev/ca", ca);
    let field = json!({"fieldPath": "metadata.annotations['weir.dev/ca']"});
    let sources = json!([
        {"serviceAccountToken": {"audience": flags.audience(), "path": "token"}},
        {"downwardAPI": {"items": [{"path": "ca.crt", "fieldRef": field}]}},
    ]);
    let broker = named(&brokers["containers"], BROKER_CONTAINER);
    // Kubernetes expands $(NAME) in arguments.
    let arguments: Vec<_> = arguments.iter().map(|word| word.replace('$', "$$")).collect();
    let container = json!({
        "name": CONTAINER, "image": broker["image"], "imagePullPolicy": broker["imagePullPolicy"],
        "command": ["/usr/local/bin/weir"], "args": arguments,
        "stdin": reads_input, "stdinOnce": reads_input,
        "env": [{"name": "WEIR_SERVER", "value": server}],
        "volumeMounts": [{"name": "weir", "mountPath": weir_client::POD_VOLUME, "readOnly": true}],
        "securityContext": {"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"]}},
        // a quota of requests refuses pods without them
        "resources": {"requests": {"cpu": "50m", "memory": "48Mi"}},
    });
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": account.namespace,
            "labels": labels, "annotations": annotations},
        "spec": {
            "restartPolicy": "Never", "serviceAccountName": account.name,
            "automountServiceAccountToken": false, "enableServiceLinks": false,
            "imagePullSecrets": brokers["imagePullSecrets"],
            "nodeSelector": brokers["nodeSelector"], "tolerations": brokers["tolerations"],
            // the image has a numeric user, and OpenShift assigns one of the namespace's range
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [container],
            "volumes": [{"name": "weir", "projected": {"sources": sources}}],
        },
    })
}

async fn follow(account: &Account, object: &str, reads_input: bool) -> anyhow::Result<()> {
    let Account { flags, namespace, .. } = account;
    wait_for(account, object, "start", |status| (status["phase"] != "Pending").then_some(()))
        .await?;
    // The output is taken from the log, because attaching misses its beginning.
    let mut attach = flags.kubectl(&["attach", object, "-n", namespace, "-c", CONTAINER]);
    attach.args(["--stdin", "--quiet"]).stdin(Stdio::inherit()).stdout(Stdio::null());
    let mut log = flags.kubectl(&["logs", object, "-n", namespace, "-c", CONTAINER, "--follow"]);
    relay(object, reads_input.then_some(&mut attach), &mut log).await?;
    match wait_for(account, object, "end", exit_code).await? {
        0 => Ok(()),
        code => Err(Exit(code.try_into().unwrap_or(1)).into()),
    }
}

/// Runs the commands for the input and the output of a pod, until its output ends.
async fn relay(
    object: &str,
    attach: Option<&mut Command>,
    log: &mut Command,
) -> anyhow::Result<()> {
    // Its standard error repeats that of the pod, and ends with kubectl's own error.
    let input = attach.map(|attach| attach.stderr(Stdio::piped()).spawn()).transpose()?;
    let input_is_lost = async {
        let ended = input?.wait_with_output().await.ok().filter(|end| !end.status.success())?;
        tokio::time::sleep(LOG_ENDS_WITHIN).await;
        Some(String::from_utf8_lossy(&ended.stderr).into_owned())
    };
    tokio::select! {
        log = log.status() => anyhow::ensure!(log?.success(), "the output of {object} is incomplete"),
        Some(said) = input_is_lost => {
            let cause = said.lines().next_back().unwrap_or_default();
            anyhow::bail!("cannot pass the input to {object}: {cause}")
        }
    }
    Ok(())
}

/// Returns the exit code of `weir` from the status of its pod.
fn exit_code(status: &Value) -> Option<u64> {
    named(&status["containerStatuses"], CONTAINER)["state"]["terminated"]["exitCode"].as_u64()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubectl::Plugin;
    use crate::kubectl::account::entry;
    use clap::Parser as _;

    fn pod(flags: &[&str], brokers: Value) -> Value {
        let line = [&["kubectl-weir"], flags, &["run", "--", "x"]].concat();
        let flags = Plugin::try_parse_from(line).unwrap().flags;
        let account = Account { flags, namespace: "shop".into(), name: "default".into() };
        let cluster = Cluster { brokers, ca: "CA".into(), server: "weir:7420".into() };
        manifest(&account, &cluster, "weir-run-1", &[], false)
    }

    #[test]
    fn the_pod_has_the_image_and_the_nodes_of_the_brokers_and_no_fixed_user() {
        let brokers = json!({
            "containers": [{"name": "agent", "image": "other"}, {"name": "broker", "image": "weir"}],
            "securityContext": {"runAsUser": 65532},
            "imagePullSecrets": [{"name": "registry"}],
            "nodeSelector": {"kubernetes.io/arch": "arm64"},
            "tolerations": [{"key": "pool", "operator": "Exists"}],
        });
        let pod = pod(&[], brokers.clone());
        assert_eq!(pod["spec"]["containers"][0]["image"], "weir");
        for field in ["imagePullSecrets", "nodeSelector", "tolerations"] {
            assert_eq!(pod["spec"][field], brokers[field]);
        }
        assert_eq!(pod["spec"]["securityContext"]["runAsNonRoot"], true);
        assert!(!pod.to_string().contains("runAsUser"), "{pod}");
    }

    #[test]
    fn labels_and_annotations_are_added_and_cannot_replace_the_ca() {
        let flags =
            ["--pod-label=a/b=false", "--pod-annotation=c=d=e", "--pod-annotation=weir.dev/ca="];
        let metadata = &pod(&flags, Value::Null)["metadata"];
        assert_eq!(
            metadata["labels"],
            json!({"a/b": "false", "app.kubernetes.io/name": "weir-run"})
        );
        assert_eq!(metadata["annotations"], json!({"c": "d=e", "weir.dev/ca": "CA"}));
        for wrong in ["", "key", "=value"] {
            assert!(entry(wrong).unwrap_err().starts_with("use KEY=VALUE"), "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_failed_attach_is_an_error_unless_the_pod_has_ended() {
        let shell = |line: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", line]).kill_on_drop(true);
            shell
        };
        let mut refused = shell("echo forbidden >&2; exit 1");
        let waits = relay("pod/a", Some(&mut refused), &mut shell("exec sleep 600")).await;
        assert_eq!(waits.unwrap_err().to_string(), "cannot pass the input to pod/a: forbidden");
        relay("pod/a", Some(&mut refused), &mut shell("sleep 0.1")).await.unwrap();
    }

    #[test]
    fn the_exit_code_is_that_of_weir_while_a_sidecar_runs() {
        let status = json!({"containerStatuses": [
            {"name": "istio-proxy", "state": {"running": {}}},
            {"name": "weir", "state": {"terminated": {"exitCode": 3}}},
        ]});
        assert_eq!((exit_code(&status), exit_code(&json!({}))), (Some(3), None));
    }
}
