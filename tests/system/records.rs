//! Contents of records, through every reader: all valid Kafka records are preserved, and all
//! readers skip batches whose records cannot be decoded.

use crate::cluster;
use crate::cluster::endpoint::endpoint;
use crate::cluster::power::Power;
use crate::cluster::{
    delete_subscription, empty, make_topic, make_topic_of, read_all, refreshed, spec, start,
    subscribe,
};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::ready;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};
use weir_admin::dead_letters::{self, DeadLetters, Selection};
use weir_admin::messages::Cursor;
use weir_client::consumer::Message;
use weir_client::producer::{Options, Producer};
use weir_client::schedule::{cancel, schedule};
use weir_client::subscriber::Subscriber;
use weir_client::{Client, Compression, Record, proto as v1};
use weir_core::machine::partition::producer::PRODUCERS_MAX;
use weir_harness::{Cluster, PATIENCE, eventually, eventually_is, requests};
use weir_proto::v1::publish_ack::Outcome;
use weir_records::{Stamp, encode, of_encoded};

/// Messages that are scheduled for a day later become due when the test moves the brokers' clock,
/// however long scheduling takes.
const DAY: Duration = Duration::from_secs(86_400);

fn text(value: &str) -> Record {
    Record {
        value: Some(value.to_owned().into()),
        timestamp_ms: 1_700_000_000_000,
        ..Default::default()
    }
}

/// Returns a record with all fields that Kafka allows.
fn legal() -> Record {
    let header =
        |name: &str, value: Option<&'static [u8]>| (name.to_owned(), value.map(Bytes::from_static));
    Record {
        key: Some(Bytes::from_static(b"\x00\xff\xfe key")),
        value: Some(Bytes::from_static(b"\xc3\x28 not UTF-8")),
        headers: vec![
            header("twice", Some(b"first")),
            header("", Some(b"a name may be empty")),
            header("null", None),
            header("empty", Some(b"")),
            header("twice", Some(b"\xff\x00")),
        ],
        timestamp_ms: 1_700_000_000_123,
    }
}

/// Returns batches whose headers are valid, and whose records cannot be decoded.
fn unreadable() -> Vec<(&'static str, Bytes)> {
    let whole = one(text("cut off in the middle of its value"));
    let alone = one(text("alone, and long enough for two"));
    let plain = |count, records: &[u8]| of_encoded(records, Compression::None, count).unwrap();
    vec![
        ("bytes that are not records", plain(3, &[0xff; 60])),
        ("a truncated record", plain(1, &whole[61..whole.len() - 9])),
        ("not compressed data", of_encoded(b"this is not gzip", Compression::Gzip, 2).unwrap()),
        // length, attributes, time, offset, no key, no value, one header: a name of one byte that
        // is not UTF-8, no value
        ("a header's name that is not UTF-8", plain(1, &[18, 0, 0, 0, 1, 1, 2, 2, 0xff, 1])),
        ("fewer records than the header announces", plain(2, &alone[61..])),
    ]
}

/// Starts brokers with a topic `t` that has these batches, as a log of version 0.1.0 may. They take
/// the way of the records that brokers move, which are not checked, and that needs a second broker.
pub(crate) async fn start_with_stored(batches: Vec<Bytes>) -> (Cluster, Client) {
    let (cluster, client) = empty(3);
    make_topic(&client, "t", 1, 1).await;
    for batch in batches {
        eventually("the batch is stored", async || forward(&cluster, &client, batch.clone()).await)
            .await;
    }
    (cluster, client)
}

