//! Exchanges and their bindings; feature level 10.

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use prost::Message as _;
use std::sync::Arc;

/// How an exchange selects among its bindings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum ExchangeKind {
    /// Those whose key is the routing key.
    Direct = 0,
    /// All.
    Fanout = 1,
    /// Those whose key is a pattern that matches the routing key.
    Topic = 2,
    /// Those whose arguments match the headers.
    Headers = 3,
    /// One, chosen by a hash. The key of a binding is its weight; feature level 11.
    ConsistentHash = 4,
}

/// Declared properties of an exchange.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ExchangeSpec {
    /// See [`ExchangeKind`].
    #[prost(enumeration = "ExchangeKind", tag = "1")]
    pub kind: i32,
    /// Whether it is deleted with the last binding from it.
    #[prost(bool, tag = "2")]
    pub auto_delete: bool,
    /// Whether only other exchanges publish to it.
    #[prost(bool, tag = "3")]
    pub internal: bool,
    /// Full name of the exchange for messages that match no binding; empty for none. It need not
    /// exist.
    #[prost(string, tag = "4")]
    pub alternate: String,
    /// Whether a header of a message can delay it.
    #[prost(bool, tag = "5")]
    pub delays: bool,
    /// Whether it was declared as not durable. It is stored nevertheless.
    #[prost(bool, tag = "6")]
    pub transient: bool,
    /// The header that is hashed instead of the routing key; empty for none.
    #[prost(string, tag = "7")]
    pub hash_header: String,
    /// The property that is hashed instead of the routing key; empty for none.
    #[prost(string, tag = "8")]
    pub hash_property: String,
}

impl ExchangeSpec {
    /// Returns true for a consistent-hash exchange.
    pub fn is_hashing(&self) -> bool {
        self.kind() == ExchangeKind::ConsistentHash
    }
}

/// An exchange. It routes messages to topics, and stores none.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Exchange {
    /// Full name. A topic may have the same one.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Declared properties.
    #[prost(message, required, tag = "2")]
    pub spec: ExchangeSpec,
    /// Uid of the resource that declares it.
    #[prost(string, tag = "3")]
    pub owner_uid: String,
    /// Generation of that resource.
    #[prost(uint64, tag = "4")]
    pub generation: u64,
    /// Whether a resource or an administrator has applied it. Clients then cannot delete it.
    #[prost(bool, tag = "5")]
    pub is_applied: bool,
}

/// An argument of a binding.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Argument {
    /// Name of a header, or `x-match`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Value of the header; `None` for any.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// A binding, which all its fields identify. Routing relies on the order of the first two.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Binding {
    /// Full name of the exchange.
    #[prost(string, tag = "1")]
    pub source: String,
    /// Routing key, or a pattern of them.
    #[prost(string, tag = "2")]
    pub key: String,
    /// Full name of a topic or an exchange in the same namespace.
    #[prost(string, tag = "3")]
    pub destination: String,
    /// Whether the destination is an exchange.
    #[prost(bool, tag = "4")]
    pub to_exchange: bool,
    /// In ascending order of their names, which are distinct.
    #[prost(message, repeated, tag = "5")]
    pub arguments: Vec<Argument>,
}

/// Who has made a binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoundBy {
    /// A client of a queue protocol.
    Client,
    /// A client that may read the source, but not manage it; feature level 11.
    Reader,
    /// The list that was applied with its exchange.
    List,
}

/// The policy that applies to an exchange; feature level 11.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ExchangePolicy {
    /// Full name of the exchange, which may be predefined.
    #[prost(string, tag = "1")]
    pub exchange: String,
    /// Full name of the policy.
    #[prost(string, tag = "2")]
    pub policy: String,
    /// Full name of the policy's alternate exchange; empty for none.
    #[prost(string, tag = "3")]
    pub alternate: String,
}

/// All exchanges and bindings. Both ends of each binding exist.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Routes {
    exchanges: OrdMap<String, Exchange>,
    bindings: OrdMap<Arc<Binding>, BoundBy>,
    by_destination: OrdSet<(String, Arc<Binding>)>,
    /// Names of the exchanges that hash a property.
    property_hashers: OrdSet<String>,
    /// By the name of the exchange.
    policies: OrdMap<String, ExchangePolicy>,
    /// Encoded size of the exchanges and bindings.
    bytes: usize,
}

/// [`Routes`] in a checkpoint.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StoredRoutes {
    #[prost(message, repeated, tag = "1")]
    exchanges: Vec<Exchange>,
    #[prost(message, repeated, tag = "2")]
    of_clients: Vec<Binding>,
    #[prost(message, repeated, tag = "3")]
    listed: Vec<Binding>,
    #[prost(message, repeated, tag = "4")]
    of_readers: Vec<Binding>,
    #[prost(message, repeated, tag = "5")]
    policies: Vec<ExchangePolicy>,
}

