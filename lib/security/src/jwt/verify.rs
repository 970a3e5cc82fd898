//! The rules for tokens. [`verify`] checks a token once. [`Verified::check`] repeats the checks
//! whose result changes with the time or the issuers, and needs neither token nor signature.

use super::key::{KEY_ID_BYTES_MAX, Key};
use crate::principal::{Principal, PrincipalKind};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::errors::ErrorKind;
use serde_json::Value;

/// Longest token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 8 << 10;
/// Tolerance of `exp` and `nbf` for clocks that differ, in ms.
pub const LEEWAY_MS: u64 = 10_000;
/// Longest time between `iat` and `exp`, in ms. Revocations are kept accordingly.
pub const LIFETIME_MS_MAX: u64 = 24 * 3_600_000;
/// An issuer that was not seen for this time, in ms, has an outage.
pub const OUTAGE_AFTER_MS: u64 = 300_000;
/// Time by which `iat` may be in the future, in ms.
const ISSUED_AHEAD_MS_MAX: u64 = 60_000;
/// Longest subject of an OpenID Connect token, in bytes, as in its specification.
const SUBJECT_BYTES_MAX: usize = 255;

/// Determines the principals of an [`Issuer`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IssuerKind {
    /// The Kubernetes of the brokers.
    #[default]
    Kubernetes,
    /// Another Kubernetes.
    OtherKubernetes,
    /// An OpenID Connect provider.
    Oidc,
}

/// A trusted issuer of tokens.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Issuer {
    /// Unique name, which is part of the names of its principals.
    pub name: String,
    /// Its kind.
    pub kind: IssuerKind,
    /// Value of `iss`. Several issuers may have the same.
    pub issuer: String,
    /// The claim `aud` must contain one of them.
    pub audiences: Vec<String>,
    /// Its public keys.
    pub keys: Vec<Key>,
    /// For OIDC, the claim that names the subject; empty for `sub`.
    pub principal_claim: String,
    /// For OIDC, the claim that lists groups; empty for no groups.
    pub groups_claim: String,
    /// Time at which the issuer was last reachable, ms since the epoch; 0 if that is not observed.
    pub seen_ms: u64,
    /// Time for which expired tokens are accepted during an outage, in ms.
    pub outage_grace_ms: u64,
}

/// Why a token is refused, in the order of the checks. No text repeats a part of the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[allow(missing_docs)] // the texts describe them
pub enum Refusal {
    #[error("the token is larger than 8 KiB")]
    TooLarge,
    #[error("the token is malformed")]
    Malformed,
    #[error("the token has no key id")]
    NoKeyId,
    #[error("the issuer of the token is unknown")]
    UnknownIssuer,
    #[error("the issuer does not have the key of the token")]
    UnknownKey,
    #[error("the algorithm of the token is not that of the key")]
    Algorithm,
    #[error("the signature of the token is invalid")]
    Signature,
    #[error("the token is for another audience")]
    Audience,
    #[error("the claim {0} is missing or invalid")]
    Claim(&'static str),
    #[error("the token is valid for more than 24 hours")]
    Lifetime,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("the token has expired")]
    Expired,
}

/// The parts of a token that select its key. Anybody can forge them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unverified {
    /// Value of `iss`.
    pub issuer: String,
    /// Value of `kid`.
    pub key_id: String,
}

/// Reads the issuer and the key id of a token without verifying it.
pub fn peek(token: &str) -> Result<Unverified, Refusal> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(Refusal::TooLarge);
    }
    let read = |part| serde_json::from_slice::<Value>(&BASE64.decode(part).ok()?).ok();
    let mut parts = token.split('.').map(read);
    let (Some(Some(header)), Some(Some(claims))) = (parts.next(), parts.next()) else {
        return Err(Refusal::Malformed);
    };
    if header["alg"] == "none" {
        return Err(Refusal::Algorithm);
    }
    let key_id = header["kid"].as_str().filter(|id| is_name(id, KEY_ID_BYTES_MAX));
    Ok(Unverified {
        key_id: key_id.ok_or(Refusal::NoKeyId)?.to_owned(),
        issuer: claims["iss"].as_str().ok_or(Refusal::Claim("iss"))?.to_owned(),
    })
}

/// A token that was valid when it was verified.
#[derive(Clone, Debug)]
pub struct Verified {
    /// Identity of its bearer.
    pub principal: Principal,
    /// Uid of its ServiceAccount.
    pub service_account_uid: Option<String>,
    /// Value of `exp`, ms since the epoch.
    pub expires_ms: u64,
    issuer: String,
    audiences: Vec<String>,
    jwk: String,
    naming: (IssuerKind, [String; 3]),
}

/// Verifies a token with the first issuer that accepts it. Otherwise it returns the refusal of the
/// issuer at which the token passed most checks.
pub fn verify(token: &str, issuers: &[Issuer], now_ms: u64) -> Result<Verified, Refusal> {
    let named = peek(token)?;
    let mut refusal = Refusal::UnknownIssuer;
    for issuer in issuers.iter().filter(|issuer| issuer.issuer == named.issuer) {
        refusal = refusal.max(Refusal::UnknownKey);
        for key in issuer.keys.iter().filter(|k| k.id == named.key_id && k.is_valid(now_ms)) {
            match issuer.verify(token, key, now_ms) {
                Ok(verified) => return Ok(verified),
                Err(why) => refusal = refusal.max(why),
            }
        }
    }
    Err(refusal)
}

impl Verified {
    /// Checks that an issuer still accepts the token, for the same principal. Does not allocate.
    pub fn check(&self, issuers: &[Issuer], now_ms: u64) -> Result<(), Refusal> {
        let mut refusal = Refusal::UnknownIssuer;
        for issuer in issuers {
            match self.check_at(issuer, now_ms) {
                Ok(()) => return Ok(()),
                Err(why) => refusal = refusal.max(why),
            }
        }
        Err(refusal)
    }

