//! `weir backup` and `weir restore`. `make backup` runs the long tests.

mod clouds;
mod export;
mod left_out;
mod long;
mod moments;
mod moves;
mod queues;
mod s3;
mod transactions;

use crate::cluster::*;
use bytes::Bytes;
use serde_json::Value;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use weir_client::Client;
use weir_harness::{Cluster, PATIENCE, Spawned, eventually, eventually_is};
use weir_proto::v1;
use weir_proto::v1::backup_client::BackupClient;
use weir_proto::v1::log_client::LogClient;
use weir_proto::v1::publisher_client::PublisherClient;
use weir_proto::v1::subscriber_client::SubscriberClient;

fn file(cluster: &Cluster, name: &str) -> String {
    cluster.data.path().join(name).display().to_string()
}

fn json(cluster: &Cluster, args: &[&str]) -> Value {
    serde_json::from_str(&good(cluster, &[args, &["-o", "json"]].concat(), "")).unwrap()
}

/// The caller sets an endpoint on this machine, and keys.
fn weir_without_aws_settings(cluster: &Cluster) -> std::process::Command {
    let mut weir = cluster.weir();
    for (name, _) in std::env::vars() {
        if name.starts_with("AWS_") || name.to_lowercase().ends_with("_proxy") {
            weir.env_remove(name);
        }
    }
    weir
}

/// Runs a command that must fail, and returns its error.
fn refusal(cluster: &Cluster, args: &[&str], input: impl AsRef<[u8]>) -> String {
    let (code, _, said) = run(cluster, args, input);
    assert_eq!(code, 1, "weir {args:?}: {said}");
    said
}

/// Runs a command that must succeed, and returns its notes.
fn notes(cluster: &Cluster, args: &[&str]) -> String {
    let (code, _, said) = run(cluster, args, "");
    assert_eq!(code, 0, "weir {args:?}: {said}");
    said
}

async fn values(client: &Client, topic: &str, partitions: u32) -> Vec<String> {
    client.connect(PATIENCE).await.unwrap();
    let messages = read_all(client, topic, partitions).await.into_iter();
    messages.map(|found| String::from_utf8(found.record.value.unwrap().into()).unwrap()).collect()
}

async fn topics(client: &Client) -> Vec<String> {
    let known = client.connect(PATIENCE).await.unwrap();
    known.metadata.topics.iter().map(|topic| topic.name.clone()).collect()
}

async fn bounds(client: &Client, topic: &str, partition: u32) -> (u64, u64) {
    client.connect(PATIENCE).await.unwrap();
    let offsets = async || weir_client::consumer::offsets(client, topic, partition, None).await;
    let log = eventually("the partition has a leader", offsets).await;
    (log.start_offset, log.high_watermark)
}

/// Base offset, append time and hash of the records of each batch that has some, up to `end`.
async fn batches(client: &Client, topic: &str, partition: u32, end: u64) -> Vec<(u64, u64, u32)> {
    let (mut offset, _) = bounds(client, topic, partition).await;
    let mut all = Vec::new();
    while offset < end {
        let request = v1::FetchRequest {
            topic: topic.into(),
            partition: Some(partition),
            offset,
            ..Default::default()
        };
        let fetch = |at: String| {
            let log = LogClient::new(client.channel(&at).unwrap());
            let request = request.clone();
            async move { log.max_decoding_message_size(64 << 20).fetch(request).await }
        };
        let fetched =
            client.at_leader(topic, partition, PATIENCE, fetch).await.unwrap().into_inner();
        offset = fetched.batches.last().map(|b| b.base_offset + u64::from(b.count)).unwrap();
        let kept = fetched
            .batches
            .iter()
            .filter(|b| b.base_offset < end && !weir_records::is_emptied(&b.batch));
        all.extend(kept.map(|b| (b.base_offset, b.append_time_ms, crc32c::crc32c(&b.batch[57..]))));
    }
    all
}

async fn assert_equal_logs(source: &Client, copy: &Client, topic: &str, partitions: u32) {
    for partition in 0..partitions {
        let (start, end) = bounds(source, topic, partition).await;
        assert_eq!(bounds(copy, topic, partition).await, (start, end), "{topic}/{partition}");
        let expected = batches(source, topic, partition, end).await;
        assert_eq!(batches(copy, topic, partition, end).await, expected, "{topic}/{partition}");
    }
}

