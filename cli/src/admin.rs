//! `weir topic`, `weir subscription`, `weir exchange`, `weir queue-policy`, `weir apply` and
//! `weir lint`.

mod apply;
mod caller;
mod common;
mod declare;
mod differences;
mod exchange;
mod import;
mod lint;
mod pause;
mod peek;
mod purge;
mod queue_policy;
mod queue_settings;
mod recall;
mod removal;
mod resource;
#[cfg(test)]
mod round_trip;
mod settings;
mod subscription;
mod topic;
mod trim;

pub(crate) use self::apply::{
    Apply, apply_files, apply_policy, read, replicas_on, subscription_request, topic_request,
};
pub(crate) use self::common::{deletion, found, note_manifest, result};
pub(crate) use self::exchange::{Exchange, exchange};
pub(crate) use self::import::{Import, import};
pub(crate) use self::lint::{Lint, lint};
pub(crate) use self::queue_policy::{QueuePolicy, queue_policy};
pub(crate) use self::subscription::{Subscription, subscription};
pub(crate) use self::topic::{Topic, topic};
