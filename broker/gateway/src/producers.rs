//! Idempotent producers for partitions that other brokers lead. They outlive calls and connections:
//! all calls of a principal from one address share a producer for each partition. Concurrent calls
//! therefore share batches, and single calls do not fill the partition's table of producers.

use crate::links::{Caller, ClientKey, PATIENCE, from_link};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use weir_client::follow::{PartitionBuffer, PartitionSender, ProducerIds};
use weir_client::producer::Options;
use weir_engine::Messages;
use weir_engine::error::{Error, ErrorKind};

/// Limit of the unacknowledged records of one client, in bytes.
const CLIENT_BYTES_MAX: usize = 8 << 20;
/// Limit of producers. Beyond it, the half that was used least recently is closed.
const PRODUCERS_MAX: usize = 10_000;
/// Time after which an unused producer is closed.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// Number of producer ids that are allocated at a time.
const IDS: u32 = 32;

struct Client {
    memory: Arc<Semaphore>,
    ids: Arc<ProducerIds>,
    /// by topic id and partition, with the time of the last use
    producers: HashMap<(u64, u32), (Arc<Producer>, Instant)>,
}

/// Dropping it ends its task, once all batches are answered.
struct Producer(Arc<PartitionBuffer>);

impl Drop for Producer {
    fn drop(&mut self) {
        self.0.end();
    }
}

#[derive(Default)]
struct Table {
    clients: HashMap<ClientKey, Client>,
    count: usize,
}

impl Table {
    fn retain(&mut self, is_recent: impl Fn(Instant) -> bool) {
        self.clients.retain(|_, client| {
            client.producers.retain(|_, (_, used)| is_recent(*used));
            !client.producers.is_empty()
        });
        self.count = self.clients.values().map(|client| client.producers.len()).sum();
    }

    fn close_least_recent(&mut self) {
        if self.count >= PRODUCERS_MAX {
            let all = self.clients.values().flat_map(|client| client.producers.values());
            let mut times: Vec<Instant> = all.map(|(_, used)| *used).collect();
            let median = *times.select_nth_unstable(self.count / 2).1;
            self.retain(|used| used > median);
        }
    }
}

/// The producers of one broker.
#[derive(Default)]
pub(crate) struct Producers(Mutex<Table>);

impl Producers {
    pub(crate) fn start() -> Arc<Self> {
        let producers = Arc::default();
        tokio::spawn(close_idle(Arc::downgrade(&producers)));
        producers
    }

    /// Publishes records in one batch of at most `batch_bytes_max`, once, and returns the first
    /// offset. Waits for memory.
    pub(crate) async fn publish(
        &self,
        caller: &Caller,
        messages: Messages,
        batch_bytes_max: usize,
    ) -> Result<u64, Error> {
        let mut options =
            Options { linger: Duration::ZERO, deadline: PATIENCE, ..Default::default() };
        options.batch_bytes = options.batch_bytes.min(batch_bytes_max);
        let (producer, memory) = self.find_or_start(caller, &messages, &options);
        let bytes = weir_records::batch_bytes_max(&messages.records);
        let begun = Instant::now();
        let share = memory.acquire_many(bytes.min(CLIENT_BYTES_MAX) as u32).await;
        let share = (&memory, share.expect("never closed"));
        let budget = Box::new(caller.broker().budget().relayed.take(bytes).await);
        let receipt = producer.0.push_all(&messages.records, bytes, &options, share, Some(budget));
        drop(messages);
        caller.metrics().forwarded(caller.session.origin.protocol);
        caller.count_bytes(bytes);
        let position = receipt.map_err(from_link)?.await.map_err(from_link);
        caller.metrics().answered(begun.elapsed());
        match position {
            // the sequence is not the caller's, for which only the outcome is unknown
            Err(error) if error.kind.is_sequence() => {
                Err(Error::new(ErrorKind::LeadershipLost, error.message))
            }
            position => Ok(position?.offset),
        }
    }

    fn find_or_start(
        &self,
        caller: &Caller,
        to: &Messages,
        options: &Options,
    ) -> (Arc<Producer>, Arc<Semaphore>) {
        let table = &mut *self.0.lock();
        let now = Instant::now();
        table.close_least_recent();
        let client = table.clients.entry(caller.client()).or_insert_with(|| Client {
            memory: Arc::new(Semaphore::new(CLIENT_BYTES_MAX)),
            ids: Arc::new(ProducerIds::for_partitions(IDS)),
            producers: HashMap::new(),
        });
        let start = || {
            table.count += 1;
            let buffer = Arc::<PartitionBuffer>::default();
            let sender = PartitionSender::new(
                buffer.clone(),
                caller.clone(),
                options.clone(),
                to.topic.clone(),
                to.partition,
                client.ids.clone(),
            );
            tokio::spawn(sender.only_for(to.topic_id).run());
            (Arc::new(Producer(buffer)), now)
        };
        let (producer, used) =
            client.producers.entry((to.topic_id, to.partition)).or_insert_with(start);
        *used = now;
        (producer.clone(), client.memory.clone())
    }
}

async fn close_idle(producers: Weak<Producers>) {
    loop {
        tokio::time::sleep(IDLE_MAX / 5).await;
        let Some(producers) = producers.upgrade() else { return };
        producers.0.lock().retain(|used| used.elapsed() < IDLE_MAX);
    }
}
