//! `weir-broker verify`: reads the folder of a stopped broker without changing it, and reports for
//! each partition what is there, what is damaged, and what helps: a restart, a rebuild from other
//! brokers, or a file that is put back.

mod findings;
mod offsets;

pub use findings::{Remedy, ReplicaReport, Report};

use crate::stopped::StoppedFolder;
use crate::{outln, output};
use anyhow::Context as _;
use clap::{Parser, ValueEnum};
use findings::remedy_of;
use offsets::Offsets;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::command::Command;
use weir_core::machine::metadata::state::MetadataState;
use weir_core::storage::{Store as _, StoreError, StoredGroup};
use weir_peer::formation::Identity;
use weir_store::keys::{incarnations, payloads};
use weir_store::rocks::RocksStore;
use weir_store::{blobs, synced, torn};

/// Reads of a partition that may fail one after the other for a reason that may pass, each of which
/// may take seconds.
const FAILED_READS_MAX: usize = 8;
/// Entries are read in pieces of this size.
const PIECE_BYTES: u64 = 4 << 20;

/// Checks the folder of a stopped broker without changing it. Reports the contents and any damage
/// of each partition, with remedies.
#[derive(Parser, Clone, Debug)]
pub struct Verify {
    /// The broker's folder, as given to --data.
    pub data: PathBuf,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text, allow_hyphen_values = true)]
    pub output: Output,
}

/// How a report is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Text for users.
    Text,
    /// One JSON object.
    Json,
}

impl Output {
    /// Describes an error as the command line `weir` does.
    pub fn error(self, error: &anyhow::Error) -> String {
        let message = format!("{error:#}");
        match self {
            Self::Text => format!("weir-broker: {message}"),
            Self::Json => {
                serde_json::json!({"error": {"reason": "FAILED", "message": message}}).to_string()
            }
        }
    }
}

/// Checks the folder of a stopped broker. Fails if a broker uses it or if it has no store.
pub fn verify(data: &Path) -> anyhow::Result<Report> {
    let folder = StoppedFolder::open(data)?;
    let path = folder.database.clone();
    let mut report = Report {
        data: data.to_owned(),
        store: Vec::new(),
        files: Vec::new(),
        torn_bytes: torn::find(&path).unwrap_or_default().torn_bytes,
        partitions: Vec::new(),
        remedy: Remedy::None,
    };
    if let Some(what) = RocksStore::noted_damage(&path) {
        report.add(format_args!("found while it ran: {what}"), Remedy::Rebuild);
    }
    report.files.extend(torn::damaged_log(&path).map(|file| file.display().to_string()));
    let blobs::Flaws { in_complete, in_unfinished } = blobs::flaws(&path)
        .inspect_err(|error| report.add(error, Remedy::Restart))
        .unwrap_or_default();
    report.add_flaws(&in_complete);
    match RocksStore::open_for_reading(&path) {
        Ok(store) => {
            if let Some(error) = synced::read(&path).and_then(|mark| store.lost_since(mark)) {
                report.fail(&error);
            }
            match store.payload_flaws() {
                Ok(flaws) => report.add_flaws(&flaws),
                Err(error) => report.fail(&error),
            }
            read(&store, &mut report);
        }
        Err(error) => report.fail(&error),
    }
    // a store is rebuilt as a whole, or not at all
    let is_alone = match &report.partitions[..] {
        [] => folder.cluster_id.is_empty(),
        partitions => partitions.iter().any(|p| p.other_replicas == 0),
    };
    let of_partitions = report.partitions.iter().map(|p| p.remedy).max().unwrap_or(Remedy::None);
    let is_damaged = report.remedy >= Remedy::Rebuild || of_partitions == Remedy::Mark;
    report.remedy = report.remedy.max(of_partitions);
    if is_damaged && is_alone {
        report.remedy = Remedy::Restore;
    }
    // An interrupted flush leaves a file that nothing refers to, and that the next start deletes.
    if report.remedy != Remedy::None {
        report.add_flaws(&in_unfinished);
    }
    Ok(report)
}

/// Reads all there is.
fn read(store: &RocksStore, report: &mut Report) {
    let mut held = match store.load() {
        Ok(held) => held,
        Err(error) => return report.fail(&error),
    };
    held.retain(|g| !g.destroyed);
    let meta_group = held.iter().find(|g| g.group == METADATA_GROUP);
    let meta = meta_group.map(|g| metadata(store, g)).unwrap_or_default();
    let topics = meta
        .topics
        .iter()
        .flat_map(|(topic, t)| t.groups.iter().enumerate().map(move |g| (topic, g)));
    let names: BTreeMap<u64, String> =
        topics.map(|(topic, (at, group))| (*group, format!("{topic}/{at}"))).collect();
    report.partitions = held.iter().map(|g| partition(store, g, &meta, &names)).collect();
    offsets::find_strays(store, report);
    let broker = meta_group.and_then(|g| meta.assignment(METADATA_GROUP)?.broker_of(g.replica));
    read_own(store, &meta.cluster_id, broker, report);
}

