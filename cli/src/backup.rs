//! `weir backup` and `weir restore`.

use crate::consume::Stop;
use crate::{Output, archive, args, counted, usage};
use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::sync::Arc;
use weir_admin::reports::queue_policies::QueuePolicyRow;
use weir_admin::words;
use weir_backup::format::{LogId, Topic};
use weir_backup::{BackupOptions, Contents, Extent, Location, Observer, RestoreOptions, Summary};
use weir_client::Client;

#[derive(Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:
  weir backup > monday.backup
  weir backup --since monday.backup tuesday.backup
  weir backup --topic 'shop/orders.*' s3://backups/weir/"
)]
pub(crate) struct Backup {
    #[command(subcommand)]
    command: Option<BackupCommand>,
    #[command(flatten)]
    take: Take,
}

#[derive(Args)]
struct Take {
    /// File, s3://BUCKET/KEY, gs://BUCKET/KEY or az://CONTAINER/KEY to write. In a folder, or under
    /// a key that ends with a slash, the backup is named after the time. Default: standard output.
    #[arg(default_value = "-", hide_default_value = true)]
    target: Location,
    /// Topic, or pattern of topics, to include with its subscriptions. Can be repeated. Default: all.
    #[arg(long = "topic", value_name = "TOPIC", value_parser = topics)]
    topics: Vec<String>,
    /// Write an increment: leave out the records of this earlier backup and of those before it.
    #[arg(long, value_name = "BACKUP")]
    since: Option<Location>,
    /// Leave out the partitions that have no leader, and name them, instead of failing.
    #[arg(long)]
    skip_unavailable: bool,
}

#[derive(Subcommand)]
enum BackupCommand {
    /// Verifies a backup and lists its contents. It calls no broker.
    #[command(after_help = "Example: weir backup inspect monday.backup")]
    Inspect {
        /// File, s3://BUCKET/KEY, gs://BUCKET/KEY, az://CONTAINER/KEY, or - for standard input.
        backup: Location,
    },
}

#[derive(Args)]
#[command(after_help = "Examples:
  weir restore monday.backup
  weir restore monday.backup tuesday.backup --until 2026-01-27T08:00:00Z
  weir restore monday.backup tuesday.backup --as-of 2026-01-27T08:00:00Z
  weir restore monday.backup --topic orders --as orders-monday
  ssh vault cat monday.backup | weir restore - --topic orders
  weir restore --archive s3://east/weir --point 4711 --topic orders")]
pub(crate) struct Restore {
    /// A full backup, and then its increments in order: files, s3://BUCKET/KEY, gs://BUCKET/KEY,
    /// az://CONTAINER/KEY, or - for standard input.
    #[arg(required_unless_present_any = ["abort", "archive"])]
    backups: Vec<Location>,
    /// Restore from this archive instead of a backup: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX,
    /// az://CONTAINER/PREFIX or a folder.
    #[arg(long, value_name = "URL", conflicts_with = "backups")]
    archive: Option<Location>,
    /// Point of the archive. Default: the newest.
    #[arg(long, value_name = "NUMBER", value_parser = args::whole, requires = "archive", conflicts_with_all = ["backups", "as_of"])]
    point: Option<u64>,
    /// Topic, or pattern of topics, to restore with its subscriptions. Can be repeated. Default: all.
    #[arg(long = "topic", value_name = "TOPIC", value_parser = topics)]
    topics: Vec<String>,
    /// Restore the topic of --topic under this name, without its subscriptions, groups and bindings.
    #[arg(long = "as", value_name = "NAME", value_parser = args::name, requires = "topics")]
    new_name: Option<String>,
    /// Leave out the records and transactions that were committed after this time, such as
    /// 2026-01-31T08:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = args::time)]
    until: Option<u64>,
    /// As --until, but with the topics and positions of the last backup before this time. Topics that
    /// the next backup adds are restored, too. With --archive, it chooses the last point up to this time.
    #[arg(long, value_name = "TIME", value_parser = args::time, conflicts_with = "until")]
    as_of: Option<u64>,
    /// Replicas of the topics that the restore creates. Default: as in the backup.
    #[arg(long, value_parser = replicas)]
    replicas: Option<u32>,
    /// Restore only memory topics, exchanges and bindings, after a restore has failed at them.
    #[arg(long)]
    finish: bool,
    /// Restore nothing, but delete what a restore that was killed has left.
    #[arg(long, conflicts_with_all = ["backups", "archive", "point", "topics", "new_name", "until", "as_of", "replicas", "finish"])]
    abort: bool,
}

fn topics(text: &str) -> Result<String, String> {
    let word = |word| if matches!(word, "*" | "#") { "x" } else { word };
    let (namespace, words) = text.split_at(text.find('/').map_or(0, |slash| slash + 1));
    let example = words.split('.').map(word).collect::<Vec<_>>().join(".");
    args::name(&format!("{namespace}{example}")).map(|_| text.to_owned())
}

