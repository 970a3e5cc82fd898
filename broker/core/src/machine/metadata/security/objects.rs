//! Policies, users, issuers and revocations. Commands and checkpoints contain them as protobuf
//! messages, so tags are stable. `Debug` leaves out all secrets.

use prost::Message as _;
use std::fmt::{self, Debug, Formatter};

/// What a rule allows. The numbers are those of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum RuleAction {
    /// Publish messages.
    Publish = 1,
    /// Read records by offset.
    Read = 2,
    /// Receive and acknowledge messages.
    Consume = 3,
    /// Move the position of a subscription.
    Seek = 4,
    /// See the object and its status.
    Describe = 5,
    /// Create, change or delete the object.
    Manage = 6,
}

/// Allows each of its subjects each of its actions on each of its objects.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Rule {
    /// Full names of principals, `group:NAME` or `namespace:NAME`.
    #[prost(string, repeated, tag = "1")]
    pub subjects: Vec<String>,
    /// See [`RuleAction`].
    #[prost(enumeration = "RuleAction", repeated, tag = "2")]
    pub actions: Vec<i32>,
    /// Names or patterns of topics, without a namespace.
    #[prost(string, repeated, tag = "3")]
    pub topics: Vec<String>,
    /// Names or patterns of subscriptions, without a namespace.
    #[prost(string, repeated, tag = "4")]
    pub subscriptions: Vec<String>,
    /// Beginnings of transactional ids, without a namespace; feature level 11.
    #[prost(string, repeated, tag = "5")]
    pub transactional_id_prefixes: Vec<String>,
    /// True if the rule does not allow server-named queues; feature level 11.
    #[prost(bool, tag = "6")]
    pub without_temporary_queues: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Rules {
    #[prost(message, repeated, tag = "1")]
    rules: Vec<Rule>,
}

/// Rules for the objects of one namespace.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Policy {
    /// Full name, `namespace/name`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// See [`Self::rules`]. Decoded rules need several times the memory, and a checkpoint would
    /// have to encode them again.
    #[prost(bytes = "vec", tag = "2")]
    pub encoded_rules: Vec<u8>,
    /// Uid of the resource that declares it; empty for the command line.
    #[prost(string, tag = "3")]
    pub owner_uid: String,
    /// Generation of that resource.
    #[prost(uint64, tag = "4")]
    pub generation: u64,
}

impl Policy {
    /// Creates a policy without an owner.
    pub fn new(name: impl Into<String>, rules: Vec<Rule>) -> Self {
        let encoded_rules = Rules { rules }.encode_to_vec();
        Self { name: name.into(), encoded_rules, ..Default::default() }
    }

    /// Decodes the rules. A malformed policy allows nothing.
    pub fn rules(&self) -> Vec<Rule> {
        Rules::decode(&self.encoded_rules[..]).unwrap_or_default().rules
    }
}

/// What a server stores of a password (RFC 5802).
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct Verifier {
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    #[prost(string, tag = "1")]
    pub mechanism: String,
    /// Salt, the same in all verifiers of one user and mechanism.
    #[prost(bytes = "vec", tag = "2")]
    pub salt: Vec<u8>,
    /// Iterations of PBKDF2, shared like the salt.
    #[prost(uint32, tag = "3")]
    pub iterations: u32,
    /// Key that verifies the proof of a client.
    #[prost(bytes = "vec", tag = "4")]
    pub stored_key: Vec<u8>,
    /// Key that signs the answer of the server.
    #[prost(bytes = "vec", tag = "5")]
    pub server_key: Vec<u8>,
    /// For a replaced password, the end of its validity, ms since the epoch.
    #[prost(uint64, optional, tag = "6")]
    pub until_ms: Option<u64>,
}

impl Debug for Verifier {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

/// A user with passwords.
#[derive(Clone, PartialEq, prost::Message)]
pub struct User {
    /// Full name, `namespace/name`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// One verifier for each mechanism and password.
    #[prost(message, repeated, tag = "2")]
    pub verifiers: Vec<Verifier>,
    /// Uid of the resource that declares it; empty for the command line.
    #[prost(string, tag = "3")]
    pub owner_uid: String,
    /// Generation of that resource. The verifiers may change within one generation.
    #[prost(uint64, tag = "4")]
    pub generation: u64,
}

/// Kind of an [`Issuer`]. The numbers are those of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum IssuerKind {
    /// No stored issuer has this kind.
    Unspecified = 0,
    /// The Kubernetes of the brokers.
    Kubernetes = 1,
    /// Another Kubernetes.
    OtherKubernetes = 2,
    /// An OpenID Connect provider.
    Oidc = 3,
}

