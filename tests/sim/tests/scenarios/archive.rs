//! The archive under single faults, and what it costs. All times are simulated.

use super::*;
use weir_archive::archiver::{Settings, State};
use weir_archive::format::{Point, SEGMENTS, segment_key};
use weir_core::archive::ArchiveLimits;
use weir_core::archive::segments::Segment;
use weir_core::balance::status::{ManualMove, MoveObstacle};
use weir_sim::archive::small_settings;
use weir_store::mem::Part;

const FOREVER_MS: u64 = 1 << 40;

fn archived(seed: u64, brokers: u64) -> World {
    World::new(seed, brokers, 3).with_archive(small_settings())
}

/// Lets records leave the disks as early as possible.
fn tiered(world: World) -> World {
    world.with_topics(|spec| spec.local_retention_bytes = 1).with_archive(small_settings())
}

fn leader(world: &World) -> &Replica {
    let (_, broker) = world.claims().into_iter().max().unwrap();
    world.core(broker, world.group()).unwrap().group(world.group()).unwrap()
}

fn listed(world: &World) -> Vec<Segment> {
    leader(world).machine().partition().unwrap().segments.segments().to_vec()
}

fn finish(world: &mut World) {
    world.finish();
    world.check_archive();
}

#[test]
fn a_calm_cluster_is_current_and_nothing_fails() {
    let mut world = tiered(World::new(1, 3, 3));
    world.run(20_000, Faults::None);

    assert_eq!(world.archive_failures(), []);
    assert!(world.local_starts().iter().all(|start| *start > 0));
    assert!(world.archived_points().last().unwrap().horizon > 1);
    finish(&mut world);
}

#[test]
fn nothing_leaves_the_disks_while_the_bucket_is_away_and_publishing_continues() {
    let mut world = tiered(World::new(1, 3, 3));
    world.run(8_000, Faults::None);
    world.cut_bucket(FOREVER_MS);
    world.run(100, Faults::None);
    let covered = listed(&world).last().unwrap().extent.end;

    for _ in 0..15 {
        let acknowledged = world.history.acknowledged();
        world.run(1_000, Faults::None);
        assert!(world.history.acknowledged() > acknowledged);
    }
    assert!(world.local_starts().iter().all(|start| *start <= covered));
    assert_eq!(world.archive_state(), Some(State::BucketUnreachable));

    world.heal_bucket();
    world.run(12_000, Faults::None);
    assert!(world.local_starts().iter().all(|start| *start > covered));
    finish(&mut world);
}

#[test]
fn records_leave_the_disks_while_no_point_is_exact() {
    let lone = weir_sim::queues::declaration("default/lone", &[BrokerId(5)]);
    let declare = Command::from(CommandKind::DeclareQueue(Box::new(lone)));
    let world = World::new(1, 5, 3).with_metadata(|meta| assert!(meta.apply(&declare).is_ok()));
    let mut world = tiered(world);
    world.stop(BrokerId(5), FOREVER_MS);
    world.run(15_000, Faults::None);

    assert!(!world.archived_points().iter().any(Point::is_exact));
    assert_eq!(world.archive_state(), Some(State::Inexact));
    assert!(world.local_starts().iter().all(|start| *start > 0));
    finish(&mut world);
}

/// Returns the bytes that a move copies after `ms` of history, and 100 batches that no segment has.
fn copied_bytes(ms: u64) -> u64 {
    let mut world = archived(1, 4);
    let group = world.group();
    world.run(ms, Faults::None);
    world.lull(FOREVER_MS);
    world.run(4_000, Faults::None);

    world.cut_bucket(FOREVER_MS);
    (0..100).for_each(|_| world.publish_to(group));
    world.run(1_000, Faults::None);

    let (holders, others): (Vec<_>, Vec<_>) =
        world.brokers().into_iter().partition(|at| world.replica(*at).is_some());
    let before = world.work.partition_bytes;
    world.request_move(group, ManualMove::Replica { from: holders[2], to: others[0] }).unwrap();
    world.run(5_000, Faults::None);
    assert_eq!(world.replica(holders[2]), None, "the move has not ended");

    let copied = world.work.partition_bytes - before;
    world.check_archive();
    copied
}

