//! `weir subscription message` and `skip`.

use crate::confirm::Confirm;
use crate::{Output, args};
use serde_json::json;
use std::time::Duration;
use weir_admin::delivery::{self, Place, place_text, state_text};
use weir_admin::reports::clients::MessageDescription;
use weir_admin::survey::positions_of;
use weir_client::Client;
use weir_proto::v1;

/// Time after which a subscription is described without its oldest message.
const OLDEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments for one message of a subscription.
#[derive(clap::Args)]
pub(crate) struct MessageFlags {
    /// Name of the subscription.
    #[arg(value_parser = args::name)]
    name: String,
    /// Offset of the message.
    #[arg(long, value_parser = args::whole, allow_hyphen_values = true)]
    offset: u64,
    /// Its partition, if the topic has several.
    #[arg(long, value_parser = args::partition, allow_hyphen_values = true)]
    partition: Option<u32>,
    /// Its topic, if the subscription reads several.
    #[arg(long, value_parser = args::name)]
    topic: Option<String>,
}

impl MessageFlags {
    async fn request(
        self,
        client: &Client,
        action: v1::Action,
    ) -> anyhow::Result<v1::MessageRequest> {
        let Self { name, offset, partition, topic } = self;
        Place { topic, partition, offset }
            .request(client, &client.subscription(&name, action).await?)
    }
}

pub(super) async fn oldest(
    client: &Client,
    name: &str,
    logs: &[v1::PartitionStatus],
) -> Option<MessageDescription> {
    let message = delivery::oldest(&positions_of(name, logs))?;
    let status = tokio::time::timeout(OLDEST_TIMEOUT, delivery::describe(client, &message)).await;
    Some(MessageDescription::new(&message, status.ok()?.ok()?))
}

pub(super) async fn describe(
    client: &Client,
    flags: MessageFlags,
    output: Output,
) -> anyhow::Result<()> {
    let message = flags.request(client, v1::Action::Describe).await?;
    let status = delivery::describe(client, &message).await?;
    Ok(output.print(&MessageDescription::new(&message, status))?)
}

pub(super) async fn skip(
    client: &Client,
    flags: MessageFlags,
    confirm: Confirm,
    output: Output,
) -> anyhow::Result<()> {
    let message = flags.request(client, v1::Action::Seek).await?;
    let name = &message.subscription;
    let place = place_text(&message);
    let state = state_text(&delivery::describe(client, &message).await?);
    confirm.require(format_args!("This discards {place} for {name}. It {state}."), output)?;

    let skipped = delivery::skip(client, std::slice::from_ref(&message)).await?;
    let result = if skipped > 0 { "skipped" } else { "was already acknowledged" };
    Ok(output.done(format_args!("{place} {result}"), json!({"name": name, "skipped": skipped}))?)
}
