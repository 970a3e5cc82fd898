//! `weir topic` and `weir subscription`.

mod apply;
mod common;
#[cfg(test)]
mod round_trip;
mod subscription;
mod topic;

pub(crate) use self::apply::{read, replicas_on, subscription_request, topic_request};
pub(crate) use self::common::{deletion, result};
pub(crate) use self::subscription::{Subscription, subscription};
pub(crate) use self::topic::{Topic, topic};
