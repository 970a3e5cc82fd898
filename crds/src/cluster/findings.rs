//! What is wrong with a StreamCluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One thing that is wrong, as `weir cluster health` reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// `critical`: messages are refused, or cannot be delivered. `warning`: the cluster serves, but
    /// is late, survives fewer failures, or does not reach its spec.
    pub severity: String,
    /// Stable name of the cause, such as `DiskFull`.
    pub reason: String,
    /// What it is about: `cluster`, `broker`, `topic` or `spec`.
    pub kind: String,
    /// Name of that broker or topic.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// What is wrong.
    pub cause: String,
    /// What to do.
    pub remedy: String,
    /// Time at which the cause was written. Figures in it are updated once a minute.
    pub measured_at: Time,
}
