//! Commands that the metadata leader proposes on its own, so that groups have the replicas that the
//! topics declare. The plan is empty once all of them have. Pure.

use super::command::{Command, CommandKind, LoseMemory, Reassign};
use super::index::Metadata;
use super::outages::Outages;
use super::state::{Assignment, MetadataState, Phase};
use crate::balance::planner::Planner;
use crate::balance::situation::Situation;
use crate::ids::{BrokerId, RaftGroupId, ReplicaId};
use std::collections::BTreeSet;

/// Replaces a damaged replica by a new one on the same broker. Returns `None` if the replica is not
/// assigned to the group any more, or is its only one.
pub fn replace_replica(
    group: RaftGroupId,
    assignment: &Assignment,
    damaged: ReplicaId,
) -> Option<CommandKind> {
    // An only replica may hold the last copy, so it is never replaced.
    assignment
        .replicas
        .iter()
        .find(|r| r.id == damaged.0)
        .filter(|_| assignment.replicas.len() > 1)?;
    let brokers = assignment.replicas.iter().map(|r| r.broker).collect();
    let first_learner = assignment.replicas.iter().position(|r| r.learner);
    let voters_max = first_learner.unwrap_or(0) as u32;
    let change = Reassign {
        group: group.0,
        expected_epoch: assignment.epoch,
        brokers,
        voters_max,
        replaced: damaged.0,
        note: None,
    };
    Some(CommandKind::Reassign(change))
}

/// The first commands of a new controller whose brokers all report that they are idle and empty.
/// The moves of the `blocked` groups wait for a repair.
pub fn plan(meta: &MetadataState, outages: &Outages, blocked: &BTreeSet<u64>) -> Vec<Command> {
    let mut planner = Planner::default();
    planner.usage.brokers.extend(meta.brokers.keys().map(|id| (BrokerId(*id), Default::default())));
    let situation = Situation {
        meta: &Metadata::from(meta.clone()),
        outages,
        overdue: &BTreeSet::new(),
        blocked,
        settings: Default::default(),
        limits: &Default::default(),
        now: Default::default(),
    };

    loop {
        let commands = planner.commands(&situation);
        if !commands.is_empty() || !planner.is_busy() {
            return commands;
        }
    }
}

