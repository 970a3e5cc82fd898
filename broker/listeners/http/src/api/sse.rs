//! The records of a topic as server-sent events. The id of each event has the next offsets of all
//! partitions, so any broker can resume after it. The log is the only buffer: records are read as
//! the connection takes them, and a reader that takes nothing for too long is dropped.

use super::call::{HttpCall, query};
use super::json;
use super::message::Shown;
use super::problem::{Problem, invalid};
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::Uri;
use axum::response::{IntoResponse as _, Response};
use futures::{FutureExt as _, StreamExt as _};
use std::convert::Infallible;
use std::io::Write as _;
use std::sync::Arc;
use tokio::sync::mpsc::{self, Sender};
use weir_engine::error::{Error, ErrorKind};
use weir_gateway::{ReadFrom, Reader, Records};
use weir_rpc::response::holding;

/// Size from which encoded events are passed to the connection, in bytes.
const PIECE_BYTES: usize = 32 << 10;

/// A `from` that is further ahead than this, in ms, is not explained by the client's clock.
const AHEAD_MS_MAX: u64 = 60_000;

/// Parameters with which clients avoid caches or ask for padding, beside numbers and names that
/// begin with `_`. Any other is refused, because it may be a mistaken `from`.
const IGNORED: &str = "t ts r v cb rand random rnd nocache cachebust cachebuster padding \
    evs_preamble evs_buffer_size_limit";

#[derive(Default)]
pub(super) struct Options {
    from: Option<String>,
    /// for polyfills of `EventSource`, which send no `Last-Event-ID`
    last_event_id: Option<String>,
    /// for browsers, whose `EventSource` cannot set headers
    pub(super) access_token: Option<String>,
}

impl Options {
    pub(super) fn of(uri: &Uri) -> Result<Self, Error> {
        let is_ignored = |name: &str| {
            name.starts_with('_')
                || name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
                || IGNORED.split(' ').any(|known| known.eq_ignore_ascii_case(name))
        };
        let mut options = Self::default();
        for (name, value) in query::<Vec<(String, String)>>(uri)? {
            match name.as_str() {
                "from" if options.from.is_none() => options.from = Some(value),
                "access_token" if options.access_token.is_none() => {
                    options.access_token = Some(value)
                }
                // a polyfill appends it, also to a URL that has one
                "lastEventId" | "evs_last_event_id" => options.last_event_id = Some(value),
                name if is_ignored(name) => {}
                name => {
                    return Err(invalid(format!(
                        "invalid query: `{name:.60}` is unknown or repeated; use `from`, \
                         `lastEventId`, `access_token`, or `_` to avoid caches"
                    )));
                }
            }
        }
        Ok(options)
    }
}

pub(super) fn parse_start(text: &str) -> Option<ReadFrom> {
    // in a query, the `+` of a zone arrives as a space unless it is escaped
    let with_plus = || text.rsplit_once(' ').map(|(time, zone)| format!("{time}+{zone}"));
    let time = || json::time_ms(text).or_else(|| json::time_ms(&with_plus()?));
    match text.to_ascii_lowercase().as_str() {
        "earliest" => Some(ReadFrom::Earliest),
        "latest" => Some(ReadFrom::Latest),
        _ => text.parse().ok().map(ReadFrom::Position).or_else(|| time().map(ReadFrom::Time)),
    }
}

fn start(request: &Request) -> Result<ReadFrom, Error> {
    let Options { from, last_event_id, .. } = Options::of(request.uri())?;
    let header = request.headers().get("last-event-id").map(|id| id.as_bytes());
    let ids = [header, last_event_id.as_deref().map(str::as_bytes)];
    if let Some(id) = ids.into_iter().flatten().find(|id| !id.is_empty()) {
        let position = str::from_utf8(id).ok().and_then(|text| text.parse().ok());
        let refusal = || invalid("invalid Last-Event-ID; use the id of an event of this stream");
        return position.map(ReadFrom::Position).ok_or_else(refusal);
    }
    let forms = json::TIME_FORMS;
    let text = || format!("invalid from; use earliest, latest, the id of an event, {forms}");
    parse_start(from.as_deref().unwrap_or("latest")).ok_or_else(|| invalid(text()))
}

