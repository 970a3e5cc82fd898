//! `weir topic`.

use super::apply::{Apply, apply_files};
use super::common::{Listed, deletion, with_numbers};
use super::declare::{self, Declare};
use super::removal;
use super::resource::{self, Resource, policy_of};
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
use weir_admin::modes::durability_of;
use weir_client::consumer::{self, From};
use weir_client::{Client, Error};
use weir_crds::fields::FieldKind;
use weir_proto::{limits, v1};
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

/// Prints each setting under the name of its flag, also those that have their default.
fn print_settings(topic: &v1::Topic) -> anyhow::Result<()> {
    let resource = resource_of(topic);
    let is_compacted = topic.spec.is_some_and(|spec| {
        spec.cleanup.is_some_and(|cleanup| cleanup.policy() != v1::CleanupPolicy::Delete)
    });
    outln!("SETTINGS{}", if topic.owner_uid.is_empty() { "" } else { ", declared by a resource" })?;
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
        outln!("  {:<32} {text}", flag.name)?;
    }
    Ok(())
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
    let column = |text: &str| at.map_or(String::new(), |_| format!(" {text:>12}"));
    let mut text = format!("{:>9} {:>12} {:>12}{}", "PARTITION", "START", "END", column("AT"));
    let mut rows = Vec::new();
    for (partition, log) in logs.into_iter().enumerate() {
        let v1::ListOffsetsResponse { start_offset, high_watermark, offset, .. } = log;
        let found = column(&offset.to_string());
        text += &format!("\n{partition:>9} {start_offset:>12} {high_watermark:>12}{found}");
        rows.push(json!({"partition": partition, "startOffset": start_offset,
            "highWatermark": high_watermark, "offset": at.map(|_| offset)}));
    }
    Ok(output.done(text, rows.into())?)
}

fn topic_json(topic: &v1::Topic, statuses: &[v1::PartitionStatus]) -> serde_json::Value {
    let spec = topic.spec.unwrap_or_default();
    let partition = |p: &v1::Partition| {
        let mut json = json!({"partition": p.partition, "leader": p.leader, "replicas": p.replicas,
            "settled": p.settled});
        if let Some(s) = statuses.iter().find(|s| s.group == p.group) {
            json["inSync"] = in_sync(s).into();
            json["term"] = s.term.into();
            json["startOffset"] = s.start_offset.into();
            json["highWatermark"] = s.high_watermark.into();
            json["logBytes"] = s.log_bytes.into();
        }
        json
    };
    let mut json = spec_json(&spec);
    json["name"] = topic.name.clone().into();
    json["declared"] = (!topic.owner_uid.is_empty()).into();
    json["temporary"] = topic.temporary.into();
    json["assignment"] = topic.partitions.iter().map(partition).collect();
    json
}

pub(super) fn spec_json(spec: &v1::TopicSpec) -> serde_json::Value {
    let (of_cleanup, numbers): (Vec<_>, Vec<_>) =
        limits::of_topic(spec).into_iter().partition(|(of, _)| of.wire.starts_with("cleanup."));
    let policy = spec.cleanup.map(policy_of);
    let others = json!({
        "cleanup": policy.map(|policy| with_numbers(json!({"policy": policy}), &of_cleanup)),
        "maxMessageBytes": spec.message_bytes_max,
        "durability": durability_of(spec),
        "untilAcknowledged": spec.until_acknowledged,
        "timestampType": if spec.log_append_time { "logAppendTime" } else { "createTime" },
    });
    with_numbers(others, &numbers)
}

fn heading(topic: &v1::Topic) -> String {
    let spec = topic.spec.unwrap_or_default();
    let mut heading = topic.name.clone();
    if spec.cleanup.is_some_and(|cleanup| cleanup.policy() != v1::CleanupPolicy::Delete) {
        heading += ", compacted";
    }
    if topic.temporary {
        heading += ", a temporary queue";
    }
    if let Some(limit) = spec.publish_bytes_per_second {
        heading += &format!(", limited to {limit} published bytes per second");
    }
    heading
}

fn in_sync(status: &v1::PartitionStatus) -> Vec<u64> {
    status.replicas.iter().filter(|r| r.in_sync && r.voter).map(|r| r.broker).collect()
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
        Topic::Trim(extent) => trim(client, extent, output).await?,
        Topic::List(_) if output == Output::Yaml => {
            let own = cluster.metadata.topics.iter().filter(|t| !t.internal && !t.temporary);
            resource::print(&Vec::from_iter(own.map(resource_of)))?;
        }
        Topic::Describe(TopicName { name }) if output == Output::Yaml => {
            resource::print(&[resource_of(&client.topic(&name, v1::Action::Describe).await?)])?;
        }
        Topic::List(Listed { all }) => {
            let listed: Vec<&v1::Topic> =
                cluster.metadata.topics.iter().filter(|t| all || !t.internal).collect();
            if output == Output::Json {
                outln!(
                    "{}",
                    serde_json::Value::Array(listed.iter().map(|t| topic_json(t, &[])).collect())
                )?;
                return Ok(());
            }
            outln!("{:<40} {:>10} {:>8}", "NAME", "PARTITIONS", "REPLICAS")?;
            for topic in listed {
                let spec = topic.spec.unwrap_or_default();
                outln!("{:<40} {:>10} {:>8}", topic.name, spec.partitions, spec.replicas)?;
            }
        }
        Topic::Describe(TopicName { name }) => {
            let topic = &client.topic(&name, v1::Action::Describe).await?;
            let statuses = client.describe(std::slice::from_ref(&topic.name)).await?;
            if output == Output::Json {
                outln!("{}", topic_json(topic, &statuses))?;
                return Ok(());
            }
            outln!("{}", heading(topic))?;
            outln!(
                "{:>9} {:>7} {:<12} {:<12} {:>12} {:>12} {:>11} MOVING",
                "PARTITION",
                "LEADER",
                "REPLICAS",
                "IN SYNC",
                "START",
                "END",
                "SIZE"
            )?;
            for p in &topic.partitions {
                let list =
                    |ids: &[u64]| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
                let status = statuses.iter().find(|s| s.group == p.group);
                let offset = |get: fn(&v1::PartitionStatus) -> u64| {
                    status.map_or("-".into(), |s| get(s).to_string())
                };
                outln!(
                    "{:>9} {:>7} {:<12} {:<12} {:>12} {:>12} {:>11} {}",
                    p.partition,
                    if p.leader == 0 { "none".to_owned() } else { p.leader.to_string() },
                    list(&p.replicas),
                    status.map_or("-".into(), |s| list(&in_sync(s))),
                    offset(|s| s.start_offset),
                    offset(|s| s.high_watermark),
                    status.map_or("-".into(), |s| indicatif::HumanBytes(s.log_bytes).to_string()),
                    if p.settled { "no" } else { "yes" }
                )?;
            }
            print_settings(topic)?;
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
