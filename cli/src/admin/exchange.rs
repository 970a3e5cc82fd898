//! `weir exchange`.

mod publish;

use super::apply::{Apply, apply_files};
use super::common::deletion;
use super::resource::{self, Resource};
use crate::confirm::Confirm;
use crate::{Output, args, counted};
use clap::Subcommand;
use clap::builder::{OsStringValueParser, PossibleValuesParser, TypedValueParser as _};
use serde_json::json;
use std::collections::HashMap;
use std::ffi::OsString;
use tonic::Code;
use weir_admin::change::await_version;
use weir_admin::exchanges::{TYPES, type_of};
use weir_admin::reports::exchanges::{BindingChange, ExchangeDescription, ExchangeList};
use weir_admin::versions::or_too_old;
use weir_client::{Client, Error};
use weir_proto::limits::HASH_PROPERTIES;
use weir_proto::v1;

/// Argument for an exchange.
#[derive(clap::Args)]
pub(crate) struct ExchangeName {
    /// Name of the exchange.
    #[arg(value_parser = args::name)]
    name: String,
}

#[derive(clap::Args)]
pub(crate) struct Create {
    #[command(flatten)]
    exchange: ExchangeName,
    /// How it selects among its bindings. The type cannot change.
    #[arg(long = "type", value_name = "TYPE", default_value = "direct",
        value_parser = PossibleValuesParser::new(TYPES.map(|(word, _)| word)))]
    kind: String,
    /// Exchange for the messages that match no binding.
    #[arg(long, value_name = "EXCHANGE", value_parser = args::name)]
    alternate: Option<String>,
    /// Accept messages only from other exchanges.
    #[arg(long)]
    internal: bool,
    /// Delay each message by the milliseconds in its header x-delay.
    #[arg(long)]
    delays: bool,
    /// For the type consistentHash: hash this header instead of the routing key.
    #[arg(long, value_name = "NAME", conflicts_with = "hash_property",
        value_parser = clap::builder::NonEmptyStringValueParser::new())]
    hash_header: Option<String>,
    /// For the type consistentHash: hash this property instead of the routing key.
    #[arg(long, value_name = "PROPERTY", value_parser = PossibleValuesParser::new(HASH_PROPERTIES))]
    hash_property: Option<String>,
}

/// A binding, which all these arguments identify.
#[derive(clap::Args)]
pub(crate) struct Binding {
    #[command(flatten)]
    exchange: ExchangeName,
    /// Topic or queue in the namespace of the exchange.
    #[arg(value_parser = args::name)]
    destination: String,
    /// The destination is another exchange.
    #[arg(long)]
    to_exchange: bool,
    /// Routing key, a pattern for the type topic, or a weight for the type consistentHash.
    #[arg(long, allow_hyphen_values = true)]
    key: Option<String>,
    /// For the type headers: a header to match; without a value, any value matches. With
    /// x-match=any, one matching header is enough. Can be repeated.
    #[arg(long = "header", value_name = "NAME[=VALUE]", allow_hyphen_values = true,
        value_parser = OsStringValueParser::new().try_map(header))]
    headers: Vec<args::Header>,
}

#[derive(Subcommand)]
pub(crate) enum Exchange {
    /// Lists all exchanges. A predefined one is listed while it has bindings.
    #[command(after_help = "Example: weir exchange list")]
    List,
    /// Prints the settings and the bindings of an exchange.
    #[command(after_help = "Example: weir exchange describe events")]
    Describe(ExchangeName),
    /// Creates an exchange that clients cannot delete. Fails if it exists.
    #[command(after_help = "Example: weir exchange create events --type topic")]
    Create(Create),
    /// Creates or changes the topics, subscriptions and exchanges of manifest files.
    Apply(Apply),
    /// Routes messages of an exchange to a topic, a queue or another exchange.
    #[command(after_help = "Examples:
  weir exchange bind events orders --key 'order.*'
  weir exchange bind amq.headers audit --to-exchange --header region=eu")]
    Bind(Binding),
    /// Removes a binding.
    #[command(after_help = "Example: weir exchange unbind events orders --key 'order.*'")]
    Unbind(Binding),
    /// Publishes one message to the topics and queues that an exchange selects.
    Publish(publish::Publish),
    /// Deletes an exchange with the bindings from it and to it.
    #[command(after_help = "Example: weir exchange delete events")]
    Delete {
        #[command(flatten)]
        exchange: ExchangeName,
        #[command(flatten)]
        confirm: Confirm,
    },
}

