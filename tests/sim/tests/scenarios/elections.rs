//! Votes, and changes of the leader.

use super::*;

/// The term is far above the limit of jumps, which must not exclude a replica that is added later.
#[test]
fn a_partition_with_a_first_term_has_only_leaders_above_it_and_can_move() {
    let first_term = 1 << 25;
    let mut world = World::from_term(1, first_term);
    world.run(3_000, Faults::None);
    let (term, leader) = world.claims()[0];
    assert!(term > first_term, "term {term}");
    world.drain(leader);
    world.run(3_000, Faults::None);
    world.finish();
    assert!(world.claims().iter().all(|claim| claim.0 > term && claim.1 != leader));
}

#[test]
fn a_running_leader_keeps_leadership_when_one_connection_to_it_breaks() {
    let mut world = healthy(11, 3_000);
    let before = world.leaders();
    assert_eq!(before.len(), 3);
    let leader = before[0].2;
    let follower = before.iter().map(|(at, ..)| *at).find(|at| *at != leader).unwrap();
    for _ in 0..20 {
        world.lose_contact(follower, leader);
        world.run(200, Faults::None);
    }
    assert_eq!(world.leaders(), before);
}

#[test]
fn a_leader_whose_process_ended_is_replaced_before_an_election_timeout() {
    let mut took = Vec::new();
    for seed in 0..40 {
        let mut world = healthy(seed, 3_000);
        let (_, term, leader) = world.leaders()[0];
        world.crash(leader);
        (1..=3).for_each(|id| world.lose_contact(BrokerId(id), leader));
        let mut waited = 0;
        while !world.leaders().iter().any(|(at, t, l)| at == l && *t > term) {
            world.run(10, Faults::None);
            waited += 10;
            assert!(waited < 2_000, "seed {seed}: nobody took over");
        }
        took.push(waited);
    }
    took.sort_unstable();
    assert!(took[20] < 400, "median {} ms", took[20]);
}

#[test]
fn a_leader_cut_from_its_followers_steps_down_and_acknowledges_nothing() {
    for seed in 0..20 {
        let mut world = healthy(seed, 3_000);
        let (term, old) = world.claims()[0];
        isolate(&mut world, old);
        // two election timeouts: the leader checks once in each that it has a quorum
        world.run(1_700, Faults::None);
        let claims = world.claims();
        assert!(claims.iter().all(|(_, b)| *b != old), "seed {seed}: it still leads: {claims:?}");
        assert!(claims.iter().any(|(t, _)| *t > term), "seed {seed}: nobody took over");
        let before = world.history.acknowledged();
        world.run(2_000, Faults::None);
        assert!(world.history.acknowledged() > before, "seed {seed}: nothing is acknowledged");
        world.finish();
    }
}

#[test]
fn a_one_way_cut_does_not_let_terms_run_away() {
    for seed in 0..20 {
        let mut world = healthy(seed, 3_000);
        let (term, leader) = world.claims()[0];
        let other = world.brokers().into_iter().find(|b| *b != leader).unwrap();
        // Messages are lost only from the leader, or only to the leader.
        if seed % 2 == 0 {
            world.cut(leader, other)
        } else {
            world.cut(other, leader)
        }
        world.run(20_000, Faults::None);
        let newest = world.claims().into_iter().max().expect("somebody leads").0;
        assert!(newest <= term + 2, "seed {seed}: from term {term} to {newest}");
        world.finish();
    }
}

#[test]
fn over_a_bridge_one_leads_in_a_term_and_one_side_commits() {
    for seed in 0..20 {
        let mut world = World::new(seed, 5, 5);
        world.run(3_000, Faults::None);
        world.bridge();
        let mut leaders = BTreeMap::new();
        let before = world.history.acknowledged();
        for _ in 0..1_000 {
            world.run(10, Faults::None);
            for (term, leader) in world.claims() {
                assert_eq!(
                    *leaders.entry(term).or_insert(leader),
                    leader,
                    "seed {seed}: two lead in term {term}"
                );
            }
        }
        assert!(world.history.acknowledged() > before, "seed {seed}: nobody commits");
        world.finish();
    }
}

