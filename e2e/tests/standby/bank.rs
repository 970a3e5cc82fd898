//! Transfers between accounts, and their audit. An account is a partition, and a transfer is a
//! transaction with one entry in each of two topics.

use crate::resource_remedies::site::until;
use anyhow::{Context as _, Result, ensure};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use weir_client::consumer::{From, read_partition};
use weir_client::{Client, Record};
use weir_e2e::LONG;

pub(super) const TOPICS: [&str; 2] = ["checking", "savings"];
pub(super) const PARTITIONS: u32 = 2;

/// A call that takes longer has met a cluster that no longer serves.
const CALL_TIMEOUT: Duration = Duration::from_secs(45);
const PAUSE: Duration = Duration::from_millis(100);

/// A record of an account.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    topic: &'static str,
    partition: u32,
    offset: u64,
    transfer: usize,
    amount: i64,
}

/// What the cluster has acknowledged.
#[derive(Default)]
pub(super) struct Bank {
    /// Time of the acknowledgement of each transfer, by its number.
    acknowledged: RefCell<Vec<Instant>>,
}

impl Bank {
    pub(super) fn transfers(&self) -> usize {
        self.acknowledged.borrow().len()
    }

    /// Commits up to `count` transfers, and fails at the first one that is not acknowledged.
    pub(super) async fn transfer(&self, client: &Client, count: usize) -> Result<()> {
        let open = async || Ok(timeout(CALL_TIMEOUT, client.transactional("teller")).await??);
        let mut producer = until("the teller has a producer", open).await?;

        for _ in 0..count {
            let number = self.transfers();
            let amount = 1 + number as i64 % 97;
            let from = number as u32 % PARTITIONS;
            let to = number as u32 / PARTITIONS % PARTITIONS;

            let mut transaction = producer.begin();
            transaction.publish_to(TOPICS[0], from, record(number, -amount));
            transaction.publish_to(TOPICS[1], to, record(number, amount));
            timeout(CALL_TIMEOUT, transaction.commit()).await??;

            self.acknowledged.borrow_mut().push(Instant::now());
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Transfers until the cluster fails, which must not happen before `disruption` begins.
    /// That runs once further transfers are acknowledged.
    pub(super) async fn transfer_during(
        &self,
        client: &Client,
        disruption: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let wanted = self.transfers() + 30;
        let has_begun = Cell::new(false);
        let disruption = async {
            let has_load = async || {
                ensure!(self.transfers() >= wanted, "only {}", self.transfers());
                Ok(())
            };
            until("transfers are acknowledged", has_load).await?;
            has_begun.set(true);
            disruption.await
        };

        let transfers = async {
            let ended = timeout(LONG, self.transfer(client, usize::MAX)).await;
            let ended = ended.context("the cluster still serves")?;
            ensure!(has_begun.get(), "the transfers ended too early: {ended:?}");
            println!("the transfers ended with {ended:?}");
            Ok(())
        };
        tokio::try_join!(disruption, transfers).map(drop)
    }

    /// Continues behind the transfers that a cluster has. Returns the time in which those that it
    /// lacks were acknowledged, or `None` if it lacks none.
    pub(super) fn resume(&self, entries: &BTreeSet<Entry>) -> Result<Option<Duration>> {
        let found = entries.len() / TOPICS.len();
        let mut acknowledged = self.acknowledged.borrow_mut();
        // The last commit may have succeeded without an answer.
        ensure!(found <= acknowledged.len() + 1, "{found} of {} transfers", acknowledged.len());

        let lost = acknowledged.get(found).zip(acknowledged.last());
        let lost = lost.map(|(first, last)| *last - *first);
        acknowledged.resize(found, Instant::now());
        Ok(lost)
    }
}

fn record(transfer: usize, amount: i64) -> Record {
    Record { value: Some(format!("{transfer} {amount}").into()), ..Default::default() }
}

/// Reads the entries of all accounts.
pub(super) async fn entries(client: &Client) -> Result<BTreeSet<Entry>> {
    let mut entries = BTreeSet::new();
    for topic in TOPICS {
        for partition in 0..PARTITIONS {
            entries.extend(timeout(CALL_TIMEOUT, account(client, topic, partition)).await??);
        }
    }
    Ok(entries)
}

async fn account(client: &Client, topic: &'static str, partition: u32) -> Result<Vec<Entry>> {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(16);
    let name = topic.to_owned();
    tokio::spawn(read_partition(client.clone(), name, partition, From::Earliest, true, sender));

    let mut entries = Vec::new();
    while let Some(messages) = receiver.recv().await {
        for message in messages? {
            let value = message.record.value.context("an entry has a value")?;
            let (transfer, amount) = str::from_utf8(&value)?.split_once(' ').context("an entry")?;
            entries.push(Entry {
                topic,
                partition,
                offset: message.offset,
                transfer: transfer.parse()?,
                amount: amount.parse()?,
            });
        }
    }
    Ok(entries)
}

/// Waits until the accounts have the sum zero, and each transfer up to the last exactly once. A
/// transaction that was decided before a point may complete after the promotion.
pub(super) async fn audit(client: &Client) -> Result<BTreeSet<Entry>> {
    until("the accounts balance", async || {
        // A new producer fences its predecessor, and waits for what that has committed.
        timeout(CALL_TIMEOUT, client.transactional("teller")).await??;
        let entries = entries(client).await?;

        let sum: i64 = entries.iter().map(|entry| entry.amount).sum();
        ensure!(sum == 0, "the sum is {sum}");
        for topic in TOPICS {
            let own = entries.iter().filter(|entry| entry.topic == topic);
            let mut transfers = Vec::from_iter(own.map(|entry| entry.transfer));
            transfers.sort_unstable();

            let expected = Vec::from_iter(0..entries.len() / TOPICS.len());
            ensure!(transfers == expected, "{topic} has the transfers {transfers:?}");
        }
        Ok(entries)
    })
    .await
}
