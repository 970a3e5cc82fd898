//! Commands that the metadata leader proposes on its own, so that groups have the replicas that the
//! topics declare. The plan is empty once all of them have. Pure.

use super::command::{Command, CommandKind, LoseMemory, Reassign, SetPhase};
use super::names::COORDINATORS;
use super::placement::{candidates, lead_step, next_broker, rebalance_step};
use super::state::{Assignment, METADATA_VOTERS_MAX, MetadataState, Phase};
use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId, ReplicaId};
use std::collections::BTreeMap;

/// Limit of the groups that change their replicas at one time, which protects live traffic.
pub const MOVES_MAX: usize = 4;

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
    let learners = assignment.replicas.iter().any(|r| r.learner);
    let voters_max =
        if group == METADATA_GROUP || learners { METADATA_VOTERS_MAX as u32 } else { 0 };
    let change = Reassign {
        group: group.0,
        expected_epoch: assignment.epoch,
        brokers,
        voters_max,
        replaced: damaged.0,
    };
    Some(CommandKind::Reassign(change))
}

/// Commands to propose now.
pub fn plan(meta: &MetadataState) -> Vec<Command> {
    let mut out: Vec<Command> = Vec::new();
    out.extend(plan_metadata_group(meta));
    let mut moving = meta.groups.values().filter(|a| a.topic != 0 && !a.is_settled()).count();
    let mut replicas: BTreeMap<u64, u32> =
        meta.topics.values().map(|t| (t.id, t.spec.replicas)).collect();
    replicas.extend(meta.topics.get(COORDINATORS).map(|t| (t.id, meta.coordinator_replicas())));
    for (group, assignment) in meta.groups.iter().filter(|(_, a)| a.topic != 0 && !a.is_volatile) {
        // A change in progress continues, unless it waits for a broker that was lost.
        let under_way = !assignment.is_settled();
        let may = if under_way { waits_for_the_lost(meta, assignment) } else { moving < MOVES_MAX };
        if !may {
            continue;
        }
        let Some(wanted) = replicas.get(&assignment.topic) else { continue };
        if let Some(brokers) = changed_brokers(meta, assignment, *wanted as usize) {
            let change = Reassign {
                group: *group,
                expected_epoch: assignment.epoch,
                brokers,
                ..Default::default()
            };
            out.push(CommandKind::Reassign(change).into());
            moving += usize::from(!under_way);
        }
    }
    if out.is_empty() && moving == 0 {
        out.extend(rebalance(meta));
    }
    out.extend(plan_removals(meta));
    out
}

/// Returns true if a replica is assigned to a broker whose disk was lost.
fn waits_for_the_lost(meta: &MetadataState, assignment: &Assignment) -> bool {
    let lost = |id: u64| meta.brokers.get(&id).is_none_or(|b| b.phase() == Phase::Lost);
    assignment.replicas.iter().any(|r| lost(r.broker))
}

/// Assigns a replica of the metadata group to every active broker. The first
/// [`METADATA_VOTERS_MAX`] vote.
fn plan_metadata_group(meta: &MetadataState) -> Option<Command> {
    let assignment = meta.assignment(METADATA_GROUP)?;
    if !assignment.is_settled() && !waits_for_the_lost(meta, assignment) {
        return None;
    }
    // A draining broker needs the metadata as long as it has replicas of partitions.
    let leaving = |id: u64| match meta.brokers.get(&id).map(|b| b.phase()) {
        Some(Phase::Active) => false,
        Some(Phase::Draining) => !holds_partitions(meta, id),
        _ => true,
    };
    let mut brokers: Vec<u64> =
        assignment.replicas.iter().map(|r| r.broker).filter(|b| !leaving(*b)).collect();
    let missing =
        meta.brokers.values().filter(|b| b.phase() == Phase::Active && !brokers.contains(&b.id));
    let missing: Vec<u64> = missing.map(|b| b.id).collect();
    if missing.is_empty() && brokers.len() == assignment.replicas.len() {
        return None;
    }
    brokers.extend(missing);
    if brokers.is_empty() {
        return None;
    }
    let voters_max = METADATA_VOTERS_MAX as u32;
    let change =
        Reassign { group: 0, expected_epoch: assignment.epoch, brokers, voters_max, replaced: 0 };
    Some(CommandKind::Reassign(change).into())
}

