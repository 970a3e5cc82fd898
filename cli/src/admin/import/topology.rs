//! Translates the exchanges, queues and bindings of a virtual host.

use super::export::{self, DestinationType, Export, text_of};
use super::findings::Findings;
use super::hosts::Host;
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use weir_admin::exchanges::arguments_of;
use weir_proto::limits::{MATCH, MATCH_MODES, binding_weight, check_hash_source};
use weir_proto::{names, policy, queues, v1};

/// Beginning of the names that a broker gives to queues.
pub(super) const SERVER_NAMED: &str = "amq.gen-";
pub(super) const QUEUE_TYPE: &str = "x-queue-type";
pub(super) use weir_proto::queues::PREDEFINED;

/// The flags and arguments of a queue, as brokers store them.
pub(super) type Arguments = BTreeMap<String, String>;

/// All names are full names.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Topology {
    pub(super) exchanges: BTreeMap<String, v1::ExchangeSpec>,
    pub(super) queues: BTreeMap<String, Arguments>,
    pub(super) bindings: Vec<v1::Binding>,
}

impl Topology {
    pub(super) fn add(&mut self, export: &Export, host: &Host, findings: &mut Findings) {
        for exported in export.exchanges.iter().filter(|item| host.has(&item.vhost)) {
            let subject = host.subject("exchange", &exported.name);
            let added = exchange(exported, host, &subject, findings)
                .and_then(|spec| insert(&mut self.exchanges, host, &exported.name, spec));
            findings.check(subject, added);
        }

        for exported in export.queues.iter().filter(|item| host.has(&item.vhost)) {
            let subject = host.subject("queue", &exported.name);
            let added = queue(exported, host, &subject, findings)
                .and_then(|arguments| insert(&mut self.queues, host, &exported.name, arguments));
            findings.check(subject, added);
        }

        // The default exchange needs no bindings.
        let exported = export.bindings.iter().filter(|item| host.has(&item.vhost));
        let exported = exported.filter(|item| !item.source.is_empty());
        let mut bindings = Vec::from_iter(exported.filter_map(|b| self.binding(b, host, findings)));
        bindings.sort_by_cached_key(identity);
        bindings.dedup();

        let mut weighted = HashSet::new();
        for binding in bindings {
            if self.is_hashing(&binding.source) && !weighted.insert(ends(&binding)) {
                findings.difference(subject_of(&binding), SECOND_WEIGHT);
            } else {
                self.bindings.push(binding);
            }
        }
    }

