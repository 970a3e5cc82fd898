//! The controller's choice of brokers for new partitions. The broker that decided a creation knew
//! neither the reports nor the other creations that are under way.

use super::situation::{Room, Situation};
use super::usage::Usage;
use crate::ids::BrokerId;
use crate::machine::metadata::command::{CommandKind, Placement};
use crate::machine::metadata::placement::{Candidate, add_neighbours, place_topic};
use std::collections::{BTreeSet, VecDeque};

/// The partitions whose creation is proposed and not applied.
#[derive(Default)]
pub(crate) struct Creations {
    /// The brokers of each, with the index of its command.
    pending: VecDeque<(u64, Vec<BrokerId>)>,
}

impl Creations {
    /// Replaces the brokers of a command's new stored partitions, and returns them. A command
    /// that will be refused stays as it is. `applied` is the index of the metadata.
    pub(crate) fn place(
        &mut self,
        situation: &Situation<'_>,
        usage: &Usage,
        applied: u64,
        command: &mut CommandKind,
    ) -> Option<Vec<Vec<BrokerId>>> {
        self.pending.retain(|(index, _)| *index > applied);

        let (name, spec, proposed) = match command {
            CommandKind::ApplyTopic(topic) => {
                let brokers = topic.placements.iter_mut().map(|Placement { brokers }| brokers);
                (&topic.name, &topic.spec, Vec::from_iter(brokers))
            }
            CommandKind::DeclareQueue(queue) => {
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
        if spec.memory
            || is_tied
            || proposed.is_empty()
            || had + proposed.len() != spec.partitions as usize
            || !proposed.iter().all(|brokers| is_valid(brokers))
        {
            return None;
        }

        let brokers = self.candidates(situation, usage);
        let placed = place_topic(meta, brokers, name, spec.partitions, spec.replicas).ok()?;
        for (brokers, chosen) in proposed.into_iter().zip(&placed) {
            *brokers = chosen.iter().map(|id| id.0).collect();
        }
        Some(placed)
    }

    /// Records that the command at `index` creates these partitions.
    pub(crate) fn proposed(&mut self, index: u64, placed: Vec<Vec<BrokerId>>) {
        self.pending.extend(placed.into_iter().map(|brokers| (index, brokers)));
    }

    fn candidates(&self, situation: &Situation<'_>, usage: &Usage) -> Vec<Candidate> {
        let mut brokers = situation.outages.mark(situation.meta.candidates());
        Room::new(situation, usage, &BTreeSet::new()).rank(&mut brokers, 0);
        for broker in &mut brokers {
            let load = usage.brokers.get(&broker.id).map_or(0, |report| report.load);
            broker.load_rank = load / situation.limits.load_floor;
        }

        for (rank, id) in self.pending.iter().flat_map(|(_, members)| members.iter().enumerate()) {
            if let Ok(at) = brokers.binary_search_by_key(id, |broker| broker.id) {
                brokers[at].replicas += 1;
                brokers[at].leaders += u32::from(rank == 0);
            }
        }
        for (_, members) in &self.pending {
            add_neighbours(&mut brokers, members);
        }
        brokers
    }
}
