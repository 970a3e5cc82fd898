//! A cluster that refuses clients, and the replicas that wait for their logs after a recovery.

use crate::effects::{Refusal, Reply};
use crate::entry::entry_bytes;
use crate::ids::{RaftGroupId, Ticket};
use crate::node::Node;
use crate::recovery::seed::{Seed, SeedPart, Seeded};
use crate::replica::Replica;

/// Refusals.
impl Node {
    /// Says whether the settings make the cluster a standby for as long as it is unused.
    pub fn set_standby(&mut self, is_standby: bool) {
        self.archiving.is_standby = is_standby;
    }

    pub(super) fn is_standby(&self) -> bool {
        self.archiving.is_standby && self.meta.is_unused()
    }

    pub(super) fn refuse_as_standby(&mut self, ticket: Ticket) {
        self.out.replies.push((ticket, Reply::Refused(Refusal::Standby)));
    }

    /// If this shard can no longer acknowledge anything that is not committed now, returns the
    /// number of the point whose claim says so.
    pub(super) fn quiet_since(&self) -> Option<u64> {
        let claim = self.meta.archive().filter(|claim| claim.is_demoted)?;
        let mut led = self.groups.values().filter(|group| group.is_leader() && !group.is_volatile);
        led.all(Replica::has_nothing_in_flight).then_some(claim.number)
    }
}

/// Recovery.
impl Node {
    /// Lists the replicas that lack a part of their recovered log, and have no leader to send it.
    pub fn seeds(&self) -> Vec<Seed> {
        let Some(recovery) = self.meta.recovery.filter(|_| self.takes_part()) else {
            return Vec::new();
        };

        let seed = |replica: &Replica| {
            let first = self.meta.assignment(replica.id())?.initial_replicas();
            let founders = Vec::from_iter(first.iter().map(|record| record.id));
            let is_founder = founders.contains(&replica.replica().0);
            is_founder.then(|| Seed { group: replica.id(), recovery, founders })
        };
        let recovered = self.groups.range(RaftGroupId(1)..=RaftGroupId(recovery.last_id));
        let waits =
            |replica: &&Replica| replica.leader().is_none() && !replica.has_reached(recovery.term);
        recovered.map(|(_, replica)| replica).filter(waits).filter_map(seed).collect()
    }

    /// Gives a replica a part of its recovered log.
    pub fn seed(&mut self, seed: &Seed, part: &SeedPart) -> Seeded {
        let waits = |replica: &&mut Replica| {
            seed.founders.contains(&replica.replica().0) && !replica.has_reached(seed.recovery.term)
        };
        let Some(replica) = self.groups.get_mut(&seed.group).filter(waits) else {
            return Seeded::Done;
        };
        if replica.applied() < replica.committed() {
            return Seeded::Later;
        }

        match part {
            SeedPart::Base(base) => replica.seed_base(base),
            SeedPart::Entries(entries) => {
                if !self.disk.admit_bytes(entries.iter().map(entry_bytes).sum()) {
                    return Seeded::Later;
                }
                replica.seed_entries(entries);
            }
        }
        self.wake(seed.group);
        self.dirty.insert(seed.group);
        Seeded::Taken
    }
}