/// raft-rs panics if a leader that has applied its own removal receives an acknowledgement.
#[test]
fn a_leader_elected_while_it_is_removed_steps_down() {
    let mut node = third(false);
    let group = node.partition;
    let ids = replica_ids(&node);
    // The first replica leads, and its last entry removes the third.
    let data = vec![0x12, 4, 0x08, 1, 0x10, ids[2] as u8].into();
    let removal = Entry { entry_type: EntryType::EntryConfChangeV2, data, ..entry(2, 2) };
    node.receive(1, group, first_append(ids[0], ids[2], removal, 1));
    node.settle();
    elect_third(&mut node);
    node.produce(1, 1, b"value");
    let mut replies = node.settle();
    // The removal is acknowledged, and then the entries after it.
    for (from, index) in [(1, 3), (1, 4), (0, 4)] {
        respond(&mut node, from, MessageType::MsgAppendResponse, index);
    }
    replies.extend(node.settle());
    assert!(!node.replica().is_leader());
    assert!(!replies.iter().any(|(_, r)| matches!(r, Reply::Published { .. })), "{replies:?}");
}

/// A search by time is a binary search, so append times must never decrease.
#[test]
fn a_new_leader_gives_no_append_time_before_that_of_an_unapplied_entry() {
    let mut node = third(false);
    let group = node.partition;
    let ids = replica_ids(&node);
    // the first replica's clock was ahead
    let context =
        EntryContext { kind: EntryKind::Batch, base_offset: 0, count: 1, append_time_ms: 60_000 };
    let data = Bytes::from(synthetic(1, None, b"value"));
    let batch = Entry { data, context: context.encode(), ..entry(2, 2) };
    node.receive(1, group, first_append(ids[0], ids[2], batch, 1));
    node.settle();
    elect_third(&mut node);
    node.produce(1, 1, b"value");
    node.settle();
    let replies = respond(&mut node, 1, MessageType::MsgAppendResponse, 4);
    assert_eq!(replies, [(Ticket(1), Reply::Published { base_offset: 1, append_time_ms: 60_000 })]);
}

/// Before that, it could report an end of the log to readers that is below acknowledged records.
/// Batches that it accepts meanwhile are acknowledged later.
#[test]
fn a_new_leader_serves_once_its_first_entry_is_committed() {
    let mut first = First::elected(Limits::default());
    let index = first.replica().last_index();
    first.node.produce(1, 1, b"value");
    assert_eq!(first.node.settle(), []);
    assert!(!first.replica().serves());
    assert_eq!(first.react_to(1, MessageType::MsgAppendResponse, index).0, []);
    assert!(first.replica().serves());
    let replies = first.react_to(1, MessageType::MsgAppendResponse, index + 1).0;
    assert!(
        matches!(replies[..], [(Ticket(1), Reply::Published { base_offset: 0, .. })]),
        "{replies:?}"
    );
    first.term += 1;
    first.react_to(1, MessageType::MsgHeartbeat, 0); // another leads
    assert!(!first.replica().serves());
}

#[test]
fn a_vote_is_not_sent_before_it_is_synced() {
    for quorum_memory in [false, true] {
        let mut node = third(quorum_memory);
        let group = node.partition;
        let replicas = replica_ids(&node);
        let message = Message {
            index: 1,
            log_term: 1,
            ..raft(MessageType::MsgRequestVote, replicas[1], replicas[2], 7)
        };
        node.receive(2, group, message);
        let vote = |messages: &[(BrokerId, Envelope)]| {
            messages
                .iter()
                .filter(|(_, e)| e.message.get_msg_type() == MessageType::MsgRequestVoteResponse)
                .count()
        };
        let effects = node.take_effects();
        let round = effects.round.expect("the vote is written");
        assert_eq!(
            (vote(&effects.messages), round.sync),
            (0, true),
            "quorumMemory {quorum_memory}"
        );
        node.store.write(&round.ops).unwrap();
        node.written(round.id);
        assert_eq!(vote(&node.take_effects().messages), 0, "written is not synced");
        node.store.sync().unwrap();
        node.synced(round.id);
        assert_eq!(vote(&node.take_effects().messages), 1);
    }
}

