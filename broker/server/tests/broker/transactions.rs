//! The service `Transactions` of three brokers, over plain gRPC.

use crate::node::available;
use crate::trio::Trio;
use bytes::Bytes;
use prost::Message as _;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;
use v1::peer_client::PeerClient;
use v1::subscriber_client::SubscriberClient;
use v1::transactions_client::TransactionsClient;
use weir_core::batch::synthetic;
use weir_core::hash::mix;
use weir_core::machine::channel::{ChannelMessage, Content, Step, Steps};
use weir_core::machine::coordinator::transactions::errand::{Errand, Wanted};
use weir_gateway::AckId;
use weir_harness::{eventually, eventually_is, requests};
use weir_proto::v1;
use weir_tls::internal::Role;

const OUTPUTS: [&str; 2] = ["orders", "stock"];

/// A cluster with the topics [`OUTPUTS`], and with a topic `in` and its subscription `work`.
struct Shop(Trio);

fn message(value: &str) -> v1::Message {
    v1::Message { value: Some(value.to_owned().into()), ..Default::default() }
}

fn to(topic: &str, messages: Vec<v1::Message>) -> v1::TransactionPublish {
    v1::TransactionPublish { topic: topic.into(), messages, ..Default::default() }
}

fn to_both(value: &str) -> Vec<v1::TransactionPublish> {
    OUTPUTS.map(|topic| to(topic, vec![message(value)])).into()
}

fn acking(commit: v1::CommitRequest, input: &v1::ReceivedMessage) -> v1::CommitRequest {
    let (subscription, ack_ids) = ("work".into(), vec![input.ack_id.clone()]);
    let acks = vec![v1::TransactionAck { subscription, ack_ids, ..Default::default() }];
    v1::CommitRequest { acks, ..commit }
}

#[track_caller]
fn refusal<T>(result: Result<T, Status>) -> (Code, String) {
    let status = result.map(drop).unwrap_err();
    (status.code(), status.get_details_error_info().unwrap().reason)
}

#[track_caller]
fn reason<T>(result: Result<T, Status>) -> String {
    refusal(result).1
}

impl Shop {
    async fn open() -> Self {
        let trio = Trio::open().await;
        for topic in OUTPUTS {
            trio.topic(topic, 1).await;
        }
        trio.topic_with("in", 1, 1).await;
        let spec = v1::SubscriptionSpec {
            topic: "in".into(),
            from_earliest: true,
            mode: v1::SubscriptionMode::Shared.into(),
            ack_deadline_ms: Some(600_000),
            ..Default::default()
        };
        trio.subscribe("work", spec).await;
        Self(trio)
    }

    async fn at(&self, broker: usize) -> TransactionsClient<Channel> {
        TransactionsClient::new(self.0.channel(broker).await)
    }

    async fn subscriber(&self) -> SubscriberClient<Channel> {
        SubscriberClient::new(self.0.channel(self.0.leader("in", 0).await).await)
    }

    /// Starts a producer. Returns its first commit, which publishes `value` to both topics.
    async fn first(&self, id: &str, value: &str) -> v1::CommitRequest {
        let init = v1::InitTransactionsRequest { transactional_id: id.into() };
        let mut client = self.at(0).await;
        let started = available(async || client.init_transactions(init.clone()).await).await;
        v1::CommitRequest {
            transactional_id: id.into(),
            epoch: started.unwrap().epoch,
            sequence: 1,
            publishes: to_both(value),
            wait_applied: true,
            ..Default::default()
        }
    }

    async fn commit(&self, broker: usize, commit: &v1::CommitRequest) -> Result<(), Status> {
        let mut client = self.at(broker).await;
        available(async || client.commit(commit.clone()).await).await.map(drop)
    }

    async fn prepare(&self, half: v1::PrepareRequest) -> Result<(), Status> {
        let mut client = self.at(0).await;
        available(async || client.prepare(half.clone()).await).await.map(drop)
    }

    async fn decide(&self, broker: usize, id: &str, as_: v1::Decision) -> Result<(), Status> {
        let (group, id, decision) = ("shop".into(), id.into(), as_.into());
        let request = v1::DecideRequest { group, id, decision, wait_applied: true };
        let mut client = self.at(broker).await;
        available(async || client.decide(request.clone()).await).await.map(drop)
    }

