//! The state of one call. The other modules add its methods.

use crate::paths::{SUBSCRIPTIONS, TOPICS};
use crate::refusal::{Result, refuse};
use prost::Message;
use std::ops::Deref;
use std::sync::Arc;
use tonic::Request;
use weir_engine::Broker;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::{Answers, Connection};
use weir_engine::model::{Subscription, Topic};
use weir_gateway::Gateway;
use weir_rpc::response::{EncodedResponse, wire_bytes};
use weir_security::{Action, Session};

/// An authenticated call.
#[derive(Clone)]
pub(crate) struct PubsubCall {
    pub(crate) gateway: Gateway,
    pub(crate) session: Session,
    pub(crate) connection: Arc<Connection>,
}

impl Deref for PubsubCall {
    type Target = Broker;

    fn deref(&self) -> &Broker {
        self.gateway.broker()
    }
}

impl PubsubCall {
    /// Takes the session of a request. The gateway charges its quotas.
    pub(crate) fn begin<T>(gateway: &Gateway, request: Request<T>) -> Result<(Self, T)> {
        let (_, mut extensions, request) = request.into_parts();
        let Some((session, connection)) = extensions.remove::<Session>().zip(extensions.remove())
        else {
            return refuse(ErrorKind::Unauthenticated, "the call has no session");
        };
        Ok((Self { gateway: gateway.clone(), session, connection }, request))
    }

    /// Returns the visible topic at a path, even if another broker has only just created it.
    pub(crate) async fn topic(&self, intent: Action, path: &str) -> Result<Topic> {
        let name = TOPICS.name(path)?;
        Ok(self.once_known(|| self.visible_topic(&self.session, intent, &name)).await?)
    }

    /// As [`Self::topic`], for a subscription whose topic was not deleted.
    pub(crate) async fn subscription(&self, intent: Action, path: &str) -> Result<Subscription> {
        let name = SUBSCRIPTIONS.name(path)?;
        Ok(self.once_known(|| self.with_topic(intent, &name)).await?)
    }

    /// Returns a visible subscription whose topic was not deleted.
    pub(crate) fn with_topic(
        &self,
        intent: Action,
        name: &str,
    ) -> std::result::Result<Subscription, Error> {
        let found = self.visible_subscription(&self.session, intent, name)?;
        if found.spec.topic.is_empty() {
            let text = format!("the topic of {name} was deleted; delete the subscription");
            return Err(Error::new(ErrorKind::UnknownTopic, text));
        }
        Ok(found)
    }

    /// Memory budget for delivered messages.
    pub(crate) fn answers(&self) -> Answers {
        self.budget().answers(self.connection.clone())
    }

    /// Encodes an answer without messages, within the memory budget.
    pub(crate) async fn encode(&self, answer: &impl Message) -> EncodedResponse {
        let budget = self.budget().outcomes(self.connection.clone());
        EncodedResponse::new(answer, budget.take(wire_bytes(answer)).await)
    }
}