/// The exchanges of every namespace.
pub const PREDEFINED: [(&str, ExchangeKind); 5] = [
    ("amq.direct", ExchangeKind::Direct),
    ("amq.fanout", ExchangeKind::Fanout),
    ("amq.topic", ExchangeKind::Topic),
    ("amq.headers", ExchangeKind::Headers),
    ("amq.match", ExchangeKind::Headers),
];

/// Returns the kind of an exchange that every namespace has without a declaration.
pub fn predefined(full_name: &str) -> Option<ExchangeKind> {
    let (_, short) = full_name.split_once('/')?;
    PREDEFINED.iter().find(|(name, _)| *name == short).map(|(_, kind)| *kind)
}

impl Routes {
    /// The exchanges by full name. A [`predefined`] one is among them only if it was applied.
    pub fn exchanges(&self) -> &OrdMap<String, Exchange> {
        &self.exchanges
    }

    /// The kind of an exchange, if it exists.
    pub fn kind_of(&self, exchange: &str) -> Option<ExchangeKind> {
        self.exchanges.get(exchange).map(|found| found.spec.kind()).or_else(|| predefined(exchange))
    }

    /// The policy of an exchange.
    pub fn policy_of(&self, exchange: &str) -> Option<&ExchangePolicy> {
        self.policies.get(exchange)
    }

    /// The exchange for messages that match no binding. A declared one precedes that of a policy.
    pub fn alternate_of(&self, exchange: &str) -> Option<&str> {
        let declared = self.exchanges.get(exchange).map(|found| found.spec.alternate.as_str());
        let of_policy = self.policy_of(exchange).map(|policy| policy.alternate.as_str());
        declared.into_iter().chain(of_policy).find(|name| !name.is_empty())
    }

    pub(crate) fn set_policy(&mut self, policy: ExchangePolicy) {
        self.clear_policy(&policy.exchange);
        self.bytes += policy.encoded_len();
        self.policies.insert(policy.exchange.clone(), policy);
    }

    pub(crate) fn clear_policy(&mut self, exchange: &str) {
        self.bytes -= self.policies.remove(exchange).map_or(0, |old| old.encoded_len());
    }

    /// Returns true if an exchange exists and is a consistent-hash exchange.
    pub fn is_hashing(&self, exchange: &str) -> bool {
        self.exchanges.get(exchange).is_some_and(|found| found.spec.is_hashing())
    }

    /// Returns true if the properties of a message can affect any route.
    pub fn hashes_properties(&self) -> bool {
        !self.property_hashers.is_empty()
    }

    /// Finds another binding between the same ends, if the source is a consistent-hash exchange.
    /// Such an exchange has one weight for each destination.
    pub(crate) fn other_weight(&self, binding: &Binding) -> Option<Arc<Binding>> {
        if !self.is_hashing(&binding.source) {
            return None;
        }

        self.bindings_to(&binding.destination, binding.to_exchange)
            .find(|other| other.source == binding.source && **other != *binding)
    }

    /// All bindings, in the order of their sources and keys.
    pub fn bindings(&self) -> &OrdMap<Arc<Binding>, BoundBy> {
        &self.bindings
    }

