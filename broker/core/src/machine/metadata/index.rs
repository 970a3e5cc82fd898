//! Index of the metadata: which subscriptions read which topics. There may be thousands of both,
//! and each change of the metadata needs the answer for each partition. Therefore a pattern is
//! matched with a topic only once, when one of them is new. The index is not part of the replicated
//! state.

mod sets;
mod size;

use super::placement::{Candidate, Loads};
use super::state::{BacklogQuota, MetadataState, Subscription, SubscriptionSpec, Topic};
use crate::ids::{BrokerId, RaftGroupId, SubscriptionId, TopicId};
use crate::pattern;
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use sets::Sets;
use size::Size;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

/// State of the metadata with its index. It dereferences to the state.
#[derive(Debug, Default)]
pub struct Metadata {
    state: Arc<MetadataState>,
    index: Index,
}

/// A topic in the index. Its id is never used for another name.
#[derive(Clone, Debug, PartialEq)]
struct Indexed {
    name: String,
    /// Ids of the subscriptions that read it.
    readers: Ids,
}

/// A pattern of topics in the index.
#[derive(Clone, Debug, PartialEq)]
struct Matched {
    /// Ids of the subscriptions with this pattern; never empty.
    readers: Ids,
    /// Ids of the topics that match it.
    topics: Ids,
}

/// Ids in ascending order.
#[derive(Clone, Debug, Default, PartialEq)]
struct Ids(Vec<u64>);

impl Ids {
    /// Adds or removes an id.
    fn set(&mut self, id: u64, is_present: bool) {
        match self.0.binary_search(&id) {
            Err(at) if is_present => self.0.insert(at, id),
            Ok(at) if !is_present => _ = self.0.remove(at),
            _ => {}
        }
    }
}

/// Returns true if a pattern matches a topic. Tests count the calls.
type Matches<'a> = &'a mut dyn FnMut(&str, &Topic) -> bool;

#[derive(Clone, Debug, Default, PartialEq)]
struct Index {
    topics: OrdMap<u64, Arc<Indexed>>,
    /// Names of the subscriptions, by id.
    subscriptions: OrdMap<u64, Arc<str>>,
    patterns: OrdMap<Arc<str>, Arc<Matched>>,
    /// Quotas of the subscriptions that refuse publishes, by id.
    refusing: OrdMap<u64, BacklogQuota>,
    /// See [`Metadata::supervised`]; by id.
    supervised: OrdMap<u64, Arc<Subscription>>,
    /// Ids of the subscriptions whose deletion is being decided.
    closing: OrdSet<u64>,
    /// Of the stored replicas.
    loads: Loads,
    /// Of the replicas in memory.
    memory_loads: Loads,
    sets: Sets,
    size: Size,
}

impl Index {
    /// Changes the index of `old` to that of `new`. It visits only what differs between the two.
    fn update(
        &mut self,
        (old, new): (&MetadataState, &MetadataState),
        subscriptions: &Changes<'_, String, Subscription>,
        matches: Matches<'_>,
    ) {
        let topics = Changes::of(&old.topics, &new.topics);
        let groups = Changes::of(&old.groups, &new.groups);
        for (_, topic, is_present) in topics.steps() {
            self.sets.set_topic(topic, is_present);
        }
        for (_, subscription, is_present) in subscriptions.steps() {
            self.sets.set_subscription(subscription, is_present);
        }
        for (id, group, is_present) in groups.steps() {
            self.sets.set_group(*id, group, is_present);
        }

        self.size.count_named(&topics);
        self.size.count_named(subscriptions);
        self.size.count_numbered(&groups);
        self.size.count_others(old, new);

        let (deleted, created) = topics.replaced(|t| t.id);
        let (left, joined) =
            subscriptions.replaced(|s| (s.id, s.topic_id, &s.spec.topic, s.spec.backlog_quota));
        let (former, present) = subscriptions.all();
        for subscription in &former {
            self.closing.remove(&subscription.id);
        }
        self.closing.extend(present.iter().filter(|s| s.open_closing().is_some()).map(|s| s.id));
        former.into_iter().for_each(|s| drop(self.supervised.remove(&s.id)));
        let present = present.into_iter().filter(|s| is_supervised(s));
        self.supervised.extend(present.map(|s| (s.id, Arc::new(s.clone()))));
        let (removed, added) = groups.replaced(|a| (a.topic, &a.replicas, &a.leaving));
        for (groups, step) in [(removed, -1), (added, 1)] {
            for group in groups {
                let loads =
                    if group.is_volatile { &mut self.memory_loads } else { &mut self.loads };
                loads.count(group, step);
            }
        }
        left.into_iter().for_each(|s| self.set_subscription(s, false));
        for topic in deleted {
            self.set_matches(topic.id, false, |_, matched| {
                matched.topics.0.binary_search(&topic.id).is_ok()
            });
            self.topics.remove(&topic.id);
        }
        for topic in created {
            let readers = self.set_matches(topic.id, true, |pattern, _| matches(pattern, topic));
            self.topics.insert(topic.id, Indexed { name: topic.name.clone(), readers }.into());
        }
        for subscription in joined {
            let pattern = subscription.spec.topic.as_str();
            if subscription.topic_id == 0 && !self.patterns.contains_key(pattern) {
                let mut topics = Ids::default();
                new.topics
                    .values()
                    .filter(|t| matches(pattern, t))
                    .for_each(|t| topics.set(t.id, true));
                self.patterns
                    .insert(pattern.into(), Matched { readers: Ids::default(), topics }.into());
            }
            self.set_subscription(subscription, true);
        }
    }