    /// Time from which the token is accepted only during an outage, ms since the epoch.
    pub fn until_ms(&self) -> u64 {
        self.expires_ms.saturating_add(LEEWAY_MS)
    }

    fn check_at(&self, issuer: &Issuer, now_ms: u64) -> Result<(), Refusal> {
        let has_outage =
            issuer.seen_ms > 0 && now_ms.saturating_sub(issuer.seen_ms) > OUTAGE_AFTER_MS;
        let grace_ms = if has_outage { issuer.outage_grace_ms } else { 0 };
        let (kind, naming) = &self.naming;
        if issuer.issuer != self.issuer || issuer.kind != *kind || issuer.naming() != *naming {
            Err(Refusal::UnknownIssuer)
        } else if !issuer.keys.iter().any(|key| key.jwk == self.jwk && key.is_valid(now_ms)) {
            Err(Refusal::UnknownKey)
        } else if !issuer.audiences.iter().any(|audience| self.audiences.contains(audience)) {
            Err(Refusal::Audience)
        } else if now_ms >= self.expires_ms.saturating_add(grace_ms.max(LEEWAY_MS)) {
            Err(Refusal::Expired)
        } else {
            Ok(())
        }
    }
}

impl Issuer {
    /// The fields that determine the principal of a token, besides the kind.
    fn naming(&self) -> [&str; 3] {
        match self.kind {
            IssuerKind::Kubernetes => [""; 3],
            _ => [&self.name, &self.principal_claim, &self.groups_claim],
        }
    }

    fn verify(&self, token: &str, key: &Key, now_ms: u64) -> Result<Verified, Refusal> {
        let claims = key.signed_claims(token).map_err(|error| match error.kind() {
            ErrorKind::InvalidAlgorithm => Refusal::Algorithm,
            ErrorKind::InvalidSignature => Refusal::Signature,
            _ => Refusal::Malformed,
        })?;
        let expires_ms = expiry(&claims, now_ms)?;
        let (principal, service_account_uid) = match self.kind {
            IssuerKind::Oidc => (self.oidc_subject(&claims)?, None),
            _ => self.service_account(&claims).map(|(principal, uid)| (principal, Some(uid)))?,
        };
        let verified = Verified {
            principal,
            service_account_uid,
            expires_ms,
            issuer: self.issuer.clone(),
            audiences: texts(&claims["aud"]).map(str::to_owned).collect(),
            jwk: key.jwk.clone(),
            naming: (self.kind, self.naming().map(str::to_owned)),
        };
        verified.check_at(self, now_ms).map(|()| verified)
    }

    fn service_account(&self, claims: &Value) -> Result<(Principal, String), Refusal> {
        let private = |path| {
            let text = claims["kubernetes.io"].pointer(path).and_then(Value::as_str);
            text.filter(|text| is_name(text, SUBJECT_BYTES_MAX) && !text.contains([':', '/']))
                .ok_or(Refusal::Claim("kubernetes.io"))
        };
        let mut principal =
            Principal::service_account(private("/namespace")?, private("/serviceaccount/name")?);
        if claims["sub"] != *principal.name {
            return Err(Refusal::Claim("sub"));
        }
        if self.kind == IssuerKind::OtherKubernetes {
            principal = Principal::new(principal.kind, format!("{}/{principal}", self.name));
        }
        Ok((principal, private("/serviceaccount/uid")?.to_owned()))
    }

    fn oidc_subject(&self, claims: &Value) -> Result<Principal, Refusal> {
        let name = |claim| claims[claim].as_str().filter(|name| is_name(name, SUBJECT_BYTES_MAX));
        let mut subject = name("sub").ok_or(Refusal::Claim("sub"))?;
        if !self.principal_claim.is_empty() {
            subject = name(&self.principal_claim).ok_or(Refusal::Claim("of the principal"))?;
        }
        // users of many providers can enter any address
        if self.principal_claim == "email"
            && claims.get("email_verified").is_some_and(|is_verified| *is_verified != true)
        {
            return Err(Refusal::Claim("email_verified"));
        }
        let full = |name| format!("oidc:{}:{name}", self.name);
        let groups = texts(&claims[&self.groups_claim]).filter(|_| !self.groups_claim.is_empty());
        let groups = groups.map(|group| full(group).into()).collect();
        Ok(Principal { groups, ..Principal::new(PrincipalKind::Oidc, full(subject)) })
    }
}

/// Checks the start and the length of the validity, and returns its end in ms since the epoch.
fn expiry(claims: &Value, now_ms: u64) -> Result<u64, Refusal> {
    // a negative time becomes 0
    let time =
        |claim| claims[claim].as_f64().map(|s| (s * 1e3) as u64).ok_or(Refusal::Claim(claim));
    let expires_ms = time("exp")?;
    let issued_ms = time("iat")?;
    let begins_ms = if claims.get("nbf").is_some() { time("nbf")? } else { 0 };
    if expires_ms.saturating_sub(issued_ms) > LIFETIME_MS_MAX {
        Err(Refusal::Lifetime)
    } else if begins_ms > now_ms + LEEWAY_MS || issued_ms > now_ms + ISSUED_AHEAD_MS_MAX {
        Err(Refusal::NotYetValid)
    } else {
        Ok(expires_ms)
    }
}

/// The texts of a claim that is one text or a list.
fn texts(claim: &Value) -> impl Iterator<Item = &str> {
    let list = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
    list.iter().filter_map(Value::as_str)
}

fn is_name(text: &str, bytes_max: usize) -> bool {
    (1..=bytes_max).contains(&text.len()) && !text.contains(char::is_control)
}
