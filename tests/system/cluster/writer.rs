//! Load with a recorded history, which is compared with the stored records at the end.

use super::{make_topic, read};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use weir_checker::{Event, History, Log, RecordPosition, Report};
use weir_client::producer::{Options, Producer};
use weir_client::{Client, Record};
use weir_harness::{PATIENCE, eventually};

/// Offered and acknowledged records, each identified by key and number.
pub(crate) type Seen = History<(u32, u64)>;

/// Usual pause after twenty records of a key. It leaves the processors to other tests.
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Writer {
    /// Time until which the writer does not pause.
    surge_end: Arc<Mutex<Instant>>,
    stop: Arc<AtomicBool>,
    seen: Arc<Mutex<Seen>>,
    /// Last acknowledgement of each key, and the longest gap between two of them.
    last_ack: Arc<Mutex<HashMap<u32, (Instant, Duration)>>>,
    unknown: Arc<AtomicU64>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Writer {
    /// Creates a topic with three replicas and writes to it. Records have twelve keys, each in
    /// order, and values `key-number`, padded to 1 KiB.
    pub(crate) async fn start(client: &Client, topic: &str, partitions: u32) -> Self {
        make_topic(client, topic, partitions, 3).await;
        Self::start_on(client, topic).await
    }

    /// Writes to an existing topic.
    pub(crate) async fn start_on(client: &Client, topic: &str) -> Self {
        Self::start_paced(client, topic, PAUSE).await
    }

    /// Writes to an existing topic, with a pause after each twenty records of a key.
    pub(crate) async fn start_paced(client: &Client, topic: &str, pause: Duration) -> Self {
        let mut writer = Self {
            surge_end: Arc::new(Mutex::new(Instant::now())),
            stop: Arc::default(),
            seen: Arc::default(),
            last_ack: Arc::default(),
            unknown: Arc::default(),
            tasks: Vec::new(),
        };
        let producer = Producer::open(client, topic, Options::default()).await.unwrap();
        for key in 0..12 {
            let (producer, seen, stop) =
                (producer.clone(), writer.seen.clone(), writer.stop.clone());
            let (last_ack, unknown) = (writer.last_ack.clone(), writer.unknown.clone());
            let surge_end = writer.surge_end.clone();
            writer.tasks.push(tokio::spawn(async move {
                let mut number = 0u64;
                while !stop.load(Ordering::Relaxed) {
                    let mut under_way = Vec::new();
                    for _ in 0..20 {
                        let name = (key, number);
                        number += 1;
                        seen.lock()
                            .unwrap()
                            .push(Event::Offered { producer: key.into(), value: name });
                        let mut value = format!("{key}-{}", name.1).into_bytes();
                        value.resize(1024, b' ');
                        let record = Record {
                            key: Some(format!("k{key}").into()),
                            value: Some(value.into()),
                            ..Default::default()
                        };
                        under_way.push((name, producer.send(record).await.unwrap()));
                    }
                    for (name, outcome) in under_way {
                        match outcome.await {
                            Ok(at) => {
                                let at =
                                    RecordPosition { partition: at.partition, offset: at.offset };
                                seen.lock().unwrap().push(Event::Acked { value: name, at });
                                let mut all = last_ack.lock().unwrap();
                                let last =
                                    all.entry(key).or_insert((Instant::now(), Duration::ZERO));
                                last.1 = last.1.max(last.0.elapsed());
                                last.0 = Instant::now();
                            }
                            other => {
                                if unknown.fetch_add(1, Ordering::Relaxed) == 0 {
                                    println!("the first record that failed: {other:?}");
                                }
                            }
                        }
                    }
                    let surges = Instant::now() < *surge_end.lock().unwrap();
                    tokio::time::sleep(if surges { Duration::ZERO } else { pause }).await;
                }
            }));
        }
        writer
    }

    /// Writes without pauses, so that a fault right after the call meets records in flight.
    pub(crate) async fn surge(&self) {
        self.surge_for(PATIENCE);
        self.wait_for_acks(2_000).await;
        self.surge_for(Duration::from_millis(300));
    }

    /// Writes without pauses for some time.
    pub(crate) fn surge_for(&self, time: Duration) {
        *self.surge_end.lock().unwrap() = Instant::now() + time;
    }

    /// Returns the longest gap between two acknowledgements of one key since the last call. Each
    /// partition whose leader was killed contributes to it.
    pub(crate) fn take_gap(&self) -> Duration {
        let mut all = self.last_ack.lock().unwrap();
        let gap =
            all.values().map(|(last, gap)| last.elapsed().max(*gap)).max().unwrap_or_default();
        all.values_mut().for_each(|(_, gap)| *gap = Duration::ZERO);
        gap
    }

    /// Returns the number of acknowledged records.
    pub(crate) fn acknowledged(&self) -> usize {
        self.seen.lock().unwrap().acknowledged()
    }

    /// Waits until `more` records are acknowledged.
    pub(crate) async fn wait_for_acks(&self, more: usize) {
        let before = self.acknowledged();
        eventually("more records are acknowledged", async || match self.acknowledged() - before {
            count if count < more => Err(count),
            _ => Ok(()),
        })
        .await;
    }

    /// Stops immediately without waiting for records in flight, because the brokers are down.
    pub(crate) async fn abandon(self) -> Seen {
        self.tasks.iter().for_each(tokio::task::JoinHandle::abort);
        // A running task offers further records until it next waits.
        for task in self.tasks {
            let _ = task.await;
        }

        std::mem::take(&mut *self.seen.lock().unwrap())
    }

    pub(crate) async fn finish(self) -> (Seen, u64) {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        let seen = std::mem::take(&mut *self.seen.lock().unwrap());
        (seen, self.unknown.load(Ordering::Relaxed))
    }
}

/// Reads all partitions from the beginning and compares them with the history.
pub(crate) async fn check(client: &Client, topic: &str, partitions: u32, seen: &Seen) {
    report(client, topic, partitions, seen).await.assert_clean();
}

pub(crate) async fn report(
    client: &Client,
    topic: &str,
    partitions: u32,
    seen: &Seen,
) -> Report<(u32, u64)> {
    let mut logs = Vec::new();
    for partition in 0..partitions {
        let mut records = Vec::new();
        read(client, topic, partition, |message| {
            assert_eq!(message.offset, records.len() as u64, "offsets have gaps");
            let value = message.record.value.unwrap();
            let (key, number) =
                std::str::from_utf8(&value).unwrap().trim_end().split_once('-').unwrap();
            records.push((message.offset, (key.parse().unwrap(), number.parse().unwrap())));
        })
        .await;
        logs.push(Log { of: "reader".to_owned(), partition, start: 0, records });
    }
    seen.check(&logs)
}
