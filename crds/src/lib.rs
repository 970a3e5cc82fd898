//! Resources of the group `weir.dev/v1alpha1`. Kubernetes and folders of manifests use the same
//! types. The comments on fields become the descriptions that `kubectl explain` prints. The operator
//! and the command line share their validation, their conversion to `weir.v1` and the reader of
//! manifests.

#![allow(unreachable_pub)] // KubeSchema derives a copy of each type
#![allow(clippy::duplicated_attributes)] // printer columns repeat attributes

pub mod access;
pub mod backlog;
pub mod cleanup;
pub mod cluster;
mod common;
pub mod duration;
mod exchange;
mod explanation;
pub mod fields;
mod grants;
mod ineffective;
pub mod manifest;
pub mod order;
pub mod pod_cause;
pub mod quantity;
mod queue;
mod queue_policy;
pub mod reason;
mod settings;
mod status;
mod subscription;
pub mod time;
mod topic;
mod wire;
mod wording;
mod yaml;

pub use cluster::{StreamCluster, StreamClusterSpec, StreamClusterStatus};
pub use common::{ClusterRef, DeletionPolicy};
pub use exchange::{BINDINGS_MAX, Binding, Exchange, ExchangeSpec, ExchangeType, sort_bindings};
pub use grants::ValidatedUser;
pub use queue::{QueueSettings, QueueType};
pub use queue_policy::{QueuePolicy, QueuePolicySpec, definition_texts};
pub use status::{
    ExchangeStatus, QueuePolicyStatus, SubscriptionStatus, TopicPartitionStatus, TopicStatus,
};
pub use subscription::{
    DeadLetter, Mode, Push, Rate, Redelivery, StartPosition, Subscription, SubscriptionSpec,
    ValidatedSubscription,
};
pub use topic::{
    DefaultRetention, Durability, Retention, Topic, TopicLimits, TopicSpec, ValidatedTopic,
};
pub use weir_security::subject;
pub use wire::Invalid;
pub use yaml::crd_files;

use common::VALUE_CHARS_MAX;
use duration::{PATTERN as DURATION_PATTERN, SET_PATTERN as DURATION_SET_PATTERN};
use quantity::PATTERN as SIZE_PATTERN;
