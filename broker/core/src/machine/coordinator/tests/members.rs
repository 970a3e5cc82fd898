//! Joins, rebalances and sessions.

use super::*;
use GroupError::*;

#[test]
fn the_first_rebalance_gathers_members_and_each_receives_its_assignment() {
    let mut shard = Shard::new();
    let first = shard.join(consumer("", None, &["sticky", "range", "own"]));
    shard.wait(499);
    let others = [(); 2].map(|()| shard.join(consumer("", None, &["range", "sticky"])));
    shard.wait(499);
    assert!(shard.answers.is_empty());
    shard.wait(1);
    let mut all = [first, others[0], others[1]].map(|ticket| shard.joined(ticket));
    all.sort_by_key(|joined| joined.member_id != joined.membership.leader);
    assert_eq!(all.each_ref().map(|joined| joined.membership.members.len()), [3, 0, 0]);
    assert_eq!((all[0].membership.generation, &*all[0].membership.protocol), (1, "range"));
    let ids = all.map(|joined| joined.member_id);
    let early = shard.sync(caller(&ids[1], 1), &[]);
    assert_eq!((shard.answers.get(&early).cloned(), shard.heartbeat(&ids[2], 1)), (None, None));
    let syncs = [shard.sync(caller(&ids[0], 1), &ids), early, shard.sync(caller(&ids[2], 1), &[])];
    for (ticket, id) in syncs.iter().zip(&ids) {
        assert!(
            matches!(&shard.answers[ticket], Ok(GroupAnswer::Assigned(a)) if a.assignment == id)
        );
    }
    assert_eq!(shard.heartbeat(&ids[0], 0), Some(IllegalGeneration));
    assert_eq!(shard.heartbeat("unknown", 1), Some(UnknownMember));
}

#[test]
fn joins_that_do_not_fit_are_refused_and_disturb_nobody() {
    let mut shard = Shard::new();
    let ids = shard.form([dynamic("")]);
    let changed = |change: fn(&mut Join)| {
        let mut join = dynamic("");
        change(&mut join);
        join
    };
    let cases = [
        (consumer("", None, &["other"]), InconsistentProtocol),
        (consumer("", None, &[]), InconsistentProtocol),
        (changed(|join| join.protocol_type = "connect".into()), InconsistentProtocol),
        (changed(|join| join.member.session_ms = 5_999), InvalidSessionTimeout),
        (changed(|join| join.member.session_ms = u32::MAX), InvalidSessionTimeout),
        (
            changed(|join| join.member.protocols[0].metadata = vec![0; 1 << 20].into()),
            TooManyMembers,
        ),
        (dynamic("unknown"), UnknownMember),
    ];
    for (join, error) in cases {
        let ticket = shard.join(join);
        assert_eq!((shard.refusal(ticket), shard.heartbeat(&ids[0], 1)), (Some(error), None));
    }
}

#[test]
fn an_id_without_a_join_blocks_nobody_and_expires() {
    let mut shard = Shard::new();
    let [used, unused] = [(); 2].map(|()| {
        let ticket = shard.join(Join { asks_for_id: true, ..dynamic("") });
        let Some(MemberIdRequired(id)) = shard.refusal(ticket) else { panic!() };
        id
    });
    assert_eq!(shard.leader.list("").count(), 0);
    assert_eq!(shard.form([dynamic(&used)]), [used]);
    shard.wait(SESSION_MS);
    let late = shard.join(dynamic(&unused));
    assert_eq!(shard.refusal(late), Some(UnknownMember));
}

#[test]
fn a_stable_group_rebalances_for_its_leader_and_for_changed_metadata_only() {
    for (at, is_changed, rebalances) in [(1, false, false), (0, false, true), (1, true, true)] {
        let mut shard = Shard::new();
        let ids = shard.form([dynamic(""), dynamic("")]);
        let mut join = dynamic(&ids[at]);
        if is_changed {
            // A cooperative consumer reports the partitions that it still owns.
            join.member.protocols[0].metadata = "owned".into();
        }
        let ticket = shard.join(join);
        assert_eq!(shard.heartbeat(&ids[1 - at], 1), rebalances.then_some(Rebalancing));
        if rebalances {
            shard.join(dynamic(&ids[1 - at]));
        }
        assert_eq!(shard.joined(ticket).membership.generation, 1 + i32::from(rebalances));
    }
}

#[test]
fn a_member_that_is_silent_or_never_joins_is_removed() {
    // Without a rebalance timeout, the session timeout is used.
    let cases = [
        (false, REBALANCE_MS, SESSION_MS),
        (true, REBALANCE_MS, REBALANCE_MS),
        (true, 0, SESSION_MS),
    ];
    for (sends_heartbeats, rebalance_ms, removed_after_ms) in cases {
        let mut shard = Shard::new();
        let mut join = dynamic("");
        join.member.rebalance_ms = rebalance_ms as u32;
        let (ids, new) = (shard.form([join.clone()]), shard.join(join));
        for _ in 0..removed_after_ms / 1_000 {
            assert!(!shard.answers.contains_key(&new));
            if sends_heartbeats {
                assert_eq!(shard.heartbeat(&ids[0], 1), Some(Rebalancing));
            }
            shard.wait(1_000);
        }
        assert_eq!(shard.joined(new).membership.members.len(), 1);
        assert_eq!(shard.heartbeat(&ids[0], 1), Some(UnknownMember));

        let ms = removed_after_ms as u32;
        let cause = if sends_heartbeats {
            EvictionCause::RebalanceTimeout { ms }
        } else {
            EvictionCause::SessionTimeout { ms }
        };
        assert_eq!(shard.evictions, [(ids[0].clone(), cause)]);
    }
}

