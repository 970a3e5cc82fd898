//! `weir scheduled`: messages that are published later.

use crate::{Output, args, counted};
use clap::Subcommand;
use serde_json::json;
use std::collections::BTreeMap;
use weir_admin::messages::{Event, Message, detached};
use weir_admin::pending::Pending;
use weir_admin::reports::scheduled::ScheduledList;
use weir_client::{Client, schedule};
use weir_proto::v1;

/// Headers of a message in the log of scheduled messages: its time, the offset by which it is
/// cancelled if it was rewritten, and its owner.
const DELIVER_AT: &str = "weir-deliver-at";
const FIRST_OFFSET: &str = "weir-scheduled-offset";
const OWNER: &str = "weir-scheduled-by";

#[derive(Subcommand)]
pub(crate) enum Scheduled {
    /// Lists the messages that wait for their time, the earliest first.
    #[command(after_help = "Example: weir scheduled list reminders --max 10")]
    List {
        /// Topic to which they will be published. Default: all topics.
        #[arg(value_parser = args::name)]
        topic: Option<String>,
        /// Largest number of messages to print.
        #[arg(long, default_value_t = 100, value_parser = args::count)]
        max: u64,
        /// Stop reading after `--max` messages, which need not be the earliest. Without this flag,
        /// all waiting messages are read in order to sort them.
        #[arg(long)]
        unsorted: bool,
    },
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
    match command {
        Scheduled::List { topic, max, unsorted } => {
            list(client, topic, max, unsorted, output).await
        }
        Scheduled::Cancel(message) => cancel(client, message, output).await,
    }
}

/// Returns the time of a message in the log of a topic's scheduled messages, and the message with
/// the topic and the offset by which it is cancelled.
fn unwrapped(mut message: Message, topic: &v1::Topic) -> (u64, Message) {
    let number = |name| str::from_utf8(message.record.header(name)?).ok()?.parse::<u64>().ok();
    let (due_ms, first_offset) = (number(DELIVER_AT), number(FIRST_OFFSET));
    message
        .record
        .headers
        .retain(|(name, _)| ![DELIVER_AT, FIRST_OFFSET, OWNER].contains(&&**name));
    message.offset = first_offset.unwrap_or(message.offset);
    message.topic = topic.name.as_str().into();
    message.topic_id = topic.id;
    (due_ms.unwrap_or(0), message)
}

async fn list(
    client: &Client,
    topic: Option<String>,
    max: u64,
    is_unsorted: bool,
    output: Output,
) -> anyhow::Result<()> {
    let cluster = client.cluster();
    let only = match topic {
        Some(name) => Some(client.topic(&name, v1::Action::Read).await?.name),
        None => None,
    };

    let progress = indicatif::ProgressBar::new_spinner();
    let mut listed: BTreeMap<(u64, u64), (u64, Message)> = BTreeMap::new();
    let mut count = 0;
    'logs: for log in cluster.metadata.topics.iter().filter(|log| !log.scheduled_for.is_empty()) {
        let is_wanted = only.as_ref().is_none_or(|name| *name == log.scheduled_for);
        let topic = cluster.topic(&log.scheduled_for).filter(|_| is_wanted);
        let Some((topic, position)) = topic.zip(cluster.subscription(&log.name)) else { continue };
        let mut pending = Pending::open(client, position, None).await?;
        while let Some(event) = pending.next().await? {
            // a gap has messages that were published meanwhile
            let Event::Message(message) = event else { continue };
            let (due_ms, message) = unwrapped(message, topic);
            count += 1;
            progress.tick();
            if is_unsorted && count > max {
                break 'logs;
            }

            let rank = (if is_unsorted { 0 } else { due_ms }, count);
            if count <= max || listed.last_key_value().is_some_and(|(last, _)| rank < *last) {
                listed.insert(rank, (due_ms, detached(message)));
            }
            if listed.len() as u64 > max {
                listed.pop_last();
            }
        }
    }
    progress.finish_and_clear();

    let messages = listed.values().map(|(due_ms, message)| (*due_ms, message));
    output.print(&ScheduledList::new(messages))?;
    if is_unsorted && count > max {
        output.note("more messages are scheduled, and may be due earlier; raise --max for more");
    } else if count > max {
        let all = counted(count, "scheduled message");
        output.note(format_args!("these are the first {max} of {all}; raise --max for more"));
    }
    Ok(())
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
