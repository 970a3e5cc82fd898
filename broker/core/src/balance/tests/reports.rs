//! What reaches the controller, and what it makes of that.

use super::*;

#[test]
fn a_report_lists_changes_only_unless_the_one_before_was_lost() {
    let mut reporter = Reporter::new(1);
    let mut report = |known_id, second: u64, bytes| {
        let written = second * MIB;
        let sample = Sample { role: Role::Leader, bytes, written, ..Default::default() };
        reporter.report(known_id, [sample].into_iter(), 1_000 * second, &Default::default())
    };

    let first = report(0, 5, GIB);
    let second = report(first.id, 10, GIB);
    assert_eq!([&first, &second].map(|r| r.replicas[0].write_rate), [None, Some(MIB)]);

    let steady = report(second.id, 15, GIB + MIB);
    assert_eq!(steady.replicas, []);

    let lost = report(steady.id, 20, 2 * GIB);
    assert_eq!(lost.replicas[0].bytes, 2 * GIB);
    assert_eq!(report(steady.id, 25, 2 * GIB).replicas, lost.replicas);
}

#[test]
fn the_average_load_of_a_partition_continues_with_another_leader() {
    let mut cluster = Cluster::new("abc");
    cluster.settings.paused = true;
    let groups = cluster.add_topic(2, 3, |_| (GIB, MIB));
    cluster.run(600);
    cluster.logs.values_mut().for_each(|log| log.rate = 10 * MIB);
    cluster.run(60);

    let members = [3, 2, 1].map(BrokerId);
    cluster.begin(&cluster.situation().reassign(groups[0], &members, MoveReason::Load, 0));
    cluster.run(20);
    let load =
        |at: usize| cluster.situation().weight(&cluster.planner.usage, groups[at]).replica_load;
    assert!(deviation(&[load(0), load(1)]) <= 2 && load(0) < 5 * MIB);
}

#[test]
fn a_new_controller_balances_only_once_all_brokers_have_reported() {
    let mut cluster = Cluster::new("   ");
    cluster.add_topic(8, 3, |_| (GIB, 0));
    cluster.add_brokers(" ");
    while cluster.plan() + cluster.settle() > 0 {}

    assert_eq!((cluster.moves.len(), cluster.status().state), (0, BalanceState::AwaitingReports));
}

#[test]
fn the_status_has_the_reason_the_rest_and_the_obstacle_of_each_move() {
    let mut cluster = Cluster::new("  ");
    cluster.add_topic(12, 1, |_| (GIB, 0));
    cluster.drain(BrokerId(1));
    cluster.run(20);
    cluster.change_controller();
    cluster.run(5);

    let status = cluster.status();
    let remaining = 6 * GIB - 4 * 20 * COPY_RATE;
    assert_eq!(status.remaining_bytes, remaining);
    assert_eq!(status.remaining_ms, Some(1_000 * remaining / (4 * COPY_RATE)));
    assert!(status.moves.iter().all(|m| m.reason == MoveReason::Drain && m.from == [BrokerId(1)]));

    let obstacles = |status: BalanceStatus| [0, 5].map(|at| status.moves[at].obstacle);
    assert_eq!(obstacles(status), [None, Some(MoveObstacle::Queued)]);

    cluster.outages.0.insert(BrokerId(2), Outage::DiskFull);
    cluster.plan();
    let expected = [MoveObstacle::TargetFull, MoveObstacle::NoTarget].map(Some);
    assert_eq!((obstacles(cluster.status()), cluster.status().remaining_ms), (expected, None));
}