    /// Adds a topic to the selected patterns, or removes it. Returns their subscriptions.
    fn set_matches(
        &mut self,
        topic: u64,
        is_present: bool,
        mut selects: impl FnMut(&str, &Matched) -> bool,
    ) -> Ids {
        let selected = self.patterns.iter().filter(|(pattern, matched)| selects(pattern, matched));
        let selected: Vec<Arc<str>> = selected.map(|(pattern, _)| pattern.clone()).collect();
        let mut readers = Ids::default();
        for pattern in selected {
            let matched = Arc::make_mut(&mut self.patterns[&pattern]);
            matched.topics.set(topic, is_present);
            matched.readers.0.iter().for_each(|id| readers.set(*id, true));
        }
        readers
    }

    /// Adds or removes a subscription whose topic or pattern is in the index.
    fn set_subscription(&mut self, subscription: &Subscription, is_present: bool) {
        let id = subscription.id;
        let pattern = subscription.spec.topic.as_str();
        let mut topics = vec![subscription.topic_id];
        if let Some(matched) = self.patterns.get_mut(pattern).map(Arc::make_mut) {
            matched.readers.set(id, is_present);
            topics.clone_from(&matched.topics.0);
            if matched.readers.0.is_empty() {
                self.patterns.remove(pattern);
            }
        }
        for topic in topics {
            if let Some(topic) = self.topics.get_mut(&topic) {
                Arc::make_mut(topic).readers.set(id, is_present);
            }
        }
        match subscription.spec.backlog_quota.filter(|quota| quota.refuse_publish) {
            Some(quota) if is_present => _ = self.refusing.insert(id, quota),
            Some(_) => _ = self.refusing.remove(&id),
            None => {}
        }
        if is_present {
            self.subscriptions.insert(id, subscription.name.as_str().into());
        } else {
            self.subscriptions.remove(&id);
        }
    }
}

fn is_supervised(subscription: &Subscription) -> bool {
    let spec = &subscription.spec;
    subscription.needs_dispatchers()
        || spec.expire_after_ms > 0
        || spec.group.is_some()
        || !spec.filter.is_empty()
}

/// Each key at which two maps differ, with its old and its new value.
struct Changes<'a, K, V>(Vec<(&'a K, Option<&'a V>, Option<&'a V>)>);

impl<'a, K: Ord, V: PartialEq> Changes<'a, K, V> {
    fn of(old: &'a OrdMap<K, V>, new: &'a OrdMap<K, V>) -> Self {
        let entry = |change| match change {
            DiffItem::Add(key, value) => (key, None, Some(value)),
            DiffItem::Remove(key, value) => (key, Some(value), None),
            DiffItem::Update { old: (key, old), new: (_, new) } => (key, Some(old), Some(new)),
        };
        Self(old.diff(new).map(entry).collect())
    }

    /// All old entries with `false`, and then all new ones with `true`. A restore moves a topic to
    /// another key.
    fn steps(&self) -> impl Iterator<Item = (&'a K, &'a V, bool)> {
        let old = self.0.iter().filter_map(|&(key, old, _)| Some((key, old?, false)));
        old.chain(self.0.iter().filter_map(|&(key, _, new)| Some((key, new?, true))))
    }

    /// The old values, and the new ones.
    fn all(&self) -> (Vec<&'a V>, Vec<&'a V>) {
        self.selected(|_, _| true)
    }

