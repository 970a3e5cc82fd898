//! `weir topic trim`: deletes the oldest records of a topic, or all.

use super::common::dry;
use super::purge::{Offsets, advance};
use crate::confirm::Confirm;
use crate::{Output, args, counted, usage};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::{Code, Status};
use weir_admin::modes::adopted_group;
use weir_admin::versions::or_too_old;
use weir_client::consumer::{self, From};
use weir_client::{Client, Cluster, Error};
use weir_proto::v1::{self, log_client::LogClient};

/// Time within which the leader of a partition must answer.
const WITHIN: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("extent").required(true).args(["all", "before"])))]
#[command(after_help = "Examples:
  weir topic trim orders --all
  weir topic trim orders --before 2026-01-31T08:00:00Z --dry-run
  weir topic trim orders --partition 3 --before 17 --skip-backlogs --yes
Offsets, settings, subscriptions and scheduled messages remain.")]
pub(crate) struct Trim {
    /// Name of the topic.
    #[arg(value_parser = args::name)]
    name: String,
    /// Delete all records.
    #[arg(long)]
    all: bool,
    /// Delete the records before a time such as 2026-01-31T08:00:00Z, or before an offset.
    #[arg(long, value_parser = args::before, allow_hyphen_values = true)]
    before: Option<From>,
    /// Trim only this partition, instead of all.
    #[arg(long, value_parser = args::partition, allow_hyphen_values = true)]
    partition: Option<u32>,
    /// Also delete records that subscriptions have not acknowledged. They are never delivered.
    #[arg(long)]
    skip_backlogs: bool,
    /// Show what would be deleted.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
}

/// A partition, and the offset of the first record that it keeps.
struct Cut {
    log: v1::PartitionStatus,
    offset: u64,
}

impl Cut {
    fn records(&self) -> u64 {
        self.offset - self.log.start_offset
    }

    /// Returns the subscriptions and snapshots that keep records before the cut.
    fn holders<'a>(
        &'a self,
        cluster: &'a Cluster,
    ) -> impl Iterator<Item = (&'a v1::Subscription, &'a v1::SubscriptionStatus)> {
        let behind = self.log.subscriptions.iter().filter(|status| status.position < self.offset);
        let holds = |of: &&v1::Subscription| {
            let is_held = of.spec.as_ref().is_some_and(|spec| spec.hold_retention);
            of.redrive_of == 0 && (is_held || adopted_group(of).is_none())
        };
        behind.filter_map(move |s| Some((cluster.subscription(&s.subscription).filter(holds)?, s)))
    }
}

fn refused(code: Code, reason: &str, message: String) -> anyhow::Error {
    Error::Refused { code, reason: reason.to_owned(), message }.into()
}

/// Decides the offsets now, so that records which arrive during the question are kept.
async fn cuts(client: &Client, topic: &v1::Topic, args: &Trim) -> anyhow::Result<Vec<Cut>> {
    let (name, count) = (&topic.name, topic.partitions.len() as u32);
    let numbers = match args.partition {
        Some(number) => {
            weir_client::check_partition(topic, number)?;
            number..number + 1
        }
        None if count > 1 && matches!(args.before, Some(From::Offset(_))) => {
            return Err(usage(format!(
                "each partition of {name} has its offsets; add --partition"
            )));
        }
        None => 0..count,
    };
    let mut logs = client.describe(std::slice::from_ref(name)).await?;
    logs.retain(|log| numbers.contains(&log.partition));
    anyhow::ensure!(logs.len() == numbers.len(), "a partition of {name} has no leader; retry");
    let mut cuts = Vec::new();
    for log in logs {
        let end = log.high_watermark - log.held_back;
        let offset = match args.before {
            Some(From::Offset(offset)) if offset > end => {
                let message = format!("partition {} of {name} ends at offset {end}", log.partition);
                return Err(refused(
                    Code::OutOfRange,
                    "OFFSET",
                    message + "; use --all to empty it",
                ));
            }
            Some(From::Offset(offset)) => offset,
            Some(From::Time(ms)) => {
                consumer::offsets(client, name, log.partition, Some(ms)).await?.offset.min(end)
            }
            Some(From::Earliest) => log.start_offset,
            _ => end,
        };
        cuts.push(Cut { offset: offset.max(log.start_offset), log });
    }
    Ok(cuts)
}

/// What a trim does to a subscription.
#[derive(Default)]
struct Loss {
    /// Upper bound of the unacknowledged messages that are deleted.
    messages: u64,
    /// True if it may have acknowledged records that are kept. Moving it forgets that.
    repeats: bool,
    offsets: Offsets,
}

