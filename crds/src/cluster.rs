//! StreamCluster: a cluster of brokers.

pub mod access;
pub mod archive;
pub mod balancing;
pub mod findings;
pub mod listeners;
pub mod metadata;
pub mod probes;
mod rules;
pub mod security;
pub mod standby;
pub mod template;

use crate::{DURATION_PATTERN, DefaultRetention, DeletionPolicy, VALUE_CHARS_MAX, quantity};
use k8s_openapi::api::core::v1::{LocalObjectReference, ResourceRequirements, Toleration};
use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use weir_proto::{limits, log_filter};
use weir_settings_file::is_default;

/// Limit of `spec.brokers`.
pub const BROKERS_MAX: i32 = 1_000;
/// Annotation of a broker's pod that asks to replace the broker. Its value is the broker's id.
pub const REPLACE_ANNOTATION: &str = "weir.dev/replace";
/// Annotation of a broker's pod that asks for a restart.
pub const RESTART_ANNOTATION: &str = "weir.dev/restart";

/// A cluster of brokers that hold topics.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "weir.dev",
    version = "v1alpha1",
    kind = "StreamCluster",
    namespaced,
    shortname = "wsc",
    category = "weir",
    status = "StreamClusterStatus",
    doc = "A cluster of brokers that hold topics. Scale it with kubectl scale: replicas move to new brokers, and a broker is drained before its removal.",
    validation = crate::cluster::rules::name(),
    validation = crate::cluster::rules::exposed_names(),
    scale(
        spec_replicas_path = ".spec.brokers",
        status_replicas_path = ".status.brokers",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Brokers", type_ = "integer", json_path = ".spec.brokers"),
    printcolumn(name = "Available", type_ = "integer", json_path = ".status.readyBrokers"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Moves", type_ = "integer", json_path = ".status.moves.running"),
    printcolumn(name = "Role", type_ = "string", json_path = ".status.archive.role", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Progress",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Progressing\")].reason",
        priority = 1
    ),
    printcolumn(
        name = "Archive",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Archiving\")].reason",
        priority = 1
    ),
    printcolumn(
        name = "Health",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Unhealthy\")].reason",
        priority = 1
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message"
    )
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("!has(self.topicDefaults) || !has(self.topicDefaults.replicas) || self.topicDefaults.replicas <= self.brokers").message("topicDefaults.replicas cannot be more than brokers"))]
#[x_kube(validation = Rule::new("!has(self.standby) || has(self.archive)").message("standby needs an archive of its own; set archive.url"))]
#[x_kube(validation = Rule::new("!has(self.standby) || !has(self.archive) || !has(self.standby.promote) || has(self.standby.replaces) || \
    has(self.standby.source) && self.standby.source.url != self.archive.url")
    .message("a promotion from the cluster's own archive needs standby.replaces"))]
