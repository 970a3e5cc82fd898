//! `weir request` and `weir reply`: both ends of a request.

use crate::consume::{self, Stop};
use crate::{Output, args, publish, usage};
use bytes::Bytes;
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::time::Duration;
use weir_admin::messages::{Event, Options, Position, Query, Reader, record_to_json};
use weir_client::consumer::Message;
use weir_client::requester::{self, Requester};
use weir_client::subscriber::{self, Subscriber};
use weir_client::{Client, Error, Record};
use weir_proto::v1::Action;
use weir_records::now_ms;
use weir_stderr::output;

#[derive(Args)]
#[command(after_help = "Examples:
  weir request prices apples
  weir request thumbnails --timeout 1m -o raw < cat.png")]
pub(crate) struct Request {
    /// Name of the topic.
    #[arg(value_parser = args::name)]
    topic: String,
    /// Value of the request. Default: all of standard input.
    value: Option<OsString>,
    /// Key of the request.
    #[arg(long, allow_hyphen_values = true)]
    key: Option<OsString>,
    /// A header, name=value; may be repeated.
    #[arg(long, value_parser = OsStringValueParser::new().try_map(args::header))]
    #[arg(allow_hyphen_values = true)]
    header: Vec<args::Header>,
    /// Time to wait for the reply. The request stays in the topic after it.
    #[arg(long, value_parser = args::lifetime, default_value = "10s", allow_hyphen_values = true)]
    timeout: Duration,
}

#[derive(Args)]
#[command(after_help = "Examples:
  weir reply prices '3 EUR'
  weir reply prices --echo --subscription pricing --max 1
The command prints each request that it answers, until Ctrl-C or --max ends it.")]
pub(crate) struct Reply {
    /// Name of the topic, or a pattern of topics.
    #[arg(value_parser = args::topics)]
    topic: String,
    /// Value of every reply.
    #[arg(required_unless_present = "echo")]
    value: Option<OsString>,
    /// Reply with the value of the request.
    #[arg(long, conflicts_with = "value")]
    echo: bool,
    /// A header of every reply, name=value; may be repeated.
    #[arg(long, value_parser = OsStringValueParser::new().try_map(args::header))]
    #[arg(allow_hyphen_values = true)]
    header: Vec<args::Header>,
    /// Share the requests with the other consumers of this subscription of the topic, and
    /// acknowledge its messages. Default: answer all requests that are published from now on.
    #[arg(long, value_parser = args::name)]
    subscription: Option<String>,
    /// Stop after this many replies.
    #[arg(long, value_parser = args::count)]
    max: Option<u64>,
}

fn bytes(text: OsString) -> Bytes {
    text.into_vec().into()
}

pub(crate) async fn request(client: &Client, args: Request, output: Output) -> anyhow::Result<()> {
    client.topic(&args.topic, Action::Publish).await?;
    publish::note_headers(&args.header, output);
    let value = match args.value {
        Some(value) => bytes(value),
        None => {
            let read = || publish::read_value(Ok(std::io::stdin()), "standard input");
            tokio::task::spawn_blocking(read).await??
        }
    };
    let request = Record {
        key: args.key.map(bytes),
        value: Some(value),
        headers: args.header,
        timestamp_ms: now_ms() as i64,
    };
    let reply = match Requester::open(client).request(&args.topic, request, args.timeout).await {
        Err(Error::Deadline { after, last }) => {
            let last = format!(
                "{last}; the request may still be processed; start a consumer that replies, or \
                 raise --timeout"
            );
            return Err(Error::Deadline { after, last }.into());
        }
        reply => reply?,
    };
    if output == Output::Json {
        return Ok(output::line(record_to_json(&reply))?);
    }
    Ok(consume::print_bytes(reply.value.as_deref().unwrap_or_default(), output)?)
}

pub(crate) async fn reply(client: &Client, args: Reply, output: Output) -> anyhow::Result<()> {
    publish::note_headers(&args.header, output);
    let mut stop = Stop::new()?;
    let Some(name) = &args.subscription else {
        return tokio::select! {
            done = reply_to_topic(client, &args, output) => done,
            () = stop.requested() => Ok(()),
        };
    };
    let spec = client.subscription(name, Action::Consume).await?.spec.unwrap_or_default();
    if spec.topic != client.full_name(&args.topic) {
        return Err(usage(format!("subscription {name} reads {}; name that topic", spec.topic)));
    }
    consume::check_not_pushed(name, &spec)?;
    let mut subscriber = Subscriber::open(client, name, subscriber::Options::default()).await?;
    let done = tokio::select! {
        done = reply_to_subscription(client, &mut subscriber, &args, output) => done,
        () = stop.requested() => Ok(()),
    };
    subscriber.close().await; // releases the messages that were prefetched
    done
}

async fn reply_to_topic(client: &Client, args: &Reply, output: Output) -> anyhow::Result<()> {
    let query = Query { from: Position::Latest, ..Query::new(&args.topic) };
    let options = Options { follow: true, ..Default::default() };
    let mut reader = Reader::open(client, &query, options).await?;
    output.note(format_args!("waiting for requests in {}", args.topic));
    let mut left = args.max.unwrap_or(u64::MAX);
    while left > 0
        && let Some(event) = reader.next().await?
    {
        match event {
            Event::Message(message) => {
                left -= u64::from(answer(client, &message, args, output).await? == Answer::Sent)
            }
            Event::Gap(gap) => output.note(gap),
        }
    }
    Ok(())
}

async fn reply_to_subscription(
    client: &Client,
    subscriber: &mut Subscriber,
    args: &Reply,
    output: Output,
) -> anyhow::Result<()> {
    output.note(format_args!("waiting for requests in {}", args.topic));
    let mut left = args.max.unwrap_or(u64::MAX);
    while left > 0
        && let Some(delivered) = subscriber.next().await
    {
        let delivered = delivered?;
        let answer = answer(client, &delivered.message, args, output).await?;
        left -= u64::from(answer == Answer::Sent);
        if answer == Answer::Undelivered { delivered.nack(None) } else { delivered.ack() }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Sent,
    /// Nobody waits for a reply.
    Unwanted,
    /// The requester may still wait, but its broker is down or overloaded.
    Undelivered,
}

/// Prints a message and replies to it.
async fn answer(
    client: &Client,
    message: &Message,
    args: &Reply,
    output: Output,
) -> anyhow::Result<Answer> {
    consume::print(message, output, weir_proto::is_pattern(&args.topic))?;
    let reply = Record {
        key: None,
        value: args.value.clone().map(bytes).or_else(|| message.record.value.clone()),
        headers: args.header.clone(),
        timestamp_ms: now_ms() as i64,
    };
    let Err(error) = requester::reply(client, &message.record, reply).await else {
        return Ok(Answer::Sent);
    };
    let answer = match error {
        Error::Refused { code: tonic::Code::NotFound | tonic::Code::InvalidArgument, .. } => {
            Answer::Unwanted
        }
        Error::Deadline { .. } => Answer::Undelivered,
        _ => return Err(error.into()),
    };
    output.note(format_args!("no reply to {}/{}: {error}", message.partition, message.offset));
    Ok(answer)
}