/// Passes a batch to the leader of `t` in the name of another broker.
async fn forward(cluster: &Cluster, client: &Client, batch: Bytes) -> Result<(), String> {
    let known = refreshed(client).await;
    let address = known.leader("t", 0).ok_or("no leader")?;
    let printed = cluster.printed["brokers"].as_array().unwrap();
    let leader = printed.iter().find(|broker| broker["client"] == *address).unwrap();
    let id = |is_leader: bool| {
        let mut brokers = known.metadata.brokers.iter();
        brokers.find(|broker| (leader["name"] == broker.name) == is_leader).map(|broker| broker.id)
    };
    let hello = v1::PeerHello {
        cluster_id: known.metadata.cluster_id.clone(),
        broker_id: id(false).ok_or("no other broker")?,
        to_broker_id: id(true).unwrap(),
        ..Default::default()
    };
    let topic = "default/t".to_owned();
    let request = v1::ForwardRequest { hello: Some(hello), topic, batch, ..Default::default() };
    let channel = client.channel(leader["peer"].as_str().unwrap()).unwrap();
    let forwarded = v1::peer_client::PeerClient::new(channel).forward(request).await;
    forwarded.map(drop).map_err(|status| status.to_string())
}

/// Publishes batches unchanged and in order.
async fn publish(client: &Client, topic: &str, batches: Vec<Bytes>) {
    for batch in batches {
        send(client, topic, batch).await.expect("the header and the checksum are right");
    }
}

/// Publishes a batch unchanged to the leader, which is looked up again if it has changed.
async fn send(client: &Client, topic: &str, batch: Bytes) -> Result<u64, v1::Error> {
    eventually("the leader takes the batch", async || {
        let leader = refreshed(client).await.leader(topic, 0)?;
        let mut publisher =
            v1::publisher_client::PublisherClient::new(client.channel(&leader).unwrap());
        let batch = batch.clone();
        let batch = requests::batch(1, topic, batch);
        let mut acks =
            publisher.publish_stream(futures::stream::iter([batch])).await.unwrap().into_inner();
        match acks.message().await.unwrap().unwrap().outcome.unwrap() {
            v1::publish_ack::Outcome::BaseOffset(offset) => Some(Ok(offset)),
            v1::publish_ack::Outcome::Error(error) if error.reason == "NOT_LEADER" => None,
            v1::publish_ack::Outcome::Error(error) => Some(Err(error)),
        }
    })
    .await
}

fn one(record: Record) -> Bytes {
    encode(&[record], Compression::None, None).unwrap()
}

async fn next(subscriber: &mut Subscriber, what: &str) -> weir_client::subscriber::Delivered {
    let next = tokio::time::timeout(PATIENCE, subscriber.next()).await;
    next.unwrap_or_else(|_| panic!("{what}: no message arrives")).expect(what).expect(what)
}

/// Returns the backlog of a subscription to `t`.
async fn backlog(client: &Client, subscription: &str) -> u64 {
    cluster::backlog(client, subscription, &["t"]).await
}

/// Returns the name of the internal topic with the messages scheduled for `t`, which is also the
/// name of the subscription with its position.
async fn schedule_of_t(client: &Client) -> String {
    let cluster = refreshed(client).await;
    let schedule = cluster.metadata.topics.iter().find(|t| t.scheduled_for == "default/t");
    schedule.expect("something was scheduled").name.clone()
}