/// A public key of an [`Issuer`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct IssuerKey {
    /// A JSON Web Key (RFC 7517) with a `kid`.
    #[prost(string, tag = "1")]
    pub jwk: String,
    /// For a key that the issuer no longer lists, the end of its validity, ms since the epoch.
    #[prost(uint64, optional, tag = "2")]
    pub until_ms: Option<u64>,
}

/// An issuer of JSON Web Tokens.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Issuer {
    /// A DNS label.
    #[prost(string, tag = "1")]
    pub name: String,
    /// See [`IssuerKind`].
    #[prost(enumeration = "IssuerKind", tag = "2")]
    pub kind: i32,
    /// Value of the claim `iss`.
    #[prost(string, tag = "3")]
    pub issuer: String,
    /// The claim `aud` must contain one of them.
    #[prost(string, repeated, tag = "4")]
    pub audiences: Vec<String>,
    /// Declared keys, or those that were fetched from `jwks_uri`.
    #[prost(message, repeated, tag = "5")]
    pub keys: Vec<IssuerKey>,
    /// HTTPS URL of the keys; empty if they are declared.
    #[prost(string, tag = "6")]
    pub jwks_uri: String,
    /// CAs of that URL, PEM; empty for those of the system.
    #[prost(string, tag = "7")]
    pub jwks_ca: String,
    /// For OIDC, the claim that names the subject; empty for `sub`.
    #[prost(string, tag = "8")]
    pub principal_claim: String,
    /// For OIDC, the claim that lists groups; empty for no groups.
    #[prost(string, tag = "9")]
    pub groups_claim: String,
    /// Time at which the issuer was last reachable, ms since the epoch.
    #[prost(uint64, tag = "10")]
    pub seen_ms: u64,
    /// Time for which expired tokens are accepted while the issuer is unreachable, ms.
    #[prost(uint64, tag = "11")]
    pub outage_grace_ms: u64,
}

/// The credentials that a [`Revocation`] refuses.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Oneof)]
pub enum Revoked {
    /// The tokens of the ServiceAccount with this uid.
    #[prost(string, tag = "1")]
    ServiceAccountUid(String),
    /// All credentials of the principal with this full name.
    #[prost(string, tag = "2")]
    Principal(String),
}

/// Refuses credentials that are otherwise valid.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Revocation {
    /// The credentials; a command without them is refused.
    #[prost(oneof = "Revoked", tags = "1, 2")]
    pub of: Option<Revoked>,
    /// End of the revocation, ms since the epoch.
    #[prost(uint64, tag = "3")]
    pub until_ms: u64,
    /// Time at which it was proposed, ms since the epoch.
    #[prost(uint64, tag = "4")]
    pub at_ms: u64,
}

/// A secret that all brokers of a cluster share. It never changes.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct ClusterKey {
    /// [`Self::BYTES`] random bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub secret: Vec<u8>,
}

impl ClusterKey {
    /// Length of the secret.
    pub const BYTES: usize = 32;
}

impl Debug for ClusterKey {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterKey").finish_non_exhaustive()
    }
}

/// Claims the next fetch of an issuer's keys, so that only one broker makes it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BeginKeyFetch {
    /// Name of the issuer.
    #[prost(string, tag = "1")]
    pub issuer: String,
    /// The command is refused unless the last fetch began at this time.
    #[prost(uint64, optional, tag = "2")]
    pub previous_ms: Option<u64>,
    /// Beginning of this fetch, ms since the epoch.
    #[prost(uint64, tag = "3")]
    pub begun_ms: u64,
}

/// Replaces the keys of an issuer with fetched ones.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetIssuerKeys {
    /// The issuer with the new keys. The command is refused if its URL or its CAs have changed.
    #[prost(message, required, tag = "1")]
    pub issuer: Issuer,
    /// Beginning of the fetch. The command is refused if another fetch has begun since.
    #[prost(uint64, tag = "2")]
    pub begun_ms: u64,
}
