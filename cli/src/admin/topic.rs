//! `weir topic`.

use super::apply::{Apply, apply_files};
use super::common::{Listed, deletion};
use super::declare::{self, Declare};
use super::recall::{RecallArgs, recall};
use super::removal;
use super::resource::{self, Resource};
use super::settings::HasSettings as _;
use super::trim::{Trim, trim};
use crate::confirm::Confirm;
use crate::{Output, args, consume, scheduled};
use clap::Subcommand;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::os::unix::ffi::OsStringExt as _;
use weir_admin::change::await_version;
use weir_admin::modes::is_compacted;
use weir_admin::reports::topics::{TopicDescription, TopicList, TopicOffsets};
use weir_client::consumer::{self, From};
use weir_client::{Client, Error};
use weir_crds::fields::FieldKind;
use weir_proto::v1;
use weir_stderr::outln;

/// Limit of the partitions that are asked at one time.
const CONCURRENT_MAX: usize = 16;

/// Argument for an existing topic.
#[derive(clap::Args)]
pub(crate) struct TopicName {
    /// Name of the topic.
    #[arg(value_parser = args::name)]
    name: String,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir topic get addresses alice
  weir topic get addresses alice -o json
If the key was never published or is deleted, the command fails with the reason NO_KEY.")]
pub(crate) struct Get {
    #[command(flatten)]
    topic: TopicName,
    /// The key.
    key: OsString,
    /// Search only this partition, instead of all.
    #[arg(long, value_parser = args::partition, allow_hyphen_values = true)]
    partition: Option<u32>,
}

#[derive(Subcommand)]
pub(crate) enum Topic {
    /// Lists all topics.
    #[command(after_help = "Example: weir topic list")]
    List(Listed),
    /// Prints the partitions and the settings of a topic.
    #[command(after_help = "Example: weir topic describe orders")]
    Describe(TopicName),
    /// Creates a topic. Fails if it exists.
    #[command(after_help = "Examples:
  weir topic create orders --partitions 6 --retention 7d
  weir topic create addresses --cleanup-policy compact --dry-run -o yaml")]
    Create(Declare<weir_crds::Topic, false>),
    /// Changes settings of a topic, and keeps all others.
    #[command(after_help = "Examples:
  weir topic alter orders --partitions 12
  weir topic alter orders --retention-bytes 10Gi --unset retention-time")]
    Alter(Declare<weir_crds::Topic, true>),
    /// Prints the first and the next offset of each partition.
    #[command(after_help = "Example: weir topic offsets orders --at 2026-01-31T08:00:00Z")]
    Offsets {
        #[command(flatten)]
        topic: TopicName,
        /// Also print the offset of the first record that was appended at or after this time.
        #[arg(long, value_name = "TIME", value_parser = time)]
        at: Option<u64>,
    },
    /// Deletes the oldest records of a topic, or all of them.
    Trim(Trim),
    /// Brings the records of a topic back from the archive to the disks.
    Recall(RecallArgs),
    /// Prints the latest value of a key in a compacted topic.
    Get(Get),
    /// Creates or changes the topics, subscriptions and exchanges of manifest files.
    Apply(Apply),
    /// Deletes a topic with its records, its subscriptions and their snapshots.
    #[command(after_help = "Example: weir topic delete orders")]
    Delete {
        #[command(flatten)]
        topic: TopicName,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Deprecated: use `weir scheduled cancel`.
    #[command(after_help = "Example: weir topic unschedule reminders 0 17")]
    Unschedule(scheduled::Cancel),
}

impl Topic {
    /// Returns true if the command can print a resource.
    pub(crate) fn has_resource(&self) -> bool {
        matches!(self, Self::List(_) | Self::Describe(_) | Self::Create(_) | Self::Alter(_))
    }
}

fn time(text: &str) -> Result<u64, String> {
    match args::from(text) {
        Ok(From::Time(ms)) => Ok(ms),
        _ => Err("use a time in the past with its zone, such as 2026-01-31T08:00:00Z".to_owned()),
    }
}

fn resource_of(topic: &v1::Topic) -> Resource {
    Resource::of_topic(&topic.name, &topic.spec.unwrap_or_default())
}

/// Returns each setting under the name of its flag, also those that have their default.
fn flag_values(topic: &v1::Topic) -> Vec<(String, String)> {
    let resource = resource_of(topic);
    let is_compacted = is_compacted(&topic.spec.unwrap_or_default());

    let mut values = Vec::new();
    for flag in weir_crds::Topic::flags() {
        let text = match (resource.get(&flag.field.path), &flag.field.kind, flag.limit()) {
            (serde_json::Value::String(text), ..) => text.clone(),
            (serde_json::Value::Number(number), ..) => number.to_string(),
            (value, FieldKind::Switch, _) => value.as_bool().unwrap_or(false).to_string(),
            (_, FieldKind::Choice(words), _) => words[0].clone(),
            _ if flag.name.starts_with("cleanup-") && !is_compacted => continue,
            (_, _, Some(limit)) if limit.default > 0 => limit.text(limit.default),
            _ => "none".to_owned(),
        };
        values.push((flag.name.clone(), text));
    }
    values
}

async fn print_offsets(
    client: &Client,
    name: &str,
    at: Option<u64>,
    output: Output,
) -> anyhow::Result<()> {
    let count = client.topic(name, v1::Action::Read).await?.partitions.len() as u32;
    let offsets = |partition: u32| consumer::offsets(client, name, partition, at);
    let logs = stream::iter(0..count).map(offsets).buffered(CONCURRENT_MAX);
    let logs: Vec<v1::ListOffsetsResponse> = logs.try_collect().await?;
    Ok(output.print(&TopicOffsets::new(&logs, at))?)
}

async fn print_latest(client: &Client, get: Get, output: Output) -> anyhow::Result<()> {
    let Get { topic: TopicName { name }, key, partition } = get;
    let latest = consumer::latest(client, &name, partition, key.clone().into_vec()).await?;
    let partition = latest.as_ref().map(|message| message.partition).or(partition);
    crate::held_back::note_of(client, &[client.full_name(&name)], partition, output).await;

    let latest = latest.ok_or_else(|| Error::Refused {
        code: tonic::Code::NotFound,
        reason: "NO_KEY".to_owned(),
        message: format!("topic {name} has no value for the key '{}'", key.display()),
    })?;
    if output == Output::Text && std::io::stdout().is_terminal() {
        let value = latest.record.value.unwrap_or_default();
        return Ok(outln!("{}", String::from_utf8_lossy(&value))?);
    }
    let output = if output == Output::Json { output } else { Output::Raw };
    Ok(consume::print(&latest, output, false)?)
}

/// `client` connects when it is awaited.
pub(crate) async fn topic(
    client: impl Future<Output = anyhow::Result<Client>>,
    command: Topic,
    output: Output,
) -> anyhow::Result<()> {
    if let Topic::Create(create) = &command
        && !create.needs_broker("Topic", output)?
    {
        return Ok(());
    }
    let client = &client.await?;
    let cluster = client.cluster();
    match command {
        Topic::Create(create) => declare::create_topic(client, create, output).await?,
        Topic::Alter(alter) => declare::alter_topic(client, alter, output).await?,
        Topic::Offsets { topic, at } => print_offsets(client, &topic.name, at, output).await?,
        Topic::Recall(args) => recall(client, args, output).await?,
        Topic::Trim(extent) => trim(client, extent, output).await?,
        Topic::List(_) if output == Output::Yaml => {
            let own = cluster.metadata.topics.iter().filter(|t| !t.internal && !t.temporary);
            resource::print(&Vec::from_iter(own.map(resource_of)))?;
        }
        Topic::Describe(TopicName { name }) if output == Output::Yaml => {
            resource::print(&[resource_of(&client.topic(&name, v1::Action::Describe).await?)])?;
        }
        Topic::List(Listed { all }) => {
            let listed = cluster.metadata.topics.iter().filter(|t| all || !t.internal);
            output.print(&TopicList::new(listed))?;
        }
        Topic::Describe(TopicName { name }) => {
            let topic = &client.topic(&name, v1::Action::Describe).await?;
            let statuses = client.describe(std::slice::from_ref(&topic.name)).await?;
            let brokers = &cluster.metadata.brokers;
            output.print(&TopicDescription::new(topic, &statuses, brokers, flag_values(topic)))?;
        }
        Topic::Get(get) => print_latest(client, get, output).await?,
        Topic::Unschedule(message) => {
            output.note(format_args!("`topic unschedule` is deprecated; use `scheduled cancel`"));
            scheduled::cancel(client, message, output).await?;
        }
        Topic::Apply(apply) => apply_files(client, apply, output).await?,
        Topic::Delete { topic: TopicName { name }, confirm } => {
            if cluster.topic(&name).is_some()
                && let Some(warning) =
                    weir_admin::half_messages::warning(client, &[client.full_name(&name)]).await
            {
                output.note(warning);
            }
            if confirm.asks() {
                confirm.require(removal::of_topic(client, &name).await?, output)?;
                removal::check_unchanged(client, &name, |all| Some(all.topic(&name)?.id)).await?;
            }
            await_version(client, client.admin().await?.delete_topic(deletion(&name)).await)
                .await?;
            output.done(
                format_args!("topic {name} deleted"),
                json!({"name": client.full_name(&name), "deleted": true}),
            )?;
        }
    }
    Ok(())
}
