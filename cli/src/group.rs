//! `weir group`: the consumer groups of Kafka's clients.

use crate::{Output, args, counted, position};
use clap::Subcommand;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use weir_client::consumer::{self, From};
use weir_client::transport::Transport;
use weir_client::{Client, Error, is_transient};
use weir_proto::v1;
use weir_proto::v1::groups_client::GroupsClient;
use weir_stderr::outln;

/// Time within which a leader must be found, and time for the answer of one broker.
const WITHIN: Duration = Duration::from_secs(10);
const ANSWER_WITHIN: Duration = Duration::from_secs(4);
/// Pause after no broker was the coordinator.
const PAUSE: Duration = Duration::from_millis(100);
/// Limit of the partitions that are asked at one time.
const CONCURRENT_MAX: usize = 16;

#[derive(Subcommand)]
pub(crate) enum Group {
    /// Lists the consumer groups of the caller's namespace with their lag.
    List,
    /// Prints the members of a consumer group, and its offset and lag in each partition.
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
    },
}

pub(crate) async fn group(client: &Client, command: Group, output: Output) -> anyhow::Result<()> {
    match command {
        Group::List => list(client, output).await,
        Group::Describe { name } => describe(client, name, output).await,
        Group::Reset { name, topic, to, dry_run } => {
            let topic = positions(client, &topic, to, output).await?;
            let before = find(client, &name).await?.and_then(|found| found.group);
            if !dry_run {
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

/// Describes a reset, with the previous offsets so that a mistake can be undone.
fn reset_text(name: &str, before: Option<&v1::Group>, new: &v1::GroupTopic, dry: bool) -> String {
    let old = before.iter().flat_map(|group| &group.topics).filter(|topic| topic.name == new.name);
    let old: HashMap<_, _> =
        old.flat_map(|topic| &topic.offsets).map(|at| (at.partition, at.offset)).collect();
    let line = |at: &v1::GroupOffset| {
        let was = old.get(&at.partition).map_or(String::new(), |old| format!("\twas {old}"));
        format!("{}/{}\toffset {}{was}\n", new.name, at.partition, at.offset)
    };
    let result = match (dry, before.map(|group| group.members)) {
        (false, None) => "created",
        (false, Some(_)) => "moved",
        (true, None) => "does not exist, and would be created (dry run)",
        (true, Some(0)) => "is unchanged (dry run)",
        (true, Some(_)) => "is unchanged (dry run); stop its members before the reset",
    };
    format!("{}group {name} {result}", new.offsets.iter().map(line).collect::<String>())
}

/// Returns the description of a group, or `None` if it does not exist.
async fn find(client: &Client, name: &str) -> Result<Option<v1::DescribeGroupResponse>, Error> {
    let request = &v1::DescribeGroupRequest { name: name.to_owned() };
    let found =
        at_coordinator(client, |mut at| async move { at.describe_group(request.clone()).await });
    match found.await {
        Err(Error::Refused { code: tonic::Code::NotFound, .. }) => Ok(None),
        found => found.map(Some),
    }
}

/// Sets offsets of a group without members, all or none.
pub(crate) async fn reset(
    client: &Client,
    name: &str,
    topics: Vec<v1::GroupTopic>,
) -> Result<(), Error> {
    let request = &v1::ResetGroupRequest { name: name.to_owned(), topics };
    at_coordinator(client, |mut at| async move { at.reset_group(request.clone()).await }).await?;
    Ok(())
}

/// Calls one broker after the other until the coordinator answers.
async fn at_coordinator<T, R>(
    client: &Client,
    call: impl Fn(GroupsClient<Transport>) -> R,
) -> Result<T, Error>
where
    R: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
{
    let end = Instant::now() + WITHIN;
    let cluster = client.cluster();
    let mut last = "no broker has answered".to_owned();
    while Instant::now() < end {
        for address in
            cluster.metadata.brokers.iter().filter_map(|broker| cluster.address(broker.id))
        {
            match timeout(ANSWER_WITHIN, call(GroupsClient::new(client.channel(&address)?))).await {
                Ok(Ok(answer)) => return Ok(answer.into_inner()),
                Ok(Err(status)) if is_transient(&status) => status.message().clone_into(&mut last),
                Ok(Err(status)) => return Err(status.into()),
                Err(_) => {}
            }
        }
        sleep(PAUSE).await;
    }
    Err(Error::Deadline { after: WITHIN, last })
}

/// Returns the offset of a position in each partition of a topic.
pub(crate) async fn positions(
    client: &Client,
    topic: &str,
    to: From,
    output: Output,
) -> Result<v1::GroupTopic, Error> {
    position::check(client, topic, to, output).await?;
    let found = client.topic(topic, v1::Action::Read).await?;
    let position = |partition: u32| async move {
        let time_ms = if let From::Time(time_ms) = to { Some(time_ms) } else { None };
        let log = consumer::offsets(client, topic, partition, time_ms).await?;
        let offset = match to {
            From::Earliest => log.start_offset,
            From::Time(_) => log.offset,
            From::Offset(offset) => offset.min(log.high_watermark).max(log.start_offset),
            _ => log.high_watermark,
        };
        Ok::<_, Error>(v1::GroupOffset { partition, offset: offset as i64 })
    };
    let all = stream::iter(0..found.partitions.len() as u32).map(position).buffered(CONCURRENT_MAX);
    Ok(v1::GroupTopic { name: found.name, offsets: all.try_collect().await? })
}

/// The distance of a group from the end of a partition.
#[derive(Clone, Copy)]
struct Lag {
    end: u64,
    records: u64,
    /// Age of the oldest record that is not committed.
    seconds: u64,
}

/// A committed offset. It has no lag if the caller cannot read the partition.
struct Row {
    topic: String,
    at: v1::GroupOffset,
    lag: Option<Lag>,
}

async fn lag(client: &Client, topic: &str, at: v1::GroupOffset) -> Result<Lag, Error> {
    let log = consumer::offsets(client, topic, at.partition, None).await?;
    let end = log.high_watermark;
    let offset = u64::try_from(at.offset).unwrap_or(0).max(log.start_offset);
    if offset >= end {
        return Ok(Lag { end, records: 0, seconds: 0 });
    }
    let fetch = |address: String| async move {
        let channel =
            client.channel(&address).map_err(|e| tonic::Status::internal(e.to_string()))?;
        let topic = topic.to_owned();
        let request = v1::FetchRequest {
            topic,
            partition: Some(at.partition),
            offset,
            bytes_max: Some(1),
            ..Default::default()
        };
        let mut log = v1::log_client::LogClient::new(channel)
            .max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
        Ok(log.fetch(request).await?.into_inner().batches.first().map(|batch| batch.append_time_ms))
    };
    let oldest_ms = client.at_leader(topic, at.partition, WITHIN, fetch).await?;
    let age_ms = oldest_ms.map_or(0, |oldest_ms| weir_records::now_ms().saturating_sub(oldest_ms));
    Ok(Lag { end, records: end - offset, seconds: age_ms / 1_000 })
}

async fn rows(client: &Client, group: &v1::Group) -> Vec<Row> {
    let mut offsets = Vec::new();
    for topic in &group.topics {
        offsets.extend(topic.offsets.iter().map(|at| (topic.name.clone(), *at)));
    }
    let row = |(topic, at): (String, v1::GroupOffset)| async move {
        Row { lag: lag(client, &topic, at).await.ok(), topic, at }
    };
    stream::iter(offsets).map(row).buffered(CONCURRENT_MAX).collect().await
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
    let mut groups = Vec::new();
    let mut request = v1::ListGroupsRequest::default();
    loop {
        let next = &request;
        let page =
            at_coordinator(client, |mut at| async move { at.list_groups(next.clone()).await })
                .await?;
        groups.extend(page.groups);
        request.coordinator += u32::from(page.next_page_token.is_empty());
        request.page_token = page.next_page_token;
        if request.coordinator >= page.coordinators {
            break;
        }
    }
    groups.sort_unstable_by(|a, b| a.name.cmp(&b.name));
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

async fn describe(client: &Client, name: String, output: Output) -> anyhow::Result<()> {
    let found = find(client, &name).await?.ok_or_else(|| Error::Refused {
        code: tonic::Code::NotFound,
        reason: "NOT_FOUND".to_owned(),
        message: format!(
            "group {} does not exist; `weir group list` shows the groups of Kafka's clients",
            client.full_name(&name)
        ),
    })?;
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
