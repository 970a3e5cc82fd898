//! Commands about exchanges and bindings.

use super::command::{
    Answer, ApplyExchange, DeclareExchange, Delete, MetadataError, RetractExchange,
    check_not_internal, check_owner, invalid, not_found,
};
use super::routing::{MATCH, MATCH_MODES};
use super::state::{
    Binding, BoundBy, Exchange, ExchangeKind, ExchangeSpec, MetadataState, Routes, predefined,
};
use crate::features::{FeatureLevel, LEVEL_SAFEGUARDS};
use crate::pattern::name::namespace;
use crate::pattern::{self, stored};
use prost::Message as _;
use std::collections::BTreeSet;
use weir_limits::{binding_weight, check_hash_source};

/// Limit of the bindings of a cluster.
pub const BINDINGS_MAX: usize = 100_000;
/// Limit of all exchanges and bindings, bytes. A checkpoint with them must fit into one message.
pub const ROUTES_BYTES_MAX: usize = 12 << 20;
/// From feature level 11, both limits have a reserve of this fraction for small namespaces.
const RESERVE_DIVISOR: usize = 4;
/// Limit of one binding with its names and arguments, bytes.
pub const BINDING_BYTES_MAX: usize = 4 << 10;

/// Checks the full name of something to which an exchange passes messages.
fn check_neighbour(exchange: &str, name: &str) -> Result<(), MetadataError> {
    if !stored::is_full_name(name) {
        return Err(invalid(format!("'{}' is not a name", pattern::name::shown(name))));
    }
    if namespace(exchange) != namespace(name) {
        return Err(invalid(format!("{name} is not in the namespace of exchange {exchange}")));
    }
    check_not_internal(name)
}

fn check_exchange(
    name: &str,
    spec: &ExchangeSpec,
    level: FeatureLevel,
) -> Result<(), MetadataError> {
    check_neighbour(name, name)?;
    if let Some(kind) = predefined(name).filter(|_| level >= LEVEL_SAFEGUARDS) {
        if *spec == (ExchangeSpec { kind: kind.into(), ..Default::default() }) {
            return Ok(());
        }
        return Err(invalid(format!("{name} is predefined; give it only its type and bindings")));
    }
    if name[namespace(name).len()..].starts_with("/amq.") {
        return Err(invalid(format!("{name} has the reserved prefix amq.; choose another name")));
    }
    // An older broker logs a type that it does not know, and refuses it here. All must do the same.
    let is_too_new = spec.is_hashing() && level < LEVEL_SAFEGUARDS;
    if is_too_new || ExchangeKind::try_from(spec.kind).is_err() {
        return Err(invalid(format!("no exchange has the type {}", spec.kind)));
    }
    check_hash_source(spec.is_hashing(), &spec.hash_header, &spec.hash_property)
        .map_err(invalid)?;
    if spec.alternate.is_empty() { Ok(()) } else { check_neighbour(name, &spec.alternate) }
}

impl MetadataState {
    pub(super) fn declare_exchange(
        &mut self,
        DeclareExchange { name, spec }: &DeclareExchange,
    ) -> Result<Answer, MetadataError> {
        if self.routes.kind_of(name).is_some() {
            return Ok(Answer::Done);
        }
        check_exchange(name, spec, self.feature_level())?;
        let exchange = Exchange { name: name.clone(), spec: spec.clone(), ..Default::default() };
        self.change_routes(name, |state| {
            state.routes.set_exchange(exchange);
            state.govern_exchange(name)
        })
    }

    pub(super) fn retract_exchange(
        &mut self,
        RetractExchange { name, if_unused }: &RetractExchange,
    ) -> Result<Answer, MetadataError> {
        let is_applied = self.routes.exchanges().get(name).is_some_and(|found| found.is_applied);
        if is_applied || predefined(name).is_some() {
            return Err(invalid(format!("no client has declared {name}, so none can delete it")));
        }
        if *if_unused && self.routes.bindings_from(name, "").next().is_some() {
            return Err(invalid(format!("exchange {name} is in use")));
        }
        self.routes.remove_exchange(name);
        Ok(Answer::Done)
    }

    pub(super) fn apply_exchange(
        &mut self,
        change: &ApplyExchange,
    ) -> Result<Answer, MetadataError> {
        let ApplyExchange { name, spec, owner_uid, generation, bindings } = change;
        check_exchange(name, spec, self.feature_level())?;
        if spec.auto_delete || bindings.iter().any(|binding| binding.source != *name) {
            let text = format!("{name} lists only its own bindings, and cannot delete itself");
            return Err(invalid(text));
        }
        let mut exchange = self.routes.exchanges().get(name).cloned().unwrap_or_default();
        check_owner(name, &exchange.owner_uid, owner_uid)?;
        if !exchange.name.is_empty() && exchange.spec.kind != spec.kind {
            return Err(invalid(format!("the type of {name} cannot change; delete it first")));
        }
        if !owner_uid.is_empty() {
            exchange.owner_uid.clone_from(owner_uid);
        }
        exchange.name.clone_from(name);
        exchange.spec = spec.clone();
        exchange.generation = *generation;
        exchange.is_applied = true;

        let listed = BTreeSet::from_iter(bindings);
        let dropped = self.routes.bindings_from(name, "").filter(|binding| {
            self.routes.bindings()[*binding] == BoundBy::List && !listed.contains(binding.as_ref())
        });
        let dropped = dropped.cloned().collect();
        self.change_routes(name, |state| {
            state.routes.set_exchange(exchange);
            state.govern_exchange(name)?;
            state.routes.unbind(dropped);
            for binding in bindings {
                state.check_binding(binding)?;
                if let Some(other) = state.routes.other_weight(binding) {
                    if listed.contains(other.as_ref()) {
                        let destination = &binding.destination;
                        let text = format!("{name} lists {destination} twice; give it one weight");
                        return Err(invalid(text));
                    }
                    state.routes.unbind(vec![other]);
                }
                state.routes.bind(binding, BoundBy::List);
            }
            Ok(())
        })
    }

