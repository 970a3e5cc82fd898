//! What a check of a folder has found, and the remedies.

use serde::Serialize;
use std::path::PathBuf;
use weir_core::storage::StoreError;
use weir_store::blobs::Flaw;

/// Findings of one partition, or of the store as a whole, that are listed; all are counted.
const LISTED_MAX: usize = 16;

/// What helps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Remedy {
    /// All is whole.
    None,
    /// Reading failed for a reason that may pass: the next start opens it again.
    Restart,
    /// A start rebuilds it from the other replicas, while a majority of them lives. Where the store
    /// does not open, nothing here says whether there are others; a lone broker needs the damaged
    /// file from a copy.
    Rebuild,
    /// As [`Self::Rebuild`], once the store is marked as damaged: a start alone may not find it.
    Mark,
    /// No other replica has it: the damaged file is to be put back from a copy.
    Restore,
}

/// A partition's replica.
#[derive(Clone, Debug, Serialize)]
pub struct ReplicaReport {
    /// Raft group.
    pub group: u64,
    /// `namespace/topic/partition`, as far as the metadata can be read.
    pub name: Option<String>,
    /// This replica's id.
    pub replica: u64,
    /// Whether it was found damaged before, while others had all of it.
    pub quarantined: bool,
    /// Replicas at other brokers.
    pub other_replicas: usize,
    /// First offset.
    pub start_offset: u64,
    /// One past the last offset.
    pub end_offset: u64,
    /// Entries of the log.
    pub entries: u64,
    /// Entries that cannot be read.
    pub unreadable: u64,
    /// Offsets that do not lead to their batch, as far as the index of offsets can be read.
    pub wrong_offsets: u64,
    /// The first of the errors.
    pub errors: Vec<String>,
    /// What helps.
    pub remedy: Remedy,
}

impl ReplicaReport {
    pub(super) fn add(&mut self, what: impl ToString, helps: Remedy) {
        list(&mut self.errors, what);
        self.remedy = self.remedy.max(helps);
    }
}

/// Adds a finding unless it is listed already or the list is full.
fn list(findings: &mut Vec<String>, what: impl ToString) {
    let what = what.to_string();
    if findings.len() < LISTED_MAX && !findings.contains(&what) {
        findings.push(what);
    }
}

/// Findings in the folder of a broker.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The folder.
    pub data: PathBuf,
    /// Damage of the store as a whole.
    pub store: Vec<String>,
    /// Damaged files.
    pub files: Vec<String>,
    /// Bytes at the end of the write-ahead log that were never synced.
    pub torn_bytes: u64,
    /// The partitions that can be found.
    pub partitions: Vec<ReplicaReport>,
    /// Remedy for the whole folder.
    pub remedy: Remedy,
}

pub(super) fn remedy_of(error: &StoreError, others: bool) -> Remedy {
    match error.is_damage() {
        false => Remedy::Restart,
        true if others => Remedy::Rebuild,
        true => Remedy::Restore,
    }
}

impl Report {
    /// Adds a finding on the store as a whole.
    pub(super) fn add(&mut self, what: impl ToString, helps: Remedy) {
        list(&mut self.store, what);
        self.remedy = self.remedy.max(helps);
    }

    pub(super) fn add_flaws(&mut self, flaws: &[Flaw]) {
        self.files.extend(flaws.iter().map(|f| format!("{} at byte {}", f.file.display(), f.at)));
    }

    pub(super) fn fail(&mut self, error: &StoreError) {
        self.add(error, remedy_of(error, true));
    }

    /// Whether nothing is damaged: also no file that holds nothing of use.
    pub(super) fn is_whole(&self) -> bool {
        self.remedy == Remedy::None && self.files.is_empty()
    }
}