    fn exchange_type(&self, name: &str) -> Option<v1::ExchangeType> {
        let short = names::short_text(name);
        let predefined = PREDEFINED.iter().find(|(name, _)| *name == short).map(|(_, kind)| *kind);
        predefined.or_else(|| self.exchanges.get(name).map(v1::ExchangeSpec::r#type))
    }

    pub(super) fn is_hashing(&self, exchange: &str) -> bool {
        self.exchange_type(exchange) == Some(v1::ExchangeType::ConsistentHash)
    }

    fn binding(
        &self,
        exported: &export::Binding,
        host: &Host,
        findings: &mut Findings,
    ) -> Option<v1::Binding> {
        // RabbitMQ exports an argument without a value as this text.
        let is_void = |value: &Value| value.is_null() || value == "undefined";
        let arguments = &exported.arguments.0;
        let header = |(name, value): (&String, &Value)| v1::Header {
            name: name.clone(),
            value: (!is_void(value)).then(|| text_of(value).into()),
        };
        let mut full_name =
            |name: &str| findings.check(host.subject("binding of", name), host.full_name(name));
        let binding = v1::Binding {
            source: full_name(&exported.source)?,
            key: exported.routing_key.clone(),
            destination: full_name(&exported.destination)?,
            to_exchange: exported.destination_type == DestinationType::Exchange,
            arguments: arguments.iter().map(header).collect(),
        };
        let subject = subject_of(&binding);

        if exported.destination.starts_with(SERVER_NAMED) {
            findings.note(subject, "not imported, because its queue is server-named");
            return None;
        }
        if !binding.to_exchange && !self.queues.contains_key(&binding.destination) {
            findings.difference(subject, "not imported, because its queue is not");
            return None;
        }

        let has_destination =
            !binding.to_exchange || self.exchange_type(&binding.destination).is_some();
        let Some(kind) = self.exchange_type(&binding.source).filter(|_| has_destination) else {
            let message = "not imported, because an exchange is missing; if it is internal, \
                export with the management API, since rabbitmqctl omits internal exchanges";
            findings.difference(subject, message);
            return None;
        };

        if kind == v1::ExchangeType::Headers {
            if arguments.values().any(|value| value.is_array() || value.is_object()) {
                let message = "its lists and tables are imported as text, and match no header; \
                    bind it again with an AMQP client";
                findings.difference(&subject, message);
            }
            if arguments.values().any(|value| value == "undefined") {
                findings.note(&subject, "a header with the value 'undefined' matches any value");
            }
        }
        findings.check(subject, check_binding(exported, kind)).map(|()| binding)
    }
}

pub(super) const SECOND_WEIGHT: &str = "not imported, because its destination has another weight";

fn check_binding(binding: &export::Binding, kind: v1::ExchangeType) -> Result<(), String> {
    if binding.routing_key.len() > names::BYTES_MAX {
        return Err(format!("its key has more than {} bytes", names::BYTES_MAX));
    }

    let mode = binding.arguments.0.get(MATCH);
    let is_mode_known = mode.is_none_or(|mode| MATCH_MODES.iter().any(|known| mode == known));
    match kind {
        v1::ExchangeType::ConsistentHash => binding_weight(&binding.routing_key).map(drop),
        v1::ExchangeType::Headers if !is_mode_known => {
            Err(format!("{MATCH} must be one of {}", MATCH_MODES.join(", ")))
        }
        _ => Ok(()),
    }
}

/// Returns what a binding connects.
pub(super) fn ends(binding: &v1::Binding) -> (String, String, bool) {
    (binding.source.clone(), binding.destination.clone(), binding.to_exchange)
}

/// Returns a value by which bindings can be sorted and looked up.
pub(super) fn identity(binding: &v1::Binding) -> impl Ord + use<> {
    let arguments = binding.arguments.iter().cloned().map(|header| (header.name, header.value));
    (ends(binding), binding.key.clone(), Vec::from_iter(arguments))
}

pub(super) fn subject_of(binding: &v1::Binding) -> String {
    let v1::Binding { source, key, destination, .. } = binding;
    let selector = format!("{key} {}", arguments_of(binding));
    format!("binding '{}' of {source} to {destination}", selector.trim())
}

/// Adds an item under its full name, unless it is left out.
pub(super) fn insert<T: PartialEq>(
    items: &mut BTreeMap<String, T>,
    host: &Host,
    name: &str,
    item: Option<T>,
) -> Result<(), String> {
    let Some(item) = item else { return Ok(()) };
    let name = host.full_name(name)?;
    if items.get(&name).is_some_and(|earlier| *earlier != item) {
        return Err("the export defines it twice, with different settings".to_owned());
    }

    items.insert(name, item);
    Ok(())
}

fn exchange(
    exported: &export::Exchange,
    host: &Host,
    subject: &str,
    findings: &mut Findings,
) -> Result<Option<v1::ExchangeSpec>, String> {
    if exported.name.is_empty() || PREDEFINED.iter().any(|(name, _)| *name == exported.name) {
        return Ok(None);
    }
    if exported.name.starts_with("amq.") {
        findings.note(subject, "not imported, because it belongs to RabbitMQ itself");
        return Ok(None);
    }

    let mut arguments = exported.arguments.texts();
    let mut take = |name: &str| arguments.remove(name).unwrap_or_default();
    let delays = exported.kind == "x-delayed-message";
    let type_name = if delays { take("x-delayed-type") } else { exported.kind.clone() };
    let kind = match type_name.as_str() {
        "direct" => v1::ExchangeType::Direct,
        "fanout" => v1::ExchangeType::Fanout,
        "topic" => v1::ExchangeType::Topic,
        "headers" => v1::ExchangeType::Headers,
        "x-consistent-hash" => v1::ExchangeType::ConsistentHash,
        other => {
            let message = format!(
                "not imported, because Weir has no exchange type '{other}'; publishing to it \
                 fails, and dead letters for it are dropped"
            );
            findings.difference(subject, message);
            return Ok(None);
        }
    };

    let alternate = take("alternate-exchange");
    let mut spec = v1::ExchangeSpec {
        r#type: kind.into(),
        internal: exported.internal,
        alternate: if alternate.is_empty() { alternate } else { host.full_name(&alternate)? },
        delays,
        auto_delete: exported.auto_delete,
        transient: exported.durable == Some(false),
        ..Default::default()
    };
    if kind == v1::ExchangeType::ConsistentHash {
        spec.hash_header = take("hash-header");
        spec.hash_property = take("hash-property");
        check_hash_source(true, &spec.hash_header, &spec.hash_property)?;
    }

    note_unknown(&arguments, subject, findings);
    Ok(Some(spec))
}

fn note_unknown(arguments: &Arguments, subject: &str, findings: &mut Findings) {
    for name in arguments.keys() {
        findings.note(subject, format!("the argument {name} has no effect in Weir"));
    }
}

fn queue(
    exported: &export::Queue,
    host: &Host,
    subject: &str,
    findings: &mut Findings,
) -> Result<Option<Arguments>, String> {
    if exported.name.starts_with("amq.") {
        findings.note(subject, "not imported, because it is server-named");
        return Ok(None);
    }

    let kind = queue_type(exported, host);
    if !["classic", "quorum"].contains(&kind) {
        let message = format!(
            "not imported, because Weir has no queue type '{kind}'; messages for it are dropped \
             until you create and bind a topic of that name"
        );
        findings.difference(subject, message);
        return Ok(None);
    }

    let is_known = |name: &str| policy::ARGUMENTS.iter().any(|(known, _)| *known == name);
    let (mut arguments, unknown): (Arguments, Arguments) =
        exported.arguments.texts().into_iter().partition(|(name, _)| is_known(name));
    note_unknown(&unknown, subject, findings);
    replace_overflow(arguments.get_mut("x-overflow"), subject, findings);

    arguments.insert(QUEUE_TYPE.to_owned(), kind.to_owned());
    arguments.insert("durable".to_owned(), exported.durable.unwrap_or(true).to_string());
    arguments.insert("auto_delete".to_owned(), exported.auto_delete.to_string());

    // The export names the type even if the application has left it to the virtual host.
    if host.default_queue_type.as_deref() == Some(kind) {
        arguments.insert(policy::DEFAULT_TYPE.to_owned(), true.to_string());
    }
    let arguments = queues::arguments(arguments)?;

    queues::subscription_spec(&host.full_name(&exported.name)?, &arguments)?;
    Ok(Some(arguments))
}

fn queue_type<'a>(exported: &'a export::Queue, host: &'a Host) -> &'a str {
    let argument = exported.arguments.0.get(QUEUE_TYPE).and_then(Value::as_str);
    // Only classic queues can be transient or auto-delete.
    let is_permanent = exported.durable != Some(false) && !exported.auto_delete;
    let default = host.default_queue_type.as_deref().filter(|_| is_permanent);

    let named = argument.filter(|kind| *kind != "undefined").or(exported.kind.as_deref());
    // Some versions write the name of an Erlang module, such as `rabbit_quorum_queue`.
    named.or(default).unwrap_or("classic").trim_start_matches("rabbit_").trim_end_matches("_queue")
}

/// Replaces the overflow mode that Weir lacks. Leaving it out would drop the oldest messages.
pub(super) fn replace_overflow(mode: Option<&mut String>, subject: &str, findings: &mut Findings) {
    if let Some(mode) = mode.filter(|mode| *mode == "reject-publish-dlx") {
        "reject-publish".clone_into(mode);
        let message = "reject-publish-dlx becomes reject-publish, which does not dead-letter \
            refused messages; a declaration with reject-publish-dlx fails";
        findings.difference(subject, message);
    }
}