#[test]
fn ten_times_the_history_copies_about_as_much_to_a_new_replica() {
    let (short, long) = (copied_bytes(4_000), copied_bytes(40_000));
    println!("{short} and {long} bytes");
    assert!(long * 10 <= short * 12);
}

#[test]
fn the_bucket_of_a_compacted_topic_settles_below_twice_the_live_bytes() {
    let mut world = World::compacted(1, 3, false).with_archive(small_settings());
    world.run(20_000, Faults::None);
    world.lull(FOREVER_MS);
    world.run(20_000, Faults::None);

    let meta = world.metadata().unwrap();
    let node = world.core(BrokerId(1), METADATA_GROUP).unwrap();
    let kept_bytes = |id: &u64| {
        let group = RaftGroupId(*id);
        world.core(node.broker(), group).unwrap().group(group).unwrap().kept_bytes()
    };
    let live: u64 = meta.topics["default/t"].groups.iter().map(kept_bytes).sum();
    let stored: u64 = world.bucket().list(SEGMENTS).iter().map(|(_, bytes)| bytes).sum();

    println!("{stored} bytes of segments for {live} bytes of log");
    assert!(stored < 2 * live);
    finish(&mut world);
}

#[test]
fn tombstones_wait_for_a_bucket_that_is_away() {
    let mut world = World::compacted(1, 3, false).with_archive(small_settings());
    world.run(4_000, Faults::None);
    world.cut_bucket(FOREVER_MS);
    world.run(6_000, Faults::None);

    let covered = listed(&world).last().expect("the segments are still listed").extent.end;
    assert!((1..=covered).contains(&leader(&world).compaction_limits().tombstones.offset));
    finish(&mut world);
}

#[test]
fn no_deleted_key_returns_after_a_time_without_the_archive() {
    let mut world = World::compacted(1, 3, false).with_archive(small_settings());
    for _ in 0..3 {
        world.run(4_000, Faults::None);
        world.brokers().into_iter().for_each(|at| world.restart_without_archive(at, 9_000));
        world.run(9_000, Faults::None);
    }
    finish(&mut world);
}

#[test]
fn every_key_has_a_value_although_journals_are_slower_than_compaction() {
    let usual = small_settings();
    let limits = ArchiveLimits { hold_ms: 60_000, ..usual.limits };
    let settings = Settings { interval_ms: 3_000, limits, ..usual };
    let mut world = World::compacted(1, 3, false).with_archive(settings);
    world.run(3_000, Faults::None);

    let usual_ms = std::mem::replace(&mut world.read_ms, 2_500);
    world.run(25_000, Faults::None);
    world.read_ms = usual_ms;
    finish(&mut world);
}

/// Loses a listed segment of the first partition, and waits until no new point needs it.
fn replaces(choose: impl Fn(&Segment) -> bool) {
    let mut world = archived(1, 3);
    world.run(8_000, Faults::None);
    world.lull(FOREVER_MS);
    world.run(2_000, Faults::None);

    let lost = listed(&world).into_iter().find(choose).unwrap();
    world.bucket().lose(&segment_key(world.group(), lost.name));
    world.run(15_000, Faults::None);

    assert!(listed(&world).iter().all(|segment| segment.name > lost.name));
    assert!(world.archive_failures().iter().any(|(_, error)| error.is_damage()));
    finish(&mut world);
}

#[test]
fn a_missing_segment_is_uploaded_again() {
    replaces(|segment| segment.level == 0);
}

#[test]
fn a_missing_index_is_uploaded_again() {
    replaces(|segment| segment.level > 0);
}

#[test]
fn a_missing_segment_is_uploaded_again_although_new_ones_are_always_due() {
    let usual = small_settings();
    let limits = ArchiveLimits { segment_ms: 0, merge_bytes: 0, ..usual.limits };
    let mut world = World::new(1, 3, 3).with_archive(Settings { limits, ..usual });
    world.run(3_000, Faults::None);

    let lost = listed(&world)[0];
    world.bucket().lose(&segment_key(world.group(), lost.name));
    world.run(12_000, Faults::None);

    assert!(listed(&world)[0].name > lost.name && world.archive_state() == Some(State::Current));
    finish(&mut world);
}

