//! The part of a round that commits each of its numbers to two queues, with transactions of AMQP.

use crate::cluster::{delete_topic, read_all};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use weir_amqp_client::methods::{TxCommit, TxSelect};
use weir_amqp_client::{Client, Closed, Properties, Value};
use weir_harness::{eventually, eventually_is};

const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Ledgers {
    queues: [String; 2],
    last: u64,
    committed: BTreeSet<u64>,
}

impl Ledgers {
    /// Commits until `end`, and continues at the next broker after each failure.
    pub(super) async fn write(addresses: Vec<String>, round: u32, end: Instant) -> Self {
        let queues = ["debits", "credits"].map(|name| format!("{name}-{round}"));
        let mut ledgers = Self { queues, last: 0, committed: BTreeSet::new() };
        for address in addresses.iter().cycle().take_while(|_| Instant::now() < end) {
            let _ = tokio::time::timeout_at(end.into(), ledgers.write_at(address)).await;
            tokio::time::sleep(PAUSE).await;
        }
        ledgers
    }

    async fn write_at(&mut self, address: &str) -> Result<(), Closed> {
        let mut client = Client::connect(address).await?;
        for queue in &self.queues {
            client.declare(queue, &[("x-queue-type", Value::Text(b"quorum"))]).await?;
        }
        client.call(TxSelect::default()).await?;

        loop {
            self.last += 1;
            for queue in &self.queues {
                client.publish(("", queue), Properties::default(), &self.last.to_be_bytes()).await;
            }
            client.call(TxCommit::default()).await?;
            self.committed.insert(self.last);
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Checks that each transaction is in both queues once or in neither, and deletes the queues.
    pub(super) async fn check(self, client: &weir_client::Client) {
        assert!(!self.committed.is_empty(), "no transaction was committed");
        eventually("the queues are known", async || client.refresh().await).await;
        let read = async |queue: &str| {
            let values =
                read_all(client, queue, 1).await.into_iter().map(|m| m.record.value.unwrap());
            let mut numbers =
                Vec::from_iter(values.map(|v| u64::from_be_bytes(v[..].try_into().unwrap())));
            numbers.sort_unstable();
            numbers
        };

        let [debits, credits] = &self.queues;
        eventually_is("all are whole", true, async || read(debits).await == read(credits).await)
            .await;
        let stored = read(debits).await;
        assert!(stored.is_sorted_by(|a, b| a < b), "a transaction is stored twice");
        assert!(self.committed.is_subset(&BTreeSet::from_iter(stored)), "a transaction is lost");

        for queue in &self.queues {
            delete_topic(client, queue).await;
        }
    }
}
