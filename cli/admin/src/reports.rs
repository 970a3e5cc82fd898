//! The results of commands, one type for each. They are built from the brokers' responses without
//! further calls. Their serialized fields are the JSON that programs rely on.

pub mod clients;
pub mod cluster;
pub mod dead_letters;
pub mod exchanges;
pub mod groups;
pub mod health;
pub mod moves;
pub mod queue_policies;
pub mod scheduled;
pub mod security;
pub mod subscriptions;
pub mod topics;
pub mod transactions;

use crate::table::Layout;
use serde::Serialize;
use serde_json::Value;
use weir_proto::limits::Number;

/// A result that can be printed as text or as JSON.
pub trait Report: Serialize {
    fn lines(&self, layout: Layout) -> Vec<String>;

    /// Returns the JSON. Its keys are sorted, whatever the order of the fields.
    fn json(&self) -> Value {
        serde_json::to_value(self).expect("all keys of a report are strings")
    }
}

/// Returns an indented line of a description.
fn labelled(label: &str, text: &str) -> String {
    format!("  {label:<12} {text}")
}

/// Returns `None` for the empty string, by which the API says that a field is not set.
fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Adds the numbers of a spec to a JSON object.
fn with_numbers(mut json: Value, numbers: &[Number]) -> Value {
    for (limit, value) in numbers.iter().filter(|(limit, _)| !limit.json.is_empty()) {
        json[limit.json] = (*value).into();
    }
    json
}
