//! An open connection of a queue protocol, with the names that it uses and the queues that it owns.

use crate::activemq::QUALIFIER;
use crate::arguments::{QueueArguments, full_name};
use crate::publisher::Publisher;
use crate::transaction_ids::TransactionIds;
use std::sync::Arc;
use std::task::Poll;
use weir_engine::Broker;
use weir_engine::auth::authenticate::Credential;
use weir_engine::auth::login::Login;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::{Answers, Connection};
use weir_engine::model::Binding;
use weir_engine::queues::{FoundQueue, Ownership, Queues};
use weir_gateway::Gateway;
use weir_proto::names;
use weir_records::Record;
use weir_security::{Action, PrincipalKind, Session};

/// Returns true for an error that says that a queue no longer exists.
pub fn is_deletion(error: &Error) -> bool {
    use ErrorKind::*;
    matches!(
        error.kind,
        UnknownSubscription
            | UnknownTopic
            | SubscriptionExpired
            | SubscriptionRecreated
            | TopicRecreated
    )
}

/// Returns true for an error after which a consumer's client should connect to another broker.
pub fn needs_other_broker(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::Stopping | ErrorKind::NotReady)
}

/// Returns the name by which messages may call their publisher. `user` is the name that came with
/// the credential. Beside a token or a certificate, it proves nothing.
pub fn publisher_name(login: &Login, credential: Credential<'_>, user: Option<&str>) -> String {
    let principal = &login.session.principal;
    let is_named = matches!(credential, Credential::Password(..))
        || principal.kind == PrincipalKind::Anonymous;
    user.filter(|_| is_named).unwrap_or(&principal.name).to_owned()
}

/// The state of a connection that all queue protocols have in common.
pub struct QueueClient {
    /// The gateway of its broker.
    pub gateway: Gateway,
    /// Its session.
    pub session: Session,
    /// The namespace of its names.
    pub namespace: String,
    /// Its share of the memory for deliveries.
    pub answers: Answers,
    /// Its temporary queues.
    pub ownership: Ownership,
    /// Publishes its messages in order.
    pub publisher: Publisher,
    /// Whether the broker knows all declarations from before the last read. The listener clears it.
    pub is_caught_up: bool,
    pub(crate) transaction_ids: Arc<TransactionIds>,
    login: Arc<Login>,
}

impl QueueClient {
    /// Admits a connection whose client has logged in. Without a virtual host, it has the namespace
    /// of its session.
    pub fn open(
        gateway: &Gateway,
        transaction_ids: &Arc<TransactionIds>,
        connection: &Arc<Connection>,
        login: Arc<Login>,
        virtual_host: Option<&str>,
    ) -> Result<Self, Error> {
        let (broker, session) = (gateway.broker(), login.session.clone());
        let namespace = names::namespace_of_virtual_host(virtual_host.unwrap_or("/"))
            .and_then(|named| named.map_or_else(|| names::part(&session.namespace), Ok))
            .map_err(|why| Error::new(ErrorKind::InvalidName, why))?;

        broker.quotas().count_connection(&session, connection)?;
        session.client.virtual_host.get_or_init(|| weir_security::OpenVirtualHost {
            namespace: namespace.clone(),
            opened_ms: weir_records::now_ms(),
        });
        Ok(Self {
            gateway: gateway.clone(),
            publisher: Publisher::new(gateway, &session, &namespace),
            ownership: broker.queues.open()?,
            answers: broker.budget().answers(connection.clone()),
            transaction_ids: transaction_ids.clone(),
            is_caught_up: false,
            session,
            namespace,
            login,
        })
    }

    /// Its broker.
    pub fn broker(&self) -> &Broker {
        self.gateway.broker()
    }

    /// The queues of the cluster.
    pub fn queues(&self) -> &Queues {
        &self.broker().queues
    }