/// Returns the sum of a series over all brokers.
async fn metric(cluster: &Cluster, name: &str) -> u64 {
    let mut sum = 0;
    for at in 0..cluster.servers.split(',').count() {
        sum += cluster.metric(at, name).await as u64;
    }
    sum
}

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_skips_and_reports_batches_that_cannot_be_decoded() {
    let bad = unreadable();
    let mut batches = vec![one(text("first"))];
    batches.extend(bad.iter().map(|(_, batch)| batch.clone()));
    batches.push(one(legal()));
    batches.push(one(text("last")));
    let (cluster, client) = start_with_stored(batches).await;
    let wanted = [text("first"), legal(), text("last")];

    let read: Vec<Record> = read_all(&client, "t", 1).await.into_iter().map(|m| m.record).collect();
    assert_eq!(read, wanted, "by offset");
    // the command line reports which offsets are missing from its output
    let consume = |from: &[&str], output: &str| {
        let arguments = [&["consume", "--max", "3", "-o", output], from].concat();
        let printed = cluster.weir().args(arguments).output().unwrap();
        assert!(printed.status.success());
        let lines = |bytes: &[u8]| {
            String::from_utf8_lossy(bytes).lines().map(str::to_owned).collect::<Vec<_>>()
        };
        (lines(&printed.stdout), lines(&printed.stderr))
    };
    let topic = ["--topic", "t", "--from", "earliest"];
    let (printed, said) = consume(&topic, "text");
    assert_eq!((printed.len(), said.len()), (3, bad.len()), "{said:?}");
    assert!(said[0].starts_with("weir: default/t/0: skipped offsets 1 to 3, "), "{}", said[0]);
    let says_all = |from: &[&str]| {
        let (printed, said) = consume(from, "json");
        let said: Vec<serde_json::Value> =
            said.iter().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!((printed.len(), said.len()), (3, bad.len()), "{from:?}: {said:?}");
        let offset = |at: usize, name: &str| said[at]["passedOver"][name].as_u64().unwrap();
        for at in 0..said.len() {
            let before = if at == 0 { 0 } else { offset(at - 1, "lastOffset") };
            assert_eq!(
                offset(at, "firstOffset"),
                before + 1,
                "{from:?}: every skipped offset is reported"
            );
            assert!(
                !said[at]["passedOver"]["error"].as_str().unwrap().is_empty(),
                "{from:?}: {said:?}"
            );
        }
    };
    says_all(&topic);

    let modes = [
        v1::SubscriptionMode::Exclusive,
        v1::SubscriptionMode::Failover,
        v1::SubscriptionMode::Shared,
        v1::SubscriptionMode::KeyShared,
    ];
    let mut found = 0;
    for mode in modes {
        for filter in ["", "size > 0"] {
            let name = format!("s-{}-{}", mode as i32, filter.len());
            let wanted_spec = v1::SubscriptionSpec { filter: filter.into(), ..spec("t", mode) };
            subscribe(&client, &name, wanted_spec).await.unwrap();
            let mut subscriber =
                Subscriber::open(&client, &name, Default::default()).await.unwrap();
            for wanted in &wanted {
                let delivered = next(&mut subscriber, &name).await;
                assert_eq!(delivered.message.record, *wanted, "{name}");
                delivered.ack();
            }
            eventually_is(&name, 0, async || backlog(&client, &name).await).await;
            subscriber.close().await;
            found += bad.len() as u64;
            let counted =
                metric(&cluster, "weir_undecodable_batches_total{outcome=\"skipped\"}").await;
            assert_eq!(counted, found, "each batch is counted once for each subscription ({name})");
            // `weir consume` also reports the batches that it skips in a subscription
            let name = format!("c-{name}");
            let wanted_spec = v1::SubscriptionSpec { filter: filter.into(), ..spec("t", mode) };
            subscribe(&client, &name, wanted_spec).await.unwrap();
            says_all(&["--subscription", &name]);
            eventually_is(&name, 0, async || backlog(&client, &name).await).await;
            found += bad.len() as u64;
        }
    }
    // calls for one message each, in a mode that leases whole batches
    subscribe(&client, "pulled", spec("t", v1::SubscriptionMode::Exclusive)).await.unwrap();
    let leader = client.cluster().leader("t", 0).unwrap();
    let mut calls = v1::subscriber_client::SubscriberClient::new(client.channel(&leader).unwrap());
    for wanted in &wanted {
        let pull = v1::PullMessagesRequest {
            consumer: "m".into(),
            messages_max: Some(1),
            ..requests::pull("pulled", 30_000)
        };
        let mut messages = calls.pull(pull).await.unwrap().into_inner().messages;
        assert_eq!(messages.len(), 1);
        let message = messages.remove(0);
        assert_eq!(Record::from(message.message.unwrap()), *wanted);
        let offsets = vec![v1::OffsetRange { start: message.offset, end: message.offset + 1 }];
        let done = v1::AcknowledgeRequest {
            subscription: "pulled".into(),
            offsets,
            partition: Some(0),
            ..Default::default()
        };
        assert_eq!(calls.acknowledge(done).await.unwrap().into_inner().acknowledged, 1);
    }
    let counted = metric(&cluster, "weir_undecodable_batches_total{outcome=\"skipped\"}").await;
    assert_eq!(counted, found + bad.len() as u64, "a batch was reported more than once");
    // a stream that delivers single messages, in a mode that leases whole batches: skipped batches
    // use no credit
    subscribe(&client, "streamed", spec("t", v1::SubscriptionMode::Failover)).await.unwrap();
    let (requests, receiver) = tokio::sync::mpsc::channel(16);
    requests.send(requests::open("streamed", "m", 1)).await.unwrap();
    let stream = tokio_stream::wrappers::ReceiverStream::new(receiver);
    let mut responses = calls.streaming_pull(stream).await.unwrap().into_inner();
    let mut passed_over = 0;
    for wanted in &wanted {
        let message = loop {
            let response =
                tokio::time::timeout(PATIENCE, responses.message()).await.expect("a message");
            let mut response = response.unwrap().unwrap();
            passed_over += response.passed_over.len();
            if !response.messages.is_empty() {
                break response.messages.remove(0);
            }
        };
        assert_eq!(Record::from(message.message.unwrap()), *wanted);
        let acks = vec![v1::OffsetRange { start: message.offset, end: message.offset + 1 }];
        let done = v1::PullRequest { acks, credit_messages: 1, ..Default::default() };
        requests.send(done).await.unwrap();
    }
    assert_eq!(passed_over, bad.len(), "the stream reports each batch once");
}