    async fn publish(&self, topic: &str, value: &str) {
        let mut publisher = v1::publisher_client::PublisherClient::new(self.0.channel(0).await);
        let request = requests::publish(topic, vec![message(value)]);
        available(async || publisher.publish(request.clone()).await).await.unwrap();
    }

    async fn receive(&self) -> v1::ReceivedMessage {
        let request =
            v1::PullMessagesRequest { messages_max: Some(1), ..requests::pull("work", 1_000) };
        let mut subscriber = self.subscriber().await;
        eventually("a message arrives", async || {
            subscriber.pull(request.clone()).await.ok()?.into_inner().messages.pop()
        })
        .await
    }

    async fn position(&self) -> u64 {
        let (subscription, partition) = ("work".to_owned(), Some(0));
        let request = v1::GetPositionRequest { subscription, partition, ..Default::default() };
        self.subscriber().await.get_position(request).await.unwrap().into_inner().offset
    }

    async fn values(&self, topic: &str) -> Vec<Bytes> {
        let request =
            v1::FetchRequest { topic: topic.into(), partition: Some(0), ..Default::default() };
        let fetched = eventually("the leader answers", async || {
            let leader = self.0.channel(self.0.leader(topic, 0).await).await;
            v1::log_client::LogClient::new(leader).fetch(request.clone()).await.ok()
        });
        let batches = fetched.await.into_inner().batches;
        let records = batches.iter().flat_map(|one| weir_records::decode(&one.batch).unwrap());
        records.filter_map(|record| record.value).collect()
    }

    async fn has(&self, values: &[&str]) {
        for topic in OUTPUTS {
            assert_eq!(self.values(topic).await, values, "{topic}");
        }
    }
}

