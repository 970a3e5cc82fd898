//! Restores of backups.

use super::*;
use weir_sim::restores::SAVED;

#[test]
fn a_restore_keeps_offsets_and_positions_through_failovers() {
    for seed in 0..8 {
        let mut world = healthy(seed, 2_000);
        let is_committed = (0..2_000).any(|round| {
            if round % 7 == 6 {
                let broker = world.brokers()[(seed as usize + round) % 3];
                isolate(&mut world, broker);
                world.continue_restore();
                world.run(1_500, Faults::None);
                world.heal();
            }
            world.run(20, Faults::None);
            world.continue_restore()
        });
        assert!(is_committed, "seed {seed}");
        world.finish();
        assert_eq!(world.restored(), [SAVED; 3], "seed {seed}");
    }
}

fn restore_step(node: &mut Single, step: RestoreStep) -> u64 {
    let id = node.metadata().restores.open;
    node.command(Ticket(1), &CommandKind::Restore(Restore { id, step: Some(step) }).into());
    node.settle();
    node.metadata().restores.open
}

#[test]
fn a_sealed_partition_accepts_no_record_until_its_restore_has_ended() {
    let mut meta = formed(1, TopicSpec::default());
    meta.feature_level = LEVEL_MAX.stored();
    let mut node = start(1, &meta, Limits::default());
    let partition = node.partition;
    let refused = |refusal| vec![(Ticket(2), Reply::Refused(refusal))];
    let earlier = restore_step(&mut node, RestoreStep::Begin(()));
    let restore = restore_step(&mut node, RestoreStep::Begin(()));
    node.seal(Ticket::NO_REPLY, partition, restore, 0);
    node.seal(Ticket::NO_REPLY, partition, earlier, 0); // a delayed request
    node.settle();
    node.checkpoint_all();
    node.settle();
    node.restart(at(1));
    node.pass_time(1, 3_000);
    node.produce(2, 1, b"refused");
    assert_eq!(node.settle(), refused(Refusal::Sealed));

    restore_step(&mut node, RestoreStep::Abort(()));
    node.pass_time(3_001, 1_000);
    let restore = restore_step(&mut node, RestoreStep::Begin(()));
    node.produce(3, 1, b"not committed yet");
    node.seal(Ticket(2), partition, restore, 0);
    let replies = node.settle();
    assert!(replies.contains(&refused(Refusal::HasRecords)[0]), "{replies:?}");
    assert_eq!(node.replica().log().tail().high_watermark(), 1);

    node.produce(4, 1, b"later than the copy");
    node.seal(Ticket(2), partition, restore, 1);
    let replies = node.settle();
    assert!(replies.contains(&refused(Refusal::HasRecords)[0]), "{replies:?}");

    node.seal(Ticket::NO_REPLY, partition, restore, 2);
    node.settle();
    node.produce(2, 1, b"refused");
    assert_eq!(node.settle(), refused(Refusal::Sealed));
}
