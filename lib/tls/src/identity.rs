//! Certificates with their private keys: issuing and checking.

use crate::certificate::Certificate;
use crate::error::Error;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use std::time::Duration;
use time::OffsetDateTime;

/// A certificate with its private key: that of a CA, a server or a client.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// The certificate, followed by intermediate ones, PEM.
    pub chain: String,
    /// The private key, PEM.
    pub key: String,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").field("chain", &self.chain).finish_non_exhaustive()
    }
}

/// Contents of a certificate for a server or a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leaf {
    /// Common name of its subject.
    pub name: String,
    /// DNS names, which may begin with `*.`, and IP addresses.
    pub hosts: Vec<String>,
    /// A SPIFFE id.
    pub uri: Option<String>,
    /// Time from now until it expires, unless its CA expires earlier.
    pub lifetime: Duration,
}

impl Identity {
    /// Certificates are valid from this long before they are issued, because clocks differ.
    pub const BACKDATED_MS: u64 = 3_600_000;

    /// Creates a CA with a new P-256 key. Its name gets a suffix, so that successive CAs differ.
    pub fn authority(name: &str, now_ms: u64, lifetime: Duration) -> Result<Self, Error> {
        let key = KeyPair::generate()?;
        let name = format!("{name} {}", hex::encode(&key.public_key_raw()[1..5]));
        let mut params = params(&name, Vec::new(), now_ms, end_ms(now_ms, lifetime))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(Self { chain: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    /// Issues a certificate with a new P-256 key; `self` is the CA. Fails if the CA is not valid.
    pub fn issue(&self, leaf: &Leaf, now_ms: u64) -> Result<Self, Error> {
        let own = self.check(&[], now_ms)?;
        let until_ms = end_ms(now_ms, leaf.lifetime).min(own.not_after_ms);
        let mut params = params(&leaf.name, leaf.hosts.clone(), now_ms, until_ms)?;
        if let Some(uri) = &leaf.uri {
            params.subject_alt_names.push(SanType::URI(uri.as_str().try_into()?));
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let issuer = Issuer::from_ca_cert_der(&own.der, KeyPair::from_pem(&self.key)?)?;
        let key = KeyPair::generate()?;
        Ok(Self { chain: params.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
    }

    /// Parses the first certificate of the chain.
    pub fn certificate(&self) -> Result<Certificate, Error> {
        Ok(Certificate::parse_all(&self.chain)?.swap_remove(0))
    }

    /// Checks the key, the dates, and that the certificate is valid for `hosts`, which have no
    /// wildcards. Returns the certificate.
    pub fn check(&self, hosts: &[String], now_ms: u64) -> Result<Certificate, Error> {
        self.certified_key()?;
        let mut chain = Certificate::parse_all(&self.chain)?;
        chain.iter().try_for_each(|certificate| certificate.check_dates(now_ms))?;
        let parsed = ParsedCertificate::try_from(&chain[0].der)?;
        let is_named = |host: &str| {
            ServerName::try_from(host)
                .is_ok_and(|name| rustls::client::verify_server_name(&parsed, &name).is_ok())
        };
        match hosts.iter().find(|host| !is_named(host)) {
            Some(host) => Err(Error::MissingName(host.clone())),
            None => Ok(chain.swap_remove(0)),
        }
    }

    /// Checks that the chain ends at a CA of the PEM `bundle`, and that the certificate outlives
    /// none of its issuers. Returns that CA.
    pub fn check_issuer(&self, bundle: &str) -> Result<Certificate, Error> {
        let chain = Certificate::parse_all(&self.chain)?;
        let bundle = Certificate::parse_all(bundle)?;
        let mut current = &chain[0];
        for _ in &chain {
            let root = current.issuer_in(&bundle);
            current =
                root.or_else(|| current.issuer_in(&chain[1..])).ok_or(Error::UnknownIssuer)?;
            if chain[0].not_after_ms > current.not_after_ms {
                return Err(Error::OutlivesIssuer(chain[0].subject.clone()));
            }
            if root.is_some() {
                return Ok(current.clone());
            }
        }
        Err(Error::UnknownIssuer)
    }

    pub(crate) fn certified_key(&self) -> Result<CertifiedKey, Error> {
        let chain = Certificate::parse_all(&self.chain)?.into_iter().map(|c| c.der).collect();
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).map_err(|_| Error::NoKey)?;
        let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(|_| Error::NoKey)?;
        let certified = CertifiedKey::new(chain, key);
        match certified.keys_match() {
            Ok(()) => Ok(certified),
            Err(rustls::Error::InconsistentKeys(_)) => Err(Error::KeyMismatch),
            Err(error) => Err(error.into()),
        }
    }
}

fn end_ms(now_ms: u64, lifetime: Duration) -> u64 {
    now_ms.saturating_add(lifetime.as_millis().try_into().unwrap_or(u64::MAX))
}

fn params(
    name: &str,
    hosts: Vec<String>,
    now_ms: u64,
    until_ms: u64,
) -> Result<CertificateParams, rcgen::Error> {
    let time = |ms: u64| {
        OffsetDateTime::from_unix_timestamp((ms / 1_000) as i64).map_err(|_| rcgen::Error::Time)
    };
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = time(now_ms.saturating_sub(Identity::BACKDATED_MS))?;
    params.not_after = time(until_ms)?;
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;
    const DAY: Duration = Duration::from_hours(24);

    fn issued(name: &str) -> (Identity, Identity) {
        let authority = Identity::authority("test", NOW_MS, DAY).unwrap();
        let hosts = vec!["*.weir.svc".into(), "127.0.0.1".into()];
        let leaf = Leaf { name: name.into(), hosts, uri: None, lifetime: 2 * DAY };
        (authority.issue(&leaf, NOW_MS).unwrap(), authority)
    }

    #[test]
    fn a_leaf_is_backdated_and_never_outlives_its_ca() {
        let (leaf, authority) = issued("a");
        let hosts = ["a.weir.svc".into(), "127.0.0.1".into()];
        let certificate = leaf.check(&hosts, NOW_MS - Identity::BACKDATED_MS).unwrap();
        let root = leaf.check_issuer(&authority.chain).unwrap();
        assert_eq!(certificate.not_after_ms, root.not_after_ms);
    }

    #[test]
    fn each_fault_of_a_certificate_is_named() {
        let ((leaf, _), (other, other_ca)) = (issued("a"), issued("b"));
        let check = |identity: Identity| identity.check(&[], NOW_MS).unwrap_err();
        assert!(matches!(check(Identity { key: other.key, ..leaf.clone() }), Error::KeyMismatch));
        assert!(matches!(check(Identity { key: "x".into(), ..leaf.clone() }), Error::NoKey));
        let empty = Identity { chain: String::new(), ..leaf.clone() };
        assert!(matches!(check(empty), Error::NoCertificate));
        assert!(matches!(leaf.check(&[], end_ms(NOW_MS + 1, DAY)), Err(Error::Expired(_))));
        assert!(matches!(leaf.check(&[], 0), Err(Error::NotYetValid(_))));
        assert!(matches!(leaf.check(&["weir.svc".into()], NOW_MS), Err(Error::MissingName(_))));
        assert!(matches!(leaf.check_issuer(&other_ca.chain), Err(Error::UnknownIssuer)));
    }

    #[test]
    fn a_common_name_cannot_pose_as_further_attributes() {
        let subject = issued("erp,OU=shop ").0.certificate().unwrap().subject;
        assert_eq!(subject, r"CN=erp\2COU\3Dshop\20");
    }
}