#[test]
fn a_missing_segment_is_uploaded_again_although_publishers_outpace_the_uploads() {
    let usual = small_settings();
    let limits =
        ArchiveLimits { segment_ms: 0, merge_bytes: 0, index_segments: 1 << 20, ..usual.limits };
    let mut world = World::new(1, 3, 3).with_archive(Settings { limits, ..usual });
    world.run(3_000, Faults::None);

    let lost = listed(&world)[0];
    world.bucket().lose(&segment_key(world.group(), lost.name));
    for _ in 0..3_000 {
        world.publish_to(world.group());
        world.run(3, Faults::None);
    }

    assert!(listed(&world)[0].name > lost.name);
    world.check_archive();
}

/// No sweep looks for missing segments.
fn without_sweeps(world: World) -> World {
    world.with_archive(Settings { history_ms: FOREVER_MS, ..small_settings() })
}

#[test]
fn segments_are_read_back_before_their_records_leave_and_replaced_below_cold_indexes() {
    for seed in 0..3 {
        let world = World::new(seed, 3, 3).with_topics(|spec| spec.local_retention_ms = 12_000);
        let mut world = without_sweeps(world);
        world.run(21_000, Faults::None);
        assert!(world.local_starts()[0] > 0 && !world.delete_local_segments().is_empty());

        world.run(60_000, Faults::None);
        finish(&mut world);
    }
}

#[test]
fn no_record_leaves_the_disks_while_their_leader_finds_no_recent_point() {
    let mut world = tiered(World::new(1, 3, 3));
    world.bucket().set_points_hidden(true);
    world.run(20_000, Faults::None);
    assert_eq!(world.local_starts(), [0; 3]);

    world.bucket().set_points_hidden(false);
    world.run(5_000, Faults::None);
    assert!(world.local_starts().iter().all(|start| *start > 0));
    finish(&mut world);
}

#[test]
fn a_segment_with_a_changed_byte_is_replaced_before_its_records_leave() {
    let world = World::new(1, 3, 3).with_topics(|spec| spec.local_retention_ms = 12_000);
    let mut world = without_sweeps(world);
    world.run(10_000, Faults::None);
    let damaged = world.first_segment_key();
    world.bucket().damage(&damaged);
    assert_eq!(world.local_starts(), [0; 3]);

    world.run(30_000, Faults::None);
    assert_ne!(world.first_segment_key(), damaged);
    assert!(world.local_starts().iter().all(|start| *start > 0));
    finish(&mut world);
}

#[test]
fn segments_that_cannot_be_read_back_are_reported() {
    let world = World::new(1, 3, 3).with_topics(|spec| spec.local_retention_bytes = 1);
    let mut world = without_sweeps(world);
    world.bucket().set_segments_offline(true);
    world.run(25_000, Faults::None);
    assert!(world.archive_status().unwrap().message.contains("segments cannot be read"));
    assert_eq!(world.local_starts(), [0; 3]);

    world.bucket().set_segments_offline(false);
    world.run(10_000, Faults::None);
    assert_eq!(world.archive_state(), Some(State::Current));
    finish(&mut world);
}

#[test]
fn a_bucket_that_refuses_deletions_gets_points() {
    let mut world = without_sweeps(World::new(1, 3, 3));
    world.refuse_deletions();
    world.run(10_000, Faults::None);
    assert_eq!(world.archive_state(), Some(State::Current));

    world.heal_bucket();
    finish(&mut world);
}

#[test]
fn a_lost_segment_is_found_without_an_election_or_a_sweep() {
    let mut world = without_sweeps(World::new(1, 3, 3));
    world.run(12_000, Faults::None);
    let lost = world.first_segment_key();
    world.bucket().lose(&lost);

    world.run(20_000, Faults::None);
    assert_ne!(world.first_segment_key(), lost);
    finish(&mut world);
}

#[test]
fn a_lost_cold_segment_is_reported_by_the_next_leader() {
    let world = World::new(1, 3, 3).with_topics(|spec| spec.local_retention_bytes = 1);
    let mut world = without_sweeps(world);
    world.run(12_000, Faults::None);
    world.bucket().lose(&segment_key(world.group(), listed(&world)[0].name));

    world.crash(world.claims().into_iter().max().unwrap().1);
    world.run(20_000, Faults::None);
    assert_eq!(world.archive_state(), Some(State::BucketUnsuitable));
}

