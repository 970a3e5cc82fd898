//! AccessPolicy and StreamUser: the grants and the passwords that a namespace declares.

use crate::common::NAME_PATTERN;
use crate::subject::SubjectRef;
use crate::{ClusterRef, DURATION_PATTERN, VALUE_CHARS_MAX};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Rules of a policy.
pub(crate) const RULES_MAX: usize = 100;
/// Subjects, topics and subscriptions of a rule.
pub const ITEMS_MAX: usize = 64;
/// Words between dots, each of which may be a wildcard.
const NAMES_PATTERN: &str = "^([^./*#@]*|[*#])([.]([^./*#@]*|[*#]))*$";

// The API server and the reader of manifests refuse with the same texts.
pub(crate) const NO_OBJECTS: &str = "a rule needs topics, subscriptions or transactionalIdPrefixes";
pub(crate) const NO_TOPICS: &str =
    "Publish and Read need topics; for Publish, transactionalIdPrefixes also suffice";
pub(crate) const NO_SUBSCRIPTIONS: &str = "Consume and Seek need subscriptions";

/// Grants on the topics and subscriptions of the policy's namespace.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema,
)]
#[kube(
    group = "weir.dev",
    version = "v1alpha1",
    kind = "AccessPolicy",
    namespaced,
    shortname = "wap",
    category = "weir",
    status = "AccessPolicyStatus",
    validation = crate::common::same_cluster("appliedGeneration", "create a new policy"),
    doc = "Grants on the topics and subscriptions of the policy's namespace. A request is allowed \
        if any rule of any policy allows it.",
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
    printcolumn(name = "Brokers", type_ = "integer", json_path = ".status.brokers"),
    printcolumn(name = "Warning", type_ = "string", json_path = ".status.warnings[0]"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessPolicySpec {
    /// Up to 100 rules. Their order has no meaning, and no rule denies.
    #[schemars(length(max = RULES_MAX))]
    pub rules: Vec<AccessRule>,
    /// StreamCluster that enforces the policy. Default: the one named `default` in the policy's
    /// namespace. It can change only while that cluster has never been found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_ref: Option<ClusterRef>,
}

/// Allows some callers some actions on some topics, subscriptions or transactional ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("has(self.topics) || has(self.subscriptions) || \
    has(self.transactionalIdPrefixes)").message(NO_OBJECTS))]
#[x_kube(validation = Rule::new("has(self.topics) || !('Read' in self.allow) && \
    (has(self.transactionalIdPrefixes) || !('Publish' in self.allow))").message(NO_TOPICS))]
#[x_kube(validation = Rule::new("has(self.subscriptions) || \
    !('Consume' in self.allow || 'Seek' in self.allow)").message(NO_SUBSCRIPTIONS))]
pub struct AccessRule {
    /// Callers to which the rule applies.
    #[schemars(length(min = 1, max = ITEMS_MAX))]
    pub from: Vec<SubjectRef>,
    /// `Publish` and `Read` for topics, `Consume` and `Seek` for subscriptions, `Describe` and
    /// `Manage` for both. Every action implies `Describe`.
    #[schemars(length(min = 1, max = 6))]
    pub allow: Vec<RuleAction>,
    /// Names of topics without a namespace, or patterns: `*` matches one word between dots, and `#`
    /// any number of words.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = ITEMS_MAX))]
    #[schemars(inner(length(min = 1, max = 255), regex(pattern = NAMES_PATTERN)))]
    pub topics: Vec<String>,
    /// Names or patterns of subscriptions, as for topics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = ITEMS_MAX))]
    #[schemars(inner(length(min = 1, max = 255), regex(pattern = NAMES_PATTERN)))]
    pub subscriptions: Vec<String>,
    /// Beginnings of transactional ids, such as `billing-`, without wildcards. `Publish` lets a
    /// producer use these ids. They grant nothing on topics. Needs feature level 11.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = ITEMS_MAX))]
    #[schemars(inner(length(min = 1, max = 255), regex(pattern = NAME_PATTERN)))]
    pub transactional_id_prefixes: Vec<String>,
    /// Any rule lets its callers create server-named exclusive queues in the policy's namespace,
    /// unless this is true. Another rule may still allow them. Needs feature level 11.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_temporary_queues: bool,
}

/// An action that a policy can allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RuleAction {
    /// Publish to a topic.
    Publish,
    /// Read a topic by offset, or with a Subscription of another namespace.
    Read,
    /// Receive and acknowledge the messages of a subscription.
    Consume,
    /// Move the position of a subscription.
    Seek,
    /// See the object and its status.
    Describe,
    /// Create, change and delete the object through the brokers' API.
    Manage,
}

