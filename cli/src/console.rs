//! `weir console`: serves the web console with the credentials of the command line.

use crate::Output;
use crate::consume::{SchemaFlags, Stop};
use crate::context::Connection;
use anyhow::Context as _;
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use weir_client::Error;
use weir_console::{Access, Surveys, check_host, check_token, random_token};

/// Time after which the console starts although no broker has answered.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir console
  weir console --context prod --allow-changes
  weir console --listen [::]:7429 --allowed-host weir.example.org --console-token-file token
Open the printed address. Whoever has its token can see and do what this command may.")]
pub(crate) struct Console {
    /// Address of the console. With port 0, a free port is chosen.
    #[arg(long, default_value = "127.0.0.1:0", value_parser = listen_address)]
    listen: SocketAddr,
    /// Let the console publish, seek and redrive.
    #[arg(long)]
    allow_changes: bool,
    /// Host under which browsers reach the console, besides loopback and the address of --listen.
    /// Can be repeated.
    #[arg(long, value_name = "HOST", value_parser = check_host)]
    allowed_host: Vec<String>,
    /// File with the token that browsers need, which is then not printed. Default: a random token.
    #[arg(long, value_name = "FILE")]
    console_token_file: Option<PathBuf>,
    #[command(flatten)]
    schemas: SchemaFlags,
}

fn listen_address(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.replacen("localhost:", "127.0.0.1:", 1).parse();
    address.map_err(|_| "use an IP address and a port from 0 to 65535, such as 127.0.0.1:7429")
}

/// Returns the address that a browser on this machine opens.
pub(crate) fn url(mut at: SocketAddr, token: Option<&str>) -> String {
    if at.ip().is_unspecified() {
        at.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    format!("http://{at}/{}", token.map_or(String::new(), |token| format!("?token={token}")))
}

impl Console {
    fn access(&self) -> anyhow::Result<Access> {
        let token = match &self.console_token_file {
            None => random_token(),
            Some(file) => {
                let read =
                    || check_token(&std::fs::read_to_string(file)?).map_err(anyhow::Error::msg);
                read().with_context(|| format!("--console-token-file {}", file.display()))?
            }
        };
        let mut hosts = self.allowed_host.clone();
        if !self.listen.ip().is_unspecified() {
            let own = self.listen.to_string();
            hosts.extend(own.rsplit_once(':').map(|(host, _)| host.to_owned()));
        }
        Ok(Access { token, hosts, allows_changes: self.allow_changes })
    }
}

pub(crate) async fn run(
    connection: Connection,
    console: Console,
    output: Output,
) -> anyhow::Result<()> {
    let access = console.access()?;
    let client = connection.client()?;
    let listener = weir_tls::listen::tcp(console.listen).with_context(|| {
        format!("cannot listen on {}; choose another address with --listen", console.listen)
    })?;
    match client.connect(CONNECT_WITHIN).await {
        Err(error @ Error::Deadline { .. }) => {
            output
                .note(format_args!("no broker was reached, and the console keeps trying: {error}"));
        }
        connected => drop(connected?),
    }
    let schemas = console.schemas.open(&client)?;
    if !console.listen.ip().is_loopback() {
        output.note(
            "the console has no TLS; let other machines reach it only through a proxy with TLS",
        );
    }
    let mut stop = Stop::new()?;
    let token = console.console_token_file.is_none().then_some(access.token.as_str());
    let url = url(listener.local_addr()?, token);
    let mode = if access.allows_changes { "" } else { " (read-only)" };
    output.done(format!("console{mode}: {url}"), json!({"console": url}))?;
    tokio::select! {
        ended = weir_console::serve(listener, client, access, schemas, Surveys::FromStart) => {
            Ok(ended?)
        }
        () = stop.requested() => Ok(()),
    }
}
