//! Routing: the topics that receive a message which is published to an exchange. The rules are
//! RabbitMQ's, except that headers are compared as bytes, without their types.

use super::hashing::{choose, hashed_value};
use super::state::{Argument, Binding, BoundBy, ExchangeKind, MetadataState, Routes, Topic};
use crate::pattern;
use crate::pattern::name::encode;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use weir_limits::{MATCH, MATCH_MODES};

/// The parts of a message by which it is routed.
#[derive(Clone, Copy, Debug)]
pub struct Routed<'a> {
    /// Its routing key, and those of its copies (`CC` and `BCC`).
    pub keys: &'a [&'a str],
    /// Its headers, and its [properties](super::hashing::routed_headers). Of several with one
    /// name, the first counts.
    pub headers: &'a [(&'a str, &'a [u8])],
}

/// What all ways from an exchange to a topic have in common.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Way {
    /// They pass an exchange that delays messages.
    pub delays: bool,
    /// They pass the binding of a [reader](BoundBy::Reader). The limits of the topic must then not
    /// keep a message from the other topics, so it misses what it refuses.
    pub is_optional: bool,
}

impl MetadataState {
    /// As [`Routes::route`], for publishes and dead letters alike. `exchange` is empty for the
    /// default exchange of `namespace`, whose keys name topics.
    pub fn route(
        &self,
        namespace: &str,
        exchange: &str,
        message: Routed<'_>,
    ) -> Vec<(&Topic, Way)> {
        if !exchange.is_empty() {
            let names =
                self.routes.route(exchange, message, |name| self.is_ending(name)).into_iter();
            return names.filter_map(|(name, way)| Some((self.topics.get(name)?, way))).collect();
        }

        let names = message.keys.iter().map(|key| format!("{namespace}/{}", encode(key)));
        let named = names.filter_map(|name| self.topics.get(&name));
        let named = named.filter(|topic| !topic.is_internal() && !self.is_ending(&topic.name));
        let mut topics = Vec::from_iter(named.map(|topic| (topic, Way::default())));
        topics.sort_by_key(|(topic, _)| topic.id);
        topics.dedup_by_key(|(topic, _)| topic.id);
        topics
    }
}

impl Routes {
    /// Returns the full names of the topics for a message. The bindings of a topic for which
    /// `is_ending` holds are ignored.
    pub fn route<'a>(
        &'a self,
        exchange: &'a str,
        message: Routed<'_>,
        is_ending: impl Fn(&str) -> bool,
    ) -> BTreeMap<&'a str, Way> {
        let mut topics = BTreeMap::new();
        let mut visited = BTreeSet::from([(exchange, Way::default())]);
        let mut waiting = vec![(exchange, Way::default())];
        while let Some((source, mut way)) = waiting.pop() {
            let spec = self.exchanges().get(source).map(|found| &found.spec);
            way.delays |= spec.is_some_and(|spec| spec.delays);
            let mut selected = self.select(source, message);
            selected.retain(|binding| binding.to_exchange || !is_ending(&binding.destination));
            if let Some(spec) = spec.filter(|spec| spec.is_hashing()) {
                let key = message.keys.first().copied().unwrap_or_default();
                let value = hashed_value(spec, key, message.headers);
                selected = Vec::from_iter(choose(&selected, value));
            }

            if selected.is_empty() {
                let alternate = self.alternate_of(source).map(|name| (name, way));
                waiting.extend(alternate.filter(|next| visited.insert(*next)));
            }

            for binding in selected {
                let destination = binding.destination.as_str();
                let is_of_reader = self.bindings()[binding] == BoundBy::Reader;
                let way = Way { is_optional: way.is_optional || is_of_reader, ..way };
                if !binding.to_exchange {
                    let common = topics.entry(destination).or_insert(way);
                    common.delays &= way.delays;
                    common.is_optional &= way.is_optional;
                } else if visited.insert((destination, way)) {
                    waiting.push((destination, way));
                }
            }
        }
        topics
    }

    /// Returns the bindings of an exchange that match a message. Some may occur twice.
    fn select<'a>(&'a self, source: &'a str, message: Routed<'_>) -> Vec<&'a Arc<Binding>> {
        let all = || self.bindings_from(source, "");
        let keys = message.keys.iter();
        let equal = keys.clone().flat_map(|key| {
            self.bindings_from(source, key).take_while(move |binding| binding.key == *key)
        });
        match self.kind_of(source) {
            None => Vec::new(),
            Some(ExchangeKind::Direct) => equal.collect(),
            Some(ExchangeKind::Fanout | ExchangeKind::ConsistentHash) => all().collect(),
            Some(ExchangeKind::Topic) => {
                equal.chain(keys.flat_map(|key| self.matching_patterns(source, key))).collect()
            }
            Some(ExchangeKind::Headers) => {
                all().filter(|binding| matches_headers(&binding.arguments, message)).collect()
            }
        }
    }

    /// Returns the bindings whose wildcards match a key. It visits only the patterns whose words
    /// before the first wildcard are leading words of the key.
    fn matching_patterns<'a>(&'a self, source: &'a str, key: &str) -> Vec<&'a Arc<Binding>> {
        let mut found = Vec::new();
        let mut start = String::new();
        for word in key.split('.').map(Some).chain([None]) {
            for wildcard in ['#', '*'] {
                start.push(wildcard);
                let later = self.bindings_from(source, &start);
                let patterns = later.take_while(|binding| binding.key.starts_with(&start));
                found.extend(patterns.filter(|binding| pattern::matches(&binding.key, key)));
                start.pop();
            }
            start.extend(word.into_iter().chain(["."]));
        }
        found
    }
}

fn matches_headers(arguments: &[Argument], message: Routed<'_>) -> bool {
    let mode = arguments.iter().find(|argument| argument.name == MATCH);
    let mode = mode.and_then(|argument| argument.value.as_deref()).unwrap_or_default();
    let counts = |Argument { name, .. }: &&Argument| {
        name != MATCH && (mode.ends_with(b"-with-x") || !name.starts_with("x-"))
    };
    let holds = |wanted: &Argument| {
        let header = message.headers.iter().find(|(name, _)| *name == wanted.name);
        header.is_some_and(|(_, value)| wanted.value.as_ref().is_none_or(|wanted| wanted == value))
    };
    let mut conditions = arguments.iter().filter(counts);
    if mode.starts_with(b"any") { conditions.any(holds) } else { conditions.all(holds) }
}
