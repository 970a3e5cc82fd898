//! The settings in which two versions of a topic or a subscription differ.

use super::resource::Resource;
use super::settings::{Flag, HasSettings};
use serde_json::Value;
use std::fmt::{Display, Formatter};

pub(super) const MORE_PARTITIONS: &str =
    "with more partitions, a key may move to another one, which ends its order";

/// A setting with two values; null is the default.
pub(super) struct Difference<'a> {
    pub(super) flag: &'static Flag,
    pub(super) old: &'a Value,
    pub(super) new: &'a Value,
}

pub(super) fn differences<'a, K: HasSettings>(
    before: &'a Resource,
    after: &'a Resource,
) -> Vec<Difference<'a>> {
    let of = |flag: &'static Flag| {
        let (old, new) = (before.get(&flag.field.path), after.get(&flag.field.path));
        (old != new).then_some(Difference { flag, old, new })
    };
    K::flags().iter().filter_map(of).collect()
}

impl Display for Difference<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let [old, new] = [self.old, self.new].map(|value| match value {
            Value::Null => "default".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        });
        write!(f, "{}: {old} -> {new}", self.flag.name)
    }
}