/// Returns the subscriptions that lose messages, by name. Fails if one must not.
fn losses(cluster: &Cluster, cuts: &[Cut], args: &Trim) -> anyhow::Result<BTreeMap<String, Loss>> {
    let mut losses = BTreeMap::<String, Loss>::new();
    for cut in cuts {
        for (of, status) in cut.holders(cluster) {
            let mut all = cluster.metadata.subscriptions.iter();
            let why = if let Some(base) = all.find(|base| base.id == of.snapshot_of) {
                let (base, snapshot) = (&base.name, &of.snapshot);
                format!(
                    "snapshot {snapshot} keeps these records; \
                     run `weir subscription snapshot {base} {snapshot} --delete` first"
                )
            } else if adopted_group(of).is_some() {
                format!("the group of {} holds these records; seek or purge it first", of.name)
            } else if !args.skip_backlogs {
                format!(
                    "subscription {} has not acknowledged these records; \
                     add --skip-backlogs to delete them anyway",
                    of.name
                )
            } else {
                let loss = losses.entry(of.name.clone()).or_default();
                loss.messages += status.backlog.min(cut.offset - status.position);
                loss.repeats |= status.acked_above > 0 && cut.offset < cut.log.high_watermark;
                loss.offsets.insert(cut.log.group, cut.offset);
                continue;
            };
            return Err(refused(Code::FailedPrecondition, "CONFLICT", why));
        }
    }
    Ok(losses)
}

async fn delete_before(
    client: &Client,
    topic: &v1::Topic,
    partition: u32,
    before_offset: u64,
) -> Result<(), Error> {
    let call = |address: String| async move {
        let request = v1::DeleteRecordsRequest {
            topic: topic.name.clone(),
            partition: Some(partition),
            before_offset,
            topic_id: topic.id,
        };
        let channel = client.channel(&address).map_err(|e| Status::internal(e.to_string()))?;
        LogClient::new(channel).delete_records(request).await.map(drop)
    };
    client.at_leader(&topic.name, partition, WITHIN, call).await.map_err(or_too_old)
}

pub(super) async fn trim(client: &Client, args: Trim, output: Output) -> anyhow::Result<()> {
    let topic = &client.topic(&args.name, v1::Action::Manage).await?;
    let name = &topic.name;
    let cleanup = topic.spec.and_then(|spec| spec.cleanup).unwrap_or_default();
    if cleanup.policy() == v1::CleanupPolicy::Compact {
        let message = format!(
            "{name} keeps the last record of each key; \
             run `weir topic alter {name} --cleanup-policy compactAndDelete` first"
        );
        return Err(refused(Code::FailedPrecondition, "CONFLICT", message));
    }
    let cuts = cuts(client, topic, &args).await?;
    if args.all {
        crate::held_back::note(cuts.iter().map(|cut| cut.log.held_back).sum(), output);
    }
    let losses = losses(&client.cluster(), &cuts, &args)?;
    let records: u64 = cuts.iter().map(Cut::records).sum();
    let mut what = format!("This deletes {} of topic {name}.", counted(records, "record"));
    for (subscription, loss) in &losses {
        let lost = counted(loss.messages, "unacknowledged message");
        let also = if loss.repeats { ", and may receive acknowledged ones again" } else { "" };
        what += &format!("\n  subscription {subscription} loses up to {lost}{also}");
    }
    if args.dry_run {
        output.note(what);
    } else if records > 0 {
        args.confirm.require(what, output)?;
        if !losses.is_empty() {
            // deletes nothing, but fails before any seek if the deletion is not allowed
            delete_before(client, topic, cuts[0].log.partition, 0).await?;
        }
        for (subscription, loss) in &losses {
            let of = client.subscription(subscription, v1::Action::Seek).await?;
            advance(client, &of, &loss.offsets).await?;
        }
        let progress = indicatif::ProgressBar::new(cuts.len() as u64);
        for (done, cut) in cuts.iter().enumerate().filter(|(_, cut)| cut.records() > 0) {
            if let Err(error) = delete_before(client, topic, cut.log.partition, cut.offset).await {
                progress.finish_and_clear();
                if done > 0 {
                    output.note(format_args!("{done} of {} partitions are trimmed", cuts.len()));
                }
                return Err(error.into());
            }
            progress.set_position(done as u64 + 1);
        }
        progress.finish_and_clear();
    }
    let row = |cut: &Cut| json!({"partition": cut.log.partition, "startOffset": cut.offset});
    let json = json!({"name": name, "records": records, "dryRun": args.dry_run,
        "partitions": Vec::from_iter(cuts.iter().map(row))});
    let text = format!("{} of {name} deleted{}", counted(records, "record"), dry(args.dry_run));
    Ok(output.done(text, json)?)
}
