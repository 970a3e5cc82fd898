//! Reads the state of all groups at the start.

use super::{LOG, RocksStore, Row, STATE};
use crate::keys::state::ReplicaCondition;
use crate::keys::{self, log, state};
use rocksdb::{Direction, IteratorMode};
use weir_core::ids::{RaftGroupId, ReplicaId};
use weir_core::storage::{HardState, StoreError, StoredGroup};

impl RocksStore {
    /// Passes each group to `reduce` before it reads the next one.
    pub(super) fn load_groups(
        &self,
        reduce: fn(&mut StoredGroup),
    ) -> Result<Vec<StoredGroup>, StoreError> {
        let mut groups = Vec::new();
        let mut rows: Vec<Row> = Vec::new();
        let mut current = None;
        for row in self.db.iterator_cf(self.family(STATE), IteratorMode::Start) {
            let (key, value) = row.map_err(|e| self.failed(e))?;
            let group = keys::u64_at(&key, 0);
            if current != group {
                if let Some(done) = current {
                    reduce(groups.push_mut(self.load_group(done, &rows)?));
                }
                rows.clear();
                current = group;
            }
            rows.push((key, value));
        }
        if let Some(done) = current {
            reduce(groups.push_mut(self.load_group(done, &rows)?));
        }
        Ok(groups)
    }

    /// Returns the index of the last entry of a group, which is known to have reached `reached`.
    fn last_index(&self, group: RaftGroupId, reached: u64) -> Result<u64, StoreError> {
        let end = log::key(group.0, u64::MAX);
        let mut iterator =
            self.db.iterator_cf(self.family(LOG), IteratorMode::From(&end, Direction::Reverse));
        match iterator.next().transpose().map_err(|e| self.failed_at(group, reached, e)) {
            Ok(Some((key, _))) if key.starts_with(&keys::group_prefix(group.0)) => {
                Ok(keys::u64_at(&key, 8).unwrap_or(0))
            }
            Ok(_) => Ok(0),
            // An iterator yields no key without its value, which may be that of an earlier group.
            Err(StoreError::Damaged { .. }) => self.last_consecutive_index(group, reached),
            Err(error) => Err(error),
        }
    }

    /// Returns the last of the entries that follow `index`, whether their values are damaged or not.
    fn last_consecutive_index(
        &self,
        group: RaftGroupId,
        mut index: u64,
    ) -> Result<u64, StoreError> {
        loop {
            let next = self.db.get_pinned_cf(self.family(LOG), log::key(group.0, index + 1));
            match next.map_err(|e| self.failed_at(group, index + 1, e)) {
                Ok(None) => return Ok(index),
                Ok(Some(_)) | Err(StoreError::Damaged { .. }) => index += 1,
                Err(error) => return Err(error),
            }
        }
    }

    fn load_group(&self, group: u64, rows: &[Row]) -> Result<StoredGroup, StoreError> {
        let group = RaftGroupId(group);
        let mut stored = StoredGroup {
            group,
            replica: ReplicaId(0),
            quarantined: false,
            destroyed: false,
            hard: HardState::default(),
            checkpoints: Vec::new(),
            last_index: 0,
        };
        let mut whole = true;
        for (key, value) in rows {
            match key[8] {
                state::CHECKPOINT => match state::decode_checkpoint(key, value) {
                    Some(checkpoint) => stored.checkpoints.push(checkpoint),
                    None => whole = false,
                },
                state::HARD => match state::decode_hard(key, value) {
                    Some(hard) => stored.hard = hard,
                    None => whole = false,
                },
                state::REPLICA => match state::decode_replica(key, value) {
                    Some((replica, condition)) => {
                        stored.replica = replica;
                        stored.quarantined = condition == ReplicaCondition::Quarantined;
                        stored.destroyed = condition == ReplicaCondition::Destroyed;
                    }
                    None => whole = false,
                },
                _ => {}
            }
        }
        stored.quarantined |= !whole || stored.replica == ReplicaId(0);
        let checkpointed = stored.checkpoints.last().map_or(0, |c| c.index);
        stored.last_index = self.last_index(group, checkpointed)?.max(checkpointed);
        Ok(stored)
    }
}
