//! Exchange: its fields, their validation, and their conversion to `weir.v1`.

use crate::common::{ClusterRef, DeletionPolicy, NAME_PATTERN};
use crate::status::ExchangeStatus;
use crate::wire::{Invalid, invalid, object_name};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use weir_proto::limits::{MATCH, MATCH_MODES, binding_weight, check_hash_source};
use weir_proto::v1;

/// Bindings of one resource.
pub const BINDINGS_MAX: usize = 1_000;

// The API server and the operator refuse with the same text.
const ONE_DESTINATION: &str = "a binding needs either topic or exchange";

/// How an exchange selects among its bindings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ExchangeType {
    /// Those whose key is the routing key.
    #[default]
    Direct,
    /// All of them.
    Fanout,
    /// Those whose key is a pattern that matches the routing key.
    Topic,
    /// Those whose arguments match the headers.
    Headers,
    /// One, chosen by a hash of the routing key. The key of a binding is its weight.
    ConsistentHash,
}

/// A destination of an exchange, and the messages that it receives.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("has(self.topic) != has(self.exchange)").message(ONE_DESTINATION))]
pub struct Binding {
    /// Name of a topic or a queue of this namespace, in the brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255), regex(pattern = NAME_PATTERN))]
    pub topic: Option<String>,
    /// Name of an exchange of this namespace, in the brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255), regex(pattern = NAME_PATTERN))]
    pub exchange: Option<String>,
    /// For the type `direct`, a routing key. For `topic`, a pattern such as `eu.*.paid`: `*` matches
    /// one word between dots, `#` any number of words. For `consistentHash`, a weight such as `"1"`.
    /// Default: the empty key.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 255))]
    pub key: String,
    /// For the type `headers`, the headers of a message with their values as text. All must match,
    /// or one with `x-match: any`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub arguments: BTreeMap<String, String>,
}

/// Routes the messages of AMQP's publishers to topics and other exchanges. It stores none.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema,
)]
#[kube(
    group = "weir.dev",
    version = "v1alpha1",
    kind = "Exchange",
    namespaced,
    shortname = "wex",
    category = "weir",
    status = "ExchangeStatus",
    validation = crate::common::same_cluster("measuredAt", "create a new exchange"),
    doc = "Routes the messages of AMQP's publishers to topics and other exchanges of its namespace. It stores none.",
    printcolumn(name = "Type", type_ = "string", json_path = ".spec.type"),
    printcolumn(name = "Bindings", type_ = "integer", json_path = ".status.bindings"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new(
    "has(self.exchangeName) == has(oldSelf.exchangeName) && \
     (!has(self.exchangeName) || self.exchangeName == oldSelf.exchangeName)"
).message("exchangeName cannot change: create a new exchange"))]
#[x_kube(validation = Rule::new("self.type == oldSelf.type")
    .message("type cannot change: create a new exchange"))]
pub struct ExchangeSpec {
    /// Name of the exchange in the brokers, for clients and policies: any text of up to 255 bytes,
    /// with `/ % * # @` written as `%XX`. Default: `metadata.name`. Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255), regex(pattern = NAME_PATTERN))]
    pub exchange_name: Option<String>,
    /// Which bindings receive a message. `direct` (the default): those with its routing key.
    /// `fanout`: all. `topic`: those whose pattern matches its routing key. `headers`: those whose
    /// arguments match its headers. `consistentHash`: one, chosen by a hash of its routing key.
    /// Cannot change.
    #[serde(default, rename = "type")]
    pub kind: ExchangeType,
    /// For the type `consistentHash`, the header that is hashed instead of the routing key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub hash_header: Option<String>,
    /// For the type `consistentHash`, the property that is hashed instead of the routing key:
    /// `message_id`, `correlation_id` or `timestamp`. Excludes `hashHeader`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^(message_id|correlation_id|timestamp)$"))]
    pub hash_property: Option<String>,
    /// Name of the exchange of this namespace that receives the messages which match no binding. It
    /// need not exist. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255), regex(pattern = NAME_PATTERN))]
    pub alternate: Option<String>,
    /// Accept messages only from other exchanges, and not from clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub internal: bool,
    /// Delay a message by its header `x-delay`, in ms, as RabbitMQ's `x-delayed-message` does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delays: bool,
    /// Destinations, all of which must exist. Clients may add further bindings, but cannot remove
    /// these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = BINDINGS_MAX))]
    pub bindings: Vec<Binding>,
    /// StreamCluster that holds the exchange. Default: the one named `default` in the exchange's
    /// namespace. It can change only while that cluster has never been found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_ref: Option<ClusterRef>,
    /// What happens when the Exchange is deleted. `Delete` (the default) deletes the exchange with
    /// all bindings from it and to it. `Retain` keeps them for a new Exchange of the same name.
    #[serde(default = "crate::common::delete")]
    pub deletion_policy: DeletionPolicy,
}

/// Puts bindings into one order, without duplicates, so that lists of them can be compared.
pub fn sort_bindings(bindings: &mut Vec<v1::Binding>) {
    bindings.sort_by_cached_key(|binding| {
        let v1::Binding { key, destination, to_exchange, arguments, .. } = binding.clone();
        let arguments = Vec::from_iter(arguments.into_iter().map(|one| (one.name, one.value)));
        (key, destination, to_exchange, arguments)
    });
    bindings.dedup();
}

