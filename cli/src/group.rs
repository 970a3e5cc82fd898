//! `weir group`: the consumer groups of Kafka's clients.

pub(crate) use weir_admin::groups::reset;

use crate::confirm::Confirm;
use crate::{Output, args, counted, position};
use clap::Subcommand;
use serde_json::json;
use std::io::IsTerminal as _;
use weir_admin::groups::{self, find, rows};
use weir_admin::modes::adopted_group;
use weir_admin::reports::groups::{GroupDescription, GroupList, GroupReset, GroupSummary};
use weir_admin::seek;
use weir_admin::versions::or_too_old;
use weir_client::consumer::From;
use weir_client::{Client, Error};
use weir_proto::v1;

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
            let report =
                GroupReset::new(&name, client.full_name(&name), before.as_ref(), &topic, dry_run);

            if !dry_run {
                if before.is_some() && confirm.asks() {
                    let mut question = report.offset_lines();
                    question.push(format!("This moves group {name}."));
                    confirm.require(question.join("\n"), output)?;
                }
                reset(client, &name, vec![topic.clone()]).await?;
            }
            Ok(output.print(&report)?)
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

async fn list(client: &Client, output: Output) -> anyhow::Result<()> {
    let groups = groups::list(client).await?;
    let mut summaries = Vec::new();
    for group in &groups {
        let summary = GroupSummary::new(group, &rows(client, group).await);
        if output == Output::Json || std::io::stdout().is_terminal() {
            summaries.push(summary);
        } else {
            output.print(&GroupList(vec![summary]))?; // reading many groups takes long
        }
    }
    Ok(output.print(&GroupList(summaries))?)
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
    let mut found = existing(client, &name).await?;
    let group = found.group.take().unwrap_or_default();
    let offsets = rows(client, &group).await;
    Ok(output.print(&GroupDescription::new(&group, &found, &offsets))?)
}
