//! A bounded table of the requests that lacked a grant, from which tools suggest policies.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_security::{Action, Resource};

/// Limit of the table's size in bytes, so that one answer can contain it.
const BYTES_MAX: usize = 512 << 10;
/// Size of an entry beside its names, in bytes.
const ENTRY_BYTES: usize = 64;

/// A resource that a grant can name, with its full name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Object {
    /// The cluster.
    Cluster,
    /// A topic, or the pattern of a subscription.
    Topic(String),
    /// A subscription.
    Subscription(String),
    /// A transactional id.
    TransactionalId(String),
}

impl Object {
    /// The same object as a resource.
    pub fn resource(&self) -> Resource<'_> {
        match self {
            Self::Cluster => Resource::Cluster,
            Self::Topic(name) => Resource::Topic(name),
            Self::Subscription(name) => Resource::Subscription(name),
            Self::TransactionalId(name) => Resource::TransactionalId(name),
        }
    }
}

/// Equal requests without a grant.
#[derive(Clone, Debug)]
pub struct Denial {
    /// Full name of the principal.
    pub principal: Arc<str>,
    /// The requested action.
    pub action: Action,
    /// Its object.
    pub object: Object,
    /// Number of the requests.
    pub count: u64,
    last_ms: u64,
}

impl Denial {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.principal.len() + self.object.resource().name().map_or(0, str::len)
    }
}

/// The denials of one principal. One request can add thousands, so none is searched for.
#[derive(Default)]
struct Own {
    /// by the number of their last occurrence
    denials: BTreeMap<u64, Denial>,
    numbers: BTreeMap<(Action, Object), u64>,
}

#[derive(Default)]
struct Table {
    by_principal: BTreeMap<Arc<str>, Own>,
    last_number: u64,
    bytes: usize,
    /// time of the most recent denial that was evicted
    evicted_ms: Option<u64>,
}

impl Table {
    /// Removes the oldest entry of the principal with most entries, so that a flood of one
    /// principal does not displace the entries of others.
    fn evict(&mut self) {
        let most = self.by_principal.values_mut().max_by_key(|own| own.denials.len());
        let most = most.expect("the table has bytes");
        let (_, evicted) = most.denials.pop_first().expect("a principal has a denial");
        self.bytes -= evicted.bytes();
        self.evicted_ms = self.evicted_ms.max(Some(evicted.last_ms));
        most.numbers.remove(&(evicted.action, evicted.object));
        if most.denials.is_empty() {
            self.by_principal.remove(&evicted.principal);
        }
    }
}

#[derive(Default)]
pub(crate) struct Denials(Mutex<Table>);

impl Denials {
    pub(super) fn add(&self, principal: &Arc<str>, action: Action, on: Resource<'_>, now_ms: u64) {
        let object = match on {
            Resource::Topic(name) => Object::Topic(name.to_owned()),
            Resource::Subscription(name) => Object::Subscription(name.to_owned()),
            Resource::TransactionalId(name) => Object::TransactionalId(name.to_owned()),
            Resource::Cluster if action == Action::Administer => Object::Cluster,
            _ => return, // any other grant allows it
        };
        let table = &mut *self.0.lock();
        let own = table.by_principal.entry(principal.clone()).or_default();
        table.last_number += 1;
        let known = own.numbers.insert((action, object.clone()), table.last_number);
        let count = known.and_then(|number| own.denials.remove(&number)).map_or(0, |d| d.count) + 1;
        let denial =
            Denial { principal: principal.clone(), action, object, count, last_ms: now_ms };
        if known.is_none() {
            table.bytes += denial.bytes();
        }
        own.denials.insert(table.last_number, denial);
        while table.bytes > BYTES_MAX {
            table.evict();
        }
    }

    /// Returns the denials that last occurred at or after a time, and whether some are missing.
    pub(crate) fn since(&self, since_ms: u64) -> (Vec<Denial>, bool) {
        let table = self.0.lock();
        let all = table.by_principal.values().flat_map(|own| own.denials.values());
        let recent = all.filter(|denial| denial.last_ms >= since_ms);
        (recent.cloned().collect(), table.evicted_ms >= Some(since_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_one_principal_is_bounded_and_keeps_the_denials_of_others() {
        let denials = Denials::default();
        (0..3).for_each(|ms| denials.add(&"a".into(), Action::Read, Resource::Topic("a/t"), ms));
        assert!(!denials.since(0).1);
        for ms in 10..2_000 {
            denials.add(&"b".into(), Action::Read, Resource::Topic(&format!("{ms:500}")), ms);
        }
        let (all, is_incomplete) = denials.since(0);
        assert!(is_incomplete && all.iter().map(Denial::bytes).sum::<usize>() <= BYTES_MAX);
        assert_eq!((&*all[0].principal, all[0].count), ("a", 3));
        let (recent, is_incomplete) = denials.since(1_990);
        assert_eq!((recent.len(), is_incomplete), (10, false));
    }
}
