//! What the plan does about racks, and about brokers that are silent or full.

use super::*;
use crate::balance::situation::MOVES_MAX;
use crate::features::LEVEL_MAX;
use crate::machine::metadata::outages::{Outage, Outages};
use crate::machine::metadata::plan::{plan, replace_replica};
use proptest::prelude::*;

/// A cluster whose changes settle as soon as the brokers that they need run.
struct Cluster {
    state: MetadataState,
    outages: Outages,
}

impl Cluster {
    /// One broker for each letter, which is its rack. A space is no rack.
    fn new(racks: &str) -> Self {
        let feature_level = LEVEL_MAX.stored();
        let state = MetadataState { feature_level, ..formed(racks.len() as u64) };
        let mut cluster = Self { state, outages: Outages::default() };
        cluster.set_racks(racks);
        cluster
    }

    fn set_racks(&mut self, racks: &str) {
        for (id, rack) in (1..).zip(racks.chars()) {
            self.state.brokers.get_mut(&id).unwrap().rack = rack.to_string().trim().into();
        }
    }

    fn set_outage(&mut self, broker: u64, outage: Outage) {
        self.outages.0.insert(BrokerId(broker), outage);
    }

    fn apply_topic(&mut self, name: &str, partitions: u32, replicas: u32) {
        let name = format!("default/{name}");
        let brokers = self.outages.mark(placement::candidates(&self.state));
        let chosen = placement::place_topic(&self.state, brokers, &name, partitions, replicas);
        let ids = |brokers: &Vec<BrokerId>| Vec::from_iter(brokers.iter().map(|id| id.0));
        let chosen = Vec::from_iter(chosen.unwrap().iter().map(ids));

        let spec = TopicSpec { partitions, replicas, ..Default::default() };
        let placements = Vec::from_iter(chosen.iter().map(Vec::as_slice));
        apply(&mut self.state, placed(&name, spec, &placements)).unwrap();
    }

    /// Returns the number of the planned commands.
    fn begin_changes(&mut self) -> usize {
        let commands = plan(&self.state, &self.outages, &Default::default());
        for command in &commands {
            self.state.apply(command).unwrap();
        }
        commands.len()
    }

    /// Returns the number of the groups that have settled.
    fn settle(&mut self) -> usize {
        let runs = |r: &ReplicaRecord| !self.outages.affects(r.broker);
        let can_settle = |group: &Assignment| {
            group.replicas.iter().all(|r| runs(r) || r.learner || !group.is_joining(r))
        };
        let ready = self.state.groups.iter().filter(|(_, g)| !g.is_settled() && can_settle(g));
        let ready = Vec::from_iter(ready.map(|(id, g)| Settled { group: *id, epoch: g.epoch }));
        let count = ready.len();
        for settled in ready {
            apply(&mut self.state, CommandKind::Settled(settled)).unwrap();
        }
        count
    }

    /// Carries out the plan, and returns the number of its commands.
    fn run(&mut self) -> usize {
        let mut total = 0;
        for _ in 0..5_000 {
            let begun = self.begin_changes();
            total += begun;
            if begun + self.settle() == 0 {
                return total;
            }
        }
        panic!("the plan never ends");
    }

    fn partitions(&self) -> impl Iterator<Item = &Assignment> {
        self.state.groups.values().filter(|group| group.topic != 0)
    }

    fn replicas_on(&self, broker: u64) -> usize {
        self.partitions().filter(|group| group.replica_on(BrokerId(broker)).is_some()).count()
    }

    /// The racks of a group's voters, sorted.
    fn racks(&self, group: &Assignment) -> String {
        let voters = group.replicas.iter().filter(|replica| !replica.learner);
        let mut racks = Vec::from_iter(voters.map(|r| self.state.brokers[&r.broker].rack.as_str()));
        racks.sort_unstable();
        racks.concat()
    }

    fn metadata_racks(&self) -> String {
        self.racks(&self.state.groups[&0])
    }

