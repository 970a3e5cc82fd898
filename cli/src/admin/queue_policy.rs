//! `weir queue-policy`.

use super::common::{deletion, dry, found, note_manifest, require_level, result};
use super::resource::{self, Resource};
use crate::confirm::Confirm;
use crate::{Output, args, counted, usage};
use clap::Subcommand;
use clap::builder::PossibleValuesParser;
use serde_json::json;
use std::collections::HashMap;
use tonic::Code;
use weir_admin::change::await_version;
use weir_admin::reports::queue_policies::{QueuePolicyDescription, QueuePolicyList, queues_under};
use weir_admin::versions::or_too_old;
use weir_client::{Client, Error};
use weir_proto::{levels, names, policy, v1};

/// Argument for a policy.
#[derive(clap::Args)]
pub(crate) struct PolicyName {
    /// Name of the policy. Its namespace is the virtual host.
    #[arg(value_parser = args::name)]
    name: String,
}

#[derive(clap::Args)]
pub(crate) struct Set {
    #[command(flatten)]
    policy: PolicyName,
    /// Regular expression that is searched for in the names of queues and exchanges.
    #[arg(value_parser = pattern)]
    pattern: String,
    /// JSON object with RabbitMQ's policy keys, such as message-ttl and dead-letter-exchange.
    #[arg(value_parser = definition)]
    definition: HashMap<String, String>,
    /// If several policies match, only the one with the highest priority applies.
    #[arg(long, value_name = "N", default_value = "0", value_parser = priority)]
    priority: i32,
    /// The kinds of objects that the policy can match.
    #[arg(long, value_name = "KIND", default_value = "all",
        value_parser = PossibleValuesParser::new(policy::APPLY_TO))]
    apply_to: String,
    /// Check the policy, and change nothing. With `-o yaml`, it calls no broker.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Subcommand)]
pub(crate) enum QueuePolicy {
    /// Creates or replaces a policy. It acts at once, also on existing queues.
    #[command(after_help = r#"Examples:
  weir queue-policy set dlx '^orders' '{"dead-letter-exchange": "dead"}' --apply-to queues
  weir queue-policy set shop/short '.*' '{"max-length": 1000}' --dry-run -o yaml"#)]
    Set(Set),
    /// Lists all policies.
    #[command(after_help = "Example: weir queue-policy list")]
    List,
    /// Prints a policy with the queues and exchanges to which it applies.
    #[command(after_help = "Example: weir queue-policy describe dlx")]
    Describe(PolicyName),
    /// Deletes a policy. Its queues and exchanges get the next policy that matches, or none.
    #[command(after_help = "Example: weir queue-policy delete dlx")]
    Delete {
        #[command(flatten)]
        policy: PolicyName,
        #[command(flatten)]
        confirm: Confirm,
    },
}

impl QueuePolicy {
    /// Returns true if the command can print a resource.
    pub(crate) fn has_resource(&self) -> bool {
        !matches!(self, Self::Delete { .. })
    }
}

fn pattern(text: &str) -> Result<String, String> {
    policy::Pattern::new(text).map(|_| text.to_owned())
}

fn definition(text: &str) -> Result<HashMap<String, String>, String> {
    let explain = |error| format!(r#"{error}; use a JSON object such as '{{"max-length": 1000}}'"#);
    weir_crds::definition_texts(&serde_json::from_str(text).map_err(explain)?)
}

fn priority(text: &str) -> Result<i32, String> {
    text.parse().map_err(|_| format!("use a whole number from {} to {}", i32::MIN, i32::MAX))
}

/// Returns whether the policy is created, changed or unchanged.
pub(super) async fn apply_queue_policy(
    client: &Client,
    policy: &v1::QueuePolicy,
    is_dry_run: bool,
    output: Output,
) -> Result<&'static str, Error> {
    require_level(client, "a queue policy", levels::SAFEGUARDS)?;

    let mut admin = client.queue_admin().await?;
    let request = v1::GetQueuePolicyRequest { name: policy.name.clone() };
    let stored = found(admin.get_queue_policy(request).await)?;

    let request =
        v1::ApplyQueuePolicyRequest { validate_only: is_dry_run, ..policy.clone().into() };
    await_version(client, admin.apply_queue_policy(request).await).await?;

    if let Some(changed) = stored.as_ref().filter(|stored| stored.spec != policy.spec) {
        note_manifest("queue policy", &policy.name, &changed.owner_uid, output);
    }
    note_excluded_types(policy, output);
    note_missing_exchanges(client, policy, output).await;
    Ok(result(stored.as_ref().map(|stored| &stored.spec), &policy.spec))
}

