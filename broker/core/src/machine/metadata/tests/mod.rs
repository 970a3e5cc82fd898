//! Commands applied to a state, by the object they concern.

mod access;
mod adoption;
mod brokers;
mod closing;
mod conditions;
mod coordinators;
mod deletions;
mod derived;
mod expiry;
mod group_configs;
mod legacy;
mod memory;
mod outages;
mod queue_policies;
mod queues;
mod room;
mod routes;
mod subscriptions;
mod topics;

use super::command::*;
use super::names;
use super::placement::{self, PlacementError};
use super::state::*;
use crate::ids::BrokerId;

pub(super) fn broker(id: u64) -> Broker {
    Broker { id, name: format!("b-{id}"), ..Default::default() }
}

/// A cluster of the brokers 1 to `brokers`.
pub(super) fn formed(brokers: u64) -> MetadataState {
    MetadataState::form("c", &(1..=brokers).map(broker).collect::<Vec<_>>())
}

/// Applies a topic, with the brokers of each new partition.
pub(super) fn placed(name: &str, spec: TopicSpec, placements: &[&[u64]]) -> CommandKind {
    let placements = placements.iter().map(|of| Placement { brokers: of.to_vec() }).collect();
    let topic = ApplyTopic { name: name.into(), spec, placements, ..Default::default() };
    CommandKind::ApplyTopic(topic)
}

fn topic(state: &mut MetadataState, partitions: u32, uid: &str) -> Result<Answer, MetadataError> {
    let had = state.topics.get("default/t").map_or(0, |t| t.groups.len());
    let placements =
        vec![Placement { brokers: vec![1, 2] }; (partitions as usize).saturating_sub(had)];
    let spec = TopicSpec { partitions, replicas: 2, ..Default::default() };
    let name = "default/t".to_owned();
    let topic = ApplyTopic { name, spec, owner_uid: uid.into(), generation: 1, placements };
    apply(state, CommandKind::ApplyTopic(topic))
}

pub(super) fn apply(state: &mut MetadataState, kind: CommandKind) -> Result<Answer, MetadataError> {
    state.apply(&kind.into())
}

fn schedule(state: &MetadataState, partitions: u32) -> CommandKind {
    let topic = &state.topics["default/t"];
    let name = names::scheduled(topic.id);
    let had = state.topics.get(&name).map_or(0, |t| t.groups.len());
    let placements = vec![Placement { brokers: vec![1, 2] }; partitions as usize - had];
    let spec = TopicSpec {
        partitions,
        replicas: 2,
        schedule_for: "default/t".into(),
        message_bytes_max: 9,
        ..Default::default()
    };
    CommandKind::ApplyTopic(ApplyTopic { name, spec, placements, ..Default::default() })
}

pub(super) fn subscribe(name: &str, topic: &str, dead: &str) -> CommandKind {
    let spec = SubscriptionSpec {
        topic: topic.into(),
        dead_letter_topic: dead.into(),
        ..Default::default()
    };
    let change = ApplySubscription { name: name.into(), spec, ..Default::default() };
    CommandKind::ApplySubscription(change)
}

fn phase(broker: u64, phase: Phase) -> CommandKind {
    CommandKind::SetPhase(SetPhase { broker, phase: phase.into(), removed: false })
}

/// Creates `default/t` with replicas on the first of these brokers.
fn replicated(replicas: u32, brokers: &[u64]) -> CommandKind {
    let spec = TopicSpec { partitions: 1, replicas, ..Default::default() };
    placed("default/t", spec, &[&brokers[..replicas as usize]])
}

/// Removes a broker from the metadata group, as the plan does once it has no partition.
fn leave_metadata(state: &mut MetadataState, broker: u64) {
    let assignment = state.groups[&0].clone();
    let brokers = assignment.replicas.iter().map(|r| r.broker).filter(|b| *b != broker).collect();
    let (expected_epoch, voters_max) = (assignment.epoch, 5);
    let change = Reassign { group: 0, expected_epoch, brokers, voters_max, ..Default::default() };
    apply(state, CommandKind::Reassign(change)).unwrap();
}