/// Reads all that the broker keeps of itself, and compares it with its metadata: with the cluster,
/// and with the broker that the replica of the metadata belongs to.
fn read_own(store: &RocksStore, cluster_id: &str, broker: Option<BrokerId>, report: &mut Report) {
    let mut identity = Identity::default();
    let mut known = BTreeSet::new();
    for row in store.own_rows() {
        let (key, value) = match row {
            Ok(row) => row,
            Err(error) => return report.fail(&error),
        };
        if *key == *incarnations::IDENTITY {
            identity = Identity::decode(&*value).unwrap_or_default();
        } else if let Some((broker, _)) = incarnations::decode(&key, &value) {
            known.insert(broker);
        } else if !payloads::is_row(&key, &value) && !crate::data_loss::is_row(&key, &value) {
            report.add(format_args!("the value '{}' is damaged", key.escape_ascii()), Remedy::Mark);
        }
    }
    let Identity { cluster_id: own_cluster, broker_id: own, active, .. } = identity;
    let is_other = broker.is_some_and(|broker| broker.0 != own)
        || !cluster_id.is_empty() && cluster_id != own_cluster;
    if report.partitions.is_empty() {
        // it has not joined a cluster yet
    } else if !active {
        report.add("the broker's identity is missing or damaged", Remedy::Mark);
    } else if is_other {
        let what = format!("the metadata is not that of broker {own} of cluster '{own_cluster}'");
        report.add(what, Remedy::Mark);
    } else if !known.contains(&BrokerId(own))
        && report.partitions.iter().any(|p| p.other_replicas > 0)
    {
        // alone, a broker counts its starts anew
        report.add(format_args!("the incarnation of broker {own} is missing"), Remedy::Mark);
    }
}

/// The metadata as this replica of it has it, as far as it can be read.
fn metadata(store: &RocksStore, stored: &StoredGroup) -> MetadataState {
    let Some(newest) = stored.checkpoints.last() else { return MetadataState::default() };
    let Ok(mut meta) = MetadataState::decode(newest.state.clone()) else {
        return MetadataState::default();
    };
    let mut next = newest.index + 1;
    while next <= stored.hard.commit {
        let Ok(entries) = store.entries(METADATA_GROUP, next, stored.hard.commit + 1, PIECE_BYTES)
        else {
            break;
        };
        next += entries.len() as u64;
        for entry in entries
            .iter()
            .filter(|e| EntryContext::of(e).is_some_and(|c| c.kind == EntryKind::Metadata))
        {
            if let Ok(command) = Command::decode(entry.data.clone()) {
                let _ = meta.apply(&command);
            }
        }
    }
    meta
}

fn partition(
    store: &RocksStore,
    stored: &StoredGroup,
    meta: &MetadataState,
    names: &BTreeMap<u64, String>,
) -> ReplicaReport {
    let id = stored.group;
    let others = match meta.assignment(id) {
        Some(assignment) => {
            let here = assignment.broker_of(stored.replica).unwrap_or(BrokerId(0));
            assignment.replicas.iter().filter(|r| r.broker != here.0).count()
        }
        None => stored
            .checkpoints
            .last()
            .map_or(0, |c| c.voters.iter().filter(|v| **v != stored.replica.0).count()),
    };
    let oldest = stored.checkpoints.first();
    let first = oldest.map_or(1, |c| c.index + 1);
    let start_offset = oldest.map_or(0, |c| c.next_offset);
    let mut found = ReplicaReport {
        group: id.0,
        name: if id == METADATA_GROUP {
            Some("metadata".to_owned())
        } else {
            names.get(&id.0).cloned()
        },
        replica: stored.replica.0,
        quarantined: stored.quarantined,
        other_replicas: others,
        start_offset,
        end_offset: store.end_offset(id).unwrap_or(0).max(start_offset),
        entries: (stored.last_index + 1).saturating_sub(first),
        unreadable: 0,
        wrong_offsets: 0,
        errors: Vec::new(),
        remedy: if stored.quarantined { Remedy::Rebuild } else { Remedy::None },
    };
    read_log(store, id, first, stored.last_index, &mut found);
    found
}