/// Publishes one message to partition 0 of a single broker.
async fn publish(
    client: &Client,
    topic: &str,
    producer: Option<v1::ProducerStamp>,
) -> Result<u64, tonic::Status> {
    let message =
        v1::Message { key: Some("key".into()), value: Some("value".into()), ..Default::default() };
    let messages = vec![message];
    let request = v1::PublishRequest {
        topic: topic.into(),
        partition: Some(0),
        messages,
        producer,
        ..Default::default()
    };
    let mut publisher = PublisherClient::new(client.any_broker().await.unwrap());
    Ok(publisher.publish(request).await?.into_inner().base_offset)
}

async fn pull(client: &Client, subscription: &str) -> Vec<u64> {
    let request = v1::PullMessagesRequest {
        subscription: subscription.into(),
        partition: Some(0),
        wait_ms: 5_000,
        ..Default::default()
    };
    let mut subscriber = SubscriberClient::new(client.any_broker().await.unwrap());
    let pulled =
        eventually("messages are delivered", async || subscriber.pull(request.clone()).await).await;
    pulled.into_inner().messages.iter().map(|message| message.offset).collect()
}

/// One pull may return only some of the waiting messages.
async fn pull_at_least(client: &Client, subscription: &str, count: usize) -> Vec<u64> {
    let mut received = Vec::new();
    while received.len() < count {
        let more = pull(client, subscription).await;
        assert!(!more.is_empty(), "{received:?}");
        received.extend(more);
    }
    received
}

/// A broker with the topic `t`, whose subscription `s` has acknowledged 0, 1 and 3 of 6 messages.
async fn source() -> (Cluster, Client) {
    let (cluster, client) = start(1).await;
    make_subscription(&client, "s", "t", v1::SubscriptionMode::Shared).await;
    good(&cluster, &["publish", "t"], "0\n1\n2\n3\n4\n5\n");
    assert_eq!(pull(&client, "s").await, [0, 1, 2, 3, 4, 5]);
    let offsets = vec![v1::OffsetRange { start: 0, end: 2 }, v1::OffsetRange { start: 3, end: 4 }];
    let request =
        v1::AcknowledgeRequest { subscription: "s".into(), offsets, ..Default::default() };
    SubscriberClient::new(client.any_broker().await.unwrap()).acknowledge(request).await.unwrap();
    (cluster, client)
}