#[tokio::test(flavor = "multi_thread")]
async fn push_delivers_what_is_behind_a_batch_that_cannot_be_decoded() {
    let mut batches = vec![one(text("first"))];
    batches.extend(unreadable().into_iter().map(|(_, batch)| batch));
    batches.push(one(text("last")));
    let (_cluster, client) = start_with_stored(batches).await;
    let (to, mut bodies) = tokio::sync::mpsc::unbounded_channel();
    let endpoint = endpoint(move |request| {
        to.send(request.rsplit("\r\n").next().unwrap_or_default().to_owned()).unwrap();
        204
    })
    .await;
    let push = Some(v1::Push { endpoint, ..Default::default() });
    let wanted = v1::SubscriptionSpec { push, ..spec("t", v1::SubscriptionMode::Shared) };
    subscribe(&client, "pushed", wanted).await.unwrap();
    for wanted in ["first", "last"] {
        let body = tokio::time::timeout(PATIENCE, bodies.recv()).await;
        assert_eq!(body.expect("a message is pushed").as_deref(), Some(wanted));
    }
    eventually_is("backlog", 0, async || backlog(&client, "pushed").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_cannot_be_decoded_are_moved_unchanged_to_the_dead_letter_topic() {
    let bad = unreadable();
    let mut batches = vec![one(text("first"))];
    batches.extend(bad.iter().map(|(_, batch)| batch.clone()));
    batches.push(one(text("last")));
    let (cluster, client) = start_with_stored(batches).await;
    // while the dead-letter topic does not exist, other messages are delivered and none is lost
    let wanted = v1::SubscriptionSpec {
        deliveries_max: Some(5),
        dead_letter_topic: "dead".into(),
        ..spec("t", v1::SubscriptionMode::Exclusive)
    };
    subscribe(&client, "s", wanted).await.unwrap();
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    for wanted in ["first", "last"] {
        let delivered = next(&mut subscriber, wanted).await;
        assert_eq!(delivered.message.record, text(wanted));
        delivered.ack();
    }
    let offsets: u64 = 3 + 1 + 2 + 1 + 2;
    eventually_is("messages that were not moved are not acknowledged", offsets, async || {
        backlog(&client, "s").await
    })
    .await;
    // the size limit for clients does not apply to dead letters
    let small = v1::TopicSpec {
        partitions: 1,
        replicas: 1,
        message_bytes_max: Some(70),
        ..Default::default()
    };
    make_topic_of(&client, "dead", small).await;
    eventually_is("all are moved", 0, async || backlog(&client, "s").await).await;
    let dead = read_all(&client, "dead", 1).await;
    let moved: BTreeSet<Bytes> = dead.iter().map(|m| m.record.value.clone().unwrap()).collect();
    assert_eq!(dead.len(), bad.len());
    assert_eq!(moved, bad.iter().map(|(_, batch)| batch.clone()).collect(), "byte for byte");
    let header = |m: &Message, name: &str| {
        String::from_utf8(m.record.header(name).unwrap().to_vec()).unwrap()
    };
    let mut places: Vec<u64> =
        dead.iter().map(|m| header(m, "weir-dead-offset").parse().unwrap()).collect();
    places.sort_unstable();
    assert_eq!(places, [1, 4, 5, 7, 8]);
    assert!(dead.iter().all(|m| header(m, "weir-dead-subscription") == "default/s"));
    // they would become dead letters again, so they are not redriven, and the command reports it
    let (code, _, said) = cluster::run(&cluster, &["subscription", "redrive", "s"], "");
    assert!(code != 0 && said.contains("cannot be decoded"), "{said}");
    assert_eq!(said.matches("not redriven: ").count(), bad.len(), "{said}");
    let unread = crate::output::with_closed_output(&cluster, &["subscription", "redrive", "s"]);
    assert!(unread.0 == 1 && unread.1.contains("could not be redriven"), "{unread:?}");
    subscriber.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn skipping_dead_letters_keeps_to_its_bounds_and_reports_unreadable_batches() {
    let headers = vec![("weir-dead-subscription".to_owned(), Some(Bytes::from("default/s")))];
    // dead letters at the offsets 0 and 4 to 7
    let mut batches = vec![one(Record { headers, ..text("dead") }); 5];
    batches.insert(1, unreadable().remove(0).1);
    let (_cluster, client) = start_with_stored(batches).await;
    make_topic(&client, "orders", 1, 1).await;
    let wanted = v1::SubscriptionSpec {
        deliveries_max: Some(5),
        dead_letter_topic: "t".into(),
        ..spec("orders", v1::SubscriptionMode::Shared)
    };
    subscribe(&client, "s", wanted).await.unwrap();

    let skipped = dead_letters::skip(&client, "s", &Selection::All, 2).await.unwrap();
    assert_eq!(skipped.count, 2);
    assert!(matches!(&skipped.gaps[..], [gap] if gap.offsets == (1..4)), "{skipped:?}");

    let mut until = Cursor::default();
    until.set(client.cluster().topic("default/t").unwrap().id, 0, 7);
    let confirmed = Selection::Before(Box::new(Selection::All), until);
    assert_eq!(dead_letters::skip(&client, "s", &confirmed, u64::MAX).await.unwrap().count, 2);

    let mut waiting = DeadLetters::open(&client, "s", &Selection::All).await.unwrap();
    assert_eq!(waiting.next().await.unwrap().map(|letter| letter.offset), Some(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_moved_and_redriven_unchanged_whatever_their_compression() {
    let (cluster, client) = start(3).await;
    make_topic(&client, "dead", 1, 3).await;
    let wanted = v1::SubscriptionSpec {
        deliveries_max: Some(1),
        dead_letter_topic: "dead".into(),
        ..spec("t", v1::SubscriptionMode::Shared)
    };
    subscribe(&client, "s", wanted.clone()).await.unwrap();
    // a message of the largest allowed size, and one that is ten times as large before compression
    let large = Record { value: Some(vec![7; 1_048_450].into()), ..Default::default() };
    let folded = Record { value: Some(vec![8; 10 << 20].into()), ..legal() };
    let tombstone = Record { value: None, ..legal() };
    let records = [large, folded.clone(), legal(), tombstone];
    publish(&client, "t", vec![one(records[0].clone())]).await;
    publish(&client, "t", vec![encode(&[folded], Compression::Gzip, None).unwrap()]).await;
    publish(&client, "t", records[2..].iter().cloned().map(one).collect()).await;
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    // a change of the leader redelivers messages
    let refuse = async {
        loop {
            next(&mut subscriber, "the message").await.nack(None);
        }
    };
    let are_dead = eventually_is("all are dead", 0, async || backlog(&client, "s").await);
    tokio::select! { () = refuse => {}, () = are_dead => {} }
    let plain = |record: &Record| {
        let mut record = record.clone();
        record.headers.retain(|(name, _)| {
            !name.starts_with("weir-dead-") && !name.starts_with("weir-only-for")
        });
        record
    };
    let dead = read_all(&client, "dead", 1).await;
    let same = |found: Vec<Record>| {
        assert_eq!(found.len(), records.len());
        for record in &records {
            let length = record.value.as_ref().map_or(0, Bytes::len);
            assert!(
                found.iter().any(|found| plain(found) == *record),
                "a value of {length} bytes is incomplete"
            );
        }
    };
    same(dead.into_iter().map(|m| m.record).collect());
    // the brokers redrive the dead letters, because the subscription may have changed since
    let output = cluster::weir(&cluster, &["subscription", "redrive", "s"]);
    assert_eq!(output, "4 dead letters of s redriven\n");
    let mut back = BTreeMap::new();
    while back.len() < records.len() {
        let delivered = next(&mut subscriber, "a redriven message").await;
        assert_eq!(delivered.message.record.header("weir-only-for").unwrap(), "default/s");
        assert!(
            delivered
                .message
                .record
                .headers
                .iter()
                .all(|(name, _)| !name.starts_with("weir-dead-"))
        );
        back.insert(delivered.message.offset, delivered.message.record.clone());
        delivered.ack();
    }
    same(back.into_values().collect());
    assert_eq!(
        cluster::weir(&cluster, &["subscription", "redrive", "s"]),
        "0 dead letters of s redriven\n"
    );
    subscriber.close().await;
    // the internal objects of a redrive are deleted with their subscription
    delete_subscription(&client, "s").await;
    eventually_is("no subscription is left", 0, async || {
        refreshed(&client).await.metadata.subscriptions.len()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_messages_are_published_whatever_their_headers_and_later_limits() {
    let power = Power::new();
    let (cluster, client, _) = power.start();
    make_topic(&client, "t", 1, 3).await;
    let at = SystemTime::now() + DAY;
    let record = |number: u32| Record {
        value: Some(Bytes::from_static(b"x")),
        headers: vec![
            ("number".to_owned(), Some(number.to_string().into())),
            ("large".to_owned(), Some(vec![b'h'; 4 << 10].into())),
            ("large".to_owned(), None),
        ],
        ..Default::default()
    };
    for from in (0..1_000).step_by(200) {
        schedule(&client, "t", (from..from + 200).map(|number| (record(number), at)).collect())
            .await
            .unwrap();
    }
    let large = Record { value: Some(vec![1; 900_000].into()), ..Default::default() };
    schedule(&client, "t", vec![(large.clone(), at)]).await.unwrap();
    let small = v1::TopicSpec {
        partitions: 1,
        replicas: 3,
        message_bytes_max: Some(64 << 10),
        ..Default::default()
    };
    make_topic_of(&client, "t", small).await;
    // the leader checks the limit, and may receive the change later than this client
    let version = client.cluster().metadata.version;
    for server in cluster.servers.split(',') {
        let mut broker = v1::metadata_client::MetadataClient::new(client.channel(server).unwrap());
        eventually(server, async || {
            broker.get(v1::GetMetadataRequest::default()).await.unwrap().get_ref().version
                >= version
        })
        .await;
    }
    let too_late = schedule(&client, "t", vec![(large.clone(), at)]).await;
    assert!(too_late.is_err(), "a message beyond the topic's present limit was scheduled");
    power.restart_in(DAY.as_secs() as i64 + 60, &cluster);
    eventually_is("all are published", 1_001, async || read_all(&client, "t", 1).await.len()).await;
    let mut numbers = BTreeSet::new();
    for message in read_all(&client, "t", 1).await {
        let mut found = message.record;
        found.headers.retain(|(name, _)| name != "weir-deliver-at");
        match found.header("number").map(|n| std::str::from_utf8(n).unwrap().parse().unwrap()) {
            Some(number) => {
                let wanted = record(number);
                assert_eq!((&found.value, &found.headers), (&wanted.value, &wanted.headers));
                assert!(numbers.insert(number));
            }
            None => assert_eq!(found.value, large.value),
        }
    }
    assert_eq!(numbers.len(), 1_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_messages_use_no_disk_space_after_their_publication() {
    let (_cluster, client) = start(1).await;
    let now = SystemTime::now();
    // a message that is due much later does not retain the messages scheduled after it
    let later = schedule(&client, "t", vec![(legal(), now + DAY)]).await.unwrap().remove(0);
    // more than two checkpoints apart
    for _ in 0..70 {
        let record = Record { value: Some(vec![1; 900_000].into()), ..Default::default() };
        schedule(&client, "t", vec![(record, now)]).await.unwrap();
    }
    eventually("the log of scheduled messages is truncated", async || {
        let statuses =
            client.describe(&[schedule_of_t(&client).await]).await.map_err(|e| e.to_string())?;
        match statuses.first().map_or(0, |p| p.start_offset) {
            0 => Err(format!("{statuses:?}")),
            _ => Ok(()),
        }
    })
    .await;
    eventually_is("all are published", 70, async || read_all(&client, "t", 1).await.len()).await;
    // it is still stored, and has the same offset
    cancel(&client, &later).await.unwrap();
    assert!(cancel(&client, &later).await.is_err(), "twice");
    let schedule = schedule_of_t(&client).await;
    eventually_is("no message is scheduled", 0, async || {
        cluster::backlog(&client, &schedule, &[&schedule]).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_messages_that_were_written_again_are_published_once_and_unchanged() {
    let power = Power::new();
    let (cluster, client, _) = power.start();
    make_topic(&client, "t", 1, 3).await;
    let now = SystemTime::now();
    schedule(&client, "t", (0..50).map(|_| (legal(), now + DAY)).collect()).await.unwrap();
    let large = Record { value: Some(vec![1; 900_000].into()), ..Default::default() };
    for _ in 0..70 {
        schedule(&client, "t", vec![(large.clone(), now)]).await.unwrap();
    }
    eventually("the scheduled messages are written again", async || {
        let statuses =
            client.describe(&[schedule_of_t(&client).await]).await.map_err(|e| e.to_string())?;
        match statuses.first().map_or(0, |p| p.high_watermark) {
            170 => Ok(()),
            _ => Err(format!("{statuses:?}")),
        }
    })
    .await;
    power.restart_in(DAY.as_secs() as i64 + 60, &cluster);
    eventually_is("all are published", 120, async || read_all(&client, "t", 1).await.len()).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let found = read_all(&client, "t", 1).await;
    assert_eq!(found.len(), 120, "each once");
    let small = found.into_iter().map(|m| m.record).filter(|record| record.key.is_some());
    for mut record in small {
        record.headers.retain(|(name, _)| name != "weir-deliver-at");
        assert_eq!(record, legal());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_cannot_use_the_producer_ids_of_brokers() {
    let (_cluster, client) = start(1).await;
    for id in [1i64 << 62, i64::MAX] {
        let stamp = Stamp { id, epoch: 0, sequence: 0 };
        let refused =
            send(&client, "t", encode(&[text("forged")], Compression::None, Some(stamp)).unwrap())
                .await;
        let error = refused.expect_err("a producer id of brokers was accepted");
        assert_eq!(
            (error.code, error.reason.as_str()),
            (tonic::Code::PermissionDenied as i32, "PRODUCER")
        );
        // the same for messages that the broker encodes, now or later
        let leader = refreshed(&client).await.leader("t", 0).unwrap();
        let later = SystemTime::now() + Duration::from_secs(60);
        let later = later.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis() as u64;
        for deliver_at_ms in [None, Some(later)] {
            let mut publisher =
                v1::publisher_client::PublisherClient::new(client.channel(&leader).unwrap());
            let request = v1::PublishRequest {
                producer: Some(v1::ProducerStamp { id: id as u64, sequence: 0 }),
                ..requests::publish("t", vec![v1::Message { deliver_at_ms, ..Default::default() }])
            };
            let refused = publisher.publish(request).await.unwrap_err();
            assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused}");
        }
    }
    // an id that another client gets later would make that client's messages seem to exist already
    let leader = refreshed(&client).await.leader("t", 0).unwrap();
    let mut publisher =
        v1::publisher_client::PublisherClient::new(client.channel(&leader).unwrap());
    let allocated = publisher.allocate_producer_ids(v1::AllocateProducerIdsRequest { count: 1 });
    let allocated = allocated.await.unwrap().into_inner().first_id as i64;
    for (id, is_accepted) in [(allocated, true), (allocated + 1, false), ((1 << 62) - 1, false)] {
        let stamp = Stamp { id, epoch: 0, sequence: 0 };
        let batch = encode(&[text("stamped")], Compression::None, Some(stamp)).unwrap();
        let sent = send(&client, "t", batch).await;
        assert_eq!(sent.is_ok(), is_accepted, "{id}: {sent:?}");
    }
    assert_eq!(read_all(&client, "t", 1).await.len(), 1);
    let producer = Producer::open(&client, "t", Options::default()).await.unwrap();
    producer.send(legal()).await.unwrap().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_producer_continues_after_its_partition_has_forgotten_it() {
    let (_cluster, client) = start(1).await;
    let producer = Producer::open(&client, "t", Options::default()).await.unwrap();
    producer.send(text("before")).await.unwrap().await.unwrap();
    let leader = refreshed(&client).await.leader("t", 0).unwrap();
    let mut publisher =
        v1::publisher_client::PublisherClient::new(client.channel(&leader).unwrap());
    let mut others = Vec::new();
    while others.len() < PRODUCERS_MAX {
        let request = v1::AllocateProducerIdsRequest { count: 1_000 };
        let first = publisher.allocate_producer_ids(request).await.unwrap().into_inner().first_id;
        others.extend((first..first + 1_000).map(|id| {
            let stamp = Stamp { id: id as i64, epoch: 0, sequence: 0 };
            let batch = encode(&[text("other")], Compression::None, Some(stamp)).unwrap();
            requests::batch(id, "t", batch)
        }));
    }
    let count = others.len();
    let acks = publisher.publish_stream(futures::stream::iter(others)).await.unwrap().into_inner();
    let is_stored = |ack: &Result<v1::PublishAck, _>| {
        matches!(ack, Ok(v1::PublishAck { outcome: Some(Outcome::BaseOffset(_)), .. }))
    };
    assert_eq!(acks.take_while(|ack| ready(is_stored(ack))).count().await, count);
    let receipts =
        [producer.send(text("after")).await.unwrap(), producer.send(text("last")).await.unwrap()];
    for receipt in receipts {
        receipt.await.unwrap();
    }
    let found = read_all(&client, "t", 1).await.into_iter().map(|m| m.record);
    let found: Vec<_> = found.filter(|record| *record != text("other")).collect();
    assert_eq!(found, [text("before"), text("after"), text("last")]);
}
