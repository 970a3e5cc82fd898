//! What all methods know about their caller, and the checks that they share.

use crate::clients::{ClientKey, Clients};
use crate::refusal::{self, MqError};
use crate::time;
use crate::v2::{self, Code};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;
use tonic::metadata::MetadataMap;
use weir_engine::Broker;
use weir_engine::memory::budget::{Answers, Connection};
use weir_gateway::Gateway;
use weir_rpc::api::InnerCode;
use weir_rpc::names::Names;
use weir_security::Session;

/// Limit of the messages in an answer, as in RocketMQ.
pub(crate) const BATCH_MAX: i32 = 32;
/// Limit of the messages or acknowledgements in a request.
const ENTRIES_MAX: usize = 1_000;
/// Longest wait for messages. A longer one is shortened.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// One call of a client.
pub(crate) struct MqCall {
    pub(crate) gateway: Gateway,
    pub(crate) clients: Clients,
    pub(crate) session: Session,
    pub(crate) connection: Arc<Connection>,
    pub(crate) metadata: MetadataMap,
    pub(crate) code: InnerCode,
}

/// Returns a hash that is equal on all brokers of one version.
pub(crate) fn hash(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(text)
}

pub(crate) fn check_entries(count: usize) -> Result<(), MqError> {
    if (1..=ENTRIES_MAX).contains(&count) {
        return Ok(());
    }
    Err(MqError::new(Code::BadRequest, format!("send 1 to {ENTRIES_MAX} entries in a request")))
}

/// Returns how long a call may wait for messages.
pub(crate) fn wait(wanted: Option<prost_types::Duration>) -> Result<Duration, MqError> {
    let negative = || MqError::new(Code::IllegalPollingTime, "the polling time is negative");
    Ok(time::span(wanted).ok_or_else(negative)?.min(WAIT_MAX))
}

impl MqCall {
    pub(crate) fn broker(&self) -> &Broker {
        self.gateway.broker()
    }

    pub(crate) fn answers(&self) -> Answers {
        self.broker().budget().answers(self.connection.clone())
    }

    pub(crate) fn header(&self, name: &'static str) -> &str {
        self.metadata.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub(crate) fn client(&self) -> ClientKey {
        let id = hash(self.header("x-mq-client-id"));
        ClientKey { principal: self.session.principal.name.clone(), id }
    }

    /// Charges the call to the quota of requests. The returned session is not charged again.
    pub(crate) async fn admit(&self) -> Result<Session, MqError> {
        Ok(self.broker().quotas().admit_request(&self.session).await?)
    }

    /// Returns the full name of a resource, or refuses it with `code`.
    pub(crate) fn name(&self, of: &Option<v2::Resource>, code: Code) -> Result<String, MqError> {
        let of = of.as_ref().ok_or_else(|| MqError::new(code, "the name is missing"))?;
        // Some clients leave the namespace out of some requests.
        let given = [&of.resource_namespace, self.header("x-mq-namespace")];
        let namespace = given.into_iter().find(|text| !text.is_empty());
        let names = Names(namespace.unwrap_or(&self.session.namespace));
        names.foreign(&of.name).map_err(|error| MqError { code, error })
    }

    pub(crate) fn topic(&self, topic: &Option<v2::Resource>) -> Result<String, MqError> {
        self.name(topic, Code::IllegalTopic)
    }

    /// Counts a refusal, and returns its status.
    pub(crate) fn refuse(&self, refusal: impl Into<MqError>) -> Option<v2::Status> {
        let MqError { code, error } = refusal.into();
        self.code.0.get_or_init(|| code.as_str_name());
        self.broker().metrics().rejected.with_label_values(&[error.kind.reason()]).inc();
        refusal::status(code, error.shortened().message)
    }

    pub(crate) fn status<T>(&self, of: Result<T, impl Into<MqError>>) -> Option<v2::Status> {
        of.map_or_else(|refusal| self.refuse(refusal), |_| refusal::ok())
    }
}
