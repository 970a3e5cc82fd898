//! Readers of cold records, which have left the disks for the archive.

mod outages;

use crate::cluster::archives::*;
use crate::cluster::*;
use crate::http::read_events;
use futures::{FutureExt as _, StreamExt as _};
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;
use weir_amqp_client::{Client as AmqpClient, Properties};
use weir_client::consumer::{self, From, Message};
use weir_client::producer::Producer;
use weir_client::subscriber::{self, Subscriber};
use weir_client::{Client, Error, Record};
use weir_harness::{
    Cluster, PATIENCE, SmallDisk, Spawned, eventually, eventually_is, metric, requests, setting,
};
use weir_proto::v1::log_client::LogClient;
use weir_proto::v1::subscriber_client::SubscriberClient;
use weir_proto::v1::{self, ArchiveState, SubscriptionMode};

const DAMAGED: &str = "weir_archive_damaged_total";
/// A number in the middle of partition 1, whose records are all cold.
const MIDDLE: u64 = 120;
const QUEUED: u64 = 20;

/// Reads to the end of the partitions, and returns the output.
fn kcat(cluster: &Cluster, arguments: &str, format: &str) -> String {
    run_kcat(cluster, &["-C", "-e", "-q", "-f", format], arguments)
}

/// Asks for one of Kafka's special timestamps in a partition of `t`.
fn listed_offset(cluster: &Cluster, partition: u32, timestamp: i64) -> i64 {
    let line = run_kcat(cluster, &["-Q"], &format!("-t t:{partition}:{timestamp}"));
    line.split_whitespace().last().unwrap().parse().unwrap()
}

fn run_kcat(cluster: &Cluster, mode: &[&str], arguments: &str) -> String {
    let mut kcat = Command::new("kcat");
    kcat.args(mode).args(["-b", &cluster.addresses("kafka").join(",")]);
    kcat.args(arguments.split(' ')).stdout(Stdio::piped());

    let output = Spawned::new(&mut kcat).output_within(5 * PATIENCE);
    assert!(output.status.success(), "kcat {arguments}: {}", output.status);
    String::from_utf8(output.stdout).unwrap()
}

async fn connect_amqp(cluster: &Cluster) -> AmqpClient {
    AmqpClient::connect(&cluster.addresses("amqp")[0]).await.unwrap()
}

/// Declares the queue `jobs`, and publishes to it. Returns the number of its earlier messages.
async fn enqueue(cluster: &Cluster, numbers: Range<u64>) -> u32 {
    let mut amqp = connect_amqp(cluster).await;
    let earlier = amqp.declare("jobs", &[]).await.unwrap();
    for number in numbers {
        let body = padded(number);
        assert!(amqp.store(("", "jobs"), Properties::default(), body.as_bytes()).await.unwrap());
    }
    earlier
}

/// Sets a local limit for `t`, and waits until each broker has removed that many numbers. A replica
/// needs a checkpoint of its own for that, which it writes only while the limit is set.
async fn leave_every_disk(cluster: &Cluster, client: &Client, count: usize) {
    alter_topic(client, "t", |spec| spec.local_retention_ms = Some(1_000)).await;

    let series = r#"weir_retention_deleted_bytes_total{topic="default/t"}"#;
    let bytes = (count * padded(0).len()) as f64;
    for at in 0..cluster.addresses("metrics").len() {
        eventually("a broker has removed the records", async || {
            let deleted = metric(&cluster.get(at, "/metrics").await.unwrap_or_default(), series);
            if deleted >= bytes { Ok(()) } else { Err((at, deleted)) }
        })
        .await;
    }
}

