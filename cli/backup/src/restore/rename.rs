//! The catalog of `--as`: one topic under another name.

use crate::format::Catalog;
use anyhow::bail;
use std::collections::BTreeSet;
use weir_admin::words::listed;

/// Renames the only topic. Its readers and bindings belong to the live topic, so they are removed.
/// Returns the notes for the user.
pub(super) fn rename(catalog: &mut Catalog, name: String) -> anyhow::Result<Vec<String>> {
    let [topic] = &mut catalog.topics[..] else {
        bail!("--as renames one topic, and --topic selects {}; name one", catalog.topics.len());
    };
    let advice = topic.spec.until_acknowledged.then(|| {
        format!(
            "{name} is a queue; create its first subscription with --start earliest, or the \
             restored messages are removed unread"
        )
    });
    topic.name = name;

    let mut removed = BTreeSet::new();
    removed.extend(catalog.subscriptions.drain(..).map(|s| format!("subscription {}", s.name)));
    removed.extend(catalog.groups.drain(..).map(|group| format!("group {}", group.name)));
    removed.extend(catalog.bindings.drain(..).map(|b| format!("bindings of {}", b.binding.source)));
    catalog.exchanges.clear();
    catalog.queue_policies.clear();

    let removed = Vec::from_iter(removed);
    let omission =
        (!removed.is_empty()).then(|| format!("--as does not restore: {}", listed(&removed)));
    Ok(omission.into_iter().chain(advice).collect())
}