/// Observed state of a policy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessPolicyStatus {
    /// Latest generation of the spec that the operator has processed.
    pub observed_generation: Option<i64>,
    /// `Ready`: the rules are in force on all brokers that respond.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Generation of the spec that the brokers store; absent if the policy was withdrawn.
    pub applied_generation: Option<i64>,
    /// A version of the brokers' metadata that contains this generation.
    pub version: Option<i64>,
    /// Number of brokers that have reported this version.
    pub brokers: Option<i32>,
    /// Reasons why a rule may not have the intended effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A caller with a password.
#[derive(CustomResource, Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "weir.dev",
    version = "v1alpha1",
    kind = "StreamUser",
    namespaced,
    shortname = "wsu",
    category = "weir",
    status = "StreamUserStatus",
    validation = crate::common::same_cluster("secret", "create a new user"),
    doc = "A caller with a password, for clients without a ServiceAccount. It signs in as \
        namespace/name, and has only the grants of AccessPolicies.",
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.secret"),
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
    printcolumn(name = "Warning", type_ = "string", json_path = ".status.warnings[0]"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StreamUserSpec {
    /// Source of the password. Default: the operator generates 256 random bits, and writes
    /// `username` and `password` into the Secret `NAME-weir`. Delete that Secret to replace them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Password>,
    /// Mechanisms for which the brokers store a verifier. They never store the password.
    #[serde(default = "all_mechanisms")]
    #[schemars(length(min = 1, max = 2))]
    pub mechanisms: Vec<ScramMechanism>,
    /// How long a replaced password stays valid, `0s` to `30d`. A lower value also applies to
    /// passwords that were replaced before.
    #[serde(default = "one_hour")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    pub overlap: String,
    /// StreamCluster at which the user signs in. Default: the one named `default` in the user's
    /// namespace. It can change only while that cluster has never been found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_ref: Option<ClusterRef>,
}

/// Source of a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Password {
    /// Secret in the user's namespace, with the label `weir.dev/credentials=true`.
    pub secret_ref: SecretKeyRef,
}

/// A value in a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretKeyRef {
    /// Name of the Secret.
    #[schemars(length(max = 253), regex(pattern = "^[a-z0-9][-.a-z0-9]*$"))]
    pub name: String,
    /// Key of the value. Line breaks at the end of the value are ignored.
    #[serde(default = "password")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// A mechanism of SCRAM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ScramMechanism {
    /// With SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256,
    /// With SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512,
}

/// Observed state of a user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StreamUserStatus {
    /// Latest generation of the spec that the operator has processed.
    pub observed_generation: Option<i64>,
    /// `Ready`: the brokers can verify the password of the Secret.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Name of the Secret that has the password.
    #[serde(skip_serializing_if = "Option::is_none")]
    // its column would show null as `<no value>`
    pub secret: Option<String>,
    /// End of the validity of the password that was replaced last.
    pub previous_password_until: Option<Time>,
    /// Reasons why the user may be unable to sign in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

fn all_mechanisms() -> Vec<ScramMechanism> {
    vec![ScramMechanism::Sha256, ScramMechanism::Sha512]
}

fn one_hour() -> String {
    "1h".to_owned()
}

fn password() -> String {
    "password".to_owned()
}
