//! An issuer of tokens for a broker outside of Kubernetes.

use super::key::Key;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

/// A private key that signs tokens with ES256.
pub struct Signer {
    pair: EcdsaKeyPair,
    pkcs8: Vec<u8>,
    key: Key,
}

impl Signer {
    /// Creates a random key.
    pub fn generate() -> Self {
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new());
        Self::from_pkcs8(pkcs8.expect("the system has random numbers").as_ref())
            .expect("the key was just generated")
    }

    /// Reads the result of [`Self::pkcs8`].
    pub fn from_pkcs8(pkcs8: &[u8]) -> Result<Self, String> {
        let pair = EcdsaKeyPair::from_pkcs8(&ES256, pkcs8, &SystemRandom::new())
            .map_err(|_| "the key is not a P-256 key in the format PKCS #8")?;
        let point = pair.public_key().as_ref();
        let x = BASE64.encode(&point[1..33]);
        let y = BASE64.encode(&point[33..]);
        let id = BASE64.encode(digest(&SHA256, point));
        let key = Key::of(&json!({"kid": id, "kty": "EC", "crv": "P-256", "x": x, "y": y}))?;
        Ok(Self { pair, pkcs8: pkcs8.to_vec(), key })
    }

    /// The private key, as DER.
    pub fn pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }

    /// The public key.
    pub fn key(&self) -> Key {
        self.key.clone()
    }

    /// Returns a token with these claims.
    pub fn sign(&self, claims: &Value) -> String {
        let header = json!({"alg": "ES256", "kid": self.key.id});
        let message = [&header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = self.pair.sign(&SystemRandom::new(), message.as_bytes());
        format!("{message}.{}", BASE64.encode(signature.expect("the system has random numbers")))
    }
}

/// The claims that all tokens have. Tokens contain whole seconds, so times are rounded down.
#[derive(Clone, Copy, Debug)]
pub struct Claims<'a> {
    /// Value of `iss`.
    pub issuer: &'a str,
    /// Value of `aud`.
    pub audience: &'a str,
    /// Start of the validity, ms since the epoch.
    pub issued_ms: u64,
    /// End of the validity, ms since the epoch; at most 24 hours after its start.
    pub expires_ms: u64,
}

impl Claims<'_> {
    /// Adds the claims of a projected ServiceAccount token.
    pub fn service_account(&self, namespace: &str, name: &str, uid: &str) -> Value {
        let mut claims = self.about(&format!("system:serviceaccount:{namespace}:{name}"));
        claims["kubernetes.io"] =
            json!({"namespace": namespace, "serviceaccount": {"name": name, "uid": uid}});
        claims
    }

    /// Adds the claims `sub` and `groups` of an OpenID Connect token.
    pub fn oidc(&self, subject: &str, groups: &[&str]) -> Value {
        let mut claims = self.about(subject);
        claims["groups"] = json!(groups);
        claims
    }

    fn about(&self, subject: &str) -> Value {
        let issued = self.issued_ms / 1_000;
        let expires = self.expires_ms / 1_000;
        json!({
            "iss": self.issuer, "aud": [self.audience], "sub": subject,
            "iat": issued, "nbf": issued, "exp": expires,
        })
    }
}
