//! `weir subscription dead-letters`, `redrive` and `skip-dead-letters`.

use crate::confirm::Confirm;
use crate::{Output, args, counted};
use clap::ArgGroup;
use clap::builder::NonEmptyStringValueParser;
use serde_json::json;
use weir_admin::dead_letters::{self, DeadLetters, Selection, none_selected};
use weir_admin::delivery::Place;
use weir_admin::messages::{Cursor, detached};
use weir_admin::reports::dead_letters::DeadLetterList;
use weir_client::Client;

/// Arguments that select among the dead letters of a subscription.
#[derive(clap::Args)]
struct SelectionFlags {
    /// Name of the subscription.
    #[arg(value_parser = args::name)]
    name: String,
    /// Only the dead letters with exactly this reason, as `weir subscription dead-letters` prints it.
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["reason_contains", "offset", "partition", "topic"])]
    reason: Option<String>,
    /// Only the dead letters whose reason contains this text.
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), allow_hyphen_values = true)]
    #[arg(value_name = "TEXT", conflicts_with_all = ["offset", "partition", "topic"])]
    reason_contains: Option<String>,
    /// Only the dead letter at this offset of the dead-letter topic.
    #[arg(long, value_parser = args::whole, allow_hyphen_values = true)]
    offset: Option<u64>,
    /// Partition of that offset, if the dead-letter topic has several.
    #[arg(long, requires = "offset", value_parser = args::partition, allow_hyphen_values = true)]
    partition: Option<u32>,
    /// Topic of that offset, if the subscription has had several dead-letter topics.
    #[arg(long, requires = "offset", value_parser = args::name)]
    topic: Option<String>,
}

impl SelectionFlags {
    fn into_parts(self) -> (String, Selection) {
        let Self { name, reason, reason_contains, offset, partition, topic } = self;
        let selection = match (reason, reason_contains, offset) {
            (Some(text), ..) => Selection::Reason(text),
            (_, Some(text), _) => Selection::ReasonContaining(text),
            (.., Some(offset)) => Selection::One(Place { topic, partition, offset }),
            (None, None, None) => Selection::All,
        };
        (name, selection)
    }
}

#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir subscription dead-letters mail
  weir subscription dead-letters mail --reason-contains timeout -o json")]
pub(crate) struct ListDeadLetters {
    #[command(flatten)]
    selection: SelectionFlags,
    /// Largest number of dead letters to list.
    #[arg(long, default_value_t = 100, value_parser = args::count)]
    max: u64,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir subscription redrive recommendation --max 10
  weir subscription redrive mail --reason 'rejected: no address'
  weir subscription redrive mail --offset 17")]
pub(crate) struct Redrive {
    #[command(flatten)]
    selection: SelectionFlags,
    /// Largest number of dead letters to return. Default: all.
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
    #[arg(value_parser = args::count)]
    max: u64,
}

#[derive(clap::Args)]
#[command(group(ArgGroup::new("letters").required(true).args(["reason", "reason_contains", "offset", "all"])))]
#[command(after_help = "Examples:
  weir subscription skip-dead-letters mail --reason 'rejected: no address' --yes
  weir subscription skip-dead-letters mail --offset 17 --yes")]
pub(crate) struct SkipDeadLetters {
    #[command(flatten)]
    selection: SelectionFlags,
    /// All dead letters of the subscription.
    #[arg(long, conflicts_with_all = ["partition", "topic"])]
    all: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub(super) async fn list(
    client: &Client,
    flags: ListDeadLetters,
    output: Output,
) -> anyhow::Result<()> {
    let (name, selection) = flags.selection.into_parts();
    let mut letters = DeadLetters::open(client, &name, &selection).await?;
    let mut listed = Vec::new();
    while let Some(letter) = letters.next().await? {
        if listed.len() as u64 == flags.max {
            output.note("further dead letters follow; raise --max");
            break;
        }
        listed.push(detached(letter));
    }
    letters.gaps.iter().for_each(|gap| output.note(gap));
    Ok(output.print(&DeadLetterList(listed))?)
}

pub(super) async fn redrive(client: &Client, flags: Redrive, output: Output) -> anyhow::Result<()> {
    let (name, selection) = flags.selection.into_parts();
    let done = dead_letters::redrive(client, &name, &selection, flags.max).await?;

    let json = json!({"name": client.full_name(&name), "putBack": done.count, "left": done.left});
    let text = format!("{} of {name} redriven", counted(done.count, "dead letter"));
    let printed = output.done(text, json);
    if output != Output::Json {
        if done.of_predecessors > 0 {
            let letters = counted(done.of_predecessors, "dead letter");
            output.note(format_args!("passed over {letters} of an earlier {name}"));
        }
        done.left.iter().for_each(|left| output.note(format_args!("not redriven: {left}")));
    }
    let rest = if done.is_incomplete { ", and later ones were not tried" } else { "" };
    anyhow::ensure!(
        done.left.is_empty(),
        "{} of {name} could not be redriven{rest}",
        counted(done.left.len() as u64, "dead letter")
    );
    Ok(printed?)
}

pub(super) async fn skip(
    client: &Client,
    flags: SkipDeadLetters,
    output: Output,
) -> anyhow::Result<()> {
    let (name, selection) = flags.selection.into_parts();
    let mut letters = DeadLetters::open(client, &name, &selection).await?;
    let mut count = 0;
    let mut until = Cursor::default();
    while let Some(letter) = letters.next().await? {
        until.advance_past(&letter);
        count += 1;
    }
    letters.gaps.iter().for_each(|gap| output.note(gap));
    anyhow::ensure!(count > 0 || flags.all, none_selected(&name));

    let mut skipped = 0;
    if count > 0 {
        let selected = counted(count, "dead letter");
        let effect = match letters.queue() {
            Some(queue) => format!("deletes {selected} of {name} from queue {queue}"),
            None => format!("skips {selected} of {name}, which no redrive will return"),
        };
        flags.confirm.require(format_args!("This {effect}."), output)?;
        let confirmed = Selection::Before(Box::new(selection), until);
        skipped = dead_letters::skip(client, &name, &confirmed, count).await?.count;
    }

    let text = format!("{} of {name} skipped", counted(skipped, "dead letter"));
    Ok(output.done(text, json!({"name": client.full_name(&name), "skipped": skipped}))?)
}
