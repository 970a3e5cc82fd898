//! Keeps the grants in force up to date with the settings and the replicated policies, and answers
//! questions about them. `access/` applies them to requests.

use crate::auth::access::Denial;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::facade::broker::Broker;
use crate::runtime::blocking::run_blocking;
use std::sync::Arc;
use std::time::{Duration, Instant};
use weir_core::machine::metadata::security::{self, Policy, RuleAction};
use weir_security::policy::{NAMES_MAX, PATTERN_NAMES, PolicyIndex, Rule};
use weir_security::settings::AuthorizationMode;
use weir_security::{Action, Principal, Resource, Session, Subject};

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
    let (view, mut seen) = (&engine.view, engine.view.metadata.subscribe());
    let (mut compiled, mut version) = (None, 0);
    loop {
        // a replica that is rebuilt passes through former versions, whose grants must not return
        let next = seen.wait_for(|meta| view.is_metadata_current() && meta.version > version);
        let Ok(meta) = next.await.map(|meta| meta.clone()) else { return };
        let (policies, begun) = (meta.security.policies.clone(), Instant::now());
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
fn rules(policy: &Policy) -> impl Iterator<Item = Rule> {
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
    };
    std::iter::once(policy).flat_map(Policy::rules).map(rule)
}

/// Answer to the question whether an action is allowed.
#[derive(Clone, Debug)]
pub struct Checked {
    /// The grant that allows it, as text.
    pub grant: Option<String>,
    /// The error that the request would get in the current mode.
    pub refusal: Option<Error>,
}

impl Broker {
    /// The mode of authorization that is in force.
    pub fn authorization_mode(&self) -> AuthorizationMode {
        self.engine.access.mode()
    }

    /// Version of the metadata up to which all policies are in force; 0 until they are loaded.
    pub fn policy_version(&self) -> u64 {
        *self.engine.access.policy_version.borrow()
    }

    /// Returns true while clients are refused because the policies are not loaded.
    pub fn awaits_policies(&self) -> bool {
        self.engine.access.awaits_policies()
    }

    /// Returns whether a principal may take an action. A question about another principal than the
    /// caller needs Manage on the object.
    pub async fn check_access(
        &self,
        session: &Session,
        principal: Principal,
        (action, on): (Action, Resource<'_>),
    ) -> Result<Checked, Error> {
        let access = &self.engine.access;
        access.is_stranger(session)?; // it may ask about itself, once the policies are loaded
        access.settle().await;
        if principal != session.principal {
            self.authorize_question(session, on)?;
        }
        let grant = access.grant(&principal, action, on);
        let caller = Session::new(principal, session.origin.clone());
        Ok(Checked { grant, refusal: access.check(&caller, action, on).err() })
    }

    /// Lists the subjects that may take an action, with their grants as text. The session needs
    /// Manage on the object.
    pub async fn who_can(
        &self,
        session: &Session,
        (action, on): (Action, Resource<'_>),
    ) -> Result<Vec<(Subject, String)>, Error> {
        self.engine.access.settle().await;
        self.authorize_question(session, on)?;
        let authorizer = self.engine.access.in_force().authorizer;
        let grants = authorizer.who_can(action, on).into_iter();
        Ok(grants.map(|(subject, grant)| (subject, grant.to_string())).collect())
    }

    /// Lists the requests without a grant since a time, in ms since the epoch. The second value is
    /// true if the list is incomplete. The session needs Administer.
    pub fn denials(&self, session: &Session, since_ms: u64) -> Result<(Vec<Denial>, bool), Error> {
        self.authorize_question(session, Resource::Cluster)?;
        Ok(self.engine.access.denials.since(since_ms))
    }

    /// Refuses a policy that, with those in force, lists too many names for one subject.
    pub(crate) fn check_cost(&self, policy: &Policy) -> Result<(), Error> {
        let (index, rules) =
            (self.engine.access.in_force().authorizer.policies, Vec::from_iter(rules(policy)));
        let Some(subject) = index.overloaded_subject(&policy.name, &rules) else { return Ok(()) };
        let text = format!(
            "the policies of the namespace list more than {NAMES_MAX} names for {subject}, where a \
             pattern counts as {PATTERN_NAMES}; use fewer and wider patterns"
        );
        Err(Error::new(ErrorKind::Invalid, text))
    }

    fn authorize_question(&self, session: &Session, about: Resource<'_>) -> Result<(), Error> {
        let action = if about.name().is_some() { Action::Manage } else { Action::Administer };
        self.engine.authorize(session, action, about)
    }
}
