//! `weir access`: questions about grants, and the AccessPolicies that would add missing ones.

mod policies;

use crate::security::{ask_all, identity};
use crate::{Exit, Output, args};
use clap::{Args, Subcommand};
use serde_json::json;
use std::time::Duration;
use weir_admin::reports::security::GrantList;
use weir_client::{Client, Error};
use weir_proto::v1::access_client::AccessClient;
use weir_proto::v1::permission::Object;
use weir_proto::v1::{self, Action};

#[derive(Subcommand)]
pub(crate) enum Access {
    /// Answers whether a principal may take an action, and by which rule. Exits with 1 if not.
    #[command(after_help = "Examples:
  weir access can i Consume mail
  weir access can system:serviceaccount:shop:checkout Publish shop/orders
  weir access can oidc:corp:ada Administer --group oidc:corp:platform")]
    Can {
        /// Full name of a principal, or i for the caller.
        principal: String,
        #[command(flatten)]
        permission: Permission,
        /// Group in the tokens of that principal; may be repeated.
        #[arg(long)]
        group: Vec<String>,
    },
    /// Lists the subjects that may take an action, with their rules.
    #[command(after_help = "Example: weir access who-can Publish shop/orders")]
    WhoCan(Permission),
    /// Prints AccessPolicies that would have allowed the requests without a grant. Review them,
    /// because they include unwanted requests. A broker forgets these when it restarts.
    #[command(after_help = "Example: weir access suggest --since 24h > policies.yaml")]
    Suggest {
        /// Age of the oldest request.
        #[arg(long, default_value = "24h", value_parser = args::delay)]
        since: Duration,
        #[command(flatten)]
        cluster: ClusterName,
    },
    /// Prints the AccessPolicy that the owners of a namespace apply to allow an action.
    #[command(after_help = "Examples:
  weir access request Publish shop/orders
  weir access request Read shop/orders --principal subscription:billing/invoices")]
    Request {
        #[command(flatten)]
        permission: Permission,
        /// Full name of the principal. Default: the caller.
        #[arg(long, value_parser = args::principal)]
        principal: Option<String>,
        #[command(flatten)]
        cluster: ClusterName,
    },
}

#[derive(Args)]
pub(crate) struct ClusterName {
    /// StreamCluster of the policies, namespace/name.
    #[arg(long, default_value = "weir/default", value_parser = args::qualified)]
    cluster: (String, String),
}

#[derive(Args)]
pub(crate) struct Permission {
    /// Publish, Read, Consume, Seek, Describe, Manage or Administer.
    #[arg(value_parser = action)]
    action: Action,
    /// Name of the topic, or for Consume and Seek of the subscription. Default: the cluster.
    #[arg(value_parser = args::name)]
    object: Option<String>,
    /// With Describe and Manage: the object is a subscription.
    #[arg(long, requires = "object")]
    subscription: bool,
    /// With Publish and Describe: the object is a transactional id. A requested policy allows all
    /// ids that begin with it.
    #[arg(long, requires = "object", conflicts_with = "subscription")]
    transactional_id: bool,
}

fn action(text: &str) -> Result<Action, &'static str> {
    Action::from_str_name(&format!("ACTION_{}", text.to_uppercase()))
        .filter(|action| *action != Action::Unspecified)
        .ok_or("use Publish, Read, Consume, Seek, Describe, Manage or Administer")
}

impl Permission {
    /// Converts the arguments; a name without a namespace is in `namespace`.
    pub(crate) fn within(&self, namespace: &str) -> v1::Permission {
        let is_subscription =
            self.subscription || matches!(self.action, Action::Consume | Action::Seek);
        let kind = if is_subscription { Object::Subscription } else { Object::Topic };
        let full =
            |n: &String| if n.contains('/') { n.clone() } else { format!("{namespace}/{n}") };
        let object = self.object.as_ref().map(full).map(kind);
        v1::Permission {
            action: self.action.into(),
            object,
            is_transactional_id: self.transactional_id,
        }
    }

    /// Returns the arguments from which it was parsed.
    pub(crate) fn arguments(self) -> impl Iterator<Item = String> {
        let flag = self.subscription.then(|| "--subscription".to_owned());
        let id_flag = self.transactional_id.then(|| "--transactional-id".to_owned());
        [Some(format!("{:?}", self.action)), self.object, flag, id_flag].into_iter().flatten()
    }
}

