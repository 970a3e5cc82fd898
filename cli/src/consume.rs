//! `weir consume`: prints the messages of a topic or a subscription.

mod printer;
mod schemas;
mod template;

pub(crate) use printer::{print, print_bytes, print_decoded};
pub(crate) use schemas::SchemaFlags;

use crate::redrive::{self, Progress};
use crate::{Output, args, held_back, position, usage};
use clap::Args;
use printer::{Line, Printer};
use std::io::IsTerminal as _;
use std::time::Duration;
use template::Template;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use weir_admin::messages::{Cause, Event, Filter, Gap, Options, Position, Query, Reader, Schemas};
use weir_client::consumer::{From, PassedOver};
use weir_client::proto::SubscriptionSpec;
use weir_client::subscriber::{self, Subscriber};
use weir_client::{Client, Error};

/// Time that a consumer waits for its partitions if it is stopped while it opens them, so that it
/// can close them in an orderly way. A second signal ends the wait.
const OPENS_WITHIN: Duration = Duration::from_secs(20);
/// Interval at which `--until-end` compares the position of a subscription with its end.
const CHECK_EVERY: Duration = Duration::from_millis(200);

#[derive(Args)]
#[command(group(clap::ArgGroup::new("source").required(true).args(["subscription", "topic", "name"])))]
#[command(after_help = "Examples:
  weir consume orders --last 10
  weir consume orders --since 1h --filter \"headers.region == 'eu'\"
  weir consume orders --schema-registry http://registry:8081 --filter 'value.total > 100'
  weir consume orders --partition 3 --from 17 --max 1
  weir consume 'orders.*' --format '%t %k %v'
  weir consume orders --until-end -o json
  weir consume --subscription mail --max 10
The command waits for new messages until Ctrl-C. With --last, --since, --until or --until-end, it
ends after the stored ones. These are printed in the order in which brokers appended them.
A line of text is time partition/offset key: value [headers]. If several topics are read, their
names precede the partition. With --topic or --subscription, only a terminal gets time and headers.
FROM is earliest, latest, an offset, a time such as 2026-01-31T08:00:00Z,
or a time in ms since the epoch (a number from 1000000000000 on).
A time in the future is refused, because no message has it yet.
Records that cannot be decoded are skipped, and their offsets are printed on standard error.")]
pub(crate) struct Consume {
    /// Topic to read without a subscription, or a pattern of topics such as 'orders.*'.
    #[arg(value_name = "TOPIC", value_parser = args::topics)]
    name: Option<String>,
    /// Read as a consumer of this subscription, and acknowledge the printed messages. Refused if
    /// the subscription pushes its messages to an endpoint.
    #[arg(long, value_parser = args::name)]
    subscription: Option<String>,
    /// Read a topic without a subscription, as TOPIC does.
    #[arg(long, value_parser = args::topics)]
    topic: Option<String>,
    /// Read only this partition.
    #[arg(long, value_parser = args::partition, conflicts_with = "subscription")]
    partition: Option<u32>,
    /// Position at which reading starts. Default: latest, or earliest with --last, --until or
    /// --until-end. To move the position of a subscription, use `weir subscription seek`.
    #[arg(long, value_parser = args::from, allow_hyphen_values = true)]
    #[arg(conflicts_with = "subscription")]
    from: Option<From>,
    /// Print the messages of this last period, such as 1h, or those since a time.
    #[arg(long, value_parser = args::since, allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["subscription", "from"])]
    since: Option<From>,
    /// Stop before this time or offset. A duration such as 10m is the time that long ago.
    #[arg(long, value_parser = args::until, allow_hyphen_values = true)]
    #[arg(conflicts_with = "subscription")]
    until: Option<From>,
    /// Print only this many of the last messages, of all partitions together.
    #[arg(long, value_parser = args::count, conflicts_with = "subscription")]
    last: Option<u64>,
    /// Wait for new messages after those of --last or --since.
    #[arg(long, conflicts_with_all = ["until", "until_end"])]
    follow: bool,
    /// Print only messages for which this expression is true, as for a subscription's `filter`.
    #[arg(long, conflicts_with = "subscription")]
    filter: Option<String>,
    /// Print only messages that meet this condition in SQL-92, as for a subscription's `selector`.
    #[arg(long, conflicts_with = "subscription")]
    selector: Option<String>,
    /// Print only messages with this text in their key, their value or a header.
    #[arg(long, allow_hyphen_values = true, conflicts_with = "subscription")]
    contains: Option<String>,
    /// Print this line for each message: %t topic, %p partition, %o offset, %k key, %v value, %h
    /// headers, %h{NAME} one header, %d append time, %T the publisher's time in ms, \t a tab.
    #[arg(long, value_parser = Template::parse, allow_hyphen_values = true)]
    format: Option<Template>,
    /// With -o raw, print this text after each message instead of a line feed. With --delimiter=
    /// and --max 1, the output is exactly the value.
    #[arg(long, allow_hyphen_values = true)]
    delimiter: Option<String>,
    /// Stop after this many messages.
    #[arg(long, value_parser = args::count)]
    max: Option<u64>,
    /// Stop once all messages that exist are read, instead of waiting for new ones. With
    /// --subscription, stop once its present backlog is processed, also by other consumers.
    #[arg(long)]
    until_end: bool,
    /// Refuse the printed messages instead of acknowledging them, with --subscription. They are
    /// delivered again, and become dead letters after `deadLetter.maxDeliveries`.
    #[arg(long, conflicts_with_all = ["topic", "name"])]
    nack: bool,
    #[command(flatten)]
    schemas: SchemaFlags,
}

