//! Configurations of rustls for listeners and their clients.

use crate::certificate::Certificate;
use crate::error::Error;
use crate::identity::Identity;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig};
use std::sync::{Arc, LazyLock};

/// ALPN name of HTTP/2.
pub(crate) const HTTP2: &[u8] = b"h2";

/// The cryptography of all connections. It prefers AES-128-GCM, the fastest cipher.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = ring::default_provider();
        provider.cipher_suites.sort_by_key(|s| s.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        Arc::new(provider)
    });
    PROVIDER.clone()
}

/// Reads the CAs of a PEM bundle.
pub fn roots(bundle: &str) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in Certificate::parse_all(bundle)? {
        roots.add(certificate.der)?;
    }
    Ok(roots)
}

/// Verifies optional client certificates with a PEM bundle of CAs and revocation lists. A CA needs
/// no revocation list.
pub fn client_verifier(bundle: &str) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let lists: Result<Vec<_>, _> =
        CertificateRevocationListDer::pem_slice_iter(bundle.as_bytes()).collect();
    WebPkiClientVerifier::builder_with_provider(roots(bundle)?.into(), provider())
        .with_crls(lists.map_err(|error| Error::Bundle(error.to_string()))?)
        .allow_unknown_revocation_status()
        .allow_unauthenticated()
        .build()
        .map_err(|error| Error::Bundle(error.to_string()))
}

/// Configures a server for HTTP/2 over TLS 1.3. Sessions are not resumed, because a resumed session
/// skips the verification of the client's certificate.
pub fn server(
    identity: &Identity,
    clients: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(clients.unwrap_or_else(WebPkiClientVerifier::no_client_auth))
        .with_cert_resolver(resolver(identity)?);
    config.alpn_protocols = vec![HTTP2.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Configures a client for HTTP/2, with a client certificate if there is an `identity`.
pub fn client(roots: RootCertStore, identity: Option<&Identity>) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(resolver(identity)?),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![HTTP2.to_vec()];
    Ok(config)
}

pub(crate) fn resolver(identity: &Identity) -> Result<Arc<SingleCertAndKey>, Error> {
    Ok(Arc::new(identity.certified_key()?.into()))
}
