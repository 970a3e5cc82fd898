//! Reasons why certificates cannot be used.

/// Why a certificate, a key or a bundle cannot be used. No text contains a key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text has no certificate, or one that cannot be read.
    #[error("no valid certificate in PEM format")]
    NoCertificate,
    /// The text has no private key, or one of an unsupported kind.
    #[error("no valid private key in PEM format (ECDSA, Ed25519 or RSA, not encrypted)")]
    NoKey,
    /// The key and the certificate are not a pair.
    #[error("the private key belongs to another certificate")]
    KeyMismatch,
    /// The validity of a certificate has ended.
    #[error("the certificate '{0}' has expired")]
    Expired(String),
    /// The validity of a certificate has not begun.
    #[error("the certificate '{0}' is not valid yet; check the clocks")]
    NotYetValid(String),
    /// A certificate is valid for longer than its issuer.
    #[error("the certificate '{0}' expires later than its issuer")]
    OutlivesIssuer(String),
    /// The chain does not end at a trusted CA.
    #[error("the certificate was not issued by a CA of the bundle")]
    UnknownIssuer,
    /// A required name is not among the alternative names.
    #[error("the certificate lacks the name {0}")]
    MissingName(String),
    /// The CAs or the revocation lists cannot be used to verify clients.
    #[error("invalid bundle: {0}")]
    Bundle(String),
    /// A certificate cannot be issued.
    #[error("cannot issue a certificate: {0}")]
    Issue(#[from] rcgen::Error),
    /// rustls refuses a certificate or a configuration.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}
