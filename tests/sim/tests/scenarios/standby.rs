//! Planned switches, fences, and what a recovery costs. All times are simulated.

use super::*;
use weir_archive::archiver::{Promotion, Role, Settings, State};
use weir_archive::format::{JOURNALS, JournalName, POINTS, ROOT, SEGMENTS, point_number};
use weir_core::archive::ArchiveLimits;
use weir_sim::archive::{Bucket, StandbyBucket, small_settings};

const FOREVER_MS: u64 = 1 << 40;

/// A cluster, and a standby that has followed it for some points.
fn followed(world: World, bucket: StandbyBucket) -> (World, World) {
    let mut primary = world.with_archive(small_settings());
    let mut standby = primary.standby(100, 3, bucket);
    standby.run_beside(&mut primary, 4_000, Faults::None);
    (primary, standby)
}

fn has_final_point(world: &mut World) -> bool {
    world.archived_points().iter().any(|point| point.is_final)
}

fn demote(primary: &mut World, standby: &mut World) {
    primary.set_demoted(true);
    let is_final = (0..100).any(|_| {
        standby.run_beside(primary, 100, Faults::None);
        has_final_point(primary)
    });
    assert!(is_final);
}

fn confirms_publishes(world: &mut World) -> bool {
    let acknowledged = world.history.acknowledged();
    world.run(2_000, Faults::None);
    world.history.acknowledged() > acknowledged
}

/// Checks that the standby gets all that the primary's clients were told.
fn finish_switch(mut primary: World, mut standby: World) {
    standby.await_promotion(&mut primary);
    standby.run_beside(&mut primary, 3_000, Faults::None);
    assert_eq!(primary.archive_role(), Some(Role::Fenced));

    standby.take_clients(&mut primary);
    standby.finish();
    standby.check_recovered_replicas();
    if standby.has_transactions() {
        standby.check_transactions();
    }
    standby.check_archive();
}

#[test]
fn a_switch_loses_no_record_and_no_transaction_while_leaders_change() {
    for (seed, bucket) in [(1, StandbyBucket::Own), (2, StandbyBucket::Shared)] {
        let (mut primary, mut standby) = followed(World::with_transactions(seed, 3), bucket);
        standby.promote(Promotion::Final, &primary);
        primary.set_demoted(true);

        for _ in 0..20 {
            primary.transfer_any_leadership();
            standby.run_beside(&mut primary, 100, Faults::None);
        }
        finish_switch(primary, standby);
    }
}

fn switch_after_damage(damage: impl Fn(&Bucket, &str)) {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
    demote(&mut primary, &mut standby);
    standby.run_beside(&mut primary, 2_000, Faults::None);

    standby.bucket().list(SEGMENTS).iter().for_each(|(key, _)| damage(&standby.bucket(), key));
    standby.promote(Promotion::Final, &primary);
    finish_switch(primary, standby);
}

#[test]
fn a_switch_copies_again_what_the_standby_has_lost() {
    switch_after_damage(Bucket::remove);
}

#[test]
fn a_switch_replaces_the_truncated_copies_of_the_standby() {
    switch_after_damage(Bucket::truncate);
}

#[test]
fn a_switch_in_one_bucket_waits_until_the_lost_segments_of_its_final_point_are_replaced() {
    for delay_ms in [0, 20_000] {
        let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Shared);
        demote(&mut primary, &mut standby);
        standby.run_beside(&mut primary, 2_000, Faults::None);

        let kept = primary.bucket().copy();
        kept.list(SEGMENTS).iter().for_each(|(key, _)| kept.remove(key));
        standby.restore_bucket(&kept);
        primary.restore_bucket(&kept);
        standby.run_beside(&mut primary, delay_ms, Faults::None);
        if delay_ms > 0 {
            primary.await_whole_archive();
        }

        standby.promote(Promotion::Final, &primary);
        standby.await_promotion(&mut primary);
        standby.check_restorable();
    }
}

