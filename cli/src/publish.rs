//! `weir publish`: publishes a value, lines or a file, now or later.

mod encoder;
mod input;
mod line;

pub(crate) use input::read_value;

use crate::{Output, args, counted};
use anyhow::Context as _;
use bytes::Bytes;
use clap::builder::{NonEmptyStringValueParser, OsStringValueParser, TypedValueParser as _};
use clap::{Args, ValueEnum};
use encoder::{Encoder, EncoderFlags};
use input::Input;
use line::Syntax;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use tokio::sync::mpsc;
use weir_client::producer::{Options, Position, Producer};
use weir_client::schedule::{Scheduled, schedule};
use weir_client::{Client, Error, Record};
use weir_records::now_ms;
use weir_stderr::output::{self, Unwritten};

#[derive(Args)]
#[command(after_help = "Examples:
  weir publish orders hello --key alice --header kind=greeting
  printf 'alice:Rome\\nbob:Oslo\\n' | weir publish addresses --key-separator :
  weir publish addresses --key bob --tombstone
  weir consume orders --until-end -o json | weir publish copy --format json
  weir publish orders '{\"total\": 120}' --schema order.proto
  weir publish pictures --file cat.png
  weir publish reminders 'call back' --delay 1h30m -o json
Without VALUE or --file, each line of standard input is one message. It may have any bytes except a
line feed; a carriage return at the end of the line is part of the message. Lines with keys or JSON
may end with CRLF and begin with a byte order mark, and empty ones are skipped.
With --schema or --schema-registry, each value is JSON, and is published in the schema's format.
An invalid line ends the command, after the lines before it are published.")]
pub(crate) struct Publish {
    /// Name of the topic.
    #[arg(value_parser = args::name)]
    topic: String,
    /// Value of one message.
    #[arg(conflicts_with_all = ["file", "tombstone", "key_separator", "format"])]
    value: Option<OsString>,
    /// Key of all messages that have none. Messages with the same key keep their order.
    #[arg(long, allow_hyphen_values = true)]
    key: Option<OsString>,
    /// Split each line at the first occurrence of this text into its key and its value; \t is a tab.
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["key", "file", "format"])]
    key_separator: Option<String>,
    /// Publish a message without a value, which deletes its key from a compacted topic. Without
    /// --key, each line is a key to delete.
    #[arg(long, conflicts_with_all = ["file", "key_separator", "format"])]
    tombstone: bool,
    /// Format of the lines. Default: text.
    #[arg(long, value_enum, conflicts_with = "file")]
    format: Option<Format>,
    /// Publish to this partition. Default: that of the key, or any.
    #[arg(long, value_parser = args::partition, conflicts_with = "delay")]
    partition: Option<u32>,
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
    /// Let each message expire this long after it is due, such as 10m.
    #[arg(long, value_parser = args::lifetime, allow_hyphen_values = true)]
    expires_in: Option<Duration>,
    #[command(flatten)]
    encoder: EncoderFlags,
}

/// Format of the lines of standard input.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Each line is a value.
    Text,
    /// Each line is an object as `weir consume -o json` prints it; its topic, partition and offset
    /// are ignored.
    Json,
}

impl Publish {
    fn input(&self, encoder: &Encoder) -> anyhow::Result<Input> {
        if let Some(file) = &self.file {
            let name = format!("--file {}", file.display());
            let value = read_value(std::fs::File::open(file), &name)?;
            return Ok(Input::One(Some(Some(value)), "the file"));
        }
        if self.value.is_some() || self.tombstone && self.key.is_some() {
            let value = self.value.clone().map(|value| value.into_vec().into());
            return Ok(Input::One(Some(value), "the message"));
        }
        Ok(Input::lines(match &self.key_separator {
            Some(separator) => Syntax::Keyed(separator.replace(r"\t", "\t")),
            None if self.tombstone => Syntax::Key,
            None if self.format == Some(Format::Json) => Syntax::Json,
            None if encoder.is_active() => Syntax::Document,
            None => Syntax::Value,
        }))
    }

