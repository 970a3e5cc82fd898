//! Mutual TLS between the brokers and the operator of one cluster. A certificate must come from an
//! internal CA, and its SPIFFE id must name this cluster and a role. Host names are not compared,
//! because brokers are also reached through Services and at changing addresses.

use crate::certificate::Certificate;
use crate::config::{self, HTTP2, provider};
use crate::error::Error;
use crate::identity::{Identity, Leaf};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig,
    SignatureScheme,
};
use std::sync::Arc;
use std::time::Duration;

/// The holder of an internal certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// The broker with this name.
    Broker(String),
    /// The operator.
    Operator,
}

impl Role {
    /// Describes the certificate of this role in a cluster.
    pub fn leaf(&self, trust_domain: &str, lifetime: Duration) -> Leaf {
        let name = match self {
            Self::Broker(name) => format!("broker/{name}"),
            Self::Operator => "operator".to_owned(),
        };
        let uri = Some(format!("spiffe://{trust_domain}/{name}"));
        Leaf { name, hosts: Vec::new(), uri, lifetime }
    }

    /// Reads the role that a certificate names in a cluster. It does not verify the certificate.
    pub fn of(certificate: &Certificate, trust_domain: &str) -> Option<Self> {
        let [uri] = &certificate.uris[..] else { return None };
        match uri.strip_prefix("spiffe://")?.strip_prefix(trust_domain)? {
            "/operator" => Some(Self::Operator),
            path => path.strip_prefix("/broker/").map(|name| Self::Broker(name.to_owned())),
        }
    }
}

/// Roles that may be at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admits {
    /// The broker with this name.
    Broker(String),
    /// Any broker.
    Brokers,
    /// Any broker, and the operator.
    BrokersAndOperator,
}

/// What a broker or the operator needs for internal connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberIdentity {
    /// SPIFFE trust domain of the cluster.
    pub trust_domain: String,
    /// The internal CAs, PEM.
    pub bundle: String,
    /// Its own certificate and key.
    pub identity: Identity,
}

impl MemberIdentity {
    /// Returns the verifier of callers, with which open connections can be checked again.
    pub fn verifier(&self, admits: Admits) -> Result<Arc<Verifier>, Error> {
        let chains = config::client_verifier(&self.bundle)?;
        Ok(Arc::new(Verifier { chains, trust_domain: self.trust_domain.clone(), admits }))
    }

    /// Configures the peer port or the admin port. Other callers fail in the handshake.
    pub fn server(&self, admits: Admits) -> Result<ServerConfig, Error> {
        config::server(&self.identity, Some(self.verifier(admits)?))
    }

    /// Configures a connection to a broker.
    pub fn client(&self, admits: Admits) -> Result<ClientConfig, Error> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(admits)?)
            .with_client_cert_resolver(config::resolver(&self.identity)?);
        config.alpn_protocols = vec![HTTP2.to_vec()];
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

/// Verifies the chain and the role of the other end. Both ends have the same kind of certificate.
#[derive(Debug)]
pub struct Verifier {
    chains: Arc<dyn ClientCertVerifier>,
    trust_domain: String,
    admits: Admits,
}

/// Implements the methods that both traits of rustls have, by delegation.
macro_rules! verify_signatures {
    ($($method:ident),*) => {
        $(fn $method(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            self.chains.$method(message, certificate, signature)
        })*

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.chains.supported_verify_schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.chains.verify_client_cert(leaf, intermediates, now)?;
        let leaf = Certificate::from_der(leaf).map_err(|_| CertificateError::BadEncoding)?;
        match (&self.admits, Role::of(&leaf, &self.trust_domain)) {
            (Admits::Broker(wanted), Some(Role::Broker(name))) if *wanted == name => Ok(verified),
            (Admits::Brokers, Some(Role::Broker(_))) => Ok(verified),
            (Admits::BrokersAndOperator, Some(_)) => Ok(verified),
            _ => Err(CertificateError::NotValidForName.into()),
        }
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify_client_cert(leaf, intermediates, now).map(|_| ServerCertVerified::assertion())
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    async fn connects(client: ClientConfig, server: ServerConfig) -> bool {
        let (near, far) = tokio::io::duplex(1 << 16);
        let (connected, accepted) = tokio::join!(
            TlsConnector::from(Arc::new(client)).connect("any".try_into().unwrap(), near),
            TlsAcceptor::from(Arc::new(server)).accept(far)
        );
        connected.is_ok() && accepted.is_ok()
    }

    #[tokio::test]
    async fn only_the_intended_role_of_this_cluster_completes_a_handshake() {
        let (now_ms, day) = (UnixTime::now().as_secs() * 1_000, Duration::from_hours(24));
        let [ca, other_ca] = ["a", "b"].map(|name| Identity::authority(name, now_ms, day).unwrap());
        let member = |by: &Identity, domain, role: &Role| MemberIdentity {
            trust_domain: "a.weir".into(),
            bundle: ca.chain.clone(),
            identity: by.issue(&role.leaf(domain, day), now_ms).unwrap(),
        };
        let role = Role::Broker("b0".into());
        let broker = member(&ca, "a.weir", &role);
        let operator = member(&ca, "a.weir", &Role::Operator);
        let cases = [
            (&broker, Admits::Broker("b0".into()), true),
            (&broker, Admits::Broker("b1".into()), false),
            (&operator, Admits::BrokersAndOperator, true),
            (&operator, Admits::Brokers, false),
            (&member(&other_ca, "a.weir", &role), Admits::BrokersAndOperator, false),
            (&member(&ca, "a.weir.x", &role), Admits::BrokersAndOperator, false),
        ];
        for (other, admits, expected) in cases {
            let (client, server) = (other.client(Admits::Brokers), broker.server(admits.clone()));
            assert_eq!(connects(client.unwrap(), server.unwrap()).await, expected, "{admits:?}");
            let (client, server) = (broker.client(admits.clone()), other.server(Admits::Brokers));
            assert_eq!(connects(client.unwrap(), server.unwrap()).await, expected, "{admits:?}");
        }
        let mut anonymous = config::client(config::roots(&ca.chain).unwrap(), None).unwrap();
        anonymous.dangerous().set_certificate_verifier(broker.verifier(Admits::Brokers).unwrap());
        assert!(!connects(anonymous, broker.server(Admits::Brokers).unwrap()).await);
    }
}
