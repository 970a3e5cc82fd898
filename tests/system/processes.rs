//! Real processes on loopback: `weir serve --brokers 3` with killed brokers and removed folders. A
//! checker reads all records at the end.

use crate::cluster::writer::{Writer, check};
use crate::cluster::{
    empty, good, in_sync, metadata_shows, start, start_with_partitions, subscribe,
};
use std::collections::HashMap;
use std::time::Duration;
use weir_client::{Client, Record};
use weir_harness::stats::median;
use weir_harness::{Cluster, PATIENCE, requests};
use weir_proto::v1;

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_record_is_lost_when_brokers_are_killed_one_after_the_other() {
    let (cluster, client) = start_with_partitions(3, 6).await;
    // With KILLS, the gaps are measured under full load, and leaders have time to move back.
    let measured = std::env::var("KILLS").ok().and_then(|v| v.parse().ok());
    let (writer, interval) = match measured {
        Some(_) => (Writer::start_paced(&client, "t", Duration::ZERO).await, 3_500),
        None => (Writer::start_on(&client, "t").await, 0),
    };
    let (kills, mut gaps) = (measured.unwrap_or(30), Vec::new());
    for at in 0..kills {
        let name = ["weir-0", "weir-1", "weir-2"][at % 3];
        let before = cluster.process(name);
        writer.surge().await;
        writer.take_gap();
        cluster.kill(name);
        tokio::time::sleep(Duration::from_millis(interval)).await;
        cluster.started_again(name, before).await;
        cluster.ready(at % 3).await;
        gaps.push(writer.take_gap());
    }
    let (seen, unknown) = writer.finish().await;
    println!("{kills} kills, {} records acknowledged, {unknown} unknown", seen.acknowledged());
    assert!(seen.acknowledged() > 1_000);
    check(&client, "t", 6, &seen).await;
    let gaps = || gaps.iter().map(|gap| gap.as_secs_f64() * 1e3);
    println!("figure: longest pause after a kill, median | {:.0} ms", median(gaps()).unwrap());
    println!("figure: longest pause after a kill, worst | {:.0} ms", gaps().fold(0.0, f64::max));
    println!("figure: acknowledged records | {}", seen.acknowledged());
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_records_survive_when_all_brokers_are_killed_at_once() {
    let (cluster, client) = empty(3);
    let writer = Writer::start(&client, "t", 3).await;
    for _ in 0..3 {
        writer.surge().await;
        ["weir-0", "weir-1", "weir-2"].into_iter().for_each(|name| cluster.kill(name));
        for at in 0..3 {
            cluster.ready(at).await;
        }
    }
    let (seen, unknown) = writer.finish().await;
    println!("3 times all killed, {} records acknowledged, {unknown} unknown", seen.acknowledged());
    assert!(seen.acknowledged() > 1_000);
    check(&client, "t", 3, &seen).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_folder_is_removed_is_rebuilt_from_the_others() {
    let (cluster, client) = start_with_partitions(3, 3).await;
    let writer = Writer::start_on(&client, "t").await;
    writer.surge().await;
    lose_volume(&cluster, "weir-1");
    replaced(&client, "t", 2).await;
    // the rebuilt broker and one other are a majority, so their data must be complete
    cluster.kill("weir-2");
    writer.surge().await;
    let (seen, unknown) = writer.finish().await;
    println!("rebuilt; {} records acknowledged, {unknown} unknown", seen.acknowledged());
    check(&client, "t", 3, &seen).await;
}

/// Waits until another broker has replaced a broker, with all its replicas.
async fn replaced(client: &Client, topic: &str, old: u64) {
    metadata_shows(client, "it is replaced", |known| {
        let ids: Vec<u64> = known.metadata.brokers.iter().map(|b| b.id).collect();
        let whole =
            |p: &v1::Partition| p.settled && !p.replicas.contains(&old) && p.replicas.len() == 3;
        let all = known.topic(topic).is_some_and(|t| t.partitions.iter().all(whole));
        ids.len() == 3 && !ids.contains(&old) && all
    })
    .await;
}

/// The metadata starts with the brokers that formed the cluster. A broker that joins later must
/// accept messages from their successors.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_survives_the_replacement_of_all_brokers_that_formed_it() {
    let (cluster, client) = start_with_partitions(3, 3).await;
    // each broker receives all data again, at a limited rate
    let writer = Writer::start_on(&client, "t").await;
    for name in ["weir-0", "weir-1", "weir-2", "weir-1"] {
        writer.surge().await;
        let id = |c: &weir_client::Cluster| {
            c.metadata.brokers.iter().find(|b| b.name == name).map_or(0, |b| b.id)
        };
        let old = id(&client.cluster());
        lose_volume(&cluster, name);
        metadata_shows(&client, "it has another id", |now| ![0, old].contains(&id(now))).await;
        // the broker must find the members again that it met while it joined
        cluster.kill(name);
        replaced(&client, "t", old).await;
    }
    let (seen, unknown) = writer.finish().await;
    println!("four volumes lost; {} records acknowledged, {unknown} unknown", seen.acknowledged());
    in_sync(&client, "t", 3).await;
    check(&client, "t", 3, &seen).await;
}

/// Kills a broker, and removes its folder before it is started again.
fn lose_volume(cluster: &Cluster, name: &str) {
    let folder = cluster.data.path().join(name);
    cluster.kill_and(name, || std::fs::remove_dir_all(folder).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_broker_keeps_messages_and_cursors_across_a_restart() {
    let (cluster, client) = start(1).await;
    let spec =
        v1::SubscriptionSpec { topic: "t".into(), from_earliest: true, ..Default::default() };
    subscribe(&client, "s", spec).await.unwrap();
    good(&cluster, &["publish", "t"], "one\ntwo\nthree\n");
    assert_eq!(
        good(&cluster, &["consume", "--subscription", "s", "--max", "2", "-o", "raw"], ""),
        "one\ntwo\n"
    );
    let cluster = cluster.stop().start();
    assert_eq!(
        good(&cluster, &["consume", "--subscription", "s", "--max", "1", "-o", "raw"], ""),
        "three\n"
    );
    assert_eq!(
        good(
            &cluster,
            &["consume", "--topic", "t", "--from", "earliest", "--max", "3", "-o", "raw"],
            ""
        ),
        "one\ntwo\nthree\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_refused_with_their_reason() {
    let (cluster, client) = start(1).await;
    let channel = client.channel(&cluster.servers).unwrap();
    let mut publisher = v1::publisher_client::PublisherClient::new(channel.clone())
        .max_encoding_message_size(64 << 20);
    let publish = |topic: &str, partition: u32, bytes: usize| v1::PublishRequest {
        topic: topic.to_owned(),
        partition: Some(partition),
        messages: vec![v1::Message { value: Some(vec![7; bytes].into()), ..Default::default() }],
        ..Default::default()
    };
    let mut codes = Vec::new();
    for request in [
        publish("", 0, 1),
        publish("../x", 0, 1),
        publish("nope", 0, 1),
        publish("t", 9, 1),
        publish("t", 0, 2 << 20),
    ] {
        codes.push(publisher.publish(request).await.unwrap_err().code());
    }
    use tonic::Code::{InvalidArgument, NotFound, OutOfRange};
    assert_eq!(codes, [InvalidArgument, InvalidArgument, NotFound, NotFound, InvalidArgument]);
    // a valid batch without a producer id is acknowledged, and stored once
    let answer = tokio::time::timeout(PATIENCE, publisher.publish(publish("t", 0, 1))).await;
    assert_eq!(answer.expect("an answer").unwrap().into_inner().base_offset, 0);
    let mut log = v1::log_client::LogClient::new(channel.clone());
    let fetch =
        v1::FetchRequest { topic: "t".into(), offset: 5, partition: Some(0), ..Default::default() };
    let status = log.fetch(fetch).await.unwrap_err();
    assert_eq!(status.code(), OutOfRange);
    assert!(status.message().contains("0 to 1"), "{}", status.message());
    // a batch with a wrong checksum is refused on the stream, and the stream remains open
    let good = weir_records::encode(
        &[Record { value: Some("x".into()), ..Default::default() }],
        Default::default(),
        None,
    )
    .unwrap();
    let mut bad = good.to_vec();
    *bad.last_mut().unwrap() ^= 1;
    let batch = |id, bytes: Vec<u8>| requests::batch(id, "t", bytes.into());
    let requests = futures::stream::iter([batch(1, bad), batch(2, good.to_vec())]);
    let mut acks = publisher.publish_stream(requests).await.unwrap().into_inner();
    let mut outcomes = HashMap::new();
    while let Some(ack) = acks.message().await.unwrap() {
        outcomes.insert(ack.id, ack.outcome.unwrap());
    }
    let v1::publish_ack::Outcome::Error(error) = &outcomes[&1] else { panic!("{outcomes:?}") };
    assert_eq!((error.reason.as_str(), error.code), ("BATCH", InvalidArgument as i32));
    assert_eq!(outcomes[&2], v1::publish_ack::Outcome::BaseOffset(1));
}

/// Sends invalid batches and names. The state does not change, each input is
/// counted, and the memory does not grow.
#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_invalid_requests_are_refused_and_counted_and_use_no_memory() {
    let (cluster, client) = start(1).await;
    let number = async |name| cluster.metric(0, name).await;
    let record = Record { value: Some(vec![7; 100_000].into()), ..Default::default() };
    let good = weir_records::encode(&[record], Default::default(), None).unwrap().to_vec();
    let broken = |at: usize, byte: u8| {
        let mut bad = good.clone();
        bad[at] ^= byte;
        weir_records::seal(&mut bad);
        bad
    };
    // wrong record count, last offset delta, codec, length and magic; a truncated batch, and an
    // empty one
    let mut bad = vec![broken(60, 1), broken(26, 1), broken(22, 7), broken(11, 1), broken(16, 1)];
    bad.extend([good[..40].to_vec(), good[..good.len() - 1].to_vec(), Vec::new()]);
    let channel = client.channel(&cluster.servers).unwrap();
    let mut publisher = v1::publisher_client::PublisherClient::new(channel);
    let (before, rejected) =
        (number("process_resident_memory_bytes").await, number("weir_rejected_total").await);
    let batches: Vec<Vec<u8>> = bad.iter().cycle().take(4_000).cloned().collect();
    let requests = batches
        .into_iter()
        .enumerate()
        .map(|(id, batch)| requests::batch(id as u64, "t", batch.into()));
    let mut acks =
        publisher.publish_stream(futures::stream::iter(requests)).await.unwrap().into_inner();
    let mut refused = 0;
    while let Some(ack) = acks.message().await.unwrap() {
        let Some(v1::publish_ack::Outcome::Error(error)) = ack.outcome else { panic!("{ack:?}") };
        assert!(error.code == tonic::Code::InvalidArgument as i32, "{error:?}");
        refused += 1;
    }
    assert_eq!(refused, 4_000);
    for name in ["", "../x", "a\0b", &"x".repeat(300), "a@b", "a/b/c"] {
        for _ in 0..100 {
            let messages = vec![v1::Message::default()];
            let request = requests::publish(name, messages);
            assert_eq!(
                publisher.publish(request).await.unwrap_err().code(),
                tonic::Code::InvalidArgument,
                "{name:?}"
            );
        }
    }
    let after = number("process_resident_memory_bytes").await;
    assert!(after - before < 96e6, "memory went from {before} to {after}");
    assert_eq!(number("weir_rejected_total").await - rejected, 4_600.0);
    let status = client.describe(&["t".to_owned()]).await.unwrap();
    assert_eq!(status[0].high_watermark, 0, "nothing was appended");
}
