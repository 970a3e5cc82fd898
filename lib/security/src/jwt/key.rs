//! Public keys of issuers (RFC 7517), and the verification of signatures with ring.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::signature::{self, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Validation};
use ring::signature::{self as ring_signature, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Longest id of a key, in bytes.
pub(super) const KEY_ID_BYTES_MAX: usize = 256;

/// A public key that verifies signatures of exactly one algorithm.
#[derive(Clone, Debug)]
pub struct Key {
    /// Its `kid`.
    pub id: String,
    /// The key as JSON, with only the public members that verification needs. Equal keys have equal
    /// texts.
    pub jwk: String,
    /// End of its validity, ms since the epoch.
    pub until_ms: Option<u64>,
    algorithm: Algorithm,
    key: DecodingKey,
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        (&self.jwk, self.until_ms) == (&other.jwk, other.until_ms)
    }
}

impl Key {
    /// Reads a JSON Web Key. An RSA key without `alg` is one for RS256. Fails for keys without a
    /// `kid`, for secret keys, for keys that encrypt, and for unsupported algorithms.
    pub fn parse(jwk: &str) -> Result<Self, String> {
        Self::of(&serde_json::from_str(jwk).map_err(|_| "the key is not JSON")?)
    }

    pub(super) fn of(jwk: &Value) -> Result<Self, String> {
        let text = |member: &str| jwk[member].as_str().unwrap_or_default();
        if !(1..=KEY_ID_BYTES_MAX).contains(&text("kid").len()) {
            return Err(format!("the key needs a kid of at most {KEY_ID_BYTES_MAX} bytes"));
        }
        if !matches!(text("use"), "" | "sig") || !jwk["d"].is_null() {
            return Err("the key is not a public key for signatures".to_owned());
        }
        let elliptic = || DecodingKey::from_ec_components(text("x"), text("y"));
        let (algorithms, bytes, key): (&[&str], _, _) = match (text("kty"), text("crv")) {
            ("RSA", _) => (
                &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
                256..=1025,
                DecodingKey::from_rsa_components(text("n"), text("e")),
            ),
            ("EC", "P-256") => (&["ES256"], 65..=65, elliptic()),
            ("EC", "P-384") => (&["ES384"], 97..=97, elliptic()),
            ("OKP", "Ed25519") => (&["EdDSA"], 32..=32, DecodingKey::from_ed_components(text("x"))),
            _ => return Err("unsupported type of key; use RSA, P-256, P-384 or Ed25519".to_owned()),
        };
        let name = jwk["alg"].as_str().unwrap_or(algorithms[0]);
        let algorithm = (name.parse().ok().filter(|_| algorithms.contains(&name)))
            .ok_or_else(|| format!("unsupported alg of the key; use {}", algorithms.join(", ")))?;
        let has_size = |key: &DecodingKey| match key.kind() {
            DecodingKeyKind::SecretOrDer(point) => bytes.contains(&point.len()),
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                bytes.contains(&n.len()) && !e.is_empty()
            }
        };
        let key = (key.ok().filter(has_size))
            .ok_or("the key is incomplete, or an RSA key that does not have 2048 to 8192 bits")?;
        let members = ["kid", "kty", "crv", "n", "e", "x", "y"].map(|m| (m, text(m)));
        let members = members.into_iter().filter(|(_, value)| !value.is_empty());
        let public: BTreeMap<_, _> = members.chain([("alg", name)]).collect();
        Ok(Self {
            id: text("kid").to_owned(),
            jwk: json!(public).to_string(),
            until_ms: None,
            algorithm,
            key,
        })
    }

    pub(super) fn is_valid(&self, now_ms: u64) -> bool {
        self.until_ms.is_none_or(|until_ms| now_ms < until_ms)
    }

    /// Returns the claims of a token that this key has signed with its own algorithm. The claims
    /// are not checked: the library would read the clock, and they are checked again later.
    pub(super) fn signed_claims(&self, token: &str) -> Result<Value, Error> {
        let _ = RING.install_default(); // fails after the first time
        let mut validation = Validation::new(self.algorithm);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        jsonwebtoken::decode(token, &self.key, &validation).map(|token| token.claims)
    }
}

/// Reads a JSON Web Key Set, and sorts its keys. Skips the keys that [`Key::parse`] refuses, and
/// fails if no key remains.
pub fn parse_key_set(document: &[u8]) -> Result<Vec<Key>, String> {
    let set: Value = serde_json::from_slice(document).map_err(|_| "the key set is not JSON")?;
    let mut keys = Vec::new();
    let mut why = "it lists no keys".to_owned();
    for jwk in set["keys"].as_array().into_iter().flatten() {
        match Key::of(jwk) {
            Ok(key) => keys.push(key),
            Err(error) => why = error,
        }
    }
    keys.sort_by(|a, b| (&a.id, &a.jwk).cmp(&(&b.id, &b.jwk)));
    keys.dedup();
    if keys.is_empty() { Err(format!("the key set has no usable key: {why}")) } else { Ok(keys) }
}

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier(Algorithm, DecodingKey);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let verified = match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match self.0 {
                    Algorithm::RS256 => &ring_signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &ring_signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &ring_signature::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &ring_signature::RSA_PSS_2048_8192_SHA256,
                    Algorithm::PS384 => &ring_signature::RSA_PSS_2048_8192_SHA384,
                    Algorithm::PS512 => &ring_signature::RSA_PSS_2048_8192_SHA512,
                    _ => return Err(signature::Error::new()),
                };
                // some providers write the modulus with a sign byte
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                let algorithm: &dyn ring_signature::VerificationAlgorithm = match self.0 {
                    Algorithm::ES256 => &ring_signature::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &ring_signature::ECDSA_P384_SHA384_FIXED,
                    Algorithm::EdDSA => &ring_signature::ED25519,
                    _ => return Err(signature::Error::new()),
                };
                UnparsedPublicKey::new(algorithm, point).verify(message, signature)
            }
        };
        verified.map_err(|_| signature::Error::new())
    }
}
