//! The settings that the engine and the listeners apply.

use crate::balancing::Balancing;
use crate::declare::{Declare, TopicDefaults};
use crate::kafka::Kafka;
use crate::network::{ClientCertificates, Internal, Listener, Push, TlsMode};
use crate::quotas::Quotas;
use weir_security::{Authorization, AuthorizationMode, DEFAULT_LISTENER, Mechanism};

/// Default of [`EngineSettings::metrics_topics_max`].
pub const METRICS_TOPICS_MAX: u32 = 1_000;

/// The part of `broker.yaml` that the engine and the listeners apply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)] // `weir_settings_file::Settings` describes the fields with the same names
pub struct EngineSettings {
    pub internal: Option<Internal>,
    pub listeners: Vec<Listener>,
    pub client_certificates: Option<ClientCertificates>,
    pub authorization: Authorization,
    pub quotas: Quotas,
    pub push: Push,
    pub audit_sessions: bool,
    pub declare: Declare,
    pub topic_defaults: TopicDefaults,
    pub metrics_topics_max: Option<u32>,
    pub kafka: Kafka,
    pub balancing: Balancing,
    /// The URL of the cluster's archive, if it has one.
    pub archive_url: Option<String>,
    /// Whether the file has the section `standby`.
    pub is_standby: bool,
}

impl EngineSettings {
    /// Settings without TLS, authentication and authorization.
    pub fn open() -> Self {
        let listener = Listener {
            name: DEFAULT_LISTENER.to_owned(),
            tls: TlsMode::Off,
            authentication: vec![Mechanism::Anonymous],
            ..Default::default()
        };
        Self {
            listeners: vec![listener],
            authorization: Authorization { mode: AuthorizationMode::Off, ..Default::default() },
            push: Push { unrestricted: true, ..Default::default() },
            ..Default::default()
        }
    }

    /// Finds a listener by its name.
    pub fn listener(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.name == name)
    }
}