#[test]
fn a_broker_whose_peers_are_stopped_knows_no_leader() {
    for seed in 0..20 {
        let mut world = healthy(seed, 7_000);
        let left = BrokerId(1 + seed % 3);
        world.brokers().into_iter().filter(|b| *b != left).for_each(|b| world.stop(b, u64::MAX));
        world.run(3_500, Faults::None);
        assert_eq!(world.leaders(), [], "seed {seed}: {left} still names a leader");
        // They start again, but cannot reach it.
        let others: Vec<BrokerId> = world.brokers().into_iter().filter(|b| *b != left).collect();
        others.iter().for_each(|b| world.cut(*b, left));
        others.iter().for_each(|b| world.start_again(*b));
        world.run(1_000, Faults::None);
        assert!(world.leaders().iter().all(|(at, ..)| *at != left), "seed {seed}");
        world.finish();
    }
}

/// The preferred leader is often the first broker that knows a new group. The others must not
/// lose its first request for votes.
#[test]
fn a_new_topic_has_a_leader_at_once() {
    let mut slowest = 0;
    for seed in 0..30 {
        let mut world = healthy(seed, 7_000); // until the preferred replica leads
        world.make_topic("default/new", 1);
        let mut waited = 0;
        while !world.is_led("default/new") {
            world.run(1, Faults::None);
            waited += 5;
            assert!(waited < 5_000, "seed {seed}: it has no leader");
        }
        slowest = slowest.max(waited);
    }
    // An election timeout is at least 400 ms.
    assert!(slowest < 300, "{slowest} ms: the first request for votes was lost");
}

/// The elections of thousands of partitions must not keep all other partitions from their leaders.
#[test]
fn the_partitions_of_a_large_topic_start_their_elections_one_part_after_the_other() {
    let mut meta = formed(3, TopicSpec::default());
    let spec = TopicSpec { partitions: 300, replicas: 3, ..Default::default() };
    let placements = vec![Placement { brokers: vec![1, 2, 3] }; 300];
    let topic = ApplyTopic { name: "default/new".into(), spec, placements, ..Default::default() };
    meta.apply(&Command::from(CommandKind::ApplyTopic(topic))).unwrap();
    let mut node = Single::new(1, &meta, Limits::default(), at(1));
    let mut started = BTreeSet::new();
    let mut parts = Vec::new();
    while started.len() < 301 {
        let before = started.len();
        let sent = node.drain().sent;
        let requests = sent.iter().filter(|m| m.msg_type == MessageType::MsgRequestPreVote);
        started.extend(requests.map(|m| m.from));
        parts.push(started.len() - before);
        assert!(parts.len() < 8, "{parts:?}"); // an election timeout is longer
        node.tick(at(1 + 50 * parts.len() as u64));
    }
    assert!(parts.iter().all(|part| *part < 100), "{parts:?}");
}

/// The preferred leader of a new partition is often the first broker that knows it. The metadata
/// and its request for votes then arrive in one frame.
#[test]
fn a_request_for_votes_of_a_group_that_is_being_created_is_answered() {
    let meta = formed(3, TopicSpec::default());
    let mut node = start(2, &meta, Limits::default());
    let command = topic("default/new", 3, TopicSpec::default());
    let mut after = meta.clone();
    after.apply(&command).unwrap();
    let group = after.group_of("default/new", 0).unwrap();
    let ids: Vec<u64> = after.assignment(group).unwrap().replicas.iter().map(|r| r.id).collect();
    let (context, data) = encoded(&command);
    node.receive(1, METADATA_GROUP, first_append(1, 2, Entry { context, data, ..entry(2, 2) }, 2));
    let request = Message {
        index: 1,
        log_term: 1,
        ..raft(MessageType::MsgRequestPreVote, ids[0], ids[1], 2)
    };
    node.receive(1, group, request);
    let sent = node.drain().sent;
    let granted = |m: &Message| m.msg_type == MessageType::MsgRequestPreVoteResponse && !m.reject;
    assert!(sent.iter().any(granted), "{sent:?}");
}

