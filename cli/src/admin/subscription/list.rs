//! `weir subscription list` and `weir subscription snapshots`.

use crate::Output;
use serde_json::json;
use weir_admin::modes::mode_of;
use weir_admin::survey::{SubscriptionSummary, Survey};
use weir_admin::words;
use weir_client::Client;
use weir_proto::v1;
use weir_stderr::outln;

pub(super) fn list(survey: &Survey, all: bool, output: Output) -> anyhow::Result<()> {
    let mut text = format!(
        "{:<32} {:<32} {:>10} {:>7} {:>9} MODE",
        "NAME", "TOPIC", "BACKLOG", "OLDEST", "CONSUMERS"
    );
    let mut rows = Vec::new();
    for summary in survey.subscriptions().into_iter().filter(|s| all || !s.subscription.internal) {
        let SubscriptionSummary { subscription, backlog, consumers, unreported, .. } = summary;
        let spec = subscription.spec.clone().unwrap_or_default();
        text += &format!(
            "\n{:<32} {:<32} {:>10} {:>7} {consumers:>9} {}{}",
            subscription.name,
            spec.topic,
            format!("{}{backlog}", if unreported > 0 { ">=" } else { "" }),
            summary.oldest_age_ms.map_or("-".to_owned(), words::age),
            mode_of(&spec),
            if spec.paused { ", paused" } else { "" }
        );
        rows.push(json!({"name": subscription.name, "topic": spec.topic, "mode": mode_of(&spec),
            "paused": spec.paused, "backlog": backlog, "backlogBytes": summary.backlog_bytes,
            "oldestUnackedMs": summary.oldest_age_ms.unwrap_or(0), "consumers": consumers,
            "unreported": unreported}));
    }
    Ok(output.done(text, rows.into())?)
}

pub(super) async fn list_snapshots(
    client: &Client,
    name: &str,
    output: Output,
) -> anyhow::Result<()> {
    let cluster = client.cluster();
    let found = &client.subscription(name, v1::Action::Describe).await?;
    let statuses = crate::redrive::read_by(client, found).await?;
    let mut rows = Vec::new();
    for snapshot in cluster.metadata.subscriptions.iter().filter(|s| s.snapshot_of == found.id) {
        let mine = statuses
            .iter()
            .flat_map(|p| p.subscriptions.iter().filter(|s| s.subscription == snapshot.name));
        let (messages, bytes) = mine.fold((0u64, 0u64), |(m, b), s| {
            (m.saturating_add(s.backlog), b.saturating_add(s.backlog_bytes))
        });
        rows.push((snapshot.snapshot.clone(), messages, bytes));
    }
    if output == Output::Json {
        let row = |r: &(String, u64, u64)| json!({"name": r.0, "holds": r.1, "holdsBytes": r.2});
        outln!("{}", serde_json::Value::Array(rows.iter().map(row).collect()))?;
        return Ok(());
    }
    outln!("{:<40} {:>12} {:>12}", "NAME", "HOLDS", "ABOUT")?;
    for (name, messages, bytes) in rows {
        outln!("{name:<40} {messages:>12} {:>12}", indicatif::HumanBytes(bytes).to_string())?;
    }
    Ok(())
}
