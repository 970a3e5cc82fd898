//! `weir exchange publish`.

use crate::publish::{note_headers, read_value};
use crate::{Output, args, counted};
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use serde_json::json;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use weir_client::Client;
use weir_proto::v1;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir exchange publish events hello --routing-key order.paid
  weir exchange publish amq.headers hello --header region=eu")]
pub(crate) struct Publish {
    /// Name of the exchange.
    #[arg(value_parser = args::name)]
    name: String,
    /// Value of the message. Default: all of standard input.
    value: Option<OsString>,
    /// Key that the bindings of the exchange match.
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    routing_key: Option<String>,
    /// Key of the message, which selects its partition in each topic.
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    ordering_key: Option<OsString>,
    /// A header, name=value; may be repeated.
    #[arg(long, value_parser = OsStringValueParser::new().try_map(args::header))]
    #[arg(allow_hyphen_values = true)]
    header: Vec<args::Header>,
    /// With an id, each topic stores the message once, also if the command is repeated.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    message_id: Option<String>,
    /// Drop a message that matches no binding, instead of failing.
    #[arg(long)]
    allow_unroutable: bool,
}

pub(super) async fn publish(client: &Client, args: Publish, output: Output) -> anyhow::Result<()> {
    note_headers(&args.header, output);
    let value = match args.value {
        Some(value) => value.into_vec().into(),
        None => read_value(Ok(std::io::stdin()), "standard input")?,
    };
    let message = v1::Message {
        key: args.ordering_key.map(|key| key.into_vec().into()),
        value: Some(value),
        headers: args.header.into_iter().map(|(name, value)| v1::Header { name, value }).collect(),
        ..Default::default()
    };

    let name = client.full_name(&args.name);
    let request = v1::PublishToExchangeRequest {
        exchange: name.clone(),
        routing_key: args.routing_key.unwrap_or_default(),
        message: Some(message),
        message_id: args.message_id.unwrap_or_default(),
        allow_unroutable: args.allow_unroutable,
    };
    let copies = weir_admin::exchanges::publish(client, request).await?;

    let text = format!("exchange {name} routed the message to {}", counted(copies, "topic"));
    Ok(output.done(text, json!({"name": name, "copies": copies}))?)
}
