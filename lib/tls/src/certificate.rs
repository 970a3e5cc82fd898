//! The fields of X.509 certificates that Weir uses.

use crate::error::Error;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::asn1_rs::ToDer as _;
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::prelude::{ASN1Time, AttributeTypeAndValue, GeneralName, X509Name};

/// A certificate that was parsed but not verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// Its encoding.
    pub der: CertificateDer<'static>,
    /// SHA-256 of the encoding, in lowercase hexadecimal.
    pub fingerprint: String,
    /// Distinguished name in the form of RFC 4514.
    pub subject: String,
    /// URIs among its alternative names.
    pub uris: Vec<String>,
    /// Beginning of its validity, ms since the epoch.
    pub not_before_ms: u64,
    /// End of its validity, ms since the epoch.
    pub not_after_ms: u64,
}

impl Certificate {
    /// Parses all certificates of a PEM text. Fails unless there is at least one.
    pub fn parse_all(pem: &str) -> Result<Vec<Self>, Error> {
        let all = CertificateDer::pem_slice_iter(pem.as_bytes())
            .map(|der| Self::from_der(&der.map_err(|_| Error::NoCertificate)?))
            .collect::<Result<Vec<_>, _>>()?;
        if all.is_empty() { Err(Error::NoCertificate) } else { Ok(all) }
    }

    /// Parses a certificate in DER.
    pub fn from_der(der: &[u8]) -> Result<Self, Error> {
        let (_, x509) =
            x509_parser::parse_x509_certificate(der).map_err(|_| Error::NoCertificate)?;
        let names = x509.subject_alternative_name().map_err(|_| Error::NoCertificate)?;
        let names = names.iter().flat_map(|extension| &extension.value.general_names);
        let uris = names.filter_map(|name| match name {
            GeneralName::URI(uri) => Some((*uri).to_owned()),
            _ => None,
        });
        let ms = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0) * 1_000;
        Ok(Self {
            der: der.to_vec().into(),
            fingerprint: hex::encode(ring::digest::digest(&ring::digest::SHA256, der)),
            subject: distinguished_name(x509.subject()),
            uris: uris.collect(),
            not_before_ms: ms(x509.validity().not_before),
            not_after_ms: ms(x509.validity().not_after),
        })
    }

    /// Finds the certificate whose key has signed this one.
    pub fn issuer_in<'a>(&self, candidates: &'a [Self]) -> Option<&'a Self> {
        let (_, own) = x509_parser::parse_x509_certificate(&self.der).ok()?;
        candidates.iter().find(|candidate| {
            x509_parser::parse_x509_certificate(&candidate.der).is_ok_and(|(_, issuer)| {
                own.issuer() == issuer.subject()
                    && own.verify_signature(Some(issuer.public_key())).is_ok()
            })
        })
    }

    /// Fails if the time is outside of the certificate's validity.
    pub fn check_dates(&self, now_ms: u64) -> Result<(), Error> {
        if now_ms > self.not_after_ms {
            return Err(Error::Expired(self.subject.clone()));
        }
        if now_ms < self.not_before_ms {
            return Err(Error::NotYetValid(self.subject.clone()));
        }
        Ok(())
    }
}

/// Formats a name as in RFC 4514. The parser's own format does not escape, so a value could pose as
/// further attributes.
fn distinguished_name(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> =
        name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type();
    let mut text = oid2abbrev(oid, oid_registry()).map_or(oid.to_id_string(), str::to_owned) + "=";
    let Ok(value) = attribute.as_str() else {
        return text + "#" + &hex::encode(attribute.attr_value().to_der_vec().unwrap_or_default());
    };
    for (at, c) in value.char_indices() {
        let is_special_here = matches!((at, c), (0, ' ' | '#')) || &value[at..] == " ";
        // in hexadecimal, so that no pattern takes an escaped comma for a separator
        if is_special_here || c.is_ascii_control() || "\"+,;<>\\=".contains(c) {
            text += &format!("\\{:02X}", c as u8);
        } else {
            text.push(c);
        }
    }
    text
}