    /// The same without the values that have kept their `identity`.
    fn replaced<I: PartialEq>(&self, identity: impl Fn(&'a V) -> I) -> (Vec<&'a V>, Vec<&'a V>) {
        self.selected(|old, new| identity(old) != identity(new))
    }

    fn selected(&self, differ: impl Fn(&'a V, &'a V) -> bool) -> (Vec<&'a V>, Vec<&'a V>) {
        let (mut removed, mut added) = (Vec::new(), Vec::new());
        for &(_, old, new) in &self.0 {
            if old.zip(new).is_none_or(|(old, new)| differ(old, new)) {
                removed.extend(old);
                added.extend(new);
            }
        }
        (removed, added)
    }
}

impl Metadata {
    /// Adds the index to a later state. Known patterns and topics are not matched again. Also
    /// returns the partitions of the subscriptions that have begun or ceased to read them.
    pub fn after(&self, state: Arc<MetadataState>) -> (Self, BTreeSet<RaftGroupId>) {
        self.after_with(state, &mut |pattern, topic| topic.matches(pattern))
    }

    fn after_with(
        &self,
        state: Arc<MetadataState>,
        matches: Matches<'_>,
    ) -> (Self, BTreeSet<RaftGroupId>) {
        let subscriptions = Changes::of(&self.subscriptions, &state.subscriptions);
        let mut index = self.index.clone();
        index.update((&self.state, &state), &subscriptions, matches);
        let after = Self { state: state.clone(), index };
        let (left, joined) = subscriptions.replaced(|s| (s.id, s.topic_id, &s.spec.topic));
        let left = left.into_iter().flat_map(|s| self.groups_read_by(s));
        let groups = left.chain(joined.into_iter().flat_map(|s| after.groups_read_by(s))).collect();
        (after, groups)
    }

    /// The state without its index.
    pub fn state(&self) -> &Arc<MetadataState> {
        &self.state
    }

    /// Subscriptions that read a topic, including snapshots, in the order of their creation.
    pub fn subscriptions_of(&self, topic: TopicId) -> impl Iterator<Item = SubscriptionId> {
        self.index
            .topics
            .get(&topic.0)
            .into_iter()
            .flat_map(|t| &t.readers.0)
            .map(|id| SubscriptionId(*id))
    }

    /// Returns true if a subscription of a topic refuses publishes while its backlog is full.
    pub fn may_refuse(&self, topic: TopicId) -> bool {
        self.subscriptions_of(topic).any(|id| self.index.refusing.contains_key(&id.0))
    }

    /// Returns true if `is_full` does for a subscription that refuses publishes to a partition.
    pub(crate) fn any_refusing(
        &self,
        group: RaftGroupId,
        is_full: impl Fn(SubscriptionId, &BacklogQuota) -> bool,
    ) -> bool {
        let refusing = &self.index.refusing;
        let refuses = |id: SubscriptionId| refusing.get(&id.0).is_some_and(|q| is_full(id, q));
        !refusing.is_empty()
            && self
                .assignment(group)
                .is_some_and(|a| self.subscriptions_of(TopicId(a.topic)).any(refuses))
    }

    /// Returns true if the quota of a subscription refuses batches.
    pub(crate) fn is_refusing(&self, id: SubscriptionId) -> bool {
        self.index.refusing.contains_key(&id.0)
    }

    fn groups_read_by<'a>(
        &'a self,
        subscription: &'a Subscription,
    ) -> impl Iterator<Item = RaftGroupId> {
        let matched = self.index.patterns.get(subscription.spec.topic.as_str());
        let ids = matched.into_iter().flat_map(|m| &m.topics.0).chain([&subscription.topic_id]);
        let topics = ids.filter_map(|id| self.topic(TopicId(*id)));
        topics.flat_map(|topic| &topic.groups).map(|id| RaftGroupId(*id))
    }

    /// The subscriptions that periodic checks visit: those with limits, an expiry, a group, a filter
    /// or a dead-letter exchange.
    pub fn supervised(&self) -> impl Iterator<Item = &Subscription> {
        self.index.supervised.values().map(|s| &**s)
    }

    /// The subscriptions whose deletion is being decided.
    pub fn closing(&self) -> impl Iterator<Item = &Subscription> {
        self.index.closing.iter().filter_map(|id| self.subscription_by_id(SubscriptionId(*id)))
    }