pub struct StreamClusterSpec {
    /// Number of brokers, each a pod with its own volume. Three brokers tolerate the loss of one.
    /// Up to six are tested on Kubernetes; large clusters are only simulated.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = BROKERS_MAX))]
    pub brokers: i32,
    /// Image of the brokers. Default: the image that the operator was installed with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Pull policy of the image: `Always`, `IfNotPresent` or `Never`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<String>,
    /// Secrets in the cluster's namespace for pulling the image from a private registry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// Volume of each broker.
    #[serde(default)]
    pub storage: Storage,
    /// CPU and memory of each broker. Default: requests of 250m and 512Mi, and a memory limit of
    /// 2Gi. Any value replaces all three. A broker divides its memory limit among its pools; with
    /// less than 512Mi it logs a warning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Nodes on which brokers run, and how brokers are spread over them.
    #[serde(default)]
    pub placement: Placement,
    /// Moves of replicas between brokers; changes need no restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balancing: Option<balancing::Balancing>,
    /// The bucket to which brokers continuously upload the cluster. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<archive::Archive>,
    /// Makes a cluster without topics follow an archive, and recover from it. It needs `archive`,
    /// and may stay after the promotion. `promote` and `replaces` need no restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<standby::Standby>,
    /// Pod template that is merged over the operator's; a change rolls the pods.
    /// It cannot change the broker's image, command, ports, probes or volumes, nor the operator's
    /// labels. The condition `TemplateIgnored` names such fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<template::PodTemplate>,
    /// Timing of the startup and liveness probes; a change rolls the pods. The
    /// readiness probe is fixed, because evictions rely on it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub probes: probes::Probes,
    /// Replacement of outdated pods.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rolling_update: RollingUpdate,
    /// Evictions of brokers, such as those of `kubectl drain`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disruption_budget: DisruptionBudget,
    /// Labels and annotations of the Services. Those of an exposed listener are in its `exposure`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub services: metadata::Services,
    /// Other namespaces whose Topics and Subscriptions may use this cluster; `*` for all.
    /// `authorization.sameNamespace` applies only in these and in the cluster's namespace.
    #[serde(default)]
    pub allowed_namespaces: Vec<String>,
    /// Ports for clients; changes need no restart. Default: `grpc` on port 7420, which requires TLS
    /// and a ServiceAccount token or a client certificate. A cluster that was created by a version
    /// without security stays open to its clients until this field is set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(validation = Rule::new("self.all(a, self.exists_one(b, a.name == b.name || \
        a.port == b.port))").message(listeners::NOT_UNIQUE))]
    #[x_kube(validation = Rule::new("size(self) == 0 || self[0].protocol == 'grpc' && \
        (!has(self[0].apis) || 'weir' in self[0].apis)").message(listeners::FIRST_IS_NATIVE))]
    pub listeners: Vec<listeners::Listener>,
    /// `all` (the default): clients with the grant Manage may create topics and subscriptions,
    /// within `quotas.declared`. `none`: only resources declare them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub declare: weir_settings_file::Declare,
    /// Limits of one client address. Raise them if a load balancer gives many clients the same one.
    #[serde(default)]
    pub per_address: weir_settings_file::AddressLimits,
    /// Client certificates, and the lifetimes of serving certificates.
    #[serde(default)]
    pub tls: listeners::Tls,
    /// Issuers of tokens besides the Kubernetes in which the brokers run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 30))]
    #[x_kube(validation = Rule::new("self.all(a, self.exists_one(b, a.name == b.name))")
        .message(access::SAME_ISSUER))]
    pub token_issuers: Vec<access::TokenIssuer>,
    /// Tokens of the Kubernetes in which the brokers run.
    #[serde(default)]
    pub service_account_tokens: access::ServiceAccountTokens,
    /// Whether grants are enforced, and grants that need no AccessPolicy.
    #[serde(default)]
    pub authorization: access::Authorization,
    /// Limits of throughput and connections. Default: none.
    #[serde(default)]
    pub quotas: access::Quotas,
    /// Endpoints to which Subscriptions may push.
    #[serde(default)]
    pub push: access::PushRules,
    /// Contents of the audit log.
    #[serde(default)]
    pub audit: access::Audit,
    /// Access to the metrics of the brokers.
    #[serde(default)]
    pub monitoring: access::Monitoring,
    /// Pods that may connect to the brokers' ports.
    #[serde(default)]
    pub network_policy: NetworkPolicy,
    /// Values for Topics that do not set them.
    #[serde(default)]
    pub topic_defaults: TopicDefaults,
    /// Times of the transactions and consumer groups of Kafka's clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka: Option<Kafka>,
    /// Limits of Subscriptions that set none of their own. A change applies to existing ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_defaults: Option<crate::backlog::SubscriptionDefaults>,
    /// What happens to the volumes and the CAs when the StreamCluster is deleted. `Retain` (the
    /// default) keeps them, and a new StreamCluster of the same name takes them over.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    /// Who finalizes an upgrade. Until then you can return to the previous version by changing the
    /// image back; afterwards brokers use what is new in their version. `auto` (the default): the
    /// operator, once all brokers run the new version and the cluster was healthy for
    /// `finalizeAfter`. `manual`: you, with `weir cluster finalize-upgrade`.
    #[serde(default)]
    pub finalize_upgrade: FinalizeUpgrade,
    /// How long the cluster must be ready and not degraded, without a restart of a broker, before
    /// the operator finalizes an upgrade, such as `1h` (the default); `0s` to `30d`.
    #[serde(default = "one_hour")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    pub finalize_after: String,
    /// Suspends the changes by the operator until this is false again. Brokers continue to serve,
    /// and their certificates are still renewed.
    #[serde(default)]
    pub paused: bool,
    /// Stops all brokers, and keeps their volumes and Services. They return with their ids and data
    /// when this is false again. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hibernated: Option<bool>,
    /// Lets the brokers continue from the newest remaining copies after a majority is lost for good.
    /// Acknowledged records may be lost. Set it during a hibernation, and remove it afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_data_loss: Option<AcceptDataLoss>,
    /// Log filter of the brokers, such as `info` or `info,weir_engine=debug`. The levels are `off`,
    /// `error`, `warn`, `info`, `debug` and `trace`.
    #[serde(default = "info")]
    #[schemars(length(min = limits::LOG_FILTER.min, max = limits::LOG_FILTER.max))]
    #[schemars(regex(pattern = log_filter::PATTERN))]
    pub log_level: String,
    /// Format of the brokers' logs: `text` (the default), or `json` for one object on each line. A
    /// change rolls the pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_format: Option<LogFormat>,
}