    fn survives_any_rack(&self, group: &Assignment) -> bool {
        let racks = self.racks(group);
        racks.chars().all(|rack| 2 * racks.matches(rack).count() < racks.len())
    }

    fn add_broker(&mut self, rack: &str) -> u64 {
        let name = format!("new-{}", self.state.last_id);
        let feature_level_max = LEVEL_MAX.stored();
        let broker = Broker { name, rack: rack.into(), feature_level_max, ..Default::default() };
        apply(&mut self.state, CommandKind::Expect(broker.clone())).unwrap();
        let Ok(Answer::Broker(id)) = apply(&mut self.state, CommandKind::Register(broker)) else {
            panic!("it may join")
        };
        id
    }
}

#[test]
fn the_voters_of_the_metadata_survive_the_loss_of_any_rack() {
    let cases = [
        ("aaabbcc", "aabbc"),
        ("abcabca", "aabbc"),
        ("aaaaabc", "abc"),
        ("aabc", "abc"),
        ("aabbcd", "aabcd"),
        ("aaab", "aaab"),
    ];
    for (racks, expected) in cases {
        let mut cluster = Cluster::new(racks);
        cluster.run();
        assert_eq!(cluster.metadata_racks(), expected, "{racks}");
        assert_eq!(cluster.state.groups[&0].replicas.len(), racks.len());
    }
}

#[test]
fn the_replacement_of_a_damaged_replica_keeps_the_voters() {
    let mut cluster = Cluster::new("aaabc");
    cluster.run();
    let group = &cluster.state.groups[&0];
    let damaged = crate::ids::ReplicaId(group.replicas[1].id);
    let replace = replace_replica(crate::ids::METADATA_GROUP, group, damaged).unwrap();

    apply(&mut cluster.state, replace).unwrap();
    assert_eq!(cluster.metadata_racks(), "abc");
}

#[test]
fn a_silent_broker_gets_no_vote_until_it_returns() {
    let mut cluster = Cluster::new("aaabbc");
    cluster.set_outage(6, Outage::Silent);
    assert_eq!(cluster.run(), 0);

    cluster.outages = Outages::default();
    cluster.run();
    cluster.set_outage(6, Outage::Absent);
    assert_eq!((cluster.run(), cluster.metadata_racks().as_str()), (0, "aabbc"));
}

#[test]
fn an_overdue_broker_passes_its_vote_on_unless_too_few_others_could_vote() {
    for (racks, expected) in [("abcdefg", "cdefg"), ("abcd", "abcd")] {
        let mut cluster = Cluster::new(racks);
        cluster.run();
        let overdue = [1, 2].map(BrokerId).into();
        [1, 2].into_iter().for_each(|broker| cluster.set_outage(broker, Outage::Absent));
        assert_eq!(cluster.begin_changes(), 0);

        let change =
            crate::machine::metadata::voters::plan(&cluster.state, &cluster.outages, &overdue);
        assert!(change.is_none_or(|change| cluster.state.apply(&change).is_ok()));
        assert_eq!(cluster.metadata_racks(), expected);
    }
}

#[test]
fn five_voters_become_three_only_while_those_three_run() {
    let mut cluster = Cluster::new("aaabc");
    cluster.set_outage(4, Outage::Silent);
    assert_eq!(cluster.run(), 0);

    cluster.outages = Outages::default();
    cluster.run();
    cluster.set_outage(4, Outage::Silent);
    assert_eq!((cluster.run(), cluster.metadata_racks().as_str()), (0, "abc"));
}

#[test]
fn the_absent_one_of_three_brokers_keeps_its_vote_through_a_change() {
    let mut cluster = Cluster::new("abcd");
    cluster.set_outage(3, Outage::Absent);
    apply(&mut cluster.state, phase(4, Phase::Draining)).unwrap();

    assert_eq!([cluster.begin_changes(), cluster.begin_changes()], [1, 0]);
    assert_eq!(cluster.metadata_racks(), "abc");
}

