//! Followers that are behind.

use super::*;

/// Raft waits without a limit for the answer to a checkpoint, even if it is lost.
#[test]
fn a_checkpoint_whose_answer_is_lost_is_sent_again() {
    for seed in 0..10 {
        let mut world = healthy(seed, 2_000);
        world.lose_volume(BrokerId(3));
        while world.brokers().len() < 3 {
            world.run(10, Faults::None);
        }
        let new = *world.brokers().last().unwrap();
        world.lose_acks_of(new);
        world.run(1_000, Faults::None);
        world.finish();
    }
}

#[test]
fn a_follower_catches_up_at_a_bounded_rate_in_addition_to_published_bytes() {
    catches_up_at_a_bounded_rate(5 * BATCH as u64);
    catches_up_at_a_bounded_rate(BATCH as u64 / 10); // less than one batch, which is still read
}

/// Size of a batch, bytes.
const BATCH: usize = 20_000;

/// `at_once` is the limit of one read, bytes.
fn catches_up_at_a_bounded_rate(at_once: u64) {
    let rate = 1_000_000; // bytes a second
    let limits = Limits {
        tail_bytes_max: 100_000,
        catch_up_bytes_per_second: rate,
        message_bytes_max: at_once,
        fetch_bytes: at_once,
        ..Default::default()
    };
    let gathered = rate * 2 * limits.tick_ms / 1_000;
    let mut first = First::leading(limits);
    let (mut ms, mut read, mut published) = (1, 0, 0);
    // Simulates one millisecond. The second replica acknowledges everything, the third only if
    // `third_answers`.
    let mut pass = |first: &mut First, publishes: bool, third_answers: bool| {
        ms += 1;
        first.node.tick(at(ms));
        if publishes {
            first.node.produce(ms, 1, &[b'x'; BATCH]);
        }
        loop {
            let effects = first.node.take_effects();
            let idle = effects.round.is_none()
                && effects.fetches.is_empty()
                && effects.messages.is_empty();
            if let Some(round) = effects.round {
                let data = |op: &WriteOp| match op {
                    WriteOp::Append { entries, .. } => {
                        entries.iter().map(|e| e.data.len() as u64).sum()
                    }
                    _ => 0,
                };
                published += round.ops.iter().map(data).sum::<u64>();
                first.node.store.write(&round.ops).unwrap();
                first.node.store.sync().unwrap();
                first.node.synced(round.id);
            }
            for fetch in effects.fetches {
                let entries = first
                    .node
                    .store
                    .entries(fetch.group, fetch.low, fetch.high, fetch.bytes_max)
                    .unwrap();
                read += entries.iter().map(|e| e.data.len() as u64).sum::<u64>();
                first.node.fetched(fetch, Ok(entries));
            }
            for (to, Envelope { message, .. }) in effects.messages {
                if let Some(last) =
                    message.entries.last().filter(|_| to != BrokerId(3) || third_answers)
                {
                    first.receive(to.0 as usize - 1, MessageType::MsgAppendResponse, last.index);
                }
            }
            if idle {
                return ((ms, published, read), first.replica().lag(first.ids[2]).unwrap());
            }
        }
    };
    let begun = first.replica().last_index();
    let ((since, published_before, read_before), _) =
        (0..300).map(|_| pass(&mut first, true, false)).last().unwrap();
    first.receive(2, MessageType::MsgAppendResponse, begun + 60); // 60 batches were in transit
    let mut lags = Vec::new();
    for at in 0..6_000 {
        let publishes = at < 200; // twenty times the rate of the catch-up
        let ((now, published, read), behind) = pass(&mut first, publishes, true);
        lags.push(behind);
        let allowed = gathered
            + rate * (now - since) / 1_000
            + (published - published_before)
            + at_once.max(BATCH as u64 + 100);
        let read = read - read_before;
        assert!(
            read <= allowed,
            "{read} bytes in {} ms, where {allowed} were allowed",
            now - since
        );
        if !publishes && behind == 0 {
            assert!((220..=240).contains(&lags[0]), "{lags:?}");
            assert!((200..lags[0]).contains(&lags[199]), "{lags:?}");
            return;
        }
    }
    panic!("it does not catch up: {:?} entries behind", lags.last());
}

/// Old entries are read more slowly than new ones are published.
#[test]
fn a_replica_that_does_not_gain_slows_publishers_until_it_has_everything() {
    let limits = Limits {
        checkpoint_bytes: 1 << 20,
        tail_bytes_max: 2_000,
        behind_bytes_min: 2_000,
        message_bytes_max: 200,
        fetch_bytes: 200,
        ..Default::default()
    };
    for seed in 0..5 {
        let mut world = World::with(seed, 3, TopicSpec::default(), limits.clone());
        world.read_ms = 38;
        world.run(5_000, Faults::None);
        let (_, leader) = world.claims()[0];
        let behind = BrokerId(1 + leader.0 % 3);
        world.stop(behind, 8_000);
        world.run(8_000, Faults::None);
        world.finish();
        assert!(world.slowed > 0, "seed {seed}: publishers were not slowed");
    }
}
