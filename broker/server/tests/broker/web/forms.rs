//! Requests in the forms that common clients send: each acts as meant, or is refused with its cause.

use super::*;
use flate2::read::{GzEncoder, ZlibEncoder};
use hyper_util::rt::TokioExecutor;
use std::io::Read;

const LIST: &str = r#" [{"key": "a", "value": "é😀"}, {"valueBase64": "YW\nI=\n"}]"#;
const GZIP: (&str, &str) = ("content-encoding", "gzip");
const STRUCTURED: (&str, &str) = ("content-type", "application/cloudevents+json");
const BATCH: (&str, &str) = ("content-type", "application/cloudevents-batch+json");

fn all_of(mut reader: impl Read) -> Vec<u8> {
    let mut all = Vec::new();
    reader.read_to_end(&mut all).unwrap();
    all
}

fn gzip(text: impl AsRef<[u8]>) -> Vec<u8> {
    all_of(GzEncoder::new(text.as_ref(), flate2::Compression::fast()))
}

/// Returns JSON in each form in which it is read, with the coding of that form.
fn forms(text: &str) -> [(&'static str, Vec<u8>); 8] {
    let marked = format!("\u{feff}{text}");
    let wide = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
    [
        ("identity", marked.clone().into()),
        ("identity", wide(&marked, u16::to_le_bytes)),
        ("identity", wide(&marked, u16::to_be_bytes)),
        ("identity", wide(text, u16::to_le_bytes)),
        ("identity", wide(text, u16::to_be_bytes)),
        ("gzip", gzip(text)),
        ("GZIP", gzip(&marked)),
        ("deflate", all_of(ZlibEncoder::new(text.as_bytes(), flate2::Compression::fast()))),
    ]
}

fn event(id: usize) -> Value {
    json!({"specversion": "1.0", "type": "t", "source": "/", "id": id.to_string(), "data": ["é"]})
}

async fn post(web: Web, path: &str, headers: Headers<'_>, body: Vec<u8>) -> (u16, Value) {
    let response = web.send(&format!("POST /v1/{path}"), headers, body).await;
    let status = response.status().as_u16();
    (status, serde_json::from_slice(&response.collect().await.unwrap().to_bytes()).unwrap())
}

fn header<'a>(message: &'a Value, name: &str) -> Option<&'a str> {
    message["headers"].as_array()?.iter().find(|h| h["name"] == name)?["value"].as_str()
}

