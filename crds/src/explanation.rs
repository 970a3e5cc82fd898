//! Messages that explain the patterns of sizes, durations and times, which the API server would
//! only quote. They refuse no value that is accepted without them.

use crate::{duration, quantity, time};
use serde_json::{Value, json};

const RULES: &str = "x-kubernetes-validations";

const SIZE: &str = "a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of \
    1024, and k, M, G and T for powers of 1000";

/// Explains each size, duration and time in a schema.
pub(crate) fn add_explanations(schema: &mut Value) {
    explain(schema);

    if let Some(Value::Object(fields)) = schema.get_mut("properties") {
        fields.values_mut().for_each(add_explanations);
    }
    for keyword in ["items", "additionalProperties"] {
        if let Some(element) = schema.get_mut(keyword) {
            add_explanations(element);
        }
    }
}

fn explain(field: &mut Value) {
    let Some(pattern) = field["pattern"].as_str().map(str::to_owned) else { return };
    let expected = match pattern.as_str() {
        quantity::PATTERN | quantity::KUBERNETES_PATTERN => SIZE,
        duration::PATTERN => "a duration such as 30s, 1h30m or 7d",
        duration::OR_NEVER_PATTERN => "a duration such as 30m or 1d, or never",
        duration::SET_PATTERN => "a duration above zero, such as 30s, 1h30m or 7d",
        time::PATTERN => "a time with seconds and a zone, such as 2026-01-31T08:00:00Z",
        _ => return,
    };

    // The sizes of quotas cannot have a CEL rule. It would exceed the cost budget in their lists,
    // and any rule on an int-or-string refuses a number such as `5000.0`. If no alternative of an
    // `anyOf` matches, the API server prints the first one's text as the supported value.
    if pattern == quantity::PATTERN && field[RULES].is_null() {
        field["anyOf"] = json!([{"enum": [expected]}, {"pattern": pattern}]);
        return;
    }

    let rule = json!({
        "rule": format!("type(self) != string || self.matches(r'{pattern}')"),
        "message": format!("use {expected}"),
    });
    match &mut field[RULES] {
        Value::Array(rules) => rules.push(rule),
        missing => *missing = json!([rule]),
    }
}
