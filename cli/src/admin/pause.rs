//! `weir subscription pause` and `resume`.

use crate::Output;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admin::change;
use weir_admin::redrive::read_by;
use weir_admin::survey::partition_count;
use weir_client::{Client, Error};
use weir_proto::v1;

/// Time within which the leaders of all partitions stop delivering, and the interval of asking.
const WITHIN: Duration = Duration::from_secs(5);
const ASK_EVERY: Duration = Duration::from_millis(50);

pub(super) async fn set_paused(
    client: &Client,
    name: &str,
    paused: bool,
    output: Output,
) -> anyhow::Result<()> {
    let edit = |stored: &v1::SubscriptionSpec| {
        anyhow::ensure!(
            !paused || stored.mode() != v1::SubscriptionMode::Group,
            "in the mode group, Kafka's clients read the topic themselves; stop them instead"
        );
        Ok(v1::SubscriptionSpec { paused, ..stored.clone() })
    };
    let spec = change::subscription(client, name, false, edit).await?.after;
    let name = client.full_name(name);
    if paused && !has_stopped(client, &name).await? {
        output.note("a partition has not confirmed the pause yet, and may still deliver");
    }
    if paused && (spec.message_ttl_ms.is_some() || spec.backlog_quota.is_some()) {
        output.note("the message TTL and the backlog quota also apply during the pause");
    }
    let text = format!("subscription {name} {}", if paused { "paused" } else { "resumed" });
    Ok(output.done(text, json!({"name": name, "paused": paused}))?)
}

/// Waits until the leader of each partition reports the pause. Returns false if one does not.
async fn has_stopped(client: &Client, name: &str) -> Result<bool, Error> {
    let found = client.subscription(name, v1::Action::Describe).await?;
    let partitions = partition_count(&client.cluster(), &found);
    let until = Instant::now() + WITHIN;
    while Instant::now() < until {
        let reports = read_by(client, &found).await?;
        let all = reports.iter().flat_map(|partition| &partition.subscriptions);
        if all.filter(|status| status.subscription == name && status.paused).count() >= partitions {
            return Ok(true);
        }
        sleep(ASK_EVERY).await;
    }
    Ok(false)
}
