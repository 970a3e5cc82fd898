//! Damaged entries, and the scrub that finds them.

use crate::World;
use std::ops::Range;
use weir_core::effects::{DamagedReplica, PeerMessage};
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::storage::{Store as _, StoreError, StoredGroup};
use weir_store::mem::Part;

/// Entries that one fault damages in each group.
const ENTRIES_AT_ONCE: usize = 6;

/// Returns the entries of a stored log that it knows to be committed.
fn committed(stored: &StoredGroup) -> Range<u64> {
    stored.checkpoints.first().map_or(u64::MAX, |oldest| oldest.index + 1)..stored.hard.commit + 1
}

impl World {
    /// Damages an entry of the first partition. Nobody notices that before a read.
    pub fn damage(&mut self, at: BrokerId, index: u64, part: Part) {
        self.injured = true;
        self.hosts[&at].store.damage(self.group(), index, part);
    }

    /// Indexes of a broker's damaged entries.
    pub fn damaged_entries(&self, at: BrokerId) -> Vec<u64> {
        self.hosts[&at].store.damaged().into_iter().map(|(_, index)| index).collect()
    }

    /// What a broker has synced of the first partition.
    pub fn stored(&self, at: BrokerId) -> StoredGroup {
        self.synced_groups(at)
            .into_iter()
            .find(|stored| stored.group == self.group())
            .expect("a replica")
    }

    fn synced_groups(&self, at: BrokerId) -> Vec<StoredGroup> {
        self.hosts[&at].store.copy().load().expect("memory")
    }

    /// Damages entries on all replicas of the partitions at once, and leaves one good copy of each.
    pub fn damage_all_replicas(&mut self) {
        self.count("damage on all replicas");
        self.injured = true;
        let meta = self.metadata().expect("the cluster is whole");

        for group in self.groups.clone() {
            let log_at = |at: BrokerId| {
                let stored = self.synced_groups(at).into_iter().find(|s| s.group == group)?;
                Some((at, committed(&stored)))
            };
            let replicas = meta.assignment(group).expect("it is never deleted").replicas.iter();
            let logs = Vec::from_iter(replicas.filter_map(|r| log_at(BrokerId(r.broker))));
            for (spared, indexes) in logs.iter().cycle().take(ENTRIES_AT_ONCE) {
                self.damage_other_copies(group, *spared, indexes, &logs);
            }
        }
    }

    /// Chooses a whole entry of one broker, and damages it on all others.
    fn damage_other_copies(
        &mut self,
        group: RaftGroupId,
        spared: BrokerId,
        indexes: &Range<u64>,
        logs: &[(BrokerId, Range<u64>)],
    ) {
        // A start needs the recent entries.
        let reach = if self.dice.chance(50) { 20 } else { indexes.end };
        let index = indexes.end.saturating_sub(1 + self.dice.roll(reach));
        if !indexes.contains(&index)
            || self.hosts[&spared].store.damaged().contains(&(group, index))
        {
            return;
        }

        for (at, _) in logs.iter().filter(|(at, held)| *at != spared && held.contains(&index)) {
            let part = if self.dice.chance(50) { Part::Payload } else { Part::Row };
            self.hosts[at].store.damage(group, index, part);
        }
    }

    /// Damages an entry that a broker reads at its start. It may be the only one that has it.
    pub(crate) fn flip_bit(&mut self, at: BrokerId) {
        self.crash(at);
        let groups = self.synced_groups(at);
        let Some(stored) = self.dice.pick(&groups) else { return };
        let newest = stored.checkpoints.last().map_or(stored.last_index, |c| c.index);
        if stored.last_index == newest {
            return;
        }

        self.count("flipped bit");
        self.injured = true;
        let index = newest + 1 + self.dice.roll(stored.last_index - newest);
        let part = if index.is_multiple_of(2) { Part::Payload } else { Part::Row };
        self.hosts[&at].store.damage(stored.group, index, part);
    }

    /// Reports damage of the first partition that only a new replica ends, as a reader would.
    pub fn break_offset_index(&mut self, at: BrokerId) {
        self.count("damaged index of offsets");
        self.injured = true;
        let group = self.group();
        if let Some(node) = self.owner(at, group) {
            let what = "an offset is not found".to_owned();
            node.found_damage(group, StoreError::Inconsistent { group, what });
        }
        self.pump(at);
    }

    /// Reports damage that concerns the whole store of a broker, until it restarts.
    pub fn report_damaged_table(&mut self, at: BrokerId) {
        let group = self.group();
        let error = StoreError::Corrupt("block checksum mismatch".to_owned());
        self.owner(at, group).expect("it runs").found_damage(group, error);
        self.pump(at);
    }

    /// Tells a broker that the replica of the first partition on another one is damaged.
    pub fn announce_damage(&mut self, at: BrokerId, to: BrokerId) {
        let damaged = DamagedReplica { group: self.group(), replica: self.stored(at).replica };
        let host = self.hosts.get_mut(&to).expect("a host");
        host.route(at, PeerMessage::DamagedReplicas(vec![damaged]));
    }

    /// Now and then reports one of a broker's damaged entries to it.
    pub(crate) fn scrub(&mut self, at: BrokerId) {
        let store = &self.hosts[&at].store;
        if self.scrubs
            && let Some((group, index)) = self.dice.pick(&store.damaged())
            && self.dice.chance(1)
            && let Err(error) = store.entries(group, index, index + 1, 0)
            && let Some(node) = self.owner(at, group)
        {
            node.found_damage(group, error);
        }
    }
}
