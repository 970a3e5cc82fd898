//! The topics for a message that is published to an exchange, and the grant that this needs.

use super::state::{Queues, is_generated};
use crate::auth::proof::Proof;
use crate::error::{Error, ErrorKind};
use crate::publish::TopicRoute;
use std::sync::atomic::Ordering;
use weir_core::ids::{RaftGroupId, TopicId};
use weir_core::machine::metadata::hashing::is_routed_property;
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::routing::{Routed, Way};
use weir_core::machine::metadata::state::Topic;
use weir_core::pattern::name::{encode, namespace};
use weir_records::Record;
use weir_security::{Action, Resource, Session};

/// A topic that receives a message. Only [`Queues::route`] creates targets, so each one proves that
/// a message to its topic was authorized.
#[derive(Clone, Debug)]
pub struct Target {
    topic: String,
    /// Its id and its limits.
    pub route: TopicRoute,
    /// Whether a full backlog makes it refuse messages.
    pub may_refuse: bool,
    /// Whether it is behind an exchange that lets a header delay the message.
    pub delays: bool,
    /// Whether it misses a message that exceeds its limits, provided that another topic stores it.
    pub is_optional: bool,
}

impl Target {
    /// Full name of the topic.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Refuses a message with a batch of `bytes` as the leaders of the topic would.
    pub fn check_limits(&self, record: &Record, bytes: usize) -> Result<(), Error> {
        let Self { topic, route, .. } = self;
        route.check_keys(topic, std::slice::from_ref(record))?;
        if bytes > route.batch_bytes_max {
            let most = route.batch_bytes_max;
            let text = format!("the message has {bytes} bytes, topic {topic} accepts {most}");
            return Err(Error::new(ErrorKind::TooLarge, text));
        }
        Ok(())
    }

    /// Returns a copy of the publisher's session that may publish to this topic.
    pub fn session_for(&self, publisher: &Session) -> Session {
        Proof::Publish { topic: self.topic.clone() }.attach_to(publisher)
    }
}

/// The result of routing a message.
#[derive(Clone, Debug, Default)]
pub struct Route {
    /// Each topic once.
    pub targets: Vec<Target>,
    /// Whether a header may delay the message for any of them.
    pub delays: bool,
}

fn find_route(meta: &Metadata, namespace: &str, exchange: &str, message: Routed<'_>) -> Route {
    let target = |(topic, Way { delays, is_optional }): (&Topic, Way)| Target {
        topic: topic.name.clone(),
        route: TopicRoute::of(topic),
        may_refuse: meta.may_refuse(TopicId(topic.id)),
        delays,
        is_optional,
    };
    let targets = Vec::from_iter(meta.route(namespace, exchange, message).into_iter().map(target));
    Route { delays: targets.iter().any(|target| target.delays), targets }
}

/// Returns true if the keys of an exchange stand for it in grants.
fn has_named_keys(exchange: &str) -> bool {
    exchange.is_empty() || exchange.ends_with("/amq.topic")
}

/// The name of the grants for reading what a binding selects.
pub(super) fn selected_by(exchange: &str, pattern: &str) -> String {
    if !has_named_keys(exchange) {
        return exchange.to_owned();
    }
    let word = |word| if matches!(word, "*" | "#") { word.into() } else { encode(word) };
    format!("{}/{}", namespace(exchange), Vec::from_iter(pattern.split('.').map(word)).join("."))
}

impl Queues {
    /// Authorizes a message and returns its topics. `exchange` is empty for the default one of
    /// `namespace`, whose keys name topics.
    pub fn route(
        &self,
        session: &Session,
        namespace: &str,
        exchange: &str,
        message: Routed<'_>,
    ) -> Result<Route, Error> {
        let meta = self.engine.view.metadata();
        let authorize =
            |name: &str| self.engine.authorize(session, Action::Publish, Resource::Topic(name));
        let named = message.keys.iter().map(|key| format!("{namespace}/{}", encode(key)));
        if exchange.is_empty() {
            for name in named {
                if !is_generated(&name) || meta.topics.get(&name).is_some_and(|t| !t.is_temporary) {
                    authorize(&name)?;
                }
            }
            return Ok(find_route(&meta, namespace, exchange, message));
        }
        if has_named_keys(exchange) {
            named.into_iter().try_for_each(|name| authorize(&name))?;
        } else {
            authorize(exchange)?;
        }
        if meta.routes.kind_of(exchange).is_none() {
            let text = format!("exchange {exchange} does not exist");
            return Err(Error::new(ErrorKind::NotFound, text));
        }
        let spec = meta.routes.exchanges().get(exchange).map(|found| &found.spec);
        if spec.is_some_and(|spec| spec.internal) {
            let text =
                format!("exchange {exchange} is internal; publish to one that is bound to it");
            return Err(Error::new(ErrorKind::InternalName, text));
        }
        let mut route = find_route(&meta, namespace, exchange, message);
        // the delay of an unroutable message is checked, too
        route.delays |= spec.is_some_and(|spec| spec.delays);
        Ok(route)
    }

    /// Returns true if the keys of a message decide its route, so that the route can be reused.
    pub fn is_routed_by_keys(&self, message: Routed<'_>) -> bool {
        message.headers.is_empty()
            || message.headers.iter().all(|(name, _)| is_routed_property(name))
                && !self.engine.view.metadata().routes.hashes_properties()
    }

    /// Returns true if an exchange has a binding to another exchange. It visits all its bindings.
    pub fn has_exchange_bindings(&self, exchange: &str) -> bool {
        let meta = self.engine.view.metadata();
        meta.routes.bindings_from(exchange, "").any(|binding| binding.to_exchange)
    }

    /// Counts a message that [`Self::route`] has found no topic for.
    pub fn count_unroutable(&self, namespace: &str, exchange: &str) {
        let metrics = &self.engine.metrics;
        metrics.unroutable.inc();
        match exchange {
            "" => metrics.exchanges.count_unroutable(&format!("{namespace}/")),
            name => metrics.exchanges.count_unroutable(name),
        }
    }

    /// Authorizes an object to publish to an exchange of its namespace, with one key or with any.
    pub(super) fn authorize_forwarding(
        &self,
        session: &Session,
        from: &str,
        exchange: &str,
        key: Option<&str>,
    ) -> Result<(), Error> {
        let name = match has_named_keys(exchange) {
            true => format!("{}/{}", namespace(from), key.map_or("#".into(), encode)),
            false => exchange.to_owned(),
        };
        self.engine.authorize(session, Action::Publish, Resource::Topic(&name))
    }

    /// Returns true if the disks of a partition of a route are too full for a message.
    pub async fn lacks_space(&self, route: &Route) -> bool {
        if !self.is_any_disk_low.load(Ordering::Relaxed) {
            return false;
        }
        let meta = self.engine.view.metadata();
        let topics = route.targets.iter().filter_map(|target| meta.topics.get(&target.topic));
        let groups =
            Vec::from_iter(topics.flat_map(|topic| &topic.groups).map(|id| RaftGroupId(*id)));
        let lacks =
            self.engine.driver.inspect(move |node| groups.iter().any(|g| node.lacks_space(*g)));
        lacks.await.unwrap_or(false)
    }
}
