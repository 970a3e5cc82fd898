//! Manual moves, and the creation of topics.

use super::*;
use crate::balance::creation::Creations;
use crate::balance::manual;
use crate::features::LEVEL_QUEUES;
use crate::machine::metadata::state::ReplicaRecord;

fn check(cluster: &Cluster, group: u64, wanted: ManualMove) -> Result<Command, MoveRefusal> {
    manual::check(&cluster.planner, &cluster.situation(), RaftGroupId(group), wanted)
}

fn replica(from: u64, to: u64) -> ManualMove {
    ManualMove::Replica { from: BrokerId(from), to: BrokerId(to) }
}

#[test]
fn a_manual_move_is_refused_with_its_reason() {
    let mut cluster = Cluster::new("abc");
    cluster.settings.paused = true;
    let groups = cluster.add_topic(2, 3, |_| (GIB, 0));
    let new = cluster.add_brokers("a")[0];
    cluster.set_capacity(new, 2 * GIB);
    assert_eq!(check(&cluster, groups[0], replica(1, new.0)), Err(MoveRefusal::AwaitingReports));

    cluster.run(5);
    cluster.begin(&check(&cluster, groups[0], replica(1, new.0)).unwrap());
    cluster.outages.0.insert(BrokerId(3), Outage::Silent);
    for (group, wanted, text) in [
        (groups[1], replica(1, new.0), "to 100%"),
        (groups[1], replica(2, new.0), "zone \"a\" would have 2"),
        (groups[1], replica(1, 2), "b-2 already has a replica"),
        (groups[1], replica(1, 999), "999 is not active"),
        (groups[1], ManualMove::Leader { to: new }, "has no replica"),
        (groups[1], ManualMove::Leader { to: BrokerId(3) }, "b-3 does not answer"),
        (groups[0], replica(new.0, 1), "already moving"),
        (0, replica(1, new.0), "stored topics"),
    ] {
        let refusal = check(&cluster, group, wanted).unwrap_err().to_string();
        assert!(refusal.contains(text), "{refusal}");
    }
}

#[test]
fn a_manual_move_outlasts_controllers_and_new_brokers_until_its_rest_ends() {
    let mut cluster = Cluster::new("  ");
    let groups = cluster.add_topic(2, 1, |_| (0, 0));
    cluster.run(5);
    for (group, wanted) in
        groups.iter().zip([ManualMove::Leader { to: BrokerId(1) }, replica(2, 1)])
    {
        let command = check(&cluster, *group, wanted).unwrap();
        assert!(!command.is_enabled(LEVEL_QUEUES));
        cluster.begin(&command);
    }

    cluster.meta = MetadataState::decode(&cluster.meta.encode_to_vec()[..]).unwrap().into();
    cluster.change_controller();
    cluster.add_brokers(" ");
    cluster.run(3_600);
    assert_eq!(cluster.sums(|_, _| 1), [2, 0, 0]);

    cluster.now_ms += cluster.limits.manual_rest_ms;
    cluster.run(5);
    assert_eq!(cluster.sums(|_, _| 1)[0], 1);
}

#[test]
fn a_manual_move_outlasts_the_drain_of_another_replica() {
    let mut cluster = Cluster::new("    ");
    let group = cluster.add_topic(1, 3, |_| (0, 0))[0];
    cluster.run(5);
    cluster.begin(&check(&cluster, group, ManualMove::Leader { to: BrokerId(2) }).unwrap());

    cluster.drain(BrokerId(3));
    cluster.run(60);
    cluster.add_brokers(" ");
    cluster.run(3_600);

    let moved = &cluster.meta.groups[&group];
    assert_eq!(Vec::from_iter(moved.brokers()), [2, 1, 4].map(BrokerId));
    assert!(cluster.situation().is_resting(moved));
}

/// The replica on broker 1 has begun to move to broker 4. Returns the group, and its replicas before.
fn with_a_manual_move(zones: &str, replicas: u32) -> (Cluster, u64, Vec<ReplicaRecord>) {
    let mut cluster = Cluster::new(zones);
    let group = cluster.add_topic(1, replicas, |_| (100 * GIB, 0))[0];
    cluster.run(5);

    let before = cluster.meta.groups[&group].replicas.clone();
    cluster.begin(&check(&cluster, group, replica(1, 4)).unwrap());
    (cluster, group, before)
}

#[test]
fn a_cancelled_move_restores_the_same_replicas_and_they_rest() {
    for replicas in 1..=3 {
        let (mut cluster, group, before) = with_a_manual_move("    ", replicas);
        cluster.outages.0.insert(BrokerId(4), Outage::Silent);

        let command = check(&cluster, group, ManualMove::Cancel).unwrap();
        assert!(!command.is_enabled(LEVEL_QUEUES));
        cluster.begin(&command);
        assert_eq!(cluster.status().moves[0].from, [BrokerId(4)]);
        assert_eq!(check(&cluster, group, ManualMove::Cancel), Err(MoveRefusal::NotMoving));
        assert_eq!(check(&cluster, group, replica(1, 4)), Err(MoveRefusal::Cancelling));

        cluster.add_brokers(" ");
        cluster.run(3_600);
        let after = &cluster.meta.groups[&group];
        assert_eq!(after.replicas, before);
        assert!(after.is_settled() && cluster.situation().is_resting(after));
    }
}

