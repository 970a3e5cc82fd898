//! Resources that the API server refuses by the rules of their definitions, each with a part of the
//! expected message. They are applied over [`VALID`].

use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;
use weir_crds::StreamCluster;

/// Returns the manifest of a Topic.
pub fn topic(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: weir.dev/v1alpha1\nkind: Topic\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
    )
}

/// Returns the manifest of a Subscription.
pub fn subscription(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: weir.dev/v1alpha1\nkind: Subscription\nmetadata: {{name: {name}}}\n\
         spec: {{{spec}}}\n"
    )
}

/// Returns the manifest of an Exchange.
pub fn exchange(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: weir.dev/v1alpha1\nkind: Exchange\nmetadata: {{name: {name}}}\n\
         spec: {{{spec}}}\n"
    )
}

/// Returns the manifest of a QueuePolicy for the names that begin with `jobs`.
pub fn queue_policy(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: weir.dev/v1alpha1\nkind: QueuePolicy\nmetadata: {{name: {name}}}\n\
         spec: {{pattern: ^jobs, {spec}}}\n"
    )
}

/// Returns the manifest of a StreamCluster.
pub fn cluster(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: weir.dev/v1alpha1\nkind: StreamCluster\nmetadata: {{name: {name}}}\n\
         spec: {{{spec}}}\n"
    )
}

/// The topic to which load is published.
pub const VALID: &str = "apiVersion: weir.dev/v1alpha1\nkind: Topic\nmetadata: {name: load}\n\
    spec: {partitions: 6, replicas: 3}\n";
const EXPOSED: &str = "listeners: [{name: thirteen-long, exposure: {hosts: ['b{ordinal}.test']}}]";
const ELSEWHERE: &str = "partitions: 6, replicas: 3, clusterRef: {name: other}";

/// Checks the longest names, and that the storage of `default` may change although it has volumes.
/// No operator may run.
pub async fn names_and_storage(client: &Client, namespace: &str) -> anyhow::Result<()> {
    let apply =
        async |name: &str, spec: &str| crate::apply(client, namespace, &cluster(name, spec)).await;
    apply(&"a".repeat(45), "").await?;
    apply(&"a".repeat(40), EXPOSED).await?;
    apply(&"a".repeat(45), EXPOSED).await?; // the rules for names apply only to a new resource
    let clusters: Api<StreamCluster> = Api::namespaced(client.clone(), namespace);
    let status = clusters.get("default").await?.status;
    assert_eq!(status.and_then(|s| s.observed_generation), Some(-1), "Helm waits for a status");
    apply("default", "brokers: 3, storage: {className: a}").await?;
    let status = Patch::Merge(json!({"status": {"clusterId": "c1", "boundVolumes": 3}}));
    clusters.patch_status("default", &PatchParams::default(), &status).await?;
    for storage in ["size: 5Gi", "className: b", ""] {
        apply("default", &format!("brokers: 3, storage: {{{storage}}}")).await?;
    }
    Ok(())
}