/// Gives up the memory of brokers that are silent or lost, and of draining ones that store no
/// partition any more. `runs` is true for the brokers that may take it over.
pub fn lose_memory(
    meta: &Metadata,
    is_silent: impl Fn(BrokerId) -> bool,
    runs: impl Fn(BrokerId) -> bool,
) -> Vec<Command> {
    let stores = |id| {
        let mut stored = meta.groups.values().filter(|a| a.topic != 0 && !a.is_volatile);
        stored.any(|a| a.replica_on(id).is_some())
    };
    let is_gone = |id, phase| match phase {
        Phase::Active => is_silent(id),
        Phase::Draining => is_silent(id) || !stores(id),
        Phase::Lost | Phase::Expected => true,
    };
    let all = || meta.brokers.values().map(|b| (BrokerId(b.id), b.phase()));
    let active = all().filter(|(id, phase)| *phase == Phase::Active && runs(*id));
    let successors = Vec::from_iter(active.map(|(id, _)| id.0));
    let gone = all().filter(|(id, phase)| !successors.is_empty() && is_gone(*id, *phase));
    gone.filter(|(id, _)| meta.has_memory_at(*id))
        .map(|(id, _)| LoseMemory { broker: id.0, successors: successors.clone() })
        .map(|change| CommandKind::LoseMemory(change).into())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::command::*;
    use super::super::state::*;
    use super::*;
    use crate::machine::metadata::placement::candidates;
    use crate::machine::metadata::voters::holds_partitions;

    fn plan(state: &MetadataState) -> Vec<Command> {
        super::plan(state, &Outages::default(), &BTreeSet::new())
    }

    fn cluster(brokers: u64, partitions: u32) -> MetadataState {
        let mut state = super::super::tests::formed(brokers);
        let placed = super::super::placement::place(candidates(&state), partitions, 3).unwrap();
        let placements =
            placed.iter().map(|p| Placement { brokers: p.iter().map(|b| b.0).collect() }).collect();
        let spec = TopicSpec { partitions, replicas: 3, ..Default::default() };
        let topic = ApplyTopic { name: "default/t".into(), spec, placements, ..Default::default() };
        state.apply(&CommandKind::ApplyTopic(topic).into()).unwrap();
        state
    }

    /// A change must end even if the broker that it adds loses its disk again.
    #[test]
    fn a_broker_lost_before_it_caught_up_is_replaced() {
        let mut state = cluster(3, 2);
        let come = |state: &mut MetadataState| {
            let broker = Broker { name: "b-3".into(), ..Default::default() };
            let Ok(Answer::Broker(id)) = state.apply(&CommandKind::Register(broker).into()) else {
                panic!("it may join")
            };
            for command in plan(state) {
                state.apply(&command).unwrap();
            }
            assert_eq!(plan(state), [], "changes in progress continue");
            id
        };
        let (first, second) = (come(&mut state), come(&mut state));
        for assignment in state.groups.values() {
            assert!(!assignment.is_settled());
            let brokers: Vec<u64> = assignment.replicas.iter().map(|r| r.broker).collect();
            assert!(brokers.contains(&second) && !brokers.contains(&first), "{brokers:?}");
        }
    }

    /// Carries out the plan until it is empty.
    fn run(state: &mut MetadataState) {
        for _ in 0..1000 {
            let commands = plan(state);
            if commands.is_empty() {
                return;
            }
            for command in commands {
                state.apply(&command).unwrap();
            }
            let moved: Vec<(u64, u64)> = state
                .groups
                .iter()
                .filter(|(_, a)| !a.is_settled())
                .map(|(g, a)| (*g, a.epoch))
                .collect();
            for (group, epoch) in moved {
                state.apply(&CommandKind::Settled(Settled { group, epoch }).into()).unwrap();
            }
        }
        panic!("the plan never ends");
    }

    fn counts(state: &MetadataState) -> Vec<u32> {
        candidates(state).iter().map(|b| b.replicas).collect()
    }

    #[test]
    fn added_brokers_take_their_share_and_drained_ones_leave_with_nothing() {
        let mut state = cluster(3, 10);
        run(&mut state);
        assert_eq!(counts(&state), vec![10, 10, 10]);
        for name in ["b-4", "b-5", "b-6"] {
            let broker = Broker { name: name.into(), ..Default::default() };
            state.apply(&CommandKind::Expect(broker.clone()).into()).unwrap();
            state.apply(&CommandKind::Register(broker).into()).unwrap();
        }
        run(&mut state);
        assert_eq!(counts(&state), vec![5; 6]);
        assert_eq!(
            state.groups[&0].replicas.iter().filter(|r| !r.learner).count(),
            METADATA_VOTERS_MAX
        );
        let ids: Vec<u64> = state.brokers.keys().copied().skip(3).collect();
        for id in ids {
            let phase = Phase::Draining.into();
            state
                .apply(
                    &CommandKind::SetPhase(SetPhase { broker: id, phase, removed: false }).into(),
                )
                .unwrap();
        }
        run(&mut state);
        assert_eq!((counts(&state), state.brokers.len()), (vec![10, 10, 10], 3));
    }

    #[test]
    fn brokers_added_in_two_of_three_racks_take_their_share_of_those_racks() {
        // Replicas move even if the broker with most of them is the only one of its rack.
        for alone in ["a", "b", "c"] {
            let mut state = cluster(3, 12);
            let racks = |at: usize| ["a", "b", "c"][at];
            let brokers = state.brokers.iter().enumerate();
            let placed = |(at, (id, b)): (usize, (&u64, &Broker))| {
                (*id, Broker { rack: racks(at).into(), ..b.clone() })
            };
            state.brokers = brokers.map(placed).collect();
            for (at, rack) in ["a", "b", "c"].into_iter().filter(|r| *r != alone).enumerate() {
                let broker = Broker {
                    name: format!("b-{}", at + 4),
                    rack: rack.into(),
                    ..Default::default()
                };
                state.apply(&CommandKind::Expect(broker.clone()).into()).unwrap();
                state.apply(&CommandKind::Register(broker).into()).unwrap();
            }
            run(&mut state);
            for broker in candidates(&state) {
                assert_eq!(
                    broker.replicas,
                    if broker.rack == alone { 12 } else { 6 },
                    "{broker:?}"
                );
                assert!((2..=3).contains(&broker.leaders), "{broker:?}");
            }
        }
    }

    #[test]
    fn a_lost_disk_is_replaced_by_the_new_broker_of_that_name() {
        let mut state = cluster(3, 4);
        state
            .apply(
                &CommandKind::Register(Broker { name: "b-2".into(), ..Default::default() }).into(),
            )
            .unwrap();
        run(&mut state);
        assert_eq!(counts(&state), vec![4, 4, 4]);
        assert!(!state.brokers.contains_key(&2));
    }

    #[test]
    fn a_topic_gets_more_replicas_and_gives_them_back() {
        let mut state = cluster(5, 4);
        for (replicas, each) in [(5, 4), (1, 1), (3, 3)] {
            let spec = TopicSpec { partitions: 4, replicas, ..Default::default() };
            let change = ApplyTopic { name: "default/t".into(), spec, ..Default::default() };
            state.apply(&CommandKind::ApplyTopic(change).into()).unwrap();
            run(&mut state);
            let held = |a: &Assignment| a.replicas.len() as u32;
            assert!(state.groups.values().filter(|a| a.topic != 0).all(|a| held(a) == replicas));
            assert!(counts(&state).iter().all(|c| *c <= each), "{:?}", counts(&state));
        }
    }

    #[test]
    fn a_draining_broker_has_the_metadata_until_it_has_no_partition() {
        let mut state = cluster(5, 20);
        run(&mut state);
        let phase = Phase::Draining.into();
        state
            .apply(&CommandKind::SetPhase(SetPhase { broker: 5, phase, removed: false }).into())
            .unwrap();
        let in_meta = |s: &MetadataState| s.groups[&0].replicas.iter().any(|r| r.broker == 5);
        while state.brokers.contains_key(&5) {
            assert!(in_meta(&state) || !holds_partitions(&state, 5));
            for command in plan(&state) {
                state.apply(&command).unwrap();
            }
            // Groups reach their assignment one after the other.
            if let Some((group, epoch)) =
                state.groups.iter().find(|(_, a)| !a.is_settled()).map(|(g, a)| (*g, a.epoch))
            {
                state.apply(&CommandKind::Settled(Settled { group, epoch }).into()).unwrap();
            }
        }
    }

    #[test]
    fn a_drain_waits_if_no_other_broker_is_free() {
        let mut state = cluster(3, 2);
        // Such a drain is refused now; earlier versions accepted it.
        state.brokers.get_mut(&3).unwrap().phase = Phase::Draining.into();
        run(&mut state);
        assert!(state.brokers.contains_key(&3));
    }
}
