//! The state of a cluster at a point, after the transactions that were decided by then.

use super::batches::Batches;
use super::{Fault, OpenPoint, concurrently, error_of, name_of};
use anyhow::Context as _;
use futures::FutureExt as _;
use serde::Serialize;
use std::collections::BTreeMap;
use weir_archive::{ArchiveError, RecoveredGroup};
use weir_core::batch::BatchHeader;
use weir_core::ids::{METADATA_GROUP, RaftGroupId};
use weir_core::machine::Machine;
use weir_core::machine::channel::{StepKind, TakenStep};
use weir_core::machine::coordinator::CoordinatorState;
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::partition::PartitionState;
use weir_core::replica::tail::LogBatch;

/// What a point has of a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub enum PartitionStatus {
    /// Its state at the instant of the point.
    Exact,
    /// A state that may belong to another instant.
    Unproven,
    /// The state of an earlier point, although it has changed.
    Behind,
    /// Nothing.
    Missing,
    /// Journals that cannot be read.
    Damaged,
}

impl From<PartitionStatus> for &str {
    fn from(status: PartitionStatus) -> Self {
        match status {
            PartitionStatus::Exact => "exact",
            PartitionStatus::Unproven => "unproven",
            PartitionStatus::Behind => "behind",
            PartitionStatus::Missing => "missing",
            PartitionStatus::Damaged => "damaged",
        }
    }
}

impl OpenPoint {
    /// Reads a group; `None` if the point lacks it.
    pub(super) async fn group(
        &self,
        group: RaftGroupId,
        name: &str,
    ) -> anyhow::Result<Option<RecoveredGroup>> {
        let Some(record) = self.point.groups.get(&group.0) else { return Ok(None) };
        let mut read = self.archive.group(group, record).await;

        // Only a partition's base has an offset, and only once the partition has records before it.
        if let (Err(ArchiveError::Damaged { what, .. }), start @ 1..) =
            (&mut read, record.chain.base_offset)
        {
            *what = format!("{what} (offsets from {start} on, and the list of the earlier ones)");
        }
        read.map(Some).map_err(|error| error_of(name, error))
    }

    pub(super) async fn metadata(&self) -> anyhow::Result<Metadata> {
        let recovered = self.group(METADATA_GROUP, "the metadata").await?;
        let meta = recovered.as_ref().and_then(|recovered| recovered.machine.metadata());
        Ok(meta.context("the point has no metadata; use another")?.as_ref().clone().into())
    }

    pub(super) fn status_of(&self, RaftGroupId(group): RaftGroupId) -> PartitionStatus {
        let point = &self.point;
        if !point.groups.contains_key(&group) {
            PartitionStatus::Missing
        } else if point.behind.contains(&group) {
            PartitionStatus::Behind
        } else if point.unproven.contains(&group) || point.unproven.contains(&METADATA_GROUP.0) {
            PartitionStatus::Unproven
        } else {
            PartitionStatus::Exact
        }
    }

    /// Warns of an inexact point.
    pub(super) fn note_exactness(&self) {
        if self.point.is_exact() {
            return;
        }
        let exact = self.point.newest_exact.map(|exact| exact.number);
        let remedy = exact.map(|number| format!("; the last exact point before it is {number}"));
        self.notes.note(format!(
            "point {} is not exact, so it may have a part of a transaction, or an acknowledgement \
             without its dead letter or result{}",
            self.point.number,
            remedy.unwrap_or_default()
        ));
    }

    /// Adds the remedy to a [`Fault`].
    pub(super) fn with_remedy(&self, error: anyhow::Error) -> anyhow::Error {
        let Some(fault) = error.downcast_ref::<Fault>() else { return error };
        anyhow::anyhow!(
            "cannot use point {}: {fault}; use an earlier point that `weir archive verify` accepts, \
             or a later one if this one has just left the history",
            self.point.number
        )
    }
}

/// The metadata and the coordinators of a point.
pub(super) struct Snapshot {
    pub(super) at: OpenPoint,
    pub(super) meta: Metadata,
    pub(super) coordinators: Vec<CoordinatorState>,
    /// The steps that were under way, by participant.
    steps: BTreeMap<u64, Vec<TakenStep>>,
}

impl Snapshot {
    pub(super) async fn read(at: OpenPoint) -> anyhow::Result<Self> {
        let meta = at.metadata().await.map_err(|error| at.with_remedy(error))?;
        let named = Vec::from_iter(meta.coordinators().map(|id| (id, name_of(&meta, id))));
        let reads = Vec::from_iter(named.iter().map(|(id, name)| at.group(*id, name).boxed()));
        let recovered = concurrently(reads).await.map_err(|error| at.with_remedy(error))?;

        let is_exact = |group| at.status_of(group) == PartitionStatus::Exact;
        let mut coordinators = BTreeMap::new();
        let mut steps = BTreeMap::<u64, Vec<TakenStep>>::new();
        for ((source, (id, name)), recovered) in (0..).zip(&named).zip(recovered) {
            let Some(Machine::Coordinator(state)) = recovered.map(|group| group.machine) else {
                at.notes.note(format!("the point lacks {name}, and its groups' offsets"));
                continue;
            };

            // A participant of another instant may lack confirmed steps, and would then commit the
            // batches of an earlier transaction.
            for step in state.transactions.unconfirmed_steps() {
                if is_exact(*id) && is_exact(RaftGroupId(step.target)) {
                    let taken = TakenStep { source, step: step.clone() };
                    steps.entry(step.target).or_default().push(taken);
                }
            }
            coordinators.insert(id.0, state);
        }

        for (id, state) in &mut coordinators {
            for step in steps.remove(id).unwrap_or_default() {
                state.catch_up(&step);
            }
        }
        Ok(Self { at, meta, coordinators: coordinators.into_values().collect(), steps })
    }

    /// Reads the journals of a partition; `None` if the point lacks it.
    pub(super) async fn read_partition(
        &self,
        group: RaftGroupId,
        name: &str,
    ) -> anyhow::Result<Option<(PartitionState, Batches)>> {
        let Some(recovered) = self.at.group(group, name).await? else { return Ok(None) };
        let partition = Batches::of(&self.at, group, name, recovered);
        let Some((mut state, mut batches)) = partition else { return Ok(None) };

        let steps = self.steps.get(&group.0).map_or(&[][..], Vec::as_slice);
        for batch in catch_up(&mut state, steps, self.at.point.time_ms)? {
            batches.append(batch);
        }
        Ok(Some((state, batches)))
    }
}

/// Applies the steps that a partition has not taken yet. Returns the batches that they append.
fn catch_up(
    state: &mut PartitionState,
    steps: &[TakenStep],
    append_time_ms: u64,
) -> anyhow::Result<Vec<LogBatch>> {
    let mut appended = Vec::new();
    for taken @ TakenStep { source, step } in steps {
        if step.number <= state.transactions.taken.last(*source) {
            continue;
        }
        state.transactions.take(taken, &mut state.cursors, append_time_ms);

        if step.kind() == StepKind::Append {
            let data = step.batch.clone();
            let count = BatchHeader::check_stored(&data)?.count;
            let base_offset = state.next_offset;
            state.next_offset += u64::from(count);
            appended.push(LogBatch { base_offset, count, term: 0, append_time_ms, data });
        }
    }
    Ok(appended)
}
