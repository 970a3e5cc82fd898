//! Brokers that share a stored partition are neighbours. In a large cluster only neighbours watch
//! each other closely, so placement and moves keep them few.

use crate::ids::BrokerId;
use std::collections::BTreeMap;

/// A broker seeks this many neighbours. They share its leaderships when it fails, and supply its
/// replicas when it is rebuilt.
const NEIGHBOURS_WANTED: usize = 8;

/// The share by which a broker may be a worse choice than the best, if that spares new neighbours.
pub(crate) const LEEWAY: f64 = 0.08;

/// The same as a number of replicas.
pub(crate) fn count_leeway(replicas: f64) -> f64 {
    1.0 + LEEWAY * replicas
}

/// The neighbours of one broker, each with the number of partitions that the two share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Neighbours<Id = BrokerId>(BTreeMap<Id, u32>);

impl<Id: Copy + Ord> Neighbours<Id> {
    /// Adds a partition of the broker `own` with the `step` 1, and removes it with -1.
    pub(crate) fn count(&mut self, own: Id, members: &[Id], step: i32) {
        for member in members.iter().filter(|member| **member != own) {
            let shared = self.0.entry(*member).or_default();
            *shared = shared.saturating_add_signed(step);
            if *shared == 0 {
                self.0.remove(member);
            }
        }
    }

    pub(crate) fn contains(&self, broker: Id) -> bool {
        self.0.contains_key(&broker)
    }

    pub(crate) fn shared_partitions(&self, broker: Id) -> u32 {
        self.0.get(&broker).copied().unwrap_or(0)
    }

    pub(crate) fn are_too_few(&self) -> bool {
        self.0.len() < NEIGHBOURS_WANTED
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Id> {
        self.0.keys().copied()
    }
}
