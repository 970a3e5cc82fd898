//! `weir transaction`: open transactions and half messages.

use crate::confirm::Confirm;
use crate::{Output, args, counted};
use clap::Subcommand;
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};
use weir_admin::versions::or_too_old;
use weir_client::transaction::{Options, ProducerGroup};
use weir_client::{Client, Error};
use weir_proto::{levels, v1};
use weir_stderr::output::note;

/// Time within which a decision must be stored.
const DECIDE_WITHIN: Duration = Duration::from_secs(10);
/// Longest id of a half message, in bytes.
const HALF_ID_BYTES_MAX: usize = 128;

#[derive(Subcommand)]
pub(crate) enum Transaction {
    /// Lists the transactions and half messages of the caller's namespace that have not ended.
    #[command(after_help = "Example: weir transaction list")]
    List {
        /// Include idle producers and decided half messages.
        #[arg(long)]
        all: bool,
        /// Include the other namespaces, as far as the caller may describe their transactions.
        #[arg(short = 'A', long)]
        all_namespaces: bool,
    },
    /// Prints the state of a transaction, and the partitions and groups for which it waits.
    #[command(after_help = "Examples:
  weir transaction describe billing-7
  weir transaction describe checkout order-17")]
    Describe(Named),
    /// Publishes a half message.
    #[command(after_help = "Example: weir transaction commit checkout order-17")]
    Commit(Half),
    /// Discards a half message, or aborts the open transaction of a Kafka producer.
    #[command(after_help = "Examples:
  weir transaction rollback checkout order-17
  weir transaction rollback billing-7 --yes")]
    Rollback {
        #[command(flatten)]
        named: Named,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Asks the producer group about a parked half message again.
    #[command(after_help = "Example: weir transaction resume checkout order-17")]
    Resume(Half),
}

#[derive(clap::Args)]
pub(crate) struct Named {
    /// Transactional id, or the producer group of a half message.
    #[arg(value_parser = args::name)]
    name: String,
    /// Id of the half message.
    #[arg(value_parser = half_id)]
    half_id: Option<String>,
}

#[derive(clap::Args)]
pub(crate) struct Half {
    /// Producer group of the half message.
    #[arg(value_parser = args::name)]
    name: String,
    /// Id of the half message.
    #[arg(value_parser = half_id)]
    half_id: String,
}

fn half_id(text: &str) -> Result<String, String> {
    match text.len() {
        1..=HALF_ID_BYTES_MAX => Ok(text.to_owned()),
        _ => Err(format!("use 1 to {HALF_ID_BYTES_MAX} bytes")),
    }
}

pub(crate) async fn transaction(
    client: &Client,
    command: Transaction,
    output: Output,
) -> anyhow::Result<()> {
    let options = Options { timeout: DECIDE_WITHIN, ..Default::default() };
    let group = |name: &str| ProducerGroup::new(client, name, options);
    let report = |done: Result<(), Error>, name: &str, id: &str, result: &str| {
        done.map_err(or_too_old)?;
        let name = client.full_name(name);
        let json = json!({"name": name, "id": (!id.is_empty()).then_some(id), "result": result});
        anyhow::Ok(output.done(format_args!("{} {result}", title(&name, id)), json)?)
    };
    match command {
        Transaction::List { all, all_namespaces } => {
            list(client, all, all_namespaces, output).await
        }
        Transaction::Describe(named) => describe(client, named, output).await,
        Transaction::Commit(Half { name, half_id }) => {
            report(group(&name).commit(&half_id).await, &name, &half_id, "committed")
        }
        Transaction::Resume(Half { name, half_id }) => {
            report(client.resume_transaction(&name, &half_id).await, &name, &half_id, "resumed")
        }
        Transaction::Rollback { named: Named { name, half_id }, confirm } => {
            let id = half_id.unwrap_or_default();
            if confirm.asks() {
                let what = title(&client.full_name(&name), &id);
                confirm
                    .require(format!("This aborts {what}, and discards its messages."), output)?;
            }
            let done = match id.as_str() {
                "" => client.abort_transaction(&name).await,
                id => group(&name).rollback(id).await,
            };
            report(done, &name, &id, "aborted")
        }
    }
}

fn title(name: &str, id: &str) -> String {
    match id {
        "" => format!("the transaction of {name}"),
        // Clients choose the id.
        id => format!("half message {} of {name}", id.escape_debug()),
    }
}

fn time(ms: u64) -> String {
    match ms {
        0 => "-".to_owned(),
        _ => humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms)).to_string(),
    }
}

fn to_json(of: &v1::TransactionStatus) -> Value {
    let set = |ms: u64| (ms != 0).then_some(ms);
    json!({"name": of.name, "id": (!of.id.is_empty()).then_some(&of.id), "kind": of.kind,
        "state": of.state, "startedMs": set(of.started_ms), "dueMs": set(of.due_ms),
        "checks": of.checks, "stagedBytes": of.staged_bytes})
}

async fn list(
    client: &Client,
    all: bool,
    all_namespaces: bool,
    output: Output,
) -> anyhow::Result<()> {
    let found = if all_namespaces {
        client.transactions_of_all_namespaces(all).await
    } else {
        client.transactions(all).await
    };
    let found = found.map_err(or_too_old)?;
    if all_namespaces && client.cluster().metadata.feature_level < levels::SAFEGUARDS {
        note("weir: brokers before 0.3.0 list only the caller's namespace; complete the upgrade");
    }

    let mut text = format!(
        "{:<32} {:<6} {:<10} {:<20} {:>6} ID",
        "NAME", "KIND", "STATE", "STARTED", "CHECKS"
    );
    for v1::TransactionStatus { name, id, kind, state, started_ms, checks, .. } in &found {
        let started = time(*started_ms);
        let id = if id.is_empty() { "-" } else { id }.escape_debug();
        text += &format!("\n{name:<32} {kind:<6} {state:<10} {started:<20} {checks:>6} {id}");
    }
    Ok(output.done(text, found.iter().map(to_json).collect())?)
}

async fn describe(client: &Client, named: Named, output: Output) -> anyhow::Result<()> {
    let id = named.half_id.unwrap_or_default();
    let found = client.transaction(&named.name, &id).await.map_err(or_too_old)?;
    let mut text = title(&found.name, &found.id);
    let mut line = |label: &str, value: &str| text += &format!("\n  {label:<12} {value}");
    line("kind", &found.kind);
    line("state", &found.state);
    line("started", &time(found.started_ms));
    if found.due_ms != 0 {
        line(if id.is_empty() { "deadline" } else { "next check" }, &time(found.due_ms));
    }
    if !id.is_empty() {
        line("checks", &format!("{} without a decision", found.checks));
        line("size", &counted(found.staged_bytes, "byte"));
    }
    let mut participants = Vec::new();
    for v1::TransactionParticipant { topic, partition, group, obstacle } in &found.participants {
        let why = if obstacle.is_empty() { String::new() } else { format!(": {obstacle}") };
        let mut row = if group.is_empty() {
            line("partition", &format!("{topic}/{partition}{why}"));
            json!({"topic": topic, "partition": partition, "group": null})
        } else {
            line("group", &format!("{group}{why}"));
            json!({"topic": null, "partition": null, "group": group})
        };
        row["obstacle"] = json!((!obstacle.is_empty()).then_some(obstacle));
        participants.push(row);
    }
    let mut json = to_json(&found);
    json["participants"] = participants.into();
    Ok(output.done(text, json)?)
}
