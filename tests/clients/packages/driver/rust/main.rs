//! Lets a test control the Rust client through lines of text. conftest.py describes them.

mod consume;
mod publish;
mod transact;

use anyhow::{Result, bail};
use std::str::FromStr;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines, Stdin, stdin};
use tokio::sync::Mutex;
use weir_client::{Client, Error, Record};

/// Returns the value of `--NAME=VALUE`.
fn flag<T: FromStr>(name: &str) -> Option<T> {
    let prefix = format!("--{name}=");
    std::env::args().find_map(|argument| argument.strip_prefix(&prefix)?.parse().ok())
}

fn has_switch(switch: &str) -> bool {
    std::env::args().any(|argument| argument == switch)
}

fn timeout() -> Duration {
    Duration::from_secs_f64(flag("timeout").unwrap_or(60.0))
}

async fn read_line() -> Option<String> {
    static LINES: LazyLock<Mutex<Lines<BufReader<Stdin>>>> =
        LazyLock::new(|| Mutex::new(BufReader::new(stdin()).lines()));
    LINES.lock().await.next_line().await.expect("the input is text")
}

fn record(value: &str) -> Record {
    Record { value: Some(value.to_owned().into()), ..Default::default() }
}

fn value_of(record: &Record) -> String {
    String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned()
}

fn reason_of(error: &Error) -> &str {
    if matches!(error, Error::Deadline { .. }) { "DEADLINE_EXCEEDED" } else { error.reason() }
}

async fn run() -> Result<()> {
    let mut builder = Client::builder().environment();
    if std::env::var_os("SHORT_TOKENS").is_some() {
        builder = builder.reload_interval(Duration::from_secs(1));
    }
    let client =
        &builder.build(&std::env::var("WEIR_SERVER").unwrap_or("127.0.0.1:7420".into()))?;

    let first = std::env::args().nth(1).unwrap_or_default();
    match first.split_once('=') {
        Some(("--publish", topic)) => publish::singly(client, topic).await,
        Some(("--publisher", topic)) => publish::pipelined(client, topic).await,
        Some(("--request", topic)) => publish::request(client, topic).await,
        Some(("--create", name)) => publish::create(client, name).await,
        Some(("--subscribe", name)) => consume::subscribe(client, name).await,
        Some(("--work", name)) => consume::work(client, name).await,
        Some(("--respond", name)) => consume::respond(client, name).await,
        Some(("--read", topic)) => consume::read(client, topic).await,
        Some(("--transact", id)) => transact::transact(client, id).await,
        Some(("--group", name)) => transact::decide(client, name).await,
        _ => bail!("'{first}' names no task"),
    }
}

#[tokio::main(worker_threads = 2)]
async fn main() {
    match run().await {
        Ok(()) => println!("ended"),
        Err(error) => match error.downcast_ref() {
            Some(Error::Refused { code, reason, message }) => {
                println!("error {} {reason} {message}", format!("{code:?}").to_uppercase());
            }
            _ => println!("error {error}"),
        },
    }
    std::process::exit(0); // the runtime would wait for a pending read of the input
}
