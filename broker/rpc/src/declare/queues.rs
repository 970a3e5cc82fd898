//! Conversion of exchanges, bindings and the attributes of queues. The core checks their limits.

use crate::names::Names;
use weir_core::machine::metadata::state as core;
use weir_engine::error::{Error, ErrorKind};
use weir_proto::v1;

/// Completes the names of the neighbours of an exchange, which has a full name.
fn beside(exchange: &str) -> Names<'_> {
    Names(exchange.split('/').next().unwrap_or_default())
}

/// Converts the spec of the exchange with a full name.
pub fn exchange(name: &str, spec: Option<v1::ExchangeSpec>) -> Result<core::ExchangeSpec, Error> {
    let missing = || Error::new(ErrorKind::InvalidSpec, "an exchange needs a spec");
    let v1::ExchangeSpec {
        r#type: kind,
        internal,
        alternate,
        delays,
        auto_delete,
        transient,
        hash_header,
        hash_property,
    } = spec.ok_or_else(missing)?;
    let alternate = if alternate.is_empty() { alternate } else { beside(name).full(&alternate)? };
    Ok(core::ExchangeSpec {
        kind,
        auto_delete,
        internal,
        alternate,
        delays,
        transient,
        hash_header,
        hash_property,
    })
}

/// Converts the metadata of an exchange for a response.
pub fn exchange_declared(exchange: core::Exchange) -> v1::Exchange {
    let core::Exchange { name, spec, owner_uid, generation, is_applied } = exchange;
    let core::ExchangeSpec {
        kind,
        auto_delete,
        internal,
        alternate,
        delays,
        transient,
        hash_header,
        hash_property,
    } = spec;
    let spec = v1::ExchangeSpec {
        r#type: kind,
        internal,
        alternate,
        delays,
        auto_delete,
        transient,
        hash_header,
        hash_property,
    };
    let predefined = core::predefined(&name).is_some();
    v1::Exchange { name, spec: Some(spec), owner_uid, generation, applied: is_applied, predefined }
}

/// Converts a binding, and sorts its arguments.
pub fn binding(names: Names<'_>, binding: v1::Binding) -> Result<core::Binding, Error> {
    let v1::Binding { source, key, destination, to_exchange, arguments } = binding;
    let source = names.full(&source)?;
    let destination = beside(&source).full(&destination)?;
    // a copy, so that the metadata does not keep the buffer of the request
    let argument = |v1::Header { name, value }| core::Argument {
        name,
        value: value.as_deref().map(bytes::Bytes::copy_from_slice),
    };
    let mut arguments: Vec<_> = arguments.into_iter().map(argument).collect();
    arguments.sort();
    Ok(core::Binding { source, key, destination, to_exchange, arguments })
}

/// Converts the metadata of a binding for a response.
pub fn binding_declared(binding: core::Binding) -> v1::Binding {
    let core::Binding { source, key, destination, to_exchange, arguments } = binding;
    let argument = |core::Argument { name, value }| v1::Header { name, value };
    let arguments = arguments.into_iter().map(argument).collect();
    v1::Binding { source, key, destination, to_exchange, arguments }
}

/// Converts the attributes of a queue that is not temporary.
pub fn queue(queue: v1::Queue) -> core::Queue {
    let dead_letters =
        |v1::DeadLetterExchange { exchange, key }| core::DeadLetterExchange { exchange, key };
    core::Queue {
        arguments: queue.arguments.into_iter().collect(),
        owner: None,
        auto_delete: queue.auto_delete,
        waits_for_consumer: queue.waits_for_consumer,
        single_active_consumer: queue.single_active_consumer,
        priority_max: queue.priority_max,
        dead_letters: queue.dead_letters.map(dead_letters),
        consumer_timeout_ms: queue.consumer_timeout_ms,
    }
}

/// Converts the attributes of a queue for a response. They do not show its owner.
pub fn queue_declared(queue: &core::Queue) -> v1::Queue {
    let dead_letters =
        |core::DeadLetterExchange { exchange, key }| v1::DeadLetterExchange { exchange, key };
    v1::Queue {
        arguments: queue.arguments.clone().into_iter().collect(),
        auto_delete: queue.auto_delete,
        waits_for_consumer: queue.waits_for_consumer,
        single_active_consumer: queue.single_active_consumer,
        priority_max: queue.priority_max,
        dead_letters: queue.dead_letters.clone().map(dead_letters),
        consumer_timeout_ms: queue.consumer_timeout_ms,
    }
}