#[test]
fn a_new_replica_copies_all_records_while_no_point_is_recent() {
    let mut world = archived(1, 3);
    world.run(6_000, Faults::None);
    world.cut_bucket(FOREVER_MS);
    world.run(5_000, Faults::None);

    world.lose_volume(BrokerId(1 + world.claims()[0].1.0 % 3));
    world.finish();
    assert_eq!(world.local_starts(), [0; 3]);
}

#[test]
fn a_damaged_entry_that_newer_replicas_lack_is_left_to_the_archive() {
    let mut world = archived(1, 3);
    world.run(8_000, Faults::None);
    for lost in 2..=3 {
        world.lose_volume(BrokerId(lost));
        world.finish();
    }
    assert_eq!(world.local_starts().iter().filter(|start| **start == 0).count(), 1);

    world.damage(BrokerId(1), 5, Part::Payload);
    finish(&mut world);
    assert!(!world.local_starts().contains(&0));
}

/// Returns a cluster of four brokers, and the only one that has the first records on its disk.
fn with_one_old_replica() -> (World, BrokerId) {
    let mut world = without_sweeps(World::new(1, 4, 3));
    world.run(8_000, Faults::None);

    let holders =
        Vec::from_iter(world.brokers().into_iter().filter(|at| world.replica(*at).is_some()));
    for lost in &holders[..2] {
        world.lose_volume(*lost);
        world.finish();
    }
    assert_eq!(world.local_starts().iter().filter(|start| **start == 0).count(), 1);
    (world, holders[2])
}

#[test]
fn the_last_replica_with_old_records_leaves_only_once_the_bucket_has_returned_them() {
    let (mut world, from) = with_one_old_replica();
    let lost = world.first_segment_key();
    world.bucket().lose(&lost);
    world.cut_bucket(FOREVER_MS);

    let to = world.brokers().into_iter().find(|at| world.replica(*at).is_none()).unwrap();
    world.request_move(world.group(), ManualMove::Replica { from, to }).unwrap();
    world.run(10_000, Faults::None);
    world.stop(from, 5_000);
    world.run(15_000, Faults::None);
    assert!(world.replica(from).is_some());
    let obstacles = world.balance_status().unwrap().moves.into_iter().map(|change| change.obstacle);
    assert!(Vec::from_iter(obstacles).contains(&Some(MoveObstacle::ArchiveUnread)));

    world.heal_bucket();
    finish(&mut world);
    assert!(world.replica(from).is_none() && world.first_segment_key() != lost);
}

#[test]
fn a_replica_without_a_last_copy_moves_while_the_bucket_is_away() {
    let (mut world, old) = with_one_old_replica();
    world.cut_bucket(FOREVER_MS);
    let (holders, others): (Vec<_>, Vec<_>) =
        world.brokers().into_iter().partition(|at| world.replica(*at).is_some());
    let newer = Vec::from_iter(holders.into_iter().filter(|at| *at != old));
    world.request_move(world.group(), ManualMove::Leader { to: newer[0] }).unwrap();
    world.run(12_000, Faults::None);

    let change = ManualMove::Replica { from: newer[1], to: others[0] };
    world.request_move(world.group(), change).unwrap();
    world.run(10_000, Faults::None);
    assert_eq!(world.replica(newer[1]), None);
}

#[test]
fn an_empty_bucket_replaces_one_whose_cold_records_an_older_replica_has() {
    for url in [small_settings().url, "memory://second".to_owned()] {
        let (mut world, _) = with_one_old_replica();
        world.delete_all_objects();
        world.change_archive(|settings| settings.url = url);

        world.await_whole_archive();
        world.finish();
    }
}

#[test]
fn lost_journals_are_written_again() {
    let limits = ArchiveLimits { rebase_ms: FOREVER_MS, ..Default::default() };
    let settings = Settings { limits, history_ms: FOREVER_MS, ..small_settings() };
    let mut world = World::new(1, 3, 3).with_archive(settings);
    world.run(6_000, Faults::None);

    let kept = world.bucket().copy();
    kept.list("journals").iter().for_each(|(key, _)| kept.remove(key));
    world.restore_bucket(&kept);
    world.run(5_000, Faults::None);
    assert_eq!(world.archive_state(), Some(State::Current));
    world.check_archive_state();
    world.finish();
}

