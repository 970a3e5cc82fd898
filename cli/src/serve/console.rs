//! The console of `weir serve`. It calls no broker until somebody opens it.

use super::Serve;
use super::secrets::ClientFiles;
use anyhow::Context as _;
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use weir_admin::messages::Schemas;
use weir_client::Client;
use weir_console::{Access, Surveys, random_token};

/// How a browser finds the console.
pub(super) struct Entrance {
    /// It has the token, unless `file` does.
    pub(super) url: String,
    /// With `--secure`, the private file of the address with the token. That token gives an
    /// administrator's access, and the output may end up in a log.
    pub(super) file: Option<PathBuf>,
}

impl Entrance {
    pub(super) fn line(&self) -> String {
        match &self.file {
            Some(file) => format!("console: {} (open the address in {})", self.url, file.display()),
            None => format!("console: {}", self.url),
        }
    }
}

/// Starts the console at a free port of loopback. It has a thread of its own, so that rendering a
/// page delays no broker in this process.
pub(super) fn start(
    serve: &Serve,
    servers: &[String],
    files: Option<&ClientFiles>,
) -> anyhow::Result<Entrance> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("cannot listen")?;
    listener.set_nonblocking(true)?;
    let allows_changes = serve.console_allow_changes;
    let access = Access { token: random_token(), hosts: Vec::new(), allows_changes };
    let at = listener.local_addr()?;
    let file = files.map(|files| files.admin_token.with_file_name("console.url"));
    if let Some(file) = &file {
        crate::private::write(file, crate::console::url(at, Some(access.token.as_str())))?;
    }
    let url = crate::console::url(at, file.is_none().then_some(access.token.as_str()));
    let client = match files {
        Some(files) => Client::builder().ca_file(&files.ca).token_file(&files.admin_token),
        None => Client::builder(),
    };
    let client = client.build(&servers.join(","))?;
    let served = async move {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        weir_console::serve(listener, client, access, Schemas::default(), Surveys::FromFirstVisit)
            .await
    };
    std::thread::Builder::new().name("weir-console".to_owned()).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        if let Err(error) = runtime.and_then(|runtime| runtime.block_on(served)) {
            weir_stderr::output::note(format_args!("weir: the console has ended: {error}"));
        }
    })?;
    Ok(Entrance { url, file })
}
