//! Changes of grants act on open streams, and callers cannot act for each other.

use super::*;
use v1::publish_ack::Outcome;
use weir_records::{self as records, Compression, Record, Stamp};

/// Opens a stream, and returns a function that publishes a batch of a producer on it.
async fn producer(
    caller: &Caller,
) -> impl AsyncFnMut(&str, u64, i32) -> Result<u64, String> + use<> {
    let (batches, receiver) = futures::channel::mpsc::unbounded();
    let acks = PublisherClient::new(caller.0.clone()).publish_stream(receiver).await;
    let mut acks = acks.unwrap().into_inner();
    async move |topic: &str, id, sequence| {
        let stamp = Some(Stamp { id: id as i64, epoch: 0, sequence });
        let batch = records::encode(&[Record::default()], Compression::None, stamp).unwrap();
        let batch =
            message!(PublishBatch { topic: topic.into(), partition: Some(0), batch: batch });
        batches.unbounded_send(batch).unwrap();
        match acks.message().await.unwrap().unwrap().outcome.unwrap() {
            Outcome::BaseOffset(offset) => Ok(offset),
            Outcome::Error(error) => {
                assert_eq!(error.code, Code::PermissionDenied as i32, "{error:?}");
                Err(error.reason)
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_rule_ends_reads_and_refuses_later_batches_of_its_principal_only() {
    let tenants = Tenants::start(&["a/t", "a/idle"]).await;
    let Tenants { broker, operator, x, y } = &tenants;
    for (name, topic) in [("a/s", "a/t"), ("a/idle", "a/idle")] {
        let mode = v1::SubscriptionMode::Failover.into();
        operator.subscribe(name, v1::SubscriptionSpec { mode, ..reading(topic) }).await.unwrap();
    }
    let all = [(X, Publish, "t"), (X, Read, "#"), (X, Consume, "#"), (Y, Consume, "s")];
    tenants.grant("a", &all).await;
    let (polls, fetches) = (x.clone(), x.clone());
    let poll = tokio::spawn(async move { polls.pull("idle").await });
    let fetch = tokio::spawn(async move { fetches.fetch("idle", 0, 30_000).await });
    let (mut send, id) = (producer(x).await, x.producer_id().await);
    assert_eq!(send("t", id, 0).await, Ok(0));
    assert_eq!(send("idle", id, 0).await, Err("DENIED".into()), "each topic is decided");
    let (mut active, mut standby) =
        (x.open("s", "").await.unwrap(), y.open("s", "").await.unwrap());
    assert_eq!(next_message(&mut active).await.offset, 0);
    let from = message!(FetchRequest { topic: "t".into(), partition: Some(0) });
    let follow = LogClient::new(x.0.clone()).fetch_stream(from).await.unwrap().into_inner();

    let begun = Instant::now();
    tenants.grant("a", &all[3..]).await;
    assert_eq!(send("t", id, 1).await, Err("DENIED".into()));
    denial(end(active).await);
    denial(end(follow).await);
    denial(poll.await.unwrap());
    denial(fetch.await.unwrap());
    println!("all streams and calls ended {:?} after the change", begun.elapsed());
    let taken_over = next_message(&mut standby).await;
    assert_eq!((taken_over.offset, taken_over.delivery_attempt), (0, 1));

    tenants.grant("a", &all).await;
    assert_eq!(send("t", id, 1).await, Ok(1), "the refused batch was not stored");
    assert_eq!(broker.metric("weir_authorization_denied_total{action=\"Publish\"}").await, 2.0);
    for (action, on) in [("Publish", "topic a/t"), ("Consume", "subscription a/s")] {
        let fields = ["kind", "decision", "principal", "method", "listener", "action", "resource"];
        let wanted = ["authz", "deny", X, "certificate", "grpc", action, on];
        let lines = broker.audit();
        assert!(
            lines.iter().any(|line| fields.map(|f| &line[f]) == wanted.each_ref()),
            "{lines:?}"
        );
    }
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_producer_id_of_another_principal_is_refused_and_causes_no_duplicate() {
    let tenants = Tenants::start(&["a/t"]).await;
    let Tenants { x, y, .. } = &tenants;
    tenants.grant("a", &[("namespace:a", Publish, "t")]).await;
    let (mut as_x, mut as_y, id) = (producer(x).await, producer(y).await, x.producer_id().await);
    assert_eq!(as_x("t", id, 0).await, Ok(0));
    assert_eq!(as_y("t", y.producer_id().await, 0).await, Ok(1));
    for forged in [id, 1 << 62] {
        assert_eq!(as_y("t", forged, 1).await, Err("PRODUCER".into()));
    }
    for deliver_at_ms in [None, Some(1)] {
        let message = v1::Message { deliver_at_ms, ..Default::default() };
        denial(y.send("t", message, Some(v1::ProducerStamp { id, sequence: 1 })).await);
    }
    assert_eq!(y.publish("t").await.unwrap(), 2);
    assert_eq!(as_x("t", id, 1).await, Ok(3));
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_continue_when_the_mode_of_authorization_changes() {
    use AuthorizationMode::{Audit, Enforce, Off};
    let tenants = Tenants::start(&["a/t"]).await;
    let Tenants { x, .. } = &tenants;
    tenants.grant("a", &[(X, Publish, "t")]).await;
    let (mut send, mut producers) = (producer(x).await, Vec::new());
    for mode in [Off, Audit, Enforce, Off] {
        tenants.set_mode(mode).await;
        let id = x.producer_id().await;
        assert_eq!(id < weir_security::producer::NUMBERS, mode == Off);
        producers.push((id, 0..));
        for (id, sequences) in &mut producers {
            send("t", *id, sequences.next().unwrap()).await.unwrap();
        }
    }
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_same_principal_replaces_a_consumer_of_the_same_name() {
    let tenants = Tenants::start(&["a/t"]).await;
    let Tenants { operator, x, y, .. } = &tenants;
    operator.subscribe("a/s", reading("a/t")).await.unwrap();
    tenants.grant("a", &[("namespace:a", Consume, "s")]).await;
    let first = x.open("s", "").await.unwrap();
    assert_eq!(reason(y.open("s", "").await), "EXCLUSIVE");
    let _second = x.open("s", "").await.unwrap();
    assert_eq!(reason(end(first).await), "REPLACED");
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_arrives_once_although_a_client_has_tried_its_producer_id() {
    use weir_core::machine::channel::Source;
    use weir_core::machine::partition::origins::Origin;
    let tenants = Tenants::start(&["a/t", "a/dead"]).await;
    let Tenants { operator, x, .. } = &tenants;
    let (dead_letter_topic, deliveries_max) = ("a/dead".into(), Some(1));
    let spec = v1::SubscriptionSpec { dead_letter_topic, deliveries_max, ..reading("a/t") };
    operator.subscribe("a/s", spec).await.unwrap();
    tenants.grant("a", &[(X, Publish, "#"), (X, Read, "#"), (X, Consume, "s")]).await;
    let seen = x.metadata().await;
    let (subscription, group) = (seen.subscriptions[0].id, seen.topics[1].partitions[0].group);
    let source = Source { subscription, group, seeks: 1, is_result: false };
    let origin = Origin { source, offset: 0 };
    let forged = origin.stamp(weir_core::features::LEVEL_MAX).id;
    for id in [forged, origin.producer().id] {
        assert_eq!(producer(x).await("dead", id, 0).await, Err("PRODUCER".into()));
    }

    x.send("t", message!(Message { value: Some("real".into()) }), None).await.unwrap();
    assert_eq!(x.pull("s").await.unwrap().len(), 1);
    let offsets = vec![message!(Nacked { end: 1 })];
    let nack =
        message!(NackRequest { subscription: "s".into(), partition: Some(0), offsets: offsets });
    SubscriberClient::new(x.0.clone()).nack(nack).await.unwrap();
    let batch = x.fetch("dead", 0, 30_000).await.unwrap().batches.remove(0).batch;
    assert_eq!(batch[43..51], forged.to_be_bytes(), "the client has tried the right id");
    assert_eq!(records::decode(&batch).unwrap()[0].value, Some("real".into()));
    x.publish("t").await.unwrap();
    assert_eq!(x.pull("s").await.unwrap()[0].offset, 1);
    assert_eq!(x.publish("dead").await.unwrap(), 1);
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_message_is_cancelled_only_by_its_publisher_or_with_manage() {
    let tenants = Tenants::start(&["a/t"]).await;
    let Tenants { x, y, .. } = &tenants;
    let grants = [("namespace:a", Publish, "t"), (Y, Manage, "t")];
    tenants.grant("a", &grants[..1]).await;
    let later = || message!(Message { deliver_at_ms: Some(secured::now_ms() + 3_600_000) });
    let cancel = async |caller: &Caller, offset| {
        let (topic, partition, offset) = ("t".into(), Some(0), Some(offset));
        let request = v1::CancelScheduledRequest { topic, partition, offset, ..Default::default() };
        PublisherClient::new(caller.0.clone()).cancel_scheduled(request).await
    };
    for offset in 0..2 {
        assert_eq!(x.send("t", later(), None).await.unwrap(), offset);
    }
    eventually("the scheduler runs", async || cancel(x, 0).await.is_ok()).await;
    assert!(denial(cancel(y, 1).await).starts_with("another principal has scheduled"));
    tenants.grant("a", &grants).await;
    cancel(y, 1).await.unwrap();
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_that_change_under_load_lose_nothing_and_fail_no_other_principal() {
    let tenants = Tenants::start(&["a/t", "a/other"]).await;
    let Tenants { x, y, .. } = &tenants;
    let grants = [(Y, Publish, "other"), (Y, Read, "t"), (X, Publish, "t")];
    tenants.grant("a", &grants).await;
    let (mut send, id, mut stored) = (producer(x).await, x.producer_id().await, 0);
    let mut slowest = std::time::Duration::ZERO;
    // x publishes in both phases, so that only the changes differ
    let load = async |changes: bool| {
        for is_granted in [!changes, true] {
            let begun = Instant::now();
            let change = async {
                if changes {
                    tenants.grant("a", &grants[..2 + usize::from(is_granted)]).await;
                }
            };
            let publish = async {
                let mut as_expected = 0;
                while as_expected < 20 {
                    let result = send("t", id, stored as i32).await;
                    assert!(result == Ok(stored) || result == Err("DENIED".into()), "{result:?}");
                    stored += u64::from(result.is_ok());
                    as_expected += u32::from(result.is_ok() == is_granted);
                    assert!(begun.elapsed() < PATIENCE);
                    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
                }
            };
            tokio::join!(change, publish);
            slowest = slowest.max(begun.elapsed());
        }
    };
    let other = async || _ = y.publish("other").await.unwrap();
    secured::latency::compare("publishes while the grants of another change", other, load).await;
    println!("figure: the slowest change had acted on 20 batches after {slowest:?}");
    assert_eq!(y.fetch("t", 0, 0).await.unwrap().high_watermark, stored);
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inbox_ends_with_the_last_grant_of_its_requester() {
    let tenants = Tenants::start(&["a/t"]).await;
    let Tenants { x, y, .. } = &tenants;
    tenants.grant("a", &[(X, Publish, "t"), (Y, Publish, "t")]).await;
    let requester = |by: &Caller| v1::requester_client::RequesterClient::new(by.0.clone());
    let open = async |by: &Caller| {
        let mut inbox = requester(by).inbox(v1::InboxRequest {}).await.unwrap().into_inner();
        (inbox.message().await.unwrap().unwrap().address, inbox)
    };
    let reply = async |address: String| {
        let message = Some(v1::Message::default());
        requester(y).reply(v1::ReplyRequest { address, message }).await
    };
    let (revoked_address, revoked) = open(x).await;
    let (kept_address, mut kept) = open(y).await;

    tenants.grant("a", &[(Y, Read, "t")]).await;
    denial(end(revoked).await);
    assert_eq!(reason(reply(revoked_address).await), "NO_INBOX");
    reply(kept_address).await.unwrap();
    assert!(kept.message().await.unwrap().unwrap().message.is_some());
    drop(kept);
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_holder_of_an_exclusive_subscription_is_named_only_to_its_principal_and_to_managers() {
    let tenants = Tenants::start(&["a/t"]).await;
    let Tenants { operator, x, y, .. } = &tenants;
    operator.subscribe("a/s", reading("a/t")).await.unwrap();
    tenants.grant("a", &[("namespace:a", Consume, "s")]).await;
    let holder = x.open("s", "").await.unwrap();
    let names_holder = async |to: &Caller| {
        let refusal = to.pull("s").await.unwrap_err();
        assert!(refusal.message().contains("exclusive"), "{refusal}");
        refusal.message().contains(X)
    };
    assert!(names_holder(x).await);
    assert!(!names_holder(y).await);
    tenants.grant("a", &[("namespace:a", Consume, "s"), (Y, Manage, "s")]).await;
    assert!(names_holder(y).await);
    drop(holder);
    tenants.broker.running.stop().await;
}