#[test]
fn a_manual_move_with_another_target_keeps_its_rest_and_can_be_cancelled() {
    let (mut cluster, group, before) = with_a_manual_move("     ", 3);
    cluster.outages.0.insert(BrokerId(4), Outage::DiskFull);
    cluster.run(5);
    assert_eq!(cluster.status().moves[0].to, [BrokerId(5)]);
    assert!(cluster.situation().is_resting(&cluster.meta.groups[&group]));

    cluster.begin(&check(&cluster, group, ManualMove::Cancel).unwrap());
    assert_eq!(cluster.status().moves[0].from, [4, 5].map(BrokerId));
    assert!(before.iter().all(|replica| cluster.meta.groups[&group].replicas.contains(replica)));
}

#[test]
fn a_cancellation_that_follows_the_end_of_its_move_fails() {
    let (mut cluster, group, _) = with_a_manual_move("    ", 3);
    let cancellation = check(&cluster, group, ManualMove::Cancel).unwrap();
    cluster.apply(CommandKind::Settled(Settled { group, epoch: 1 }));

    assert!(MetadataState::clone(&cluster.meta).apply(&cancellation).is_err());
}

#[test]
fn a_cancellation_is_refused_for_an_unfit_source_and_for_a_drain() {
    let (mut cluster, group, _) = with_a_manual_move("    ", 3);
    for (outage, problem) in
        [(Outage::Silent, "does not answer"), (Outage::DiskFull, "has a full disk")]
    {
        cluster.outages.0.insert(BrokerId(1), outage);
        let refusal = MoveRefusal::UnfitSource { broker: "b-1".into(), problem };
        assert_eq!(check(&cluster, group, ManualMove::Cancel), Err(refusal));
    }

    cluster.outages.0.clear();
    cluster.begin(&check(&cluster, group, ManualMove::Cancel).unwrap());
    cluster.drain(BrokerId(1));
    cluster.run(5);
    assert_eq!(check(&cluster, group, ManualMove::Cancel), Err(MoveRefusal::Required));
}

#[test]
fn a_drain_ends_a_cancellation_that_waits_for_its_source() {
    let (mut cluster, group, _) = with_a_manual_move("     ", 3);
    cluster.begin(&check(&cluster, group, ManualMove::Cancel).unwrap());
    cluster.outages.0.insert(BrokerId(1), Outage::Absent);

    cluster.drain(BrokerId(1));
    cluster.plan();
    let drained = &cluster.meta.groups[&group];
    assert_eq!((drained.move_reason(), drained.settled_epoch), (MoveReason::Drain, 0));
    assert_eq!(Vec::from_iter(drained.joining()), [BrokerId(5)]);
}

#[test]
fn a_long_silence_of_its_source_ends_a_cancellation_that_has_a_majority() {
    for (replicas, reason) in [(3, MoveReason::Silence), (1, MoveReason::Cancelled)] {
        let (mut cluster, group, _) = with_a_manual_move("     ", replicas);
        cluster.begin(&check(&cluster, group, ManualMove::Cancel).unwrap());
        cluster.outages.0.insert(BrokerId(1), Outage::Absent);
        assert_eq!(cluster.plan(), 0);

        cluster.overdue.insert(BrokerId(1));
        cluster.plan();
        let after = &cluster.meta.groups[&group];
        assert_eq!((after.move_reason(), after.settled_epoch), (reason, 0));
        assert_eq!(after.replica_on(BrokerId(4)), None, "the cancelled target");
    }
}

#[test]
fn simultaneous_creations_are_spread_and_avoid_a_full_disk() {
    let mut cluster = Cluster::new("    ");
    cluster.add_topic(4, 1, |_| (GIB, 0));
    cluster.set_capacity(BrokerId(1), GIB + MIB);
    cluster.run(5);

    let mut creations = Creations::default();
    let mut counts = [0; 4];
    for index in 1..=9 {
        let mut command = CommandKind::ApplyTopic(cluster.creation(1, 1));
        let placed = creations.place(&cluster.situation(), &cluster.planner.usage, 0, &mut command);
        creations.proposed(index, placed.unwrap());

        let CommandKind::ApplyTopic(topic) = command else { unreachable!() };
        counts[topic.placements[0].brokers[0] as usize - 1] += 1;
    }
    assert_eq!(counts, [0, 3, 3, 3]);
}

#[test]
fn simultaneous_memory_topics_are_spread() {
    let cluster = Cluster::new("   ");
    let mut creations = Creations::default();
    let mut counts = [0; 3];
    for index in 1..=9 {
        let mut topic = cluster.creation(1, 1);
        topic.spec.memory = true;
        let mut command = CommandKind::ApplyTopic(topic);
        let placed = creations.place(&cluster.situation(), &cluster.planner.usage, 0, &mut command);
        creations.proposed(index, placed.unwrap());

        let CommandKind::ApplyTopic(topic) = command else { unreachable!() };
        counts[topic.placements[0].brokers[0] as usize - 1] += 1;
    }
    assert_eq!(counts, [3; 3]);
}

#[test]
fn a_new_topic_is_not_gathered_on_a_new_broker() {
    let mut cluster = Cluster::new("   ");
    cluster.add_topic(30, 1, |_| (0, 0));
    cluster.add_brokers(" ");
    cluster.add_topic(8, 1, |_| (1, 0));
    assert_eq!(cluster.bytes(), [2; 4]);
}
