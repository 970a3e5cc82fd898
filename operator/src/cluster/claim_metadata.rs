//! Decides the labels and annotations of volume claims. The functions are pure.
//!
//! Each claim records the keys that it has from `spec.storage.metadata`, so that the operator
//! removes only those. Server-side apply would keep the keys that a claim got from the template,
//! because they belong to the StatefulSet controller.

use super::names::KEYS_ANNOTATION;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use weir_crds::cluster::metadata::Metadata;

#[derive(Default, Serialize, Deserialize)]
struct Keys {
    labels: Vec<String>,
    annotations: Vec<String>,
}

/// Returns `wanted` with the record of its keys, if it has any.
pub(super) fn with_record(wanted: &Metadata) -> Metadata {
    let mut recorded = wanted.clone();
    if *wanted != Metadata::default() {
        let keys = Keys {
            labels: wanted.labels.keys().cloned().collect(),
            annotations: wanted.annotations.keys().cloned().collect(),
        };
        recorded.annotations.insert(KEYS_ANNOTATION.to_owned(), json!(keys).to_string());
    }
    recorded
}

/// Returns the merge patch for a claim that has `found`; `None` if the claim is up to date.
pub(super) fn patch(wanted: &Metadata, found: &Metadata) -> Option<Value> {
    let record = found.annotations.get(KEYS_ANNOTATION);
    let mut owned: Keys =
        record.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    owned.annotations.push(KEYS_ANNOTATION.to_owned());

    let wanted = with_record(wanted);
    let labels = changes(&wanted.labels, &found.labels, &owned.labels);
    let annotations = changes(&wanted.annotations, &found.annotations, &owned.annotations);

    let differs = !labels.is_empty() || !annotations.is_empty();
    differs.then(|| json!({"metadata": {"labels": labels, "annotations": annotations}}))
}

/// Returns the new value of each key that differs; `None` removes the key.
fn changes<'a>(
    wanted: &'a BTreeMap<String, String>,
    found: &BTreeMap<String, String>,
    owned: &'a [String],
) -> BTreeMap<&'a String, Option<&'a String>> {
    let keys = wanted.keys().chain(owned);
    keys.map(|key| (key, wanted.get(key)))
        .filter(|(key, value)| found.get(*key) != *value)
        .collect()
}