#[test]
fn a_new_broker_that_stays_away_does_not_keep_the_next_one_from_the_metadata() {
    let mut cluster = Cluster::new("aaa");
    let first = cluster.add_broker("a");
    cluster.set_outage(first, Outage::Silent);
    cluster.run();
    let second = cluster.add_broker("a");

    cluster.set_outage(first, Outage::Absent);
    cluster.run();
    let group = &cluster.state.groups[&0];
    let is_learner = |id| group.replica_on(BrokerId(id)).unwrap().learner;
    assert_eq!((group.is_settled(), is_learner(first), is_learner(second)), (true, true, false));
}

#[test]
fn a_drain_avoids_silent_and_full_brokers() {
    for outage in [Outage::DiskFull, Outage::Silent] {
        let mut cluster = Cluster::new("      ");
        cluster.apply_topic("t", 36, 3);
        cluster.set_outage(6, outage);
        let before = cluster.replicas_on(6);

        apply(&mut cluster.state, phase(2, Phase::Draining)).unwrap();
        cluster.run();
        assert_eq!(cluster.replicas_on(2), 0, "{outage:?}");
        assert!(cluster.replicas_on(6) <= before, "{outage:?}");
    }
}

#[test]
fn a_drain_waits_while_the_only_free_broker_is_silent() {
    let mut cluster = Cluster::new("    ");
    cluster.set_outage(4, Outage::Silent);
    cluster.apply_topic("t", 2, 3);
    apply(&mut cluster.state, phase(1, Phase::Draining)).unwrap();

    cluster.run();
    assert_eq!([1, 4].map(|broker| cluster.replicas_on(broker)), [2, 0]);

    cluster.outages = Outages::default();
    cluster.run();
    assert_eq!([1, 4].map(|broker| cluster.replicas_on(broker)), [0, 2]);
}

#[test]
fn moves_to_a_silent_broker_block_no_others_and_later_get_another_target() {
    let mut cluster = Cluster::new("    ");
    cluster.apply_topic("t", 20, 3);
    let [target, _] = [cluster.add_broker(""), cluster.add_broker("")];
    cluster.begin_changes();
    cluster.settle();
    apply(&mut cluster.state, phase(1, Phase::Draining)).unwrap();
    let waiting = |cluster: &Cluster| cluster.partitions().filter(|g| !g.is_settled()).count();

    // These moves take all slots, and then their target stops.
    let held = Vec::from_iter(cluster.state.groups.clone());
    let held = held.iter().filter(|(id, g)| *id != 0 && g.replica_on(BrokerId(1)).is_some());
    for (id, group) in held.take(MOVES_MAX) {
        let moved = |r: &ReplicaRecord| if r.broker == 1 { target } else { r.broker };
        let brokers = group.replicas.iter().map(moved).collect();
        let change =
            Reassign { group: *id, expected_epoch: group.epoch, brokers, ..Default::default() };
        apply(&mut cluster.state, CommandKind::Reassign(change)).unwrap();
    }
    cluster.set_outage(target, Outage::Silent);
    cluster.run();
    assert_eq!((cluster.replicas_on(1), waiting(&cluster)), (0, MOVES_MAX));

    let stalled = cluster.state.clone();
    for outage in [Outage::Absent, Outage::DiskFull, Outage::StoreDamaged] {
        cluster.state = stalled.clone();
        cluster.set_outage(target, outage);
        cluster.run();
        assert_eq!((cluster.replicas_on(target), waiting(&cluster)), (0, 0), "{outage:?}");
        assert!(!cluster.state.brokers.contains_key(&1), "{outage:?}");
    }
}

