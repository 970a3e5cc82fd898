//! The coordinators of consumer groups. They are the partitions of an internal topic, and so are
//! placed, moved and repaired like any other. A cluster has none until a client needs one.

use super::command::{Answer, CreateCoordinators, MetadataError, Placement};
use super::names::COORDINATORS;
use super::outages::Outages;
use super::placement::{self, PlacementError};
use super::state::{MetadataState, Phase, Topic, TopicSpec};
use crate::hash::mix;
use crate::ids::RaftGroupId;
use crate::machine::MachineKind;

/// Number of coordinators of a cluster.
pub const COORDINATORS_COUNT: u32 = 16;
/// Fewest replicas of a coordinator, if the cluster has as many brokers.
const REPLICAS: u32 = 3;

impl MetadataState {
    /// Raft groups of the coordinators.
    pub fn coordinators(&self) -> impl Iterator<Item = RaftGroupId> + use<'_> {
        self.topics.get(COORDINATORS).into_iter().flat_map(|t| &t.groups).map(|g| RaftGroupId(*g))
    }

    /// Raft group that coordinates the consumer group with a full name. The choice never changes.
    pub fn coordinator_of(&self, group: &str) -> Option<RaftGroupId> {
        let shards = &self.topics.get(COORDINATORS)?.groups;
        let hash = mix(crc32c::crc32c(group.as_bytes()).into());
        shards.get(hash.checked_rem(shards.len() as u64)? as usize).map(|g| RaftGroupId(*g))
    }

    /// Chooses brokers for `count` coordinators.
    ///
    /// # Errors
    /// If the brokers have no capacity for their replicas.
    pub fn place_coordinators(
        &self,
        count: u32,
        outages: &Outages,
    ) -> Result<CreateCoordinators, PlacementError> {
        let brokers = outages.mark(placement::candidates(self));
        let placed = placement::place(brokers, count, self.coordinator_replicas(REPLICAS))?;
        let placements =
            placed.iter().map(|p| Placement { brokers: p.iter().map(|b| b.0).collect() });
        Ok(CreateCoordinators { placements: placements.collect() })
    }

    /// Replicas that each coordinator should have, so that it survives what the topic with the most
    /// replicas does.
    pub(super) fn coordinator_replicas(&self, most_of_a_topic: u32) -> u32 {
        let active = self.brokers.values().filter(|b| b.phase() == Phase::Active);
        (active.count() as u32).clamp(1, most_of_a_topic.max(REPLICAS))
    }

    pub(super) fn create_coordinators(
        &mut self,
        change: &CreateCoordinators,
    ) -> Result<Answer, MetadataError> {
        if self.topics.contains_key(COORDINATORS) {
            return Ok(Answer::Done);
        }
        if !self.are_active(&change.placements) {
            return Err(MetadataError::Stale);
        }
        let partitions = change.placements.len() as u32;
        let spec = TopicSpec { partitions, replicas: REPLICAS, ..Default::default() };
        let name = COORDINATORS.to_owned();
        let mut topic = Topic { id: self.take_id(), name, spec, ..Default::default() };
        for placement in &change.placements {
            self.add_partition(&mut topic, placement, MachineKind::Coordinator);
        }
        self.topics.insert(topic.name.clone(), topic);
        Ok(Answer::Done)
    }
}
