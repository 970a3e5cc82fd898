//! Beginning, renewal and end of sessions. Open sessions are checked by the rules for new calls, so
//! every change that refuses a credential also ends its sessions.

use super::trust::Cause;
use super::{Authenticator, now_ms};
use crate::auth::audit::{Event, Kind, Outcome};
use crate::auth::login::{Identity, Login, Proof, State};
use crate::error::{Error, ErrorKind};
use crate::runtime::clock;
use std::sync::Arc;
use std::time::Duration;
use weir_security::{Session, jwt};

/// Interval between two checks of all sessions.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Sessions that are checked before other tasks may run.
const CHECKED_AT_ONCE: usize = 256;

impl Authenticator {
    /// Ends the sessions whose credentials are no longer valid. Never returns.
    pub async fn supervise(self: Arc<Self>) {
        loop {
            clock::pause(CHECK_EVERY).await;
            for logins in self.logins.open().chunks(CHECKED_AT_ONCE) {
                logins.iter().for_each(|login| self.review(login));
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns the sessions that are in use.
    pub(crate) fn open_logins(&self) -> Vec<Arc<Login>> {
        self.logins.open()
    }

    /// Returns the end of a session's credential, ms since the epoch; `None` if it does not expire.
    pub fn until_ms(&self, login: &Login) -> Option<u64> {
        match &*login.identity() {
            Identity { proof: Proof::Token(token), .. } => Some(token.expires_ms),
            identity => self.trust().check_proof(identity, now_ms()).unwrap_or(Some(now_ms())),
        }
    }

    /// Gives the caller's credential to the sessions with these ids, and returns the ids of those
    /// that continue with it. A session ends if the credential lacks one of its groups. Fails with
    /// `OtherPrincipal`, and changes nothing, if a session is not the caller's.
    pub fn renew(&self, caller: &Login, ids: Vec<String>) -> Result<Vec<String>, Error> {
        let identity = caller.identity();
        let trust = self.trust();
        let found = ids.into_iter().filter_map(|id| Some((self.logins.find(&id)?, id)));
        let found: Vec<_> = found.collect();
        if found.iter().any(|(login, _)| login.session.principal.name != identity.principal.name) {
            self.record(&caller.session, "renew", Outcome::Deny, Cause::OtherPrincipal);
            let text = "a session belongs to another principal; reopen its streams";
            return Err(Error::new(ErrorKind::OtherPrincipal, text));
        }
        let mut renewed = Vec::new();
        for (login, id) in found {
            let Session { principal, origin, .. } = &login.session;
            if !principal.groups.iter().all(|group| identity.principal.groups.contains(group)) {
                self.end(&login, Cause::FewerGroups);
            } else if trust.check(&identity, origin, now_ms()).is_ok() {
                let mut state = login.state.lock();
                state.is_renewed |= !Arc::ptr_eq(&state.identity, &identity);
                state.identity = identity.clone();
                renewed.push(id);
            }
        }
        if trust.settings.audit_sessions && !renewed.is_empty() {
            self.record(&caller.session, "renew", Outcome::Allow, "");
        }
        Ok(renewed)
    }

    /// Returns the session of a verified credential. That is its `last` one on the connection,
    /// unless changed rules have made it another caller.
    pub(super) fn continue_or_begin(
        &self,
        last: Option<Arc<Login>>,
        session: Session,
        identity: Arc<Identity>,
    ) -> Arc<Login> {
        if let Some(last) = &last
            && last.session.principal == session.principal
            && last.session.namespace == session.namespace
            && let state @ State { is_renewed: false, .. } = &mut *last.state.lock()
        {
            state.identity = identity;
            return last.clone();
        }
        let mechanism = identity.mechanism;
        let login = self.logins.begin(session, identity);
        self.review(&login);
        if let Some(mechanism) = mechanism.filter(|_| !login.state.lock().is_in_grace) {
            self.engine.metrics.access.authenticated(mechanism, "ok");
            if self.engine.settings.borrow().audit_sessions {
                self.record(&login.session, "authenticate", Outcome::Allow, "");
            }
        }
        login
    }

    /// Ends a session that is not valid, and records when one begins to need the outage grace.
    fn review(&self, login: &Login) {
        // in this order, so that the rules are not older than the credential
        let identity = login.identity();
        let trust = self.trust();
        let now_ms = now_ms();
        let is_in_grace = match trust.check(&identity, &login.session.origin, now_ms) {
            Ok(until_ms) => until_ms.is_some_and(|until_ms| until_ms <= now_ms),
            Err(cause) => return self.end(login, cause),
        };
        let was_in_grace = std::mem::replace(&mut login.state.lock().is_in_grace, is_in_grace);
        if let Some(mechanism) = identity.mechanism.filter(|_| is_in_grace && !was_in_grace) {
            self.engine.metrics.access.authenticated(mechanism, "grace");
            self.record(&login.session, "authenticate", Outcome::Allow, "grace");
        }
    }

    fn end(&self, login: &Login, cause: Cause) {
        self.record(&login.session, "continue", Outcome::Deny, cause);
        // clients reopen the streams of an expired session
        let (kind, why) = match cause {
            Cause::Token(jwt::Refusal::Expired)
            | Cause::CertificateExpired
            | Cause::PasswordReplaced
            | Cause::Missing
            | Cause::Unverified
            | Cause::FewerGroups => (ErrorKind::Expired, "has expired"),
            _ => (ErrorKind::Revoked, "was revoked"),
        };
        let text = format!("the session {why}; call again with a valid credential");
        login.end_with(Error::new(kind, text));
    }

    fn record(&self, session: &Session, action: &str, outcome: Outcome, reason: impl ToString) {
        let action = action.to_owned();
        let reason = reason.to_string();
        let event = Event { action, reason, ..Event::new(Kind::Authn, outcome).by(session) };
        self.engine.metrics.audit.record(event);
    }
}