impl StreamClusterSpec {
    /// Returns true if the brokers are to be stopped.
    pub fn is_hibernated(&self) -> bool {
        self.hibernated == Some(true)
    }

    /// Returns the listeners, or the default one if the spec lists none.
    pub fn listeners_or_default(&self) -> Vec<listeners::Listener> {
        if self.listeners.is_empty() { vec![Default::default()] } else { self.listeners.clone() }
    }
}

impl StreamCluster {
    /// Returns the audience that ServiceAccount tokens need for this cluster.
    pub fn audience(&self) -> String {
        format!("weir.dev/{}/{}", self.namespace().unwrap_or_default(), self.name_any())
    }
}

/// A DNS label, such as the id of a loss or the name of a broker.
const LABEL_PATTERN: &str = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$";

/// A loss of data that an administrator accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AcceptDataLoss {
    /// Names this loss, such as `outage-1`. Each id acts once.
    #[schemars(length(max = 63), regex(pattern = LABEL_PATTERN))]
    pub id: String,
    /// Brokers whose pods cannot start, such as `default-broker-2`. The others do not wait for
    /// them, and their data is never used again. Brokers with empty volumes need not be listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = BROKERS_MAX), inner(length(max = 63), regex(pattern = LABEL_PATTERN)))]
    pub absent_brokers: Vec<String>,
}

/// Replacement of outdated pods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RollingUpdate {
    /// Most pods that a roll stops together. They are of one zone, and every partition keeps a
    /// majority in sync. Default: a third of the brokers, or 1 with fewer than three zones.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_unavailable: Option<i32>,
}

/// Evictions of brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DisruptionBudget {
    /// 1 (the default) allows one eviction while all replicas are in sync. 0 allows none; rolls
    /// continue. Two brokers could be the majority of a partition, so more is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1))]
    pub max_unavailable: Option<i32>,
}

/// Format of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LogFormat {
    /// Text for users.
    Text,
    /// One JSON object on each line.
    Json,
}

/// Who finalizes an upgrade.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum FinalizeUpgrade {
    /// The operator.
    #[default]
    Auto,
    /// An administrator.
    Manual,
}

/// Volume of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Storage {
    /// Size of the volume, such as `10Gi` or `500G`; at least `1Gi`. A part of it is used by the
    /// file system, and a broker needs 512 MiB to start. It can grow if the storage class allows it.
    /// A smaller size replaces the brokers one at a time, if their data fits.
    #[schemars(regex(pattern = quantity::KUBERNETES_PATTERN))]
    #[serde(default = "ten_gi")]
    #[x_kube(validation = Rule::new("!isQuantity(self) || quantity(self).compareTo(quantity('1Gi')) >= 0").message("storage must be at least 1Gi"))]
    pub size: String,
    /// Storage class of the volume. Default: the default class of Kubernetes. Another class
    /// replaces the brokers one at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
    /// Rebuilds a broker whose volume is bound to a node that no longer exists, one at a time, and
    /// only if the other brokers have all its partitions. Default: never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_lost_volumes: Option<ReplaceLostVolumes>,
    /// Labels and annotations of the volume claims, also of existing ones; changes need no restart.
    #[serde(default, skip_serializing_if = "is_default")]
    pub metadata: metadata::Metadata,
}

