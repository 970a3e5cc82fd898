//! Brokers that should get no new replicas. This is what one broker has observed, and is not
//! replicated.

use crate::ids::BrokerId;
use std::collections::BTreeMap;

/// What is wrong with a broker, from the mildest to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outage {
    /// It runs, but a table of its store is damaged.
    StoreDamaged,
    /// It runs, but its disk is too full for batches.
    DiskFull,
    /// It has sent nothing for a moment, and may be restarting.
    Silent,
    /// It has been silent for so long that changes no longer wait for it.
    Absent,
}

/// The brokers that have an outage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outages(pub BTreeMap<BrokerId, Outage>);

impl Outages {
    /// Returns true for a broker that is silent, also for long.
    pub fn is_silent(&self, broker: u64) -> bool {
        self.0.get(&BrokerId(broker)) >= Some(&Outage::Silent)
    }

    pub(super) fn is_absent(&self, broker: u64) -> bool {
        self.0.get(&BrokerId(broker)) == Some(&Outage::Absent)
    }

    /// Returns true for a broker that cannot take a copy now.
    pub(crate) fn affects(&self, broker: u64) -> bool {
        self.0.contains_key(&BrokerId(broker))
    }

    /// Returns the brokers that have this outage, and no worse one.
    pub fn brokers_with(&self, wanted: Outage) -> impl Iterator<Item = BrokerId> {
        self.0.iter().filter(move |(_, outage)| **outage == wanted).map(|(id, _)| *id)
    }
}