    /// The subscriptions that were deleted or have got another spec since `before`, as they were.
    /// The second list has the new and the changed ones, as they are.
    pub fn changed_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> (Vec<&'a Subscription>, Vec<&'a Subscription>) {
        Changes::of(&before.subscriptions, &self.subscriptions)
            .replaced(|s| (s.id, &s.spec, &s.queue))
    }

    /// All active brokers with their loads of stored replicas, without visiting these.
    pub fn candidates(&self) -> Vec<Candidate> {
        self.index.loads.candidates(self)
    }

    /// As [`Self::candidates`], with the loads of replicas in memory.
    pub fn memory_candidates(&self) -> Vec<Candidate> {
        self.index.memory_loads.candidates(self)
    }

    /// The other brokers that share a stored partition with a broker, in ascending order. Replicas
    /// that are leaving count, and the metadata group does not.
    pub fn neighbours_of(&self, broker: BrokerId) -> impl Iterator<Item = BrokerId> {
        self.index.loads.neighbours.get(&broker).into_iter().flat_map(|known| known.iter())
    }

    /// Returns true if two brokers are [neighbours](Self::neighbours_of).
    pub fn are_neighbours(&self, broker: BrokerId, other: BrokerId) -> bool {
        self.index.loads.neighbours.get(&broker).is_some_and(|known| known.contains(other))
    }

    /// Topics that a subscription reads, in the order of their creation.
    pub fn topics_of<'a>(
        &'a self,
        spec: &SubscriptionSpec,
    ) -> impl Iterator<Item = &'a Topic> + use<'a> {
        let (one, matched) = match pattern::is_pattern(&spec.topic) {
            false => (self.topics.get(&spec.topic), None),
            true => (None, self.index.patterns.get(spec.topic.as_str()).map(|m| &m.topics.0)),
        };
        one.into_iter()
            .chain(matched.into_iter().flatten().filter_map(|id| self.topic(TopicId(*id))))
    }

    /// A topic by id.
    pub fn topic(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&self.index.topics.get(&id.0)?.name)
    }

    /// Topic of a group.
    pub fn topic_of(&self, group: RaftGroupId) -> Option<&Topic> {
        self.topic(TopicId(self.assignment(group)?.topic))
    }

    /// A subscription by id.
    pub fn subscription_by_id(&self, id: SubscriptionId) -> Option<&Subscription> {
        self.subscriptions.get(&**self.index.subscriptions.get(&id.0)?)
    }
}

impl Deref for Metadata {
    type Target = MetadataState;

    fn deref(&self) -> &MetadataState {
        &self.state
    }
}