/// When a lost volume is given up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReplaceLostVolumes {
    /// How long the node must be absent, such as `30m`; `1s` to `30d`.
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    pub after: String,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            size: ten_gi(),
            class_name: None,
            replace_lost_volumes: None,
            metadata: Default::default(),
        }
    }
}

/// Nodes on which brokers run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Placement {
    /// Labels that a node must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Taints that brokers tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,
    /// Node label of the failure domain over which replicas are spread. Default:
    /// `topology.kubernetes.io/zone`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone_label: Option<String>,
    /// What happens to a broker that cannot be placed apart from the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when_unsatisfiable: Option<WhenUnsatisfiable>,
}

/// `ScheduleAnyway` (the default) prefers different zones and nodes. `DoNotSchedule` requires
/// an even spread over at least three of each, and leaves a broker pending until there is a
/// node for it. With fewer zones, set `zoneLabel` to `kubernetes.io/hostname`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WhenUnsatisfiable {
    /// It shares a zone or a node.
    ScheduleAnyway,
    /// It waits.
    DoNotSchedule,
}

/// Pods that may connect to the brokers' ports. It has an effect if the network plugin enforces
/// NetworkPolicies. The peer port accepts only brokers; the admin port accepts brokers and the
/// operator in its namespace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NetworkPolicy {
    /// Create a NetworkPolicy. Without one, every pod can read the metrics.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Sources that may connect to listeners without `exposure`, as in `from` of a NetworkPolicy.
    /// Default: the cluster's namespace and `allowedNamespaces`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<NetworkPolicyPeer>,
}

impl Default for NetworkPolicy {
    fn default() -> Self {
        Self { enabled: true, from: Vec::new() }
    }
}

/// Values for Topics that do not set them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TopicDefaults {
    /// Replicas of each partition: 1, 3, 5 or 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = limits::REPLICAS.min, max = limits::REPLICAS.max))]
    #[x_kube(validation = Rule::new("self % 2 == 1").message("use 1, 3, 5 or 7 replicas: an even number survives no more failures than one less"))]
    pub replicas: Option<u32>,
    /// How long records are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<DefaultRetention>,
}

/// Times of the transactions and consumer groups of Kafka's clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Kafka {
    /// Longest `transaction.timeout.ms` that a producer may ask for; `1s` to `24d`. Default: `1h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    pub max_transaction_timeout: Option<String>,
    /// How long a group without members keeps its offsets; `1m` to `36500d`. Default: `7d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    pub offset_retention: Option<String>,
    /// How long the first rebalance of a classic group waits for a further member; `0s` to `1m`.
    /// Default: `500ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    pub initial_rebalance_delay: Option<String>,
}