    /// Waits until its session ends.
    pub fn logged_out(&self) -> impl Future<Output = Error> + use<> {
        let mut session = self.login.end();
        std::future::poll_fn(move |task| match session.guard(task, |_| Poll::<()>::Pending) {
            Poll::Ready(Err(why)) => Poll::Ready(why),
            _ => Poll::Pending,
        })
    }

    /// Must precede the lookup of a name.
    pub async fn catch_up(&mut self) -> Result<(), Error> {
        if !self.is_caught_up {
            self.queues().catch_up().await?;
            self.is_caught_up = true;
        }
        Ok(())
    }

    /// Returns the full name of a queue or an exchange. That of the default exchange is empty.
    pub fn full_name(&self, name: &str) -> Result<String, Error> {
        full_name(&self.namespace, name)
    }

    /// Finds a queue for an action, as [`Queues::find`] does.
    pub async fn find(&self, action: Action, name: &str) -> Result<Option<FoundQueue>, Error> {
        self.queues().find(&self.session, &self.ownership, action, &self.full_name(name)?).await
    }

    /// As [`Self::find`], for a queue that must exist.
    pub async fn require(&self, action: Action, name: &str) -> Result<FoundQueue, Error> {
        self.find(action, name).await?.ok_or_else(|| {
            let text = format!("queue {name} does not exist in namespace {}", self.namespace);
            Error::new(ErrorKind::UnknownSubscription, text)
        })
    }

    /// Creates a queue, unless it exists. `selector` selects the messages that it keeps.
    pub async fn declare(
        &self,
        name: &str,
        arguments: &QueueArguments,
        selector: &str,
    ) -> Result<(), Error> {
        weir_engine::subscribe::selector::Selector::check(selector)?;
        self.broker().quotas().admit_request(&self.session).await?;
        let mut spec = arguments.spec(&self.full_name(name)?)?;
        spec.subscription.selector = selector.to_owned();
        self.queues().declare(&self.session, &self.ownership, spec).await?;

        if let Some((argument, needed)) = arguments.ineffective() {
            self.warn(
                argument,
                format_args!("{argument} of queue {name} has no effect without {needed}"),
            );
        }
        if name.contains(QUALIFIER) {
            let text = format!(
                "queue {name} is an ordinary queue, because the fully qualified names of Artemis \
                 are not offered; to read a topic, use a shared subscription"
            );
            self.warn(QUALIFIER, text);
        }
        Ok(())
    }

    /// Logs that a request is accepted without its full effect, unless `subject` was logged lately.
    pub fn warn(&self, subject: &'static str, what: impl std::fmt::Display) {
        let Session { origin, principal, .. } = &self.session;
        if self.broker().metrics().log_limiter.admit(origin.protocol, subject) {
            tracing::warn!(%principal, "{}", what.to_string().escape_debug());
        }
    }

    /// Routes the messages of an exchange that match a key to a queue.
    pub async fn bind(&self, queue: &str, exchange: &str, key: &str) -> Result<(), Error> {
        let binding = self.binding(queue, exchange, key)?;
        self.queues().set_binding(&self.session, &self.ownership, binding, true).await
    }

    pub(crate) fn binding(&self, queue: &str, exchange: &str, key: &str) -> Result<Binding, Error> {
        Ok(Binding {
            source: self.full_name(exchange)?,
            key: key.to_owned(),
            destination: self.full_name(queue)?,
            ..Default::default()
        })
    }

    /// Deletes a queue with its messages, if it exists.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        match self.find(Action::Manage, name).await? {
            Some(queue) => self.queues().delete(&self.session, &queue).await,
            None => Ok(()),
        }
    }

    /// Passes a reply to an inbox. Fails only if the client may not do that; as in RabbitMQ, a
    /// reply that does not arrive is dropped.
    pub async fn reply(&self, inbox: String, reply: Record) -> Result<(), Error> {
        match self.broker().inboxes.reply(&self.session, inbox, reply).await {
            Err(error) if error.kind == ErrorKind::Denied => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes its temporary queues.
    pub async fn close(self) {
        Box::pin(self.gateway.broker().queues.release(self.ownership)).await;
    }
}
