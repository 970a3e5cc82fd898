//! Replicas that empty their aborted batches at different times.

use super::*;

impl World {
    /// Compares what a replica shows with the ledger. Counts the aborted batches that it has forgotten.
    fn check_replica(&mut self, at: BrokerId, id: RaftGroupId) -> usize {
        let batches = self.visible(at, id, 0);
        batches.iter().for_each(|batch| self.transactors().ledger.saw(id, batch));

        let Some(tail) = self.group_at(at, id).map(|group| group.log().tail()) else { return 0 };
        let aborted = batches.iter().filter(|batch| weir_records::is_emptied(&batch.data));
        aborted.filter(|batch| tail.aborted_in(OffsetRange::one(batch.base_offset)) == 0).count()
    }
}

#[test]
fn no_replica_shows_an_aborted_batch_that_its_partition_has_forgotten() {
    let mut forgotten = 0;
    for (seed, brokers, faults) in
        [(0, 3, Faults::None), (1, 3, Faults::Crashes), (2, 5, Faults::All)]
    {
        let mut world = World::with_transactions(seed, brokers);
        for _ in 0..60 {
            world.run(400, faults);
            let brokers = world.brokers();
            let at = world.dice.pick(&brokers).unwrap();
            for id in Vec::from_iter(world.transactors().outputs()) {
                forgotten += world.check_replica(at, id);
            }
            world.empty_aborted(at);
        }
        world.finish();
        world.check_transactions();
    }
    assert!(forgotten > 0);
}