#[tokio::test(flavor = "multi_thread")]
async fn json_is_read_after_a_byte_order_mark_in_utf16_and_compressed() {
    let (_broker, web) = start().await;
    for at in 0..forms("").len() {
        let send = async |path: &str, kind: &str, text: String| {
            let (coding, body) = forms(&text)[at].clone();
            let headers = [("content-type", kind), ("content-encoding", coding)];
            let (status, answer) = post(web, path, &headers, body).await;
            assert!(status < 300 && answer["results"].is_array(), "form {at} of {text}: {answer}");
        };
        send("topics/t/messages", "Application/JSON; charset=UTF-8", LIST.into()).await;
        send("topics/t/events", STRUCTURED.1, event(2 * at).to_string()).await;
        send("topics/t/events", BATCH.1, json!([event(2 * at + 1)]).to_string()).await;
        let pulled = web.pull("s", 4).await;
        let values: Vec<_> = pulled.iter().map(|message| &message["value"]).collect();
        assert_eq!(values, ["é😀", "ab", r#"["é"]"#, r#"["é"]"#], "form {at}");
        assert!(pulled.iter().all(|message| header(message, "content-encoding").is_none()));
        let ids = Value::from_iter(pulled.iter().map(|message| message["ackId"].clone()));
        send("subscriptions/s/ack", JSON.1, json!({"ackIds": ids}).to_string()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_value_of_a_single_message_keeps_its_bytes_in_every_form() {
    use base64::prelude::*;
    let (_broker, web) = start().await;
    for (path, text) in [("topics/t/messages/", "{}"), ("topics/t/messages?raw=True", LIST)] {
        for (coding, body) in forms(text) {
            let headers = [JSON, ("content-encoding", coding)];
            assert_eq!(post(web, path, &headers, body.clone()).await.0, 200, "{path}");
            let message = web.pull("s", 1).await.remove(0);
            let value = match message["value"].as_str() {
                Some(text) => text.into(),
                None => BASE64_STANDARD.decode(message["valueBase64"].as_str().unwrap()).unwrap(),
            };
            assert_eq!((value, header(&message, "content-encoding")), (body, Some(coding)));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_array_of_other_records_is_one_value_with_any_headers() {
    let (_broker, web) = start().await;
    let body = gzip(r#"[{"order": 1}, {"order": 2}]"#);
    let stored = post(web, "topics/t/messages", &[JSON, GZIP, ("ce-trace-id", "x")], body).await;
    assert_eq!(stored, (200, json!({"partition": 0, "offset": "0"})));
    assert_eq!(header(&web.pull("s", 1).await[0], "ce-trace-id"), Some("x"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_be_ignored_or_misread_is_refused_with_its_cause() {
    let (_broker, web) = start().await;
    let refused = async |path: &str, headers: Headers<'_>, body: &[u8], cause: &str| {
        let (status, problem) = post(web, path, headers, body.into()).await;
        let detail = problem["detail"].as_str().unwrap_or_default();
        let is_refused = [400, 413].contains(&status) && detail.contains(cause);
        assert!(is_refused, "{path} {headers:?}: {problem} lacks {cause}");
    };
    let mut keyed = event(0);
    keyed["partitionkey"] = "own".into();
    let keyed = keyed.to_string();
    for (header, cause) in [
        (("weir-delay", "10s"), "unknown header weir-delay"),
        (("weir-priority", "high"), "0 to 9"),
        (("weir-priority", "10"), "0 to 9"),
        (("weir-deliver-at", "1801382400"), "neither seconds"),
        (("weir-deliver-at", "2027-01-31T08:00:00"), "ms since the epoch"),
        (("weir-expires-ms", "60000"), "nor a duration"),
        (("weir-header-weir-expires-ms", "soon"), "ms since the epoch"),
    ] {
        refused("topics/t/messages", &[header], b"x", cause).await;
        refused("topics/t/events", &[STRUCTURED, header], keyed.as_bytes(), cause).await;
    }
    let key = ("weir-key", "k");
    refused("topics/t/messages", &[key, key], b"x", "two headers").await;
    refused("topics/t/events", &[STRUCTURED, key], keyed.as_bytes(), "partitionkey").await;
    refused("topics/t/events?raw=true", &[STRUCTURED], keyed.as_bytes(), "raw").await;
    let batch = format!("[{keyed}]");
    for header in [key, ("message-id", "m"), ("ce-type", "t")] {
        refused("topics/t/messages", &[JSON, header], LIST.as_bytes(), header.0).await;
        refused("topics/t/events", &[BATCH, header], batch.as_bytes(), header.0).await;
    }
    let utf32: Vec<_> = LIST.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect();
    let compressed = gzip(LIST);
    let large = gzip(json!([{"value": "x".repeat(3 << 20)}]).to_string());
    for (headers, body, cause) in [
        (&[JSON][..], &utf32[..], "UTF-8"),
        (&[JSON], b"[{\"value\": \"\xe9\"}]", "charset=utf-8"),
        (&[JSON], br#"[{"deliverAt": 1801382400}]"#, "deliverAt"),
        (&[JSON], br#"[{"headers": {"weir-priority": "-1"}}]"#, "0 to 9"),
        (&[JSON, GZIP], &compressed[..compressed.len() - 4], "decompressed"),
        (&[JSON, GZIP], &large, "divide it"),
    ] {
        refused("topics/t/messages", headers, body, cause).await;
    }
    refused("subscriptions/s/pull", &[JSON], br#"{"max":1}"#, "no body").await;
    assert_eq!(web.ok("topics/t/messages", 1).await["offset"], "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn times_in_headers_and_the_trace_of_an_event_take_effect() {
    let (_broker, web) = start().await;
    let mut traced = event(0);
    traced["traceparent"] = "of the event".into();
    let times = [
        STRUCTURED,
        ("weir-deliver-at", "2020-01-01T05:30:00+05:30"),
        ("weir-expires-ms", "2100-01-01T00:00:00Z"),
    ];
    let (_, stored) = web.post("topics/t/events", &times, traced).await;
    assert_eq!(stored["results"][0]["scheduled"], true, "{stored}");
    let message = web.pull("s", 1).await.remove(0);
    assert_eq!(header(&message, "weir-deliver-at"), Some("1577836800000"));
    assert_eq!(header(&message, "weir-expires-ms"), Some("4102444800000"));
    assert_eq!(header(&message, "traceparent"), Some("of the event"));
    for body in ["{}", "{ }\r\n", "null"] {
        assert_eq!(web.ok("subscriptions/s/pull?wait=0", body).await, json!({"messages": []}));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trace_of_an_event_is_not_copied_if_that_would_exceed_the_limit() {
    let (_broker, web) = start().await;
    let mut large = event(0);
    large["traceparent"] = "t".repeat(500).into();
    // The event has its attributes twice, and so space for all but a third copy of its trace.
    large["data"] = "d".repeat((1 << 20) - 1_700).into();
    let (_, stored) = web.post("topics/t/events", &[STRUCTURED], large).await;
    assert_eq!(stored["results"][0]["offset"], "0", "{stored}");
    let message = web.pull("s", 1).await.remove(0);
    assert_eq!(header(&message, "ce-traceparent").map(str::len), Some(500));
    assert_eq!(header(&message, "traceparent"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_polyfill_resumes_with_its_own_parameters_and_a_mistaken_one_is_refused() {
    let (_broker, web) = start().await;
    web.ok("topics/t/messages", json!([{"value": "one"}, {"value": "two"}])).await;
    let mut events = web.events("from=earliest&lastEventId=", &[]).await;
    let start = events.line("id:").await;
    let id = events.line("id:").await;
    for (query, value) in [
        (format!("from=earliest&lastEventId={id}&r=8412"), "two"),
        (format!("from=earliest&lastEventId={start}&lastEventId={id}"), "two"),
        (format!("evs_buffer_size_limit=262144&evs_preamble=1&evs_last_event_id={id}"), "two"),
        ("from=Earliest&_=1801382400000&0.25".into(), "one"),
        ("from=2020-01-01T05:30:00+05:30".into(), "one"),
        ("from=1577836800000".into(), "one"),
    ] {
        assert_eq!(web.events(&query, &[]).await.data().await["value"], value, "{query}");
    }
    let header = [("last-event-id", &*id)];
    let mut events = web.events(&format!("lastEventId={start}"), &header).await;
    assert_eq!(events.data().await["value"], "two");
    for query in ["form=earliest", "offset=0", "from=1577836800", "from=earliest&from=latest"] {
        let response = web.send(&format!("GET /v1/topics/t/stream?{query}"), &[], "").await;
        assert_eq!(response.status(), 400, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn head_gets_no_body_and_a_preflight_allows_the_headers_that_it_names() {
    let (_broker, web) = start().await;
    let stream = TokioIo::new(TcpStream::connect(web.0).await.unwrap());
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    for (path, status) in [("t/stream", 200), ("u/stream", 404), ("t/messages", 405)] {
        let request = Request::head(format!("http://localhost/v1/topics/{path}"));
        let response = sender.send_request(request.body(Full::<Bytes>::default()).unwrap());
        let response = soon(response).await.unwrap();
        assert_eq!(response.status(), status, "{path}");
        assert_eq!(soon(response.collect()).await.unwrap().to_bytes(), "");
    }
    let names = "authorization,ce-type,traceparent,weir-header-a";
    let headers = [("origin", PAGE), ("access-control-request-headers", names)];
    let response = web.send("OPTIONS /v1/topics/t/events", &headers, "").await;
    assert_eq!(response.headers()["access-control-allow-headers"], names);
}