impl From<MetadataState> for Metadata {
    fn from(state: MetadataState) -> Self {
        Self::default().after(state.into()).0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::metadata::command::{CommandKind, Delete, OpenRedrive, TakeSnapshot};
    use crate::machine::metadata::names;
    use crate::machine::metadata::state::{Broker, TopicSpec};
    use crate::machine::metadata::tests::{formed, placed, subscribe};
    use proptest::prelude::*;

    fn full(name: &str) -> String {
        format!("default/{name}")
    }

    fn topic(name: &str) -> CommandKind {
        let spec = TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
        placed(&full(name), spec, &[&[1]])
    }

    fn subscription(name: &str, topic: &str) -> CommandKind {
        subscribe(&full(name), &full(topic), &full("dead"))
    }

    fn deleted(name: &str) -> Delete {
        Delete { name: full(name), ..Default::default() }
    }

    fn after(
        metadata: &Metadata,
        kind: CommandKind,
        matches: &mut Vec<(String, String)>,
    ) -> Metadata {
        let mut state = MetadataState::clone(metadata);
        let _ = state.apply(&kind.into()); // refused or not
        let mut counted = |pattern: &str, topic: &Topic| {
            matches.push((pattern.to_owned(), topic.name.clone()));
            topic.matches(pattern)
        };
        metadata.after_with(state.into(), &mut counted).0
    }

    /// Command that creates the topic for scheduled messages, if the topic exists.
    fn schedule(metadata: &Metadata, name: &str) -> CommandKind {
        let Some(topic) = metadata.topics.get(&full(name)) else {
            return CommandKind::AllocateProducers(1);
        };
        let spec = TopicSpec { schedule_for: full(name), ..topic.spec.clone() };
        placed(&names::scheduled(topic.id), spec, &[&[1]])
    }

    fn assert_is_plain(metadata: &Metadata) {
        assert_eq!(metadata.candidates(), super::super::placement::candidates(metadata));
        for topic in metadata.topics.values() {
            let reads = |s: &&Subscription| match s.topic_id {
                0 => s.spec.reads(topic),
                id => id == topic.id,
            };
            let wanted =
                metadata.subscriptions.values().filter(reads).map(|s| SubscriptionId(s.id));
            let wanted: std::collections::BTreeSet<_> = wanted.collect();
            assert!(metadata.subscriptions_of(TopicId(topic.id)).eq(wanted), "{}", topic.name);
            assert!(topic.groups.iter().all(|g| metadata.topic_of(RaftGroupId(*g)) == Some(topic)));
        }
        for s in metadata.subscriptions.values() {
            let mut wanted: Vec<&Topic> =
                metadata.topics.values().filter(|t| s.spec.reads(t)).collect();
            wanted.sort_by_key(|t| t.id);
            assert!(metadata.topics_of(&s.spec).eq(wanted), "{}", s.name);
            assert_eq!(metadata.subscription_by_id(SubscriptionId(s.id)), Some(s));
        }
        for gone in
            (0..=metadata.last_id).filter(|id| metadata.subscriptions.values().all(|s| s.id != *id))
        {
            assert_eq!(metadata.subscription_by_id(SubscriptionId(gone)), None);
        }
    }

    fn kinds() -> impl Strategy<Value = (u8, &'static str, &'static str)> {
        let name = || prop::sample::select(vec!["a", "a.b", "b.a", "a.b.c", "dead"]);
        let read = prop::sample::select(vec!["a", "a.b", "#", "a.*", "*", "#.b.#", "*.a", "dead"]);
        (0..8_u8, name(), read)
    }

    proptest! {
        #[test]
        fn the_index_equals_the_definition_after_any_commands(
            steps in prop::collection::vec(kinds(), 1..40)
        ) {
            let mut metadata = Metadata::from(formed(1));
            let mut earlier = Vec::new();
            for (kind, name, read) in steps {
                let kind = match kind {
                    0 | 1 => topic(name),
                    2 | 3 => subscription(name, read),
                    4 => CommandKind::DeleteTopic(deleted(name)),
                    5 => CommandKind::DeleteSubscription(deleted(name)),
                    6 if read.len() > 3 => schedule(&metadata, name),
                    6 => CommandKind::OpenRedrive(OpenRedrive { subscription: full(name) }),
                    _ => CommandKind::TakeSnapshot(TakeSnapshot {
                        subscription: full(name),
                        name: read.len().to_string(),
                    }),
                };
                metadata = after(&metadata, kind, &mut Vec::new());
                assert_is_plain(&metadata);
                let anew = Metadata::from(MetadataState::clone(&metadata));
                assert_eq!(metadata.index, anew.index);
                // A broker may apply many commands at once.
                earlier.push(anew);
                for other in &earlier {
                    assert_eq!(other.after(metadata.state.clone()).0.index, metadata.index);
                }
            }
        }
    }

    #[test]
    fn a_pattern_is_matched_with_a_topic_once() {
        let matched = &mut Vec::new();
        let mut metadata = Metadata::from(formed(1));
        for kind in [
            topic("a"),
            topic("a.b"),
            topic("dead"),
            subscription("s", "a.#"),
            subscription("r", "*"),
        ] {
            metadata = after(&metadata, kind, matched);
        }
        assert_eq!(matched.len(), 6, "two new patterns with three topics");
        let broker =
            Broker { id: 1, client_address: "elsewhere:7070".into(), ..Default::default() };
        for (kind, wanted) in [
            (CommandKind::UpdateBroker(broker), 0),
            (CommandKind::AllocateProducers(5), 0),
            (topic("a"), 0),
            (subscription("s", "a.#"), 0),
            (subscription("t", "a.#"), 0), // a known pattern
            (
                CommandKind::TakeSnapshot(TakeSnapshot {
                    subscription: full("s"),
                    name: "x".into(),
                }),
                0,
            ),
            (CommandKind::DeleteSubscription(deleted("t")), 0),
            (topic("a.c"), 2),
            (CommandKind::DeleteTopic(deleted("a")), 0),
            (topic("a"), 2),
            (subscription("t", "*.b"), 4),
        ] {
            matched.clear();
            metadata = after(&metadata, kind.clone(), matched);
            assert_eq!(matched.len(), wanted, "{kind:?} {matched:?}");
        }
        assert_is_plain(&metadata);
    }
}