impl Consume {
    fn printer(&self, topic: &str, schemas: Schemas, output: Output) -> Printer {
        let line = match &self.format {
            Some(template) => Line::Custom(template.clone()),
            None if self.name.is_some() || std::io::stdout().is_terminal() => Line::Full,
            None => Line::Short,
        };
        Printer {
            output,
            line,
            schemas,
            delimiter: self.delimiter.clone(),
            has_topics: weir_proto::is_pattern(topic),
        }
    }

    fn query(&self, topic: &str, schemas: Schemas) -> anyhow::Result<Query> {
        let from = self.from.or(self.since);
        if let (Some(From::Time(from)), Some(From::Time(until)))
        | (Some(From::Offset(from)), Some(From::Offset(until))) = (from, self.until)
            && until < from
        {
            return Err(usage("--until is before the start, so nothing would be read; swap them"));
        }
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let filter = Filter::default().decoding(schemas).containing(&text(&self.contains));
        let filter = filter.expression(&text(&self.filter)).map_err(usage)?;
        let is_of_past = self.until_end || self.until.is_some() || self.last.is_some();
        Ok(Query {
            topic: topic.to_owned(),
            partition: self.partition,
            from: position_of(from.unwrap_or(if is_of_past {
                From::Earliest
            } else {
                From::Latest
            })),
            until: self.until.map_or(Position::Latest, position_of),
            filter: filter.selector(&text(&self.selector)).map_err(usage)?,
        })
    }

    fn follows(&self) -> bool {
        let ends = self.until_end || self.last.is_some() || self.since.or(self.until).is_some();
        self.follow || !ends
    }
}

fn position_of(from: From) -> Position {
    match from {
        From::Earliest => Position::Earliest,
        From::Latest => Position::Latest,
        From::Offset(offset) | From::OffsetOf { offset, .. } => Position::Offset(offset),
        From::Time(ms) => Position::Time(ms),
    }
}

