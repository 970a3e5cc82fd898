//! Removes what may be secret from objects and texts. The functions are pure.

use super::objects::{list, text};
use regex::Regex;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::LazyLock;

const REDACTED: &str = "REDACTED";
/// Shortest value of a variable that is searched in texts. Shorter ones occur by chance.
const SEARCHED_BYTES_MIN: usize = 8;
/// Prefixes of the annotations whose values are kept.
const OWN_ANNOTATIONS: [&str; 3] = ["weir.dev/", "pv.kubernetes.io/", "volume.kubernetes.io/"];
/// Containers whose arguments are kept, because Weir writes them.
const OWN_CONTAINERS: [&str; 2] = ["broker", "operator"];

/// Patterns of secrets, each with its replacement.
static PATTERNS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let patterns = [
        (r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*-----|\z)", REDACTED),
        (r"://[^\s/]*@", "://REDACTED@"),
        // many webhooks have their secret in the path
        (r#"(://[^\s/?#"]+)[/?#][^\s"]+"#, "$1/REDACTED"),
        (r"eyJ[\w-]+\.[\w-]+\.[\w-]*", REDACTED),
        (r"(?i)\b(bearer|basic) +[\w.~+/=-]{8,}", "$1 REDACTED"),
        (
            r#"(?i)(password|passwd|secret|token|api[_-]?key|access[_-]?key)(\\?"? ?[=:] ?)(\\?"[^"]*"|[^\s,]+)"#,
            "${1}${2}REDACTED",
        ),
    ];
    patterns.map(|(pattern, with)| (Regex::new(pattern).expect("a valid pattern"), with)).into()
});

/// Knows the values of the pods' variables, which a program may have repeated in its log.
#[derive(Default)]
pub(super) struct Redactor {
    values: BTreeSet<String>,
}

impl Redactor {
    /// Learns the values of all variables in an object, except Weir's own settings.
    pub(super) fn learn(&mut self, value: &Value) {
        for variable in list(&value["env"]) {
            let value = text(&variable["value"]);
            if !text(&variable["name"]).starts_with("WEIR_") && value.len() >= SEARCHED_BYTES_MIN {
                self.values.insert(value.to_owned());
            }
        }
        let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
        fields.chain(list(value)).for_each(|inner| self.learn(inner));
    }

    pub(super) fn text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        // in reverse, so that a value is replaced before its prefixes
        for value in self.values.iter().rev() {
            text = text.replace(value, REDACTED);
        }
        for (pattern, with) in PATTERNS.iter() {
            text = pattern.replace_all(&text, *with).into_owned();
        }
        text
    }

    pub(super) fn object(&self, value: &mut Value) {
        let is_own = OWN_CONTAINERS.contains(&text(&value["name"]));
        match value {
            Value::String(string) => *string = self.text(string),
            Value::Array(items) => items.iter_mut().for_each(|item| self.object(item)),
            Value::Object(fields) => {
                fields.remove("managedFields");
                for (key, field) in fields {
                    hide(key, field, is_own);
                    self.object(field);
                }
            }
            _ => {}
        }
    }
}

/// Replaces the free texts in a field of a container, a volume or the metadata.
fn hide(key: &str, field: &mut Value, is_own_container: bool) {
    match (key, field) {
        ("env" | "httpHeaders", Value::Array(items)) => {
            let values = items.iter_mut().filter_map(|item| item.get_mut("value"));
            values.for_each(|value| *value = REDACTED.into());
        }
        ("annotations" | "volumeAttributes" | "options", Value::Object(entries)) => {
            for (name, value) in entries {
                if !OWN_ANNOTATIONS.iter().any(|prefix| name.starts_with(prefix)) {
                    *value = REDACTED.into();
                }
            }
        }
        ("command" | "args", field) if !is_own_container => *field = REDACTED.into(),
        _ => {}
    }
}