    /// The bindings of an exchange whose keys are not below `key`, in the order of their keys.
    pub fn bindings_from<'a>(
        &'a self,
        source: &'a str,
        key: &str,
    ) -> impl Iterator<Item = &'a Arc<Binding>> + use<'a> {
        let first = Binding { source: source.into(), key: key.into(), ..Default::default() };
        let later = self.bindings.range::<_, Binding>(first..).map(|(binding, _)| binding);
        later.take_while(move |binding| binding.source == source)
    }

    /// Returns true if a namespace has at most `count` bindings, and `bytes` with its exchanges.
    pub(crate) fn has_at_most(&self, namespace: &str, count: usize, bytes: usize) -> bool {
        let prefix = format!("{namespace}/");
        let exchanges = self.exchanges.range(prefix.clone()..).map(|(_, exchange)| exchange);
        let exchanges = exchanges.take_while(|exchange| exchange.name.starts_with(&prefix));
        let first = Binding { source: prefix.clone(), ..Default::default() };
        let bindings = self.bindings.range::<_, Binding>(first..).map(|(binding, _)| binding);
        let mut bindings = bindings.take_while(|binding| binding.source.starts_with(&prefix));

        let sizes = bindings.by_ref().take(count).map(|binding| binding.encoded_len());
        let policy_size =
            |name: &str| self.policy_of(name).map_or(0, |policy| policy.encoded_len());
        let mut sizes =
            sizes.chain(exchanges.map(|found| found.encoded_len() + policy_size(&found.name)));
        sizes.try_fold(bytes, usize::checked_sub).is_some() && bindings.next().is_none()
    }

    /// Encoded size of all exchanges and bindings, which is limited.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn set_exchange(&mut self, exchange: Exchange) {
        if exchange.spec.hash_property.is_empty() {
            self.property_hashers.remove(&exchange.name);
        } else {
            self.property_hashers.insert(exchange.name.clone());
        }

        self.bytes += exchange.encoded_len();
        let old = self.exchanges.insert(exchange.name.clone(), exchange);
        self.bytes -= old.map_or(0, |old| old.encoded_len());
    }

    pub(crate) fn bind(&mut self, binding: &Binding, by: BoundBy) {
        if let Some(known) = self.bindings.get_mut(binding) {
            *known = by;
            return;
        }
        self.bytes += binding.encoded_len();
        let binding = Arc::new(binding.clone());
        self.by_destination.insert((binding.destination.clone(), binding.clone()));
        self.bindings.insert(binding, by);
    }

    /// Removes bindings, and each exchange with `auto_delete` that loses its last one.
    pub(crate) fn unbind(&mut self, mut bindings: Vec<Arc<Binding>>) {
        while let Some(binding) = bindings.pop() {
            if self.bindings.remove(&binding).is_none() {
                continue;
            }
            self.bytes -= binding.encoded_len();
            self.by_destination.remove(&(binding.destination.clone(), binding.clone()));
            let source = &binding.source;
            if self.exchanges.get(source).is_some_and(|exchange| exchange.spec.auto_delete)
                && self.bindings_from(source, "").next().is_none()
            {
                bindings.extend(self.take_exchange(source));
            }
        }
    }

    /// Removes an exchange with the bindings from it and to it.
    pub(crate) fn remove_exchange(&mut self, name: &str) {
        let bindings = self.take_exchange(name);
        self.unbind(bindings);
    }

    /// Undoes the application of a predefined exchange. Its policy and all other bindings stay.
    pub(crate) fn remove_list(&mut self, name: &str) {
        self.bytes -= self.exchanges.remove(name).map_or(0, |old| old.encoded_len());

        let all = self.bindings_from(name, "");
        let listed = all.filter(|binding| self.bindings[*binding] == BoundBy::List);
        let listed = listed.cloned().collect();
        self.unbind(listed);
    }

    /// Removes the bindings to a topic.
    pub(crate) fn unbind_topic(&mut self, name: &str) {
        self.unbind(self.bindings_to(name, false).collect());
    }

    /// Removes an exchange. Returns its bindings, which must be removed next.
    fn take_exchange(&mut self, name: &str) -> Vec<Arc<Binding>> {
        self.property_hashers.remove(name);
        self.clear_policy(name);
        self.bytes -= self.exchanges.remove(name).map_or(0, |old| old.encoded_len());
        self.bindings_from(name, "").cloned().chain(self.bindings_to(name, true)).collect()
    }

    /// The bindings whose destination is a topic or an exchange.
    pub fn bindings_to(&self, name: &str, is_exchange: bool) -> impl Iterator<Item = Arc<Binding>> {
        let later = self.by_destination.range((name.to_owned(), Arc::default())..);
        let named = later.take_while(move |(destination, _)| destination == name);
        named.map(|(_, binding)| binding.clone()).filter(move |b| b.to_exchange == is_exchange)
    }
}

impl From<&Routes> for StoredRoutes {
    fn from(routes: &Routes) -> Self {
        let made_by = |wanted| {
            let made = routes.bindings.iter().filter(|(_, by)| **by == wanted);
            made.map(|(binding, _)| Binding::clone(binding)).collect()
        };
        Self {
            exchanges: routes.exchanges.values().cloned().collect(),
            of_clients: made_by(BoundBy::Client),
            listed: made_by(BoundBy::List),
            of_readers: made_by(BoundBy::Reader),
            policies: routes.policies.values().cloned().collect(),
        }
    }
}

impl From<StoredRoutes> for Routes {
    fn from(stored: StoredRoutes) -> Self {
        let mut routes = Self::default();
        stored.exchanges.into_iter().for_each(|exchange| routes.set_exchange(exchange));
        stored.of_clients.iter().for_each(|binding| routes.bind(binding, BoundBy::Client));
        stored.listed.iter().for_each(|binding| routes.bind(binding, BoundBy::List));
        stored.of_readers.iter().for_each(|binding| routes.bind(binding, BoundBy::Reader));
        stored.policies.into_iter().for_each(|policy| routes.set_policy(policy));
        routes
    }
}
