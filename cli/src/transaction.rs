//! `weir transaction`: open transactions and half messages.

use crate::confirm::Confirm;
use crate::{Output, args};
use clap::Subcommand;
use serde_json::json;
use std::time::Duration;
use weir_admin::reports::transactions::{TransactionDescription, TransactionList, title};
use weir_admin::versions::or_too_old;
use weir_client::transaction::{Options, ProducerGroup};
use weir_client::{Client, Error};
use weir_proto::levels;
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

    Ok(output.print(&TransactionList::new(&found))?)
}

async fn describe(client: &Client, named: Named, output: Output) -> anyhow::Result<()> {
    let id = named.half_id.unwrap_or_default();
    let found = client.transaction(&named.name, &id).await.map_err(or_too_old)?;
    Ok(output.print(&TransactionDescription::new(&found))?)
}
