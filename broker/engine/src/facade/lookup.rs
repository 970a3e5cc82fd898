//! Single topics and subscriptions, for protocols in which an object that the caller may not
//! describe does not exist.

use super::broker::Broker;
use crate::error::{Error, ErrorKind};
use crate::model::{Subscription, Topic};
use crate::runtime::readiness::why_not_ready;
use weir_security::{Action, Resource, Session};

impl Broker {
    /// Fails with [`ErrorKind::NotFound`] unless the session may describe an object, which need not
    /// exist. That is audited as a denial of `intent`. Success does not authorize `intent`.
    pub fn check_visible(
        &self,
        session: &Session,
        intent: Action,
        on: Resource<'_>,
    ) -> Result<(), Error> {
        if intent != Action::Describe && self.engine.access.shows(session, Action::Describe, on) {
            return Ok(());
        }
        self.engine.authorize(session, intent, on).map_err(|error| match error.kind {
            ErrorKind::Denied => Error { kind: ErrorKind::NotFound, ..error },
            _ => error,
        })
    }

    /// Returns a topic if it exists. Fails unless the session may manage it.
    pub fn managed_topic(&self, session: &Session, name: &str) -> Result<Option<Topic>, Error> {
        self.engine.authorize(session, Action::Manage, Resource::Topic(name))?;
        Ok(self.engine.view.metadata().topics.get(name).cloned())
    }

    /// Returns a topic if it exists and the session may manage it. Nothing is audited.
    pub fn topic_if_managed(&self, session: &Session, name: &str) -> Option<Topic> {
        let is_managed =
            |_: &_| self.engine.access.shows(session, Action::Manage, Resource::Topic(name));
        self.engine.view.metadata().topics.get(name).filter(is_managed).cloned()
    }

    /// As [`Self::managed_topic`]. The push configuration has secrets.
    pub fn managed_subscription(
        &self,
        session: &Session,
        name: &str,
    ) -> Result<Option<Subscription>, Error> {
        self.engine.authorize(session, Action::Manage, Resource::Subscription(name))?;
        Ok(self.engine.view.metadata().subscriptions.get(name).cloned())
    }

    /// Returns a subscription if it exists and the session may describe it. Nothing is audited.
    pub fn subscription_if_visible(&self, session: &Session, name: &str) -> Option<Subscription> {
        let on = Resource::Subscription(name);
        let is_visible = |_: &_| self.engine.access.shows(session, Action::Describe, on);
        self.engine.view.metadata().subscriptions.get(name).filter(is_visible).cloned()
    }

    /// Returns a topic after [`Self::check_visible`], or [`ErrorKind::UnknownTopic`].
    pub fn visible_topic(
        &self,
        session: &Session,
        intent: Action,
        name: &str,
    ) -> Result<Topic, Error> {
        self.check_visible(session, intent, Resource::Topic(name))?;
        let found = self.engine.view.metadata().topics.get(name).cloned();
        found.ok_or_else(|| self.engine.unknown_topic(name))
    }

    /// As [`Self::visible_topic`], but reports a missing topic also while a partition has no
    /// leader. Kafka's applications create their topics only after that answer.
    pub fn listed_topic(
        &self,
        session: &Session,
        intent: Action,
        name: &str,
    ) -> Result<Topic, Error> {
        self.check_visible(session, intent, Resource::Topic(name))?;
        let view = &self.engine.view;
        view.metadata().topics.get(name).cloned().ok_or_else(|| match why_not_ready(view) {
            Some(why) => Error::new(ErrorKind::NotReady, format!("broker not ready: {why}")),
            None => Error::new(ErrorKind::UnknownTopic, format!("topic {name} does not exist")),
        })
    }

    /// Returns a subscription after [`Self::check_visible`], or [`ErrorKind::UnknownSubscription`].
    /// Its push configuration has secrets.
    pub fn visible_subscription(
        &self,
        session: &Session,
        intent: Action,
        name: &str,
    ) -> Result<Subscription, Error> {
        self.check_visible(session, intent, Resource::Subscription(name))?;
        self.engine.view.metadata().subscriptions.get(name).cloned().ok_or_else(|| {
            let text = format!("subscription {name} does not exist");
            self.engine.not_found(ErrorKind::UnknownSubscription, text)
        })
    }
}
