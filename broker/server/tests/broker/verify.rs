//! `weir-broker verify`: its report on a data folder, and that it changes nothing there.

use crate::node;
use prost::Message as _;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use weir_broker::verify::{Remedy, Report};
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::eraftpb::Entry;
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId, ReplicaId};
use weir_core::machine::metadata::command::{self, ApplyTopic, Placement};
use weir_core::machine::metadata::state::{self, MetadataState, TopicSpec};
use weir_core::node::incarnation::Incarnation;
use weir_core::replica::tail::Tail;
use weir_core::storage::{Checkpoint, Store as _, WriteOp};
use weir_harness::{Broker, eventually};
use weir_peer::formation::Identity;
use weir_proto::v1;
use weir_store::keys::incarnations::IDENTITY;
use weir_store::rocks::RocksStore;

fn contents(path: &Path, found: &mut BTreeMap<PathBuf, Vec<u8>>) {
    for entry in std::fs::read_dir(path).unwrap().map(|e| e.unwrap().path()) {
        if entry.is_dir() {
            contents(&entry, found);
        } else if entry.metadata().unwrap().len() < 64 << 20 {
            found.insert(entry.clone(), std::fs::read(&entry).unwrap());
        }
    }
}

fn verify(data: &Path, more: &[&str]) -> Output {
    program().arg("verify").arg(data).args(more).output().unwrap()
}