fn half(id: &str) -> v1::PrepareRequest {
    v1::PrepareRequest {
        group: "shop".into(),
        id: id.into(),
        publishes: to_both(id),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_takes_effect_once_at_any_broker_until_a_newer_producer_fences_it() {
    let shop = Shop::open().await;
    shop.publish("in", "order").await;
    let first = acking(shop.first("till", "1").await, &shop.receive().await);
    for broker in 0..3 {
        shop.commit(broker, &first).await.unwrap();
        shop.has(&["1"]).await;
    }
    assert_eq!(shop.position().await, 1);

    let second =
        v1::CommitRequest { sequence: 2, publishes: to_both("2"), acks: vec![], ..first.clone() };
    shop.commit(1, &second).await.unwrap();
    assert_eq!(refusal(shop.commit(1, &first).await).0, Code::FailedPrecondition);
    let successor = shop.first("till", "3").await;
    let late = v1::CommitRequest { sequence: 3, ..second };
    assert_eq!(reason(shop.commit(2, &late).await), "FENCED");
    shop.commit(2, &successor).await.unwrap();
    shop.has(&["1", "2", "3"]).await;
    shop.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_transactions_that_acknowledge_one_message_only_one_is_committed() {
    let shop = Shop::open().await;
    let mut commits = Vec::new();
    for id in ["a", "b", "c"] {
        commits.push(shop.first(id, id).await);
    }
    let mut winners = Vec::new();
    for round in 1..=10 {
        shop.publish("in", "order").await;
        let input = shop.receive().await;
        let race = async |(broker, commit): (usize, &v1::CommitRequest)| {
            let commit = acking(v1::CommitRequest { sequence: round, ..commit.clone() }, &input);
            let outcome = shop.commit(broker, &commit).await;
            let again = shop.commit(0, &commit).await;
            match outcome {
                Ok(()) => again.unwrap(),
                Err(lost) => {
                    let why = reason::<()>(Err(lost));
                    assert!(["RESERVED", "ALREADY_ACKNOWLEDGED"].contains(&why.as_str()), "{why}");
                    assert_eq!(reason(again), why);
                    return None;
                }
            }
            Some(commit.transactional_id)
        };
        let outcomes = futures::future::join_all(commits.iter().enumerate().map(race)).await;
        winners.extend(outcomes.into_iter().flatten());
        assert_eq!((winners.len() as u64, shop.position().await), (round, round));
    }
    shop.has(&Vec::from_iter(winners.iter().map(String::as_str))).await;
    shop.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_that_has_ended_aborts_the_transaction_and_its_other_messages_return() {
    let shop = Shop::open().await;
    for value in ["kept", "lost"] {
        shop.publish("in", value).await;
    }
    let (kept, lost) = (shop.receive().await, shop.receive().await);
    let ack_ids = vec![lost.ack_id.clone()];
    let nack = v1::NackIdsRequest { subscription: "work".into(), ack_ids, ..Default::default() };
    shop.subscriber().await.nack_ids(nack).await.unwrap();
    let again = shop.receive().await;
    let mut commit = acking(shop.first("till", "1").await, &kept);
    commit.acks[0].ack_ids.push(lost.ack_id);
    let refused = shop.commit(1, &commit).await.unwrap_err();
    assert!(refused.message().contains("offset 1 of default/in partition 0"), "{refused}");
    assert_eq!(reason::<()>(Err(refused)), "NOT_LEASED");
    shop.has(&[]).await;

    // A reservation in one subscription ends with the failure in another.
    let spec = v1::SubscriptionSpec { topic: "orders".into(), ..Default::default() };
    shop.0.subscribe("idle", spec).await;
    let mut commit = acking(v1::CommitRequest { sequence: 2, ..commit }, &kept);
    commit.acks.push(v1::TransactionAck {
        subscription: "idle".into(),
        partition: Some(0),
        offsets: vec![v1::OffsetRange { start: 0, end: 1 }],
        ..Default::default()
    });
    assert_eq!(reason(shop.commit(2, &commit).await), "NOT_LEASED");
    let returned = shop.receive().await;
    assert_eq!((returned.offset, returned.delivery_attempt), (0, 1), "an abort is no failure");

    let mut commit = acking(v1::CommitRequest { sequence: 3, ..commit }, &returned);
    commit.acks[0].ack_ids.push(again.ack_id);
    shop.commit(0, &commit).await.unwrap();
    assert_eq!(shop.position().await, 2);
    shop.has(&["1"]).await;
    shop.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_request_publishes_nothing_and_keeps_its_sequence_free() {
    let shop = Shop::open().await;
    let right = shop.first("till", "1").await;
    let with = |publish| {
        let mut commit = right.clone();
        commit.publishes.push(publish);
        commit
    };
    let acks = |end| {
        let offsets = vec![v1::OffsetRange { start: 0, end }];
        let (subscription, partition) = ("work".into(), Some(0));
        let ack = v1::TransactionAck { subscription, partition, offsets, ..Default::default() };
        v1::CommitRequest { acks: vec![ack], ..right.clone() }
    };
    let large = |bytes: usize| message(&"x".repeat(bytes));
    let scheduled = v1::Message { deliver_at_ms: Some(1), ..message("") };
    let beyond = v1::TransactionPublish { partition: Some(1), ..to("stock", vec![message("")]) };
    let forged = v1::ReceivedMessage { ack_id: "x".into(), ..Default::default() };
    let stranger = v1::CommitRequest { transactional_id: "nobody".into(), ..right.clone() };
    for (commit, wanted) in [
        (with(to("missing", vec![message("")])), "NO_TOPIC"),
        (with(beyond), "NO_PARTITION"),
        (with(to("stock", vec![])), "EMPTY"),
        (with(to("stock", vec![scheduled])), "DELIVER_AT"),
        (with(to("stock", vec![large(2 << 20)])), "TOO_LARGE"),
        (with(to("stock", vec![large(1 << 19); 17])), "TXN_LIMIT"),
        (acks(100_001), "TXN_LIMIT"),
        (acks(u64::MAX), "TXN_LIMIT"),
        (acks(0), "OFFSETS"),
        (acking(right.clone(), &forged), "ACK_ID"),
        (v1::CommitRequest { sequence: 0, ..right.clone() }, "TRANSACTION"),
        (v1::CommitRequest { epoch: u64::MAX, ..right.clone() }, "FENCED"),
        (stranger, "TXN_ID_EXPIRED"),
    ] {
        assert_eq!(reason(shop.commit(1, &commit).await), wanted);
    }
    for (half, wanted) in [
        (v1::PrepareRequest { publishes: vec![], ..half("a") }, "EMPTY"),
        (v1::PrepareRequest { checks_max: Some(0), ..half("a") }, "TRANSACTION"),
        (v1::PrepareRequest { check_after_ms: Some(u64::MAX), ..half("a") }, "TRANSACTION"),
        (v1::PrepareRequest { check_interval_ms: Some(u64::MAX), ..half("a") }, "TRANSACTION"),
        (half(&"a".repeat(129)), "NAME"),
    ] {
        assert_eq!(reason(shop.prepare(half).await), wanted);
    }
    assert_eq!(reason(shop.decide(0, "a", v1::Decision::Commit).await), "NO_TRANSACTION");
    assert_eq!(reason(shop.decide(0, "a", v1::Decision::Unspecified).await), "TRANSACTION");
    shop.commit(1, &right).await.unwrap();
    shop.has(&["1"]).await;
    shop.0.stop().await;
}

/// The changes are the same in each run.
#[tokio::test(flavor = "multi_thread")]
async fn a_commit_with_changed_bytes_is_refused_or_committed_whole() {
    const ROUNDS: u64 = 400;
    let shop = Shop::open().await;
    let plain = shop.first("till", "a value in which some changes do no harm").await;
    // Nothing is leased, so this one is aborted unless a change hides its acknowledgement.
    let offsets = vec![v1::OffsetRange { start: 0, end: 1 }];
    let ack = v1::TransactionAck { subscription: "work".into(), offsets, ..Default::default() };
    let unleased = v1::CommitRequest { acks: vec![ack], ..plain.clone() };
    let mut committed = Vec::new();
    let mut refusals = 0;
    for sequence in 1..=ROUNDS {
        let original = if sequence.is_multiple_of(2) { &plain } else { &unleased };
        let mut bytes = original.encode_to_vec();
        for change in 0..=sequence % 3 {
            let random = mix(3 * sequence + change);
            let at = (random >> 32) as usize % bytes.len();
            bytes[at] ^= 1 << (random % 8);
        }
        let Ok(changed) = v1::CommitRequest::decode(&bytes[..]) else { continue };
        let changed = v1::CommitRequest { sequence, ..changed };
        match shop.commit(sequence as usize % 3, &changed).await {
            Ok(()) => committed.extend(changed.publishes),
            Err(status) => {
                assert!(![Code::Internal, Code::Unknown].contains(&status.code()), "{status}");
                refusals += 1;
            }
        }
    }
    assert!(refusals > 0 && !committed.is_empty());

    let last = v1::CommitRequest { sequence: ROUNDS + 1, ..plain };
    shop.commit(0, &last).await.unwrap();
    committed.extend(last.publishes);
    for topic in OUTPUTS {
        let publishes = committed.iter().filter(|publish| publish.topic == topic);
        let messages = publishes.flat_map(|publish| &publish.messages);
        let values = Vec::from_iter(messages.filter_map(|message| message.value.clone()));
        assert_eq!(shop.values(topic).await, values, "{topic}");
    }
    shop.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_is_no_broker_can_neither_reserve_messages_nor_send_steps() {
    let shop = Shop::open().await;
    shop.publish("in", "order").await;
    let input = shop.receive().await;
    let meta = shop.0.brokers[0].view.metadata();
    let id: AckId = input.ack_id.parse().unwrap();
    let group = meta.topics["default/in"].groups[0];
    let wanted = vec![Wanted {
        partition: group,
        subscription: id.subscription_id,
        leases: [(id.offset, id.lease)].into(),
        ..Default::default()
    }];
    let errand = Errand { group, wanted, attempt: 1, ..Default::default() }.to_bytes();
    let target = meta.topics["default/orders"].groups[0];
    let batch = synthetic(1, None, b"forged").into();
    let steps = vec![Step { number: 1_000, target, batch, ..Default::default() }];
    let content = Some(Content::Steps(Steps { steps, ..Default::default() }));
    let channels = vec![ChannelMessage { source: 0, target, content }.encode_to_vec().into()];
    let step = v1::PeerFrame { channels, ..Default::default() };

    for (at, broker) in shop.0.brokers.iter().enumerate() {
        let member = shop.0.brokers[(at + 1) % 3].broker.0;
        let hello = |cluster_id: &str, broker_id: u64| {
            let cluster_id = cluster_id.to_owned();
            let to_broker_id = broker.broker.0;
            Some(v1::PeerHello { cluster_id, broker_id, to_broker_id, ..Default::default() })
        };
        let peer_port = shop.0.channel_of(&Role::Operator, broker.peer);
        let client_port = shop.0.channel(at).await;
        for (port, hello, expected) in [
            (&peer_port, None, Some("HELLO")),
            (&peer_port, hello("another", member), Some("NOT_A_PEER")),
            (&peer_port, hello(&meta.cluster_id, 1 << 40), Some("NOT_A_MEMBER")),
            (&client_port, hello(&meta.cluster_id, member), None),
        ] {
            let mut peer = PeerClient::new(port.clone());
            let reserve = v1::TransactRequest { hello: hello.clone(), errand: errand.clone() };
            let frames = [v1::PeerFrame { hello, ..Default::default() }, step.clone()];
            for status in [
                peer.transact(reserve).await.unwrap_err(),
                peer.exchange(futures::stream::iter(frames)).await.unwrap_err(),
            ] {
                match expected {
                    Some(expected) => assert_eq!(reason::<()>(Err(status)), expected),
                    None => {
                        let unserved = [Code::Unimplemented, Code::PermissionDenied];
                        assert!(unserved.contains(&status.code()), "{status}");
                    }
                }
            }
        }
    }
    shop.commit(0, &acking(shop.first("till", "1").await, &input)).await.unwrap();
    shop.has(&["1"]).await;
    shop.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_message_delays_no_reader_and_is_parked_resumed_and_committed_once() {
    let shop = Shop::open().await;
    let asked = v1::PrepareRequest { check_after_ms: Some(0), checks_max: Some(1), ..half("late") };
    shop.prepare(asked).await.unwrap();
    for topic in OUTPUTS {
        shop.publish(topic, "plain").await;
    }
    shop.has(&["plain"]).await;

    let mut client = shop.at(1).await;
    let name = v1::TransactionRequest { name: "shop".into(), id: "late".into() };
    for _ in 0..2 {
        let check = v1::CheckRequest { group: "shop".into(), wait_ms: 30_000 };
        let mut due = available(async || client.check(check.clone()).await).await.unwrap();
        let question = due.questions.pop().unwrap();
        assert_eq!((question.id.as_str(), question.topic.as_str()), ("late", "default/orders"));
        shop.decide(2, "late", v1::Decision::Unknown).await.unwrap();
        let status = available(async || client.get_transaction(name.clone()).await).await.unwrap();
        assert_eq!((&*status.state, status.checks, status.participants.len()), ("parked", 1, 2));
        eventually_is("a broker reports it", 1.0, async || {
            let parked = |at| shop.0.metric(at, r#"weir_half_messages{state="parked"}"#);
            futures::future::join_all((0..3).map(parked)).await.into_iter().sum::<f64>()
        })
        .await;
        available(async || client.resume_transaction(name.clone()).await).await.unwrap();
    }
    for broker in 0..3 {
        shop.decide(broker, "late", v1::Decision::Commit).await.unwrap();
    }
    assert_eq!(reason(shop.decide(0, "late", v1::Decision::Rollback).await), "DECIDED");
    shop.has(&["plain", "late"]).await;
    let resumed = |line: &serde_json::Value| line.to_string().contains("ResumeHalfMessage");
    eventually("it is audited", async || shop.0.audit().iter().any(resumed)).await;
    shop.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_was_deleted_ends_its_part_and_its_successor_gets_nothing() {
    let shop = Shop::open().await;
    shop.prepare(half("a")).await.unwrap();
    let mut admin = v1::admin_client::AdminClient::new(shop.0.operator());
    let delete = v1::DeleteRequest { name: "stock".into(), ..Default::default() };
    available(async || admin.delete_topic(delete.clone()).await).await.unwrap();
    shop.0.topic("stock", 1).await;
    shop.0.topic("orders", 2).await;
    shop.decide(1, "a", v1::Decision::Commit).await.unwrap();
    assert_eq!(
        (shop.values("orders").await, shop.values("stock").await),
        (vec!["a".into()], vec![])
    );
    shop.0.stop().await;
}