/// Reads every entry of a log, and compares the index of offsets with it.
fn read_log(store: &RocksStore, id: RaftGroupId, first: u64, last: u64, found: &mut ReplicaReport) {
    let mut next = first;
    let mut failed = 0;
    let mut offsets = Offsets::of(store, id);
    while next <= last {
        let error = match store.entries(id, next, last + 1, PIECE_BYTES) {
            Ok(entries) => {
                entries.iter().for_each(|entry| offsets.compare(entry, found));
                next += entries.len() as u64;
                continue;
            }
            Err(error) => error,
        };
        // entries before the damaged one are whole: they were read on the way to it
        let at = match &error {
            StoreError::Damaged { index, .. } => (*index).max(next),
            _ => first_unreadable(store, id, next, last),
        };
        offsets.pass(at);
        found.unreadable += 1;
        let helps = match (remedy_of(&error, found.other_replicas > 0), &error) {
            // a start reads only the end of a log
            (Remedy::Rebuild, StoreError::Damaged { .. }) if !found.quarantined => Remedy::Mark,
            (helps, _) => helps,
        };
        found.add(&error, helps);
        failed += usize::from(!error.is_damage());
        if failed >= FAILED_READS_MAX {
            found.unreadable += last - at;
            return;
        }
        next = at + 1;
    }
    offsets.end(found);
}

/// The first index from `low` on that cannot be read: an error of the store as a whole does not
/// name it.
fn first_unreadable(store: &RocksStore, id: RaftGroupId, low: u64, last: u64) -> u64 {
    (low..=last).find(|index| store.entries(id, *index, index + 1, 0).is_err()).unwrap_or(last)
}

impl Report {
    /// For reading.
    pub fn to_text(&self) -> String {
        let mut out = String::new();
        for p in &self.partitions {
            let name = p.name.clone().unwrap_or_else(|| format!("group {}", p.group));
            let state = match p.remedy {
                Remedy::None => "whole",
                Remedy::Restart => "could not be read: a restart opens it again",
                Remedy::Rebuild => "damaged: a start rebuilds it from its other replicas",
                Remedy::Mark => {
                    "damaged: once the store is marked, a start rebuilds it from its other replicas"
                }
                Remedy::Restore => {
                    "damaged, and there is no other replica: put the damaged file back from a copy"
                }
            };
            let ReplicaReport {
                start_offset, end_offset, entries, unreadable, other_replicas, ..
            } = p;
            let wrong = p.wrong_offsets;
            let _ = writeln!(
                out,
                "{name}: offsets {start_offset} to {end_offset}, {entries} entries, {unreadable} unreadable, \
                 {wrong} wrong offsets, {other_replicas} other replicas: {state}"
            );
            for error in &p.errors {
                let _ = writeln!(out, "  {error}");
            }
        }
        for file in &self.files {
            let _ = writeln!(out, "damaged file: {file}");
        }
        for what in &self.store {
            let _ = writeln!(out, "the store as a whole: {what}");
        }
        if self.torn_bytes > 0 {
            let _ = writeln!(
                out,
                "{} bytes at the end of the write-ahead log were never synced",
                self.torn_bytes
            );
        }
        let _ = writeln!(
            out,
            "{}: {}",
            self.data.display(),
            match self.remedy {
                Remedy::None if self.is_whole() => "all is whole",
                Remedy::None => "nothing that is in use is damaged",
                Remedy::Restart => "restart the broker; if it fails again, its disk is failing",
                Remedy::Rebuild =>
                    "start the broker while the other brokers run: it is rebuilt from them; without others, restore the damaged file \
                     from a copy (docs/runbook.md)",
                Remedy::Mark =>
                    "write a line into its file db/DAMAGED, and start the broker while the other \
                     brokers run: it is rebuilt from them (docs/runbook.md)",
                Remedy::Restore =>
                    "restore the damaged file, or go on without what it holds (docs/runbook.md)",
            }
        );
        out
    }
}

/// Runs the command; whether all is whole.
pub fn run(verify_what: &Verify) -> anyhow::Result<bool> {
    let report = verify(&verify_what.data)?;
    match verify_what.output {
        Output::Text => output::line(report.to_text().trim_end())?,
        Output::Json => {
            outln!("{}", serde_json::to_string(&report).context("the report as JSON")?)?
        }
    }
    Ok(report.is_whole())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_of_several_brokers_is_refused_with_the_folders_to_check() {
        let data = tempfile::tempdir().unwrap();
        for name in ["weir-1/db", "weir-0/db", "other"] {
            std::fs::create_dir_all(data.path().join(name)).unwrap();
        }
        let error = verify(data.path()).unwrap_err();
        let data = data.path().display();
        let message = format!(
            "{data} has the folders of several brokers; check each of them: {data}/weir-0, \
             {data}/weir-1"
        );
        assert_eq!(Output::Text.error(&error), format!("weir-broker: {message}"));
        let json: serde_json::Value = serde_json::from_str(&Output::Json.error(&error)).unwrap();
        assert_eq!(json["error"], serde_json::json!({"reason": "FAILED", "message": message}));
    }
}
