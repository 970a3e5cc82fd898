//! Keeps the grants in force up to date with the settings and the replicated policies.
//! `access/` applies them to requests.

use crate::engine::Engine;
use crate::runtime::blocking::run_blocking;
use std::sync::Arc;
use std::time::{Duration, Instant};
use weir_core::machine::metadata::security::{self, Policy, RuleAction};
use weir_security::Action;
use weir_security::policy::{PolicyIndex, Rule};

/// Shortest and longest pause after a compilation, in which further changes are gathered.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// Applies all changes of grants. Never returns.
pub async fn follow(engine: Engine) {
    tokio::join!(follow_settings(&engine), follow_policies(&engine));
}

async fn follow_settings(engine: &Engine) {
    let mut settings = engine.settings.clone();
    while settings.changed().await.is_ok() {
        engine.access.set_settings(&settings.borrow_and_update());
    }
}

async fn follow_policies(engine: &Engine) {
    let view = &engine.view;
    let mut seen = engine.view.metadata.subscribe();
    let mut compiled = None;
    let mut version = 0;
    loop {
        // a replica that is rebuilt passes through former versions, whose grants must not return
        let next = seen.wait_for(|meta| view.is_metadata_current() && meta.version > version);
        let Ok(meta) = next.await.map(|meta| meta.clone()) else { return };
        let policies = meta.security.policies.clone();
        let begun = Instant::now();
        let is_changed =
            compiled.replace(policies.clone()).is_none_or(|old| !old.ptr_eq(&policies));
        if is_changed {
            let access = engine.access.clone();
            let work = move || {
                drop(access.set_policies(Arc::new(compile(policies.values().map(|p| &**p)))))
            };
            match run_blocking(work).await.map_err(|error| error.try_into_panic()) {
                Ok(()) => {}
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                Err(Err(_)) => std::future::pending().await, // the runtime is stopping
            }
        }
        version = meta.version;
        engine.access.policy_version.send_replace(version);
        if is_changed {
            tokio::time::sleep((3 * begun.elapsed()).clamp(PAUSE.0, PAUSE.1)).await;
        }
    }
}

/// Compiles replicated policies.
pub fn compile<'a>(policies: impl Iterator<Item = &'a Policy>) -> PolicyIndex {
    PolicyIndex::compile(policies.map(|policy| (&*policy.name, rules(policy))))
}

/// The rules of a policy. They are decoded only when the first one is read.
pub(crate) fn rules(policy: &Policy) -> impl Iterator<Item = Rule> {
    let action = |action| match action {
        RuleAction::Publish => Action::Publish,
        RuleAction::Read => Action::Read,
        RuleAction::Consume => Action::Consume,
        RuleAction::Seek => Action::Seek,
        RuleAction::Describe => Action::Describe,
        RuleAction::Manage => Action::Manage,
    };
    let rule = move |rule: security::Rule| Rule {
        actions: rule.actions().map(action).collect(),
        subjects: rule.subjects,
        topics: rule.topics,
        subscriptions: rule.subscriptions,
        transactional_id_prefixes: rule.transactional_id_prefixes,
        without_temporary_queues: rule.without_temporary_queues,
    };
    std::iter::once(policy).flat_map(Policy::rules).map(rule)
}
