//! Scenarios that all clients play with Weir and with Kafka.

use super::Skill::{AllCodecs, Membership, NewProtocol, Recreation};
use super::system::System;
use super::{KEYS, Log, PARTITIONS, Program, Topic};
use super::{adapters, assert_complete, have_read, probe};
use crate::clients::is_selected;
use crate::cluster;
use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::time::Duration;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep_until, timeout};
use weir_harness::{PATIENCE, eventually_is, setting};
use weir_proto::v1;

/// The codecs, in the order of their numbers.
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

impl Topic {
    fn join(&mut self, adapter: &Path, assignor: &str, owners: &Owners) -> Program {
        self.variables.insert("KAFKA_OWNERS_FILE", owners.0.path().display().to_string());
        self.run(adapter, "consume", &[&self.name, assignor])
    }
}

/// A file in which members note each partition that they receive or give up.
struct Owners(NamedTempFile);

impl Owners {
    fn new() -> Self {
        Self(NamedTempFile::new().unwrap())
    }

    fn text(&self) -> String {
        std::fs::read_to_string(&self.0).unwrap()
    }

    /// Returns the partitions that have an owner. Panics if one has ever had two.
    fn owned(&self) -> BTreeSet<u32> {
        let (text, mut owned) = (self.text(), BTreeSet::new());
        for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let partition = line[2..].parse().unwrap();
            if line.starts_with('+') {
                assert!(owned.insert(partition), "{partition} has two owners:\n{text}");
            } else {
                owned.remove(&partition);
            }
        }
        owned
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the clients of Kafka: make kafka-clients"]
async fn every_client_reads_what_every_client_wrote_with_every_codec() {
    let system = System::start().await;
    let topic = system.new_topic(PARTITIONS).await;
    let (mut log, mut count, mut written) = (Log::new(), 0, vec![]);
    let (all, able) = (adapters(&[]), adapters(&[AllCodecs]));
    let limited: Vec<_> = all.iter().filter(|adapter| !able.contains(adapter)).cloned().collect();
    for (codecs, writers, readers) in [(0..2, &all, &limited), (2..5, &able, &able)] {
        for (adapter, codec) in writers.iter().flat_map(|a| codecs.clone().map(move |c| (a, c))) {
            topic.write(adapter, CODECS[codec], count..count + 1_000).await;
            written.push((adapter, codec, count));
            count += 1_000;
        }
        let stored;
        (log, stored) = topic.stored().await;
        assert_complete(&log, count);
        for &(adapter, codec, first) in &written {
            // a client does not compress a batch that would grow
            let mut of_codec = stored.range((codec, first)..(codec, first + 1_000));
            assert!(of_codec.next().is_some(), "{adapter:?} stored no {}", CODECS[codec]);
        }
        for adapter in readers {
            topic.read(adapter, &[], &log).await;
        }
    }
    let Some(weir) = &system.weir else { return };
    assert!(weir.log(&topic.name).await == log, "Weir's client reads other records");
    // kcat adds no header
    let filter = "key == '7' || 'key' in headers && headers.key == '8'".into();
    let has_header =
        |value: u64| !written[value as usize / 1_000].0.to_string_lossy().contains("/kafka-kcat/");
    log.retain(|_, value| *value % KEYS == 7 || *value % KEYS == 8 && has_header(*value));
    let spec = cluster::spec(&topic.name, v1::SubscriptionMode::Shared);
    weir.subscribe(v1::SubscriptionSpec { filter, ..spec }).await;
    assert!(weir.pull(&topic.name, log.len()).await == log, "the filter selects other records");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the clients of Kafka: make kafka-clients"]
async fn each_member_of_a_group_continues_at_the_offsets_that_its_predecessor_committed() {
    let (system, all, newer) = (System::start().await, adapters(&[]), adapters(&[NewProtocol]));
    let topic = system.new_topic(PARTITIONS).await;
    let members = all.iter().map(|a| (a, "range")).chain(newer.iter().map(|a| (a, "consumer")));
    for ((adapter, assignor), first) in
        members.clone().chain(members.take(1)).zip((0..).step_by(300))
    {
        topic.write(&all[0], "none", first..first + 300).await;
        let (mut new, _) = topic.stored().await;
        new.retain(|_, value| *value >= first);
        topic.read(adapter, &[&topic.name, assignor], &new).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the clients of Kafka: make kafka-clients"]
async fn a_running_producer_and_consumer_continue_in_a_topic_that_is_created_again() {
    let system = System::start().await;
    for adapter in adapters(&[Recreation]) {
        let topic = system.new_topic(PARTITIONS).await;
        let mut producer = topic.run(&adapter, "produce", &["none"]);
        let consumer = topic.run(&adapter, "consume", &[]);
        // A consumer may keep its offsets, so each topic is longer than its predecessor.
        for values in [0..90, 90..390, 390..1_290] {
            if values.start > 0 {
                probe(&["recreate", &topic.bootstrap, &topic.name]).await;
            }
            producer.send(values.clone()).await;
            let has_read = async || consumer.printed.lock().unwrap().values().max().copied();
            eventually_is("the consumer has the last record", Some(values.end - 1), has_read).await;
            let stored = async || topic.stored().await.0.len();
            eventually_is("the records are stored", values.count(), stored).await;
        }
        producer.finish().await;
        consumer.finish().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the clients of Kafka: make kafka-clients"]
async fn a_static_member_is_replaced_without_a_rebalance_and_its_predecessor_is_fenced() {
    let system = System::start().await;
    for adapter in adapters(&[Membership]) {
        let mut topic = system.new_topic(2).await;
        let mut join = async |instance: &str, partitions| {
            topic.variables.insert("KAFKA_INSTANCE", instance.to_owned());
            let owners = Owners::new();
            let member = topic.join(&adapter, "range", &owners);
            eventually_is("it has partitions", partitions, async || owners.owned().len()).await;
            (member, owners)
        };
        let (_witness, witnessed) = join("witness", 2).await;
        let (mut first, own) = join("replaced", 1).await;
        eventually_is("the witness has the other", 1, async || witnessed.owned().len()).await;
        let before = witnessed.text();
        first.child.kill().await.unwrap();
        let (mut second, restarted) = join("replaced", 1).await;
        assert_eq!(restarted.owned(), own.owned());
        let _third = join("replaced", 1).await;
        let _input = second.child.stdin.take(); // `wait` would close it
        assert!(!timeout(PATIENCE, second.child.wait()).await.unwrap().unwrap().success());
        assert_eq!(witnessed.text(), before, "the group has rebalanced");
    }
}

/// In a group of `MEMBERS`, `CHANGES` members join or leave, at most one each second. Returns the
/// longest time from a change until a partition was assigned and all had owners.
async fn change_members(system: &System, adapter: &Path, assignor: &str) -> Duration {
    let count = setting::<usize>("MEMBERS", 2);
    let (mut topic, owners) = (system.new_topic(3 * count as u32).await, Owners::new());
    let mut members: VecDeque<_> =
        (0..count).map(|_| topic.join(adapter, assignor, &owners)).collect();
    let owned = async || owners.owned().len();
    eventually_is("all partitions have owners", 3 * count, owned).await;
    let mut longest = Duration::ZERO;
    for change in 0..setting::<u64>("CHANGES", 4) {
        let (begun, before) = (Instant::now(), owners.text().len());
        match change % 2 {
            0 => members.push_back(topic.join(adapter, assignor, &owners)),
            _ => members.pop_front().unwrap().finish().await,
        }
        let has_moved = async || owners.text()[before..].contains('+');
        eventually_is("a partition is assigned", true, has_moved).await;
        eventually_is("all partitions have owners", 3 * count, owned).await;
        longest = longest.max(begun.elapsed());
        sleep_until(begun + Duration::from_secs(1)).await;
    }
    topic.write(adapter, "none", 0..300).await;
    have_read(members.make_contiguous(), &topic.stored().await.0).await;
    eventually_is("all partitions have owners", 3 * count, owned).await;
    longest
}

/// The groups of the `ASSIGNORS` of one client run at the same time.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the clients of Kafka: make kafka-clients"]
async fn no_partition_has_two_owners_while_members_join_and_leave() {
    let system = &System::start().await;
    for adapter in &adapters(&[Membership, NewProtocol]) {
        let is_librdkafka = adapter.to_string_lossy().contains("/kafka-python");
        let is_used = |a: &&str| is_selected("ASSIGNORS", a) && !(is_librdkafka && *a == "sticky");
        let assignors = ["range", "sticky", "cooperative-sticky", "consumer"].into_iter();
        let groups = assignors.filter(is_used).map(|assignor| async move {
            let longest = change_members(system, adapter, assignor).await;
            println!("{assignor}: a change took up to {longest:.1?}");
        });
        futures::future::join_all(groups).await;
    }
}