#[test]
fn any_single_lost_journal_is_noticed() {
    for (at, restarts) in [(0, false), (3, false), (8, false), (3, true), (8, true)] {
        let limits = ArchiveLimits { rebase_ms: FOREVER_MS, ..Default::default() };
        let settings = Settings { limits, history_ms: FOREVER_MS, ..small_settings() };
        let mut world = World::new(1, 3, 3).with_archive(settings);
        world.run(8_000, Faults::None);

        let kept = world.bucket().copy();
        kept.remove(&kept.list("journals")[at].0);
        world.restore_bucket(&kept);
        world.brokers().into_iter().filter(|_| restarts).for_each(|id| world.stop(id, 100));
        world.run(8_000, Faults::None);
        assert_eq!(world.archive_state(), Some(State::Current));
        world.check_archive_state();
    }
}

#[test]
fn the_last_objects_of_another_cluster_do_not_fence_this_one() {
    let other = World::new(2, 1, 1).with_metadata(|meta| meta.cluster_id = "other".into());
    let mut other = other.with_archive(small_settings());
    other.run(4_000, Faults::None);
    let without_root = other.bucket().copy();
    without_root.remove(weir_archive::format::ROOT);

    let mut world = archived(1, 3);
    world.restore_bucket(&without_root);
    world.run(6_000, Faults::None);
    assert_eq!(world.archive_state(), Some(State::ArchiveInUse));

    world.delete_all_objects();
    world.finish();
    world.await_whole_archive();
}

#[test]
fn objects_that_are_put_back_into_an_emptied_bucket_stay_for_the_history() {
    for delay_ms in [1_200, 2_000, 2_600, 6_000] {
        let settings = Settings { history_ms: FOREVER_MS, ..small_settings() };
        let mut world = World::new(1, 3, 3).with_archive(settings);
        world.run(6_000, Faults::None);

        // The number of the newest point is used again.
        let kept = world.bucket().copy();
        kept.remove(&kept.list("points").pop().unwrap().0);
        world.delete_all_objects();
        world.run(delay_ms, Faults::None);
        world.bucket().add_missing(&kept);
        world.run(10_000, Faults::None);

        let present = world.bucket().list("");
        for object @ (key, _) in &kept.list("") {
            assert!(present.contains(object) && kept.agrees_with(&world.bucket(), key), "{key}");
        }
        world.await_whole_archive();
    }
}

#[test]
fn an_older_replica_uploads_the_lost_records_that_its_leader_lacks() {
    let (mut world, old) = with_one_old_replica();
    let to = world.brokers().into_iter().find(|at| *at != old && world.replica(*at).is_some());
    world.request_move(world.group(), ManualMove::Leader { to: to.unwrap() }).unwrap();
    world.run(12_000, Faults::None);
    assert!(leader(&world).log().tail().local_start() > 0);

    let lost = world.first_segment_key();
    world.bucket().lose(&lost);
    world.run(30_000, Faults::None);
    assert_ne!(world.first_segment_key(), lost);
    finish(&mut world);
}

#[test]
fn a_damaged_entry_costs_no_other_records_while_the_bucket_is_away() {
    let (mut world, old) = with_one_old_replica();
    world.cut_bucket(FOREVER_MS);
    world.damage(old, 5, Part::Payload);
    world.run(60_000, Faults::None);
    assert!(world.local_starts().contains(&0));

    world.heal_bucket();
    finish(&mut world);
}

#[test]
fn a_second_cluster_writes_nothing_to_the_archive_of_the_first() {
    let mut first = archived(1, 3);
    first.run(3_000, Faults::None);
    let before = first.bucket().list("");

    let second = World::new(2, 3, 3).with_metadata(|meta| meta.cluster_id = "second".to_owned());
    let mut second = tiered(second);
    second.use_bucket(first.bucket());
    second.run(8_000, Faults::None);

    assert_eq!(second.archive_state(), Some(State::ArchiveInUse));
    assert_eq!(first.bucket().list(""), before);
    assert_eq!(second.local_starts(), [0; 3]);
    second.finish();
    finish(&mut first);
}

fn run_until(world: &mut World, is_done: impl Fn(&mut World) -> bool) {
    let is_reached = (0..10_000).any(|_| {
        world.run(1, Faults::None);
        is_done(world)
    });
    assert!(is_reached);
}

