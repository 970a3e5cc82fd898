//! `weir group`: the consumer groups of Kafka's clients.

pub(crate) use weir_admin::groups::reset;

use crate::confirm::Confirm;
use crate::{Output, args, counted, position};
use clap::Subcommand;
use serde_json::{Value, json};
use std::collections::HashMap;
use weir_admin::groups::{self, Lag, Row, find, rows};
use weir_admin::modes::adopted_group;
use weir_admin::seek;
use weir_admin::versions::or_too_old;
use weir_client::consumer::From;
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_stderr::outln;

#[derive(Subcommand)]
pub(crate) enum Group {
    /// Lists the consumer groups of the caller's namespace with their lag.
    #[command(after_help = "Example: weir group list")]
    List,
    /// Prints the members of a consumer group, and its offset and lag in each partition.
    #[command(after_help = "Example: weir group describe billing")]
    Describe {
        /// Id of the group, with `/ % * # @` written as `%XX`.
        #[arg(value_parser = args::name)]
        name: String,
    },
    /// Sets a consumer group's offsets in all partitions of a topic. Stop its members first.
    #[command(
        after_help = "Example: weir group reset billing --topic orders --to earliest --dry-run
An offset applies to every partition, and is clamped to the range of its log."
    )]
    Reset {
        /// Id of the group, which is created if it does not exist.
        #[arg(value_parser = args::name)]
        name: String,
        /// Topic whose offsets are set.
        #[arg(long, value_parser = args::name)]
        topic: String,
        /// New position: earliest, latest, an offset, or a time such as 2026-01-31T08:00:00Z.
        #[arg(long, value_parser = args::to, allow_hyphen_values = true)]
        to: From,
        /// Print the new offsets without setting them.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Deletes a consumer group with its offsets. Stop its members first.
    #[command(after_help = "Example: weir group delete billing --yes")]
    Delete {
        /// Id of the group, with `/ % * # @` written as `%XX`.
        #[arg(value_parser = args::name)]
        name: String,
        #[command(flatten)]
        confirm: Confirm,
    },
}

pub(crate) async fn group(client: &Client, command: Group, output: Output) -> anyhow::Result<()> {
    match command {
        Group::List => list(client, output).await,
        Group::Describe { name } => describe(client, name, output).await,
        Group::Delete { name, confirm } => delete(client, &name, confirm, output).await,
        Group::Reset { name, topic, to, dry_run, confirm } => {
            let topic = positions(client, &topic, to, output).await?;
            let before = find(client, &name).await?.and_then(|found| found.group);
            if !dry_run {
                if before.is_some() && confirm.asks() {
                    let offsets = offset_lines(before.as_ref(), &topic);
                    confirm.require(format!("{offsets}This moves group {name}."), output)?;
                }
                reset(client, &name, vec![topic.clone()]).await?;
            }
            let text = reset_text(&name, before.as_ref(), &topic, dry_run);
            let row = |o: &v1::GroupOffset| {
                json!({"topic": topic.name,
                "partition": o.partition, "offset": o.offset})
            };
            let rows: Vec<_> = topic.offsets.iter().map(row).collect();
            let json =
                json!({"name": client.full_name(&name), "moved": !dry_run, "partitions": rows});
            Ok(output.done(text, json)?)
        }
    }
}

async fn delete(
    client: &Client,
    name: &str,
    confirm: Confirm,
    output: Output,
) -> anyhow::Result<()> {
    let group = existing(client, name).await?.group.unwrap_or_default();
    let mut what = format!("This deletes group {} with its offsets.", group.name);
    for v1::GroupTopic { name: topic, offsets } in &group.topics {
        what += &format!("\n  {topic}: {}", counted(offsets.len() as u64, "partition"));
    }
    let cluster = client.cluster();
    let adopts = |of: &&v1::Subscription| adopted_group(of).as_ref() == Some(&group.name);
    for of in cluster.metadata.subscriptions.iter().filter(adopts).filter(|of| !of.internal) {
        what += &format!("\nSubscription {} has adopted the group, and remains.", of.name);
    }
    confirm.require(what, output)?;
    let request = &v1::DeleteGroupRequest { name: name.to_owned() };
    let deleted =
        groups::at_coordinator(
            client,
            |mut at| async move { at.delete_group(request.clone()).await },
        );
    deleted.await.map_err(or_too_old)?;
    let json = json!({"name": group.name, "deleted": true});
    Ok(output.done(format_args!("group {name} deleted"), json)?)
}