#[test]
fn moves_that_wait_for_a_repair_block_no_others() {
    let mut cluster = Cluster::new("  ");
    cluster.apply_topic("t", 40, 1);
    apply(&mut cluster.state, phase(1, Phase::Draining)).unwrap();
    assert_eq!([cluster.begin_changes(), cluster.begin_changes()], [MOVES_MAX, 0]);

    let moving = cluster.state.groups.iter().filter(|(_, group)| !group.is_settled());
    let blocked = moving.map(|(id, _)| *id).collect();
    assert_eq!(plan(&cluster.state, &cluster.outages, &blocked).len(), MOVES_MAX);
}

#[test]
fn the_drain_of_an_absent_target_returns_the_move_to_its_source() {
    let mut cluster = Cluster::new("   ");
    cluster.apply_topic("t", 4, 3);
    let target = cluster.add_broker("");
    while cluster.replicas_on(target) == 0 {
        cluster.settle();
        assert!(cluster.begin_changes() > 0);
    }

    cluster.set_outage(target, Outage::Absent);
    cluster.run();
    assert_eq!(cluster.replicas_on(target), 3, "the sources keep their copies meanwhile");

    apply(&mut cluster.state, phase(target, Phase::Draining)).unwrap();
    cluster.run();
    assert!(!cluster.state.brokers.contains_key(&target));
}

#[test]
fn no_move_begins_for_a_partition_without_a_majority() {
    let mut cluster = Cluster::new("    ");
    cluster.apply_topic("t", 40, 1);
    cluster.set_outage(1, Outage::Absent);
    apply(&mut cluster.state, phase(1, Phase::Draining)).unwrap();
    assert_eq!(cluster.run(), 0);

    cluster.outages = Outages::default();
    assert_eq!(cluster.begin_changes(), 10);
}

#[test]
fn fewer_replicas_give_up_silent_brokers_and_then_those_of_the_fullest_racks() {
    let mut cluster = Cluster::new("aabbc");
    cluster.apply_topic("t", 12, 5);
    cluster.apply_topic("t", 12, 3);
    assert_eq!(cluster.begin_changes(), MOVES_MAX);
    assert!(cluster.partitions().all(|g| g.is_settled() || cluster.racks(g) == "abc"));

    cluster.settle();
    cluster.set_outage(5, Outage::Silent);
    cluster.run();
    assert_eq!(cluster.replicas_on(5), MOVES_MAX);
}

#[test]
fn a_reduction_is_taken_back_with_the_same_replicas() {
    let mut cluster = Cluster::new("   ");
    cluster.apply_topic("t", 1, 3);
    let ids = |cluster: &Cluster| {
        let replicas = cluster.partitions().flat_map(|group| &group.replicas);
        std::collections::BTreeSet::from_iter(replicas.map(|replica| replica.id))
    };
    let before = ids(&cluster);

    cluster.apply_topic("t", 1, 1);
    cluster.begin_changes();
    cluster.apply_topic("t", 1, 3);
    cluster.state.brokers.get_mut(&1).unwrap().version = "0.3.0".into();
    assert_eq!(cluster.begin_changes(), 0);

    cluster.state.brokers.get_mut(&1).unwrap().version.clear();
    cluster.begin_changes();
    assert_eq!(ids(&cluster), before);
}

#[test]
fn a_reduction_that_keeps_a_silent_broker_begins_again_with_another() {
    let mut cluster = Cluster::new("   ");
    cluster.apply_topic("t", 1, 3);
    cluster.apply_topic("t", 1, 1);
    cluster.begin_changes();
    let kept = cluster.partitions().next().unwrap().replicas[0].broker;

    cluster.set_outage(kept, Outage::Silent);
    cluster.run();
    assert_eq!(cluster.replicas_on(kept), 0);
    assert!(cluster.partitions().all(|group| group.replicas.len() == 1));
}