/// Observed state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StreamClusterStatus {
    /// Latest generation of the spec that the operator has processed. It also advances while
    /// `spec.paused` is true.
    pub observed_generation: Option<i64>,
    /// `Ready`: all partitions have a leader. `Progressing`: brokers are added, drained or
    /// replaced. `Degraded`: a partition lacks a leader or a replica. `UpgradeFinalized`: the
    /// brokers use everything that their version supports. `Secured`: all brokers require TLS,
    /// credentials and grants. `CertificateInvalid`: a certificate of the spec cannot be used.
    /// `Unhealthy`: there are `findings`, and it has the reason of the first.
    /// `Archiving`, only with `spec.archive`: the bucket has a recent, exact point.
    /// These exist only while they are true: `Reconciling`: the spec, including its archive, is not
    /// carried out yet. `Stalled`: that needs an administrator.
    /// `Colocated`: a majority of the brokers shares a node
    /// or a zone, or one zone's failure would stop the topics that the message names.
    /// `MemoryUnlimited`: the brokers have no memory limit. `TemplateIgnored`:
    /// `spec.template` has fields that it cannot change. `AcceptsDataLoss`: `spec.acceptDataLoss`
    /// is set.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// What is wrong, the most severe first; at most 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<findings::Finding>,
    /// Id of the cluster, assigned when it was formed.
    pub cluster_id: Option<String>,
    /// Address for clients, `host:port`.
    pub address: Option<String>,
    /// Addresses for clients outside of Kubernetes. One with a load balancer appears once that has
    /// an address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub external_addresses: Vec<listeners::ExternalAddress>,
    /// Audience that ServiceAccount tokens need for this cluster.
    pub audience: Option<String>,
    /// Listeners, certificates and modes as the brokers report them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<security::SecurityStatus>,
    /// Number of broker pods.
    pub brokers: Option<i32>,
    /// Number of broker pods that are ready.
    pub ready_brokers: Option<i32>,
    /// Number of the brokers' volume claims that are or were bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bound_volumes: Option<i32>,
    /// Version and default image of the last operator that has brought all pods up to date. A new
    /// operator does that for one cluster at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rolled_out_by: Option<String>,
    /// Label selector of the broker pods.
    pub selector: Option<String>,
    /// Number of partitions of all topics.
    pub partitions: Option<i32>,
    /// Partitions that currently have no leader. The metadata counts as one.
    pub leaderless: Option<i32>,
    /// Partitions with fewer in-sync replicas than configured. The metadata counts as one.
    pub under_replicated: Option<i32>,
    /// Replicas that are moving between brokers.
    pub moves: Option<Moves>,
    /// What balancing does, and the goals that it cannot meet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balancing: Option<balancing::BalancingStatus>,
    /// Role of the cluster, and the newest points in the bucket of `spec.archive`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<archive::ArchiveStatus>,
    /// Brokers as recorded in the cluster's metadata.
    #[serde(default)]
    pub members: Vec<Member>,
    /// Brokers that have failed while no roll was under way. A roll does not wait for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_brokers: Vec<String>,
    /// True from the start of a roll in waves until its last pods are ready. A broker that fails
    /// meanwhile is not added to `absentBrokers`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolling: bool,
    /// Version that the brokers run; absent while they run different versions.
    pub version: Option<String>,
    /// Version of each broker, by its name.
    #[serde(default)]
    pub versions: BTreeMap<String, String>,
    /// Feature level of the cluster. Versions that support only lower levels cannot run any more.
    pub feature_level: Option<u32>,
    /// Highest feature level that all running brokers support. If it is above `featureLevel`, an
    /// upgrade is not finalized yet.
    pub feature_level_max: Option<u32>,
    /// True if the brokers can return to the version that they ran before. Finalizing an upgrade
    /// that raises `featureLevel` ends this.
    pub downgrade_possible: Option<bool>,
}

/// Replicas that are moving between brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Moves {
    /// Replicas that are still on draining brokers.
    pub planned: i32,
    /// Partitions whose set of replicas is changing.
    pub running: i32,
    /// Estimated size of the data that the moves still have to copy, such as `1.5Gi`.
    pub bytes_left: String,
    /// Estimated time for that data, such as `4m`; absent while nothing is being copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_left: Option<String>,
    /// Moves that wait for other moves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<i32>,
    /// Moves that cannot continue. `weir cluster moves` names their obstacles.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<i32>,
}

/// A broker as recorded in the cluster's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Id of the broker; ids are never reused.
    pub id: i64,
    /// Name of the broker and of its pod.
    pub name: String,
    /// `active`, `draining`, `lost` or `expected` (registered, but not started yet).
    pub phase: String,
    /// Failure domain of the broker's node.
    #[serde(default)]
    pub zone: String,
    /// Number of partitions that it leads.
    pub leads: i32,
    /// Number of replicas that it holds.
    pub replicas: i32,
}

fn yes() -> bool {
    true
}

fn three() -> i32 {
    3
}

fn ten_gi() -> String {
    "10Gi".to_owned()
}

fn one_hour() -> String {
    "1h".to_owned()
}

fn info() -> String {
    "info".to_owned()
}