/// Returns manifests, each with a part of the expected message. `default`, which has a volume, and
/// `load` and `mail` exist already.
pub fn cases() -> Vec<(String, &'static str)> {
    vec![
        (topic("bad", "replicas: 0"), "greater than or equal to 1"),
        (topic("bad", "replicas: 2"), "an even number survives no more failures"),
        (topic("bad", "partitions: 0"), "greater than or equal to 1"),
        (topic("bad", "partitions: 10001"), "less than or equal to 10000"),
        (topic("bad", "retention: {time: -1h}"), "spec.retention.time"),
        (topic("bad", "retention: {bytes: much}"), "spec.retention.bytes"),
        (topic("bad", "limits: {publishBytesPerSecond: '0'}"), "must be 1 to 1Ti"),
        (topic("bad", "maxMessageBytes: 64Mi"), "maxMessageBytes must be 64 to 32Mi"),
        (topic("bad", "maxMessageBytes: '0'"), "maxMessageBytes must be 64 to 32Mi"),
        (topic("bad", "retention: {time: 0s}"), "spec.retention.time"),
        (topic("bad", "retention: {time: 1month}"), "spec.retention.time"),
        (topic("bad", "retention: {bytes: '0'}"), "retention.bytes must be 1 to 1024Ti"),
        (topic("bad", "retention: {bytes: 99999999999Ti}"), "retention.bytes must be 1 to 1024Ti"),
        (topic("bad", "retention: {localBytes: '0'}"), "retention.localBytes must be 1 to 1024Ti"),
        (topic("bad", "cleanup: {policy: compact}, retention: {time: 1h}"), "has no retention"),
        (topic("bad", "durability: hope"), "Unsupported value"),
        (topic("bad", "durability: memory, replicas: 3"), "has one replica"),
        (topic("bad", "durability: memory, cleanup: {policy: compact}"), "is not compacted"),
        (topic("load", "partitions: 6, durability: memory"), "cannot change to or from memory"),
        (topic("bad", "deletionPolicy: Maybe"), "Unsupported value"),
        (topic("bad", "partitons: 3"), "partitons"),
        (topic("load", "partitions: 3, replicas: 3"), "partitions can grow, never shrink"),
        (topic("load", ELSEWHERE), "clusterRef cannot change"),
        (cluster("default", "storage: {size: 1Mi}"), "storage must be at least 1Gi"),
        (
            cluster("default", "topicDefaults: {replicas: 5}"),
            "topicDefaults.replicas cannot be more than brokers",
        ),
        (cluster("other", "storage: {size: 10GB}"), "use a size such as 512Mi or 10Gi"),
        (topic("bad", "retention: {bytes: 10GB}"), "use a size such as 512Mi or 10Gi"),
        (cluster("other", "quotas: {default: {readBytesPerSecond: 5MB}}"), "a size such"),
        (cluster("other", "quotas: {namespaces: {a: {readBytesPerSecond: 5MB}}}"), "a size such"),
        (topic("bad", "retention: {time: 1y}"), "use a duration"),
        (cluster("1st", ""), "begin with a letter"),
        (cluster("orders.eu", ""), "letters, digits and hyphens"),
        (cluster(&"b".repeat(46), ""), "at most 45"),
        (cluster(&"b".repeat(41), EXPOSED), "would be too long"),
        (cluster("other", "placement: {whenUnsatisfiable: Never}"), "Unsupported value"),
        (cluster("other", "template: {metadata: {labels: {a: 1}}}"), "spec.template.metadata"),
        (cluster("other", "brokers: 0"), "greater than or equal to 1"),
        (cluster("other", "storage: {size: large}"), "spec.storage.size"),
        (cluster("other", "storage: {size: 1000Mi}"), "storage must be at least 1Gi"),
        (cluster("other", "listeners: [{name: a}, {name: b}]"), "its own port"),
        (cluster("other", "listeners: [{name: a, port: 7421}]"), "are reserved"),
        (cluster("other", "listeners: [{name: peer}]"), "are reserved"),
        (cluster("other", "listeners: [{name: a, authentication: []}]"), "[anonymous]"),
        (cluster("other", "listeners: [{name: a, tls: {mode: 'Off'}}]"), "credentials need TLS"),
        (cluster("other", "listeners: [{name: a, exposure: {hosts: [a]}}]"), "the first host"),
        (cluster("other", "listeners: [{name: a, exposure: {bootstrapHost: a}}]"), "needs hosts"),
        (cluster("o", "listeners: [{name: a, exposure: {type: PortForward, hosts: [a]}}]"), "need"),
        (cluster("other", "tokenIssuers: [{name: a, issuer: a, jwks: {}}]"), "either uri or keys"),
        (cluster("other", "balancing: {replaceAfter: soon}"), "or never"),
        (cluster("other", "archive: {url: 's3://id:key@a'}"), "credentials belong in the Secret"),
        (cluster("other", "archive: {url: 's3://a', interval: 2h}"), "use 1s to 1h"),
        (cluster("other", "archive: {url: 's3://a', history: 5s}"), "use 10s to 365d"),
        (cluster("other", "standby: {}"), "standby needs an archive"),
        (cluster("o", "archive: {url: 's3://a'}, standby: {promote: 7}"), "own archive needs"),
        (
            cluster("o", "archive: {url: 's3://a'}, standby: {promote: final}"),
            "final needs replaces",
        ),
        (cluster("o", "archive: {url: 's3://a'}, standby: {promote: now, replaces: c}"), "latest"),
        (cluster("other", "authorization: {sameNamespace: [Administer]}"), "use administrators"),
        (cluster("other", "disruptionBudget: {maxUnavailable: 2}"), "less than or equal to 1"),
        (cluster("other", "probes: {liveness: {failureThreshold: 1}}"), "or equal to 3"),
        (
            cluster(
                "other",
                "listeners: [{name: a, exposure: \
                 {type: ClusterIP, hosts: ['b{ordinal}'], externalTrafficPolicy: Local}}]",
            ),
            "LoadBalancer or NodePort",
        ),
        (cluster("other", "logLevel: inof"), "spec.logLevel"),
        (cluster("other", "logLevel: 'info,weir_core'"), "spec.logLevel"),
        (cluster("other", "listeners: [{name: a, protocol: http}]"), "the first listener"),
        (cluster("other", "listeners: [{name: a, cors: {}}]"), "cors needs the protocol http"),
        (topic("load", "partitions: 6, replicas: 3, topicName: Load"), "topicName cannot change"),
        (subscription("bad", "mode: shared"), "spec.topic"),
        (subscription("bad", "topic: load, expireAfter: 59m"), "at least 1h"),
        (subscription("bad", "topic: load, backlogQuota: {}"), "needs messages or bytes"),
        (subscription("bad", "topic: load, backlogQuota: {bytes: 1Ki}"), "1Mi to 1024Ti"),
        (subscription("bad", "topic: load, mode: fair"), "Unsupported value"),
        (
            subscription("bad", "topic: load, deadLetter: {maxDeliveries: 0}"),
            "greater than or equal to 1",
        ),
        (
            subscription("bad", "topic: load, rate: {messagesPerSecond: 0}"),
            "greater than or equal to 1",
        ),
        (
            subscription("bad", "topic: load, rate: {bytesPerSecond: '0'}"),
            "rate.bytesPerSecond must be 1 to 1Ti",
        ),
        (subscription("bad", "topic: load, ackDeadline: 0s"), "spec.ackDeadline"),
        (subscription("bad", "topic: load, redelivery: {maxBackoff: 0s}"), "redelivery.maxBackoff"),
        (subscription("bad", "topic: load, filter: ''"), "spec.filter"),
        (subscription("bad", "topic: load, filter: a, selector: b"), "cannot be combined"),
        (subscription("mail", "topic: load"), "topic cannot change"),
        (subscription("bad", "topic: load, holdRetention: true"), "require mode group"),
        (subscription("mail", "topic: orders, mode: group"), "adopted group cannot change"),
        (exchange("bad", "type: random"), "Unsupported value"),
        (exchange("bad", "bindings: [{key: a}]"), "either topic or exchange"),
        (exchange("bad", "bindings: [{topic: a, exchange: b}]"), "either topic or exchange"),
        (exchange("bad", "bindings: [{topic: bank/a}]"), "spec.bindings[0].topic"),
        (subscription("bad", "topic: bad, queue: {}"), "queue requires mode shared"),
        (
            subscription("bad", "topic: bad, mode: shared, queue: {deadLetterRoutingKey: k}"),
            "requires deadLetterExchange",
        ),
        (
            queue_policy("bad", "definition: {expires: 1, ha-mode: all}"),
            "ha-mode is not a policy key",
        ),
        (queue_policy("bad", "definition: {}"), "at least 1 properties"),
        (queue_policy("bad", "definition: {expires: 1}, applyTo: topics"), "Unsupported value"),
    ]
}