    pub(super) fn delete_exchange(&mut self, change: &Delete) -> Result<Answer, MetadataError> {
        let name = &change.name;
        let is_predefined = predefined(name).is_some();
        // a resource of that name may have created nothing, and must be able to end
        if is_predefined && change.owner_uid.is_empty() {
            return Err(invalid(format!("exchange {name} is predefined, and cannot be deleted")));
        }
        let found = self.routes.exchanges().get(name).ok_or_else(|| not_found("exchange", name))?;
        check_owner(name, &found.owner_uid, &change.owner_uid)?;
        if change.release {
            self.routes.set_exchange(Exchange { owner_uid: String::new(), ..found.clone() });
        } else if is_predefined {
            self.routes.remove_list(name);
        } else {
            self.routes.remove_exchange(name);
        }
        Ok(Answer::Done)
    }

    pub(super) fn bind(&mut self, binding: &Binding, by: BoundBy) -> Result<Answer, MetadataError> {
        if self.routes.bindings().contains_key(binding) {
            return Ok(Answer::Done);
        }
        self.check_binding(binding)?;

        // The broker of the client may have authorized the binding before the exchange existed.
        if by == BoundBy::Reader && self.routes.is_hashing(&binding.source) {
            let source = &binding.source;
            return Err(invalid(format!("a binding from {source} needs Manage on that exchange")));
        }
        // As in RabbitMQ, the first weight counts.
        if self.routes.other_weight(binding).is_some() {
            return Ok(Answer::Done);
        }

        self.change_routes(&binding.source, |state| {
            state.routes.bind(binding, by);
            Ok(())
        })
    }

    pub(super) fn unbind(&mut self, binding: &Binding) -> Result<Answer, MetadataError> {
        if self.routes.bindings().get(binding) == Some(&BoundBy::List) {
            let source = &binding.source;
            return Err(invalid(format!(
                "{source} lists this binding; remove it from its manifest"
            )));
        }
        self.routes.unbind(vec![binding.clone().into()]);
        Ok(Answer::Done)
    }

    fn check_binding(&self, binding: &Binding) -> Result<(), MetadataError> {
        let Binding { source, key, destination, to_exchange, arguments } = binding;
        check_neighbour(source, source)?;
        check_neighbour(source, destination)?;
        if key.len() > pattern::name::BYTES_MAX || binding.encoded_len() > BINDING_BYTES_MAX {
            return Err(invalid(format!(
                "a binding may have {BINDING_BYTES_MAX} bytes, and its key {}",
                pattern::name::BYTES_MAX
            )));
        }
        if !arguments.is_sorted_by(|a, b| a.name < b.name) {
            return Err(invalid("the arguments of a binding are not sorted by distinct names"));
        }
        let kind = self.routes.kind_of(source).ok_or_else(|| not_found("exchange", source))?;
        if *to_exchange && self.routes.kind_of(destination).is_none() {
            return Err(not_found("exchange", destination));
        }
        if !to_exchange && self.topics.get(destination).is_none_or(|topic| topic.is_internal()) {
            return Err(not_found("topic", destination));
        }
        if kind == ExchangeKind::ConsistentHash {
            binding_weight(key).map_err(invalid)?;
        }
        let is_mode = |value: &[u8]| MATCH_MODES.iter().any(|mode| mode.as_bytes() == value);
        let mode = arguments.iter().find(|argument| argument.name == MATCH);
        if kind == ExchangeKind::Headers
            && mode.is_some_and(|mode| !mode.value.as_deref().is_some_and(is_mode))
        {
            return Err(invalid(format!("{MATCH} must be one of {}", MATCH_MODES.join(", "))));
        }
        Ok(())
    }

    /// Changes an exchange or its bindings, unless the result exceeds a limit.
    pub(super) fn change_routes(
        &mut self,
        exchange: &str,
        change: impl FnOnce(&mut Self) -> Result<(), MetadataError>,
    ) -> Result<Answer, MetadataError> {
        let before = self.routes.clone();
        self.atomically(|state| {
            change(state)?;
            state.check_routes_fit(namespace(exchange), &before)
        })
    }

    /// A namespace may use the reserve while it has no more than it leaves to the others.
    fn fits_reserve(&self, namespace: &str) -> bool {
        let left = |max: usize, used| (max + max / RESERVE_DIVISOR).saturating_sub(used);
        let bindings = left(BINDINGS_MAX, self.routes.bindings().len());
        self.routes.has_at_most(namespace, bindings, left(ROUTES_BYTES_MAX, self.routes.bytes()))
    }

    fn check_routes_fit(&self, namespace: &str, before: &Routes) -> Result<(), MetadataError> {
        let is_within =
            |count, bytes| self.routes.bindings().len() <= count && self.routes.bytes() <= bytes;
        if is_within(BINDINGS_MAX, ROUTES_BYTES_MAX) {
            return Ok(());
        }

        let has_grown = !is_within(before.bindings().len(), before.bytes());
        if self.feature_level() >= LEVEL_SAFEGUARDS && (!has_grown || self.fits_reserve(namespace))
        {
            return Ok(());
        }
        Err(invalid(format!(
            "a cluster may have {BINDINGS_MAX} bindings, and {} MiB of exchanges and bindings; \
             delete some",
            ROUTES_BYTES_MAX >> 20
        )))
    }
}
