//! Acknowledgements, idempotent producers and the limits of publishing.

use super::*;

/// Ends the turn, and returns the number of entries in each append to the second replica.
fn appends(first: &mut First) -> Vec<usize> {
    let sent = first.node.drain().sent.into_iter();
    let appends = sent.filter(|m| m.msg_type == MessageType::MsgAppend && m.to == first.ids[1]);
    appends.map(|message| message.entries.len()).collect()
}

#[test]
fn small_batches_of_one_turn_share_a_message_and_nothing_waits_for_the_next_turn() {
    let mut first = First::leading(Limits::default());
    for (ticket, bytes) in (1..).zip([10, 10, 10, 1 << 20, 10, 10]) {
        first.node.produce(ticket, 1, &vec![0; bytes]);
    }
    first.node.control(Ticket(7), first.group, &Control::default());
    first.node.produce(8, 1, b"last");
    assert_eq!(appends(&mut first), [3, 1, 2, 1, 1]);

    let last = first.replica().last_index();
    assert_eq!(first.react_to(1, MessageType::MsgAppendResponse, last).0.len(), 8);
}

#[test]
fn a_leader_that_is_deposed_within_a_turn_sends_no_batch_in_the_new_term() {
    let mut first = First::leading(Limits::default());
    first.node.produce(1, 1, b"value");
    first.term += 1;
    first.receive(2, MessageType::MsgHeartbeat, 0);

    assert!(appends(&mut first).is_empty());
}

#[test]
fn a_backlog_quota_counts_batches_that_are_not_committed_yet() {
    let mut meta = formed(1, TopicSpec::default());
    let backlog_quota = Some(BacklogQuota { messages: 5, bytes: 0, refuse_publish: true });
    meta.apply(&subscription(SubscriptionSpec { backlog_quota, ..Default::default() })).unwrap();
    let mut node = start(1, &meta, Limits::default());
    node.pass_time(50, 950);
    for (ticket, records) in [(1, 3), (2, 3), (3, 2)] {
        node.produce(ticket, records, b"value");
    }
    assert!(node.settle().contains(&(Ticket(2), Reply::Refused(Refusal::BacklogFull))));
    assert_eq!(node.replica().machine().partition().unwrap().next_offset, 5);
}

#[test]
fn a_producer_resumes_at_any_sequence_only_if_it_is_not_remembered() {
    let mut node = alone(false);
    let group = node.partition;
    let mut send = |sequence, resumes| {
        let stamp = ProducerStamp { id: 1, epoch: 0, sequence };
        let data = synthetic(1, Some(stamp), b"value");
        let header = BatchHeader { resumes, ..BatchHeader::validate(&data).unwrap() };
        node.publish(Ticket(1), group, data.into(), &header);
        match node.settle()[..] {
            [(_, Reply::Published { base_offset, .. })] => Some(base_offset),
            _ => None,
        }
    };
    let sent = [send(9, false), send(9, true), send(9, true), send(11, true), send(10, false)];
    assert_eq!(sent, [None, Some(0), Some(0), None, Some(1)]);
}

#[test]
fn idle_producers_are_forgotten_late_and_only_beyond_the_last_ones_and_from_level_6_on() {
    for (level, expected) in [(6, [3, 4, 3, 2]), (5, [3, 4, 4, 4])] {
        let meta = MetadataState { feature_level: level, ..formed(1, TopicSpec::default()) };
        let limits = Limits {
            producer_idle_ms: 20_000,
            idle_producers_kept: 2,
            feature_level_max: FeatureLevel::new(level),
            ..Default::default()
        };
        let mut node = start(1, &meta, limits);
        let mut remembered = Vec::new();
        // Marks are made every 20 s. Producers 1 and 3 write again between the first two.
        for (step, ids) in (0..).zip([&[1, 2, 3][..], &[1, 3, 4], &[], &[]]) {
            for &id in ids {
                let sequence = i32::from(step > 0 && id != 4);
                let stamp = ProducerStamp { id, epoch: 0, sequence };
                node.produce_batch(Ticket(1), synthetic(1, Some(stamp), b"value").into());
            }
            let from_ms = [50, 27_050, 37_050, 57_050, 77_050];
            node.pass_time(from_ms[step], from_ms[step + 1] - from_ms[step]);
            let state = node.replica().machine().partition().unwrap();
            remembered.push(state.producers.len());
        }
        assert_eq!(remembered, expected, "level {level}");
    }
}