#[test]
fn exact_does_not_choose_a_point_that_is_far_behind_the_newest() {
    let lone = weir_sim::queues::declaration("default/lone", &[BrokerId(5)]);
    let declare = Command::from(CommandKind::DeclareQueue(Box::new(lone)));
    let world = World::new(1, 5, 3).with_metadata(|meta| assert!(meta.apply(&declare).is_ok()));
    let (mut primary, mut standby) = followed(world, StandbyBucket::Shared);
    primary.stop(BrokerId(5), FOREVER_MS);
    standby.run_beside(&mut primary, 8_000, Faults::None);
    assert_eq!(standby.archive_state(), Some(State::Inexact));

    standby.promote(Promotion::Exact, &primary);
    standby.run_beside(&mut primary, 5_000, Faults::None);
    assert_eq!(standby.archive_state(), Some(State::PromotionRefused));
    assert_eq!(primary.archive_role(), Some(Role::Primary));

    standby.await_promotion(&mut primary);
    assert!(standby.archived_points()[0].is_exact());
}

#[test]
fn a_switch_waits_for_a_broker_that_lags_in_the_metadata() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
    let (_, leader) = primary.claims().into_iter().max().unwrap();
    primary.isolate_metadata(leader, FOREVER_MS);
    standby.promote(Promotion::Final, &primary);
    primary.set_demoted(true);

    standby.run_beside(&mut primary, 8_000, Faults::None);
    assert_eq!(primary.archive_role(), Some(Role::Demoted));
    assert!(!has_final_point(&mut primary));

    primary.heal();
    finish_switch(primary, standby);
}

#[test]
fn a_switch_waits_for_entries_in_flight() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 2), StandbyBucket::Own);
    let (_, leader) = primary.claims().into_iter().max().unwrap();
    let is_follower = |at: &BrokerId| *at != leader && primary.replica(*at).is_some();
    let follower = primary.brokers().into_iter().find(is_follower).unwrap();
    primary.lose_acks_of(follower);
    standby.run_beside(&mut primary, 200, Faults::None);

    standby.promote(Promotion::Final, &primary);
    primary.set_demoted(true);
    standby.run_beside(&mut primary, 4_000, Faults::None);
    assert_eq!(primary.archive_role(), Some(Role::Demoted));
    assert!(!has_final_point(&mut primary));

    primary.heal();
    finish_switch(primary, standby);
}

#[test]
fn a_switch_waits_for_the_steps_of_transactions() {
    let (mut primary, mut standby) = followed(World::with_transactions(1, 3), StandbyBucket::Own);
    let controller = primary.claims_of(METADATA_GROUP)[0].1;
    let others = Vec::from_iter(primary.brokers().into_iter().filter(|at| *at != controller));

    // Each group keeps a majority, but a coordinator does not reach all its participants.
    primary.cut(others[0], others[1]);
    primary.cut(others[1], others[0]);
    standby.run_beside(&mut primary, 1_000, Faults::None);

    standby.promote(Promotion::Final, &primary);
    primary.set_demoted(true);
    standby.run_beside(&mut primary, 8_000, Faults::None);
    assert!(!has_final_point(&mut primary));

    primary.heal();
    finish_switch(primary, standby);
}

#[test]
fn a_running_primary_is_fenced_and_refuses_publishes() {
    for bucket in [StandbyBucket::Own, StandbyBucket::Shared] {
        let (mut primary, mut standby) = followed(World::new(1, 3, 3), bucket);
        standby.promote(Promotion::Exact, &primary);
        standby.await_promotion(&mut primary);
        standby.run_beside(&mut primary, 3_000, Faults::None);

        assert_eq!(primary.archive_role(), Some(Role::Fenced));
        assert_eq!(standby.archive_status().unwrap().missed_point, None);
        assert!(!confirms_publishes(&mut primary));
        standby.start_clients(&mut primary);
        standby.finish();
        standby.check_archive();
    }
}

#[test]
fn a_primary_that_may_no_longer_write_finds_its_fence() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
    (1..=3).for_each(|broker| primary.stop(BrokerId(broker), FOREVER_MS));
    standby.promote(Promotion::Exact, &primary);
    standby.await_promotion(&mut primary);

    primary.fill_bucket();
    (1..=3).for_each(|broker| primary.start_again(BrokerId(broker)));
    standby.run_beside(&mut primary, 10_000, Faults::None);
    assert_eq!(primary.archive_role(), Some(Role::Fenced));
}

#[test]
fn a_fenced_primary_stays_so_when_its_bucket_is_emptied() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
    standby.promote(Promotion::Exact, &primary);
    standby.await_promotion(&mut primary);
    standby.run_beside(&mut primary, 3_000, Faults::None);

    primary.delete_all_objects();
    primary.run(8_000, Faults::None);
    assert_eq!(primary.archive_role(), Some(Role::Fenced));
    assert!(!confirms_publishes(&mut primary));
}