/// Fills the queue `jobs` and the topic `t`, whose records it returns. Partition 0 has an aborted
/// transaction and a warm end, partition 1 is cold, and partition 2 is warm.
async fn fill(cluster: &Cluster, client: &Client) -> Vec<Numbered> {
    enqueue(cluster, 0..QUEUED).await;

    make_topic(client, "t", 3, 3).await;
    let mut published = publish_numbers(client, "t", 0, 0..10).await;
    abort_kafka_transaction(cluster, client).await;
    published.extend(publish_numbers(client, "t", 1, 100..180).await);
    published.extend(publish_numbers(client, "t", 0, 10..20).await);
    leave_every_disk(cluster, client, published.len()).await;
    make_cold(client, &["t", "jobs"]).await;

    published.extend(publish_numbers(client, "t", 0, 20..25).await);
    published.extend(publish_numbers(client, "t", 2, 200..205).await);
    published.sort_unstable();
    published
}

fn check_kafka(cluster: &Cluster, published: &[Numbered]) {
    let parse = |line: &str| {
        let fields = Vec::from_iter(line.split(' ').map(|field| field.parse::<u64>().unwrap()));
        Numbered { partition: fields[0] as u32, offset: fields[1], number: fields[2] }
    };
    let committed = kcat(cluster, "-t t -X isolation.level=read_committed", "%p %o %s\n");
    let mut committed = Vec::from_iter(committed.lines().map(parse));
    committed.sort_by_key(|record| record.partition);
    assert_eq!(committed, published);

    let uncommitted = kcat(cluster, "-t t -p 0 -X isolation.level=read_uncommitted", "%s\n");
    assert!(uncommitted.lines().filter(|line| *line == "aborted").count() > 100);

    let by_time = format!("-t t -p 1 -c 1 -o s@{}", timestamp_ms(MIDDLE));
    let middle = published.iter().find(|record| record.number == MIDDLE).unwrap();
    assert_eq!(kcat(cluster, &by_time, "%o"), middle.offset.to_string());

    let [earliest, earliest_local, latest_tiered] = [-2, -4, -5];
    let end = published.iter().filter(|record| record.partition == 1).count() as i64;
    assert_eq!(listed_offset(cluster, 1, earliest), 0);
    assert_eq!(listed_offset(cluster, 1, earliest_local), end);
    assert_eq!(listed_offset(cluster, 1, latest_tiered), end - 1);
}

async fn check_queue(cluster: &Cluster) {
    let mut amqp = connect_amqp(cluster).await;
    amqp.consume("jobs", 5).await.unwrap();
    for number in 0..QUEUED {
        let message = amqp.next().await.unwrap();
        assert!(message.body == padded(number).as_bytes(), "message {number} differs");
        amqp.ack(message.delivery().0).await;
    }
}

async fn check_dead_letter(client: &Client, published: &[Numbered]) {
    make_topic(client, "dead", 1, 3).await;
    let limited = v1::SubscriptionSpec {
        deliveries_max: Some(2),
        dead_letter_topic: "dead".into(),
        ..spec("t", SubscriptionMode::Shared)
    };
    subscribe(client, "s", limited).await.unwrap();
    assert_eq!(consume_numbers(client, "s", published.len(), Some(MIDDLE)).await, published);

    let dead_letters = read_numbers(client, "dead", 1).await;
    assert_eq!(dead_letters, [Numbered { partition: 0, offset: 0, number: MIDDLE }]);
}

/// Seeks the subscription `s` to a cold time, and starts another one there.
async fn check_times(client: &Client) {
    let messages = read_all(client, "t", 3).await;
    let time_ms = messages.iter().find(|message| number(message) == MIDDLE).unwrap().append_time_ms;
    let later = messages.iter().filter(|message| message.append_time_ms >= time_ms);
    let later = Vec::from_iter(later.map(Numbered::of));
    assert!(later.len() < messages.len());

    subscriber::seek(client, "s", From::Time(time_ms)).await.unwrap();
    assert_eq!(consume_numbers(client, "s", later.len(), None).await, later);

    let from_time =
        v1::SubscriptionSpec { topic: "t".into(), start_ms: Some(time_ms), ..Default::default() };
    subscribe(client, "late", from_time).await.unwrap();
    assert_eq!(consume_numbers(client, "late", later.len(), None).await, later);
}

