//! Clusters in which brokers keep few neighbours, and plans take many turns.

use super::*;
use crate::balance::planner::CHECKED_GROUPS_MAX;
use crate::balance::work::SLICE_GROUPS;

impl Cluster {
    /// The mean and the largest number of neighbours. Also compares the index with its definition.
    fn neighbours(&self) -> (usize, usize) {
        let mut all = BTreeMap::<u64, BTreeSet<u64>>::new();
        for group in self.partitions() {
            let members = || group.replicas.iter().chain(&group.leaving).map(|r| r.broker);
            for member in members() {
                all.entry(member).or_default().extend(members().filter(|other| *other != member));
            }
        }
        for id in self.meta.brokers.keys() {
            let indexed = self.meta.neighbours_of(BrokerId(*id)).map(|other| other.0);
            assert!(indexed.eq(all.entry(*id).or_default().iter().copied()), "broker {id}");
        }

        let counts = || all.values().map(BTreeSet::len);
        (counts().sum::<usize>() / all.len(), counts().max().unwrap())
    }

    /// Runs until a search has found nothing to do.
    fn run_until_even(&mut self) {
        for _ in 0..20 {
            let moves = self.moves.len();
            self.run(40 + self.logs.len() as u64 / 1_000);
            if self.moves.len() == moves {
                return;
            }
        }
        panic!("the moves do not end");
    }
}

#[test]
fn a_replica_that_leaves_is_a_neighbour_until_its_move_has_settled() {
    let mut cluster = Cluster::new("     ");
    let group = cluster.add_topic(1, 3, |_| (0, 0))[0];
    let members = [1, 2, 4].map(BrokerId);
    cluster.begin(&cluster.situation().reassign(group, &members, MoveReason::Manual, 0));
    assert!(cluster.meta.are_neighbours(BrokerId(3), BrokerId(4)));
    assert_eq!(cluster.neighbours().1, 3);

    cluster.settle();
    assert!(!cluster.meta.are_neighbours(BrokerId(1), BrokerId(3)));
    assert_eq!(cluster.neighbours().1, 2);
}

/// Creates topics of mixed sizes, then adds three brokers, and then drains one.
fn keeps_few_neighbours(zones: &str, log: impl Fn(u64) -> (u64, u64)) {
    let brokers = setting("BALANCE_BROKERS").unwrap_or(100) as usize;
    let partitions = setting("BALANCE_PARTITIONS").unwrap_or(3_000) as usize;
    let mut cluster = Cluster::new(&zones.repeat(brokers)[..brokers]);
    for size in [1, 12, 3, 50, 1, 6, 300, 127].into_iter().cycle() {
        let first = cluster.logs.len();
        if first >= partitions {
            break;
        }
        cluster.add_topic(size, 3, |at| log(first as u64 + at));
    }
    println!("placed: neighbours {:?}", cluster.neighbours());

    let mut results = Vec::new();
    for phase in ["balanced", "grown", "drained"] {
        match phase {
            "grown" => _ = cluster.add_brokers(zones),
            "drained" => cluster.drain(BrokerId(20)),
            _ => {}
        }
        cluster.run_until_even();

        let (mean, most) = cluster.neighbours();
        let moves = std::mem::take(&mut cluster.moves).len();
        let uneven = deviation(&cluster.bytes()).max(deviation(&cluster.loads()) * 2 / 3);
        println!("{phase}: neighbours ({mean}, {most}), {moves} moves, deviation {uneven}%");
        results.push(mean <= 24 && most <= 60 && uneven <= 12);
    }
    println!("the longest plan took {} turns", cluster.turns_max);
    assert_eq!(results, [true; 3]);
    assert!(zones != "abc" || cluster.is_in_three_zones());
}

#[test]
fn brokers_with_light_partitions_keep_few_neighbours() {
    keeps_few_neighbours("abc", |_| (1, 1));
}

#[test]
fn brokers_with_skewed_partitions_keep_few_neighbours() {
    keeps_few_neighbours("abc", |at| (skewed(2 * at) * MIB, skewed(2 * at + 1) * 16_384));
}

#[test]
fn brokers_without_zones_keep_few_neighbours() {
    keeps_few_neighbours("   ", |_| (1, 1));
}

/// A cluster with a new broker, whose controller has begun a search and not ended it.
fn searching() -> Cluster {
    let mut cluster = Cluster::new("   ");
    cluster.add_topic(3 * SLICE_GROUPS as u32, 1, |_| (0, 0));
    cluster.add_brokers(" ");
    cluster.report();
    while cluster.planner.visits <= 4 * SLICE_GROUPS {
        cluster.turn().iter().for_each(|command| cluster.begin(command));
        cluster.settle();
    }
    assert!(cluster.planner.is_busy() && cluster.moves.is_empty());
    cluster
}

#[test]
fn a_search_takes_turns_of_bounded_work() {
    let mut cluster = searching();
    let mut turns = 0;
    while cluster.planner.is_busy() {
        cluster.planner.visits = 0;
        cluster.turn();
        assert!(cluster.planner.visits <= SLICE_GROUPS + 1);
        turns += 1;
    }
    assert!(turns > 4 && cluster.planner.queue.len() > 1_000, "{turns} turns");
}

#[test]
fn a_search_moves_nothing_to_a_broker_that_has_fallen_silent_meanwhile() {
    let mut cluster = searching();
    let newest = *cluster.meta.brokers.keys().max().unwrap();
    cluster.outages.0.insert(BrokerId(newest), Outage::Silent);
    cluster.plan();
    assert_eq!(cluster.moves, []);
}

#[test]
fn a_search_moves_nothing_that_was_deleted_meanwhile() {
    let mut cluster = searching();
    let name = cluster.meta.topics.keys().next().unwrap().clone();
    cluster.apply(CommandKind::DeleteTopic(Delete { name, ..Default::default() }));
    assert_eq!((cluster.plan(), cluster.planner.queue.len()), (0, 0));
}

#[test]
fn a_new_controller_finds_the_last_group_in_a_later_turn() {
    let mut cluster = Cluster::new("   ");
    cluster.add_topic(CHECKED_GROUPS_MAX as u32, 1, |_| (0, 0));
    let last = cluster.add_topic(1, 3, |_| (0, 0))[0];
    let too_few = [1, 2].map(BrokerId);
    cluster.begin(&cluster.situation().reassign(last, &too_few, MoveReason::Manual, 0));

    cluster.turn();
    assert_eq!((cluster.planner.visits, cluster.status().moves.len()), (CHECKED_GROUPS_MAX, 1));
    cluster.turn();
    assert_eq!(cluster.planner.open, [last].into());
}
