//! The controller's choice of brokers for new partitions. The broker that decided a creation knew
//! neither the reports nor the other creations that are under way.

use super::situation::{Room, Situation};
use super::usage::Usage;
use crate::ids::BrokerId;
use crate::machine::metadata::command::{CommandKind, Placement};
use crate::machine::metadata::placement::{
    Candidate, add_neighbours, place_in_memory, place_topic,
};
use std::collections::{BTreeSet, VecDeque};

/// The partitions whose creation is proposed and not applied.
#[derive(Default)]
pub(crate) struct Creations {
    /// By the index of their command.
    pending: VecDeque<(u64, Placed)>,
}

/// The new partitions of one command.
#[derive(Default)]
pub(crate) struct Placed {
    /// The brokers of each.
    partitions: Vec<Vec<BrokerId>>,
    /// Memory topics are spread by themselves.
    is_in_memory: bool,
}

impl Creations {
    /// Replaces the brokers of a command's new partitions, and returns them. A command
    /// that will be refused stays as it is. `applied` is the index of the metadata.
    pub(crate) fn place(
        &mut self,
        situation: &Situation<'_>,
        usage: &Usage,
        applied: u64,
        command: &mut CommandKind,
    ) -> Option<Placed> {
        self.pending.retain(|(index, _)| *index > applied);

        let (name, spec, proposed) = match command {
            CommandKind::ApplyTopic(topic) => {
                let brokers = topic.placements.iter_mut().map(|Placement { brokers }| brokers);
                (&topic.name, &topic.spec, Vec::from_iter(brokers))
            }
            // A temporary queue stays with its connection.
            CommandKind::DeclareQueue(queue) if !queue.topic.memory => {
                (&queue.name, &queue.topic, vec![&mut queue.brokers])
            }
            _ => return None,
        };
        let meta = situation.meta;
        let had = meta.topics.get(name).map_or(0, |topic| topic.groups.len());
        let is_valid = |brokers: &[u64]| {
            let active = brokers.iter().filter(|id| situation.is_active(BrokerId(**id)));
            [brokers.len(), BTreeSet::from_iter(active).len()] == [spec.replicas as usize; 2]
        };
        // The delayed messages of a temporary queue stay with its broker.
        let is_tied = meta.topics.get(&spec.schedule_for).is_some_and(|topic| topic.is_temporary);
        if is_tied
            || proposed.is_empty()
            || had + proposed.len() != spec.partitions as usize
            || !proposed.iter().all(|brokers| is_valid(brokers))
        {
            return None;
        }

        let brokers = self.candidates(situation, usage, spec.memory);
        let placed = match spec.memory {
            true => place_in_memory(meta, brokers, name, spec.partitions),
            false => place_topic(meta, brokers, name, spec.partitions, spec.replicas),
        };
        let placed = Placed { partitions: placed.ok()?, is_in_memory: spec.memory };
        for (brokers, chosen) in proposed.into_iter().zip(&placed.partitions) {
            *brokers = chosen.iter().map(|id| id.0).collect();
        }
        Some(placed)
    }

    /// Records that the command at `index` creates these partitions.
    pub(crate) fn proposed(&mut self, index: u64, placed: Placed) {
        self.pending.push_back((index, placed));
    }

    fn candidates(
        &self,
        situation: &Situation<'_>,
        usage: &Usage,
        in_memory: bool,
    ) -> Vec<Candidate> {
        let mut brokers = match in_memory {
            true => situation.outages.mark(situation.meta.memory_candidates()),
            false => ranked_by_disk(situation, usage),
        };

        let alike = self.pending.iter().filter(|(_, placed)| placed.is_in_memory == in_memory);
        let pending = alike.flat_map(|(_, placed)| &placed.partitions);
        for (rank, id) in pending.clone().flat_map(|members| members.iter().enumerate()) {
            if let Ok(at) = brokers.binary_search_by_key(id, |broker| broker.id) {
                brokers[at].replicas += 1;
                brokers[at].leaders += u32::from(rank == 0);
            }
        }
        for members in pending {
            add_neighbours(&mut brokers, members);
        }
        brokers
    }
}

fn ranked_by_disk(situation: &Situation<'_>, usage: &Usage) -> Vec<Candidate> {
    let mut brokers = situation.outages.mark(situation.meta.candidates());
    Room::new(situation, usage, &BTreeSet::new()).rank(&mut brokers, 0);
    for broker in &mut brokers {
        let load = usage.brokers.get(&broker.id).map_or(0, |report| report.load);
        broker.load_rank = load / situation.limits.load_floor;
    }
    brokers
}
