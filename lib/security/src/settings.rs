//! The file `broker.yaml`: the settings that a running broker reloads. The operator and
//! `weir serve` write it. Omitted fields have secure values; a broker without the file has
//! [`Settings::open`].

mod archive;
mod balancing;
mod check;
mod declare;
mod forms;
mod kafka;
mod protocols;
mod standby;
mod unused;

pub use archive::Archive;
pub use balancing::Balancing;
pub use declare::{Declare, DeclaredLimits, TopicDefaults};
pub use kafka::Kafka;
pub use protocols::{Protocol, ProtocolRow};
pub use standby::{Promotion, SOURCE_PREFIX, Standby, StandbySource};

use crate::action::Action;
use crate::principal::Subject;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// Name of the listener at the broker's `--client-listen` address.
pub const DEFAULT_LISTENER: &str = "grpc";
/// Name of the listener that serves `/metrics` instead of an API. While it exists, every scrape
/// needs one of its credentials, also at `--metrics-listen`.
pub const METRICS_LISTENER: &str = "metrics";
/// Default of [`Settings::metrics_topics_max`].
pub const METRICS_TOPICS_MAX: u32 = 1_000;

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

/// Returns true if a field can be omitted. Older brokers refuse fields that they do not know.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Settings {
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
            per_address: AddressLimits::any_rate(),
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

/// PEM files of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CertificateFiles {
    /// The certificate, followed by intermediate ones.
    pub chain: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// Mutual TLS between the brokers and the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Internal {
    /// Step of the migration to TLS.
    #[serde(default)]
    pub mode: InternalMode,
    /// SPIFFE trust domain that all certificates of this cluster name.
    pub trust_domain: String,
    /// PEM file of the internal CAs.
    pub bundle: PathBuf,
    /// Certificate of this broker.
    pub certificate: CertificateFiles,
}

/// Steps in which running brokers change to mutual TLS. All must take one before any takes the
/// next.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum InternalMode {
    /// Accepts connections with and without TLS, and connects without.
    Accepted,
    /// Accepts both, and connects with TLS.
    Preferred,
    /// Uses only TLS.
    #[default]
    Required,
}

/// A port for clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Listener {
    /// Unique name.
    pub name: String,
    /// Its protocol.
    pub protocol: Protocol,
    /// APIs of a gRPC listener. Default: `weir`.
    #[serde(skip_serializing_if = "is_default")]
    pub apis: Vec<Api>,
    /// Web pages that may use an HTTP listener.
    #[serde(skip_serializing_if = "is_default")]
    pub cors: Cors,
    /// Whether a Kafka listener creates a topic when a client asks for its metadata.
    #[serde(skip_serializing_if = "is_default")]
    pub auto_create_topics: bool,
    /// The topic that a ZMTP listener serves; required there.
    #[serde(skip_serializing_if = "is_default")]
    pub topic: Option<String>,
    /// Port at the IP address of `--client-listen`; 0 for a free one. Default: the port of
    /// `--client-listen`.
    pub port: Option<u16>,
    /// Replacements for `port`, by the name of the broker, for brokers that share a machine.
    #[serde(skip_serializing_if = "is_default")]
    pub ports: BTreeMap<String, u16>,
    /// `host:port` at which clients reach each broker, by its name. Default: `--advertise-host` and
    /// the port.
    pub advertise: BTreeMap<String, String>,
    /// Whether clients use TLS.
    pub tls: TlsMode,
    /// Certificate that clients see; required unless TLS is off.
    pub certificate: Option<CertificateFiles>,
    /// Accepted kinds of credentials.
    pub authentication: Vec<Mechanism>,
    /// Whether tokens and passwords are accepted without TLS.
    pub allow_plaintext_credentials: bool,
    /// Namespace of names without one. Default: that of the caller.
    pub namespace: Option<String>,
}

impl Listener {
    /// Returns true if clients may call this API here. An HTTP listener has `weir` as gRPC-Web.
    pub fn serves(&self, api: Api) -> bool {
        self.apis.contains(&api) || self.apis.is_empty() && api == Api::Weir
    }

    /// Returns true if Weir's own client can use it.
    pub fn is_native(&self) -> bool {
        self.protocol == Protocol::Grpc && self.serves(Api::Weir)
    }

    /// Returns true if it offers everything that an `earlier` version did, so that the connections
    /// of that version can stay.
    pub fn continues(&self, earlier: &Self) -> bool {
        self.protocol == earlier.protocol
            && self.topic == earlier.topic
            && Api::ALL.into_iter().all(|api| self.serves(api) || !earlier.serves(api))
            && earlier.cors.origins.iter().all(|origin| self.cors.origins.contains(origin))
    }
}

/// An API of a gRPC listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Api {
    /// `weir.v1`.
    Weir,
    /// `google.pubsub.v1`.
    Pubsub,
    /// `apache.rocketmq.v2`.
    Rocketmq,
}

impl Api {
    /// All APIs.
    pub const ALL: [Self; 3] = [Self::Weir, Self::Pubsub, Self::Rocketmq];

    /// Its name in settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Weir => "weir",
            Self::Pubsub => "pubsub",
            Self::Rocketmq => "rocketmq",
        }
    }
}

