//! `weir consume`: prints the messages of a topic or a subscription.

use crate::redrive::{self, Progress};
use crate::{Output, args, position};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use clap::Args;
use serde_json::Value;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use weir_client::Client;
use weir_client::consumer::{self, From, Message, PassedOver, Read};
use weir_client::proto::SubscriptionSpec;
use weir_client::subscriber::{self, Subscriber};
use weir_stderr::outln;
use weir_stderr::output::{self, Unwritten};

/// Time that a consumer waits for its partitions if it is stopped while it opens them, so that it
/// can close them in an orderly way. A second signal ends the wait.
const OPENS_WITHIN: Duration = Duration::from_secs(20);
/// Interval at which `--until-end` compares the position of a subscription with its end.
const CHECK_EVERY: Duration = Duration::from_millis(200);

#[derive(Args)]
#[command(group(clap::ArgGroup::new("source").required(true).args(["subscription", "topic"])))]
#[command(after_help = "Examples:
  weir consume --topic orders --from earliest
  weir consume --topic orders --until-end -o json
  weir consume --subscription mail --max 10
The command waits for new messages until Ctrl-C, unless --max or --until-end ends it.
A line of text is partition/offset key: value. If a subscription reads several topics, the line
begins with the name of the topic.
FROM is earliest, latest, an offset, a time such as 2026-01-31T08:00:00Z,
or a time in ms since the epoch (a number from 1000000000000 on).
A time in the future is refused, because no message has it yet.
Records that cannot be decoded are skipped, and their offsets are printed on standard error.")]
pub(crate) struct Consume {
    /// Read as a consumer of this subscription, and acknowledge the printed messages. Refused if
    /// the subscription pushes its messages to an endpoint.
    #[arg(long, value_parser = args::name)]
    subscription: Option<String>,
    /// Read a topic without a subscription.
    #[arg(long, value_parser = args::name)]
    topic: Option<String>,
    /// Position at which reading starts, with --topic. Default: latest, or earliest with
    /// --until-end. To move the position of a subscription, use `weir subscription seek`.
    #[arg(long, value_parser = args::from, allow_hyphen_values = true)]
    #[arg(conflicts_with = "subscription")]
    from: Option<From>,
    /// Stop after this many messages.
    #[arg(long, value_parser = args::count)]
    max: Option<u64>,
    /// Stop once all messages that exist are read, instead of waiting for new ones. With
    /// --subscription, stop once its present backlog is processed, also by other consumers.
    #[arg(long)]
    until_end: bool,
    /// Refuse the printed messages instead of acknowledging them, with --subscription. They are
    /// delivered again, and become dead letters after `deadLetter.maxDeliveries`.
    #[arg(long, conflicts_with = "topic")]
    nack: bool,
}

/// Adds bytes to a JSON object as text. If they are not UTF-8, the field is null, and a second
/// field has the bytes in base64.
fn put(json: &mut serde_json::Map<String, Value>, name: &str, bytes: Option<&Bytes>) {
    let text = bytes.map(|bytes| std::str::from_utf8(bytes));
    json.insert(name.to_owned(), text.and_then(Result::ok).into());
    if let (Some(Err(_)), Some(bytes)) = (text, bytes) {
        json.insert(format!("{name}Base64"), BASE64_STANDARD.encode(bytes).into());
    }
}

fn json_of(message: &Message) -> Value {
    let record = &message.record;
    let header = |(name, value): &(String, Option<Bytes>)| {
        let mut header = serde_json::Map::from_iter([("name".to_owned(), name.clone().into())]);
        put(&mut header, "value", value.as_ref());
        Value::Object(header)
    };
    let mut json = serde_json::Map::from_iter([
        ("topic".to_owned(), message.topic.as_ref().into()),
        ("partition".to_owned(), message.partition.into()),
        ("offset".to_owned(), message.offset.into()),
        ("timestampMs".to_owned(), record.timestamp_ms.into()),
        ("headers".to_owned(), record.headers.iter().map(header).collect()),
    ]);
    put(&mut json, "key", record.key.as_ref());
    put(&mut json, "value", record.value.as_ref());
    Value::Object(json)
}

