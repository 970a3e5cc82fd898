//! Publishing, pulling and settling.

use super::*;
use crate::trio::Trio;

fn content(message: &Value) -> Value {
    json!([message["key"], message["value"], message["headers"]])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_or_a_list_is_published_once_for_each_idempotency_key() {
    let (_broker, web) = start().await;
    let headers = [
        JSON,
        ("weir-key", "k"),
        ("weir-header-a", "1"),
        ("cookie", "secret"),
        ("idempotency-key", "1"),
    ];
    let list = json!([{"value": "a", "headers": {"b": "2"}}, {"valueBase64": "/w=="}]);
    for _ in 0..2 {
        let stored = web.post("topics/default/t/messages?raw=true", &headers, "[1]").await;
        assert_eq!(stored, (200, json!({"partition": 0, "offset": "0"})));
        let (_, stored) =
            web.post("topics/t/messages", &[JSON, ("idempotency-key", "2")], &list).await;
        assert_eq!(stored["results"][1], json!({"partition": 0, "offset": "2"}));
    }
    let later = json!([{"value": "later", "deliverAt": "2100-01-01T00:00:00+01:00"}]);
    assert_eq!(web.post("topics/t/messages", &[JSON], later).await.1["reason"], "DELIVER_AT");
    let due = (secured::now_ms() + 200).to_string();
    web.post("topics/t/messages", &[("weir-deliver-at", &due)], "due").await;
    let all = web.pull("s", 4).await;
    let headers =
        [JSON, ("a", "1"), ("message-id", "1")].map(|(n, v)| json!({"name": n, "value": v}));
    assert_eq!(content(&all[0]), json!(["k", "[1]", headers]));
    assert_eq!(content(&all[1]), json!([null, "a", [{"name": "b", "value": "2"}]]));
    assert_eq!([&all[2]["valueBase64"], &all[3]["value"]], ["/w==", "due"]);
    assert!(secured::now_ms() >= due.parse().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_settlement_has_its_effect_and_each_ack_id_its_own_outcome() {
    let (_broker, web) = start().await;
    web.ok("topics/t/messages", 1).await;
    let mut ids = Vec::new();
    for (attempt, verb, mut body) in [
        (1, "nack", json!({"release": true})),
        (1, "nack", json!({"delay": "1ms"})),
        (2, "extend", json!({"deadline": "100ms"})),
        (3, "extend", json!({"deadline": "10m"})),
    ] {
        let message = web.pull("s", 1).await.remove(0);
        assert_eq!(message["attempt"], attempt, "before {body}");
        body["ackIds"] = json!([message["ackId"]]);
        assert_eq!(
            web.ok(&format!("subscriptions/s/{verb}"), body).await,
            json!({"results": [{}]})
        );
        ids.push(message["ackId"].clone());
    }
    let body = json!({"ackIds": [ids[0], "?", ids[3]], "reject": "poison"});
    let (status, answer) = web.post("subscriptions/s/nack", &[], body).await;
    assert_eq!((status, &answer["reason"]), (409, &json!("ACK_ID_EXPIRED")));
    assert_eq!(answer["results"][1]["error"]["status"], 400);
    assert_eq!(answer["results"][2], json!({}));
    assert_eq!(web.ok("subscriptions/s/pull?wait=50ms", "").await, json!({"messages": []}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cloud_event_is_stored_once_in_whatever_mode_and_at_whatever_broker_it_arrives() {
    let trio = Trio::start(with_http(Settings::open())).await;
    trio.topic("t", 3).await;
    let [a, b, c] = [0, 1, 2].map(|at| Web::of(&trio.brokers[at]));
    let event = |source| {
        json!({"specversion": "1.0", "type": "t",
            "source": source, "id": "é", "data": [7]})
    };
    let binary = [
        JSON,
        ("ce-specversion", "1.0"),
        ("ce-type", "t"),
        ("ce-source", "/a"),
        ("ce-id", "%C3%A9"),
    ];
    let first = a.post("topics/t/events", &binary, "[7]").await;
    assert_eq!(first.0, 202, "{first:?}");
    let structured = [("content-type", "application/cloudevents+json; charset=utf-8")];
    assert_eq!(b.post("topics/t/events", &structured, event("/a")).await, first);
    let batch = [("content-type", "application/cloudevents-batch+json")];
    assert_eq!(c.post("topics/t/events", &batch, json!([event("/c"), {}])).await.0, 400);
    let (_, stored) = c.post("topics/t/events", &batch, json!(["/a", "/b", "/b"].map(event))).await;
    assert_eq!(stored["results"][0], first.1["results"][0]);
    assert_eq!(stored["results"][1], stored["results"][2]);
    let ends = a.events("", &[]).await.line("id:").await;
    let ends: weir_gateway::ReadPosition = ends.parse().unwrap();
    assert_eq!(ends.offsets.iter().sum::<u64>(), 2);
    let mut events = b.events("from=earliest", &[]).await;
    for message in [events.data().await, events.data().await] {
        let has = |name, value| {
            message["headers"].as_array().unwrap().contains(&json!({"name": name, "value": value}))
        };
        assert!(message["value"] == "[7]" && has("ce-id", "é") && has(JSON.0, JSON.1), "{message}");
    }
    drop(events);
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_get_problem_details_and_store_nothing() {
    let (_broker, web) = start().await;
    let list = |count| format!("[{}{{}}]", "{},".repeat(count));
    for (line, body, status, detail) in [
        ("GET /", "", 404, "unknown path"),
        ("GET /v1/subscriptions/s/pull", "", 405, "use POST"),
        ("POST /v1/topics/u/messages", "", 404, "default/u does not exist"),
        ("POST /v1/topics/weir-system/u/messages", "", 400, "reserved"),
        ("POST /v1/topics/t/messages", r#"[{"a":1}]"#, 400, "raw=true"),
        ("POST /v1/topics/t/messages", &"[".repeat(33), 400, "32 levels"),
        ("POST /v1/topics/t/messages", &list(1_000), 413, "1000 messages"),
        ("POST /v1/topics/t/messages", &list(140_000), 413, "memory"),
        ("POST /v1/topics/t/events", "", 400, "specversion"),
        ("GET /v1/topics/t/stream?from=then", "", 400, "earliest"),
        ("GET /v1/topics/t/stream?from=999-0", "", 409, "created"),
        ("POST /v1/subscriptions/s/pull?wait=30", "", 400, "30s"),
        ("POST /v1/subscriptions/s/pull?wait=1h", "", 400, "50s"),
        ("POST /v1/subscriptions/s/pull?limit=1", "", 400, "`max`"),
        ("POST /v1/subscriptions/s/extend", r#"{"ackIds":[]}"#, 400, "deadline"),
        ("GET /v1/subscriptions/s/socket", "", 400, "sub-protocol"),
    ] {
        let (head, body) = web.send(line, &[JSON], body.to_owned()).await.into_parts();
        assert_eq!(head.headers["content-type"], "application/problem+json", "{line}");
        assert_eq!(head.headers["x-content-type-options"], "nosniff");
        let problem: Value =
            serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
        assert!(head.status == status && problem["status"] == status, "{line}: {problem}");
        assert!(problem["detail"].as_str().unwrap().contains(detail), "{line}: {problem}");
    }
    assert_eq!(web.ok("topics/t/messages", 1).await["offset"], "0");
}
