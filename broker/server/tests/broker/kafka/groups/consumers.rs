//! Groups of the consumer protocol (KIP-848).

use super::super::topics;
use super::*;

type Beat = ConsumerGroupHeartbeatRequest;

fn beat_of(id: &str, member_epoch: i32) -> Beat {
    Beat { group_id: GROUP.into(), member_id: id.into(), member_epoch, ..Default::default() }
}

fn joining(id: &str, names: &[&str], pattern: &str) -> Beat {
    Beat {
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(names.iter().map(|name| (*name).into()).collect()),
        subscribed_topic_regex: Some(pattern.into()),
        topic_partitions: Some(Vec::new()),
        ..beat_of(id, 0)
    }
}

/// The heartbeat with which a member confirms an answer.
fn confirming(answer: &ConsumerGroupHeartbeatResponse) -> Beat {
    let topic_partitions = answer.assignment.clone().map(|all| all.topic_partitions);
    Beat { topic_partitions, ..beat_of(answer.member_id.as_ref().unwrap(), answer.member_epoch) }
}

async fn beat(brokers: &[Running], request: Beat) -> ConsumerGroupHeartbeatResponse {
    call(brokers, (1, &request), |r| r.error_code).await
}

/// Returns the epoch, and the assigned partitions of each topic.
fn share(answer: &ConsumerGroupHeartbeatResponse) -> (i32, Vec<Vec<i32>>) {
    let topics =
        &answer.assignment.as_ref().unwrap_or_else(|| panic!("{answer:?}")).topic_partitions;
    (answer.member_epoch, topics.iter().map(|topic| topic.partitions.clone()).collect())
}

async fn described(brokers: &[Running]) -> DescribedConsumerGroup {
    let request =
        ConsumerGroupDescribeRequest { group_ids: vec![GROUP.into()], ..Default::default() };
    call(brokers, (1, &request), |r| r.groups[0].error_code).await.groups.remove(0)
}