#[test]
fn a_drain_leaves_the_coordinators_no_members_without_a_majority() {
    for is_noticed in [true, false] {
        let mut cluster = Cluster::new("   ");
        let placements = vec![Placement { brokers: vec![1, 2, 3] }];
        apply(
            &mut cluster.state,
            CommandKind::CreateCoordinators(CreateCoordinators { placements }),
        )
        .unwrap();
        let before = cluster.partitions().next().unwrap().replicas.clone();
        if is_noticed {
            cluster.set_outage(2, Outage::Silent);
        }

        apply(&mut cluster.state, phase(3, Phase::Draining)).unwrap();
        cluster.begin_changes();
        assert_eq!(cluster.partitions().all(Assignment::is_settled), is_noticed);

        cluster.set_outage(2, Outage::Silent);
        apply(&mut cluster.state, phase(3, Phase::Active)).unwrap();
        cluster.run();
        assert_eq!(cluster.partitions().next().unwrap().replicas, before);
    }
}

#[test]
fn a_drain_can_be_cancelled_while_the_remaining_brokers_have_no_majority() {
    for outage in [Outage::Silent, Outage::Absent] {
        let mut cluster = Cluster::new("   ");
        cluster.set_outage(2, outage);
        for next in [Phase::Draining, Phase::Active, Phase::Draining] {
            apply(&mut cluster.state, phase(3, next)).unwrap();
            cluster.run();
        }

        cluster.outages.0.clear();
        cluster.run();
        assert!(!cluster.state.brokers.contains_key(&3));
    }
}

#[test]
fn nothing_is_copied_because_a_rack_is_down() {
    let mut cluster = Cluster::new("aabbcc");
    cluster.apply_topic("t", 12, 3);
    cluster.run();

    cluster.set_outage(1, Outage::Absent);
    cluster.set_outage(2, Outage::Absent);
    assert_eq!(cluster.run(), 0);
}

#[test]
fn no_replica_moves_for_a_rack_that_is_not_known() {
    let mut cluster = Cluster::new("      ");
    cluster.apply_topic("t", 12, 3);
    cluster.run();

    cluster.set_racks("ab    ");
    cluster.run();
    assert!(cluster.partitions().all(|group| group.leaving.is_empty() && group.epoch <= 1));
    assert_eq!(Vec::from_iter((1..=6).map(|broker| cluster.replicas_on(broker))), [6; 6]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The racks are set late, and brokers have outages while topics are created and changed.
    #[test]
    fn once_all_brokers_run_the_plan_ends_with_every_group_spread_over_the_racks(
        racks in "[abcd]{0,17}".prop_map(|more| format!("{more}aabbcc"))
            .prop_map(|racks| Vec::from_iter(racks.chars())).prop_shuffle(),
        steps in prop::collection::vec((0..3u8, 1..20u32, 0..3u32, 1..24u64, 0..3usize), 1..6),
    ) {
        let mut cluster = Cluster::new(&" ".repeat(racks.len()));
        let labelled_at = steps.len() / 2;
        for (at, (topic, partitions, size, broker, outage)) in steps.into_iter().enumerate() {
            if at == labelled_at {
                cluster.set_racks(&String::from_iter(&racks));
            }
            cluster.set_outage(broker, [Outage::DiskFull, Outage::Silent, Outage::Absent][outage]);

            let name = format!("t{topic}");
            let known = cluster.state.topics.get(&format!("default/{name}"));
            let partitions = known.map_or(partitions, |topic| topic.spec.partitions);
            cluster.apply_topic(&name, partitions, 2 * size + 1);
            cluster.begin_changes();
            if topic == 0 {
                cluster.run();
            }
        }

        cluster.outages = Outages::default();
        cluster.run();
        for group in cluster.state.groups.values() {
            prop_assert!(group.is_settled());
            let racks = cluster.racks(group);
            prop_assert!(racks.len() == 1 || cluster.survives_any_rack(group), "{racks}");
        }
        for topic in cluster.state.topics.values() {
            let replicas = |id: &u64| cluster.state.groups[id].replicas.len() as u32;
            prop_assert!(topic.groups.iter().all(|id| replicas(id) == topic.spec.replicas));
        }
    }
}
