//! The tasks that handle and read messages.

use crate::{flag, has_switch, read_line, record, timeout, value_of};
use anyhow::Result;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use weir_client::consumer::{self, Message};
use weir_client::handler::{Delivery, HandlerError, Options, Reject};
use weir_client::{Client, proto};

/// The messages that wait for a line, by their value.
static WAITING: Mutex<BTreeMap<String, mpsc::UnboundedSender<String>>> =
    Mutex::new(BTreeMap::new());

pub(crate) async fn until_sigterm<F>(
    client: &Client,
    name: &str,
    handler: impl FnMut(Delivery) -> F + Send,
) -> Result<()>
where
    F: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let options = Options {
        concurrency: flag("concurrency").unwrap_or(1),
        prefetch: flag("prefetch"),
        lease_max: Duration::from_secs(flag("lease-max").unwrap_or(3_600)),
    };
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async move {
        terminate.recv().await;
        println!("stopping");
    };
    Ok(client.subscribe(name, options, stop, handler).await?)
}

pub(crate) fn announce(Delivery { message, .. }: &Delivery) {
    println!("got {} {}", value_of(&message.record), message.delivery_attempt);
}

fn result_of(verb: Option<String>) -> Result<(), HandlerError> {
    match verb.as_deref() {
        Some("ack") => Ok(()),
        Some("reject") => Err(Reject("unreadable".into()).into()),
        _ => Err("the handler fails".into()),
    }
}

pub(crate) async fn subscribe(client: &Client, name: &str) -> Result<()> {
    let handler = |delivery| async move {
        announce(&delivery);
        result_of(read_line().await)
    };
    until_sigterm(client, name, handler).await
}

pub(crate) async fn work(client: &Client, name: &str) -> Result<()> {
    tokio::spawn(async {
        while let Some(line) = read_line().await {
            let (verb, value) = line.split_once(' ').expect("a verb and a value");
            WAITING.lock().unwrap()[value].send(verb.to_owned()).expect("the message waits");
        }
    });
    until_sigterm(client, name, follow_lines).await
}

async fn follow_lines(delivery: Delivery) -> Result<(), HandlerError> {
    if has_switch("--auto") {
        announce(&delivery);
        return Ok(());
    }

    let (sender, mut verbs) = mpsc::unbounded_channel();
    WAITING.lock().unwrap().insert(value_of(&delivery.message.record), sender);
    announce(&delivery);
    let verb = verbs.recv().await;
    if verb.as_deref() != Some("keep") {
        return result_of(verb);
    }

    let kept = delivery.keep();
    tokio::spawn(async move { kept.settle(result_of(verbs.recv().await)) });
    Ok(())
}

pub(crate) async fn respond(client: &Client, name: &str) -> Result<()> {
    let handler = |request: Delivery| async move {
        request.reply(record(&value_of(&request.message.record).to_uppercase())).await?;
        Ok(())
    };
    until_sigterm(client, name, handler).await
}

pub(crate) async fn read(client: &Client, topic: &str) -> Result<()> {
    client.connect(timeout()).await?;
    let count = client.topic(topic, proto::Action::Read).await?.partitions.len() as u32;
    let partitions = flag::<u32>("partition").map_or(0..count, |only| only..only + 1);
    let offset = flag("offset").map(consumer::From::Offset);
    let time = flag("time-ms").map(consumer::From::Time);
    let from = offset.or(time).unwrap_or(consumer::From::Earliest);
    let until_end = !has_switch("--follow");

    let (out, mut batches) = mpsc::channel(1);
    for partition in partitions {
        let client = client.clone();
        let out = out.clone();
        tokio::spawn(consumer::read_partition(
            client,
            topic.into(),
            partition,
            from,
            until_end,
            out,
        ));
    }
    drop(out);

    while let Some(batch) = batches.recv().await {
        for Message { record, partition, offset, .. } in batch? {
            let header = record.header("h").map_or("-".into(), |h| String::from_utf8_lossy(h));
            println!("read {} {partition} {offset} {header}", value_of(&record));
        }
    }
    Ok(())
}