#[test]
fn a_new_member_waits_for_five_minutes_at_most() {
    let mut shard = Shard::new();
    let mut patient = dynamic("");
    (patient.member.session_ms, patient.member.rebalance_ms) = (1_000_000, u32::MAX);
    shard.form([patient]);
    let new = shard.join(dynamic(""));
    shard.wait(299_999);
    assert_eq!(shard.refusal(new), None);
    shard.wait(1);
    assert_eq!(shard.refusal(new), Some(UnknownMember));
}

#[test]
fn a_leader_that_brings_no_assignment_is_removed() {
    let mut shard = Shard::new();
    let ids = shard.form([dynamic(""), dynamic("")]);
    ids.iter().for_each(|id| _ = shard.join(dynamic(id)));
    let waiting = shard.sync(caller(&ids[1], 2), &[]);
    for _ in 0..REBALANCE_MS / 1_000 {
        assert_eq!(shard.heartbeat(&ids[0], 2), None);
        shard.wait(1_000);
    }
    assert_eq!(shard.refusal(waiting), Some(Rebalancing));
    assert_eq!(shard.heartbeat(&ids[0], 2), Some(UnknownMember));
}

#[test]
fn a_static_member_restarts_without_a_rebalance_and_fences_its_predecessor() {
    let mut shard = Shard::new();
    let start = || consumer("", Some("a"), &["range"]);
    let ids = shard.form([start(), consumer("", Some("b"), &["range"])]);
    let mut restart = start();
    restart.member.client_id = "new".into();
    let ticket = shard.join(restart);
    let Joined { member_id, membership, .. } = shard.joined(ticket);
    assert_eq!(
        (membership.generation, &membership.leader, membership.members),
        (1, &ids[0], vec![])
    );
    shard.fail_over();
    let old = Caller { instance_id: Some("a".into()), ..caller(&ids[0], 1) };
    assert_eq!(shard.ask(GroupRequest::Commit(old, vec![])), Err(FencedInstance));
    assert_eq!([&member_id, &ids[1]].map(|id| shard.heartbeat(id, 1)), [None, None]);
    let stored = shard.describe().members.remove(0);
    assert_eq!((&*stored.client_id, &stored.assignment[..]), ("new", ids[0].as_bytes()));

    let ticket = shard.join(Join { may_skip_assignment: true, ..start() });
    let joined = shard.joined(ticket);
    assert!(joined.skips_assignment && joined.membership.leader == joined.member_id);
    let by_instance = Caller { instance_id: Some("a".into()), ..caller("", -1) };
    let left = shard.ask(GroupRequest::Leave(vec![by_instance, caller("unknown", -1)]));
    assert_eq!(left, Ok(GroupAnswer::Each(vec![Ok(()), Err(UnknownMember)])));
    assert_eq!(shard.heartbeat(&ids[1], 1), Some(Rebalancing));
}

#[test]
fn a_static_member_that_restarts_before_the_assignment_causes_a_rebalance() {
    let mut shard = Shard::new();
    let [a, b] = ["a", "b"].map(|name| shard.join(consumer("", Some(name), &["range"])));
    shard.wait(500);
    let [a, b] = [a, b].map(|ticket| shard.joined(ticket).member_id);
    let waiting = shard.sync(caller(&b, 1), &[]);
    shard.join(consumer("", Some("b"), &["range"]));
    assert_eq!(
        (shard.refusal(waiting), shard.heartbeat(&a, 1)),
        (Some(FencedInstance), Some(Rebalancing))
    );
}

#[test]
fn a_failover_removes_nobody_and_continues_the_generation() {
    let mut shard = Shard::new();
    let ids = shard.form([dynamic(""), dynamic("")]);
    ids.iter().for_each(|id| _ = shard.join(dynamic(id)));
    shard.wait(SESSION_MS - 1);
    shard.fail_over();
    shard.wait(SESSION_MS - 1);
    shard.sync(caller(&ids[0], 2), &ids);
    assert_eq!((shard.heartbeat(&ids[1], 2), shard.describe().phase()), (None, GroupPhase::Stable));
    shard.wait(SESSION_MS);
    assert_eq!((shard.describe().phase(), shard.describe().generation), (GroupPhase::Empty, 3));
}

/// Returns true if a member with 1 MB of metadata may join a group.
fn takes_large_member(shard: &mut Shard, group: &str) -> bool {
    let mut large = consumer("", Some("large"), &["range"]);
    large.member.protocols[0].metadata = vec![0; 1_000_000].into();
    let ticket = shard.send_to(group, GroupRequest::Join(large.into()));
    shard.refusal(ticket).is_none()
}

#[test]
fn the_members_of_a_namespace_are_limited_and_leave_space_for_others() {
    let mut shard = Shard::new();
    let ids = shard.form([dynamic("")]);
    let taken = (0..20).filter(|n| takes_large_member(&mut shard, &format!("default/{n}")));
    assert_eq!(taken.count(), 8);
    assert!(takes_large_member(&mut shard, "other/g"));
    shard.join(dynamic(&ids[0]));
    let sync = shard.sync(caller(&ids[0], 2), &ids);
    assert_eq!(shard.refusal(sync), None, "a running group continues");
    shard.wait(500);
    shard.wait(SESSION_MS);
    assert!(takes_large_member(&mut shard, "default/20"));
}

#[test]
fn a_member_that_has_left_counts_while_it_is_replicated() {
    let mut shard = Shard::new();
    for group in (0..9).map(|number| format!("default/{number}")) {
        assert_eq!(takes_large_member(&mut shard, &group), group != "default/8");
        shard.send_to(&group, GroupRequest::Join(dynamic("").into()));
        shard.wait(500);
        let large = Caller { instance_id: Some("large".into()), ..caller("", -1) };
        shard.send_to(&group, GroupRequest::Leave(vec![large]));
    }
}