#[test]
fn a_replica_starts_no_election_until_the_checkpoint_that_it_received_is_on_disk() {
    let meta = formed(3, TopicSpec::default());
    let mut node = start(2, &meta, Limits::default());
    let group = node.partition;
    let voters: Vec<u64> = meta.assignment(group).unwrap().replicas.iter().map(|r| r.id).collect();
    let message = Message { from: voters[0], to: voters[1], term: 2, ..Default::default() };
    let mut snapshot = Message { msg_type: MessageType::MsgSnapshot, ..message.clone() };
    snapshot.set_snapshot(to_snapshot(&Checkpoint {
        index: 9,
        term: 2,
        voters,
        ..Default::default()
    }));
    node.receive(1, group, snapshot);
    let round = node.take_effects().round.unwrap();
    let message = Message { msg_type: MessageType::MsgTimeoutNow, ..message };
    node.receive(1, group, message);
    (1..40).for_each(|tick| node.tick(at(tick * 50)));
    assert!(node.replica().leader().is_some());
    node.store.write(&round.ops).unwrap();
    node.written(round.id);
    node.synced(round.id);
    node.pass_time(2_000, 2_000);
    assert_eq!(node.replica().leader(), None, "it is a candidate");
}

#[test]
fn more_partitions_start_in_each_tick_while_their_elections_keep_up() {
    let mut world = healthy(0, 3_000);
    world.make_topic("default/new", 3_000);
    let begun = world.wall_ms();
    while world.led_and_asleep().0 < 3_003 {
        world.run(10, Faults::None);
        // At the lowest pace, the 1,000 elections of each broker need 16 ticks.
        assert!(world.wall_ms() - begun < 700, "{:?}", world.led_and_asleep());
    }
}

#[test]
fn a_pre_candidate_withdraws_for_a_better_one_but_only_once_in_a_term() {
    let mut node = third(false);
    let ids = replica_ids(&node);
    let request = raft(MessageType::MsgRequestPreVote, ids[1], ids[2], 2);
    for (from_ms, term) in [(50, 1), (1_050, 2)] {
        node.pass_time(from_ms, 1_000);
        node.receive(2, node.partition, Message { index: 1, log_term: 1, ..request.clone() });
        let grant = raft(MessageType::MsgRequestPreVoteResponse, ids[1], ids[2], 2);
        node.receive(2, node.partition, grant);
        assert_eq!(node.replica().term(), term);
    }
}

#[test]
fn the_survivor_with_the_longer_log_stands_as_soon_as_the_other_one_asks() {
    for has_lost_leader in [false, true] {
        let mut node = third(false);
        let group = node.partition;
        let ids = replica_ids(&node);
        node.receive(1, group, first_append(ids[0], ids[2], entry(2, 2), 1));
        node.settle();
        if has_lost_leader {
            node.lost_contact(BrokerId(1));
        }

        let request = raft(MessageType::MsgRequestPreVote, ids[1], ids[2], 3);
        node.receive(2, group, Message { index: 1, log_term: 1, ..request });
        let stands = node.drain().sent.iter().any(|m| m.msg_type == MessageType::MsgRequestPreVote);
        assert_eq!(stands, has_lost_leader);
    }
}

#[test]
fn only_terms_without_a_transfer_or_a_broken_connection_lengthen_the_timeout() {
    for cause in
        [ElectionCause::Transfer, ElectionCause::ConnectionLost, ElectionCause::LeaderSilent]
    {
        let mut node = third(false);
        let group = node.partition;
        let ids = replica_ids(&node);
        for term in 2..8 {
            if cause == ElectionCause::Transfer {
                let request = raft(MessageType::MsgRequestVote, ids[0], ids[2], term);
                node.receive(1, group, Message { context: "CampaignTransfer".into(), ..request });
            } else if cause == ElectionCause::ConnectionLost {
                node.lost_contact(BrokerId(1));
            }
            node.receive(1, group, raft(MessageType::MsgHeartbeat, ids[0], ids[2], term));
            node.settle();
        }

        let is_long = node.replica().log().tail().gate().has_long_timeout();
        assert_eq!(is_long, cause == ElectionCause::LeaderSilent, "{cause:?}");
    }
}

