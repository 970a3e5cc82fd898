//! `weir subscription peek`.

use crate::{Output, args, consume, held_back};
use weir_admin::messages::Event;
use weir_admin::pending::Pending;
use weir_client::Client;
use weir_proto::v1;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir subscription peek mail
  weir subscription peek mail --partition 3 --max 1 -o json")]
pub(crate) struct Peek {
    /// Name of the subscription.
    #[arg(value_parser = args::name)]
    name: String,
    /// Largest number of messages to print.
    #[arg(long, default_value_t = 10, value_parser = args::count)]
    max: u64,
    /// Look only at this partition, instead of all.
    #[arg(long, value_parser = args::partition, allow_hyphen_values = true)]
    partition: Option<u32>,
    #[command(flatten)]
    schemas: consume::SchemaFlags,
}

pub(super) async fn peek(client: &Client, args: Peek, output: Output) -> anyhow::Result<()> {
    let found = client.subscription(&args.name, v1::Action::Describe).await?;
    let has_topics = found.spec.as_ref().is_some_and(|spec| weir_proto::is_pattern(&spec.topic));
    let schemas = args.schemas.open(client)?;
    let mut pending = Pending::open(client, &found, args.partition).await?;
    let mut printed = 0;
    while printed < args.max
        && let Some(event) = pending.next().await?
    {
        match event {
            Event::Message(message) => {
                schemas.load(std::slice::from_ref(&message)).await;
                consume::print_decoded(&message, schemas.clone(), output, has_topics)?;
                printed += 1;
            }
            Event::Gap(gap) => output.note(gap),
        }
    }
    if printed < args.max {
        held_back::note_of(client, &found.topics, args.partition, output).await;
    }
    if printed == 0 {
        output.note(format_args!("no message waits for subscription {}", found.name));
    }
    Ok(())
}