/// Prints a message. Text has the name of its topic only if several topics are read.
pub(crate) fn print(message: &Message, output: Output, has_topics: bool) -> Result<(), Unwritten> {
    let text = |b: &Option<Bytes>| b.as_ref().map(|b| String::from_utf8_lossy(b).into_owned());
    let record = &message.record;
    match output {
        Output::Raw => {
            let mut line = record.value.as_deref().unwrap_or_default().to_vec();
            line.push(b'\n');
            output::write(&line)
        }
        Output::Json => output::line(json_of(message)),
        Output::Text => {
            let key = text(&record.key).map_or(String::new(), |k| format!("{k}: "));
            let topic = if has_topics { format!("{}/", message.topic) } else { String::new() };
            outln!(
                "{topic}{}/{} {key}{}",
                message.partition,
                message.offset,
                text(&record.value).unwrap_or_default()
            )
        }
    }
}

pub(crate) async fn consume(client: &Client, args: Consume, output: Output) -> anyhow::Result<()> {
    if let Some(subscription) = &args.subscription {
        return consume_subscription(client, subscription, &args, output).await;
    }
    let begin = if args.until_end { From::Earliest } else { From::Latest };
    let mut left = args.max.unwrap_or(u64::MAX);
    let topic = args.topic.expect("clap requires one");
    let count = client.topic(&topic, weir_proto::v1::Action::Read).await?.partitions.len();
    let from = args.from.unwrap_or(begin);
    position::check(client, &topic, from, output).await?;
    let (sender, mut receiver) = mpsc::channel(16);
    for partition in 0..count as u32 {
        tokio::spawn(consumer::read_partition_with_gaps(
            client.clone(),
            topic.clone(),
            partition,
            from,
            args.until_end,
            sender.clone(),
        ));
    }
    drop(sender);
    while let Some(read) = receiver.recv().await {
        let messages = match read? {
            Read::Messages(messages) => messages,
            Read::PassedOver(batch) => {
                report_skipped(&batch, output);
                continue;
            }
        };
        for message in messages {
            if left == 0 {
                return Ok(());
            }
            print(&message, output, false)?;
            left -= 1;
        }
        if left == 0 {
            return Ok(());
        }
    }
    Ok(())
}

/// Reports a skipped batch on standard error.
fn report_skipped(batch: &PassedOver, output: Output) {
    let PassedOver { topic, partition, first, next, why } = batch;
    let last = next.saturating_sub(1);
    match output {
        Output::Json => output::note(serde_json::json!({"passedOver": {
            "topic": topic.as_ref(), "partition": partition,
            "firstOffset": first, "lastOffset": last, "error": why}})),
        Output::Text | Output::Raw => output.note(format_args!(
            "{topic}/{partition}: skipped offsets {first} to {last}, \
             because their records cannot be decoded ({why})"
        )),
    }
}

/// Number of skipped batches that wait to be reported.
const SKIPPED_MAX: usize = 10_000;

/// Refuses a subscription with `push`, whose endpoint would not receive the messages read here.
fn check_not_pushed(name: &str, spec: &SubscriptionSpec) -> anyhow::Result<()> {
    if let Some(push) = &spec.push {
        anyhow::bail!(
            "subscription {name} pushes its messages to {}, which would not receive those that are \
             read here; read the topic with `weir consume --topic`, or create a subscription \
             without `push`",
            push.endpoint
        );
    }
    Ok(())
}

/// Returns true if a subscription has processed everything that existed when `begun` was reported.
fn has_processed(begun: &[Progress], now: &[Progress]) -> bool {
    let end = |group| begun.iter().find(|p| p.group == group).map_or(0, |p| p.end);
    now.iter().all(|p| p.position >= end(p.group))
}

/// Waits until a subscription has processed the backlog that it has now.
async fn backlog_processed(client: &Client, name: &str) -> anyhow::Result<()> {
    let begun = redrive::progress(client, name).await?;
    while !has_processed(&begun, &redrive::progress(client, name).await?) {
        tokio::time::sleep(CHECK_EVERY).await;
    }
    Ok(())
}