/// Lists new offsets, with the previous ones so that a mistake can be undone.
fn offset_lines(before: Option<&v1::Group>, new: &v1::GroupTopic) -> String {
    let old = before.iter().flat_map(|group| &group.topics).filter(|topic| topic.name == new.name);
    let old: HashMap<_, _> =
        old.flat_map(|topic| &topic.offsets).map(|at| (at.partition, at.offset)).collect();
    let line = |at: &v1::GroupOffset| {
        let was = old.get(&at.partition).map_or(String::new(), |old| format!("\twas {old}"));
        format!("{}/{}\toffset {}{was}\n", new.name, at.partition, at.offset)
    };
    new.offsets.iter().map(line).collect()
}

fn reset_text(name: &str, before: Option<&v1::Group>, new: &v1::GroupTopic, dry: bool) -> String {
    let result = match (dry, before.map(|group| group.members)) {
        (false, None) => "created",
        (false, Some(_)) => "moved",
        (true, None) => "does not exist, and would be created (dry run)",
        (true, Some(0)) => "is unchanged (dry run)",
        (true, Some(_)) => "is unchanged (dry run); stop its members before the reset",
    };
    format!("{}group {name} {result}", offset_lines(before, new))
}

/// Returns the offset of a position in each partition of a topic.
pub(crate) async fn positions(
    client: &Client,
    topic: &str,
    to: From,
    output: Output,
) -> Result<v1::GroupTopic, Error> {
    position::check(client, topic, to, output).await?;
    seek::positions(client, topic, to).await
}

fn lag_text(lag: Option<Lag>) -> String {
    lag.map_or_else(
        || "lag unknown".to_owned(),
        |lag| format!("lag {} ({} s)", lag.records, lag.seconds),
    )
}

/// Returns the line and the object that sum up a group.
fn summary(group: &v1::Group, rows: &[Row]) -> (String, Value) {
    let add = |sum: Lag, row: &Row| {
        let Lag { records, seconds, .. } = row.lag?;
        Some(Lag { end: 0, records: sum.records + records, seconds: sum.seconds.max(seconds) })
    };
    let lag = rows.iter().try_fold(Lag { end: 0, records: 0, seconds: 0 }, add);
    let v1::Group { name, state, members, group_type, .. } = group;
    let text = format!(
        "{name}\t{state}\t{}\t{}\t{group_type}",
        counted((*members).into(), "member"),
        lag_text(lag)
    );
    let (records, seconds) = lag.map(|lag| (lag.records, lag.seconds)).unzip();
    (
        text,
        json!({"name": name, "state": state, "type": group_type, "memberCount": members,
            "lag": records, "lagSeconds": seconds}),
    )
}

async fn list(client: &Client, output: Output) -> anyhow::Result<()> {
    let groups = groups::list(client).await?;
    let mut objects = Vec::new();
    for group in &groups {
        let (line, object) = summary(group, &rows(client, group).await);
        if output == Output::Json { objects.push(object) } else { outln!("{line}")? }
    }
    if output == Output::Json {
        outln!("{}", Value::from(objects))?;
    }
    Ok(())
}

async fn existing(client: &Client, name: &str) -> Result<v1::DescribeGroupResponse, Error> {
    find(client, name).await?.ok_or_else(|| Error::Refused {
        code: tonic::Code::NotFound,
        reason: "NOT_FOUND".to_owned(),
        message: format!(
            "group {} does not exist; `weir group list` shows the groups of Kafka's clients",
            client.full_name(name)
        ),
    })
}

async fn describe(client: &Client, name: String, output: Output) -> anyhow::Result<()> {
    let found = existing(client, &name).await?;
    let group = found.group.unwrap_or_default();
    let rows = rows(client, &group).await;
    let (mut text, mut object) = summary(&group, &rows);
    let mut members = Vec::new();
    let mut partitions = Vec::new();
    for v1::GroupMember { id, instance_id, client_id, host, assignment } in found.members {
        let each = assignment
            .iter()
            .flat_map(|of| of.partitions.iter().map(|p| format!("{}/{p}", of.topic)));
        let assigned: Vec<_> = each.collect();
        // Clients choose these texts.
        text += &format!(
            "\n  member {}\t{host}\t{}",
            id.escape_debug(),
            assigned.join(" ").escape_debug()
        );
        members.push(json!({"id": id, "instanceId": instance_id, "clientId": client_id,
            "host": host, "assigned": assigned}));
    }
    for Row { topic, at: v1::GroupOffset { partition, offset }, lag } in rows {
        text += &format!("\n  {topic}/{partition}\toffset {offset}\t{}", lag_text(lag));
        partitions.push(json!({"topic": topic, "partition": partition, "offset": offset,
            "end": lag.map(|l| l.end), "lag": lag.map(|l| l.records),
            "lagSeconds": lag.map(|l| l.seconds)}));
    }
    (object["generation"], object["protocol"]) = (found.generation.into(), found.protocol.into());
    (object["members"], object["partitions"]) = (members.into(), partitions.into());
    Ok(output.done(text, object)?)
}
