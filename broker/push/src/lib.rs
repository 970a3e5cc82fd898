//! Push delivery for services without a client. The leader of a partition POSTs the messages of a
//! subscription to an endpoint, as CloudEvents 1.0 in binary content mode:
//! <https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/bindings/http-protocol-binding.md>
//! Each concurrent request is a consumer of the dispatcher with credit for one message. The
//! dispatcher therefore handles order, backoff, dead letters and rates. A partition without
//! messages has one consumer; each message starts another one, up to the declared concurrency.
//!
//! A response with status 2xx acknowledges the message. If the endpoint is not reachable or
//! responds with 429, 502, 503 or 504, the message is delivered again after a pause; this does not
//! count as a failed delivery. Any other response, a timeout, and a connection that breaks after
//! the message was sent are failed deliveries, because the message itself may be the cause.
//!
//! Messages belong to the memory budget while they are sent, and `Connections` bounds the number of
//! sockets. Each subscription has a share of both, and a message that must wait for other requests
//! is returned, so that endpoints that do not respond stop neither other subscriptions nor readers.
//! An endpoint that sends more than a response may have is disconnected (`response_limit`).
//! Requests connect only to addresses that `targets` has checked by the `rules`.

mod connections;
mod consumers;
mod response_limit;
mod rules;
mod supervisor;
mod targets;

pub use supervisor::supervise;

use self::connections::{Connections, Http, Permit};
use self::consumers::Consumers;
use self::response_limit::CONNECT_MAX;
use self::targets::Addresses;
use bytes::Bytes;
use futures::FutureExt as _;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderName, HeaderValue, Request, StatusCode};
use http_body_util::Full;
use parking_lot::Mutex;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use weir_engine::Broker;
use weir_engine::error::Error;
use weir_engine::memory::budget::Answers;
use weir_engine::model::{OffsetRange, Push, RaftGroupId, SubscriptionId};
use weir_engine::subscribe::dispatcher::Update;
use weir_engine::subscribe::outlet::{Inlet, Sent};
use weir_engine::subscribe::response::{Content, Message};
use weir_engine::subscribe::{Consumer, Receives, Settlement, SubscriptionPartition};
use weir_security::Session;

/// Interval of checking which subscriptions are pushed from here.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// First backoff after a failure; it doubles with each one.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Longest backoff between two requests to a failing endpoint.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Longest `Retry-After` that an endpoint can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// A consumer that had to wait for its permit keeps it for this time while it has no message.
const PERMIT_KEPT: Duration = Duration::from_millis(20);
/// Limit of headers in a message; a message with more is refused.
const HEADERS_MAX: usize = 256;
/// Values of `content-encoding` that name a compression. Publishers also write character sets
/// there, which endpoints would refuse.
const CODINGS: [&str; 9] =
    ["identity", "gzip", "x-gzip", "deflate", "compress", "br", "zstd", "snappy", "lz4"];

/// What [`next_message`] asks of a dispatcher. Both return false if it has ended.
trait Source {
    /// Gives credit for one message.
    fn credit(&self) -> impl Future<Output = bool> + Send;
    /// Returns messages that were not used.
    fn release(&self, offsets: Vec<OffsetRange>) -> impl Future<Output = bool> + Send;
}

impl Source for Consumer {
    async fn credit(&self) -> bool {
        self.update(Update { credit: 1, ..Default::default() }).await
    }

    async fn release(&self, offsets: Vec<OffsetRange>) -> bool {
        self.release(offsets).await
    }
}

/// Waits for the next message of a consumer and for a permit to send it. Returns `None` if the
/// dispatcher has ended. The consumer gives no credit while other requests must end first, because
/// a message that waits keeps its memory.
async fn next_message<'a>(
    connections: &'a Connections,
    share: &'a Semaphore,
    source: &impl Source,
    inlet: &mut Inlet,
) -> Option<(Permit<'a>, Sent)> {
    loop {
        let mut kept = None;
        if connections.permit(share).now_or_never().is_none() {
            kept = Some(connections.permit(share).await);
        }
        if !source.credit().await {
            return None;
        }
        let within = if kept.is_some() { PERMIT_KEPT } else { Duration::MAX };
        let received = match tokio::time::timeout(within, inlet.recv()).await {
            Ok(received) => received,
            Err(_) => {
                kept = None; // others may have messages
                inlet.recv().await
            }
        };
        let sent = received?.ok()?;
        if let Some(permit) = kept.or_else(|| connections.permit(share).now_or_never()) {
            return Some((permit, sent));
        }
        if !source.release(sent.response.offsets()).await {
            return None;
        }
    }
}