    /// Adds what the flags give to every message.
    fn complete(&self, mut record: Record, key: Option<Bytes>) -> Record {
        record.key = record.key.or(key);
        record.headers.extend_from_slice(&self.header);
        if let Some(lifetime) = self.expires_in {
            let ms = (self.delay.unwrap_or_default() + lifetime).as_millis() as u64;
            record.set_header("weir-expires-ms", (now_ms() + ms).to_string());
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

pub(crate) fn note_headers(headers: &[args::Header], output: Output) {
    for warning in headers.iter().filter_map(|(name, _)| weir_admin::words::header_warning(name)) {
        output.note(warning);
    }
}

pub(crate) async fn publish(client: &Client, args: Publish, output: Output) -> anyhow::Result<()> {
    note_headers(&args.header, output);
    let key = args.key.clone().map(|key| Bytes::from(key.into_vec()));
    let encoder = args.encoder.open(client, &args.topic).await?;
    let complete = |read: Record| encoder.encode(args.complete(read, key.clone()));
    let mut input = args.input(&encoder)?;
    if let Some(delay) = args.delay {
        return publish_later(client, &args.topic, input, complete, delay, output).await;
    }
    let producer = Producer::open(client, &args.topic, Options::default()).await?;
    let topic = client.topic(&args.topic, weir_proto::v1::Action::Publish).await?;
    weir_admin::messages::check_partition(&topic, args.partition)?;
    let (outcomes, mut waiting) = mpsc::channel(10_000);
    let sending = async {
        let is_complete = loop {
            // The first failure ends the loop, even if standard input remains open without data.
            let next = tokio::select! {
                biased;
                () = outcomes.closed() => break false,
                next = input.next(&complete) => next,
            };
            let Some((number, record)) = next? else { break true };
            let unsent = || format!("{} was not published", input.place(number, number));
            let receipt = match args.partition {
                Some(partition) => producer.send_to(partition, record).await,
                None => producer.send(record).await,
            };
            let receipt = receipt.with_context(unsent)?;
            if outcomes.send((number, receipt)).await.is_err() {
                break false; // `receiving` reports why
            }
        };
        drop(outcomes);
        anyhow::Ok(is_complete)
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
    let is_complete = sent.with_context(others)?;
    let done = format!("{} published to {}", counted(count, "message"), args.topic);
    printed.map_err(|error| output_error(error, &done, is_complete))?;
    if output == Output::Text {
        output::note(done);
    }
    Ok(())
}

/// Returns the error for results that cannot be printed. An [`Unwritten`] tells scripts that the
/// command has done its work, so it is kept only if all of the input was published.
fn output_error(error: Unwritten, done: &str, is_complete: bool) -> anyhow::Error {
    let error = anyhow::Error::new(error);
    if is_complete {
        return error.context(done.to_owned());
    }

    anyhow::anyhow!("stopped before the end of the input, with at least {done}: {error:#}")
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
    complete: impl Fn(Record) -> anyhow::Result<Record>,
    delay: Duration,
    output: Output,
) -> anyhow::Result<()> {
    client.topic(topic, weir_proto::v1::Action::Publish).await?;
    let mut count = 0u64;
    let mut ended = None;
    let mut next = None;
    let mut last = None;
    let mut printed = Ok(());
    while ended.is_none() && printed.is_ok() {
        let mut list = Vec::new();
        let mut numbers = Vec::new();
        let mut bytes = 0;
        while list.len() < LATER_MAX {
            let (number, record) = match next.take() {
                Some(next) => next,
                None => {
                    let wait = if list.is_empty() { Duration::MAX } else { LATER_WAIT };
                    match tokio::time::timeout(wait, input.next(&complete)).await {
                        Ok(Ok(Some(next))) => next,
                        Ok(end) => {
                            ended = Some(end); // the lines before an invalid one are scheduled
                            break;
                        }
                        Err(_) => break,
                    }
                }
            };
            bytes += bytes_of(&record);
            if bytes > LATER_BYTES_MAX && !list.is_empty() {
                next = Some((number, record));
                break;
            }
            numbers.push(number);
            list.push((record, SystemTime::now() + delay));
        }
        if list.is_empty() {
            continue;
        }
        let place = input.place(numbers[0], numbers[numbers.len() - 1]);
        let scheduled = schedule(client, topic, list).await.map_err(explain_refusal);
        let scheduled = scheduled.with_context(|| {
            format!("cannot schedule {place}; {} scheduled", counted(count, "other message"))
        })?;
        count += scheduled.len() as u64;
        for message in scheduled {
            if output == Output::Json && printed.is_ok() {
                let json = serde_json::json!({"partition": message.partition,
                    "offset": message.offset, "topicId": message.topic_id, "scheduled": true});
                printed = output::line(json);
            }
            last = Some(message);
        }
    }

    let done = format!("{} scheduled", counted(count, "message"));
    let is_complete = ended.transpose().with_context(|| done.clone())?.is_some();
    printed.map_err(|error| output_error(error, &done, is_complete))?;
    if output == Output::Text {
        let how = last.map_or(String::new(), |last| how_to_cancel(count, &last));
        output::note(format_args!("{done} for {topic}{how}"));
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