async fn consume_subscription(
    client: &Client,
    name: &str,
    args: &Consume,
    output: Output,
) -> anyhow::Result<()> {
    let spec = client.cluster().subscription(name).and_then(|s| s.spec.clone()).unwrap_or_default();
    check_not_pushed(name, &spec)?;
    let has_topics = weir_proto::is_pattern(&spec.topic);
    let (passed_over, mut skipped) = mpsc::channel(SKIPPED_MAX);
    let options =
        subscriber::Options { max: args.max, passed_over: Some(passed_over), ..Default::default() };
    // Signals are handled before partitions are opened. Otherwise a signal could end the process
    // while it has connections, and messages in flight would count as failed deliveries.
    let mut stop = Stop::new()?;
    let opening = Subscriber::open(client, name, options);
    tokio::pin!(opening);
    let has_other = format!(
        "subscription {name} has another consumer; end that one, or set `mode` of the subscription \
         to failover or shared"
    );
    let opened = tokio::select! {
        opened = &mut opening => {
            Some(opened.map_err(|error| redrive::explain_exclusive(error, has_other))?)
        }
        () = stop.requested() => None,
    };
    let Some(mut subscriber) = opened else {
        return tokio::select! {
            opened = tokio::time::timeout(OPENS_WITHIN, opening) => {
                if let Ok(Ok(subscriber)) = opened {
                    subscriber.close().await;
                }
                Ok(())
            }
            () = stop.requested() => Ok(()), // the second signal
        };
    };
    let full = client.full_name(name);
    let printed = tokio::select! {
        printed = print_subscription(&mut subscriber, &mut skipped, args, has_topics, output) => {
            printed
        }
        processed = backlog_processed(client, &full), if args.until_end => processed,
        () = stop.requested() => Ok(()),
    };
    subscriber.close().await; // releases the messages that were prefetched and not printed
    printed
}

async fn print_subscription(
    subscriber: &mut Subscriber,
    skipped: &mut mpsc::Receiver<PassedOver>,
    args: &Consume,
    has_topics: bool,
    output: Output,
) -> anyhow::Result<()> {
    for _ in 0..args.max.unwrap_or(u64::MAX) {
        let next = loop {
            tokio::select! {
                biased;
                Some(batch) = skipped.recv() => report_skipped(&batch, output),
                next = subscriber.next() => break next,
            }
        };
        let Some(next) = next else { break };
        let delivered = next?;
        print(&delivered.message, output, has_topics)?;
        if args.nack { delivered.nack(None) } else { delivered.ack() }
    }
    Ok(())
}

/// Handles SIGTERM and SIGINT, which no longer end the process after this value is created.
pub(crate) struct Stop {
    terminate: Signal,
    interrupt: Signal,
}

impl Stop {
    pub(crate) fn new() -> anyhow::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn requested(&mut self) {
        tokio::select! { _ = self.terminate.recv() => {}, _ = self.interrupt.recv() => {} }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_client::Record;

    #[test]
    fn binary_data_is_printed_as_base64_and_headers_in_order() {
        let header =
            |name: &str, value: &[u8]| (name.to_owned(), Some(Bytes::copy_from_slice(value)));
        let record = Record {
            key: Some(Bytes::from_static(b"\xff\xfe")),
            value: None,
            headers: vec![header("a", b"1"), header("b", b"\x80"), ("a".to_owned(), None)],
            timestamp_ms: 5,
        };
        let message = Message {
            topic: "default/t".into(),
            topic_id: 7,
            partition: 1,
            offset: 2,
            append_time_ms: 3,
            delivery_attempt: 1,
            record,
        };
        let expected = serde_json::json!({
            "topic": "default/t", "partition": 1, "offset": 2, "timestampMs": 5,
            "key": null, "keyBase64": "//4=", "value": null,
            "headers": [
                {"name": "a", "value": "1"},
                {"name": "b", "value": null, "valueBase64": "gA=="},
                {"name": "a", "value": null},
            ],
        });
        assert_eq!(json_of(&message), expected);
    }
    #[test]
    fn a_backlog_is_processed_once_the_position_is_at_its_end_whatever_was_published_since() {
        let at = |group, position, end| Progress { group, position, end, backlog: end - position };
        let begun = [at(1, 0, 10), at(2, 5, 5)];
        assert!(!has_processed(&begun, &begun));
        assert!(!has_processed(&begun, &[at(1, 9, 90), at(2, 50, 50)]));
        assert!(has_processed(&begun, &[at(1, 10, 90), at(2, 5, 50), at(3, 0, 7)]));
    }
}