impl Exchange {
    /// Returns true if the command can print a resource.
    pub(crate) fn has_resource(&self) -> bool {
        matches!(self, Self::List | Self::Describe(_))
    }
}

fn header(text: OsString) -> Result<args::Header, String> {
    match text.to_str() {
        Some(name) if !name.is_empty() && !name.contains('=') => Ok((name.to_owned(), None)),
        _ => args::header(text),
    }
}

fn refused(code: Code, reason: &str, message: String) -> anyhow::Error {
    Error::Refused { code, reason: reason.to_owned(), message }.into()
}

impl Binding {
    /// Returns the binding as brokers list it.
    fn into_wire(mut self, client: &Client) -> v1::Binding {
        let source = client.full_name(&self.exchange.name);
        let destination = match source.split_once('/') {
            Some((namespace, _)) if !self.destination.contains('/') => {
                format!("{namespace}/{}", self.destination)
            }
            _ => self.destination,
        };
        self.headers.sort();
        let arguments = self.headers.into_iter().map(|(name, value)| v1::Header { name, value });
        v1::Binding {
            source,
            key: self.key.unwrap_or_default(),
            destination,
            to_exchange: self.to_exchange,
            arguments: arguments.collect(),
        }
    }
}

/// Prints exchanges with all bindings that a manifest can have, also those of clients.
async fn print_resources(
    client: &Client,
    exchanges: Vec<v1::Exchange>,
    output: Output,
) -> anyhow::Result<()> {
    let names = Vec::from_iter(exchanges.iter().map(|exchange| exchange.name.clone()));
    let all = client.bindings(&names).await?;
    let cluster = client.cluster();
    let mut lists = HashMap::<String, Vec<v1::Binding>>::new();
    for binding in all.into_iter().filter_map(|found| found.binding) {
        let v1::Binding { source, destination, to_exchange, .. } = &binding;
        let is_text =
            |h: &v1::Header| h.value.as_deref().is_some_and(|v| str::from_utf8(v).is_ok());
        if !binding.arguments.iter().all(is_text) {
            output.note(format_args!(
                "a binding of {source} to {destination} is left out: a header has no text as its value"
            ));
        } else if *to_exchange || cluster.topic(destination).is_none_or(|topic| !topic.temporary) {
            lists.entry(source.clone()).or_default().push(binding);
        }
    }
    let resource = |exchange: &v1::Exchange| {
        Resource::of_exchange(exchange, &lists.remove(&exchange.name).unwrap_or_default())
    };
    Ok(resource::print(&Vec::from_iter(exchanges.iter().map(resource)))?)
}

async fn list(client: &Client, output: Output) -> anyhow::Result<()> {
    let all = client.exchanges().await.map_err(or_too_old)?;
    if output == Output::Yaml {
        return print_resources(client, all, output).await;
    }
    Ok(output.print(&ExchangeList::new(&all))?)
}

async fn describe(client: &Client, name: String, output: Output) -> anyhow::Result<()> {
    let exchange = client.exchange(&name).await.map_err(or_too_old)?;
    if output == Output::Yaml {
        return print_resources(client, vec![exchange], output).await;
    }

    let bindings = client.bindings(&[name]).await?;
    Ok(output.print(&ExchangeDescription::new(&exchange, bindings))?)
}