/// Replaces the volume of a broker, and lets its new replica lead partition 1.
async fn lead_from_empty_volume(cluster: &Cluster, client: &Client) {
    let volume = cluster.data.path().join("weir-1");
    cluster.kill_and("weir-1", || std::fs::remove_dir_all(volume).unwrap());
    let id = eventually("a new broker joins", async || {
        refreshed(client).await.metadata.brokers.iter().map(|broker| broker.id).find(|id| *id > 3)
    })
    .await;
    in_sync(client, "t", 3).await;

    let line = format!("cluster move-leader t --partition 1 --to {id}");
    let arguments = Vec::from_iter(line.split(' '));
    eventually("the new replica leads", async || {
        let leader_id = refreshed(client).await.topic("t").unwrap().partitions[1].leader;
        if leader_id == id { Ok(()) } else { Err(run(cluster, &arguments, "")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_protocol_reads_cold_records_also_after_a_restart_and_from_a_new_replica() {
    let bucket = Bucket::create();
    let (cluster, client) = launch(archiving(3, bucket.path()).kafka().http().arg("--amqp=0"));
    let published = fill(&cluster, &client).await;

    assert_eq!(read_numbers(&client, "t", 3).await, published);
    check_kafka(&cluster, &published);
    check_queue(&cluster).await;
    check_dead_letter(&client, &published).await;
    check_times(&client).await;

    let mut events =
        read_events(&cluster.addresses("http")[0], &mut String::new(), published.len());
    events.sort_unstable();
    assert_eq!(events, Vec::from_iter(published.iter().map(|record| record.number as u32)));

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("t.backup").display().to_string();
    weir(&cluster, &["backup", &backup, "--topic", "t"]);
    weir(&cluster, &["restore", &backup, "--topic", "t", "--as", "copy"]);
    assert_eq!(read_numbers(&client, "copy", 3).await, published);
    assert_eq!(sum(&cluster, DAMAGED).await, 0.0);

    let (cluster, client) = launch(cluster.kill_all());
    assert_eq!(read_numbers(&client, "t", 3).await, published);

    lead_from_empty_volume(&cluster, &client).await;
    assert_eq!(read_numbers(&client, "t", 3).await, published);
    logs_show(&client, "t", "only partition 2 is whole on its leader's disk", |log| {
        log.start_offset == 0 && (log.partition == 2 || log.local_start_offset > 0)
    })
    .await;
}

/// Starts a broker whose topic `t` has the numbers 1,000 to 1,039 as cold records. Nobody has read
/// them, so they are in no cache.
async fn start_cold(bucket: &Bucket) -> (Cluster, Client, Vec<Numbered>) {
    let (cluster, client) = launch(archiving(1, bucket.path()).http());
    make_topic(&client, "t", 1, 1).await;
    let published = publish_numbers(&client, "t", 0, 1_000..1_040).await;
    make_cold(&client, &["t"]).await;
    make_subscription(&client, "s", "t", SubscriptionMode::Shared).await;
    (cluster, client, published)
}

/// Reads partition 0 to its end, or to the first error.
async fn read_from(
    client: &Client,
    topic: &str,
    offset: u64,
    mut take: impl FnMut(&Message),
) -> Result<(), Error> {
    let (sender, mut lists) = tokio::sync::mpsc::channel(1);
    let from = From::Offset(offset);
    tokio::spawn(consumer::read_partition(client.clone(), topic.into(), 0, from, true, sender));
    while let Some(list) = tokio::time::timeout(PATIENCE, lists.recv()).await.expect("records") {
        list?.iter().for_each(&mut take);
    }
    Ok(())
}

async fn failed_reads_are_repeated(cluster: &Cluster) {
    let failed = r#"weir_archive_requests_total{operation="get",outcome="failed"}"#;
    let failures = sum(cluster, failed).await;
    eventually("reads are repeated", async || sum(cluster, failed).await > failures + 5.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_cold_readers_wait_while_the_bucket_is_away() {
    let bucket = Bucket::create();
    let (cluster, client, mut published) = start_cold(&bucket).await;
    bucket.disconnect();

    // Unlike the client's subscriber, this stream is not opened again after an error.
    let broker = client.any_broker().await.unwrap();
    let open = futures::stream::iter([requests::open("s", "reader", 100)]);
    let mut service = SubscriberClient::new(broker.clone());
    let stream = service.streaming_pull(open.chain(futures::stream::pending())).await;
    let mut stream = stream.unwrap().into_inner();
    let mut deliveries = std::pin::pin!(async {
        let mut deliveries = Vec::<v1::ReceivedMessage>::new();
        while deliveries.len() < 45 {
            deliveries.extend(stream.message().await.unwrap().expect("it is open").messages);
        }
        deliveries
    });

    let fetch = v1::FetchRequest { topic: "t".into(), partition: Some(0), ..Default::default() };
    let refusal = Error::from(LogClient::new(broker).fetch(fetch).await.unwrap_err());
    assert!(refusal.is_unavailable() && refusal.reason() == "NOT_READ", "{refusal:?}");
    has_state(&client, ArchiveState::BucketUnreachable).await;

    let warm = publish_numbers(&client, "t", 0, 1_040..1_045).await;
    let mut fetched = Vec::new();
    read_from(&client, "t", 40, |message| fetched.push(Numbered::of(message))).await.unwrap();
    assert_eq!(fetched, warm);

    failed_reads_are_repeated(&cluster).await;
    assert!(deliveries.as_mut().now_or_never().is_none(), "the subscription did not wait");
    is_stalled_by(&client, "archive").await;

    bucket.connect();
    let deliveries = tokio::time::timeout(PATIENCE, deliveries).await.expect("it continues");
    let attempts = deliveries.iter().map(|message| (message.offset, message.delivery_attempt));
    assert_eq!(Vec::from_iter(attempts), Vec::from_iter((0..45).map(|offset| (offset, 1))));
    is_stalled_by(&client, "").await;

    published.extend(warm);
    assert_eq!(read_numbers(&client, "t", 1).await, published);
    assert_eq!(sum(&cluster, DAMAGED).await, 0.0);
}

/// Changes a digit of a number in the segments that have it.
fn damage(bucket: &Path, number: u64) {
    let digits = format!("{number:032}");
    let mut is_found = false;
    for file in files(&bucket.join("segments")) {
        let mut bytes = std::fs::read(&file).unwrap();
        if let Some(at) = bytes.windows(digits.len()).position(|part| part == digits.as_bytes()) {
            bytes[at] ^= 1;
            std::fs::write(file, bytes).unwrap();
            is_found = true;
        }
    }
    assert!(is_found, "no segment has {number}");
}

fn named_offsets(error: &str) -> Option<RangeInclusive<u64>> {
    let (_, rest) = error.split_once("(offsets ")?;
    let (first, last) = rest.split_once(')')?.0.split_once(" to ")?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_stop_at_a_damaged_segment_until_they_seek_past_it() {
    let bucket = Bucket::create();
    let (cluster, client, published) = start_cold(&bucket).await;
    damage(&bucket.path(), published[20].number);

    let mut fetched = Vec::new();
    let outcome = read_from(&client, "t", 0, |message| fetched.push(Numbered::of(message))).await;
    let error = outcome.unwrap_err();
    assert!(matches!(error, Error::Refused { code: tonic::Code::DataLoss, .. }), "{error:?}");
    let damaged = named_offsets(&error.to_string()).unwrap_or_else(|| panic!("{error}"));
    assert!(damaged.contains(&20), "{error}");
    assert!(published[..*damaged.start() as usize].starts_with(&fetched), "{fetched:?}");
    assert!(sum(&cluster, DAMAGED).await > 0.0);

    let mut consumer = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    let error = loop {
        match tokio::time::timeout(PATIENCE, consumer.next()).await.expect("an error").unwrap() {
            Ok(delivered) => {
                assert!(delivered.message.offset < *damaged.start(), "the damage was skipped");
                delivered.ack();
            }
            Err(error) => break error,
        }
    };
    assert_eq!(named_offsets(&error.to_string()), Some(damaged.clone()), "{error}");
    consumer.close().await;
    is_stalled_by(&client, "damage").await;

    let intact = &published[*damaged.end() as usize + 1..];
    subscriber::seek(&client, "s", From::Offset(intact[0].offset)).await.unwrap();
    assert_eq!(consume_numbers(&client, "s", intact.len(), None).await, intact);
    is_stalled_by(&client, "").await;
}

/// The smallest disk and the smallest memory limit that a broker accepts.
const DISK_MIB: u32 = 512;
const MEMORY_MIB: u32 = 512;
const LARGE_BYTES: usize = 512 << 10;
const LARGE_RECORDS: u64 = 10 * ((DISK_MIB as u64) << 20) / LARGE_BYTES as u64;

/// Publishes values that begin with their offsets, and continue with `filler`.
async fn publish_backlog(client: &Client, filler: &[u8], count: u64) {
    let producer = Producer::open(client, "backlog", Default::default()).await.unwrap();
    for offset in 0..count {
        let value = [&offset.to_be_bytes()[..], filler].concat();
        let record = Record { value: Some(value.into()), ..Default::default() };
        assert_eq!(send_once_it_fits(&producer, record).await, offset);
    }
}

/// Returns the record's offset.
async fn send_once_it_fits(producer: &Producer, record: Record) -> u64 {
    let outcome = eventually("the disks have space", async || {
        match producer.send(record.clone()).await.unwrap().await {
            Err(error) if error.reason() == "DISK_FULL" => Err(error),
            outcome => Ok(outcome),
        }
    });
    outcome.await.unwrap().offset
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root: make archive"]
async fn records_without_a_local_limit_leave_a_disk_that_fills_up() {
    let bucket = Bucket::create();
    let builder = Cluster::builder().brokers(1).arg("--archive").arg(bucket.path());
    let _disk = SmallDisk::mount(builder.data.path().to_owned(), DISK_MIB);
    let (_cluster, client) = launch(builder.arg("--archive-interval=1s"));
    make_topic(&client, "backlog", 1, 1).await;

    let twice_the_disk = LARGE_RECORDS / 5;
    let filler = Vec::from_iter((8..LARGE_BYTES).map(|_| fastrand::u8(..)));
    publish_backlog(&client, &filler, twice_the_disk).await;

    let mut offsets = Vec::new();
    read_from(&client, "backlog", 0, |message| offsets.push(message.offset)).await.unwrap();
    assert_eq!(offsets, Vec::from_iter(0..twice_the_disk));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root: make archive"]
async fn a_disk_that_fills_up_with_many_small_partitions_starts_their_uploads() {
    let bucket = Bucket::create();
    let builder = Cluster::builder().brokers(1).arg("--archive").arg(bucket.path());
    let _disk = SmallDisk::mount(builder.data.path().to_owned(), DISK_MIB);
    let (_cluster, client) = launch(builder.arg("--archive-interval=1s"));
    // No partition gets enough for a segment of its own accord.
    make_topic(&client, "backlog", 100, 1).await;

    let producer = Producer::open(&client, "backlog", Default::default()).await.unwrap();
    let value = Vec::from_iter((0..LARGE_BYTES).map(|_| fastrand::u8(..)));
    for number in 0..LARGE_RECORDS / 9 {
        let key = Some(number.to_string().into());
        send_once_it_fits(
            &producer,
            Record { key, value: Some(value.clone().into()), ..Default::default() },
        )
        .await;
    }

    let partitions = client.describe(&["backlog".to_owned()]).await.unwrap();
    assert_eq!(partitions.iter().map(|at| at.high_watermark).sum::<u64>(), LARGE_RECORDS / 9);
    assert!(partitions.iter().any(|at| at.cold_end_offset > Some(0)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and some minutes: make archive"]
async fn a_backlog_of_ten_times_the_disk_is_consumed_within_the_smallest_memory() {
    let brokers: u32 = setting("BROKERS", 1);
    let names = Vec::from_iter((0..brokers).map(|index| format!("weir-{index}")));
    let bucket = Bucket::create();
    let builder = Cluster::builder().brokers(brokers).kafka().arg("--amqp=0");
    let builder = builder.env("WEIR_MEMORY_LIMIT", format!("{MEMORY_MIB}Mi"));
    let builder = builder.arg("--archive").arg(bucket.path());
    let builder = builder.args(["--archive-interval=1s", "--archive-history=1m"]);

    let data = builder.data.clone();
    let mount = |name: &String| {
        let folder = if brokers == 1 { data.path().to_owned() } else { data.path().join(name) };
        SmallDisk::mount(folder, DISK_MIB)
    };
    let _disks = Vec::from_iter(names.iter().map(mount));
    let (cluster, client) = launch(builder);

    // A broker that was started again would have forgotten its peak.
    let processes = Vec::from_iter(names.iter().map(|name| cluster.process(name).unwrap()));
    let mut begun = Instant::now();
    let mut end_phase = |phase: &str| {
        let peaks = Vec::from_iter(processes.iter().map(|process| process.peak_mib() as u32));
        let mib = 10 * DISK_MIB;
        println!("{phase}: {mib} MiB in {:.0?}; peak RSS so far {peaks:?} MiB", begun.elapsed());
        assert!(processes.iter().all(|process| process.runs()), "a broker has ended");
        assert!(peaks.iter().all(|peak| *peak < MEMORY_MIB), "{phase}: {peaks:?} MiB");
        begun = Instant::now();
    };

    connect_amqp(&cluster).await.declare("backlog", &[]).await.unwrap();
    alter_topic(&client, "backlog", |spec| spec.local_retention_bytes = Some(32 << 20)).await;
    let filler = Vec::from_iter((8..LARGE_BYTES).map(|_| fastrand::u8(..)));
    let is_value =
        |offset: u64, value: &[u8]| value[..8] == offset.to_be_bytes() && value[8..] == filler[..];
    publish_backlog(&client, &filler, LARGE_RECORDS).await;
    logs_show(&client, "backlog", "nine tenths are cold", |log| {
        log.start_offset == 0 && log.local_start_offset >= LARGE_RECORDS / 10 * 9
    })
    .await;
    end_phase("publishing");

    let mut count = 0;
    let check = |message: &Message| {
        assert_eq!(message.offset, count);
        assert!(is_value(count, message.record.value.as_deref().unwrap()), "{count} differs");
        count += 1;
    };
    read_from(&client, "backlog", 0, check).await.unwrap();
    assert_eq!(count, LARGE_RECORDS);
    end_phase("gRPC");

    let listed = kcat(&cluster, "-t backlog -X check.crcs=true", "%o %S\n");
    let expected = (0..LARGE_RECORDS).map(|offset| format!("{offset} {LARGE_BYTES}"));
    assert!(expected.eq(listed.lines()), "Kafka has read {} records", listed.lines().count());
    end_phase("Kafka");

    let mut amqp = connect_amqp(&cluster).await;
    amqp.consume("backlog", 32).await.unwrap();
    for offset in 0..LARGE_RECORDS {
        let message = amqp.next().await.unwrap();
        assert!(is_value(offset, &message.body), "{offset} differs");
        amqp.ack(message.delivery().0).await;
    }
    eventually_is("the queue is empty", 0, async || {
        backlog(&client, "backlog", &["backlog"]).await
    })
    .await;
    end_phase("AMQP");
    assert_eq!(sum(&cluster, DAMAGED).await, 0.0);
}
