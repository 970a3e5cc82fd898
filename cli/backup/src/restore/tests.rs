//! What `--as-of` makes of backup files, without a cluster.

use super::*;
use crate::format::{Batch, Commit, Header, Item, Mark, Topic, Writer};
use std::sync::Mutex;

const TOPIC: u64 = 1;

#[derive(Default)]
struct Notes(Mutex<Vec<String>>);

impl crate::Observer for Notes {
    fn copied(&self, _: u64) {}
    fn note(&self, text: String) {
        self.0.lock().unwrap().push(text);
    }
}

fn log(partition: u32) -> LogId {
    LogId { topic: TOPIC, is_schedule: false, partition }
}

fn start(partition: u32, offset: u64) -> Item {
    Item::Start(Mark::at(log(partition), offset))
}

fn end(partition: u32, offset: u64) -> Item {
    Item::End(Mark::at(log(partition), offset))
}

fn record(partition: u32, base_offset: u64, commit: Option<Commit>) -> Item {
    Item::Batch(Batch {
        log: log(partition),
        base_offset,
        count: 1,
        records: 1,
        commit,
        ..Default::default()
    })
}

fn catalog(partitions: u32) -> Catalog {
    let spec = v1::TopicSpec { partitions, replicas: 1, ..Default::default() };
    let topics = vec![Topic { id: TOPIC, name: "n/t".into(), spec, ..Default::default() }];
    Catalog { topics, ..Default::default() }
}

/// Restores backups that ran from 100 to 150 ms, from 200 to 250 ms, and so on.
async fn restore_as_of(
    time_ms: u64,
    chain: &[(Catalog, Vec<Item>)],
) -> anyhow::Result<(Outcome, Vec<Part>)> {
    let folder = tempfile::tempdir()?;
    let mut backups = Vec::new();
    for (id, (mut catalog, items)) in (1..).zip(chain.iter().cloned()) {
        catalog.header = Header { id, previous: id - 1, started_ms: id * 100, ..catalog.header };
        let mut bytes = Vec::new();
        let mut writer = Writer::open(&mut bytes, &catalog).await?;
        for item in items {
            writer.item(item, &[]).await?;
        }
        writer.finish_with(id * 100 + 50, vec![format!("trailer {id}")]).await?;

        let path = folder.path().join(id.to_string());
        std::fs::write(&path, bytes)?;
        backups.push(Location::File(path));
    }

    let notes = Arc::new(Notes::default());
    let observer: SharedObserver = notes.clone();
    let (catalog, base) = as_of::catalog(&backups, time_ms, &observer).await?;
    let plan = parts::Plan {
        backups,
        last: None,
        topics: catalog.topics,
        subscriptions: catalog.subscriptions.into_iter().map(|found| found.name).collect(),
        until_ms: Some(time_ms),
        base: Some(base),
    };
    let (sender, mut parts) = mpsc::channel(100);
    let mut outcome = on_thread(move |runtime| parts::read(plan, runtime, sender)).await?;
    outcome.notes.append(&mut notes.0.lock().unwrap());
    Ok((outcome, std::iter::from_fn(|| parts.try_recv().ok()).collect()))
}

#[track_caller]
fn assert_noted(outcome: &Outcome, text: &str) {
    assert!(outcome.notes.iter().any(|note| note.contains(text)), "{:?}", outcome.notes);
}

#[tokio::test]
async fn a_backup_that_was_running_at_the_time_removes_nothing() {
    for mistake in [vec![start(0, 1), end(0, 1)], vec![Item::Deleted(TOPIC)]] {
        let chain = [
            (catalog(1), vec![record(0, 0, None), end(0, 1)]),
            (catalog(1), mistake),
            (Catalog::default(), Vec::new()),
        ];
        let (outcome, _) = restore_as_of(220, &chain).await.unwrap();
        assert_eq!(outcome.offsets[&log(0)], 0..1);
        assert!(outcome.deleted.is_empty());
        assert_noted(&outcome, "may be missing: n/t");

        let (outcome, _) = restore_as_of(250, &chain).await.unwrap();
        assert!(outcome.offsets[&log(0)].is_empty() || outcome.deleted.contains(&TOPIC));
        assert!(restore_as_of(120, &chain).await.is_err());
    }
}

#[tokio::test]
async fn a_subscription_that_was_deleted_later_reads_an_added_partition_from_its_start() {
    let mut base = catalog(1);
    let spec = v1::SubscriptionSpec { topic: "n/t".into(), ..Default::default() };
    base.subscriptions.push(Subscription { name: "n/s".into(), spec, queue: None });
    let chain =
        [(base, vec![end(0, 0)]), (catalog(2), vec![record(1, 0, None), end(0, 0), end(1, 1)])];

    let (_, parts) = restore_as_of(170, &chain).await.unwrap();
    let added = parts.iter().filter(|part| part.log == log(1));
    let positions = added.flat_map(|part| &part.request.positions);
    assert_eq!(Vec::from_iter(positions.map(|p| (&*p.subscription, p.offset))), [("n/s", 0)]);
}

#[tokio::test]
async fn a_topic_that_was_deleted_during_the_next_backup_is_named() {
    let chain = [(catalog(1), vec![end(0, 0)]), (catalog(1), vec![Item::Deleted(TOPIC)])];
    let (outcome, _) = restore_as_of(170, &chain).await.unwrap();
    assert_noted(&outcome, "during a later backup, so their records may be missing: n/t");
}

#[tokio::test]
async fn a_partition_that_the_next_backup_skipped_is_named_with_its_gap() {
    let mut next = catalog(2);
    next.header.skipped.push(log(1));
    next.header.left_out.push("no leader".into());
    let chain = [
        (catalog(2), vec![end(0, 0), end(1, 0)]),
        (next, vec![end(0, 0), end(1, 0)]),
        (catalog(2), vec![start(0, 5), start(1, 5), end(0, 5), end(1, 5)]),
    ];

    let (outcome, _) = restore_as_of(170, &chain).await.unwrap();
    for text in ["no leader", "trailer 2", "are missing in n/t/1"] {
        assert_noted(&outcome, text);
    }
}

#[tokio::test]
async fn a_topic_that_the_next_backup_does_not_continue_has_no_part_of_a_transaction() {
    let commit = |is_after_cut| Some(Commit { time_ms: 120, is_after_cut });
    let base = (catalog(3), vec![record(0, 0, commit(true)), end(0, 1), end(1, 0), end(2, 0)]);
    let part = |partition| record(partition, 0, commit(false));

    for (next, records) in [
        ((Catalog::default(), Vec::new()), 0),
        ((catalog(3), vec![part(1), Item::Deleted(TOPIC)]), 0),
        ((catalog(3), vec![part(1), part(2), end(0, 1), end(1, 1), end(2, 1)]), 3),
    ] {
        let (outcome, _) = restore_as_of(170, &[base.clone(), next]).await.unwrap();
        assert_eq!(outcome.records, records);
    }
}