fn check_weights(bindings: &[v1::Binding]) -> Result<(), String> {
    let mut destinations = BTreeSet::new();
    for v1::Binding { key, destination, to_exchange, .. } in bindings {
        binding_weight(key).map_err(|why| format!("{destination}: {why}"))?;
        if !destinations.insert((destination, to_exchange)) {
            return Err(format!("{destination} is listed twice; give it one weight"));
        }
    }
    Ok(())
}

impl Exchange {
    /// Validates every field and converts the resource for the brokers, without its owner.
    pub fn validate(&self) -> Result<v1::ApplyExchangeRequest, Invalid> {
        let spec = &self.spec;
        let name = object_name(&self.metadata, "spec.exchangeName", &spec.exchange_name)?;
        let predefined = weir_proto::queues::predefined(&name);
        if name.contains("/amq.") && predefined.is_none() {
            let field =
                if spec.exchange_name.is_some() { "spec.exchangeName" } else { "metadata.name" };
            return Err(invalid(field, "the prefix amq. is reserved; choose another name"));
        }
        if spec.bindings.len() > BINDINGS_MAX {
            let message = format!("must have at most {BINDINGS_MAX} items");
            return Err(invalid("spec.bindings", message));
        }
        let numbered = |(binding, number): (&Binding, u32)| {
            let explain = |e: Invalid| invalid(e.field, format!("binding {number}: {}", e.message));
            self.binding(&name, binding).map_err(explain)
        };
        let mut bindings = spec.bindings.iter().zip(1..).map(numbered).collect::<Result<_, _>>()?;
        sort_bindings(&mut bindings);
        let kind = match spec.kind {
            ExchangeType::Direct => v1::ExchangeType::Direct,
            ExchangeType::Fanout => v1::ExchangeType::Fanout,
            ExchangeType::Topic => v1::ExchangeType::Topic,
            ExchangeType::Headers => v1::ExchangeType::Headers,
            ExchangeType::ConsistentHash => v1::ExchangeType::ConsistentHash,
        };

        let is_hashing = spec.kind == ExchangeType::ConsistentHash;
        let hash_header = spec.hash_header.clone().unwrap_or_default();
        let hash_property = spec.hash_property.clone().unwrap_or_default();
        let field = if hash_header.is_empty() { "spec.hashProperty" } else { "spec.hashHeader" };
        check_hash_source(is_hashing, &hash_header, &hash_property)
            .map_err(|why| invalid(field, why))?;
        if is_hashing {
            check_weights(&bindings).map_err(|why| invalid("spec.bindings", why))?;
        }

        let alternate = match spec.alternate {
            Some(_) => object_name(&self.metadata, "spec.alternate", &spec.alternate)?,
            None => String::new(),
        };
        // without `..`, so that a new field of the API must be set here
        let spec = v1::ExchangeSpec {
            r#type: kind.into(),
            internal: spec.internal,
            alternate,
            delays: spec.delays,
            auto_delete: false,
            transient: false,
            hash_header,
            hash_property,
        };
        if let Some(fixed) = predefined.filter(|fixed| *fixed != spec) {
            let kind = format!("{:?}", fixed.r#type()).to_lowercase();
            let message = format!("{name} is predefined; give it only `type: {kind}` and bindings");
            return Err(invalid("spec", message));
        }
        Ok(v1::ApplyExchangeRequest { name, spec: Some(spec), bindings, ..Default::default() })
    }

    fn binding(&self, source: &str, binding: &Binding) -> Result<v1::Binding, Invalid> {
        let Binding { topic, exchange, key, arguments } = binding.clone();
        let to_exchange = exchange.is_some();
        if topic.is_some() == to_exchange {
            return Err(invalid("spec.bindings", ONE_DESTINATION));
        }
        let is_unknown = |mode: &String| !MATCH_MODES.contains(&mode.as_str());
        if matches!(self.spec.kind, ExchangeType::Headers)
            && arguments.get(MATCH).is_some_and(is_unknown)
        {
            let message = format!("{MATCH} must be one of {}", MATCH_MODES.join(", "));
            return Err(invalid("spec.bindings", message));
        }
        let argument = |(name, value): (_, String)| v1::Header { name, value: Some(value.into()) };
        Ok(v1::Binding {
            source: source.to_owned(),
            key,
            destination: object_name(&self.metadata, "spec.bindings", &topic.or(exchange))?,
            to_exchange,
            arguments: arguments.into_iter().map(argument).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validate(fields: &str) -> Result<v1::ApplyExchangeRequest, Invalid> {
        let spec = serde_yaml_ng::from_str(&format!("{{type: consistentHash, {fields}}}"));
        let mut exchange = Exchange::new("x", spec.unwrap());
        exchange.metadata.namespace = Some("shop".into());
        exchange.validate()
    }

    #[test]
    fn a_consistent_hash_exchange_has_one_hash_source_and_one_weight_for_each_destination() {
        let valid = "hashHeader: h, bindings: [{topic: a, key: '1'}, {exchange: a, key: '2'}]";
        assert_eq!(validate(valid).unwrap().spec.unwrap().hash_header, "h");

        for (fields, expected) in [
            ("hashHeader: h, hashProperty: timestamp", "either a header or a property"),
            ("hashProperty: app_id", "cannot be hashed"),
            ("bindings: [{topic: a}]", "is not a weight"),
            ("bindings: [{topic: a, key: '1'}, {topic: a, key: '2'}]", "listed twice"),
        ] {
            let refusal = validate(fields).unwrap_err().message;
            assert!(refusal.contains(expected), "{refusal}");
        }
    }
}
