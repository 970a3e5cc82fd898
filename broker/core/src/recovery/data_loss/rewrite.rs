//! The write with which a broker carries out a plan.
//!
//! Every survivor replaces its metadata. The newest copy of any other group gets further entries,
//! which count as committed, and the other replicas receive them from their leader as usual. No
//! entry of such a group is changed or removed here.

use super::inventory::replay;
use super::plan::{KeptGroup, LossPlan};
use crate::archive::segments::Archived;
use crate::entry::{Control, EntryContext, EntryKind};
use crate::features::LEVEL_MAX;
use crate::ids::{BrokerId, Incarnation, METADATA_GROUP, RaftGroupId, ReplicaId};
use crate::machine::Machine;
use crate::machine::channel::TakenStep;
use crate::machine::loss::{KeptEnd, Remains};
use crate::machine::metadata::state::MetadataState;
use crate::replica::Replica;
use crate::storage::{Checkpoint, HardState, Store, StoreError, StoredGroup, WriteOp};
use prost::Message as _;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry,
    EntryType,
};
use std::collections::BTreeMap;
use std::sync::Arc;

impl LossPlan {
    /// Changes a store that the plan [fits](Self::fits), in one atomic and synced write. `now_ms`
    /// is the time since the epoch.
    pub fn carry_out(
        &self,
        broker: BrokerId,
        store: &Arc<dyn Store>,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let machine = Machine::decode(METADATA_GROUP, Some(&self.metadata), LEVEL_MAX)?;
        let meta = machine.metadata().expect("the machine of the metadata group");
        let remains = self.remains(meta);
        let held = store.load_for_start()?.into_iter().filter(|stored| !stored.destroyed);
        let mut held = BTreeMap::from_iter(held.map(|stored| (stored.group, stored)));

        let own = meta.groups[&METADATA_GROUP.0].replica_on(broker).expect("it is a survivor");
        let checkpoint = Some(self.metadata.clone());
        let mut ops = vec![
            WriteOp::Incarnation { broker, incarnation: Incarnation(self.loss.incarnation) },
            WriteOp::Create { group: METADATA_GROUP, replica: ReplicaId(own.id), checkpoint },
        ];

        for (&id, kept) in &self.groups {
            let group = RaftGroupId(id);
            let stored = if kept.broker == broker.0 && kept.copy.last_index == 0 {
                Some(create_empty(group, kept, meta, &mut ops))
            } else {
                held.remove(&group).filter(|stored| kept.voters.contains(&stored.replica.0))
            };
            let Some(stored) = stored else { continue };

            let mut commit = stored.hard.commit;
            if kept.broker == broker.0 {
                let entries = self.entries(&replay(&stored, store)?, kept, &remains, now_ms);
                commit = stored.last_index + entries.len() as u64;
                ops.push(WriteOp::Append { group, entries, replace_from: None });
            }
            let hard = HardState { term: self.loss.term, vote: 0, commit };
            ops.push(WriteOp::SetHardState { group, hard });
        }

        store.write(&ops)?;
        store.sync()
    }

    fn remains(&self, meta: &MetadataState) -> Remains {
        let mut remains = Remains { last_step: self.last_step, ..Default::default() };
        for (group, kept) in self.groups.iter().filter(|(_, kept)| !kept.is_complete) {
            let assignment = &meta.groups[group];
            let end = KeptEnd { offset: kept.copy.end_offset, seeks: kept.copy.seeks.clone() };
            remains.partitions.insert((assignment.topic, assignment.partition), end.offset);
            remains.ends.insert(*group, end);
        }

        for (source, coordinator) in (0..).zip(meta.coordinators()) {
            let commits = self.groups[&coordinator.0].copy.commits.iter().cloned();
            remains.commits.extend(commits.map(|step| TakenStep { source, step }));
        }
        remains
    }

    /// Returns the entries that follow the newest copy of a group.
    fn entries(
        &self,
        replica: &Replica,
        kept: &KeptGroup,
        remains: &Remains,
        now_ms: u64,
    ) -> Vec<Entry> {
        let append_time_ms = now_ms.max(replica.applied_time_ms());
        let entry = |kind, data| {
            let base_offset = kept.copy.end_offset;
            let context = EntryContext { kind, base_offset, count: 0, append_time_ms }.encode();
            Entry { context, data, ..Default::default() }
        };

        let mut entries = membership_entries(replica.conf(), &kept.voters);
        if let Some(state) = replica.machine().partition() {
            let mut records = state.after_loss(replica.id(), remains);
            // The lost entries may have replaced listed segments, which the sweep then deletes.
            if state.segments.end() > 0 {
                let archived = Some(Archived::default().into());
                records.push(Control { archived, ..Default::default() });
            }
            entries.extend(records.iter().map(|r| entry(EntryKind::Control, r.to_bytes())));
        }
        if let Some(state) = replica.machine().coordinator() {
            let records = state.after_loss(replica.id(), remains, append_time_ms);
            let encoded = records.iter().map(|record| record.encode_to_vec().into());
            entries.extend(encoded.map(|data| entry(EntryKind::Coordinator, data)));
        }

        // Only the last entry has the term that lets a replica lead, so a leader has them all.
        for entry in &mut entries {
            entry.term = self.loss.term - 1;
        }
        entries.push(Entry { term: self.loss.term, ..Default::default() });
        for (index, entry) in (replica.applied() + 1..).zip(&mut entries) {
            entry.index = index;
        }
        entries
    }
}

/// Creates the first replica of a group of which no copy remains.
fn create_empty(
    group: RaftGroupId,
    kept: &KeptGroup,
    meta: &MetadataState,
    ops: &mut Vec<WriteOp>,
) -> StoredGroup {
    let replica = ReplicaId(kept.copy.replica);
    let kind = meta.groups[&group.0].kind;
    let checkpoint =
        Checkpoint { index: 1, term: 1, voters: vec![replica.0], kind, ..Default::default() };
    ops.push(WriteOp::Create { group, replica, checkpoint: Some(checkpoint.clone()) });

    StoredGroup {
        group,
        replica,
        quarantined: false,
        destroyed: false,
        hard: HardState::default(),
        checkpoints: vec![checkpoint],
        last_index: 1,
    }
}

/// Returns the ordinary membership changes after which `voters` are the only members.
pub(crate) fn membership_entries(conf: &ConfState, voters: &[u64]) -> Vec<Entry> {
    let single =
        |change_type, node_id| ConfChangeSingle { change_type, node_id, ..Default::default() };
    let members = conf.voters.iter().chain(&conf.learners).chain(&conf.learners_next);
    let removed = members.filter(|id| !voters.contains(id));
    let changes = (voters.iter().map(|id| single(ConfChangeType::AddNode, *id)))
        .chain(removed.map(|id| single(ConfChangeType::RemoveNode, *id)))
        .collect();
    let enter_joint =
        ConfChangeV2 { transition: ConfChangeTransition::Explicit, changes, ..Default::default() };
    let leave_joint = ConfChangeV2::default();

    let entry = |change: &ConfChangeV2| Entry {
        entry_type: EntryType::EntryConfChangeV2,
        data: protobuf::Message::write_to_bytes(change).expect("memory takes it").into(),
        ..Default::default()
    };
    let unfinished = (!conf.voters_outgoing.is_empty()).then_some(&leave_joint);
    unfinished.into_iter().chain([&enter_joint, &leave_joint]).map(entry).collect()
}