fn replicas(text: &str) -> Result<u32, String> {
    let valid = text.parse().ok().filter(|count| [1, 3, 5, 7].contains(count));
    valid.ok_or_else(|| "use 1, 3, 5 or 7".to_owned())
}

/// Shows the progress on a terminal.
pub(crate) struct Progress {
    bar: ProgressBar,
    output: Output,
}

impl Progress {
    pub(crate) fn new(output: Output) -> Arc<Self> {
        let style = ProgressStyle::with_template("{spinner} {bytes} {bytes_per_sec} {elapsed}");
        let bar = ProgressBar::no_length().with_style(style.expect("a right template"));
        Arc::new(Self { bar, output })
    }

    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

impl Observer for Progress {
    fn copied(&self, bytes: u64) {
        self.bar.inc(bytes);
    }

    fn note(&self, text: String) {
        self.bar.suspend(|| self.output.note(text));
    }
}

fn summary(verb: &str, summary: Summary) -> (String, Value) {
    let Summary {
        topics,
        subscriptions,
        groups,
        exchanges,
        bindings,
        queue_policies,
        records,
        bytes,
    } = summary;
    let routes = match exchanges + bindings {
        0 => String::new(),
        _ => format!(", {}, {}", counted(exchanges, "exchange"), counted(bindings, "binding")),
    };
    let policies = match queue_policies {
        0 => String::new(),
        1 => ", 1 queue policy".to_owned(),
        count => format!(", {count} queue policies"),
    };
    let text = format!(
        "{verb} {} with {} ({}){routes}{policies}, {} and {}",
        counted(topics, "topic"),
        counted(records, "record"),
        words::size(bytes),
        counted(subscriptions, "subscription"),
        counted(groups, "group"),
    );
    let json = json!({"topics": topics, "subscriptions": subscriptions, "groups": groups,
        "exchanges": exchanges, "bindings": bindings, "queuePolicies": queue_policies,
        "records": records, "bytes": bytes});
    (text, json)
}

fn check_input<'a>(backups: impl IntoIterator<Item = &'a Location>) -> anyhow::Result<()> {
    match backups.into_iter().filter(|backup| **backup == Location::Standard).count() {
        2.. => Err(usage("only one backup can come from standard input; name the others as files")),
        1 if std::io::stdin().is_terminal() => {
            Err(usage("standard input is a terminal; pipe a backup into it, or name a file"))
        }
        _ => Ok(()),
    }
}

/// `client` connects, which `inspect` does not need.
pub(crate) async fn backup(
    client: impl Future<Output = anyhow::Result<Client>>,
    Backup { command, take: Take { target, topics, since, skip_unavailable } }: Backup,
    output: Output,
) -> anyhow::Result<()> {
    if let Some(BackupCommand::Inspect { backup }) = command {
        check_input([&backup])?;
        let (text, json) = contents(&weir_backup::inspect(&backup).await?);
        return Ok(output.done(text, json)?);
    }
    if target == Location::Standard && std::io::stdout().is_terminal() {
        return Err(usage("a backup is not written to a terminal; use `weir backup > FILE`"));
    }
    let name = format!("weir-{}.backup", words::time(weir_proto::now_ms()).replace(['-', ':'], ""));
    let target = target.or_within(&name);
    if since.as_ref().is_some_and(|since| since.is_same_as(&target)) {
        return Err(usage(
            "an increment cannot replace the backup that it continues; name another",
        ));
    }
    check_input(&since)?;
    let client = client.await?;
    let mut stop = Stop::new()?;
    let progress = Progress::new(output);
    let options = BackupOptions {
        topics,
        since,
        skips_unavailable: skip_unavailable,
        needs_all_ranges: false,
    };
    let taken =
        weir_backup::backup(&client, &target, &options, progress.clone(), stop.requested()).await;
    progress.finish();
    let (text, mut json) = summary("backed up", taken?);
    if target == Location::Standard {
        output.note(text);
        return Ok(());
    }
    json["backup"] = target.to_string().into();
    Ok(output.done(format!("{text} to {target}"), json)?)
}

pub(crate) async fn restore(
    client: &Client,
    command: Restore,
    output: Output,
) -> anyhow::Result<()> {
    let Restore {
        backups,
        archive,
        point,
        topics,
        new_name,
        until,
        as_of,
        replicas,
        finish,
        abort,
    } = command;
    if abort {
        let aborted = weir_backup::abort(client).await?;
        let text =
            if aborted { "aborted the unfinished restore" } else { "no restore is unfinished" };
        return Ok(output.done(text, json!({"aborted": aborted}))?);
    }
    check_input(&backups)?;
    let mut stop = Stop::new()?;
    let progress = Progress::new(output);
    let options = RestoreOptions {
        topics,
        until_ms: until,
        as_of_ms: as_of,
        new_name,
        replicas,
        only_finishes: finish,
        recall: None,
    };
    let (observer, stop) = (progress.clone(), stop.requested());
    let restored = match &archive {
        Some(url) => archive::restore(client, url, point, options, observer, stop).await,
        None => weir_backup::restore(client, &backups, &options, observer, stop).await,
    };
    progress.finish();
    let (text, json) = summary("restored", restored?);
    Ok(output.done(text, json)?)
}

