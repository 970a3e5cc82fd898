//! The security of a cluster in its status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the brokers report as loaded. If they differ, a field has the weakest value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct SecurityStatus {
    /// Number of brokers that use the newest settings and certificates.
    pub brokers_current: i32,
    /// Mode of authorization: `Enforce`, `Audit` or `Off`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization: Option<String>,
    /// Mutual TLS of the peer and admin ports: `Required`, or `Off`, `Accepted` and `Preferred`
    /// during a migration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal_tls: Option<String>,
    /// Earliest expiry of the brokers' internal certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal_not_after: Option<Time>,
    /// Listeners that accept connections.
    pub listeners: Vec<ListenerStatus>,
    /// CAs that are being replaced.
    pub rotation: Vec<RotationStatus>,
}

/// A listener as the brokers report it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerStatus {
    /// Name of the listener.
    pub name: String,
    /// Port of the listener.
    pub port: i32,
    /// Number of brokers that serve it.
    pub brokers: i32,
    /// `Required`, `Optional` or `Off`.
    pub tls: String,
    /// Accepted kinds of credentials.
    pub authentication: Vec<String>,
    /// SHA-256 of the certificate that expires first, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// Expiry of that certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Time>,
}

/// A CA that is being replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotationStatus {
    /// `internal`, `serving`, or `listener/NAME` for the CA of a `secretRef` or an `issuerRef`.
    pub ca: String,
    /// `Announce`, `Reissue`, `Drain` or `Forget`.
    pub phase: String,
    /// What must happen before the next phase.
    pub waits_for: String,
}
