//! Finds what YAML reads otherwise than its author meant, and the fields outside of `spec`, which
//! the types of Kubernetes would ignore.

use super::lines::line_of_field;
use crate::wording::InvalidValue;
use serde_yaml_ng::Value;
use weir_security::decimal::shown;

const RESOURCE_FIELDS: [&str; 5] = ["apiVersion", "kind", "metadata", "spec", "status"];
const LIST_FIELDS: [&str; 4] = ["apiVersion", "kind", "metadata", "items"];
/// Fields of `ObjectMeta`.
const METADATA_FIELDS: [&str; 15] = [
    "annotations",
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "labels",
    "managedFields",
    "name",
    "namespace",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// Returns the first part of a resource that would be ignored or changed. `text` has its lines.
pub(super) fn misread(resource: &Value, text: &str) -> Option<InvalidValue> {
    let remedy = "use apiVersion, kind, metadata or spec, and indent the fields of spec";
    let in_metadata = || {
        let remedy = "use name, namespace, labels or annotations";
        unknown_field(resource.get("metadata")?, "metadata.", &METADATA_FIELDS, remedy)
    };
    unknown_field(resource, "", &RESOURCE_FIELDS, remedy)
        .or_else(in_metadata)
        .or_else(|| unquoted(resource.get("spec")?, "spec", text))
}

/// Returns a field that a `List` does not have.
pub(super) fn beside_items(list: &Value) -> Option<InvalidValue> {
    unknown_field(list, "", &LIST_FIELDS, "indent it below its item")
}

fn unknown_field(of: &Value, prefix: &str, known: &[&str], remedy: &str) -> Option<InvalidValue> {
    let mut names = of.as_mapping()?.keys().map(name_of);
    let at = format!("{prefix}{}", names.find(|name| !known.contains(&name.as_str()))?);
    Some(InvalidValue { message: format!("{at}: is not a field; {remedy}"), at })
}

fn name_of(key: &Value) -> String {
    key.as_str().map_or_else(|| crate::wording::shown(key), shown)
}

/// Finds a text that YAML has taken for a tag or a comment.
fn unquoted(value: &Value, path: &str, text: &str) -> Option<InvalidValue> {
    let invalid = |cause: &str| {
        let message = format!("{path}: {cause}; put it in quotes");
        Some(InvalidValue { at: path.to_owned(), message })
    };
    // `#.paid` and `#` are patterns, and a comment has a space or a word after its sign
    let is_pattern = || {
        let line = text.lines().nth(line_of_field(text, path) - 1).unwrap_or_default();
        let value = line.split_once(':').map_or("", |(_, value)| value.trim());
        value == "#" || value.starts_with("#.")
    };
    match value {
        Value::Tagged(_) => invalid("YAML reads a value that begins with ! as a tag"),
        Value::Null if path.ends_with(']') || (path == "spec.routingKeys" && is_pattern()) => {
            invalid("is empty, or YAML reads it as a comment because it begins with #")
        }
        Value::Sequence(items) => {
            let mut items = items.iter().enumerate();
            items.find_map(|(at, item)| unquoted(item, &format!("{path}[{at}]"), text))
        }
        Value::Mapping(fields) => fields
            .iter()
            .find_map(|(key, field)| unquoted(field, &format!("{path}.{}", name_of(key)), text)),
        _ => None,
    }
}

/// Returns the message for a syntax error in a line: its cause if that is known, or else `syntax`.
pub(super) fn explain_syntax(line: &str, syntax: String) -> String {
    let line = line.trim_start_matches(' ');
    if line.starts_with('\t') {
        return "indent with spaces, not tabs".to_owned();
    }
    if line.starts_with("//") {
        return "a comment begins with #, not with //".to_owned();
    }
    if line.starts_with("```") {
        return "remove the code fence of Markdown, ```".to_owned();
    }
    let (field, value) = match line.strip_prefix("- ") {
        Some(item) => ("", item),
        None => line.split_once(": ").unwrap_or_default(),
    };
    let is_expression = matches!(field, "filter" | "selector") && !syntax.starts_with("duplicate");
    if is_expression || value.trim_start().starts_with(['!', '*', '&', '%', '@', '`']) {
        let field = if field.is_empty() { String::new() } else { shown(field) + ": " };
        return format!("{field}YAML cannot read this value ({syntax}); put it in quotes");
    }
    syntax
}

/// Returns true if a line is indented with a space that YAML does not know, or has one after the
/// name of its field, as in a text from a web page.
pub(super) fn has_odd_space(line: &str) -> bool {
    let is_odd = |text: &str| text.starts_with(|c: char| c.is_whitespace() && !c.is_ascii());
    let line = line.trim_start_matches([' ', '-']);
    let value = line.trim_start_matches(|c: char| c.is_ascii_alphanumeric()).strip_prefix(':');
    is_odd(line) || value.is_some_and(|value| is_odd(value.trim_start_matches(' ')))
}
