//! The objects of Kubernetes that describe a cluster, as far as the user may read them. They stay
//! JSON, so that resources of other versions can be read. No Secret or ConfigMap is among them.

use super::account::Flags;
use anyhow::Context as _;
use serde_json::Value;
use std::time::Duration;

/// Time within which kubectl must end.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
const DECLARED: &str =
    "topics.weir.dev,subscriptions.weir.dev,accesspolicies.weir.dev,streamusers.weir.dev";

#[derive(Default)]
pub(super) struct Objects {
    pub(super) cluster: Value,
    /// Pods of the brokers; `None` if they cannot be read.
    pub(super) pods: Option<Vec<Value>>,
    pub(super) claims: Vec<Value>,
    /// Events about the cluster, its children and the operator, the oldest first.
    pub(super) events: Vec<Value>,
    /// Nodes of the brokers; `None` if they cannot be read.
    pub(super) nodes: Option<Vec<Value>>,
    pub(super) operators: Vec<Value>,
    /// Leases of the operators; `None` if it is unknown whether one exists.
    pub(super) leases: Option<Vec<Value>>,
    /// Topics, subscriptions, exchanges, policies and users of the cluster.
    pub(super) declared: Vec<Value>,
    /// A text for each kind that could not be read.
    pub(super) unread: Vec<String>,
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a condition, or null.
pub(super) fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    list(&object["status"]["conditions"]).iter().find(|c| c["type"] == kind).unwrap_or(&Value::Null)
}

/// Returns a time in ms since the epoch.
pub(super) fn millis(time: &Value) -> Option<u64> {
    weir_crds::time::millis(time.as_str()?).ok()
}

pub(super) fn event_ms(event: &Value) -> u64 {
    let times =
        [&event["series"]["lastObservedTime"], &event["lastTimestamp"], &event["eventTime"]];
    times.into_iter().find_map(millis).unwrap_or(0)
}

/// Returns the output of kubectl. An error is the last line of its messages.
pub(super) async fn read(flags: &Flags, arguments: &[&str]) -> anyhow::Result<String> {
    let ended = tokio::time::timeout(ANSWER_WITHIN, flags.kubectl(arguments).output()).await;
    let ended = ended.context("kubectl does not answer")?.context("cannot run kubectl")?;
    let said = String::from_utf8_lossy(&ended.stderr);
    let cause = said.trim_end().lines().next_back().unwrap_or("kubectl failed");
    anyhow::ensure!(ended.status.success(), "{cause}");
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}

/// Returns the objects that `kubectl get` prints for these words.
pub(super) async fn get(flags: &Flags, words: &str) -> anyhow::Result<Vec<Value>> {
    let line = format!("get {words} -o json");
    let printed = read(flags, &Vec::from_iter(line.split_whitespace())).await?;
    if printed.trim().is_empty() {
        return Ok(Vec::new());
    }
    let mut printed: Value = serde_json::from_str(&printed)?;
    Ok(match printed.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => items,
        _ => vec![printed],
    })
}

/// Gets objects of all namespaces. A user who may not do so gets those beside the cluster, if
/// there are any.
async fn get_anywhere(flags: &Flags, words: &str) -> anyhow::Result<Vec<Value>> {
    match get(flags, &format!("{words} -A")).await {
        Err(error) => {
            let near = get(flags, &format!("{words} -n {}", flags.cluster.0)).await;
            near.ok().filter(|near| !near.is_empty()).ok_or(error)
        }
        all => all,
    }
}

/// Returns the words that select the children of the cluster.
pub(super) fn children(Flags { cluster: (namespace, name), .. }: &Flags) -> String {
    format!("-n {namespace} -l app.kubernetes.io/name=weir-broker,weir.dev/cluster={name}")
}