/// New brokers for a group that has too many or too few replicas, or replicas on draining or lost
/// brokers. Returns `None` if nothing can be changed.
fn changed_brokers(
    meta: &MetadataState,
    assignment: &Assignment,
    replicas: usize,
) -> Option<Vec<u64>> {
    let active = |id: u64| meta.brokers.get(&id).is_some_and(|b| b.phase() == Phase::Active);
    let (stay, go): (Vec<u64>, Vec<u64>) =
        assignment.replicas.iter().map(|r| r.broker).partition(|b| active(*b));
    if go.is_empty() && stay.len() == replicas {
        return None;
    }
    let free = candidates(meta);
    let mut brokers: Vec<BrokerId> = stay.into_iter().map(BrokerId).collect();
    while brokers.len() < replicas
        && let Some(id) = next_broker(&free, &brokers)
    {
        brokers.push(id);
    }
    // If no other broker is free, a draining broker keeps its replica, and the drain waits.
    brokers.extend(go.into_iter().map(BrokerId));
    brokers.truncate(replicas); // keeps the preferred leader, which is the first
    let mut before: Vec<u64> = assignment.replicas.iter().map(|r| r.broker).collect();
    let after: Vec<u64> = brokers.iter().map(|b| b.0).collect();
    let mut sorted = after.clone();
    before.sort_unstable();
    sorted.sort_unstable();
    (sorted != before).then_some(after)
}

/// Balances the numbers of replicas, and after that the numbers of preferred leaders.
fn rebalance(meta: &MetadataState) -> Option<Command> {
    let brokers_of = |group: u64| meta.groups[&group].replicas.iter().map(|r| r.broker);
    let (group, brokers): (u64, Vec<u64>) = if let Some((group, from, to)) = rebalance_step(meta) {
        (group, brokers_of(group).map(|b| if b == from.0 { to.0 } else { b }).collect())
    } else {
        let (group, leader) = lead_step(meta)?;
        let others = brokers_of(group).filter(|b| *b != leader.0);
        (group, std::iter::once(leader.0).chain(others).collect())
    };
    let expected_epoch = meta.groups[&group].epoch;
    Some(
        CommandKind::Reassign(Reassign { group, expected_epoch, brokers, ..Default::default() })
            .into(),
    )
}

/// Gives up the memory of brokers that are silent or lost, and of draining ones that store no
/// partition any more. `runs` is true for the brokers that may take it over.
pub fn lose_memory(
    meta: &MetadataState,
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
    gone.filter(|(id, _)| meta.memory_topics_of(*id).next().is_some())
        .map(|(id, _)| LoseMemory { broker: id.0, successors: successors.clone() })
        .map(|change| CommandKind::LoseMemory(change).into())
        .collect()
}

fn holds_partitions(meta: &MetadataState, id: u64) -> bool {
    let partitions = meta.groups.values().filter(|a| a.topic != 0);
    partitions.flat_map(|a| a.replicas.iter().chain(&a.leaving)).any(|r| r.broker == id)
}

/// Removes draining and lost brokers that have no replicas left.
fn plan_removals(meta: &MetadataState) -> Vec<Command> {
    let holds = |id: u64| {
        meta.groups.values().any(|a| a.replicas.iter().chain(&a.leaving).any(|r| r.broker == id))
    };
    let done = |b: &&super::state::Broker| {
        matches!(b.phase(), Phase::Draining | Phase::Lost) && !holds(b.id)
    };
    let remove =
        |id| CommandKind::SetPhase(SetPhase { broker: id, phase: 0, removed: true }).into();
    meta.brokers.values().filter(done).map(|b| remove(b.id)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::command::*;
    use super::super::state::*;
    use super::*;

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
            assert!(moved.iter().filter(|(g, _)| *g != 0).count() <= MOVES_MAX);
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
