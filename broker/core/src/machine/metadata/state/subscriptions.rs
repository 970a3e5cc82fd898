//! The map of all subscriptions. It also finds those that depend on an object, so that a deletion
//! visits no others. That part is derived, and is not in checkpoints.

use super::Subscription;
use imbl::{OrdMap, OrdSet};
use std::ops::{Deref, Index, IndexMut};
use std::sync::Arc;

/// Subscriptions by full name. Only [`Self::insert`] may change the `topic_id`, `snapshot_of` or
/// `redrive_of` of a subscription.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Subscriptions {
    by_name: OrdMap<String, Subscription>,
    /// Each name after the ids of its [`parents`].
    by_parent: OrdSet<(u64, Arc<str>)>,
}

fn parents(subscription: &Subscription) -> [u64; 3] {
    [subscription.topic_id, subscription.snapshot_of, subscription.redrive_of]
}

impl Subscriptions {
    /// Adds or replaces a subscription.
    pub fn insert(&mut self, name: String, subscription: Subscription) {
        let former = self.by_name.get(&name).map(parents).unwrap_or_default();
        self.set_parents(&name, former, parents(&subscription));
        self.by_name.insert(name, subscription);
    }

    /// Removes a subscription, but not its dependents.
    pub fn remove(&mut self, name: &str) -> Option<Subscription> {
        let removed = self.by_name.remove(name)?;
        self.set_parents(name, parents(&removed), [0; 3]);
        Some(removed)
    }

    fn set_parents(&mut self, name: &str, former: [u64; 3], present: [u64; 3]) {
        for id in former.into_iter().filter(|id| *id != 0 && !present.contains(id)) {
            self.by_parent.remove(&(id, Arc::<str>::from(name)));
        }
        for id in present.into_iter().filter(|id| *id != 0 && !former.contains(id)) {
            self.by_parent.insert((id, name.into()));
        }
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Subscription> {
        self.by_name.get_mut(name)
    }

    /// For the id of a topic, the subscriptions that read it without a pattern. For the id of a
    /// subscription, its snapshots and the positions of its redrives. They come in the order of their
    /// names, on which the ids that commands assign depend.
    pub fn dependents(&self, id: u64) -> impl Iterator<Item = &Subscription> {
        let later = self.by_parent.range((id, Arc::<str>::default())..);
        later.take_while(move |(parent, _)| *parent == id).map(|(_, name)| &self.by_name[&**name])
    }
}

impl Deref for Subscriptions {
    type Target = OrdMap<String, Subscription>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl<N: AsRef<str> + ?Sized> Index<&N> for Subscriptions {
    type Output = Subscription;

    fn index(&self, name: &N) -> &Subscription {
        &self.by_name[name.as_ref()]
    }
}

impl<N: AsRef<str> + ?Sized> IndexMut<&N> for Subscriptions {
    fn index_mut(&mut self, name: &N) -> &mut Subscription {
        &mut self.by_name[name.as_ref()]
    }
}

impl Extend<(String, Subscription)> for Subscriptions {
    fn extend<I: IntoIterator<Item = (String, Subscription)>>(&mut self, added: I) {
        for (name, subscription) in added {
            self.insert(name, subscription);
        }
    }
}

impl FromIterator<(String, Subscription)> for Subscriptions {
    fn from_iter<I: IntoIterator<Item = (String, Subscription)>>(entries: I) -> Self {
        let mut all = Self::default();
        all.extend(entries);
        all
    }
}