/// Returns the comment with which a stream begins. A time in the future is not refused, because it
/// means "from now on" to a client whose clock is ahead.
fn first_comment(from: &ReadFrom) -> &'static str {
    match from {
        ReadFrom::Time(ms) if *ms > weir_records::now_ms() + AHEAD_MS_MAX => {
            ": `from` is in the future; the stream begins with the next message\n"
        }
        _ => "",
    }
}

impl HttpCall {
    pub(super) async fn stream(self, request: Request) -> Result<Response, Error> {
        let from = start(&request)?;
        let answers = self.answers();
        let comment = first_comment(&from);
        let counted = self.broker().quotas().count_stream(self.session())?;
        let zone = request.headers().get("weir-zone").map_or(&[][..], |zone| zone.as_bytes());
        let session = self.session().clone().in_zone(zone);
        let read = self.gateway.read(&session, &self.name, from, &answers);
        let reader = self.guard(read).await?;
        let (sender, mut pieces) = mpsc::channel(1);
        // a task, so that the stream also ends while its client does not read
        let last = tokio::spawn(async move {
            let Err(error) = tokio::select! {
                biased;
                () = sender.closed() => return Bytes::new(),
                failed = self.guard(self.relay(reader, comment, &sender)) => failed,
            };
            let head = format!(": dropped: {}\nevent: problem\ndata: ", error.kind.reason());
            let problem = json::encode(&Problem::counted(self.broker(), error));
            [head.as_bytes(), &problem, b"\n"].concat().into()
        });
        let pieces = futures::stream::poll_fn(move |cx| {
            let _ = &counted;
            pieces.poll_recv(cx)
        });
        let body = Body::from_stream(pieces.map(Ok).chain(last.into_stream()));
        // nginx would hold events back
        let head = [("content-type", "text/event-stream"), ("x-accel-buffering", "no")];
        Ok((head, body).into_response())
    }

    async fn send_piece(&self, to: &Sender<Bytes>, piece: Bytes) -> Result<(), Error> {
        let text = "the client has stopped reading; resume with Last-Event-ID";
        let sent = to.send_timeout(piece, self.deadlines.unread).await;
        sent.map_err(|_| Error::new(ErrorKind::Overloaded, text))
    }

    async fn relay(
        &self,
        mut reader: Reader,
        comment: &str,
        to: &Sender<Bytes>,
    ) -> Result<Infallible, Error> {
        // with this id, a reader that reconnects before its first event misses nothing
        let first = format!("{comment}retry: 1000\nid: {}\n\n", reader.position());
        self.send_piece(to, first.into()).await?;
        let comment_after = self.deadlines.ping_after * 3 / 2;
        loop {
            let Ok(next) = tokio::time::timeout(comment_after, reader.next()).await else {
                self.send_piece(to, ": idle\n\n".into()).await?;
                continue;
            };
            let Records { partition, records, held, .. } = next?;
            let mut position = reader.position().clone();
            let held = Arc::new(held);
            let mut records = records.into_iter();
            let mut piece = Vec::new();
            while let Some(record) = records.next() {
                position.advance(partition, record.offset + 1);
                let _ = write!(piece, "id: {position}\ndata: ");
                let _ = serde_json::to_writer(&mut piece, &Shown::stored(partition, &record));
                piece.extend_from_slice(b"\n\n");
                let is_full = piece.len() >= PIECE_BYTES;
                if is_full || records.len() == 0 {
                    self.send_piece(to, holding(std::mem::take(&mut piece), held.clone())).await?;
                    // a reader that catches up must not keep the worker from other sockets
                    if is_full {
                        tokio::task::yield_now().await;
                    }
                }
            }
        }
    }
}