/// Starts a restore that has all of a backup but its last byte, and waits until it has staged.
async fn unfinished_restore(cluster: &Cluster, client: &Client, backup: &[u8]) -> Spawned {
    let mut command = cluster.weir();
    let mut restore =
        Spawned::new(command.args(["restore", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped()));
    restore.stdin.as_mut().unwrap().write_all(&backup[..backup.len() - 1]).unwrap();
    let has_records = async || {
        let staged = topics(client).await.into_iter().find(|name| name.contains("/restore-"))?;
        weir_client::consumer::offsets(client, &staged, 0, None)
            .await
            .ok()
            .filter(|log| log.high_watermark > 0)
    };
    eventually("records are staged", has_records).await;
    restore
}

/// Publishes messages of 1 KiB to `t` that a backup can hardly compress.
pub(crate) fn publish_mib(cluster: &Cluster, mib: usize) {
    let line = |_| String::from_iter((0..1_024).map(|_| fastrand::alphanumeric()).chain(['\n']));
    let lines: String = (0..1_024).map(line).collect();
    let mut publish = Spawned::new(
        cluster.weir().args(["publish", "t"]).stdin(Stdio::piped()).stdout(Stdio::null()),
    );
    let mut input = publish.stdin.take().unwrap();
    (0..mib).for_each(|_| input.write_all(lines.as_bytes()).unwrap());
    drop(input);
    assert!(publish.output().status.success());
}

/// Returns a backup of several blocks.
fn large_backup(cluster: &Cluster) -> Vec<u8> {
    publish_mib(cluster, 6);
    let backup = cluster.weir().arg("backup").output().unwrap();
    assert!(backup.status.success(), "{backup:?}");
    backup.stdout
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_has_the_records_positions_groups_and_scheduled_messages_of_its_backup() {
    let (from, source) = source().await;
    make_topic(&source, "shop/other", 3, 1).await;
    good(&from, &["publish", "shop/other"], "a\nb\nc\n");
    good(&from, &["group", "reset", "shop/billing", "--topic", "shop/other", "--to", "latest"], "");
    let stamp = v1::ProducerStamp { id: 1, sequence: 0 };
    make_topic(&source, "stamped", 1, 1).await;
    assert_eq!(publish(&source, "stamped", Some(stamp)).await.unwrap(), 0);
    good(&from, &["publish", "t", "--delay", "1h"], "cancelled\nkept\n");
    good(&from, &["scheduled", "cancel", "t", "0", "0"], "");
    make_topic(&source, "soon", 1, 1).await;
    good(&from, &["publish", "soon", "--delay", "2s"], "due\n");
    let backup = file(&from, "full");
    assert_eq!(json(&from, &["backup", &backup])["topics"], 4);
    let contents = json(&from, &["backup", "inspect", &backup]);
    assert_eq!(contents["subscriptions"][0]["backlog"], 3, "{contents}");

    let (to, copy) = empty(1);
    good(&to, &["restore", "-"], std::fs::read(&backup).unwrap());
    assert_equal_logs(&source, &copy, "t", 1).await;
    assert_equal_logs(&source, &copy, "shop/other", 3).await;
    assert_eq!(pull(&copy, "s").await, [2, 4, 5]);
    let group =
        |cluster| json(cluster, &["group", "describe", "shop/billing"])["partitions"].clone();
    assert_eq!(group(&to), group(&from));
    PublisherClient::new(copy.any_broker().await.unwrap())
        .allocate_producer_ids(v1::AllocateProducerIdsRequest { count: 1 })
        .await
        .unwrap();
    assert_eq!(publish(&copy, "stamped", Some(stamp)).await.unwrap(), 1, "it is no duplicate");
    eventually("the due message is published", async || bounds(&copy, "soon", 0).await.1 > 0).await;
    good(&to, &["scheduled", "cancel", "t", "0", "1"], "");
    assert!(refusal(&to, &["scheduled", "cancel", "t", "0", "0"], "").contains("no longer"));

    let before = topics(&copy).await;
    assert!(
        refusal(&to, &["restore", &backup, "--topic", "t"], "").contains("topic default/t has")
    );
    assert_eq!(topics(&copy).await, before);
    assert_equal_logs(&source, &copy, "t", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_or_damaged_backup_is_refused_with_its_position_and_leaves_nothing() {
    let (from, _) = source().await;
    let backup = large_backup(&from);
    let (to, copy) = empty(1);
    for length in [0, 30, backup.len() / 2, backup.len() - 1] {
        let said = refusal(&to, &["restore", "-"], &backup[..length]);
        assert!(said.contains(&format!("is cut: it ends at byte {length};")), "{said}");
    }
    let mut damaged = backup.clone();
    *damaged.last_mut().unwrap() ^= 1;
    assert!(refusal(&to, &["restore", "-"], &damaged).contains("is damaged in the block at byte"));
    assert!(refusal(&to, &["backup", "inspect", "-"], &damaged).contains("is damaged"));
    assert!(refusal(&to, &["restore", "-"], "apiVersion: v1").contains("not those of a backup"));
    assert_eq!(topics(&copy).await, [""; 0]);
    assert!(refreshed(&copy).await.metadata.subscriptions.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_topic_is_sealed_during_a_restore_that_can_be_aborted_or_repeated() {
    let (from, source) = source().await;
    let backup = large_backup(&from);
    let (to, copy) = empty(1);
    let declared = v1::TopicSpec {
        partitions: 2,
        replicas: 1,
        retention_ms: Some(1 << 40),
        ..Default::default()
    };
    let request = v1::ApplyTopicRequest {
        name: "t".into(),
        spec: Some(declared),
        owner_uid: "uid".into(),
        generation: 4,
    };
    change(&copy, async |mut admin| admin.apply_topic(request.clone()).await).await.unwrap();
    make_subscription(&copy, "s", "t", v1::SubscriptionMode::Shared).await;

    let restore = unfinished_restore(&to, &copy, &backup).await;
    assert_eq!(bounds(&copy, "t", 0).await, (0, 0));
    let request = v1::PublishBatch {
        topic: "t".into(),
        batch: weir_records::encode(&[Default::default()], weir_records::Compression::None, None)
            .unwrap(),
        ..Default::default()
    };
    let mut publisher = PublisherClient::new(copy.any_broker().await.unwrap());
    let mut acks =
        publisher.publish_stream(tokio_stream::iter([request])).await.unwrap().into_inner();
    let ack = acks.message().await.unwrap().unwrap().outcome;
    assert!(
        matches!(&ack, Some(v1::publish_ack::Outcome::Error(e)) if e.reason == "RESTORING"),
        "{ack:?}"
    );
    drop(restore);
    assert!(run(&to, &["cluster", "health"], "").1.contains("a restore has not finished"));
    assert_eq!(json(&to, &["restore", "--abort"])["aborted"], true);
    assert_eq!(topics(&copy).await, ["default/t"]);

    drop(unfinished_restore(&to, &copy, &backup).await);
    good(&to, &["restore", "-"], &backup);
    assert_equal_logs(&source, &copy, "t", 1).await;
    assert_eq!(topics(&copy).await, ["default/t"]);
    let topic = copy.cluster().topic("t").unwrap().clone();
    assert_eq!((topic.spec, &*topic.owner_uid, topic.generation), (Some(declared), "uid", 4));
    assert_eq!(pull(&copy, "s").await[..3], [2, 4, 5]);
    assert_eq!(publish(&copy, "t", None).await.unwrap(), 6 + 6 * 1_024);
}

#[tokio::test(flavor = "multi_thread")]
async fn increments_are_restored_in_their_order_and_up_to_a_time() {
    let (from, source) = source().await;
    make_topic(&source, "gone", 1, 1).await;
    let [full, second, third] = ["full", "second", "third"].map(|name| file(&from, name));
    good(&from, &["backup", &full], "");
    delete_topic(&source, "gone").await;
    publish(&source, "t", None).await.unwrap();
    let until_ms = batches(&source, "t", 0, 7).await.last().unwrap().1;
    assert_eq!(json(&from, &["backup", "--since", &full, &second])["records"], 1);
    eventually("time has passed", async || weir_proto::now_ms() > until_ms + 100).await;
    publish(&source, "t", None).await.unwrap();
    good(&from, &["subscription", "seek", "s", "--to", "latest"], "");
    good(&from, &["publish", "t", "--delay", "1h"], "waiting\n");
    make_topic(&source, "new", 1, 1).await;
    publish(&source, "new", None).await.unwrap();
    good(&from, &["backup", "--since", &second, &third], "");

    let (to, copy) = empty(1);
    for wrong in [&[&*third][..], &[&full, &third], &[&second, &full]] {
        assert!(refusal(&to, &[&["restore"], wrong].concat(), "").contains("does not precede it"));
    }
    good(&to, &["restore", &full, &second, &third], "");
    assert_eq!(topics(&copy).await[..2], ["default/new", "default/t"]);
    assert_equal_logs(&source, &copy, "t", 1).await;
    assert_equal_logs(&source, &copy, "new", 1).await;

    delete_topic(&copy, "t").await;
    good(
        &to,
        &["restore", &full, &second, &third, "--topic", "t", "--until", &until_ms.to_string()],
        "",
    );
    assert_eq!(bounds(&copy, "t", 0).await, (0, 7));
    assert_eq!(publish(&copy, "t", None).await.unwrap(), 7);
    assert_eq!(pull(&copy, "s").await, [7], "the position was not ahead of its data");
    good(&to, &["scheduled", "cancel", "t", "0", "0"], "");
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_that_start_late_or_have_gaps_keep_their_offsets_and_expire_by_their_times() {
    let (from, source) = empty(1);
    let mut service = BackupClient::new(source.any_broker().await.unwrap());
    let restore =
        service.begin_restore(v1::BeginRestoreRequest {}).await.unwrap().into_inner().restore;
    let day_ms = 86_400_000;
    let cleanup =
        Some(v1::Cleanup { policy: v1::CleanupPolicy::Compact.into(), ..Default::default() });
    let one = v1::TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
    let specs = [
        ("gaps", v1::TopicSpec { cleanup, ..one }),
        ("old", v1::TopicSpec { retention_ms: Some(day_ms), ..one }),
    ];
    let start = 10_000_000_000;
    let then_ms = weir_proto::now_ms() - 2 * day_ms;
    for (number, (name, spec)) in (0..).zip(specs) {
        let request = v1::StageTopicRequest {
            restore,
            number,
            name: name.into(),
            spec: Some(spec),
            schedule_partitions: 0,
        };
        let topic = service.stage_topic(request).await.unwrap().into_inner().topic;
        let batch = |base_offset: u64| {
            let record = weir_records::Record {
                key: Some(Bytes::from(base_offset.to_string())),
                ..Default::default()
            };
            let batch =
                weir_records::encode(&[record], weir_records::Compression::None, None).unwrap();
            v1::Batch {
                base_offset,
                count: 1,
                leader_epoch: 0,
                append_time_ms: then_ms + (base_offset - start),
                batch,
            }
        };
        let to = Some(v1::BackupPartition { topic, topic_id: 0, partition: 0 });
        let part =
            v1::RestorePartRequest { restore, to, start_offset: start, ..Default::default() };
        let batches = [start, start + 7, start + 2_500_000].map(batch).into();
        for part in [v1::RestorePartRequest { batches, ..part.clone() }, part] {
            eventually("the partition has a leader", async || {
                service.restore_part(part.clone()).await
            })
            .await;
        }
    }
    let commit = v1::CommitRestoreRequest { restore, topics: vec![0, 1], ..Default::default() };
    service.commit_restore(commit).await.unwrap();
    let end = start + 2_500_001;
    eventually_is("old records expire", (end, end), async || bounds(&source, "old", 0).await).await;

    let backup = file(&from, "full");
    good(&from, &["backup", &backup], "");
    let (to, copy) = empty(1);
    good(&to, &["restore", &backup], "");
    assert_equal_logs(&source, &copy, "old", 1).await;
    assert_equal_logs(&source, &copy, "gaps", 1).await;
    let log = weir_client::consumer::offsets(&copy, "gaps", 0, Some(then_ms + 8)).await.unwrap();
    assert!((start + 8..end).contains(&log.offset), "{log:?}");
    make_subscription(&copy, "s", "gaps", v1::SubscriptionMode::Shared).await;
    assert_eq!(pull_at_least(&copy, "s", 3).await, [start, start + 7, end - 1]);
    let builder = to.stop();
    let (_restarted, copy) = launch(builder);
    assert_equal_logs(&source, &copy, "gaps", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_the_topics_and_subscriptions_whose_records_expire_at_once() {
    let (cluster, _) = empty(1);
    for topic in ["short", "long"] {
        good(&cluster, &["topic", "create", topic, "--replicas=1", "--retention=1h"], "");
        good(&cluster, &["subscription", "create", topic, "--topic", topic], "");
        good(&cluster, &["publish", topic, "old"], "");
    }
    let backup = file(&cluster, "full");
    good(&cluster, &["backup", &backup], "");
    tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;

    let (to, _) = empty(1);
    good(&to, &["topic", "create", "short", "--replicas=1", "--retention=1s"], "");
    good(&to, &["subscription", "create", "short", "--topic=short", "--message-ttl=1s"], "");
    let said = notes(&to, &["restore", &backup]);
    for end in ["a longer one: default/short\n", "a messageTtl: default/short\n"] {
        assert!(said.contains(end), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_survives_the_loss_of_its_leader() {
    let (from, source) = source().await;
    let backup = large_backup(&from);
    let (to, copy) = empty(3);
    let mut command = to.weir();
    let mut restore =
        Spawned::new(command.args(["restore", "-", "--replicas", "3"]).stdin(Stdio::piped()));
    let (first, rest) = backup.split_at(backup.len() * 3 / 4);
    let mut input = restore.stdin.take().unwrap();
    input.write_all(first).unwrap();
    let staged = eventually("a topic is staged", async || topics(&copy).await.pop()).await;
    eventually("records are staged", async || bounds(&copy, &staged, 0).await.1 > 0).await;
    to.kill(&leader(&copy, &staged).await.1);
    input.write_all(rest).unwrap();
    drop(input);
    assert!(restore.output().status.success());
    eventually_is("all brokers know the topic", vec!["default/t".to_owned()], async || {
        topics(&copy).await
    })
    .await;
    assert_equal_logs(&source, &copy, "t", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_fails_keeps_the_file_of_the_previous_one() {
    let (from, _) = source().await;
    let backup = file(&from, "full");
    std::fs::write(&backup, "precious").unwrap();
    assert!(refusal(&from, &["backup", &backup], "").contains("is not a backup"));
    std::fs::write(&backup, "").unwrap();
    good(&from, &["backup", &backup], "");
    let previous = std::fs::read(&backup).unwrap();
    let increment = file(&from, "increment");
    good(&from, &["backup", &increment, "--since", &backup], "");
    let said = refusal(&from, &["backup", &backup, "--since", &increment], "");
    assert!(said.contains("cannot replace the full backup"), "{said}");
    let last = file(&from, "last");
    good(&from, &["backup", &last, "--since", &increment], "");
    assert!(
        refusal(&from, &["backup", &increment, "--since", &last], "").contains("which it needs")
    );
    let mut newest = last;
    for name in ["fourth", "fifth"].map(|name| file(&from, name)) {
        good(&from, &["backup", &name, "--since", &newest], "");
        newest = name;
    }
    let piped = std::fs::read(&newest).unwrap();
    for needed in [&increment, &newest] {
        let said = refusal(&from, &["backup", needed, "--since", "-"], &piped);
        assert!(said.contains("which it needs"), "{said}");
    }
    std::fs::create_dir(file(&from, "x")).unwrap();
    assert!(
        refusal(&from, &["backup", &backup, "--topic", "x.*"], "").contains("no topic matches")
    );
    assert_eq!(std::fs::read(Path::new(&backup)).unwrap(), previous);
    let (code, _, said) =
        run(&from, &["backup", &backup, "--since", &file(&from, "./x/../full")], "");
    assert!(code == 2 && said.contains("cannot replace"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_an_increment_left_out_is_restored_from_its_later_copy_alone() {
    let (from, source) = source().await;
    make_topic(&source, "other", 1, 1).await;
    let [full, second, third] = ["full", "second", "third"].map(|name| file(&from, name));
    good(&from, &["backup", &full], "");
    good(&from, &["backup", "--since", &full, &second, "--topic", "other"], "");
    delete_subscription(&source, "s").await;
    let mut log = LogClient::new(source.any_broker().await.unwrap());
    let removal =
        v1::DeleteRecordsRequest { topic: "t".into(), before_offset: 6, ..Default::default() };
    eventually("the records are deleted", async || log.delete_records(removal.clone()).await).await;
    good(&from, &["backup", "--since", &second, &third], "");
    let (to, copy) = empty(1);
    assert_eq!(json(&to, &["restore", &full, &second, &third])["records"], 0);
    assert_equal_logs(&source, &copy, "t", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_headers_are_not_in_a_backup_and_their_subscription_is_restored_paused() {
    let (from, source) = start(1).await;
    let headers = vec![v1::PushHeader { name: "authorization".into(), value: "secret".into() }];
    // nothing is published, so nothing is sent there
    let endpoint = format!("http://{}/", weir_harness::free_address());
    let push = Some(v1::Push { endpoint, headers, ..Default::default() });
    let pushed = v1::SubscriptionSpec { push, ..spec("t", v1::SubscriptionMode::Shared) };
    subscribe(&source, "s", pushed).await.unwrap();
    let backup = file(&from, "full");
    good(&from, &["backup", &backup], "");
    let (to, copy) = empty(1);
    let (code, _, said) = run(&to, &["restore", &backup], "");
    assert!(code == 0 && said.contains("subscription default/s is paused"), "{said}");
    let restored = refreshed(&copy).await.subscription("s").unwrap().spec.clone().unwrap();
    assert!(restored.paused && restored.push.unwrap().headers.is_empty());
}