fn topic(contents: &Contents, topic: &Topic) -> (String, Value) {
    let extent = |log: LogId| contents.logs.get(&log).copied().unwrap_or_default();
    let logs: Vec<Extent> = topic.logs().filter(|log| !log.is_schedule).map(extent).collect();
    let scheduled: u64 =
        topic.logs().filter(|log| log.is_schedule).map(|log| extent(log).records).sum();
    let records: u64 = logs.iter().map(|log| log.records).sum();
    let bytes: u64 = logs.iter().map(|log| log.bytes).sum();
    let times = logs.iter().filter_map(|log| log.times_ms);
    let times = times.reduce(|(first, last), (other, end)| (first.min(other), last.max(end)));
    let mut text = format!(
        "topic {}\t{}\t{}\t{}",
        topic.name,
        counted(topic.spec.partitions.into(), "partition"),
        counted(records, "record"),
        words::size(bytes)
    );
    if let Some((first, last)) = times {
        text += &format!("\t{} to {}", words::time(first), words::time(last));
    }
    if topic.spec.memory {
        text += "\tmemory";
    }
    if scheduled > 0 {
        text += &format!("\t{scheduled} scheduled");
    }
    let partition = |(log, partition): (&Extent, u32)| json!({"partition": partition, "start": log.start, "end": log.end, "records": log.records});
    let (first_ms, last_ms) = times.unzip();
    let json = json!({"name": topic.name, "records": records, "bytes": bytes, "scheduled": scheduled,
        "firstMs": first_ms, "lastMs": last_ms, "memory": topic.spec.memory,
        "partitions": logs.iter().zip(0..).map(partition).collect::<Vec<_>>()});
    (text, json)
}

fn contents(contents: &Contents) -> (String, Value) {
    let catalog = &contents.catalog;
    let header = &catalog.header;
    let id = format!("{:016x}", header.id);
    let previous = (header.previous != 0).then(|| format!("{:016x}", header.previous));
    let kind =
        previous.as_ref().map_or("full".to_owned(), |previous| format!("continues {previous}"));
    let mut lines = vec![format!(
        "backup {id}\t{kind}\t{}\t{}\tcluster {}\tweir {}",
        words::time(header.started_ms),
        words::size(contents.bytes),
        header.cluster_id,
        header.program
    )];
    let (texts, topics): (Vec<_>, Vec<_>) =
        catalog.topics.iter().map(|of| topic(contents, of)).unzip();
    lines.extend(texts);
    let mut subscriptions = Vec::new();
    for subscription in &catalog.subscriptions {
        let (name, topic) = (&subscription.name, &subscription.spec.topic);
        let backlog = contents.backlogs.get(name).copied().unwrap_or(0);
        lines.push(format!("subscription {name}\t{topic}\tbacklog {backlog}"));
        subscriptions.push(json!({"name": name, "topic": topic, "backlog": backlog}));
    }
    lines.extend(catalog.groups.iter().map(|group| format!("group {}", group.name)));
    let groups: Vec<_> = catalog.groups.iter().map(|group| json!({"name": group.name})).collect();
    let mut bindings = BTreeMap::<&str, u64>::new();
    bindings.extend(catalog.exchanges.iter().map(|exchange| (&*exchange.name, 0)));
    for saved in &catalog.bindings {
        *bindings.entry(&saved.binding.source).or_default() += 1;
    }
    let mut exchanges = Vec::new();
    for (name, count) in bindings {
        lines.push(format!("exchange {name}\t{}", counted(count, "binding")));
        exchanges.push(json!({"name": name, "bindings": count}));
    }
    let policies = Vec::from_iter(catalog.queue_policies.iter().map(QueuePolicyRow::new));
    for QueuePolicyRow { name, pattern, apply_to, priority, definition } in &policies {
        lines.push(format!(
            "queue policy {name}\t{pattern}\t{apply_to}\tpriority {priority}\t{definition}"
        ));
    }
    let left_out = header.left_out.iter().map(String::as_str).map(weir_backup::left_out_text);
    lines.extend(left_out.map(|text| format!("left out\t{text}")));
    let json = json!({"id": id, "previous": previous, "startedMs": header.started_ms,
        "leftOut": header.left_out, "queuePolicies": policies,
        "cluster": header.cluster_id, "version": header.program, "bytes": contents.bytes,
        "topics": topics, "subscriptions": subscriptions, "groups": groups, "exchanges": exchanges});
    (lines.join("\n"), json)
}
