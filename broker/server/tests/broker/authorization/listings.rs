//! Filtered metadata, questions about grants, mode Audit, and many policies.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_metadata_shows_only_granted_objects_without_endpoints_and_admin_addresses() {
    let topics = ["a/t", "a/t.1", "a/t2", "b/t"];
    let tenants = Tenants::start(&topics).await;
    let Tenants { broker, operator, x, y } = &tenants;
    broker.change(|settings| settings.push.unrestricted = true).await;
    let push = Some(message!(Push { endpoint: "http://127.0.0.1:1/hidden".into() }));
    operator.subscribe("a/s", v1::SubscriptionSpec { push, ..reading("a/t") }).await.unwrap();
    operator.subscribe("a/s2", reading("a/t")).await.unwrap();
    for subscription in ["a/s", "a/s2"].map(String::from) {
        let snapshot = v1::SnapshotRequest { subscription, name: "n".into() };
        operator.admin().take_snapshot(snapshot).await.unwrap();
    }
    tenants.grant("a", &[(X, Consume, "s"), (Y, Manage, "s"), (Y, Describe, "t.#")]).await;
    for (caller, topics, manages) in [(x, &topics[..1], false), (y, &topics[..2], true)] {
        let seen = caller.metadata().await;
        assert!(seen.topics.iter().map(|topic| &topic.name).eq(topics), "{seen:?}");
        let [own, snapshot] = &seen.subscriptions[..] else { panic!("{seen:?}") };
        assert_eq!((&*own.name, snapshot.snapshot_of, &*seen.namespace), ("a/s", own.id, "a"));
        assert_eq!(format!("{seen:?}").contains("hidden"), manages);
        assert_eq!(seen.topics[0].partitions[0].leader, seen.brokers[0].id);
        assert_eq!(seen.brokers[0].admin_address, "");
    }
    assert_ne!(operator.metadata().await.brokers[0].admin_address, "");
    assert!(broker.audit().iter().all(|line| line["kind"] != "authz"), "filtering is no denial");
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_messages_have_the_grants_of_their_topic() {
    let tenants = Tenants::start(&["a/t"]).await;
    let Tenants { x, y, .. } = &tenants;
    tenants.grant("a", &[(X, Publish, "t"), (Y, Read, "t")]).await;
    let later = message!(Message { deliver_at_ms: Some(secured::now_ms() + 3_600_000) });
    x.send("t", later, None).await.unwrap();
    let schedule = &x.metadata().await.topics[1].name;
    assert_eq!(reason(x.publish(schedule).await), "INTERNAL");
    denial(x.fetch(schedule, 0, 0).await);
    denial(y.fetch("weir-system/scheduled-0", 0, 0).await);
    assert_eq!(y.fetch(schedule, 0, 0).await.unwrap().high_watermark, 1);
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_about_grants_name_their_rule() {
    let tenants = Tenants::start(&[]).await;
    let Tenants { x, y, .. } = &tenants;
    tenants.grant("a", &[(X, Manage, "t"), ("group:sre", Publish, "*")]).await;
    let check = async |caller: &Caller, groups: &[&str]| {
        let groups = groups.iter().map(ToString::to_string).collect();
        let permission = Some(on_topic(Publish, "t"));
        let request = v1::CheckAccessRequest { principal: Y.into(), groups, permission };
        AccessClient::new(caller.0.clone()).check(request).await.map(tonic::Response::into_inner)
    };
    let own = check(y, &[]).await.unwrap();
    assert_eq!((own.allowed, own.refusal), (false, denial(y.publish("t").await)));
    denial(check(y, &["sre"]).await);
    let (other, rule) = (check(x, &["sre"]).await.unwrap(), "rule 2 of AccessPolicy a/p");
    assert_eq!((other.allowed, &*other.rule, &*other.refusal), (true, rule, ""));
    let all = AccessClient::new(x.0.clone()).who_can(on_topic(Publish, "t")).await.unwrap();
    assert_eq!(
        all.get_ref().grants,
        [v1::Grant { subject: "group:sre".into(), rule: rule.into() }]
    );
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_for_the_denials_of_mode_audit_allow_the_same_traffic() {
    use v1::permission::Object::{Subscription, Topic};
    let tenants = Tenants::start(&["b/t"]).await;
    let Tenants { broker, operator, x, y } = &tenants;
    tenants.set_mode(AuthorizationMode::Audit).await;
    let traffic = async || {
        operator.subscribe("a/s", reading("b/*")).await.unwrap();
        x.producer_id().await;
        x.publish("b/t").await.unwrap();
        y.fetch("b/t", 0, 0).await.unwrap();
        next_message(&mut y.open("s", "b/t").await.unwrap()).await;
    };
    traffic().await;
    let series =
        r#"weir_access_would_deny_total{action="Publish",namespace="b",object_namespace="b"}"#;
    assert_eq!(broker.metric(series).await, 1.0);
    assert!(broker.audit().iter().any(|line| line["decision"] == "wouldDeny"));
    let request = v1::ListDenialsRequest { since_ms: secured::now_ms() - 3_600_000 };
    let listed = AccessClient::new(operator.0.clone()).list_denials(request).await.unwrap();
    for namespace in ["a", "b"] {
        let grants = listed.get_ref().denials.iter().filter_map(|denial| {
            let permission = denial.permission.as_ref()?;
            let (Topic(name) | Subscription(name)) = permission.object.as_ref()?;
            Some((&*denial.principal, permission.action(), &name.strip_prefix(namespace)?[1..]))
        });
        tenants.grant(namespace, &grants.collect::<Vec<_>>()).await;
    }
    tenants.set_mode(AuthorizationMode::Enforce).await;
    traffic().await;
    denial(y.publish("b/t").await);
    tenants.broker.running.stop().await;
}

/// Prints the mean duration of a step.
async fn measure(what: &str, times: u32, mut step: impl AsyncFnMut(u32)) {
    let begun = Instant::now();
    for number in 0..times {
        step(number).await;
    }
    println!(
        "{what}: {:?}, {:.0} MiB resident",
        begun.elapsed() / times,
        Process::this().resident_mib()
    );
}

/// Ten rules for two ServiceAccounts, in one of 100 namespaces.
fn numbered_policy(number: usize) -> v1::ApplyPolicyRequest {
    let rule = |rule| v1::AccessRule {
        subjects: vec![format!("system:serviceaccount:team:service-{number}-{}", rule % 2)],
        actions: vec![Publish.into(), Read.into()],
        topics: vec![format!("orders-{number}-{rule}.#")],
        ..Default::default()
    };
    let name = format!("n{}/p{number}", number % 100);
    message!(ApplyPolicyRequest { name: name, rules: (0..10).map(rule).collect() })
}

/// `WEIR_POLICIES=10000` gives the figures at the limit of policies, with a third as many topics.
#[tokio::test(flavor = "multi_thread")]
async fn many_policies_are_enforced_also_by_a_broker_that_joins() {
    let count: usize = setting("WEIR_POLICIES", 100);
    let tenants = Tenants::start(&["a/t"]).await;
    let Tenants { broker, operator, x, .. } = &tenants;
    let topic = async |n| operator.apply_topic(&format!("n{}/t{n}", n % 100), "").await.unwrap();
    iter(0..count / 3).for_each_concurrent(16, topic).await;
    let own = ["t", "u", "v.*", "w.#", "*.x"].map(|name| (X, Publish, name));
    tenants.grant("a", &own).await;
    let figures = async |namespace| {
        let topic = async |n| operator.apply_topic(&format!("{namespace}/t{n}"), "").await.unwrap();
        measure("apply a topic", 10, topic).await;
        measure("publish", 50, async |_| _ = x.publish("t").await.unwrap()).await;
        measure("metadata", 50, async |_| assert_eq!(x.metadata().await.topics.len(), 1)).await;
    };
    figures("before").await;
    let apply = async |n| {
        SecurityClient::new(operator.0.clone()).apply_policy(numbered_policy(n)).await.unwrap();
    };
    measure("apply all policies", 1, async |_| {
        iter(1..count).for_each_concurrent(16, &apply).await
    })
    .await;
    figures("after").await;
    measure("a change acts", 1, async |_| tenants.grant("a", &own[1..]).await).await;
    denial(x.publish("t").await);

    operator.admin().add_broker(v1::AddBrokerRequest { name: "weir-1".into() }).await.unwrap();
    let peers = format!("--peers=weir-0={}", broker.running.peer);
    let joiner = crate::node::begin(broker.files.config("weir-1", &[&peers]));
    let joiner = tokio::time::timeout(PATIENCE, joiner).await.unwrap().unwrap();
    let x = Caller(broker.files.channel(joiner.client, Some(&broker.files.client("x"))));
    eventually("the new broker decides", async || {
        let (withdrawn, granted) = (reason(x.publish("t").await), reason(x.publish("u").await));
        assert!(["NOT_READY", "DENIED"].contains(&&*withdrawn), "{withdrawn}");
        assert!(["NOT_READY", "NO_TOPIC"].contains(&&*granted), "{granted}");
        withdrawn == "DENIED"
    })
    .await;
    tokio::join!(joiner.stop(), tenants.broker.running.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_needs_only_publish_or_consume() {
    use weir_client::{requester, schedule, subscriber::Subscriber};
    let tenants = Tenants::start(&["a/t"]).await;
    let Tenants { broker, operator, .. } = &tenants;
    operator.subscribe("a/s", reading("a/t")).await.unwrap();
    tenants.grant("a", &[(X, Publish, "t"), (Y, Consume, "s")]).await;
    let [x, y] = ["x", "y"].map(|name| rust_client(broker, name));
    let later = vec![(Default::default(), std::time::SystemTime::now() + secured::DAY)];
    schedule::cancel(&x, &schedule::schedule(&x, "t", later).await.unwrap()[0]).await.unwrap();
    let mut subscriber = Subscriber::open(&y, "s", Default::default()).await.unwrap();
    tokio::spawn(async move {
        let delivered = subscriber.next().await.unwrap().unwrap();
        requester::reply(&y, &delivered.message.record, Default::default()).await.unwrap();
    });
    requester::Requester::open(&x).request("t", Default::default(), PATIENCE).await.unwrap();
    assert!(broker.audit().iter().all(|line| line["kind"] != "authz"));
    tenants.broker.running.stop().await;
}

fn rust_client(broker: &Secured, name: &str) -> weir_client::Client {
    broker.files.write("ca.crt", &broker.files.serving_ca.chain);
    broker.files.install(name, &broker.files.client(name));
    let file = |name: &str, kind| broker.files.folder.path().join(name).with_extension(kind);
    let builder = weir_client::Client::builder().ca_file(file("ca", "crt"));
    let builder = builder.certificate_files(file(name, "crt"), file(name, "key"));
    builder.build(&broker.running.client.to_string()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_grant_of_a_namespace_counts_only_while_that_is_allowed_and_has_objects() {
    let tenants = Tenants::start(&["a-b/t", "b/t"]).await;
    let Tenants { broker, operator, x, .. } = &tenants;
    let publish = weir_security::Action::Publish;
    broker.change(|settings| settings.authorization.same_namespace = vec![publish]).await;
    eventually("it is granted", async || reason(x.publish("t").await) == "NO_TOPIC").await;
    let allowed = async || {
        let mut requester = v1::requester_client::RequesterClient::new(x.0.clone());
        let ids = v1::AllocateProducerIdsRequest { count: 1 };
        [
            !x.metadata().await.brokers.is_empty(),
            requester.inbox(v1::InboxRequest {}).await.is_ok(),
            PublisherClient::new(x.0.clone()).allocate_producer_ids(ids).await.is_ok(),
            x.publish("t").await.is_ok(),
        ]
    };
    assert_eq!(allowed().await, [false; 4]);
    let client = rust_client(broker, "x");
    client.connect(PATIENCE).await.unwrap();
    let refusal = client.topic("b/t", Publish).await.unwrap_err().to_string();
    assert!(refusal.contains("may not Publish to b/t: ask for an AccessPolicy"), "{refusal}");

    operator.apply_topic("a/t", "").await.unwrap();
    eventually("the namespace has a topic", async || allowed().await == [true; 4]).await;
    assert!(client.connect(PATIENCE).await.unwrap().leader("t", 0).is_some());
    broker.change(|settings| settings.authorization.namespaces = Some(["b".into()].into())).await;
    eventually("the namespace is excluded", async || allowed().await == [false; 4]).await;
    tenants.broker.running.stop().await;
}