async fn cluster(flags: &Flags) -> anyhow::Result<Value> {
    let (namespace, wanted) = &flags.cluster;
    let words = format!("streamclusters.weir.dev/{wanted} -n {namespace} --ignore-not-found");
    let found = get(flags, &words).await;
    if let Some(found) = found.with_context(|| format!("cannot read {namespace}/{wanted}"))?.pop() {
        return Ok(found);
    }
    let all = get(flags, "streamclusters.weir.dev -A").await.unwrap_or_default();
    let full = |c: &Value| format!("{}/{}", text(&c["metadata"]["namespace"]), name(c));
    let all = Vec::from_iter(all.iter().map(full)).join(", ");
    anyhow::bail!("there is no StreamCluster {namespace}/{wanted}; set --cluster to one of [{all}]")
}

/// Refuses `--namespace` in place of `--cluster`, if that namespace has a cluster which may be meant.
pub(super) async fn check_cluster_is_meant(flags: &Flags) -> anyhow::Result<()> {
    let is_named = std::env::args_os().any(|word| word.to_string_lossy().starts_with("--cluster"));
    let other = flags.namespace.as_ref().filter(|other| !is_named && **other != flags.cluster.0);
    let Some(namespace) = other else { return Ok(()) };

    let found = get(flags, &format!("streamclusters.weir.dev -n {namespace}")).await;
    let Some(cluster) = found.unwrap_or_default().pop() else { return Ok(()) };
    Err(crate::usage(format!(
        "--namespace does not choose the cluster; use --cluster {namespace}/{}",
        name(&cluster)
    )))
}

impl Objects {
    /// Fails only if the StreamCluster cannot be read.
    pub(super) async fn read(flags: &Flags) -> anyhow::Result<Self> {
        let (namespace, own) = &flags.cluster;
        let pods = format!("pods {}", children(flags));
        let claims = format!("persistentvolumeclaims {}", children(flags));
        let events = format!("events -n {namespace}");
        let (cluster, pods, claims, events, operators, leases, declared, exchanges, queue_policies) = tokio::join!(
            cluster(flags),
            get(flags, &pods),
            get(flags, &claims),
            get(flags, &events),
            get_anywhere(flags, "pods -l app.kubernetes.io/name=weir-operator"),
            get_anywhere(flags, "leases --field-selector metadata.name=weir-operator"),
            get_anywhere(flags, DECLARED),
            get_anywhere(flags, "exchanges.weir.dev"),
            get_anywhere(flags, "queuepolicies.weir.dev"),
        );
        let mut this = Self { cluster: cluster?, ..Self::default() };
        this.pods = this.or_note("pods", pods);
        this.claims = this.or_note("claims", claims).unwrap_or_default();
        this.events = this.or_note("events", events).unwrap_or_default();
        this.operators = this.or_note("the operator's pods", operators).unwrap_or_default();
        this.leases = this.or_note("the operator's lease", leases);
        this.declared = this.or_note("topics and subscriptions", declared).unwrap_or_default();
        // older clusters lack these kinds
        this.declared.extend(exchanges.unwrap_or_default());
        this.declared.extend(queue_policies.unwrap_or_default());
        let nodes = this.pods.iter().flatten().filter_map(|pod| pod["spec"]["nodeName"].as_str());
        let nodes = Vec::from_iter(std::collections::BTreeSet::from_iter(nodes)).join(" ");
        if !nodes.is_empty() {
            let nodes = get(flags, &format!("nodes {nodes} --ignore-not-found")).await;
            this.nodes = this.or_note("nodes", nodes);
        }
        this.declared.retain(|object| {
            let to = &object["spec"]["clusterRef"];
            let home = to["namespace"].as_str().unwrap_or(text(&object["metadata"]["namespace"]));
            home == namespace && to["name"].as_str().unwrap_or("default") == own
        });
        let brokers = format!("{own}-broker");
        this.events.retain(|event| {
            let about = &event["involvedObject"];
            let name = text(&about["name"]);
            name == own || name.contains(&brokers) || name.contains("weir-operator")
        });
        this.events.sort_by_key(event_ms);
        Ok(this)
    }

    /// Returns what was read, or notes the error.
    pub(super) fn or_note<T>(&mut self, what: &str, read: anyhow::Result<T>) -> Option<T> {
        read.map_err(|error| self.unread.push(format!("cannot read {what}: {error:#}"))).ok()
    }
}
