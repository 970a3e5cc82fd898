//! The connections of clients to this broker, as their sessions describe them.

use super::broker::Broker;
use crate::error::Error;
use std::collections::HashSet;
use std::sync::Arc;
use weir_security::{Action, Channel, Resource, Session};

impl Broker {
    /// Returns a session for each connection and principal whose name, principal or address contains
    /// `text`, at most `max`. Only administrators see other principals.
    pub async fn connections(
        &self,
        session: &Session,
        text: &str,
        max: usize,
    ) -> Result<Vec<Session>, Error> {
        self.engine.authorize(session, Action::Describe, Resource::Cluster)?;
        self.engine.quotas.admit_request(session).await?;
        let sees_all = self.engine.access.shows(session, Action::Administer, Resource::Cluster);

        let logins = self.authenticator.open_logins();
        let mut seen = HashSet::new();
        let listed = logins.iter().map(|login| &login.session).filter(|other| {
            !matches!(other.origin.channel, Channel::Internal(_))
                && (sees_all || other.principal.name == session.principal.name)
                && mentions(other, text)
                && seen.insert((Arc::as_ptr(&other.origin), other.principal.name.clone()))
        });
        Ok(listed.take(max).cloned().collect())
    }

    /// Returns the name of the broker to which the client of a session is connected.
    pub fn entry_broker(&self, session: &Session) -> String {
        let meta = self.engine.view.metadata();
        let own = meta.broker(self.id()).map(|broker| broker.name.as_str());
        session.via.as_deref().or(own).unwrap_or_default().to_owned()
    }
}

fn mentions(session: &Session, text: &str) -> bool {
    session.principal.name.contains(text)
        || session.client.name.get().is_some_and(|name| name.contains(text))
        || session.origin.peer.is_some_and(|address| address.to_string().contains(text))
}
