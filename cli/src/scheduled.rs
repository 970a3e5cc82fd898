//! `weir scheduled`: messages that are published later.

use crate::{Output, args};
use clap::Subcommand;
use serde_json::json;
use weir_client::{Client, schedule};

#[derive(Subcommand)]
pub(crate) enum Scheduled {
    /// Cancels a message that `weir publish --delay` scheduled.
    #[command(after_help = "Example: weir scheduled cancel reminders 0 17 --topic-id 42")]
    Cancel(Cancel),
}

#[derive(clap::Args)]
pub(crate) struct Cancel {
    /// Topic to which the message would be published.
    #[arg(value_parser = args::name)]
    topic: String,
    /// Partition, as `weir publish --delay -o json` printed it.
    #[arg(value_parser = args::partition)]
    partition: u32,
    /// Offset, as `weir publish --delay -o json` printed it.
    #[arg(value_parser = args::whole)]
    offset: u64,
    /// Id of the topic, as `weir publish --delay -o json` printed it. The command fails if the
    /// topic was re-created since. Default: the id is not compared.
    #[arg(long, value_parser = args::count)]
    topic_id: Option<u64>,
}

pub(crate) async fn scheduled(
    client: &Client,
    command: Scheduled,
    output: Output,
) -> anyhow::Result<()> {
    let Scheduled::Cancel(message) = command;
    cancel(client, message, output).await
}

pub(crate) async fn cancel(client: &Client, message: Cancel, output: Output) -> anyhow::Result<()> {
    let Cancel { topic, partition, offset, topic_id } = message;
    let full = client.full_name(&topic);
    let topic_id = topic_id.unwrap_or(0);
    let message = schedule::Scheduled { topic, partition, offset, topic_id };
    schedule::cancel(client, &message).await?;
    let json = json!({"topic": full, "partition": partition, "offset": offset, "takenBack": true});
    Ok(output.done("cancelled", json)?)
}