async fn listed(brokers: &[Running], of: &str) -> Vec<[String; 2]> {
    let request = ListGroupsRequest { types_filter: vec![of.into()], ..Default::default() };
    let groups = call(brokers, (5, &request), |r| r.error_code).await.groups;
    groups.iter().map(|g| [g.group_type.to_string(), g.group_state.to_string()]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_hand_over_partitions_and_are_shown_to_tools() {
    let broker = single().await;
    let all = std::slice::from_ref(&broker.running);
    create_topic(&broker, "t").await;
    assert_eq!(share(&beat(all, joining("a", &["t"], "")).await), (1, vec![vec![0, 1]]));
    // In version 0, the coordinator chooses the id.
    let second = call(all, (0, &joining("", &["t"], "")), |r| r.error_code).await;
    assert_eq!(share(&second), (2, vec![]));
    let revoked = beat(all, beat_of("a", 1)).await;
    assert_eq!(share(&revoked), (1, vec![vec![0]]));
    assert_eq!(listed(all, "Consumer").await, [["consumer", "Reconciling"]]);
    assert_eq!(commit(all, ("a", 1), ("t", 1), 5).await, Code::NONE);
    assert_eq!(beat(all, confirming(&revoked)).await.member_epoch, 2);
    assert_eq!(share(&beat(all, confirming(&second)).await), (2, vec![vec![1]]));
    assert_eq!(commit(all, ("a", 1), ("t", 1), 6).await, Code::STALE_MEMBER_EPOCH);
    assert_eq!(offsets(all).await, ["t/1=5"]);

    let group = described(all).await;
    assert_eq!((&*group.group_state, &*group.assignor_name), ("Stable", "uniform"));
    let first = group.members.iter().find(|member| &*member.member_id == "a").unwrap();
    let topic = &first.assignment.topic_partitions[0];
    assert_eq!((&*topic.topic_name, &topic.partitions[..], first.member_epoch), ("t", &[0][..], 2));
    assert_eq!(first.assignment, first.target_assignment);
    assert_eq!(describe(all, 6).await.error_code, Code::GROUP_ID_NOT_FOUND);
    assert!(listed(all, "classic").await.is_empty());
    let mut tool = v1::groups_client::GroupsClient::new(broker.channel().await);
    let request = v1::DescribeGroupRequest { name: "default/billing%2F%231".into() };
    let shown = tool.describe_group(request).await.unwrap().into_inner();
    let first = shown.members.iter().find(|member| member.id == "a").unwrap();
    assert_eq!(first.assignment, [v1::GroupAssignment { topic: "t".into(), partitions: vec![0] }]);
    assert_eq!(shown.group.unwrap().group_type, "consumer");

    assert_eq!(join(all, 3, "").await.error_code, Code::INCONSISTENT_GROUP_PROTOCOL);
    assert_eq!(delete(all).await, Code::NON_EMPTY_GROUP);
    for id in ["a", second.member_id.as_deref().unwrap()] {
        assert_eq!(beat(all, beat_of(id, -1)).await.member_epoch, -1);
    }
    form(all).await;
    let refused = beat(all, joining("a", &["t"], "")).await;
    assert_eq!(
        [refused.error_code, described(all).await.error_code],
        [Code::GROUP_ID_NOT_FOUND; 2]
    );
    assert!(refused.error_message.unwrap().contains("classic protocol"));
    assert_eq!(offsets(all).await, ["t/1=5"]);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_member_that_is_away_is_shown_with_the_partitions_that_wait_for_it() {
    let broker = single().await;
    let all = std::slice::from_ref(&broker.running);
    let shown = async || {
        let group = described(all).await;
        let topics = group.members.into_iter().map(|member| member.assignment.topic_partitions);
        Vec::from_iter(topics.map(|all| Vec::from_iter(all.into_iter().flat_map(|t| t.partitions))))
    };
    let of_instance = |request| Beat { instance_id: Some("i".into()), ..request };
    create_topic(&broker, "t").await;
    beat(all, joining("a", &["t"], "")).await;
    beat(all, of_instance(joining("b", &["t"], ""))).await;
    assert_eq!(beat(all, of_instance(beat_of("b", -2))).await.member_epoch, -2);
    assert_eq!(shown().await, [vec![0, 1], vec![]]);
    let revoked = beat(all, beat_of("a", 1)).await;
    beat(all, confirming(&revoked)).await;
    assert_eq!(shown().await, [[0], [1]]);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assignment_follows_topics_that_appear_grow_and_are_deleted() {
    let broker = single().await;
    let (all, mut admin) =
        (std::slice::from_ref(&broker.running), Client::of(&broker.running).await);
    assert_eq!(share(&beat(all, joining("a", &["t"], r"(^u\d)|(^v)")).await), (1, vec![]));
    let mut epoch = 1;
    let mut becomes = async |expected: &[&[i32]]| {
        let mut next = beat_of("a", epoch);
        eventually("the assignment changes", async || {
            let answer = beat(all, next.clone()).await;
            (epoch, next) = (answer.member_epoch, confirming(&answer));
            answer.assignment.is_some() && share(&answer).1 == expected
        })
        .await;
        epoch = beat(all, next).await.member_epoch;
    };
    create_topic(&broker, "t").await;
    becomes(&[&[0, 1]]).await;
    for name in ["u12", "other/u1", "u1"] {
        create_topic(&broker, name).await;
    }
    becomes(&[&[0, 1], &[0, 1]]).await;
    admin.call(3, &topics::growth(3)).await;
    becomes(&[&[0, 1, 2], &[0, 1]]).await;
    admin.call(5, &topics::deletion()).await;
    becomes(&[&[0, 1]]).await;
    assert_eq!(&*described(all).await.group_state, "Stable");
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_heartbeats_are_refused_and_create_no_group() {
    let broker = single().await;
    let all = std::slice::from_ref(&broker.running);
    let valid = || joining("a", &["t"], "");
    for (request, code) in [
        (joining("", &["t"], ""), Code::INVALID_REQUEST),
        (joining(&"a".repeat(256), &["t"], ""), Code::INVALID_REQUEST),
        (joining("a", &["t"; 10_001], ""), Code::INVALID_REQUEST),
        (joining("a", &[], &"a".repeat(8_193)), Code::INVALID_REQUEST),
        (beat_of("a", 0), Code::INVALID_REQUEST),
        (beat_of("a", -3), Code::INVALID_REQUEST),
        (beat_of("a", 1), Code::UNKNOWN_MEMBER_ID),
        (joining("a", &[], "a)|(b"), Code::INVALID_REGULAR_EXPRESSION),
        (joining("a", &[], "((a{99}){99}){99}"), Code::INVALID_REGULAR_EXPRESSION),
        (Beat { server_assignor: Some("sticky".into()), ..valid() }, Code::UNSUPPORTED_ASSIGNOR),
    ] {
        assert_eq!(beat(all, request).await.error_code, code);
    }
    assert_eq!(described(all).await.error_code, Code::GROUP_ID_NOT_FOUND);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deepest_regular_expression_does_not_overflow_the_stack() {
    let broker = single().await;
    let all = std::slice::from_ref(&broker.running);
    create_topic(&broker, "t").await;
    let nested = |levels| format!("t{}", "*".repeat(levels));
    assert_eq!(share(&beat(all, joining("a", &[], &nested(247))).await).1, [[0, 1]]);
    let refused = beat(all, joining("b", &[], &nested(8_000))).await;
    assert_eq!(refused.error_code, Code::INVALID_REGULAR_EXPRESSION);
    broker.running.stop().await;
}

/// With such classes, a pattern of 2 KB took more than a second to compile.
#[tokio::test(flavor = "multi_thread")]
async fn a_regular_expression_cannot_turn_on_unicode() {
    let broker = single().await;
    let all = std::slice::from_ref(&broker.running);
    for pattern in [r"(?iu)[a-\x{FFF}]", "t|(?u:a)", "(?x)( ?su-i)a", "(?x)(#\n?u:a)"] {
        let code = beat(all, joining("a", &[], pattern)).await.error_code;
        assert_eq!(code, Code::INVALID_REGULAR_EXPRESSION, "{pattern}");
    }
    let valid = joining("a", &[], "(?i)(?:us|eu)-(menus?sum)(?P<u>u)");
    assert_eq!(beat(all, valid).await.error_code, Code::NONE);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_many_long_names_receives_its_topics() {
    let broker = single().await;
    let all = std::slice::from_ref(&broker.running);
    create_topic(&broker, "t").await;
    let long: Vec<_> = (0..100).map(|number| format!("{number:0249}")).collect();
    let names: Vec<_> = long.iter().map(String::as_str).chain(["t"]).collect();
    assert_eq!(share(&beat(all, joining("a", &names, "")).await), (1, vec![vec![0, 1]]));
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_receives_only_topics_that_it_may_describe() {
    let broker = Secured::start(with_kafka(Settings::open())).await;
    let all = std::slice::from_ref(&broker.running);
    for topic in ["t", "secret"] {
        create_topic(&broker, topic).await;
    }
    assert_eq!(share(&beat(all, joining("a", &[], ".*")).await).1.len(), 2);
    broker.change(|settings| settings.authorization.mode = AuthorizationMode::Enforce).await;
    grant(&broker, v1::Action::Describe, "#").await;
    assert_eq!(described(all).await.members[0].assignment.topic_partitions.len(), 1);
    assert_eq!(beat(all, beat_of("a", 1)).await.error_code, Code::GROUP_AUTHORIZATION_FAILED);
    grant(&broker, v1::Action::Consume, "#").await;
    assert_eq!(share(&beat(all, beat_of("a", 1)).await).1.len(), 1);
    for topic in ["secret", "missing"] {
        let refused = beat(all, joining("b", &["t", topic], "")).await;
        assert_eq!(refused.error_code, Code::TOPIC_AUTHORIZATION_FAILED);
    }
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_keeps_its_epoch_and_partitions_when_its_coordinator_stops() {
    let mut trio = trio().await;
    trio.topic("t", 2).await;
    let knows = |broker: &Running| broker.view.metadata().topics.contains_key("default/t");
    eventually("all know the topic", async || trio.brokers.iter().all(knows)).await;
    let joined = beat(&trio.brokers, joining("a", &["t"], "")).await;
    stop_coordinator(&mut trio).await;
    let full = Beat { rebalance_timeout_ms: 600_000, ..confirming(&joined) };
    assert_eq!(share(&beat(&trio.brokers, full).await), (1, vec![vec![0, 1]]));
    assert_eq!(commit(&trio.brokers, ("a", 1), ("t", 0), 1).await, Code::NONE);
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_broker_offers_the_protocol_while_one_supports_only_level_5() {
    let first = std::sync::atomic::AtomicBool::new(true);
    let trio = Trio::start_with(with_kafka(Settings::open()), |config| {
        if first.swap(false, std::sync::atomic::Ordering::Relaxed) {
            config.feature_level_max = 5;
        }
    })
    .await;
    for broker in &trio.brokers {
        let offered = Client::of(broker).await.call(0, &ApiVersionsRequest::default()).await;
        let has = |key| offered.api_keys.iter().any(|api| api.api_key == key);
        assert_eq!([11, 68, 69].map(has), [true, false, false]);
    }
    let refused = beat(&trio.brokers, joining("a", &["t"], "")).await;
    assert_eq!(refused.error_code, Code::UNSUPPORTED_VERSION);
    form(&trio.brokers).await;
    trio.stop().await;
}
