//! The console of `weir serve`. It calls no broker until somebody opens it.

use super::Serve;
use super::secrets::ClientFiles;
use anyhow::Context as _;
use std::net::{Ipv4Addr, TcpListener};
use weir_client::Client;
use weir_console::{Access, Surveys, random_token};

/// Starts the console at a free port of loopback, and returns its address with the token. It has a
/// thread of its own, so that rendering a page delays no broker in this process.
pub(super) fn start(
    serve: &Serve,
    servers: &[String],
    files: Option<&ClientFiles>,
) -> anyhow::Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("cannot listen")?;
    listener.set_nonblocking(true)?;
    let allows_changes = serve.console_allow_changes;
    let access = Access { token: random_token(), hosts: Vec::new(), allows_changes };
    let url = crate::console::url(listener.local_addr()?, Some(&access.token));
    let client = match files {
        Some(files) => Client::builder().ca_file(&files.ca).token_file(&files.admin_token),
        None => Client::builder(),
    };
    let client = client.build(&servers.join(","))?;
    let served = async move {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        weir_console::serve(listener, client, access, Surveys::FromFirstVisit).await
    };
    std::thread::Builder::new().name("weir-console".to_owned()).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        if let Err(error) = runtime.and_then(|runtime| runtime.block_on(served)) {
            weir_stderr::output::note(format_args!("weir: the console has ended: {error}"));
        }
    })?;
    Ok(url)
}
