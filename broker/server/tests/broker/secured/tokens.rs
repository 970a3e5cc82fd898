//! Issuers of tokens, and channels whose calls carry a credential.

use super::{Secured, now_ms};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};
use weir_proto::v1;
use weir_proto::v1::security_client::SecurityClient;
use weir_security::jwt::{Claims, Signer};

pub(crate) const AUDIENCE: &str = "weir.dev/weir/default";

/// A channel whose calls carry the metadata `authorization`, unless that is empty.
pub(crate) type Caller = InterceptedService<Channel, Authorization>;

#[derive(Clone)]
pub(crate) struct Authorization(String);

impl Interceptor for Authorization {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if !self.0.is_empty() {
            request.metadata_mut().insert("authorization", self.0.parse().unwrap());
        }
        Ok(request)
    }
}

pub(crate) fn caller(channel: &Channel, authorization: &str) -> Caller {
    InterceptedService::new(channel.clone(), Authorization(authorization.to_owned()))
}

pub(crate) fn bearer(channel: &Channel, token: &str) -> Caller {
    caller(channel, &format!("Bearer {token}"))
}

/// An issuer with its private key.
pub(crate) struct Tokens {
    pub(crate) signer: Signer,
    pub(crate) issuer: v1::Issuer,
}

impl Tokens {
    /// Creates an issuer that no broker knows yet.
    pub(crate) fn new(name: &str, kind: v1::IssuerKind) -> Self {
        let signer = Signer::generate();
        let issuer = v1::Issuer {
            name: name.into(),
            kind: kind.into(),
            issuer: format!("https://{name}"),
            audiences: vec![AUDIENCE.into()],
            keys: vec![v1::IssuerKey { jwk: signer.key().jwk, until_ms: None }],
            groups_claim: if kind == v1::IssuerKind::Oidc { "groups" } else { "" }.into(),
            ..Default::default()
        };
        Self { signer, issuer }
    }

    /// Applies the issuer of a broker's own Kubernetes.
    pub(crate) async fn kubernetes(broker: &Secured) -> Self {
        let tokens = Self::new("kubernetes", v1::IssuerKind::Kubernetes);
        tokens.apply(broker).await;
        tokens
    }

    pub(crate) async fn apply(&self, broker: &Secured) {
        let mut security = SecurityClient::new(broker.operator().await);
        security.apply_issuer(self.issuer.clone()).await.unwrap();
    }

    /// Claims that are valid from an hour ago until this many seconds from now.
    pub(crate) fn claims(&self, seconds: i64) -> Claims<'_> {
        Claims {
            issuer: &self.issuer.issuer,
            audience: AUDIENCE,
            issued_ms: now_ms() - 3_600_000,
            expires_ms: now_ms().saturating_add_signed(seconds * 1_000),
        }
    }

    /// A token of an hour for a ServiceAccount with the uid `NAMESPACE-NAME`.
    pub(crate) fn account(&self, namespace: &str, name: &str) -> String {
        self.account_for(namespace, name, 3_600)
    }

    pub(crate) fn account_for(&self, namespace: &str, name: &str, seconds: i64) -> String {
        let uid = format!("{namespace}-{name}");
        self.signer.sign(&self.claims(seconds).service_account(namespace, name, &uid))
    }
}