#[test]
fn a_follower_stays_in_sync_across_quorum_checks_until_it_is_silent_or_disconnected() {
    let mut first = First::leading(Limits { idle_ticks: u32::MAX, ..Default::default() });
    for tick in 1..30 {
        first.node.tick(at(1 + 50 * tick));
        assert!(first.replica().caught_up(first.ids[1]), "tick {tick}");
        assert_eq!(first.replica().caught_up(first.ids[2]), tick < 8, "tick {tick}");
        first.react_to(1, MessageType::MsgHeartbeatResponse, 0);
    }

    first.node.lost_contact(BrokerId(2));
    assert!(!first.replica().caught_up(first.ids[1]));
}

#[test]
fn a_quiescent_follower_returns_to_the_ordinary_timeout() {
    let mut node = Unstable::following(6).node;
    let asleep = Asleep { group: node.partition, term: 6, index: node.replica().last_index() };
    assert!(node.replica().log().tail().gate().has_long_timeout());

    for tick in 1..400 {
        node.peer(BrokerId(2), PeerMessage::Asleep(vec![asleep]));
        node.tick(at(1 + 50 * tick));
        node.settle();
        assert!(node.replica().is_asleep(), "tick {tick}");
    }
    assert!(!node.replica().log().tail().gate().has_long_timeout());
}

#[test]
fn a_transfer_is_aborted_after_an_ordinary_timeout_and_the_next_one_has_more_time() {
    let mut leader = Unstable::leading(6);
    for ticks in [8, 16, 32] {
        leader.transfer();
        for _ in 0..ticks {
            assert!(!leader.accepts_publish());
            leader.tick(&[1]);
        }
        assert!(leader.accepts_publish(), "after {ticks} ticks");
        assert!(!leader.node.replica().caught_up(leader.ids[0]), "the target is silent");
    }
}

#[test]
fn a_transfer_is_aborted_when_the_connection_from_its_target_ends() {
    let mut leader = Unstable::leading(2);
    leader.transfer();
    leader.node.lost_contact(BrokerId(2));
    assert!(!leader.accepts_publish());
    leader.node.lost_contact(BrokerId(1));
    assert!(leader.accepts_publish());
}

#[test]
fn a_leader_stands_again_if_the_late_target_of_a_transfer_lacks_entries() {
    for has_published in [false, true] {
        let mut leader = Unstable::leading(6);
        let index = leader.node.replica().last_index();
        leader.transfer();
        for _ in 0..8 {
            leader.tick(&[1]);
        }
        assert!(!has_published || leader.accepts_publish());

        let Unstable { mut node, ids, .. } = leader;
        let vote = raft(MessageType::MsgRequestVote, ids[0], ids[2], 8);
        let request = Message { index, log_term: 7, context: "CampaignTransfer".into(), ..vote };
        node.receive(1, node.partition, request);
        let stands = node.drain().sent.iter().any(|m| m.msg_type == MessageType::MsgRequestPreVote);
        assert_eq!(stands, has_published);
    }
}

#[test]
fn hand_backs_wait_longer_when_they_are_repeated_or_the_timeout_is_long() {
    let simulated_seconds = |leader: &mut Unstable| {
        let is_transfer = |message: &Message| message.msg_type == MessageType::MsgTimeoutNow;
        (1..2_000).find(|_| leader.tick(&[0, 1]).iter().any(is_transfer)).unwrap() / 20
    };

    let mut leader = Unstable::leading(2);
    for seconds in [5, 10, 20] {
        assert_eq!(simulated_seconds(&mut leader), seconds);
        leader.receive(0, MessageType::MsgHeartbeat, leader.node.replica().term() + 1);
        leader.take_over(0);
    }
    leader.node.lost_contact(BrokerId(1));
    assert_eq!(simulated_seconds(&mut leader), 5);

    // The timeout halves twice meanwhile.
    assert_eq!(simulated_seconds(&mut Unstable::leading(6)), 10);
}

