//! A subscription is a principal, and gives its manager no further rights.

use super::*;
use tokio::io::AsyncReadExt as _;

const S: &str = "subscription:a/s";

fn with_dead_letters(topic: &str, to: &str) -> v1::SubscriptionSpec {
    v1::SubscriptionSpec { dead_letter_topic: to.into(), deliveries_max: Some(5), ..reading(topic) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_reads_another_namespace_only_while_it_has_a_grant() {
    let tenants = Tenants::start(&[]).await;
    let Tenants { operator, x, y, .. } = &tenants;
    let spec = || with_dead_letters("b/t", "b/dead");
    let missing = denial(operator.subscribe("a/s", spec()).await);
    operator.apply_topic("b/t", "").await.unwrap();
    assert_eq!(denial(operator.subscribe("a/s", spec()).await), missing);
    let all = [(S, Read, "t"), (Y, Publish, "t"), (S, Publish, "dead")];
    tenants.grant("b", &all[..2]).await;
    let no_dead_letters = denial(operator.subscribe("a/s", spec()).await);
    assert!(no_dead_letters.starts_with("subscription:a/s may not Publish to b/dead"));
    assert!(operator.metadata().await.subscriptions.is_empty(), "no position is held");

    tenants.grant("a", &[(X, Consume, "s"), (X, Seek, "s")]).await;
    for (offset, (rest, why)) in (0..).zip([(&all[1..], missing), (&all[..2], no_dead_letters)]) {
        tenants.grant("b", &all).await;
        if offset == 0 {
            operator.subscribe("a/s", spec()).await.unwrap();
            y.publish("b/t").await.unwrap();
        }
        assert_eq!(operator.metadata().await.subscriptions[0].access_denied, "");
        let mut stream = x.open("s", "").await.unwrap();
        assert_eq!(next_message(&mut stream).await.offset, offset, "the position is kept");
        let offsets = vec![v1::OffsetRange { start: offset, end: offset + 1 }];
        let ack = message!(AcknowledgeRequest {
            subscription: "s".into(),
            partition: Some(0),
            offsets: offsets
        });
        SubscriberClient::new(x.0.clone()).acknowledge(ack).await.unwrap();

        tenants.grant("b", rest).await;
        assert_eq!(denial(end(stream).await), why);
        y.publish("b/t").await.unwrap();
        assert_eq!(denial(x.open("s", "").await), why);
        assert_eq!(denial(x.pull("s").await), why);
        let snapshot = v1::SnapshotRequest { subscription: "s".into(), name: "n".into() };
        assert_eq!(denial(x.admin().take_snapshot(snapshot).await), why);
        assert_eq!(operator.metadata().await.subscriptions[0].access_denied, why);
    }
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_adopts_only_a_group_that_its_manager_may_manage() {
    let tenants = Tenants::start(&["a/t"]).await;
    let (mode, group_id) = (v1::SubscriptionMode::Group.into(), "g".into());
    let spec = v1::SubscriptionSpec { mode, group_id, ..reading("a/t") };
    let all = [(X, Read, "t"), (X, Manage, "s"), (X, Manage, "g")];
    tenants.grant("a", &all[..2]).await;
    let refusal = denial(tenants.x.subscribe("a/s", spec.clone()).await);
    assert!(refusal.contains("a/g"), "{refusal}");
    tenants.grant("a", &all).await;
    tenants.x.subscribe("a/s", spec).await.unwrap();
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_cannot_stop_the_publishers_of_a_topic_with_its_backlog() {
    let tenants = Tenants::start(&["a/t", "b/t"]).await;
    let Tenants { operator, x, .. } = &tenants;
    let backlog_quota =
        Some(v1::BacklogQuota { messages: Some(1), bytes: None, refuse_publish: true });
    let refusing = |topic| v1::SubscriptionSpec { backlog_quota, ..reading(topic) };
    tenants.grant("a", &[(X, Manage, "s"), (X, Read, "t")]).await;
    denial(x.subscribe("s", refusing("t")).await);
    tenants.grant("b", &[(S, Read, "t")]).await;
    denial(operator.subscribe("a/s", refusing("b/t")).await);
    tenants.grant("b", &[(S, Read, "t"), (S, Manage, "t")]).await;
    operator.subscribe("a/s", refusing("b/t")).await.unwrap();
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_delivers_and_reveals_only_allowed_topics() {
    let tenants = Tenants::start(&["b/t.1", "b/t.2", "b/u"]).await;
    let Tenants { operator, x, y, .. } = &tenants;
    tenants.grant("a", &[(X, Consume, "s")]).await;
    tenants.grant("b", &[(S, Read, "t.*"), (Y, Publish, "#")]).await;
    denial(operator.subscribe("a/s", reading("b/t.#")).await);
    operator.subscribe("a/s", reading("b/t.*")).await.unwrap();
    y.publish("b/t.1").await.unwrap();
    y.publish("b/t.2").await.unwrap();
    tenants.grant("b", &[(S, Read, "t.2")]).await;
    let seen = x.metadata().await;
    assert!(seen.topics.iter().map(|topic| &topic.name).eq(["b/t.2"]));
    assert_eq!(seen.subscriptions[0].topics, ["b/t.2"]);
    assert_eq!(x.pull("s").await.unwrap()[0].topic, "b/t.2");
    for (topic, why) in
        [("b/t.1", "DENIED"), ("b/t.9", "DENIED"), ("b/u", "TOPIC"), ("b/v", "TOPIC")]
    {
        assert_eq!(reason(x.open("s", topic).await), why);
    }
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_ends_when_its_subscription_loses_the_grant() {
    let tenants = Tenants::start(&["b/t"]).await;
    let Tenants { broker, operator, y, .. } = &tenants;
    broker.change(|settings| settings.push.unrestricted = true).await;
    tenants.grant("b", &[(S, Read, "t"), (Y, Publish, "t")]).await;
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}/", server.local_addr().unwrap());
    let push = Some(message!(Push { endpoint: endpoint, timeout_ms: Some(600_000) }));
    operator.subscribe("a/s", v1::SubscriptionSpec { push, ..reading("b/t") }).await.unwrap();
    y.publish("b/t").await.unwrap();
    let (mut request, _) = tokio::time::timeout(PATIENCE, server.accept()).await.unwrap().unwrap();
    tenants.grant("b", &[(Y, Publish, "t")]).await;
    let _ = tokio::time::timeout(PATIENCE, request.read_to_end(&mut Vec::new())).await.unwrap();
    eventually("no consumer is left", async || broker.metric("weir_open_streams").await == 0.0)
        .await;
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manager_of_a_subscription_gains_no_topic_through_it() {
    let tenants = Tenants::start(&["a/t", "a/drop", "a/secret"]).await;
    let Tenants { operator, x, .. } = &tenants;
    let all =
        [(X, Manage, "s"), (X, Seek, "s"), (X, Read, "t"), (X, Publish, "drop"), (X, Read, "drop")];
    tenants.grant("a", &all[..4]).await;
    for spec in [reading("secret"), reading("#"), with_dead_letters("t", "secret")] {
        denial(x.subscribe("s", spec).await);
    }
    x.subscribe("s", with_dead_letters("t", "drop")).await.unwrap();
    let redrive = || v1::OpenRedriveRequest { subscription: "a/s".into() };
    denial(x.admin().open_redrive(redrive()).await);
    let position =
        &operator.admin().open_redrive(redrive()).await.unwrap().into_inner().positions[0];
    assert!(denial(x.open(position, "").await).contains("may not Read topic a/drop"));
    tenants.grant("a", &all).await;
    x.admin().open_redrive(redrive()).await.unwrap();
    assert!(x.metadata().await.subscriptions.iter().any(|s| s.name == *position));
    let stream = x.open(position, "").await.unwrap();
    tenants.grant("a", &all[2..]).await;
    denial(end(stream).await);
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_change_objects_that_resources_declare() {
    let tenants = Tenants::start(&[]).await;
    let Tenants { operator, x, .. } = &tenants;
    operator.apply_topic("a/declared", "uid").await.unwrap();
    tenants.grant("a", &[(X, Manage, "#")]).await;
    x.apply_topic("own", "").await.unwrap();
    denial(x.apply_topic("own", "uid").await);
    for (uid, release) in [("", false), ("", true), ("uid", false)] {
        denial(x.apply_topic("declared", uid).await);
        let request = v1::DeleteRequest { name: "declared".into(), owner_uid: uid.into(), release };
        denial(x.admin().delete_topic(request).await);
    }
    x.admin().delete_topic(message!(DeleteRequest { name: "own".into() })).await.unwrap();
    tenants.broker.running.stop().await;
}
