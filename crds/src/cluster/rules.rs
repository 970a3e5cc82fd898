//! Rules of a StreamCluster that need its name.

use kube::core::Rule;

/// A name cannot change, so a rule for it must not refuse the updates of an existing resource.
fn on_creation(rule: &str) -> Rule {
    Rule::new(format!("oldSelf.hasValue() || {rule}")).optional_old_self(true)
}

/// The name is that of a Service. With `-broker-` and a hash of 10 characters, it is also the value
/// of a label of the pods.
pub(super) fn name() -> Rule {
    on_creation("self.metadata.name.matches('^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$')").message(
        "metadata.name is a part of the names of Services and pods: use at most 45 lowercase \
         letters, digits and hyphens, and begin with a letter",
    )
}

/// `NAME-broker-N-LISTENER` and `NAME-bootstrap-LISTENER` have at most 63 characters.
pub(super) fn exposed_names() -> Rule {
    on_creation(
        "!has(self.spec.listeners) || self.spec.listeners.all(l, !has(l.exposure) || \
         l.exposure.type == 'PortForward' || size(self.metadata.name) + size(l.name) <= \
         (self.spec.brokers > 100 ? 51 : \
         self.spec.brokers > 10 || has(l.exposure.bootstrapHost) ? 52 : 53))",
    )
    .message(
        "the names of the Services of an exposed listener would be too long: use at most 52 \
         characters for metadata.name and the name of the listener together, or 51 above 100 brokers",
    )
}
