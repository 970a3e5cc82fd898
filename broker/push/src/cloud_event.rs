//! Converts a message to an HTTP request that carries a CloudEvent in binary content mode.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Request};
use http_body_util::Full;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use weir_engine::subscribe::response::Message;

/// Limit of headers in a message; a message with more is refused.
const HEADERS_MAX: usize = 256;
/// Values of `content-encoding` that name a compression. Publishers also write character sets
/// there, which endpoints would refuse.
const CODINGS: [&str; 9] =
    ["identity", "gzip", "x-gzip", "deflate", "compress", "br", "zstd", "snappy", "lz4"];
/// The ASCII characters that CloudEvents percent-encodes in a header value.
const ESCAPED_IN_VALUES: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');
/// A header name also cannot contain the delimiters of RFC 9110.
const ESCAPED_IN_NAMES: &AsciiSet = &ESCAPED_IN_VALUES
    .add(b'(')
    .add(b')')
    .add(b',')
    .add(b'/')
    .add(b':')
    .add(b';')
    .add(b'<')
    .add(b'=')
    .add(b'>')
    .add(b'?')
    .add(b'@')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'{')
    .add(b'}');

/// Encodes a header value as CloudEvents does.
fn encoded(value: impl AsRef<[u8]>) -> HeaderValue {
    let mut text = String::with_capacity(value.as_ref().len());
    text.extend(percent_encode(value.as_ref(), ESCAPED_IN_VALUES));
    HeaderValue::try_from(text).expect("printable ASCII")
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
        let name = format!("x-weir-{}", percent_encode(lower.as_bytes(), ESCAPED_IN_NAMES));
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
    use weir_records::Record;

    /// A message with this key and these headers.
    fn message<V: Into<Bytes>>(key: V, headers: impl IntoIterator<Item = (String, V)>) -> Message {
        let headers = headers.into_iter().map(|(name, value)| (name, Some(value.into())));
        let key = Some(key.into());
        let record = Record { key, headers: headers.collect(), ..Default::default() };
        Message { record, ..Default::default() }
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
    fn a_byte_is_percent_encoded_only_where_it_is_not_allowed() {
        for byte in 0..=u8::MAX {
            let expected = |is_plain: bool| {
                if is_plain { char::from(byte).to_string() } else { format!("%{byte:02X}") }
            };

            let fits_value = byte.is_ascii_graphic() && !b"\"%".contains(&byte);
            assert_eq!(encoded([byte]), expected(fits_value));

            let fits_name = byte.is_ascii_alphanumeric() || b"!#$&'*+-.^_`|~".contains(&byte);
            assert_eq!(percent_encode(&[byte], ESCAPED_IN_NAMES).to_string(), expected(fits_name));
        }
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