pub(crate) async fn consume(client: &Client, args: Consume, output: Output) -> anyhow::Result<()> {
    if args.format.is_some() && output == Output::Json {
        return Err(usage("--format prints text; omit it or -o json"));
    }
    if args.delimiter.is_some() && output != Output::Raw {
        return Err(usage("--delimiter separates raw values; add -o raw"));
    }
    if let Some(subscription) = &args.subscription {
        return consume_subscription(client, subscription, &args, output).await;
    }
    let topic = args.name.as_ref().or(args.topic.as_ref()).expect("clap requires one");
    let schemas = args.schemas.open(client)?;
    let query = args.query(topic, schemas.clone())?;
    let options = Options { last: args.last, follow: args.follows(), per_second_max: None };
    let mut reader = Reader::open(client, &query, options).await?;
    if query.selects_nothing(&client.cluster()) {
        let message = format!("no topic matches {topic}; `weir topic list` shows the topics");
        if !options.follow {
            let reason = "NO_TOPIC".to_owned();
            return Err(Error::Refused { code: tonic::Code::NotFound, reason, message }.into());
        }
        output.note(message);
    }
    if let Some(from) = args.from.filter(|_| !weir_proto::is_pattern(topic)) {
        position::check_partition(client, topic, args.partition, from, output).await?;
    }
    held_back::note(reader.held_back(), output);
    let printer = args.printer(topic, schemas, output);
    let mut left = args.max.unwrap_or(u64::MAX);
    while left > 0
        && let Some(event) = reader.next().await?
    {
        match event {
            Event::Message(message) => {
                printer.print(&message)?;
                left -= 1;
            }
            Event::Gap(gap) if gap.cause == Cause::Deleted && args.last.is_none() => {
                return Err(deleted(&gap).into());
            }
            Event::Gap(gap) => printer.report(&gap),
        }
    }

    if let Some(place) = query.filter.first_failure() {
        output.note(format!(
            "left out the messages for which the filter failed, such as {place}; check the names \
             and types of its fields, and use --schema or --schema-registry for Protobuf and Avro"
        ));
    }
    Ok(())
}

/// Returns the error for messages that were requested and no longer exist.
fn deleted(Gap { topic, partition, offsets, .. }: &Gap) -> Error {
    let message = format!(
        "offset {} is outside of the log of partition {partition} of {topic}, because it is \
         deleted; use --from {} or earliest",
        offsets.start, offsets.end
    );
    Error::Refused { code: tonic::Code::OutOfRange, reason: "OFFSET".to_owned(), message }
}

/// Number of skipped batches that wait to be reported.
const SKIPPED_MAX: usize = 10_000;

/// Refuses a subscription with `push`, whose endpoint would not receive the messages read here.
pub(crate) fn check_not_pushed(name: &str, spec: &SubscriptionSpec) -> anyhow::Result<()> {
    if let Some(push) = &spec.push {
        anyhow::bail!(
            "subscription {name} pushes its messages to {}, which would not receive those that are \
             read here; read the topic with `weir consume TOPIC`, or create a subscription \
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
    if spec.paused {
        output.note(format_args!(
            "subscription {name} is paused; `weir subscription resume` ends that"
        ));
    }
    if let Some(found) = client.cluster().subscription(name).filter(|_| args.until_end) {
        held_back::note_of(client, &found.topics, None, output).await;
    }
    let printer = args.printer(&spec.topic, args.schemas.open(client)?, output);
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
        printed = print_subscription(&mut subscriber, &mut skipped, args, &printer) => {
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
    printer: &Printer,
) -> anyhow::Result<()> {
    for _ in 0..args.max.unwrap_or(u64::MAX) {
        let next = loop {
            tokio::select! {
                biased;
                Some(PassedOver { topic, partition, first, next, why }) = skipped.recv() => {
                    let cause = Cause::Undecodable(why);
                    printer.report(&Gap { topic, partition, offsets: first..next, cause });
                }
                next = subscriber.next() => break next,
            }
        };
        let Some(next) = next else { break };
        let delivered = next?;
        printer.schemas.load(std::slice::from_ref(&delivered.message)).await;
        printer.print(&delivered.message)?;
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
    use bytes::Bytes;
    use weir_client::Record;
    use weir_client::consumer::Message;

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
        assert_eq!(weir_admin::messages::to_json(&message), expected);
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
