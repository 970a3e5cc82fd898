//! Metrics of authorization. No label names a principal.

use super::series::{Series, counters};
use parking_lot::Mutex;
use prometheus::IntCounterVec;
use std::collections::HashSet;
use weir_core::machine::metadata::state::MetadataState;
use weir_security::{Action, Resource};

/// Limit of the namespaces with series of their own.
const NAMESPACES_MAX: usize = 1_000;

/// Requests without a grant.
pub(crate) struct AccessMetrics {
    denied: IntCounterVec,
    would_deny: IntCounterVec,
    namespaces: Mutex<HashSet<String>>,
}

impl AccessMetrics {
    pub(super) fn new(r: &Series) -> Self {
        let help = "Requests that were refused because they lack a grant";
        let denied = counters(r, "weir_authorization_denied_total", help, &["action"]);
        let help = "Requests without a grant that were served in mode Audit. Both namespaces are \
                    that of the object, or empty if it does not exist. Use object_namespace, \
                    because Prometheus overwrites namespace with that of the pod";
        let labels = ["namespace", "object_namespace", "action"];
        let would_deny = counters(r, "weir_access_would_deny_total", help, &labels);
        for action in Action::ALL.map(|action| action.to_string()) {
            denied.with_label_values(&[&action]);
            would_deny.with_label_values(&["", "", &action]);
        }
        Self { denied, would_deny, namespaces: Mutex::default() }
    }

    pub(crate) fn denied(&self, action: Action) {
        self.denied.with_label_values(&[action.to_string()]).inc();
    }

    pub(crate) fn would_deny(&self, meta: &MetadataState, action: Action, on: Resource<'_>) {
        let exists =
            |name: &str| meta.topics.contains_key(name) || meta.subscriptions.contains_key(name);
        let namespace = on.split().filter(|_| on.name().is_some_and(exists)).map_or("", |n| n.0);
        let mut known = self.namespaces.lock();
        if known.len() < NAMESPACES_MAX {
            known.insert(namespace.to_owned());
        }
        let namespace = if known.contains(namespace) { namespace } else { "" };
        self.would_deny.with_label_values(&[namespace, namespace, &action.to_string()]).inc();
    }
}