#[test]
fn a_final_point_that_is_put_back_after_its_cluster_has_resumed_is_not_promoted() {
    let world = World::new(1, 3, 3).with_topics(|spec| spec.local_retention_bytes = 1);
    let (mut primary, mut standby) = followed(world, StandbyBucket::Own);
    standby.run_beside(&mut primary, 8_000, Faults::None);
    demote(&mut primary, &mut standby);
    standby.run_beside(&mut primary, 2_000, Faults::None);

    let objects = primary.bucket().copy();
    primary.delete_all_objects();
    standby.promote(Promotion::Final, &primary);
    primary.set_demoted(false);
    standby.run_beside(&mut primary, 8_000, Faults::None);
    assert!(confirms_publishes(&mut primary));

    // The standby is the first to find the objects.
    primary.cut_bucket(FOREVER_MS);
    primary.bucket().add_missing(&objects);
    standby.run_beside(&mut primary, 8_000, Faults::None);
    assert!(!standby.is_promoted());
    assert!(standby.archive_status().unwrap().message.contains("has left"));
}

#[test]
fn a_standby_that_may_not_delete_says_so() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
    standby.refuse_deletions();
    standby.run_beside(&mut primary, 30_000, Faults::None);
    assert_eq!(standby.archive_state(), Some(State::BucketUnreachable));

    standby.heal_bucket();
    standby.run_beside(&mut primary, 10_000, Faults::None);
    assert_eq!(standby.archive_state(), Some(State::Current));
}

#[test]
fn a_standby_copies_lost_segments_again_without_a_sweep() {
    let settings = Settings { history_ms: FOREVER_MS, ..small_settings() };
    let mut primary = World::new(1, 3, 3).with_archive(settings);
    let mut standby = primary.standby(100, 3, StandbyBucket::Own);
    standby.run_beside(&mut primary, 6_000, Faults::None);
    primary.lull(FOREVER_MS);
    standby.run_beside(&mut primary, 3_000, Faults::None);

    let kept = standby.bucket().copy();
    kept.list(SEGMENTS).iter().for_each(|(key, _)| kept.remove(key));
    standby.restore_bucket(&kept);
    standby.run_beside(&mut primary, 8_000, Faults::None);
    assert!(standby.bucket().list(SEGMENTS).iter().any(|at| at.0 == primary.first_segment_key()));
}

#[test]
fn a_standby_copies_a_lost_journal_again() {
    let limits = ArchiveLimits { rebase_ms: FOREVER_MS, ..Default::default() };
    let settings = Settings { limits, history_ms: FOREVER_MS, ..small_settings() };
    let mut primary = World::new(1, 3, 3).with_archive(settings);
    let mut standby = primary.standby(100, 3, StandbyBucket::Own);
    standby.run_beside(&mut primary, 8_000, Faults::None);
    let journals = standby.bucket().list("journals");

    // The new controller has not copied them.
    standby.brokers().into_iter().for_each(|id| standby.stop(id, 100));
    standby.run_beside(&mut primary, 5_000, Faults::None);
    let kept = standby.bucket().copy();
    let middle = &journals[journals.len() / 3..2 * journals.len() / 3];
    middle.iter().for_each(|(key, _)| kept.remove(key));
    standby.restore_bucket(&kept);
    standby.run_beside(&mut primary, 12_000, Faults::None);

    standby.set_source_away(true);
    standby.promote(Promotion::Exact, &primary);
    standby.await_promotion(&mut primary);
}

#[test]
fn a_standby_replaces_a_copy_with_a_changed_byte() {
    let settings = Settings { history_ms: FOREVER_MS, ..small_settings() };
    let mut primary = World::new(1, 3, 3).with_archive(settings);
    let mut standby = primary.standby(100, 3, StandbyBucket::Own);
    standby.run_beside(&mut primary, 3_000, Faults::None);
    primary.lull(FOREVER_MS);
    standby.run_beside(&mut primary, 3_000, Faults::None);

    let key = primary.first_segment_key();
    standby.bucket().damage(&key);
    standby.run_beside(&mut primary, 60_000, Faults::None);
    assert!(standby.bucket().agrees_with(&primary.bucket(), &key));
}