#[test]
fn all_replicas_forget_idle_producers_and_these_continue_without_duplicates() {
    for seed in 0..3 {
        let limits =
            Limits { producer_idle_ms: 4_000, idle_producers_kept: 0, ..Default::default() };
        let topic = TopicSpec { log_append_time: true, ..Default::default() };
        let mut world = World::with(seed, 3, topic, limits);
        world.run(2_000, Faults::None);
        assert!(world.remembered_producers().iter().all(|count| *count > 0));
        world.lull(60_000);
        world.run(1_000, Faults::None);
        world.stop(world.claims()[0].1, 12_000);
        world.run(20_000, Faults::None);
        assert_eq!(world.remembered_producers(), [0; 3]);
        world.finish();
    }
}

#[test]
fn the_timestamps_of_a_topic_with_append_times_do_not_fall_when_the_clock_does() {
    let spec = TopicSpec { log_append_time: true, ..Default::default() };
    let mut node = start(1, &formed(1, spec), Limits::default());
    for (mono_ms, log_ms) in [(50, 900), (100, 700), (150, 950)] {
        node.tick(Now { mono_ms, log_ms });
        node.produce(1, 1, b"value");
        node.settle();
    }
    let batches = node.replica().log().tail().batches(0, usize::MAX).unwrap();
    let times = batches.iter().map(|batch| max_timestamp_ms(&batch.data));
    assert_eq!(times.collect::<Vec<_>>(), [900, 900, 950]);
}

#[test]
fn an_ack_waits_for_the_sync_unless_the_topic_gives_it_up() {
    for quorum_memory in [false, true] {
        let mut node = alone(quorum_memory);
        node.produce(1, 1, b"value");
        let effects = node.take_effects();
        let round = effects.round.unwrap();
        assert_eq!((effects.replies, round.sync), (vec![], !quorum_memory));
        node.store.write(&round.ops).unwrap();
        node.written(round.id);
        let written = node.take_effects().replies;
        assert_eq!(written.len(), usize::from(quorum_memory), "written, not synced");
        node.store.sync().unwrap();
        node.synced(round.id);
        let synced = node.take_effects().replies;
        assert_eq!(synced.len(), usize::from(!quorum_memory));
        let answer = [written, synced].concat();
        assert_eq!(answer, [(Ticket(1), Reply::Published { base_offset: 0, append_time_ms: 1 })]);
    }
}

#[test]
fn every_publish_is_answered_once_by_its_own_commit() {
    let mut node = alone(false);
    for at in 0..20 {
        node.produce(at + 1, 3, b"value");
        let published = Reply::Published { base_offset: at * 3, append_time_ms: 1 };
        assert_eq!(node.settle(), vec![(Ticket(at + 1), published)]);
    }
}

#[test]
fn uncommitted_proposals_are_bounded() {
    let mut node = third(false);
    let mut leader = alone(false);
    let batch = vec![0; 1 << 20];
    for at in 0..80 {
        node.produce(at, 1, &batch);
        leader.produce(at, 1, &batch);
    }
    // A follower refuses all batches; a leader accepts 64 MiB that are not written.
    assert!(node.settle().iter().all(|(_, r)| *r == Reply::Refused(Refusal::NotLeader)));
    let replies = leader.take_effects().replies;
    let refused = replies.iter().filter(|(_, r)| *r == Reply::Refused(Refusal::Overloaded)).count();
    assert!((10..20).contains(&refused), "{refused} of 80 MiB were refused");
}

/// Separate messages about commits would double the number of messages.
#[test]
fn a_publish_is_one_message_to_each_follower_and_the_next_one_contains_its_commit() {
    let mut first = First::leading(Limits::default());
    let begun = first.replica().last_index();
    let mut publish_next = |ticket| {
        first.node.produce(ticket, 1, b"value");
        let sent = first.node.drain().sent;
        let index = first.replica().last_index();
        let (replies, after) = first.react_to(1, MessageType::MsgAppendResponse, index);
        assert!(matches!(replies[..], [(_, Reply::Published { .. })]), "{replies:?}");
        let (_, after_both) = first.react_to(2, MessageType::MsgAppendResponse, index);
        assert_eq!([after, after_both], [vec![], vec![]]);
        sent.into_iter().map(|m| (m.msg_type, m.entries.len(), m.commit)).collect::<Vec<_>>()
    };
    let append = |commit| (MessageType::MsgAppend, 1, commit);
    assert_eq!(publish_next(1), [append(begun); 2]);
    assert_eq!(publish_next(2), [append(begun + 1); 2]);
    first.node.tick(at(101));
    let beats = first.node.drain().sent.into_iter();
    let beats =
        beats.filter(|m| m.msg_type == MessageType::MsgHeartbeat && first.ids.contains(&m.to));
    assert_eq!(beats.map(|m| m.commit).collect::<Vec<_>>(), [begun + 2; 2]);
}