/// A cluster that has finished its fifth point, and has not begun the next.
fn after_five_points(seed: u64) -> World {
    let mut world = tiered(World::new(seed, 3, 3));
    run_until(&mut world, |world| world.archived_points().len() == 5);
    world.run(80, Faults::None);
    assert_eq!(claimed_point(&world), 5);
    world
}

fn claimed_point(world: &World) -> u64 {
    world.metadata().unwrap().archive().unwrap().number
}

/// A cluster, and one that has started on clones of all its volumes.
fn original_and_clone(seed: u64) -> (World, World) {
    let original = after_five_points(seed);
    let mut clone = after_five_points(seed);

    // Requests that are under way end in the clone's own bucket.
    clone.brokers().into_iter().for_each(|broker| clone.stop(broker, FOREVER_MS));
    clone.run(2_000, Faults::None);
    clone.use_bucket(original.bucket());
    clone.heal();
    (original, clone)
}

/// The slower cluster stands still until the faster one has created `points`.
fn fences(mut faster: World, slower: &mut World, points: usize) {
    run_until(&mut faster, |world| world.archived_points().len() == points);
    for _ in 0..120 {
        slower.run(100, Faults::None);
        faster.run(100, Faults::None);
    }
    assert_eq!(slower.archive_state(), Some(State::Fenced));
    assert_eq!(slower.archived_points().len(), 5);
    assert_eq!(slower.local_starts(), [0; 3]);

    slower.finish();
    finish(&mut faster);
}

#[test]
fn a_clone_is_fenced_and_keeps_its_records_on_disk() {
    let (original, mut clone) = original_and_clone(1);
    fences(original, &mut clone, 7);
}

#[test]
fn a_clone_that_accepts_a_loss_leaves_the_archive_to_its_running_original() {
    let (mut original, mut clone) = original_and_clone(1);
    run_until(&mut original, |world| world.archived_points().len() == 7);
    clone.lose_volume(BrokerId(1));
    clone.lose_volume(BrokerId(2));
    assert!(clone.accept_data_loss("rehearsal").is_some());

    for _ in 0..150 {
        clone.run(100, Faults::None);
        original.run(100, Faults::None);
    }

    let failures = Vec::from_iter(clone.archive_failures().iter().map(|(_, why)| why.to_string()));
    assert!(failures.iter().any(|why| why.contains("after the accepted loss")), "{failures:?}");
    assert_eq!(clone.archived_points().len(), 5);
    finish(&mut original);
}

/// A cluster that has lost two replicas of a partition, whose retention has gone on without the third.
struct LostCut {
    world: World,
    /// Offset before which the survivor's records are cold, and the others had removed theirs.
    at_stake_end: u64,
}

/// The survivor stops at `stop_ms`. Once the loss is accepted, it is away for `away_ms`.
fn lose_a_cut(seed: u64, stop_ms: u64, away_ms: u64) -> LostCut {
    let settings = Settings { history_ms: 16_000, ..small_settings() };
    let mut world = World::new(seed, 5, 3)
        .with_topics(|spec| (spec.retention_bytes, spec.local_retention_bytes) = (24_000, 1))
        .with_archive(settings);
    world.run(stop_ms, Faults::None);

    let replicas = world.metadata().unwrap().groups[&world.group().0].replicas.clone();
    let survivor = BrokerId(replicas[0].broker);
    let kept = world.core(survivor, world.group()).unwrap().group(world.group()).unwrap();
    let cold_end = kept.log().tail().local_start();
    world.stop(survivor, FOREVER_MS);
    world.run(24_000 - stop_ms, Faults::None);
    let at_stake_end = cold_end.min(leader(&world).log().tail().start_offset());

    replicas[1..].iter().for_each(|lost| world.lose_volume(BrokerId(lost.broker)));
    assert!(world.accept_data_loss("fire").is_some());
    world.stop(survivor, away_ms);
    world.lull(36_000);
    world.run(35_000, Faults::None);
    LostCut { world, at_stake_end }
}

/// With these, the survivor has cold records that the lost brokers have removed.
const SEEDS_WITH_A_LOST_CUT: [u64; 3] = [0, 1, 3];

