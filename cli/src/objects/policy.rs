//! `weir policy`.

use super::{broker, deletion, found, list, note_manifest, print_deleted};
use crate::confirm::Confirm;
use crate::{Output, admin, args};
use clap::Subcommand;
use serde_json::json;
use std::path::PathBuf;
use weir_client::{Client, Error};
use weir_proto::v1;

#[derive(Subcommand)]
pub(crate) enum Policy {
    /// Creates or changes the AccessPolicies of manifests.
    #[command(after_help = "Examples:
  weir policy apply -f examples/security/policy.yaml
  weir access request Read orders --principal user:default/erp | weir policy apply -f -
If a policy is invalid, its stored rules stay in force, the others are applied, and the exit code is 1.")]
    Apply {
        /// Manifest files, folders with manifest files, or - for standard input.
        #[arg(short, long, required = true)]
        file: Vec<PathBuf>,
    },
    /// Lists the policies, and whether a manifest of the operator or `weir serve` declares them.
    #[command(after_help = "Example: weir policy list")]
    List,
    /// Deletes a policy, which withdraws its grants.
    #[command(after_help = "Example: weir policy delete shop/orders")]
    Delete {
        /// Name of the policy, with or without its namespace.
        #[arg(value_parser = args::resource)]
        name: String,
        #[command(flatten)]
        confirm: Confirm,
    },
}

pub(crate) async fn policy(client: &Client, command: Policy, output: Output) -> anyhow::Result<()> {
    let mut broker = broker(client).await?;
    match command {
        Policy::Apply { file } => apply_files(client, &file, output).await,
        Policy::List => list(&mut broker, |page| page.policies, output).await,
        Policy::Delete { name, confirm } => {
            if confirm.asks() {
                confirm.require(
                    format!("This deletes policy {name}, which ends its grants."),
                    output,
                )?;
            }
            let name = client.full_name(&name);
            let stored = found(broker.get_policy(v1::GetRequest { name: name.clone() }).await)?;
            broker.delete_policy(deletion(&name)).await.map_err(Error::from)?;
            note_manifest("policy", &name, &stored.unwrap_or_default().owner_uid, output);
            print_deleted("policy", &name, output)
        }
    }
}

async fn apply_files(client: &Client, files: &[PathBuf], output: Output) -> anyhow::Result<()> {
    let (declared, mut wrong) = admin::read(files);
    declared.notes.iter().for_each(|note| output.note(note));
    if declared.origins.len() > declared.policies.len() {
        output.note("other kinds are skipped; use `weir topic apply` and `weir user apply`");
    }
    anyhow::ensure!(
        !wrong.is_empty() || !declared.policies.is_empty(),
        "the files of -f contain no AccessPolicy"
    );
    let mut lines = Vec::new();
    let mut json = Vec::new();
    for policy in declared.policies {
        match admin::apply_policy(client, &policy, false, output).await {
            Ok(result) => {
                lines.push(format!("policy {} {result}", policy.name));
                json.push(json!({"name": policy.name, "result": result}));
            }
            Err(error) if error.is_denied() => return Err(error.into()),
            Err(error) => wrong.push(format!("policy {}: {error}", policy.name)),
        }
    }
    let mut printed = Ok(());
    if !lines.is_empty() || output == Output::Json {
        printed = output.done(lines.join("\n"), json!({"applied": json, "wrong": wrong}));
    }
    anyhow::ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(printed?)
}
