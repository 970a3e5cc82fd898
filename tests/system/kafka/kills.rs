//! All clients write and read at the same time, each in a topic of its own, while leaders are
//! killed.

use super::Skill::{Idempotence, NewProtocol};
use super::system::System;
use super::{ADAPTERS, PARTITIONS, Program, Topic, assert_complete, have_read};
use crate::clients::{built, selected};
use crate::cluster;
use futures::future::join_all;
use std::time::Duration;
use weir_harness::{eventually_is, setting};
use weir_proto::v1;

/// Each producer gets its input in this many steps for each kill, which happens after half of them.
const STEPS: u64 = 100;

/// A producer and a group of two members.
struct Stream {
    adapter: &'static str,
    topic: Topic,
    producer: Program,
    members: [Program; 2],
    step_records: u64,
    sent: u64,
    lost_leaders: u64,
}

impl Stream {
    async fn send(&mut self, records: u64) {
        self.producer.send(self.sent..self.sent + records).await;
        self.sent += records;
    }

    async fn check(self, system: &System) {
        println!("{}: {} records, {} leaders killed", self.adapter, self.sent, self.lost_leaders);
        self.producer.finish().await;
        let (log, _) = self.topic.stored().await;
        assert_complete(&log, self.sent);
        have_read(&self.members, &log).await;
        if let Some(weir) = &system.weir {
            let pulled = weir.pull(&self.topic.name, log.len()).await;
            assert!(pulled == log, "the subscription has other records");
        }
        join_all(self.members.map(Program::finish)).await;
    }
}

/// Starts the selected clients, and waits until their groups read.
async fn start(system: &System, kills: u64) -> Vec<Stream> {
    let mut streams = Vec::new();
    let selected = selected(ADAPTERS.map(|(name, _)| name));
    for (adapter, skills) in ADAPTERS.into_iter().filter(|(name, _)| selected.contains(name)) {
        let reader = built(adapter);
        let writer = match skills.contains(&Idempotence) {
            true => reader.clone(),
            false => built("kafka-kcat"),
        };
        let topic = system.new_topic(PARTITIONS).await;
        if let Some(weir) = &system.weir {
            weir.subscribe(cluster::spec(&topic.name, v1::SubscriptionMode::Shared)).await;
        }
        // these are the newest of Java and librdkafka, and franz-go
        let records = if skills.contains(&NewProtocol) { 1_000_000 } else { 60_000 };
        let mut stream = Stream {
            adapter,
            members: [(); 2].map(|()| topic.run(&reader, "consume", &[&topic.name, "range"])),
            producer: topic.run(&writer, "produce", &["gzip"]),
            topic,
            step_records: setting::<u64>("RECORDS", records).div_ceil(STEPS * kills),
            sent: 0,
            lost_leaders: 0,
        };
        stream.send(3_000).await;
        let has_read = |member: &Program| !member.printed.lock().unwrap().is_empty();
        eventually_is(adapter, true, async || stream.members.iter().any(has_read)).await;
        streams.push(stream);
    }
    streams
}

/// Gives each producer half of its input for one kill.
async fn feed(streams: &mut [Stream]) {
    for _ in 0..STEPS / 2 {
        tokio::time::sleep(Duration::from_millis(5)).await;
        join_all(streams.iter_mut().map(|stream| stream.send(stream.step_records))).await;
    }
}

/// Each topic loses a leader at least `KILLS` times, while at least `RECORDS` are written to it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the clients of Kafka: make kafka-clients"]
async fn killed_leaders_neither_lose_nor_repeat_records_for_a_group_and_a_subscription() {
    let system = System::start().await;
    // Kafka needs about 10 s to replace each killed leader
    let kills = setting("KILLS", if system.weir.is_some() { 20 } else { 3 });
    let mut streams = start(&system, kills).await;
    let fewest = |streams: &[Stream]| {
        let stream = streams.iter().min_by_key(|stream| stream.lost_leaders)?;
        (stream.lost_leaders < kills).then(|| (stream.topic.name.clone(), stream.lost_leaders))
    };
    while let Some((topic, lost)) = fewest(&streams) {
        let leaders = system.leaders().await;
        let victim = leaders[&topic][lost as usize % PARTITIONS as usize];
        feed(&mut streams).await;
        tokio::join!(system.kill(victim), feed(&mut streams));
        for stream in &mut streams {
            stream.lost_leaders += u64::from(leaders[&stream.topic.name].contains(&victim));
        }
    }
    system.leaders().await;
    for stream in streams {
        stream.check(&system).await;
    }
}