/// Returns the points that become the horizon after the loss.
fn horizons_after_a_lost_cut(seed: u64, away_ms: u64) -> Vec<Point> {
    let LostCut { mut world, at_stake_end } = lose_a_cut(seed, 11_000, away_ms);
    assert!(leader(&world).log().tail().start_offset() < at_stake_end, "seed {seed}");

    let points = world.archived_points().to_vec();
    finish(&mut world);

    let is_horizon =
        |point: &&Point| points.iter().any(|at| at.losses == 1 && at.horizon == point.number);
    points.iter().filter(is_horizon).cloned().collect()
}

#[test]
fn a_horizon_from_before_a_loss_condemns_no_segment() {
    for seed in SEEDS_WITH_A_LOST_CUT {
        let horizons = horizons_after_a_lost_cut(seed, 0);
        assert!(horizons.iter().any(|point| point.number > 20 && point.losses == 0));
    }
}

#[test]
fn a_horizon_after_a_loss_condemns_no_segment_of_a_partition_that_was_away() {
    for seed in SEEDS_WITH_A_LOST_CUT {
        let horizons = horizons_after_a_lost_cut(seed, 18_000);
        assert!(horizons.iter().any(|point| point.losses == 1 && !point.is_exact()));
    }
}

#[test]
fn a_point_from_before_a_loss_lets_no_record_leave_the_disks() {
    for seed in 0..3 {
        // So early, the survivor has no cold records, and uploads its log again.
        let mut world = lose_a_cut(seed, 8_000, 0).world;
        assert!(world.local_starts().iter().all(|start| *start > 0), "seed {seed}");
        finish(&mut world);
    }
}

#[test]
fn a_running_cluster_loses_the_race_for_a_point_and_is_fenced() {
    let (mut original, clone) = original_and_clone(1);
    run_until(&mut original, |world| claimed_point(world) == 6);
    fences(clone, &mut original, 6);

    let (_, first) = &original.archive_failures()[0];
    assert!(first.to_string().contains("has created points/"), "{first}");
}

#[test]
fn a_cluster_that_was_suspended_between_points_creates_none_with_a_swept_number() {
    let (mut original, clone) = original_and_clone(1);
    fences(clone, &mut original, 25);
    assert_eq!(original.faults.get("point before the horizon"), None);
}

#[test]
fn a_cluster_that_was_suspended_within_a_point_notices_that_its_number_was_swept() {
    let (mut original, clone) = original_and_clone(1);
    run_until(&mut original, |world| claimed_point(world) == 6);
    fences(clone, &mut original, 25);
    assert_eq!(original.faults.get("point before the horizon"), Some(&1));
}

#[test]
fn a_full_bucket_loses_the_points_that_leave_the_history_and_gets_new_ones() {
    for seed in 1..=8 {
        let mut world = tiered(World::new(seed, 3, 3));
        world.run(6_000, Faults::None);
        world.lull(FOREVER_MS);
        world.run(1_500, Faults::None);

        // A sweep that is under way makes space before any request is refused.
        let is_full = (0..10).any(|_| {
            world.fill_bucket();
            world.run(600, Faults::None);
            world.archive_failures().iter().any(|(_, why)| why.to_string().contains("Quota"))
        });
        assert!(is_full, "seed {seed}");

        let before = world.archived_points().len();
        world.run(6_000, Faults::None);
        assert!(world.archived_points().len() > before, "seed {seed}");
        finish(&mut world);
    }
}

#[test]
fn a_clone_deletes_nothing_in_the_full_bucket_of_its_original() {
    let (mut original, mut clone) = original_and_clone(1);
    original.run(1_500, Faults::None);
    let points = clone.bucket().list("points");

    clone.fill_bucket();
    clone.run(6_000, Faults::None);
    assert_eq!(clone.bucket().list("points"), points);
}

#[test]
fn an_empty_bucket_at_another_url_is_filled() {
    let mut world = archived(1, 3);
    world.run(4_000, Faults::None);
    world.cut_bucket(1_500);
    world.run(1_000, Faults::None);

    world.empty_bucket();
    world.change_archive(|settings| settings.url = "memory://other".to_owned());
    world.run(8_000, Faults::None);
    assert_eq!(listed(&world)[0].extent.start, 0);
    finish(&mut world);
}

#[test]
fn an_emptied_bucket_is_filled_again() {
    let mut world = archived(1, 3);
    world.run(4_000, Faults::None);

    world.delete_all_objects();
    world.finish();
    world.await_whole_archive();
    assert_eq!(listed(&world)[0].extent.start, 0);
}

