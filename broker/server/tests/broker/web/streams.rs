//! Server-sent events, WebSocket and gRPC-Web.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_of_events_starts_anywhere_and_resumes_within_a_batch() {
    let (_broker, web) = start().await;
    let before = web.events("", &[]).await.line("id:").await;
    web.ok("topics/t/messages", json!([{"value": "a\n\ndata: b"}, {"value": "c"}])).await;
    let mut events = web.events("from=latest", &[("last-event-id", &before)]).await;
    assert_eq!(events.line("id:").await, before);
    let (id, first) = (events.line("id:").await, events.data().await);
    assert_eq!(first["value"], "a\n\ndata: b");
    assert_eq!(web.events(&format!("from={id}"), &[]).await.data().await["value"], "c");
    let time = format!("from={}", first["time"].as_str().unwrap());
    assert_eq!(web.events(&time, &[]).await.data().await, first);
    let mut latest = web.events("", &[]).await;
    web.ok("topics/t/messages", 3).await;
    assert_eq!(latest.data().await["offset"], "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_from_a_time_in_the_future_says_so_and_begins_at_the_end() {
    let (_broker, web) = start().await;
    web.post("topics/t/messages", &[], "earlier").await;
    let mut events = web.events("from=9000-01-01T00:00:00Z", &[]).await;
    assert!(events.line(": ").await.contains("is in the future"));
    web.post("topics/t/messages", &[], "later").await;
    assert_eq!(events.data().await["value"], "later");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_delivers_within_its_credit_and_only_a_lost_one_counts_a_failure() {
    let (_broker, web) = start().await;
    let large = "€".repeat(50_000); // frames end within its characters
    web.ok("topics/t/messages", json!([{"value": large}, {"valueBase64": "Cv8="}])).await;
    let mut socket = web.socket("credit=0", "x").await.unwrap();
    socket.send(json!({"credit": 1})).await;
    let first = socket.next().await["messages"].take();
    assert!(first[0]["value"] == large && first[1].is_null());
    socket.send(json!({"id": 7, "ack": {"ackIds": [first[0]["ackId"]]}})).await;
    let both = [socket.next().await, socket.next().await];
    assert!(both.contains(&json!({"id": 7, "results": [{}]})), "{both:?}");
    assert!(both.iter().any(|frame| frame["messages"][0]["offset"] == "1"));
    socket.0.close(None).await.unwrap();
    assert!(socket.frame().await.is_close());
    let frame = web.socket("binary=true", "x").await.unwrap().frame().await.into_data();
    let head: Value = serde_json::from_slice(frame.strip_suffix(b"\n\n\xff").unwrap()).unwrap();
    assert_eq!(head["attempt"], 1);
    assert_eq!(web.pull("s", 1).await[0]["attempt"], 2);
    let mut socket = web.socket("", "x").await.unwrap();
    socket.send(json!({})).await;
    assert_eq!(socket.end().await, "1008 REQUEST");
    let mut socket = web.socket("", "x").await.unwrap();
    // only the head of a frame of 4 GiB
    socket.0.get_mut().write_all(b"\x81\xff\0\0\0\x01\0\0\0\0mask").await.unwrap();
    assert_eq!(socket.end().await, "1009 TOO_LARGE");
}

async fn answer<T: prost::Message + Default>(body: &mut Events) -> T {
    let length = |all: &[u8]| Some(5 + u32::from_be_bytes(*all.get(1..)?.first_chunk()?) as usize);
    T::decode(&body.take(length).await[5..]).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_web_publishes_receives_and_acknowledges_but_does_not_administer() {
    let (_broker, web) = start().await;
    let body = |response: Response<Incoming>| Events(response.into_body(), Vec::new());
    let messages = vec![v1::Message::default()];
    let publish = v1::PublishRequest { topic: "t".into(), messages, ..Default::default() };
    web.grpc_web("Publisher/Publish", &[], publish).await;
    let receive = v1::ReceiveRequest { subscription: "s".into(), ..Default::default() };
    let mut stream = body(web.grpc_web("Subscriber/Receive", &[], receive).await);
    let mut ack = v1::AcknowledgeIdsRequest { subscription: "s".into(), ..Default::default() };
    while ack.ack_ids.is_empty() {
        let received: v1::ReceiveResponse = answer(&mut stream).await;
        ack.ack_ids.extend(received.messages.into_iter().map(|message| message.ack_id));
    }
    let mut settled = body(web.grpc_web("Subscriber/AcknowledgeIds", &[], ack).await);
    assert_eq!(answer::<v1::SettleIdsResponse>(&mut settled).await.failures, []);
    assert_eq!(web.grpc_web("Admin/ApplyTopic", &[], topic("u", 1)).await.status(), 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_stops_ends_the_streams_of_every_protocol_with_a_reason() {
    let (broker, web) = start().await;
    let (mut events, socket) = (web.events("", &[]).await, web.socket("", "x").await.unwrap());
    let mut client = v1::subscriber_client::SubscriberClient::new(broker.channel().await);
    let receive = v1::ReceiveRequest { subscription: "s".into(), ..Default::default() };
    let stream = client.receive(receive).await.unwrap().into_inner();
    let ends = (soon(stream.collect::<Vec<_>>()), events.data(), socket.end());
    let (mut grpc, event, close, ()) = tokio::join!(ends.0, ends.1, ends.2, broker.running.stop());
    assert_eq!(grpc.pop().unwrap().unwrap_err().code(), tonic::Code::Unavailable);
    assert_eq!((&event["reason"], &*close), (&json!("STOPPING"), "1012 STOPPING"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_stops_reading_is_dropped_with_a_comment() {
    let broker = Secured::start_with(with_http(Settings::open()), |config| {
        config.deadlines.unread = Duration::from_millis(100);
    });
    let (broker, web) = prepare(broker.await).await;
    let Events(unread, _) = web.events("", &[]).await;
    eventually("the reader is dropped", async || {
        web.ok("topics/t/messages", "x".repeat(500_000)).await;
        broker.metric("weir_rejected_total{reason=\"OVERLOADED\"}").await > 0.0
    })
    .await;
    let all = soon(unread.collect()).await.unwrap().to_bytes();
    assert!(str::from_utf8(&all).unwrap().contains("\n\n: dropped: OVERLOADED\n"));
}