/// Web pages that may use an HTTP listener. The requests of all other pages are refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Cors {
    /// Exact origins, such as `https://shop.example.org`. There are no wildcards.
    #[schemars(length(max = 64))]
    #[schemars(inner(length(max = 300), regex(pattern = r"^https?://[-_.:a-z0-9\[\]]+$")))]
    pub origins: Vec<String>,
}

/// Limits of one IP address at the listeners of one broker. Raise them if a load balancer or
/// source NAT gives many clients the same address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct AddressLimits {
    /// New connections each second; 0 for no limit. Loopback addresses have no limit.
    #[schemars(range(max = 1_000_000))]
    pub connections_per_second: u32,
    /// Percentage of the broker's limit of connections.
    #[schemars(range(min = 1, max = 100))]
    pub share_percent: u32,
}

impl Default for AddressLimits {
    fn default() -> Self {
        Self { connections_per_second: 64, share_percent: 25 }
    }
}

impl AddressLimits {
    /// The default share, without a limit of new connections.
    pub fn any_rate() -> Self {
        Self { connections_per_second: 0, ..Self::default() }
    }
}

/// Whether the clients of a listener use TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TlsMode {
    /// All do.
    #[default]
    Required,
    /// Each client chooses, during a migration.
    Optional,
    /// None does.
    Off,
}

/// A kind of credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Mechanism {
    /// A token of a ServiceAccount.
    ServiceAccount,
    /// A token of an OpenID Connect issuer.
    Oidc,
    /// A client certificate.
    Certificate,
    /// The password of a StreamUser, proved with SCRAM.
    Scram,
    /// The password of a StreamUser, sent as it is.
    Plain,
    /// No credential.
    Anonymous,
}

impl Mechanism {
    /// Its name in settings, metrics and the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Self::ServiceAccount => "serviceAccount",
            Self::Oidc => "oidc",
            Self::Certificate => "certificate",
            Self::Scram => "scram",
            Self::Plain => "plain",
            Self::Anonymous => "anonymous",
        }
    }
}

/// Verification of client certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct ClientCertificates {
    /// PEM file of their CAs and of the revocation lists of these CAs.
    pub bundle: PathBuf,
    /// Rules for the principal of a certificate; the first that matches applies.
    pub mappings: Vec<CertificateMapping>,
}

/// Maps the subjects of client certificates to principals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct CertificateMapping {
    /// Regular expression for the whole subject, such as `CN=([a-z0-9-]+),OU=shop`.
    #[serde(rename = "match")]
    pub pattern: String,
    /// Name of the principal, such as `user:shop/$1`.
    pub principal: String,
}

/// Grants that need no AccessPolicy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Authorization {
    /// What happens to a request without a grant.
    pub mode: AuthorizationMode,
    /// What ServiceAccounts may do in their own namespace.
    pub same_namespace: Vec<Action>,
    /// Who may do everything.
    pub administrators: Vec<Subject>,
    /// The namespaces in which `sameNamespace` applies. Default: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<BTreeSet<String>>,
    /// Who may read the metrics with a credential, besides administrators.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub metrics_readers: Vec<Subject>,
}

/// What happens to a request without a grant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthorizationMode {
    /// It is refused.
    #[default]
    Enforce,
    /// It is served and recorded.
    Audit,
    /// It is served.
    Off,
}

/// Quotas of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Quotas {
    /// Quota of each principal.
    pub default: Quota,
    /// Quota that all principals of a namespace share.
    pub namespaces: BTreeMap<String, Quota>,
    /// Replacements for fields of `default`; the first whose subject contains a principal applies.
    #[serde(deserialize_with = "forms::overrides")]
    #[schemars(with = "Vec<forms::Override>")]
    pub overrides: Vec<(Subject, Quota)>,
    /// Limits of the objects that clients create in each namespace.
    #[serde(skip_serializing_if = "is_default")]
    pub declared: DeclaredLimits,
}

/// Limits of a principal or a namespace; `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Quota {
    /// Bytes published each second, such as `50Mi`.
    #[serde(deserialize_with = "forms::rate")]
    #[schemars(with = "Option<forms::Rate>")]
    pub publish_bytes_per_second: Option<u64>,
    /// Bytes read or delivered each second, such as `200Mi`.
    #[serde(deserialize_with = "forms::rate")]
    #[schemars(with = "Option<forms::Rate>")]
    pub read_bytes_per_second: Option<u64>,
    /// Calls that publish or read, each second, such as `5k`.
    #[serde(deserialize_with = "forms::rate")]
    #[schemars(with = "Option<forms::Rate>")]
    pub requests_per_second: Option<u64>,
    /// Connections to one broker.
    pub connections: Option<u64>,
    /// Open streams at one broker.
    pub streams: Option<u64>,
}

/// Endpoints to which subscriptions may push, besides the Services of their own namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Push {
    /// Hosts, or patterns such as `*.example.org`.
    pub allowed: Vec<String>,
    /// DNS domain of the Kubernetes cluster, such as `cluster.local`.
    pub cluster_domain: String,
    /// Allows every endpoint, also loopback addresses.
    pub unrestricted: bool,
}
