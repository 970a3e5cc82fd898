//! How a StreamCluster balances its brokers, and what it reports of that.

use super::access::Rate;
use crate::{VALUE_CHARS_MAX, duration};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Moves of replicas between brokers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Balancing {
    /// Begins no further move for balance. Repairs, drains and manual moves continue.
    #[serde(default)]
    pub paused: bool,
    /// Rate at which each broker sends old records to replicas that catch up; `1Mi` to `1Ti`.
    /// Default: `96Mi`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<Rate>,
    /// Silence of a broker after which its replicas are rebuilt within its zone; `1m` to `30d`, or
    /// `never`. Default: `30m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = duration::OR_NEVER_PATTERN))]
    pub replace_after: Option<String>,
}

/// Balancing as the controller reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BalancingStatus {
    /// `active`, `paused`, `awaitingReports` (of a broker), or `countsOnly` (until the upgrade is
    /// finalized).
    pub state: String,
    /// Goals that no move can meet, at most 20. `weir cluster health` adds their figures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmet_goals: Vec<UnmetGoal>,
}

/// A goal that a broker misses even after all planned moves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnmetGoal {
    /// `disk`, `load` or `bytes`.
    pub goal: String,
    /// Name of the broker.
    pub broker: String,
    /// Why no move helps, and what does.
    pub message: String,
}