/// Returns the command that runs the program.
fn program() -> Command {
    Command::new(env!("CARGO_BIN_EXE_weir-broker"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_folder_of_a_stopped_broker_is_not_changed_and_damage_is_reported_by_partition() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path();
    assert!(!verify(data, &[]).status.success(), "the folder of no broker was accepted");
    let mut running = Broker::start(program(), data).await;
    node::make_topic(node::connect(running.at.admin).await, "orders", 2).await;
    let channel = node::connect(running.at.client).await;
    let mut publisher = v1::publisher_client::PublisherClient::new(channel);
    for partition in [0, 1] {
        for _ in 0..20 {
            // the batches of one partition go to a blob file, and the others to a payload file
            let value = vec![7; if partition == 0 { 5_000 } else { 50_000 }];
            let message = v1::Message { value: Some(value.into()), ..Default::default() };
            let request = v1::PublishRequest {
                topic: "orders".into(),
                partition: Some(partition),
                messages: vec![message],
                ..Default::default()
            };
            eventually("it has a leader", async || publisher.publish(request.clone()).await).await;
        }
    }
    let output = verify(data, &[]);
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && text.contains("a broker runs"), "{text}");
    running.stop();
    // a start writes the content of the log to tables and blob files
    Broker::start(program(), data).await.stop();
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let unwritten = program().arg("verify").arg(data).stdout(full).output().unwrap();
    let said = String::from_utf8(unwritten.stderr).unwrap();
    assert!(unwritten.status.code() == Some(1) && said.contains("cannot write output"), "{said}");
    let copy = tempfile::tempdir().unwrap();
    assert!(
        Command::new("cp")
            .arg("-r")
            .arg(data)
            .arg(copy.path().join("b"))
            .status()
            .unwrap()
            .success()
    );
    let data = copy.path().join("b");
    let mut before = BTreeMap::new();
    contents(&data, &mut before);

    let output = verify(&data, &["-o", "json"]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(output.status.success(), "{report:#}");
    assert_eq!(report["remedy"], "none");
    let partitions = report["partitions"].as_array().unwrap();
    let orders = partitions
        .iter()
        .filter(|p| p["name"].as_str().is_some_and(|n| n.starts_with("default/orders/")));
    for partition in orders.clone() {
        assert_eq!(
            (partition["start_offset"].as_u64(), partition["end_offset"].as_u64()),
            (Some(0), Some(20))
        );
        assert_eq!(partition["unreadable"], 0);
    }
    assert_eq!(orders.count(), 2);
    let text = String::from_utf8(verify(&data, &[]).stdout).unwrap();
    assert!(
        text.contains("default/orders/1: offsets 0 to 20") && text.contains("all is whole"),
        "{text}"
    );

    for kind in ["blob", "payload"] {
        let file =
            before.keys().find(|f| f.extension().is_some_and(|e| e == kind)).unwrap().clone();
        let mut bytes = before[&file].clone();
        bytes[10_000] ^= 4;
        std::fs::write(&file, &bytes).unwrap();
        let output = verify(&data, &["-o", "json"]);
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(!output.status.success(), "{report:#}");
        assert_eq!(report["remedy"], "restore");
        let named = report["files"][0].as_str().unwrap();
        assert!(named.contains(file.file_name().unwrap().to_str().unwrap()), "{named}");
        let damaged =
            report["partitions"].as_array().unwrap().iter().filter(|p| p["unreadable"] == 1);
        assert_eq!(damaged.count(), 1, "{report:#}");
        std::fs::write(&file, &before[&file]).unwrap();
    }

    // half of a blob file is harmless after an interrupted flush, and named if the rest is missing
    let blob = before.keys().find(|f| f.extension().is_some_and(|e| e == "blob")).unwrap();
    let (half, unfinished) = (&before[blob][..50_000], data.join("db/999999.blob"));
    std::fs::write(&unfinished, half).unwrap();
    assert!(verify(&data, &[]).status.success());
    std::fs::remove_file(unfinished).unwrap();
    std::fs::write(blob, half).unwrap();
    let text = String::from_utf8(verify(&data, &[]).stdout).unwrap();
    assert!(text.contains(&format!("damaged file: {}", blob.display())), "{text}");
    std::fs::write(blob, &before[blob]).unwrap();

    let mut after = BTreeMap::new();
    contents(&data, &mut after);
    assert!(before == after, "the folder was changed");
}

/// Without its store, a folder does not show whether the cluster has other brokers, so both
/// remedies are printed.
#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_does_not_open_is_rebuilt_from_others_or_restored_from_a_copy() {
    let folder = tempfile::tempdir().unwrap();
    Broker::start(program(), folder.path()).await.stop();
    std::fs::remove_file(folder.path().join("db/CURRENT")).unwrap();
    let output = verify(folder.path(), &[]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(!output.status.success(), "{text}");
    let help = "start the broker while the other brokers run: it is rebuilt from them; without others, restore the damaged file from a copy";
    assert!(text.contains(help), "{text}");
}

/// Creates an entry of a partition, with a batch of ten records. The first index is 2.
fn batch(index: u64) -> Entry {
    let base_offset = (index - 2) * 10;
    let context =
        EntryContext { kind: EntryKind::Batch, base_offset, count: 10, append_time_ms: index };
    Entry { index, term: 1, context: context.encode(), data: vec![7; 9].into(), ..Entry::default() }
}

fn append(group: RaftGroupId, entries: Vec<Entry>, replace_from: Option<(u64, u64)>) -> WriteOp {
    WriteOp::Append { group, entries, replace_from }
}

/// Creates the folder of broker 1 in a cluster of `brokers`. It has a partition of 30 batches, of
/// which retention removed the first ten, and the last ten were replaced once. Then `damage` is
/// applied.
fn damaged(
    brokers: u64,
    damage: impl FnOnce(&RocksStore, RaftGroupId),
) -> (tempfile::TempDir, Report) {
    let ids: Vec<u64> = (1..=brokers).collect();
    let named = |id: &u64| state::Broker { id: *id, name: format!("b-{id}"), ..Default::default() };
    let mut meta = MetadataState::form("c", &ids.iter().map(named).collect::<Vec<_>>());
    let topic = ApplyTopic {
        name: "default/t".into(),
        spec: TopicSpec { partitions: 1, replicas: brokers as u32, ..Default::default() },
        placements: vec![Placement { brokers: ids }],
        ..Default::default()
    };
    meta.apply(&command::CommandKind::ApplyTopic(topic).into()).unwrap();
    let group = meta.group_of("default/t", 0).unwrap();
    let replica = ReplicaId(meta.groups[&group.0].replicas[0].id);
    let checkpoint = |index, next_offset, state: Vec<u8>| Checkpoint {
        index,
        next_offset,
        state: state.into(),
        ..Default::default()
    };
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("cluster"), "c").unwrap();
    let store = RocksStore::open(&folder.path().join("db")).unwrap();
    let identity =
        Identity { cluster_id: "c".into(), broker_id: 1, active: true, ..Default::default() };
    store.put_own(IDENTITY, &identity.encode_to_vec()).unwrap();
    let first = Some(checkpoint(1, 0, meta.encode_to_vec()));
    let create = [
        WriteOp::Incarnation { broker: BrokerId(1), incarnation: Incarnation(1 << 32) },
        WriteOp::Create { group: METADATA_GROUP, replica: ReplicaId(1), checkpoint: first },
        WriteOp::Create { group, replica, checkpoint: Some(checkpoint(1, 0, Vec::new())) },
    ];
    store.write(&create).unwrap();
    let fill = [
        append(group, (2..=31).map(batch).collect(), None),
        append(group, (22..=31).map(batch).collect(), Some((22, 200))),
        WriteOp::PutCheckpoint { group, checkpoint: checkpoint(11, 100, Vec::new()) },
        WriteOp::Truncate { group, index: 11, offset: 100 },
    ];
    store.write(&fill).unwrap();
    damage(&store, group);
    store.sync().unwrap();
    drop(store);
    let report = weir_broker::verify::verify(folder.path()).unwrap();
    (folder, report)
}

/// Returns the number of batches that are not found by their offsets, the findings on the whole
/// store, and the remedy.
fn findings(brokers: u64, damage: impl FnOnce(&RocksStore, RaftGroupId)) -> (u64, String, Remedy) {
    let (_folder, report) = damaged(brokers, damage);
    let partition = &report.partitions[1];
    assert_eq!((partition.entries, partition.unreadable), (20, 0), "{report:?}");
    (partition.wrong_offsets, report.store.join(", "), report.remedy)
}

#[test]
fn offsets_that_do_not_refer_to_their_batch_are_reported() {
    let whole = (0, String::new(), Remedy::None);
    assert_eq!(findings(3, |_, _| {}), whole);
    assert_eq!(findings(1, |_, _| {}), whole);
    let remove = |store: &RocksStore, group| {
        store.write(&[append(group, Vec::new(), Some((32, 270)))]).unwrap();
    };
    assert_eq!(findings(3, remove), (3, String::new(), Remedy::Mark));
    assert_eq!(findings(1, remove), (3, String::new(), Remedy::Restore));
    // rows of batches that are not in the log, and a row that refers to another entry
    let leave = |store: &RocksStore, group| {
        let control = |index| Entry { index, term: 1, ..Default::default() };
        store.write(&[append(group, vec![control(30), control(31)], None)]).unwrap();
    };
    assert_eq!(findings(3, leave), (2, String::new(), Remedy::Mark));
    let mislead = |store: &RocksStore, group| {
        let (mut moved, right) = (batch(20), batch(21));
        moved.index = 21;
        // the last batch is repeated, because it is the end of the log
        store.write(&[append(group, vec![moved, right, batch(31)], None)]).unwrap();
    };
    assert_eq!(findings(3, mislead), (1, String::new(), Remedy::Mark));
    let stray = |store: &RocksStore, _| {
        store.write(&[append(RaftGroupId(77), vec![batch(2)], None)]).unwrap();
    };
    let left = "offsets of group 77 are left, which is not here".to_owned();
    assert_eq!(findings(3, stray), (0, left, Remedy::Mark));
}

#[test]
fn reading_records_whose_offsets_are_missing_is_an_error() {
    // the rows of offsets 270 to 279 are missing, later ones exist
    let lose = |store: &RocksStore, group| {
        let lost = append(group, Vec::new(), Some((32, 270)));
        store.write(&[lost, append(group, vec![batch(30), batch(31)], None)]).unwrap();
    };
    let (folder, report) = damaged(3, lose);
    let group = RaftGroupId(report.partitions[1].group);
    let store = RocksStore::open(&folder.path().join("db")).unwrap();
    let tail = Tail::default();
    tail.reset(32, 300);
    tail.set_high_watermark(300);
    tail.set_start_offset(100);
    let first = |offset| {
        let read = tail.read_stored(&store, group, Default::default(), offset, 1);
        read.map(|batches| batches.first().map(|batch| batch.base_offset))
    };
    assert_eq!(first(269).unwrap(), Some(260));
    assert_eq!(first(280).unwrap(), Some(280));
    assert_eq!(first(300).unwrap(), None);
    assert_eq!(first(0).unwrap(), Some(100), "retention removed the earlier records");
    let error = first(275).unwrap_err();
    assert!(error.is_damage() && error.to_string().contains("offset 275"), "{error}");
}

#[test]
fn the_identity_of_a_broker_is_readable_and_agrees_with_its_metadata() {
    let identity = |broker_id, cluster: &str| {
        let cluster_id = cluster.to_owned();
        Identity { cluster_id, broker_id, active: true, ..Default::default() }.encode_to_vec()
    };
    let incarnation = b"incarnation/\0\0\0\0\0\0\0\x01".as_slice();
    let missing = "the broker's identity is missing or damaged";
    for (key, value, what) in [
        (IDENTITY, vec![], missing),
        (IDENTITY, vec![0xff; 9], missing),
        (IDENTITY, identity(2, "c"), "the metadata is not that of broker 2 of cluster 'c'"),
        (IDENTITY, identity(1, "d"), "the metadata is not that of broker 1 of cluster 'd'"),
        (IDENTITY, identity(1, "c"), ""),
        (
            incarnation,
            vec![0; 12],
            "the value 'incarnation/\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x01' is damaged",
        ),
        (b"incarnation".as_slice(), vec![0; 12], "the value 'incarnation' is damaged"),
    ] {
        for (brokers, helps) in [(3, Remedy::Mark), (1, Remedy::Restore)] {
            let put = |store: &RocksStore, _| store.put_own(key, &value).unwrap();
            let (wrong_offsets, found, remedy) = findings(brokers, put);
            assert!(found.starts_with(what) && found.is_empty() == what.is_empty(), "{found}");
            assert_eq!(remedy, if what.is_empty() { Remedy::None } else { helps }, "{what}");
            assert_eq!(wrong_offsets, 0);
        }
    }
}

#[test]
fn a_flipped_bit_is_detected_in_the_tables_of_every_column_family() {
    let (folder, _) = damaged(3, |store, _| store.flush().unwrap());
    let mut files = BTreeMap::new();
    contents(folder.path(), &mut files);
    let tables: Vec<_> =
        files.iter().filter(|(f, _)| f.extension().is_some_and(|e| e == "sst")).collect();
    assert_eq!(tables.len(), 4, "one for each column family");
    for (table, whole) in tables {
        let mut bytes = whole.clone();
        bytes[20] ^= 4;
        std::fs::write(table, &bytes).unwrap();
        let report = weir_broker::verify::verify(folder.path()).unwrap();
        assert_eq!(report.remedy, Remedy::Rebuild, "{report:?}");
        let name = table.file_name().unwrap().to_str().unwrap();
        assert!(report.to_text().contains(name), "the report does not name the file: {report:?}");
        std::fs::write(table, whole).unwrap();
    }
    assert_eq!(weir_broker::verify::verify(folder.path()).unwrap().remedy, Remedy::None);
}

#[test]
fn a_damaged_payload_needs_a_mark_because_a_start_does_not_read_it() {
    use Remedy::{Mark, Restore};
    // a store is not rebuilt if it has the only replica of another partition
    let cases =
        [(3, false, (Mark, Mark)), (3, true, (Mark, Restore)), (1, false, (Restore, Restore))];
    for (brokers, has_lone_partition, helps) in cases {
        let (folder, _) = damaged(brokers, |store, group| {
            if has_lone_partition {
                let checkpoint = Some(Checkpoint { index: 1, ..Default::default() });
                let (group, replica) = (RaftGroupId(1_000), ReplicaId(1_001));
                store.write(&[WriteOp::Create { group, replica, checkpoint }]).unwrap();
            }
            let large = Entry { data: vec![7; 20_000].into(), ..batch(32) };
            store.write(&[append(group, vec![large, batch(33)], None)]).unwrap();
            store.flush().unwrap();
        });
        let mut files = BTreeMap::new();
        contents(folder.path(), &mut files);
        let (file, mut bytes) =
            files.into_iter().find(|(f, _)| f.extension().is_some_and(|e| e == "blob")).unwrap();
        bytes[10_000] ^= 4;
        std::fs::write(file, bytes).unwrap();
        let report = weir_broker::verify::verify(folder.path()).unwrap();
        assert_eq!((report.partitions[1].remedy, report.remedy), helps, "{report:?}");
    }
}
