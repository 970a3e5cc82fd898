//! The brokers and counters after an accepted loss of data. No command has this effect: all
//! survivors start from one checkpoint of the result.

use super::state::{
    AcceptedLoss, Assignment, Broker, METADATA_VOTERS_MAX, MetadataState, Phase, ReplicaRecord,
};
use crate::features::LEVEL_SAFEGUARDS;
use crate::ids::{METADATA_GROUP, RaftGroupId};
use crate::recovery::skips::NUMBERS_SKIPPED;
use std::collections::BTreeMap;

impl MetadataState {
    /// Returns the term that a replica's log must reach before the replica may lead. Older copies
    /// could otherwise elect one of themselves after an accepted loss, by their former membership.
    pub fn kept_term(&self, group: RaftGroupId) -> u64 {
        let is_kept = group != METADATA_GROUP
            && self.assignment(group).is_some_and(|assignment| !assignment.is_volatile);
        let loss = self.losses.last().filter(|loss| is_kept && group.0 <= loss.last_id);
        loss.map_or(0, |loss| loss.term)
    }

    /// Records a loss, after which `survivors` are the only members. Returns the ids under which the
    /// other brokers are listed as lost, by their former ids. The caller reassigns their partitions.
    pub(crate) fn accept_loss(
        &mut self,
        loss: &AcceptedLoss,
        survivors: &[u64],
    ) -> BTreeMap<u64, u64> {
        self.losses.push(loss.clone());
        self.feature_level = self.feature_level.max(LEVEL_SAFEGUARDS.stored());
        self.first_term = loss.term;
        self.last_id = loss.last_id;
        self.next_producer_id += NUMBERS_SKIPPED;
        self.version += NUMBERS_SKIPPED;

        let mut lost = BTreeMap::new();
        for (id, mut broker) in self.brokers.clone() {
            if survivors.contains(&id) {
                broker.incarnation = loss.incarnation;
                broker.feature_level_max = broker.feature_level_max.max(self.feature_level);
                self.brokers.insert(id, broker);
            } else if broker.phase() != Phase::Expected {
                self.replace_memory(id, survivors);
                lost.insert(id, self.fence(broker));
            }
        }

        let replica = |(place, &broker): (usize, &u64)| ReplicaRecord {
            id: self.take_id(),
            broker,
            learner: place >= METADATA_VOTERS_MAX,
        };
        let replicas = survivors.iter().enumerate().map(replica).collect();
        let epoch = self.groups[&METADATA_GROUP.0].epoch + 1;
        let members = Assignment { replicas, epoch, settled_epoch: epoch, ..Default::default() };
        self.groups.insert(METADATA_GROUP.0, members);
        lost
    }

    /// Lets a new broker join under the name of a lost one. The lost one gets another id, which is
    /// returned, so that it takes no call for its own if it starts again.
    fn fence(&mut self, broker: Broker) -> u64 {
        self.brokers.remove(&broker.id);
        let id = self.take_id();
        self.brokers.insert(id, Broker { id, phase: Phase::Lost.into(), ..broker.clone() });

        if broker.phase() == Phase::Active {
            let Broker { name, rack, .. } = broker;
            let id = self.take_id();
            let phase = Phase::Expected.into();
            self.brokers.insert(id, Broker { id, name, rack, phase, ..Default::default() });
        }
        id
    }
}