/// Outcome of one request.
enum PushOutcome {
    Taken,
    /// not available: deliver the message again, after the requested time if there is one
    Later(Option<Duration>, String),
    /// the delivery failed
    Refused(Option<Duration>, String),
}

/// A subscription in one partition, and what its consumers share.
struct PushedPartition {
    broker: Broker,
    connections: Arc<Connections>,
    /// permits and memory budget of the subscription
    share: Arc<Semaphore>,
    answers: Answers,
    push: Push,
    /// addresses of the endpoint, as last checked
    addresses: Mutex<Addresses>,
    subscription: String,
    topic: String,
    partition: u32,
    ack_deadline_ms: u64,
    consumers: Consumers,
    /// next pause while the endpoint is not available
    pause_ms: AtomicU64,
    group: RaftGroupId,
    subscription_id: SubscriptionId,
    /// false until a request has succeeded, and after each one that fails
    is_healthy: AtomicBool,
}

impl PushedPartition {
    /// Sends one message after the other until there are none for this consumer.
    async fn consume(self: Arc<Self>, number: u64) {
        loop {
            match self.attach(number).await {
                Ok((mut consumer, mut inlet)) => {
                    // when this broker ends a request, the delivery does not count as failed
                    consumer.clean = true;
                    loop {
                        let next =
                            next_message(&self.connections, &self.share, &consumer, &mut inlet);
                        let Some(next) = self.consumers.next(next).await else {
                            return consumer.detach().await;
                        };
                        let Some(next) = next else { break };
                        // boxed, so that a consumer without a message has no memory for a request
                        Box::pin(self.deliver(&consumer, next)).await;
                    }
                }
                Err(failure) => tracing::debug!(
                    subscription = self.subscription,
                    why = failure.message,
                    "cannot attach to the dispatcher; retrying"
                ),
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    async fn attach(&self, number: u64) -> Result<(Consumer, Inlet), Error> {
        let place = SubscriptionPartition {
            subscription: self.subscription.clone(),
            topic: self.topic.clone(),
            partition: self.partition,
            ..Default::default()
        };
        let place = self.broker.subscriptions.permit(&Session::broker(), place)?;
        let name = format!("push-{number}");
        self.broker.subscriptions.attach(&place, &name, Receives::OnlyMessages, &self.answers).await
    }

    /// POSTs the message of a response, and reports the outcome to the dispatcher.
    async fn deliver(&self, consumer: &Consumer, (permit, sent): (Permit<'_>, Sent)) {
        // there is never credit for more than one message
        let Content::Messages(messages) = &sent.response.content else { return };
        let Some(message) = messages.first() else { return };
        // read before the request, so that requests that fail at one time double it once
        let pause = Duration::from_millis(self.pause_ms.load(Ordering::Relaxed));
        let range = OffsetRange::one(message.offset);
        // the lease must last for the longest possible request
        self.extend_lease(consumer, range, self.response_max().as_millis() as u64).await;
        let addresses = self.addresses.lock().clone();
        let http = self.connections.client(&self.push.endpoint, &addresses);
        let outcome = self.post(&http, message).await;
        self.connections.keep(&self.push.endpoint, http);
        drop(permit);
        let (how, label, wait, next_pause) = match outcome {
            PushOutcome::Taken => {
                self.report(None);
                (Settlement::Ack, "taken", Duration::ZERO, PAUSE_MIN)
            }
            PushOutcome::Refused(after, why) => {
                self.note(message, &why);
                let delay_ms = after.map(|a| a.as_millis() as u64);
                (Settlement::Nack { delay_ms }, "refused", PAUSE_MIN, PAUSE_MIN)
            }
            PushOutcome::Later(after, why) => {
                self.note(message, &why);
                let wait = after.map_or(pause, |a| a.max(pause));
                (Settlement::Release, "later", wait, (pause * 2).min(PAUSE_MAX))
            }
        };
        self.pause_ms.store(next_pause.as_millis() as u64, Ordering::Relaxed);
        self.broker.metrics().pushed.with_label_values(&[&self.subscription, label]).inc();
        // the pause may be long: the lease is kept, so that no other consumer repeats the request,
        // but not the memory
        drop(sent);
        self.wait_with_lease(consumer, range, wait).await;
        consumer.update(Update { settlements: vec![(range, how)], ..Default::default() }).await;
    }

    /// Extends a lease by `for_ms` and the ack deadline.
    async fn extend_lease(&self, consumer: &Consumer, range: OffsetRange, for_ms: u64) {
        let how = Settlement::Extend { deadline_ms: for_ms + self.ack_deadline_ms };
        consumer.update(Update { settlements: vec![(range, how)], ..Default::default() }).await;
    }

    /// Waits while the lease is extended, or until the dispatcher has ended.
    async fn wait_with_lease(&self, consumer: &Consumer, range: OffsetRange, mut wait: Duration) {
        let part_max =
            Duration::from_millis(self.ack_deadline_ms / 2).clamp(CHECK_EVERY, PAUSE_MAX);
        while !wait.is_zero() && !consumer.is_closed() {
            let part = wait.min(part_max);
            self.extend_lease(consumer, range, part.as_millis() as u64).await;
            tokio::time::sleep(part).await;
            wait -= part;
        }
    }

    /// Tells the status about a failed request, and about the first one that succeeds after it.
    fn report(&self, failure: Option<&str>) {
        let was_healthy = self.is_healthy.swap(failure.is_none(), Ordering::Relaxed);
        if failure.is_some() || !was_healthy {
            self.broker.subscriptions.report_push(self.group, self.subscription_id, failure);
        }
    }

    fn note(&self, message: &Message, why: &str) {
        self.report(Some(why));
        let Some(left_out) = self.broker.metrics().log_limiter.admit("push", &self.subscription)
        else {
            return;
        };
        tracing::info!(
            subscription = self.subscription,
            topic = self.topic,
            partition = self.partition,
            offset = message.offset,
            delivery_attempt = message.delivery_attempt,
            why,
            left_out,
            "push failed"
        );
    }

    fn response_max(&self) -> Duration {
        CONNECT_MAX + Duration::from_millis(self.push.timeout_ms)
    }

    async fn post(&self, http: &Http, message: &Message) -> PushOutcome {
        let mut request = match to_request(&self.push.endpoint, &self.topic, message) {
            Ok(request) => request,
            Err(why) => return PushOutcome::Refused(None, why),
        };
        for (name, value) in &self.push.headers {
            let (Ok(name), Ok(mut value)) =
                (HeaderName::try_from(name), HeaderValue::try_from(value))
            else {
                return PushOutcome::Later(None, "a secret header is invalid".to_owned());
            };
            value.set_sensitive(true);
            request.headers_mut().insert(name, value);
        }
        let responded = tokio::time::timeout(self.response_max(), http.request(request));
        let response = match responded.await {
            Err(_) => {
                return PushOutcome::Refused(
                    None,
                    format!("no response within {} ms", self.push.timeout_ms),
                );
            }
            Ok(Err(error)) => {
                let mut why = error.to_string();
                let mut source = std::error::Error::source(&error);
                while let Some(cause) = source {
                    let _ = write!(why, ": {cause}");
                    source = cause.source();
                }
                return if error.is_connect() {
                    PushOutcome::Later(None, why)
                } else {
                    PushOutcome::Refused(None, why)
                };
            }
            Ok(Ok(response)) => response,
        };
        let status = response.status();
        let after =
            response.headers().get(RETRY_AFTER).and_then(|v| v.to_str().ok()?.trim().parse().ok());
        let after = after.map(|seconds: u64| Duration::from_secs(seconds).min(RETRY_AFTER_MAX));
        match status {
            s if s.is_success() => PushOutcome::Taken,
            StatusCode::TOO_MANY_REQUESTS
            | StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT => {
                PushOutcome::Later(after, format!("the endpoint responded with {status}"))
            }
            // without Retry-After, the backoff of the subscription applies
            _ => PushOutcome::Refused(
                after.filter(|a| !a.is_zero()),
                format!("the endpoint responded with {status}"),
            ),
        }
    }
}

/// Encodes bytes as text: all that are not plain become %XX.
fn escaped(bytes: &[u8], is_plain: impl Fn(u8) -> bool) -> String {
    let mut out = String::with_capacity(bytes.len());
    for &byte in bytes {
        if is_plain(byte) && byte != b'%' {
            out.push(char::from(byte));
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

/// Encodes the value of a header as CloudEvents does. Printable ASCII characters stay, except for
/// space, quote and percent.
fn encoded(value: impl AsRef<[u8]>) -> HeaderValue {
    let text = escaped(value.as_ref(), |byte| byte.is_ascii_graphic() && byte != b'"');
    HeaderValue::try_from(text).expect("printable ASCII")
}

/// Returns true if the name of an HTTP header may contain a character (`tchar` in RFC 9110).
fn is_name_char(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

/// Returns the attribute of a CloudEvent that a header in lower case holds: `ce_NAME` as in the
/// Kafka binding, or `ce-NAME` as in those for HTTP and Pub/Sub.
fn attribute(header: &str) -> Option<&str> {
    let is_valid =
        |name: &&str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric());
    header.strip_prefix("ce_").or_else(|| header.strip_prefix("ce-").filter(is_valid))
}

/// Returns the header that HTTP, CloudEvents or W3C Trace Context define for a header of a message.
/// Only attributes are percent-encoded.
fn standard_header(lower: &str, value: &[u8]) -> Option<(HeaderName, HeaderValue)> {
    let text = str::from_utf8(value);
    let is_coding = |name: &str| CODINGS.iter().any(|c| c.eq_ignore_ascii_case(name.trim()));
    let name = match (attribute(lower), lower) {
        (Some("datacontenttype"), _) => "content-type",
        (Some(attribute), _) if text.is_ok() => {
            return Some((HeaderName::try_from(format!("ce-{attribute}")).ok()?, encoded(value)));
        }
        (_, "content-type" | "traceparent" | "tracestate") => lower,
        (_, "content-encoding") if text.is_ok_and(|list| list.split(',').all(is_coding)) => lower,
        _ => return None,
    };
    Some((HeaderName::try_from(name).ok()?, HeaderValue::from_bytes(value).ok()?))
}

/// Gives a request without a trace that of its event. The SDKs of CloudEvents for Kafka write only
/// the attributes, and instrumented HTTP servers read only the headers.
fn trace_of_event(of_message: &[(String, Option<Bytes>)], headers: &mut hyper::HeaderMap) {
    if headers.contains_key("traceparent") || !headers.contains_key("ce-traceparent") {
        return;
    }
    for (name, value) in of_message {
        if let Some(name @ ("traceparent" | "tracestate")) = attribute(&name.to_ascii_lowercase())
            && let Some((name, value)) = standard_header(name, value.as_deref().unwrap_or_default())
        {
            headers.insert(name, value);
        }
    }
}

/// Builds the request for a message. Its headers become attributes of the CloudEvent, the type and
/// encoding of its data, and its trace. Headers other than `ce_…` and `content-type` are also sent
/// as `x-weir-…`. A key that no attribute holds becomes `x-weir-key`.
pub fn to_request(
    endpoint: &str,
    topic: &str,
    message: &Message,
) -> Result<Request<Full<Bytes>>, String> {
    let body = &message.record;
    if body.headers.len() > HEADERS_MAX {
        return Err(format!(
            "the message has {} headers, at most {HEADERS_MAX} can be pushed",
            body.headers.len()
        ));
    }
    let mut request = Request::post(endpoint)
        .body(Full::new(body.value.clone().unwrap_or_default()))
        .map_err(|e| e.to_string())?;
    let headers = request.headers_mut();
    let at = chrono::DateTime::from_timestamp_millis(body.timestamp_ms).unwrap_or_default();
    let place = format!("{topic}/{}/{}", message.partition, message.offset);
    headers.insert("ce-specversion", HeaderValue::from_static("1.0"));
    headers.insert("ce-id", encoded(place));
    headers.insert("ce-source", encoded(format!("/topics/{topic}")));
    headers.insert("ce-type", HeaderValue::from_static("dev.weir.message"));
    headers.insert("ce-time", encoded(at.to_rfc3339_opts(chrono::SecondsFormat::Millis, true)));
    let is_text = |bytes| std::str::from_utf8(bytes).is_ok();
    let key = body.key.as_deref().unwrap_or_default();
    if !key.is_empty() && is_text(key) {
        // a message that is an event has a subject only if its publisher gave it one
        let is_version = |name: &str| attribute(&name.to_ascii_lowercase()) == Some("specversion");
        if !body.headers.iter().any(|(name, _)| is_version(name)) {
            headers.insert("ce-subject", encoded(key));
        }
        headers.insert("ce-partitionkey", encoded(key));
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    for (name, value) in &body.headers {
        // HTTP headers always have a value
        let value = value.as_deref().unwrap_or_default();
        let lower = name.to_ascii_lowercase();
        if let Some((name, value)) = standard_header(&lower, value) {
            // it has one value: the last header wins
            headers.insert(name, value);
            if lower.starts_with("ce_") || lower == "content-type" {
                continue;
            }
        }
        let name = format!("x-weir-{}", escaped(lower.as_bytes(), is_name_char));
        let name = HeaderName::try_from(name)
            .map_err(|_| "the name of a header is too long to be pushed".to_owned())?;
        headers.append(name, encoded(value));
    }
    trace_of_event(&body.headers, headers);
    if !key.is_empty() && headers.get("ce-partitionkey") != Some(&encoded(key)) {
        headers.insert("x-weir-key", encoded(key));
    }
    headers.insert("x-weir-topic", encoded(topic));
    headers.insert("x-weir-partition", message.partition.into());
    headers.insert("x-weir-offset", message.offset.into());
    headers.insert("x-weir-delivery-attempt", message.delivery_attempt.into());
    headers.insert("x-weir-delivery", message.delivery_attempt.into()); // deprecated
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;
    use weir_engine::memory::budget::Budget;
    use weir_engine::subscribe::outlet;
    use weir_engine::subscribe::response::Response;
    use weir_records::Record;

    /// A message with this key and these headers.
    fn message<V: Into<Bytes>>(key: V, headers: impl IntoIterator<Item = (String, V)>) -> Message {
        let headers = headers.into_iter().map(|(name, value)| (name, Some(value.into())));
        let key = Some(key.into());
        let record = Record { key, headers: headers.collect(), ..Default::default() };
        Message { record, ..Default::default() }
    }

    /// Passes on the offsets of returned messages, and `None` for credit.
    struct Requests(mpsc::Sender<Option<Vec<OffsetRange>>>);

    impl Source for Requests {
        async fn credit(&self) -> bool {
            self.0.send(None).await.is_ok()
        }

        async fn release(&self, offsets: Vec<OffsetRange>) -> bool {
            self.0.send(Some(offsets)).await.is_ok()
        }
    }

    #[tokio::test]
    async fn a_message_that_must_wait_for_other_requests_is_returned_with_its_memory() {
        let (connections, budget) = (Connections::new(1), Budget::default());
        let (own, other) = (connections.share(), connections.share());
        let (mut outlet, mut inlet) = outlet::open(budget.answers(Default::default()));
        let (requests, mut requested) = mpsc::channel(8);
        let mut send = || {
            let value = Some(vec![1; 1 << 20].into());
            let record = Record { value, ..Default::default() };
            let message = Message { offset: 7, record, ..Default::default() };
            let response = Response::new(8, Content::Messages(vec![message]));
            assert!(outlet.send(response, &[OffsetRange::one(7)]));
        };
        let free = || budget.answers(Default::default()).answer_bytes_max();
        let free_before = free();
        let dispatch = async {
            assert_eq!(requested.recv().await, Some(None));
            let running = connections.permit(&other).await;
            send();
            assert_eq!(requested.recv().await, Some(Some(vec![OffsetRange::one(7)])));
            assert_eq!(free(), free_before);
            assert!(requested.try_recv().is_err(), "no credit while the other request runs");
            drop(running);
            assert_eq!(requested.recv().await, Some(None));
            send();
        };
        let source = Requests(requests);
        let next = next_message(&connections, &own, &source, &mut inlet);
        let (next, ()) = tokio::join!(next, dispatch);
        assert!(next.is_some());
    }

    #[test]
    fn a_message_becomes_a_cloud_event() {
        let headers = [
            ("ce_type", "com.example.signup"),
            ("content-type", "application/json; charset=utf-8"),
            ("Region", "Zürich 1"),
            ("bad name", "x"),
            ("region", "Bern"),
            ("ce_type", "com.example.login"),
        ];
        let headers = headers.map(|(name, value)| (name.to_owned(), value));
        let mut message = message("alice \"a\"", headers);
        message.record.value = Some("{}".into());
        message.record.timestamp_ms = 1_700_000_000_123;
        let message = Message { partition: 3, offset: 42, delivery_attempt: 2, ..message };
        let request = to_request("http://h/x", "shop/customers", &message).unwrap();
        let get = |name: &str| request.headers().get(name).map(|v| v.to_str().unwrap());
        assert_eq!(get("ce-specversion"), Some("1.0"));
        assert_eq!(get("ce-id"), Some("shop/customers/3/42"));
        assert_eq!(get("ce-source"), Some("/topics/shop/customers"));
        assert_eq!(get("ce-type"), Some("com.example.login"), "the last one of a name counts");
        assert_eq!(get("ce-time"), Some("2023-11-14T22:13:20.123Z"));
        assert_eq!(get("ce-subject"), Some("alice%20%22a%22"));
        assert_eq!(get("content-type"), Some("application/json; charset=utf-8"));
        assert_eq!(
            request.headers().get_all("x-weir-region").iter().collect::<Vec<_>>(),
            ["Z%C3%BCrich%201", "Bern"]
        );
        assert_eq!(get("x-weir-delivery-attempt"), Some("2"));
        assert_eq!(get("x-weir-delivery"), Some("2"));
    }

    #[test]
    fn bytes_that_http_or_cloud_events_do_not_allow_are_percent_encoded() {
        let headers: [(&str, &[u8]); 4] = [
            ("digest", &[0xff, 0, b'a', b'%']),
            ("ce_trace", &[0xfe]),
            ("content-type", b"a\n"),
            ("bad name%", b"x"),
        ];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_vec()));
        let message = message(vec![0x80, b'k'], headers);
        let request = to_request("http://h/x", "t", &message).unwrap();
        let get = |name: &str| request.headers().get(name).map(|v| v.to_str().unwrap());
        assert_eq!(get("x-weir-digest"), Some("%FF%00a%25"));
        assert_eq!((get("ce-trace"), get("x-weir-ce_trace")), (None, Some("%FE")));
        assert_eq!(get("x-weir-content-type"), Some("a%0A"));
        assert_eq!(get("x-weir-bad%20name%25"), Some("x"));
        assert_eq!((get("ce-subject"), get("x-weir-key")), (None, Some("%80k")));
    }

    #[test]
    fn an_event_keeps_its_attributes_encoding_and_trace_beside_the_prefixed_headers() {
        let kept = [
            ("ce-specversion", "1.0"),
            ("ce-type", "order.placed"),
            ("ce-id", "17"),
            ("ce-partitionkey", "other"),
            ("content-encoding", "gzip"),
            ("traceparent", "00-1-2-01"),
            ("tracestate", "a=1"),
        ];
        let others = [("Ce-DataContentType", "text/plain; v=1"), ("ce-no-attribute", "x")];
        let headers = kept.into_iter().chain(others).map(|(name, value)| (name.to_owned(), value));
        let request = to_request("http://h/x", "t", &message("k", headers)).unwrap();
        let get = |name: &str| request.headers().get(name).map(|v| v.to_str().unwrap());
        for (name, value) in kept {
            assert_eq!([get(name), get(&format!("x-weir-{name}"))], [Some(value); 2], "{name}");
        }
        assert_eq!(get("content-type"), Some("text/plain; v=1"));
        assert_eq!(get("x-weir-key"), Some("k"));
        assert_eq!(["ce-subject", "ce-datacontenttype", "ce-no-attribute"].map(get), [None; 3]);
    }

    #[test]
    fn a_character_set_is_not_pushed_as_the_encoding_of_the_body() {
        let message = message("k", [("content-encoding".to_owned(), "UTF-8")]);
        let request = to_request("http://h/x", "t", &message).unwrap();
        assert_eq!(request.headers().get("content-encoding"), None);
        assert_eq!(request.headers()["x-weir-content-encoding"], "UTF-8");
    }

    #[test]
    fn a_message_with_very_many_headers_is_refused() {
        let message = message("k", (0..30_000).map(|n| (format!("h{n}"), "v")));
        assert!(to_request("http://h/x", "t", &message).unwrap_err().contains("30000 headers"));
    }
}
