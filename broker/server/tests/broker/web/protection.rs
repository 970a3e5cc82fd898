//! Credentials, grants, quotas, foreign web pages, and slow clients.

use super::*;
use v1::Action::{Consume, Publish, Read};
use v1::security_client::SecurityClient;

/// Every route, with a valid body and the grant that it needs.
const ROUTES: [(&str, &str, v1::Action); 8] = [
    ("POST /v1/topics/t/messages", "", Publish),
    ("POST /v1/topics/t/events", "", Publish),
    ("GET /v1/topics/t/stream", "", Read),
    ("POST /v1/subscriptions/s/pull", "", Consume),
    ("POST /v1/subscriptions/s/ack", r#"{"ackIds":[]}"#, Consume),
    ("POST /v1/subscriptions/s/nack", r#"{"ackIds":[]}"#, Consume),
    ("POST /v1/subscriptions/s/extend", r#"{"ackIds":[],"deadline":"1m"}"#, Consume),
    ("GET /v1/subscriptions/s/socket", "", Consume),
];
/// Headers with which the requests of all routes are valid.
const VALID: [(&str, &str); 9] = [
    ("ce-specversion", "1.0"),
    ("ce-type", "t"),
    ("ce-source", "/"),
    ("ce-id", "1"),
    ("connection", "upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-version", "13"),
    ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="),
    ("sec-websocket-protocol", "weir.v1"),
];

/// Returns the status of a refusal, or 0 for a success.
async fn refusal(web: Web, (line, body): (&str, &'static str), headers: Headers<'_>) -> u16 {
    let status = web.send(line, &[headers, &VALID].concat(), body).await.status().as_u16();
    if status < 300 { 0 } else { status }
}

/// Replaces the grants of the ServiceAccount `a/x`.
pub(super) async fn grant(broker: &Secured, actions: &[v1::Action]) {
    let rules = vec![v1::AccessRule {
        subjects: vec!["system:serviceaccount:a:x".into()],
        actions: actions.iter().map(|action| (*action).into()).collect(),
        topics: vec!["t".into()],
        subscriptions: vec!["s".into()],
        ..Default::default()
    }];
    let policy = v1::ApplyPolicyRequest { name: "default/p".into(), rules, ..Default::default() };
    let mut security = SecurityClient::new(broker.operator().await);
    let version = security.apply_policy(policy).await.unwrap().into_inner().version;
    eventually("the policy is in force", async || {
        let report = security.get_security(v1::GetSecurityRequest {}).await.unwrap();
        report.get_ref().policy_version >= version
    })
    .await;
}

/// Starts a broker that enforces grants. Also returns a token of `a/x`.
pub(super) async fn enforcing() -> (Secured, Web, String) {
    let mut settings = with_http(secured::settings(&[Mechanism::ServiceAccount]));
    settings.listeners[1].namespace = Some("default".into());
    let (broker, web) = prepare(Secured::start(settings).await).await;
    let token = Tokens::kubernetes(&broker).await.account("a", "x");
    (broker, web, token)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_needs_a_credential_and_its_own_grant() {
    let (broker, web, token) = enforcing().await;
    let bearer = [("authorization", &*format!("Bearer {token}"))];
    let messages = vec![v1::Message::default()];
    let publish = v1::PublishRequest { topic: "t".into(), messages, ..Default::default() };
    for granted in [Publish, Read, Consume] {
        grant(&broker, &[granted]).await;
        for (line, body, needed) in ROUTES {
            assert_eq!(refusal(web, (line, body), &[]).await, 401, "{line}");
            let expected = if needed == granted { 0 } else { 403 };
            assert_eq!(refusal(web, (line, body), &bearer).await, expected, "{line} {granted:?}");
            let unknown = line.replace("/t/", "/u/").replace("/s/", "/u/");
            assert_eq!(refusal(web, (&unknown, body), &bearer).await, 403, "{unknown}");
        }
    }
    for (headers, code) in [(&[][..], "16"), (&bearer, "7")] {
        let response = web.grpc_web("Publisher/Publish", headers, publish.clone()).await;
        assert_eq!(response.headers()["grpc-status"], code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_streams_of_browsers_count_for_quotas_and_end_with_their_grant_or_session() {
    let (broker, web, token) = enforcing().await;
    let (query, protocol) = (format!("access_token={token}"), format!("bearer.{token}"));
    let open = async || {
        grant(&broker, &[Read, Consume]).await;
        (web.events(&query, &[]).await, web.socket("", &protocol).await.unwrap())
    };
    let (mut events, socket) = open().await;
    grant(&broker, &[Publish]).await;
    assert_eq!(events.data().await["reason"], "DENIED");
    assert_eq!(socket.end().await, "1008 DENIED");
    broker.change(|settings| settings.quotas.default.streams = Some(2)).await;
    let (mut events, socket) = open().await;
    let third = web.send(&format!("GET /v1/topics/t/stream?{query}"), &[], "").await;
    assert!(third.status() == 429 && third.headers().contains_key("retry-after"), "{third:?}");
    assert_eq!(web.socket("", &protocol).await.err(), Some(429));
    broker.change(|settings| settings.listeners[1].authentication = vec![Mechanism::Plain]).await;
    assert_eq!(events.data().await["reason"], "REVOKED");
    assert_eq!(socket.end().await, "1008 REVOKED");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_listener_serves_only_listed_pages_also_after_a_dns_rebinding() {
    let (broker, web) = start().await;
    for (header, expected) in [
        (("origin", "https://evil.example"), 403),
        (("origin", "https://shop.example.org.evil.example"), 403),
        (("origin", "null"), 403),
        (("sec-fetch-site", "cross-site"), 403),
        (("host", "localhost.evil.example:7423"), 403),
        (("origin", PAGE), 0),
        (("host", "localhost:7423"), 0),
        (("host", "[::1]:7423"), 0),
        (("host", "shop.example.org"), 0),
    ] {
        for (line, body, _) in ROUTES {
            assert_eq!(refusal(web, (line, body), &[header]).await, expected, "{line} {header:?}");
        }
        assert_eq!(web.grpc_web("Session/WhoAmI", &[header], ()).await.status(), expected.max(200));
    }
    let allowed = async |line| {
        let mut response = web.send(line, &[("origin", PAGE)], "").await;
        response.headers_mut().remove("access-control-allow-origin")
    };
    assert_eq!(allowed("OPTIONS /v1/topics/t/messages").await.unwrap(), PAGE);
    assert_eq!(allowed("GET /unknown").await.unwrap(), PAGE);
    let socket = web.socket("", "x").await.unwrap();
    broker.change(|settings| settings.listeners[1].cors.origins.clear()).await;
    assert_eq!(allowed("OPTIONS /v1/topics/t/messages").await, None);
    assert_eq!(socket.end().await, "1012 STOPPING");
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_and_large_requests_are_ended_while_an_idle_reader_stays() {
    let broker = Secured::start_with(with_http(Settings::open()), |config| {
        config.deadlines.ping_after = Duration::from_millis(100);
        config.deadlines.answer_within = Duration::from_millis(900);
    });
    let (_broker, web) = prepare(broker.await).await;
    let (mut events, mut silent) = (web.events("", &[]).await, web.socket("", "x").await.unwrap());
    let ends_with = async |rest: String, expected: &str| {
        let (mut stream, mut answer) = (TcpStream::connect(web.0).await.unwrap(), Vec::new());
        let request = format!("POST /v1/topics/t/messages HTTP/1.1\r\nhost: localhost\r\n{rest}");
        let _ = stream.write_all(request.as_bytes()).await;
        let _ = soon(stream.read_to_end(&mut answer)).await;
        assert_eq!(answer.get(9..12).unwrap_or_default(), expected.as_bytes(), "{expected}");
    };
    let chunk = "x".repeat(0x10000d);
    tokio::join!(
        ends_with("unfinished".into(), ""),
        ends_with("content-length: 9\r\n\r\nx".into(), "429"),
        ends_with("content-length: 1048589\r\n\r\n".into(), "413"),
        ends_with(format!("transfer-encoding: chunked\r\n\r\n10000d\r\n{chunk}"), "413"),
        ends_with(format!("long: {}\r\n\r\n", &chunk[..17 << 10]), "431"),
    );
    let mut frames = Vec::new();
    soon(silent.0.get_mut().read_to_end(&mut frames)).await.unwrap();
    assert_eq!(frames, b"\x89\0", "one ping");
    // longer than a silent client of gRPC may stay
    for _ in 0..15 {
        events.line(": idle").await;
    }
}