/// Warns of a key that keeps the whole policy from a type of queue for which it is meant.
fn note_excluded_types(v1::QueuePolicy { name, spec, .. }: &v1::QueuePolicy, output: Output) {
    let Some(spec) = spec else { return };
    for (target, kind) in [(policy::Target::Classic, "classic"), (policy::Target::Quorum, "quorum")]
    {
        let applies_with =
            |key: Option<&str>| policy::applies(&spec.apply_to, key.into_iter(), target);
        if applies_with(None)
            && let Some(key) =
                spec.definition.keys().filter(|key| !applies_with(Some(key.as_str()))).min()
        {
            output.note(format_args!(
                "queue policy {name} applies to no {kind} queue, because it has {key}"
            ));
        }
    }
}

async fn note_missing_exchanges(client: &Client, policy: &v1::QueuePolicy, output: Output) {
    for key in policy::EXCHANGE_KEYS {
        let value = policy.spec.as_ref().and_then(|spec| spec.definition.get(key));
        let Some(exchange) = value.filter(|name| !name.is_empty()) else { continue };

        let exchange = format!("{}/{}", names::namespace(&policy.name), names::encode(exchange));
        if let Err(Error::Refused { code: Code::NotFound, .. }) = client.exchange(&exchange).await {
            output.note(format_args!(
                "queue policy {}: {key} {exchange} does not exist; messages for it are dropped \
                 until it is created and bound",
                policy.name
            ));
        }
    }
}

async fn set(
    client: impl Future<Output = anyhow::Result<Client>>,
    args: Set,
    output: Output,
) -> anyhow::Result<()> {
    let Set { policy: PolicyName { name }, pattern, definition, priority, apply_to, dry_run } =
        args;
    let spec = v1::QueuePolicySpec { pattern, apply_to, priority, definition };
    weir_proto::queues::check_policy(&spec).map_err(usage)?;
    let mut policy = v1::QueuePolicy { name, spec: Some(spec), ..Default::default() };
    if dry_run && output == Output::Yaml {
        return print_resources(&[policy]);
    }

    let client = client.await?;
    policy.name = client.full_name(&policy.name);
    let result = apply_queue_policy(&client, &policy, dry_run, output).await?;
    if output == Output::Yaml {
        return print_resources(&[policy]);
    }

    let name = policy.name;
    let json = json!({"name": name, "result": result, "dryRun": dry_run});
    Ok(output.done(format_args!("queue policy {name} {result}{}", dry(dry_run)), json)?)
}

fn print_resources(policies: &[v1::QueuePolicy]) -> anyhow::Result<()> {
    Ok(resource::print(&Vec::from_iter(policies.iter().map(Resource::of_queue_policy)))?)
}

async fn list(client: &Client, output: Output) -> anyhow::Result<()> {
    let mut policies = client.queue_policies().await?;
    if output == Output::Yaml {
        // kubectl sends them in this order, and a limit must follow the policies that shadow it.
        let priority = |policy: &v1::QueuePolicy| policy.spec.as_ref().map(|spec| spec.priority);
        policies.sort_by_key(|policy| std::cmp::Reverse(priority(policy)));
        return print_resources(&policies);
    }
    Ok(output.print(&QueuePolicyList::new(&policies))?)
}

async fn describe(client: &Client, name: &str, output: Output) -> anyhow::Result<()> {
    let policy = client.queue_policy(name).await.map_err(or_too_old)?;
    if output == Output::Yaml {
        return print_resources(&[policy]);
    }

    let exchanges = client.exchanges().await?;
    let cluster = client.cluster();
    let report = QueuePolicyDescription::new(&policy, &cluster.metadata.subscriptions, &exchanges);
    Ok(output.print(&report)?)
}

async fn delete(
    client: &Client,
    name: &str,
    confirm: Confirm,
    output: Output,
) -> anyhow::Result<()> {
    let v1::QueuePolicy { name, owner_uid, .. } =
        client.queue_policy(name).await.map_err(or_too_old)?;
    if confirm.asks() {
        let queues = queues_under(&name, &client.cluster().metadata.subscriptions).len();
        let queues = counted(queues as u64, "queue");
        let what = format!("This deletes queue policy {name}, which applies to {queues}.");
        confirm.require(what, output)?;
    }

    let sent = client.queue_admin().await?.delete_queue_policy(deletion(&name)).await;
    await_version(client, sent).await?;
    note_manifest("queue policy", &name, &owner_uid, output);

    let json = json!({"name": name, "deleted": true});
    Ok(output.done(format_args!("queue policy {name} deleted"), json)?)
}

pub(crate) async fn queue_policy(
    client: impl Future<Output = anyhow::Result<Client>>,
    command: QueuePolicy,
    output: Output,
) -> anyhow::Result<()> {
    match command {
        QueuePolicy::Set(args) => set(client, args, output).await,
        QueuePolicy::List => list(&client.await?, output).await,
        QueuePolicy::Describe(policy) => describe(&client.await?, &policy.name, output).await,
        QueuePolicy::Delete { policy, confirm } => {
            delete(&client.await?, &policy.name, confirm, output).await
        }
    }
}