pub(crate) async fn access(client: &Client, command: Access, output: Output) -> anyhow::Result<()> {
    let namespace = &client.cluster().metadata.namespace;
    match command {
        Access::Can { principal, permission, group: groups } => {
            let principal = if principal.eq_ignore_ascii_case("i") { "".into() } else { principal };
            let permission = Some(permission.within(namespace));
            can(client, v1::CheckAccessRequest { principal, groups, permission }, output).await
        }
        Access::WhoCan(permission) => {
            let mut broker = AccessClient::new(client.any_broker().await?);
            let answer = broker.who_can(permission.within(namespace)).await.map_err(Error::from)?;
            Ok(output.print(&GrantList::new(&answer.get_ref().grants))?)
        }
        Access::Suggest { since, cluster } => suggest(client, since, cluster, output).await,
        Access::Request { permission, principal, cluster } => {
            let principal = match principal {
                Some(named) => named,
                None => identity(client).await?.principal,
            };
            request(principal, permission.within(namespace), cluster.cluster, output)
        }
    }
}

async fn can(
    client: &Client,
    request: v1::CheckAccessRequest,
    output: Output,
) -> anyhow::Result<()> {
    let answer = AccessClient::new(client.any_broker().await?).check(request).await;
    let v1::CheckAccessResponse { allowed, rule, mode, refusal } =
        answer.map_err(Error::from)?.into_inner();
    let is_served = allowed || (mode != "Enforce" && refusal.is_empty());
    let text = match (allowed, is_served) {
        (true, _) => format!("yes: {rule}"),
        (false, true) => format!("yes: no rule allows it, but authorization is in mode {mode}"),
        (false, false) => format!("no: {refusal}"),
    };
    output
        .done(text, json!({"allowed": is_served, "rule": allowed.then_some(rule), "mode": mode}))?;
    if is_served { Ok(()) } else { Err(Exit(1).into()) }
}

async fn suggest(
    client: &Client,
    since: Duration,
    ClusterName { cluster }: ClusterName,
    output: Output,
) -> anyhow::Result<()> {
    let since_ms = weir_records::now_ms().saturating_sub(since.as_millis() as u64);
    let list = |broker| async move {
        let broker = AccessClient::new(broker);
        let mut broker = broker.max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
        broker.list_denials(v1::ListDenialsRequest { since_ms }).await
    };
    let (answers, mut gaps) = ask_all(client, list).await?;
    if answers.iter().any(|answer| answer.incomplete) {
        gaps.push("a broker saw more requests than it remembers".to_owned());
    }
    let mut wanted = policies::Wanted::default();
    let mut others = std::collections::BTreeSet::new();
    for denial in answers.into_iter().flat_map(|answer| answer.denials) {
        let mut permission = denial.permission.unwrap_or_default();
        // Callers choose their ids, and as a prefix, a short id would allow those of others.
        if std::mem::take(&mut permission.is_transactional_id) {
            others.insert(format!(
                "the transactional ids of {} are listed as topics; consider replacing them with \
                 transactionalIdPrefixes",
                denial.principal
            ));
        }
        others.extend(wanted.add(denial.principal, permission).err());
    }
    others.iter().for_each(|other| output.note(other));
    let printed = print(&wanted.into_policies("suggested", cluster), output);
    anyhow::ensure!(gaps.is_empty(), "the policies may be incomplete: {}", gaps.join("; "));
    printed
}

/// Prints the policy that allows one action.
pub(crate) fn request(
    principal: String,
    permission: v1::Permission,
    cluster: (String, String),
    output: Output,
) -> anyhow::Result<()> {
    let mut wanted = policies::Wanted::default();
    wanted.add(principal, permission).map_err(anyhow::Error::msg)?;
    print(&wanted.into_policies("requested", cluster), output)
}

fn print(policies: &[serde_json::Value], output: Output) -> anyhow::Result<()> {
    let text = match policies {
        [] => "# No request needs a further AccessPolicy.".to_owned(),
        _ => policies.iter().map(policies::yaml).collect::<Vec<_>>().join("\n---\n"),
    };
    Ok(output.done(text, json!({"apiVersion": "v1", "kind": "List", "items": policies}))?)
}
