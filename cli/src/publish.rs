//! `weir publish`: publishes lines or a file, now or later.

use crate::args::{self, MESSAGE_BYTES_MAX};
use crate::{Output, counted};
use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::sync::mpsc;
use weir_client::producer::{Options, Position, Producer};
use weir_client::schedule::{Scheduled, schedule};
use weir_client::{Client, Error, Record};
use weir_records::now_ms;
use weir_stderr::output;

#[derive(Args)]
#[command(after_help = "Examples:
  echo hello | weir publish orders --key alice --header kind=greeting
  weir publish pictures --file cat.png
  echo 'call back' | weir publish reminders --delay 1h30m -o json
Each line of standard input is one message. It may have any bytes except a line feed;
a carriage return at the end of the line is part of the message.")]
pub(crate) struct Publish {
    /// Name of the topic.
    #[arg(value_parser = args::name)]
    topic: String,
    /// Key of all messages. Messages with the same key keep their order.
    #[arg(long, allow_hyphen_values = true)]
    key: Option<OsString>,
    /// A header, name=value; may be repeated.
    #[arg(long, value_parser = OsStringValueParser::new().try_map(args::header))]
    #[arg(allow_hyphen_values = true)]
    header: Vec<args::Header>,
    /// Publish this file as one message, instead of the lines of standard input. A topic accepts
    /// messages of almost 1 MiB, unless its `spec.maxMessageBytes` says otherwise.
    #[arg(long)]
    file: Option<PathBuf>,
    /// Publish the messages after this delay, such as 90s or 7d, at most 3650d. With `-o json`, the
    /// output has the arguments of `weir scheduled cancel` for each message.
    #[arg(long, value_parser = args::delay, allow_hyphen_values = true)]
    delay: Option<Duration>,
    /// Let each message expire this long after it is due, such as 10m. Exclusive and failover
    /// subscriptions ignore this unless they have a `messageTtl`.
    #[arg(long, value_parser = args::lifetime, allow_hyphen_values = true)]
    expires_in: Option<Duration>,
}

impl Publish {
    fn record(&self, key: Option<Bytes>, value: Bytes) -> Record {
        let mut record = Record {
            key,
            value: Some(value),
            headers: self.header.clone(),
            timestamp_ms: now_ms() as i64,
        };
        if let Some(lifetime) = self.expires_in {
            let ms = (self.delay.unwrap_or_default() + lifetime).as_millis() as i64;
            record.set_header("weir-expires-ms", (record.timestamp_ms + ms).to_string());
        }
        record
    }
}

/// Adds the remedy to the refusal of a message that is too large for its topic.
fn explain_refusal(mut error: Error) -> Error {
    if let Error::Refused { reason, message, .. } = &mut error
        && reason == "TOO_LARGE"
    {
        let limit = weir_proto::limits::BATCH_BYTES;
        let most = limit.text(limit.max);
        message.push_str(&format!("; `{}` of the topic sets this limit, up to {most}", limit.path));
    }
    error
}

/// Source of the messages to publish.
enum Input {
    /// The content of a file, until it is taken.
    File(Option<Bytes>),
    /// Standard input, with the beginning of its next line.
    Lines(BufReader<tokio::io::Stdin>, Vec<u8>),
}

impl Input {
    fn open(file: Option<&Path>) -> anyhow::Result<Self> {
        let Some(file) = file else {
            return Ok(Self::Lines(BufReader::new(tokio::io::stdin()), Vec::new()));
        };
        let mut bytes = Vec::new();
        let read = std::fs::File::open(file)
            .and_then(|f| f.take(MESSAGE_BYTES_MAX + 1).read_to_end(&mut bytes));
        read.with_context(|| format!("--file {}", file.display()))?;
        let fits = bytes.len() as u64 <= MESSAGE_BYTES_MAX;
        anyhow::ensure!(
            fits,
            "--file {} is larger than 32 MiB, the largest message that a topic can accept",
            file.display()
        );
        Ok(Self::File(Some(bytes.into())))
    }

    /// Returns the next message. `number` is the number of its line, for errors. This function is
    /// cancellation-safe.
    async fn next(&mut self, number: u64) -> anyhow::Result<Option<Bytes>> {
        let (lines, line) = match self {
            Self::File(bytes) => return Ok(bytes.take()),
            Self::Lines(lines, line) => (lines, line),
        };
        let left = (MESSAGE_BYTES_MAX + 1).saturating_sub(line.len() as u64);
        let read = lines.take(left).read_until(b'\n', line).await;
        read.with_context(|| format!("line {number} of standard input"))?;
        if line.is_empty() {
            return Ok(None);
        }
        let mut line = std::mem::take(line);
        if line.last() == Some(&b'\n') {
            line.pop();
        }
        let fits = line.len() as u64 <= MESSAGE_BYTES_MAX;
        anyhow::ensure!(
            fits,
            "line {number} of standard input is larger than 32 MiB, \
             the largest message that a topic can accept"
        );
        Ok(Some(line.into()))
    }

    /// Describes where the messages from number `first` to number `last` are, for errors.
    fn place(&self, first: u64, last: u64) -> String {
        match self {
            Self::File(_) => "the file".to_owned(),
            Self::Lines(..) if first == last => format!("line {first}"),
            Self::Lines(..) => format!("lines {first} to {last}"),
        }
    }
}