#[test]
fn a_primary_whose_bucket_was_away_is_fenced_when_it_returns() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
    standby.set_source_away(true);
    standby.promote(Promotion::Exact, &primary);
    standby.await_promotion(&mut primary);
    standby.start_clients(&mut primary);
    standby.run_beside(&mut primary, 6_000, Faults::None);
    assert_eq!(primary.archive_role(), Some(Role::Primary));

    standby.set_source_away(false);
    standby.run_beside(&mut primary, 10_000, Faults::None);
    assert_eq!(primary.archive_role(), Some(Role::Fenced));
    assert!(!confirms_publishes(&mut primary));
    assert!(standby.archive_status().unwrap().missed_point.is_some());
    standby.finish();
    standby.check_archive();
}

#[test]
fn a_point_with_a_damaged_journal_fences_nobody() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Shared);
    primary.destroy();
    let points = primary.bucket().list(POINTS);
    let last = point_number(&points.last().unwrap().0).unwrap();
    let mut journals = primary.bucket().list(JOURNALS);
    journals.retain(|(key, _)| JournalName::of(key).unwrap().point == last);
    primary.bucket().damage(&journals.iter().max_by_key(|(_, bytes)| bytes).unwrap().0);

    standby.promote(Promotion::Latest, &primary);
    standby.run_beside(&mut primary, 3_000, Faults::None);
    let message = standby.archive_status().unwrap().message;
    assert!(message.contains("cannot be promoted"), "{message}");
    assert_eq!(primary.bucket().list(POINTS), points);
}

#[test]
fn a_short_failure_of_the_source_promotes_no_outdated_copy() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
    standby.set_source_away(true);
    standby.run_beside(&mut primary, 5_000, Faults::None);
    let newest = primary.archived_points().last().unwrap().number;

    standby.promote(Promotion::Latest, &primary);
    standby.run_beside(&mut primary, 4 * small_settings().interval_ms, Faults::None);
    standby.set_source_away(false);
    standby.await_promotion(&mut primary);
    assert!(standby.archived_points()[0].parent >= newest);
}

#[test]
fn a_source_that_refuses_the_key_promotes_no_outdated_copy_unless_it_is_named() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
    primary.bucket().deny_standbys();
    standby.promote(Promotion::Exact, &primary);
    standby.run_beside(&mut primary, 10_000, Faults::None);
    assert_eq!(standby.archive_state(), Some(State::PromotionRefused));

    let copied = point_number(&standby.bucket().list(POINTS).last().unwrap().0).unwrap();
    standby.promote(Promotion::Point(copied), &primary);
    standby.await_promotion(&mut primary);
}

#[test]
fn damage_at_the_source_promotes_no_outdated_copy_unless_it_is_named() {
    let settings = Settings { history_ms: FOREVER_MS, ..small_settings() };
    let mut primary = World::new(1, 3, 3).with_archive(settings);
    let mut standby = primary.standby(100, 3, StandbyBucket::Own);
    standby.run_beside(&mut primary, 4_000, Faults::None);
    standby.set_source_away(true);
    standby.run_beside(&mut primary, 5_000, Faults::None);
    primary.destroy();
    primary.bucket().list(SEGMENTS).iter().for_each(|(key, _)| primary.bucket().lose(key));
    standby.set_source_away(false);

    for promotion in [Promotion::Exact, Promotion::Latest] {
        standby.promote(promotion, &primary);
        standby.run_beside(&mut primary, 3_000, Faults::None);
        assert_eq!(standby.archive_state(), Some(State::PromotionRefused));
    }

    let copied = point_number(&standby.bucket().list(POINTS).last().unwrap().0).unwrap();
    standby.promote(Promotion::Point(copied), &primary);
    standby.await_promotion(&mut primary);
}

#[test]
fn the_points_of_its_predecessor_do_not_fence_a_promoted_cluster() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
    let older = standby.bucket().copy();
    standby.promote(Promotion::Exact, &primary);
    standby.await_promotion(&mut primary);
    standby.start_clients(&mut primary);
    standby.run(4_000, Faults::None);

    let whole = standby.bucket().copy();
    standby.restore_bucket(&older);
    standby.run(6_000, Faults::None);
    assert_eq!(standby.archive_state(), Some(State::BucketUnsuitable));
    assert!(confirms_publishes(&mut standby));

    standby.bucket().add_missing(&whole);
    standby.await_whole_archive();
}

#[test]
fn a_promotion_in_a_bucket_without_its_root_keeps_the_archive() {
    let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
    standby.bucket().remove(ROOT);
    standby.promote(Promotion::Exact, &primary);
    standby.await_promotion(&mut primary);
    standby.start_clients(&mut primary);
    standby.finish();
    standby.check_archive();

    let id = |world: &mut World| world.archived_points().last().unwrap().archive;
    assert_eq!(id(&mut standby), id(&mut primary));
}

