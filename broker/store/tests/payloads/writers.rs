//! Several writers of one store.

use super::*;
use weir_core::ids::{BrokerId, Incarnation};
use weir_core::storage::Store;
use weir_store::mem::MemStore;

const WRITERS: u64 = 6;
const ROUNDS: u64 = 40;
/// Entries that retention keeps of each log.
const RETAINED: u64 = 10;

fn create(group: RaftGroupId) -> WriteOp {
    WriteOp::Create { group, replica: ReplicaId(2), checkpoint: Some(Checkpoint::default()) }
}

fn destroy(group: RaftGroupId) -> WriteOp {
    WriteOp::Destroy { group, replica: ReplicaId(1) }
}

fn incarnation(number: u64) -> WriteOp {
    WriteOp::Incarnation { broker: BrokerId(1), incarnation: Incarnation(number) }
}

fn write_with_retention(store: &RocksStore, group: RaftGroupId) {
    synced(store, &[create(group)]);
    for index in 1..=ROUNDS {
        let removed = index.saturating_sub(RETAINED);
        let mut ops = vec![append(group, entry(group, index, BYTES))];
        if index.is_multiple_of(4) {
            ops.extend([truncate(group, removed), incarnation(index * group.0)]);
        }

        synced(store, &ops);
        read(store, group, removed + 1).unwrap();
    }
}

#[test]
fn concurrent_writers_and_the_collector_lose_nothing_and_leak_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let store = &open(folder.path());
    let groups = || (1..=WRITERS).map(RaftGroupId);
    let mut collector = Collector::default();
    std::thread::scope(|scope| {
        let spawn = |group| scope.spawn(move || write_with_retention(store, group));
        let writers = Vec::from_iter(groups().map(spawn));
        while !writers.iter().all(|writer| writer.is_finished()) {
            collector.step(store, WITHOUT_RESERVE).unwrap();
        }
    });

    collect(store, &mut collector);
    assert_eq!(store.payload_bytes().live, WRITERS * RETAINED * RECORD_BYTES);
    assert_eq!(store.incarnations(), Ok(vec![(BrokerId(1), Incarnation(WRITERS * ROUNDS))]));
    for group in groups() {
        (ROUNDS - RETAINED + 1..=ROUNDS).for_each(|index| read(store, group, index).unwrap());
    }

    synced(store, &Vec::from_iter(groups().map(destroy)));
    collect(store, &mut collector);
    assert_eq!(files(folder.path(), "payload"), [] as [PathBuf; 0]);
}

#[test]
fn a_kill_that_tears_the_files_of_all_writers_loses_no_synced_round() {
    let folder = tempfile::tempdir().unwrap();
    let store = &open(folder.path());
    let groups = || (1..=WRITERS).map(RaftGroupId);
    std::thread::scope(|scope| {
        for group in groups() {
            scope.spawn(move || write_with_retention(store, group));
        }
    });

    let left = copy(folder.path());
    for file in files(left.path(), "payload") {
        change(&file, |bytes| bytes.extend_from_within(..HEADER_BYTES + 100));
    }
    let store = open(left.path());
    collect(&store, &mut Collector::default());

    assert_eq!(store.payload_bytes().live, WRITERS * RETAINED * RECORD_BYTES);
    for group in groups() {
        (ROUNDS - RETAINED + 1..=ROUNDS).for_each(|index| read(&store, group, index).unwrap());
    }
}

#[test]
fn a_late_writer_does_not_lower_an_incarnation() {
    let folder = tempfile::tempdir().unwrap();
    let stores: [&dyn Store; 2] = [&open(folder.path()), &MemStore::default()];
    for store in stores {
        for round in [[1, 2], [7, 5], [3, 6]] {
            store.write(&round.map(incarnation)).unwrap();
        }
        assert_eq!(store.incarnations(), Ok(vec![(BrokerId(1), Incarnation(7))]));
    }
}

#[test]
fn the_sync_of_a_deletion_keeps_the_tables_of_the_next_replica() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    store.write(&[destroy(KEPT)]).unwrap();
    store.compact().unwrap();

    store.write(&[create(KEPT), append(KEPT, entry(KEPT, 1, BYTES))]).unwrap();
    store.compact().unwrap();
    store.sync().unwrap();
    keeps(&store, 1);
}