pub(crate) async fn publish(client: &Client, args: Publish, output: Output) -> anyhow::Result<()> {
    for (name, _) in &args.header {
        if weir_records::is_ineffective_header(name.as_bytes()) {
            output.note(weir_records::ineffective_header_warning(name));
        }
    }
    let key = args.key.clone().map(|key| Bytes::from(key.into_vec()));
    let record = |value: Bytes| args.record(key.clone(), value);
    let mut input = Input::open(args.file.as_deref())?;
    if let Some(delay) = args.delay {
        return publish_later(client, &args.topic, input, record, delay, output).await;
    }
    let producer = Producer::open(client, &args.topic, Options::default()).await?;
    let (outcomes, mut waiting) = mpsc::channel(10_000);
    let sending = async {
        for number in 1.. {
            // The first failure ends the loop, even if standard input remains open without data.
            let next = tokio::select! {
                biased;
                () = outcomes.closed() => break,
                next = input.next(number) => next,
            };
            let Some(value) = next? else { break };
            let unsent = || format!("{} was not published", input.place(number, number));
            let receipt = producer.send(record(value)).await.with_context(unsent)?;
            if outcomes.send((number, receipt)).await.is_err() {
                break; // a message could not be published, which `receiving` reports
            }
        }
        drop(outcomes);
        anyhow::Ok(())
    };
    let receiving = async {
        let mut count = 0u64;
        let mut failed = None;
        let mut printed = Ok(());
        while let Some((number, outcome)) = waiting.recv().await {
            match outcome.await {
                Ok(Position { partition, offset }) => {
                    count += 1;
                    if output == Output::Json && printed.is_ok() {
                        let json = serde_json::json!({"partition": partition, "offset": offset});
                        printed = output::line(json);
                        if printed.is_err() {
                            waiting.close(); // stops publishing, because results cannot be reported
                        }
                    }
                }
                Err(error) => {
                    failed.get_or_insert((number, error));
                    waiting.close(); // stops publishing, but waits for the messages in flight
                }
            }
        }
        (count, failed, printed)
    };
    let (sent, (count, failed, printed)) = tokio::join!(sending, receiving);
    let others = || format!("{} published to {}", counted(count, "other message"), args.topic);
    if let Some((number, error)) = failed {
        let place = input.place(number, number);
        return Err(anyhow::Error::new(explain_refusal(error))
            .context(format!("{place} was not published; {}", others())));
    }
    sent.with_context(others)?;
    let done = format!("{} published to {}", counted(count, "message"), args.topic);
    printed.with_context(|| done.clone())?;
    if output == Output::Text {
        output::note(done);
    }
    Ok(())
}

/// Number of messages that one call schedules.
const LATER_MAX: usize = 1_000;
/// Size of the messages that one call schedules, in bytes. It fits into a batch unless the topic
/// has a very small limit. A larger message has its own call.
const LATER_BYTES_MAX: usize = 256 << 10;
/// Time to wait for another line before the lines that were read are scheduled.
const LATER_WAIT: Duration = Duration::from_millis(10);
/// Size of a message in addition to its key, value and headers, in bytes.
const OVERHEAD_BYTES: usize = 64;

async fn publish_later(
    client: &Client,
    topic: &str,
    mut input: Input,
    record: impl Fn(Bytes) -> Record,
    delay: Duration,
    output: Output,
) -> anyhow::Result<()> {
    client.topic(topic, weir_proto::v1::Action::Publish).await?;
    let mut count = 0u64;
    let mut number = 1;
    let mut ended = false;
    let mut next = None;
    let mut last = None;
    while !ended {
        let mut list = Vec::new();
        let mut bytes = 0;
        while list.len() < LATER_MAX {
            let record = match next.take() {
                Some(record) => record,
                None => {
                    let wait = if list.is_empty() { Duration::MAX } else { LATER_WAIT };
                    let Ok(value) = tokio::time::timeout(wait, input.next(number)).await else {
                        break;
                    };
                    let value = value
                        .with_context(|| format!("{} scheduled", counted(count, "message")))?;
                    let Some(value) = value else {
                        ended = true;
                        break;
                    };
                    number += 1;
                    record(value)
                }
            };
            bytes += bytes_of(&record);
            if bytes > LATER_BYTES_MAX && !list.is_empty() {
                next = Some(record);
                break;
            }
            list.push((record, SystemTime::now() + delay));
        }
        if list.is_empty() {
            continue;
        }
        let place = input.place(count + 1, count + list.len() as u64);
        let scheduled = schedule(client, topic, list).await.map_err(explain_refusal);
        let scheduled = scheduled.with_context(|| {
            format!("cannot schedule {place}; {} scheduled", counted(count, "other message"))
        })?;
        for message in scheduled {
            count += 1;
            if output == Output::Json {
                let json = serde_json::json!({"partition": message.partition,
                    "offset": message.offset, "topicId": message.topic_id, "scheduled": true});
                output::line(json)
                    .with_context(|| format!("at least {} scheduled", counted(count, "message")))?;
            }
            last = Some(message);
        }
    }
    if output == Output::Text {
        let how = last.map_or(String::new(), |last| how_to_cancel(count, &last));
        output::note(format_args!("{} scheduled for {topic}{how}", counted(count, "message")));
    }
    Ok(())
}

/// Describes how scheduled messages are cancelled. `last` is the last of them.
fn how_to_cancel(count: u64, last: &Scheduled) -> String {
    let Scheduled { topic, partition, offset, topic_id } = last;
    if count > 1 {
        return "; with -o json, the command prints for each message how to cancel it".to_owned();
    }
    let arguments = format!("{topic} {partition} {offset} --topic-id {topic_id}");
    format!("; cancel it with `weir scheduled cancel {arguments}`")
}

fn bytes_of(record: &Record) -> usize {
    let part = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers: usize =
        record.headers.iter().map(|(name, value)| name.len() + part(value) + OVERHEAD_BYTES).sum();
    part(&record.key) + part(&record.value) + headers + OVERHEAD_BYTES
}