#[test]
fn only_one_of_two_standbys_gets_the_final_point() {
    for (seed, bucket) in [(1, StandbyBucket::Own), (2, StandbyBucket::Shared)] {
        let (mut primary, mut one) = followed(World::new(seed, 3, 3), bucket);
        demote(&mut primary, &mut one);
        let mut other = primary.standby(200, 3, bucket);

        for step in 0..500 {
            if step == 200 {
                one.promote(Promotion::Final, &primary);
                other.promote(Promotion::Final, &primary);
            }
            one.run_beside(&mut primary, 20, Faults::None);
            other.run_beside(&mut primary, 20, Faults::None);
        }

        assert_ne!(one.is_promoted(), other.is_promoted());
        finish_switch(primary, if one.is_promoted() { one } else { other });
    }
}

#[test]
fn only_one_cluster_serves_if_a_demotion_is_undone_during_the_promotion() {
    let mut outcomes = BTreeSet::new();
    for delay_ms in [0, 100, 200, 300, 400, 600, 1_500] {
        let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Own);
        demote(&mut primary, &mut standby);
        standby.promote(Promotion::Final, &primary);
        standby.run_beside(&mut primary, delay_ms, Faults::None);
        primary.set_demoted(false);
        standby.run_beside(&mut primary, 5_000, Faults::None);

        assert_ne!(confirms_publishes(&mut primary), standby.is_promoted(), "after {delay_ms} ms");
        outcomes.insert(standby.is_promoted());
        if standby.is_promoted() {
            finish_switch(primary, standby);
        }
    }
    assert_eq!(outcomes.len(), 2, "the same cluster wins each race");
}

#[test]
fn no_aborted_batch_returns_from_a_journal_after_its_partition_has_forgotten_it() {
    let settings = Settings { limits: Default::default(), ..small_settings() };
    let mut lost = World::with_transactions(1, 3).with_archive(settings);
    for at in lost.brokers().into_iter().cycle().take(30) {
        lost.run(400, Faults::None);
        lost.empty_aborted(at);
    }
    lost.run(2_000, Faults::None);

    let groups = lost.core(BrokerId(1), METADATA_GROUP).unwrap().metadata().groups.keys();
    let state = |id: &u64| {
        let group = RaftGroupId(*id);
        lost.core(BrokerId(1), group)?.group(group)?.machine().partition()
    };
    assert!(groups.filter_map(state).any(|state| state.emptied_offset > 0));
    lost.destroy();

    let mut recovered = lost.standby(100, 3, StandbyBucket::Shared);
    recovered.promote(Promotion::Exact, &lost);
    recovered.await_promotion(&mut lost);
    recovered.start_clients(&mut lost);
    recovered.finish();
    assert!(!recovered.check_transactions().is_empty());
}

#[test]
fn a_partition_that_lists_only_segments_of_an_earlier_archive_is_recovered_from_its_journals() {
    let mut lost = World::compacted(1, 3, false).with_archive(small_settings());
    lost.run(6_000, Faults::None);
    lost.lull(FOREVER_MS);
    lost.cut_bucket(1_500);
    lost.run(1_000, Faults::None);

    lost.empty_bucket();
    lost.change_archive(|settings| {
        settings.url = "memory://other".to_owned();
        settings.limits = Default::default();
    });
    lost.run(4_000, Faults::None);
    assert_eq!(lost.bucket().list("segments"), []);
    lost.destroy();

    let mut recovered = lost.standby(100, 3, StandbyBucket::Shared);
    recovered.promote(Promotion::Exact, &lost);
    recovered.await_promotion(&mut lost);
    recovered.run(5_000, Faults::None);
    assert!(recovered.is_led("default/t"));
    recovered.check_recovered_replicas();
}

