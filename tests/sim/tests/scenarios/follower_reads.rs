//! Followers that serve readers.

use super::*;

/// Returns a cluster with its leader, and a follower that serves readers.
fn with_follower(is_idle: bool) -> (World, BrokerId, BrokerId) {
    let mut world = healthy(1, 7_000); // until the preferred replica leads
    if is_idle {
        world.lull(1 << 40);
        world.run(15_000, Faults::None);
        assert_eq!(world.sleepers().len(), 3);
    }

    let leader = world.claims()[0].1;
    let followers = world.recommended_followers(leader);
    assert_eq!(followers.len(), 2);
    assert!(followers.iter().all(|at| world.is_readable_follower(*at)));
    (world, leader, followers[0])
}

/// Passes a heartbeat with the leader's commit index to the third broker; returns its response.
fn heartbeat(follower: &mut Single, index: u64) -> Message {
    let ids = replica_ids(follower);
    let group = follower.partition;
    let message = Message { index, ..raft(MessageType::MsgHeartbeat, ids[0], ids[2], 2) };
    follower.receive(1, group, message);

    let mut sent = follower.drain().sent.into_iter();
    sent.find(|message| message.msg_type == MessageType::MsgHeartbeatResponse).unwrap()
}

#[test]
fn a_follower_that_is_cut_off_refuses_readers_until_it_has_caught_up() {
    for is_idle in [false, true] {
        let (mut world, leader, follower) = with_follower(is_idle);
        isolate(&mut world, follower);
        world.run(5_000, Faults::None);
        assert!(!world.is_readable_follower(follower));
        assert!(!world.recommended_followers(leader).contains(&follower));

        world.heal();
        world.run(10_000, Faults::None);
        assert!(world.is_readable_follower(follower));
        assert!(world.recommended_followers(leader).contains(&follower));
    }
}

#[test]
fn a_quiescent_leader_recommends_no_removed_replica() {
    let (mut world, ..) = with_follower(true);
    world.set_replicas(1);
    world.run(15_000, Faults::None);

    assert_eq!(world.sleepers().len(), 1);
    assert_eq!(world.recommended_followers(world.claims()[0].1), []);
}

#[test]
fn a_follower_that_gets_heartbeats_but_no_entries_refuses_readers() {
    let mut follower = third(false);
    let tail = follower.replica().log().tail().clone();
    heartbeat(&mut follower, 1);
    assert!(tail.gate().is_open());

    for step in 1..40 {
        heartbeat(&mut follower, 2);
        follower.pass_time(step * 100, 100);
    }
    assert!(!tail.gate().is_open());
}

#[test]
fn a_follower_shows_no_record_before_its_commit() {
    let mut leader = First::leading(Limits::default());
    leader.node.produce(1, 1, b"x");
    let batch = leader.node.drain().sent[0].entries[0].clone();

    let mut follower = third(false);
    let batch = Entry { index: 2, term: 2, ..batch };
    follower.receive(1, leader.group, first_append(leader.ids[0], leader.ids[2], batch, 1));
    follower.drain();
    heartbeat(&mut follower, 1);

    let tail = follower.replica().log().tail();
    assert!(tail.gate().is_open());
    assert_eq!((tail.high_watermark(), tail.end_offset()), (0, 1));
}

#[test]
fn a_replica_that_is_closed_refuses_its_remaining_readers() {
    let mut follower = third(false);
    let tail = follower.replica().log().tail().clone();
    heartbeat(&mut follower, 1);

    drop(follower);
    assert!(!tail.gate().is_open());
}

#[test]
fn no_follower_is_read_beside_a_broker_of_an_earlier_version() {
    let mut follower = third(false);
    heartbeat(&mut follower, 0);
    assert!(!follower.replica().log().tail().gate().is_open());

    let mut leader = First::leading(Limits::default());
    leader.react_to(2, MessageType::MsgHeartbeatResponse, 0);
    assert!(leader.replica().log().tail().gate().followers_in_sync().is_empty());
}

#[test]
fn commits_are_sent_at_once_only_while_a_follower_has_readers() {
    let mut follower = third(false);
    let mut leader = First::leading(Limits::default());
    for (ticket, has_readers) in [(1, false), (2, true), (3, false)] {
        follower.pass_time(ticket * 6_000, 6_000);
        if has_readers {
            follower.replica().log().tail().gate().note_reader();
        }
        let response = Message { term: leader.term, ..heartbeat(&mut follower, 1) };
        leader.node.receive(3, leader.group, response);

        leader.node.produce(ticket, 1, b"x");
        leader.node.settle();
        let index = leader.replica().last_index();
        let (_, sent) = leader.react_to(1, MessageType::MsgAppendResponse, index);

        let is_commit = |message: &Message| message.to == leader.ids[2] && message.commit == index;
        assert_eq!(sent.iter().any(is_commit), has_readers);
    }
}
