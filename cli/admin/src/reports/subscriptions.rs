//! The results of `weir subscription`.

mod describe;
mod list;
mod spec;

pub use self::describe::SubscriptionDescription;
pub use self::list::{SnapshotList, SubscriptionList};
pub use self::spec::spec_json;
