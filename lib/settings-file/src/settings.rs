//! All sections of the file together.

use crate::archive::Archive;
use crate::standby::Standby;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_settings::{
    AddressLimits, Authorization, Balancing, ClientCertificates, Declare, EngineSettings, Internal,
    Kafka, Listener, Push, Quotas, TopicDefaults, is_default,
};

/// Contents of `broker.yaml`. Relative paths start at the folder of that file, and `{broker}` in a
/// path is replaced by the name of the broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Settings {
    /// Any text. The broker reports it once these settings and all their files are in use.
    pub revision: String,
    /// TLS of the peer port and the admin port. Without it they accept every caller.
    pub internal: Option<Internal>,
    /// Listeners for clients.
    pub listeners: Vec<Listener>,
    /// Limits of each client address, before authentication.
    pub per_address: AddressLimits,
    /// Which client certificates are accepted. Without it, clients are not asked for one.
    pub client_certificates: Option<ClientCertificates>,
    /// Grants that need no AccessPolicy, and whether grants are enforced.
    pub authorization: Authorization,
    /// Limits of throughput and connections.
    pub quotas: Quotas,
    /// Endpoints to which subscriptions may push.
    pub push: Push,
    /// Whether the audit log records successful authentications.
    pub audit_sessions: bool,
    /// Whether clients may create topics and subscriptions.
    #[serde(skip_serializing_if = "is_default")]
    pub declare: Declare,
    /// Values for topics that are created through an API without these fields.
    #[serde(skip_serializing_if = "is_default")]
    pub topic_defaults: TopicDefaults,
    /// Limit of the topics with metrics of their own. The least active of more topics share the
    /// label `topic="other"`. Default: 1000.
    #[serde(skip_serializing_if = "is_default")]
    pub metrics_topics_max: Option<u32>,
    /// Times of the transactions and consumer groups of Kafka's clients.
    #[serde(skip_serializing_if = "is_default")]
    pub kafka: Kafka,
    /// Moves of replicas between brokers. Give all brokers the same values.
    #[serde(skip_serializing_if = "is_default")]
    pub balancing: Balancing,
    /// The bucket to which the cluster is uploaded. Give all brokers the same values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<Archive>,
    /// Makes a cluster without topics follow an archive, and recover from it. It needs `archive`.
    /// Give all brokers the same values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<Standby>,
}

impl Settings {
    /// Settings without TLS, authentication and authorization.
    pub fn open() -> Self {
        let EngineSettings { listeners, authorization, push, .. } = EngineSettings::open();
        let per_address = AddressLimits::any_rate();
        Self { listeners, per_address, authorization, push, ..Default::default() }
    }

    /// Returns the part that the engine and the listeners apply.
    pub fn for_engine(&self) -> EngineSettings {
        // No field is omitted, so that a new one cannot be forgotten here.
        let Self {
            revision: _,
            per_address: _,
            internal,
            listeners,
            client_certificates,
            authorization,
            quotas,
            push,
            audit_sessions,
            declare,
            topic_defaults,
            metrics_topics_max,
            kafka,
            balancing,
            archive,
            standby,
        } = self.clone();
        EngineSettings {
            internal,
            listeners,
            client_certificates,
            authorization,
            quotas,
            push,
            audit_sessions,
            declare,
            topic_defaults,
            metrics_topics_max,
            kafka,
            balancing,
            archive_url: archive.map(|archive| archive.url),
            is_standby: standby.is_some(),
        }
    }

    /// Finds a listener by its name.
    pub fn listener(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.name == name)
    }
}