/// Returns the bytes that a recovery reads after `ms` of history, and 300 batches that no segment
/// has.
fn recovery_bytes(ms: u64) -> u64 {
    let settings = Settings { history_ms: FOREVER_MS, ..small_settings() };
    let mut lost = World::new(1, 3, 3).with_archive(settings);
    let group = lost.group();

    // The usual producers send message ids, which a partition's state keeps for a time of their own.
    lost.lull(FOREVER_MS);
    for _ in 0..ms / 20 {
        lost.publish_to(group);
        lost.run(20, Faults::None);
    }
    lost.run(4_000, Faults::None);

    lost.change_archive(|settings| settings.limits = Default::default());
    lost.run(1_000, Faults::None);
    (0..300).for_each(|_| lost.publish_to(group));
    lost.run(2_000, Faults::None);
    lost.destroy();

    let mut recovered = lost.standby(100, 3, StandbyBucket::Shared);
    recovered.promote(Promotion::Exact, &lost);
    recovered.await_promotion(&mut lost);
    recovered.run(5_000, Faults::None);
    assert!(recovered.is_led("default/t"));
    recovered.check_recovered_replicas();
    recovered.bucket_read_bytes()
}

#[test]
fn ten_times_the_history_reads_about_as_much_in_a_recovery() {
    let (short, long) = (recovery_bytes(4_000), recovery_bytes(40_000));
    println!("{short} and {long} bytes");
    assert!(long * 10 <= short * 12);
}

#[test]
fn an_idle_standby_makes_at_most_one_request_in_a_second() {
    let limits = Default::default();
    let settings =
        Settings { interval_ms: 10_000, history_ms: FOREVER_MS, limits, ..small_settings() };
    let mut primary = World::new(1, 3, 3).with_archive(settings);
    primary.run(2_000, Faults::None);
    primary.lull(FOREVER_MS);
    let mut standby = primary.standby(100, 3, StandbyBucket::Own);
    standby.run_beside(&mut primary, 30_000, Faults::None);

    let (points, requests) = (standby.bucket().list(POINTS).len(), standby.bucket_requests());
    standby.run_beside(&mut primary, 120_000, Faults::None);
    let requests = standby.bucket_requests() - requests;
    assert!(standby.bucket().list(POINTS).len() >= points + 11);
    println!("{requests} requests in 120 s");
    assert!(requests <= 120);
}

#[test]
fn a_recovery_reads_each_journal_once_to_decide_and_once_for_its_replicas() {
    let limits = Default::default();
    let settings = Settings { history_ms: FOREVER_MS, limits, ..small_settings() };
    let mut primary = World::new(1, 1, 1).with_archive(settings);
    primary.run(30_000, Faults::None);
    primary.destroy();
    let journals = primary.bucket().list(JOURNALS).len() as u64;

    let mut standby = primary.standby(100, 1, StandbyBucket::Shared);
    standby.promote(Promotion::Exact, &primary);
    standby.await_promotion(&mut primary);
    let requests = standby.bucket_requests();
    println!("{requests} requests for {journals} journals");
    // The controller reads them, and so does each broker for its replicas.
    assert!(requests <= 2 * journals + 60);
}

#[test]
fn the_full_bucket_of_a_standby_loses_what_its_source_has_swept_and_gets_new_points() {
    for seed in 1..=4 {
        let (mut primary, mut standby) = followed(World::new(seed, 3, 3), StandbyBucket::Own);
        primary.lull(FOREVER_MS);
        standby.run_beside(&mut primary, 1_500, Faults::None);
        standby.fill_bucket();

        standby.run_beside(&mut primary, 12_000, Faults::None);
        assert!(
            standby.archive_failures().iter().any(|(_, why)| why.to_string().contains("Quota"))
        );
        let newest = |world: &World| world.bucket().list("points").pop();
        let copied = newest(&standby);
        standby.run_beside(&mut primary, 12_000, Faults::None);
        assert!(newest(&standby) > copied, "seed {seed}");

        standby.set_source_away(true);
        standby.promote(Promotion::Exact, &primary);
        standby.await_promotion(&mut primary);
        standby.start_clients(&mut primary);
        standby.finish();
    }
}

#[test]
fn a_promotion_happens_once_whenever_its_late_fence_or_first_point_arrives() {
    for (earlier_points, overtaking) in (0..2).flat_map(|at| (0..10).map(move |n| (at, n))) {
        let (mut primary, mut standby) = followed(World::new(1, 3, 3), StandbyBucket::Shared);
        primary.destroy();
        standby.run_beside(&mut primary, 1_000, Faults::None);

        standby.delay_point(earlier_points, overtaking);
        standby.promote(Promotion::Exact, &primary);
        standby.run_beside(&mut primary, 6_000, Faults::None);
        assert_eq!(standby.faults.get("late point"), Some(&1));
        assert_eq!(standby.archive_role(), Some(Role::Primary), "{earlier_points}, {overtaking}");
    }
}
