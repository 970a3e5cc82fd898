//! `weir topic`.

use super::apply::{Apply, apply_files};
use super::common::{Listed, deletion, with_numbers};
use crate::confirm::Confirm;
use crate::{Output, args, consume, scheduled};
use clap::Subcommand;
use serde_json::json;
use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::os::unix::ffi::OsStringExt as _;
use weir_client::{Client, Error, consumer};
use weir_proto::{limits, v1};
use weir_stderr::outln;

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
    List(Listed),
    /// Prints a topic with its partitions.
    Describe(TopicName),
    /// Prints the latest value of a key in a compacted topic.
    Get(Get),
    /// Creates or changes the topics and subscriptions of manifest files.
    Apply(Apply),
    /// Deletes a topic with its records, its subscriptions and their snapshots.
    Delete {
        #[command(flatten)]
        topic: TopicName,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Deprecated: use `weir scheduled cancel`.
    Unschedule(scheduled::Cancel),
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
    json["assignment"] = topic.partitions.iter().map(partition).collect();
    json
}

pub(super) fn spec_json(spec: &v1::TopicSpec) -> serde_json::Value {
    let (of_cleanup, numbers): (Vec<_>, Vec<_>) =
        limits::of_topic(spec).into_iter().partition(|(of, _)| of.wire.starts_with("cleanup."));
    let policy = spec.cleanup.map(|cleanup| match cleanup.policy() {
        v1::CleanupPolicy::Delete => "delete",
        v1::CleanupPolicy::Compact => "compact",
        v1::CleanupPolicy::CompactAndDelete => "compactAndDelete",
    });
    let others = json!({
        "cleanup": policy.map(|policy| with_numbers(json!({"policy": policy}), &of_cleanup)),
        "durability": if spec.quorum_memory { "quorumMemory" } else { "quorumSync" },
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

pub(crate) async fn topic(client: &Client, command: Topic, output: Output) -> anyhow::Result<()> {
    let cluster = client.cluster();
    match command {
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
        }
        Topic::Get(get) => print_latest(client, get, output).await?,
        Topic::Unschedule(message) => {
            output.note(format_args!("`topic unschedule` is deprecated; use `scheduled cancel`"));
            scheduled::cancel(client, message, output).await?;
        }
        Topic::Apply(apply) => apply_files(client, &apply.file, output).await?,
        Topic::Delete { topic: TopicName { name }, confirm } => {
            if confirm.asks() {
                let what = format!("This deletes topic {name} with its records and subscriptions.");
                confirm.require(what, output)?;
            }
            client.admin().await?.delete_topic(deletion(&name)).await.map_err(Error::from)?;
            output.done(
                format_args!("topic {name} deleted"),
                json!({"name": client.full_name(&name), "deleted": true}),
            )?;
        }
    }
    Ok(())
}