async fn create(client: &Client, args: Create, output: Output) -> anyhow::Result<()> {
    let Create { exchange, kind, alternate, internal, delays, hash_header, hash_property } = args;
    let name = client.full_name(&exchange.name);
    match client.exchange(&name).await {
        Ok(_) => {
            let message = format!("exchange {name} already exists; change it with `weir apply`");
            return Err(refused(Code::FailedPrecondition, "CONFLICT", message));
        }
        Err(Error::Refused { code: Code::NotFound, .. }) => {}
        Err(error) => return Err(or_too_old(error).into()),
    }
    let (_, kind) = TYPES.into_iter().find(|(word, _)| *word == kind).expect("clap has checked it");
    let spec = v1::ExchangeSpec {
        r#type: kind.into(),
        alternate: alternate.unwrap_or_default(),
        internal,
        delays,
        hash_header: hash_header.unwrap_or_default(),
        hash_property: hash_property.unwrap_or_default(),
        ..Default::default()
    };
    let request =
        v1::ApplyExchangeRequest { name: name.clone(), spec: Some(spec), ..Default::default() };
    await_version(client, client.exchange_admin().await?.apply_exchange(request).await).await?;
    let json = json!({"name": name, "result": "created"});
    Ok(output.done(format_args!("exchange {name} created"), json)?)
}

fn unused_flag(exchange: &v1::Exchange, binding: &v1::Binding) -> Option<&'static str> {
    match type_of(exchange) {
        "headers" | "fanout" if !binding.key.is_empty() => Some("--key"),
        "headers" => None,
        _ => (!binding.arguments.is_empty()).then_some("--header"),
    }
}

async fn is_bound(client: &Client, binding: &v1::Binding) -> Result<bool, Error> {
    let all = client.bindings(std::slice::from_ref(&binding.source)).await.map_err(or_too_old)?;
    Ok(all.iter().any(|found| found.binding.as_ref() == Some(binding)))
}

async fn set_binding(
    client: &Client,
    binding: v1::Binding,
    is_wanted: bool,
    output: Output,
) -> anyhow::Result<()> {
    let source = &binding.source;
    let mut admin = client.exchange_admin().await?;
    if is_wanted {
        await_version(client, admin.bind(binding.clone()).await).await?;
        if let Ok(exchange) = client.exchange(source).await {
            let kind = type_of(&exchange);
            // brokers accept a second weight, and ignore it
            if kind == "consistentHash" && !is_bound(client, &binding).await? {
                let message =
                    format!("{} already has a weight; unbind it first", binding.destination);
                return Err(refused(Code::FailedPrecondition, "CONFLICT", message));
            }
            if let Some(flag) = unused_flag(&exchange, &binding) {
                output.note(format_args!("{flag} has no effect with the type {kind}"));
            }
        }
    } else {
        // brokers accept a binding that does not exist, which would hide a mistyped key
        if !is_bound(client, &binding).await? {
            let message = format!("{source} has no such binding; see `weir exchange describe`");
            return Err(refused(Code::NotFound, "NOT_FOUND", message));
        }
        await_version(client, admin.unbind(binding.clone()).await).await?;
    }

    Ok(output.print(&BindingChange { binding, bound: is_wanted })?)
}

async fn delete(
    client: &Client,
    name: &str,
    confirm: Confirm,
    output: Output,
) -> anyhow::Result<()> {
    let name = client.full_name(name);
    if confirm.asks() {
        let found = client.exchange(&name).await.map_err(or_too_old)?;
        let bindings = client.bindings(std::slice::from_ref(&name)).await?.len() as u64;
        let declared = if found.owner_uid.is_empty() { "" } else { super::removal::DECLARED };
        let what = format!("This deletes exchange {name} with {}.", counted(bindings, "binding"));
        confirm.require(what + declared, output)?;
    }
    let sent = client.exchange_admin().await?.delete_exchange(deletion(&name)).await;
    await_version(client, sent).await?;
    let json = json!({"name": name, "deleted": true});
    Ok(output.done(format_args!("exchange {name} deleted"), json)?)
}

pub(crate) async fn exchange(
    client: &Client,
    command: Exchange,
    output: Output,
) -> anyhow::Result<()> {
    match command {
        Exchange::List => list(client, output).await,
        Exchange::Describe(ExchangeName { name }) => describe(client, name, output).await,
        Exchange::Create(args) => create(client, args, output).await,
        Exchange::Apply(apply) => apply_files(client, apply, output).await,
        Exchange::Bind(args) => set_binding(client, args.into_wire(client), true, output).await,
        Exchange::Unbind(args) => set_binding(client, args.into_wire(client), false, output).await,
        Exchange::Publish(args) => publish::publish(client, args, output).await,
        Exchange::Delete { exchange, confirm } => {
            delete(client, &exchange.name, confirm, output).await
        }
    }
}