#[test]
fn another_url_waits_for_the_only_brokers_that_know_of_cold_records() {
    let mut world = tiered(World::new(1, 5, 1));
    world.run(6_000, Faults::None);
    assert!(world.local_starts()[0] > 0);
    let (first, meta) = (world.bucket(), world.metadata().unwrap());

    for partition in meta.groups.values().filter(|group| group.topic != 0) {
        world.stop(BrokerId(partition.replicas[0].broker), FOREVER_MS);
    }
    world.cut_bucket(1_500);
    world.run(1_000, Faults::None);
    world.use_bucket(Default::default());
    world.change_archive(|settings| settings.url = "memory://second".to_owned());
    world.run(8_000, Faults::None);
    assert_eq!(world.bucket().list(""), []);

    world.heal();
    world.run(6_000, Faults::None);
    assert_eq!(world.archive_state(), Some(State::BucketUnsuitable));

    world.use_bucket(first);
    world.change_archive(|settings| settings.url = small_settings().url);
    world.finish();
    assert_eq!(world.archive_state(), Some(State::Current));
}

#[test]
fn a_state_above_the_limit_of_a_piece_joins_a_point() {
    let mut world = archived(1, 3);
    world.cut_bucket(8_000);
    world.run(7_000, Faults::None);
    let state_bytes = leader(&world).log().checkpoints().back().unwrap().state_bytes;

    world.change_archive(|settings| settings.limits.piece_bytes_max = state_bytes / 2);
    finish(&mut world);
}

#[test]
fn a_large_base_does_not_share_its_journal_with_the_metadata() {
    let mut world = World::new(1, 1, 1).with_archive(small_settings());
    world.run(7_000, Faults::None);
    world.lull(FOREVER_MS);
    world.run(3_000, Faults::None);
    let state_bytes = leader(&world).log().checkpoints().back().unwrap().state_bytes;
    world.change_archive(|settings| settings.limits.object_bytes = state_bytes - 1);

    let (group, earlier) = (world.group().0, world.archived_points().len());
    world.run(6_000, Faults::None);
    let has_base = |point: &&Point| point.groups[&group].base.number == point.number;
    let point = world.archived_points()[earlier..].iter().rfind(has_base).unwrap();
    assert_ne!(point.groups[&group].last.journal, point.groups[&METADATA_GROUP.0].last.journal);
}

#[test]
fn retention_removes_cold_records_below_an_index() {
    let world = World::new(1, 3, 3).with_topics(|spec| spec.retention_ms = 15_000);
    let mut world = tiered(world);
    world.run(18_000, Faults::None);

    // One check may meet an index that is not read yet.
    for _ in 0..2 {
        let before = leader(&world).log().tail().start_offset();
        world.run(11_000, Faults::None);
        assert!(leader(&world).log().tail().start_offset() > before, "it stays at {before}");
    }

    let tail = leader(&world).log().tail();
    let (start, end) = (tail.start_offset(), tail.high_watermark());
    assert!(start < tail.local_start());
    // It keeps 15 of 40 seconds, and is checked every five.
    assert!((end * 4 / 10..end * 7 / 10).contains(&start), "{start} of {end}");
    finish(&mut world);
}

/// A tenth of 1,000 queues have a tenth of the usual time for a segment, so they upload as often.
#[test]
fn slow_queues_cause_under_two_creations_a_second() {
    let usual = ArchiveLimits::default();
    let limits = ArchiveLimits { segment_ms: usual.segment_ms / 10, ..usual };
    let settings =
        Settings { interval_ms: 10_000, history_ms: FOREVER_MS, limits, ..small_settings() };
    let mut world = World::large(1, 3, 100).with_archive(settings);
    world.lull(FOREVER_MS);
    world.run(2_000, Faults::None);

    let seconds = 2 * limits.segment_ms / 1_000 + 20;
    let groups = world.metadata().unwrap().topics["default/idle"].groups.clone();
    for group in groups.iter().cycle().take(10 * seconds as usize) {
        world.publish_to(RaftGroupId(*group));
        world.run(100, Faults::None);
    }

    let creations = world.faults["request to create an object"];
    println!("{creations} creations in {seconds} s");
    assert!(world.bucket().list(SEGMENTS).len() >= groups.len());
    assert!(creations < 2 * seconds);
}
