//! Which followers take over from a broker that has ended.

use super::*;
use weir_core::features::LEVEL_QUEUES;

const ENDED: BrokerId = BrokerId(1);
/// Number of groups that each survivor should take over.
const SHARE: usize = 100;

/// Lets a broker lead many idle partitions until it ends. Each survivor has a replica of them all.
fn assert_even_shares(brokers: u32, end: impl Fn(&mut World)) {
    let mut world = World::new(1, brokers.into(), 3);
    world.run(3_000, Faults::None);
    world.lull(1 << 40);

    let partitions = SHARE as u32 * (brokers - 1);
    let spec = TopicSpec { partitions, replicas: brokers, ..Default::default() };
    let placement = Placement { brokers: (1..=brokers.into()).collect() };
    let placements = vec![placement; partitions as usize];
    let name = "default/idle";
    let topic = ApplyTopic { name: name.into(), spec, placements, ..Default::default() };
    world.command(CommandKind::ApplyTopic(topic));
    world.run(2_000, Faults::None);

    let groups = world.metadata().unwrap().topics[name].groups.clone();
    let led_by = |world: &World, broker| {
        let claims = groups.iter().flat_map(|group| world.claims_of(RaftGroupId(*group)));
        claims.filter(|claim| claim.1 == broker).count()
    };
    assert!(led_by(&world, ENDED) > groups.len() * 9 / 10, "{}", led_by(&world, ENDED));

    end(&mut world);
    world.run(1_000, Faults::None);
    let shares = Vec::from_iter((2..=brokers).map(|id| led_by(&world, BrokerId(id.into()))));
    assert_eq!(shares.iter().sum::<usize>(), groups.len());
    assert!(shares.iter().all(|share| share.abs_diff(SHARE) < SHARE / 4), "{shares:?}");
}

#[test]
fn the_survivors_of_a_killed_broker_take_even_shares() {
    for brokers in 3..=5 {
        assert_even_shares(brokers, |world| {
            world.stop(ENDED, u64::MAX);
            for survivor in world.brokers() {
                world.lose_contact(survivor, ENDED);
            }
        });
    }
}

#[test]
fn a_stopping_broker_hands_over_even_shares() {
    for brokers in 3..=5 {
        assert_even_shares(brokers, |world| _ = world.resign(ENDED));
    }
}

#[test]
fn followers_stand_in_the_order_of_earlier_versions_until_the_level_is_raised() {
    let mut meta = formed(3, TopicSpec::default());
    meta.feature_level = LEVEL_QUEUES.stored();
    for number in 0..12 {
        let name = format!("default/t{number}");
        meta.apply(&topic(&name, 3, TopicSpec::default())).unwrap();
        let group = meta.group_of(&name, 0).unwrap();

        let mut node = start(3, &meta, Limits::default());
        node.partition = group;
        let ids = replica_ids(&node);
        node.receive(1, group, raft(MessageType::MsgHeartbeat, ids[0], ids[2], 2));
        node.lost_contact(ENDED);
        node.tick(at(51));

        let stands = node.replica().leader().is_none();
        assert_eq!(stands, group.0 % 2 == 1, "group {group}");
    }
}

#[test]
fn a_follower_that_notices_the_end_of_its_leader_later_answers_a_recent_pre_vote() {
    for (ticks, answers) in [(1, 1), (12, 0)] {
        let mut node = third(false);
        let group = node.partition;
        let ids = replica_ids(&node);
        let heartbeat = raft(MessageType::MsgHeartbeat, ids[0], ids[2], 2);
        let grants = |node: &mut Single| {
            let accepted = node.drain().sent.into_iter().filter(|message| !message.reject);
            accepted.filter(|m| m.msg_type == MessageType::MsgRequestPreVoteResponse).count()
        };

        node.receive(1, group, heartbeat.clone());
        let request = raft(MessageType::MsgRequestPreVote, ids[1], ids[2], 3);
        node.receive(2, group, Message { index: 1, log_term: 1, ..request });
        for tick in 1..=ticks {
            node.receive(1, group, heartbeat.clone());
            node.tick(at(1 + 50 * tick));
        }
        assert_eq!(grants(&mut node), 0, "the leader may still run");

        node.lost_contact(ENDED);
        assert_eq!(grants(&mut node), answers, "after {ticks} ticks");
    }
}