/// The time of the last entry decides whether a partition takes turns in ticks.
#[test]
fn a_consumer_that_only_attaches_leaves_its_queue_unused() {
    let meta =
        MetadataState { feature_level: LEVEL_MAX.stored(), ..formed(1, TopicSpec::default()) };
    let mut node = start(1, &meta, Limits::default());
    let group = node.partition;
    let before_ms = node.replica().applied_time_ms();
    node.set_now(at(60_000));

    let mark = CursorUpdate { delivered: Some(Default::default()), ..Default::default() };
    let role = CursorUpdate { active_consumer: Some(7), ..Default::default() };
    let ack = CursorUpdate { acked: vec![OffsetRange { start: 0, end: 1 }], ..mark.clone() };
    for (update, is_use) in [(mark, false), (role, false), (ack, true)] {
        node.control(Ticket(1), group, &Control { cursors: vec![update], ..Default::default() });
        assert_eq!(node.settle(), [(Ticket(1), Reply::Done)]);
        assert_eq!(node.replica().applied_time_ms() > before_ms, is_use);
    }
}

/// The third replica after unexpected terms. From term 6, its timeout has eight times the length.
struct Unstable {
    node: Single,
    ids: Vec<u64>,
    ticks: u64,
}

impl Unstable {
    /// It follows the second replica in `last_term`.
    fn following(last_term: u64) -> Self {
        let node = third(false);
        let mut follower = Self { ids: replica_ids(&node), node, ticks: 0 };
        for term in 2..=last_term {
            follower.receive(1, MessageType::MsgHeartbeat, term);
        }
        follower
    }

    /// It leads in the term after `last_term`.
    fn leading(last_term: u64) -> Self {
        let mut leader = Self::following(last_term);
        leader.take_over(1);
        leader
    }

    fn take_over(&mut self, from: usize) {
        let term = self.node.replica().term();
        self.receive(from, MessageType::MsgTimeoutNow, term);
        self.receive(from, MessageType::MsgRequestVoteResponse, term + 1);
        for follower in [0, 1] {
            self.receive(follower, MessageType::MsgAppendResponse, term + 1);
        }
        assert!(self.node.replica().serves());
    }

    fn receive(&mut self, from: usize, kind: MessageType, term: u64) {
        let mut message = raft(kind, self.ids[from], self.ids[2], term);
        if kind == MessageType::MsgAppendResponse {
            message.index = self.node.replica().last_index();
        }
        self.node.receive(from as u64 + 1, self.node.partition, message);
        self.node.settle();
    }

    /// Passes a tick in which some followers answer; returns the messages to all.
    fn tick(&mut self, answering: &[usize]) -> Vec<Message> {
        for from in answering {
            self.receive(*from, MessageType::MsgAppendResponse, self.node.replica().term());
        }
        self.ticks += 1;
        self.node.tick(at(1 + 50 * self.ticks));
        self.node.drain().sent
    }

    fn transfer(&mut self) {
        let group = self.node.partition;
        self.node.transfer_leadership(group, BrokerId(1));
    }

    fn accepts_publish(&mut self) -> bool {
        self.node.produce(1, 1, b"value");
        !self.node.settle().iter().any(|(_, reply)| matches!(reply, Reply::Refused(_)))
    }
}

/// Passes a message of term 3 from another replica to the third; returns the replies that follow.
fn respond(node: &mut Single, from: usize, kind: MessageType, index: u64) -> Vec<(Ticket, Reply)> {
    let ids = replica_ids(node);
    let message = Message { index, ..raft(kind, ids[from], ids[2], 3) };
    node.receive(from as u64 + 1, node.partition, message);
    node.settle()
}

/// Lets the third replica become leader with the vote of the second, while the first is silent.
fn elect_third(node: &mut Single) {
    node.pass_time(50, 2_950);
    for vote in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
        respond(node, 1, vote, 0);
    }
    assert!(node.replica().is_leader());
}
