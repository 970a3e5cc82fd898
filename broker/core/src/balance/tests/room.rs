//! Drains, repairs and further replicas that do not fit.

use super::*;

/// Each disk has room for `spare` further replicas, and a half.
fn tight(zones: &str, partitions: u32, spare: u64) -> Cluster {
    let mut cluster = Cluster::new(zones);
    cluster.settings.paused = true;
    cluster.add_topic(partitions, 3, |_| (2 * GIB, 0));
    for (id, bytes) in (1..).zip(cluster.bytes()) {
        cluster.set_capacity(BrokerId(id), bytes + (2 * spare + 1) * GIB);
    }
    cluster.run(5);
    cluster
}

fn obstacles(cluster: &Cluster) -> Vec<Option<MoveObstacle>> {
    cluster.status().moves.iter().map(|change| change.obstacle).collect()
}

#[test]
fn a_drain_moves_what_fits_and_continues_when_the_disks_have_grown() {
    let mut cluster = tight("    ", 8, 1);
    cluster.drain(BrokerId(4));
    cluster.change_controller();
    cluster.run(1_800);
    assert_eq!(cluster.sums(|_, _| 1), [7, 7, 7, 3]);
    assert_eq!(obstacles(&cluster), [Some(MoveObstacle::NoTarget); 3]);

    (1..=3).for_each(|id| cluster.set_capacity(BrokerId(id), 17 * GIB));
    cluster.run(1_800);
    assert_eq!(cluster.sums(|_, _| 1), [8, 8, 8]);
}

#[test]
fn a_copy_that_ends_between_two_reports_takes_its_space() {
    let mut cluster = tight("    ", 8, 1);
    cluster.drain(BrokerId(4));
    while cluster.plan() > 0 {
        cluster.logs.values_mut().for_each(|log| log.copied = log.bytes);
        cluster.settle();
    }
    assert_eq!(cluster.sums(|_, _| 1), [7, 7, 7, 3]);
}

#[test]
fn a_drain_needs_no_space_for_archived_records() {
    let mut cluster = tight("    ", 4, 0);
    cluster.drain(BrokerId(4));
    assert_eq!(cluster.plan(), 0);

    cluster.logs.values_mut().for_each(|log| log.unarchived = Some(GIB / 8));
    cluster.run(10);
    assert!(!obstacles(&cluster).contains(&Some(MoveObstacle::NoTarget)));
}

#[test]
fn a_drain_waits_for_space_in_its_zone() {
    let mut cluster = tight("abcabc", 2, 5);
    cluster.set_capacity(BrokerId(1), 3 * GIB);
    cluster.run(5);

    cluster.drain(BrokerId(4));
    cluster.run(600);
    assert!(cluster.is_in_three_zones());
    assert_eq!(obstacles(&cluster), [Some(MoveObstacle::NoTarget)]);
}

#[test]
fn a_cancelled_drain_keeps_its_replicas_and_gives_up_the_partial_copies() {
    let mut cluster = tight("    ", 4, 5);
    let ids = |group: &Assignment| BTreeSet::from_iter(group.replicas.iter().map(|at| at.id));
    let before = Vec::from_iter(cluster.partitions().map(ids));
    cluster.drain(BrokerId(4));
    cluster.run(10);
    assert_eq!(obstacles(&cluster), [None; 3]);

    let phase = Phase::Active.into();
    cluster.apply(CommandKind::SetPhase(SetPhase { broker: 4, phase, removed: false }));
    cluster.run(5);
    assert!(cluster.partitions().all(Assignment::is_settled));
    assert!(cluster.partitions().map(ids).eq(before));
}

#[test]
fn a_broker_that_never_reports_delays_a_drain_only_briefly() {
    let mut cluster = tight("    ", 4, 5);
    cluster.drain(BrokerId(4));
    cluster.change_controller();
    assert_eq!(obstacles(&cluster), [Some(MoveObstacle::Queued); 3]);

    cluster.now_ms += 2 * cluster.limits.report_ms;
    assert_eq!(cluster.plan(), 3);
}
