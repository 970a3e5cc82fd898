//! Decides which token issuers the brokers store. The functions are pure.

use crate::signing_keys::Published;
use std::collections::BTreeMap;
use weir_crds::cluster::access::{TokenIssuer, TokenIssuerKind};
use weir_proto::v1::{Issuer, IssuerKey, IssuerKind};
use weir_security::jwt::{self, Key, Unverified};

/// Name of the issuer of the Kubernetes in which the brokers run.
pub(super) const OWN: &str = "kubernetes";
/// Name of the same issuer under its previous URL.
pub(super) const FORMER: &str = "kubernetes-former";
/// Longest lifetime of a token that brokers accept.
pub(super) const TOKEN_LIFETIME_MS_MAX: u64 = 24 * 3_600_000;
/// Time for which the outage grace outlasts an outage, in ms. Kubelets retry with a backoff of
/// minutes, and clients then need time to read their tokens.
const RECOVERY_MS: u64 = 600_000;

/// What a cluster declares about the tokens of its own Kubernetes.
pub(super) struct Own {
    pub(super) audience: String,
    pub(super) outage_grace_ms: u64,
    /// Keys and URLs that are no longer published end at once.
    pub(super) forgets: bool,
}

/// Returns the issuers [`FORMER`], if its tokens may still be valid, and [`OWN`]. Without a
/// response of the API server, the stored keys and the time of the last response are kept.
pub(super) fn own(
    declared: &Own,
    published: Option<&Published>,
    stored: &[Issuer],
    now_ms: u64,
) -> Vec<Issuer> {
    let named = |name: &str| stored.iter().find(|issuer| issuer.name == name);
    let Own { audience, outage_grace_ms, forgets } = declared;
    let Some(Published { issuer, keys, seen_ms }) = published else {
        let own = named(OWN).map(|own| Issuer { outage_grace_ms: *outage_grace_ms, ..own.clone() });
        return named(FORMER).cloned().into_iter().chain(own).collect();
    };
    let ending = |of: &Issuer| -> Vec<IssuerKey> {
        let end_ms = Some(now_ms + TOKEN_LIFETIME_MS_MAX);
        let keys =
            of.keys.iter().map(|k| IssuerKey { until_ms: k.until_ms.or(end_ms), ..k.clone() });
        keys.filter(|key| !forgets && key.until_ms > Some(now_ms)).collect()
    };
    let before = || [OWN, FORMER].into_iter().filter_map(named);
    let former = before().find(|old| old.issuer != *issuer).map(|old| Issuer {
        name: FORMER.to_owned(),
        keys: ending(old),
        outage_grace_ms: 0,
        ..old.clone()
    });
    let vanished = before().filter(|old| old.issuer == *issuer).flat_map(ending);
    // a later key replaces an earlier one with its id
    let by_id = vanished.chain(keys.iter().map(lasting)).filter_map(|k| Some((id(&k)?, k)));
    let own = Issuer {
        name: OWN.to_owned(),
        kind: IssuerKind::Kubernetes.into(),
        issuer: issuer.clone(),
        audiences: vec![audience.clone()],
        keys: BTreeMap::from_iter(by_id).into_values().collect(),
        seen_ms: *seen_ms,
        outage_grace_ms: *outage_grace_ms,
        ..Default::default()
    };
    former.filter(|former| !former.keys.is_empty()).into_iter().chain([own]).collect()
}

/// Returns the time of the API server's last response that brokers get. After an outage they keep
/// the time before it, and with it the grace, until the API server was reached for [`RECOVERY_MS`].
pub(super) fn confirmed_ms(stored: &[Issuer], seen_ms: u64, reached_for_ms: u64) -> u64 {
    let before_ms = stored.iter().find(|issuer| issuer.name == OWN).map_or(0, |own| own.seen_ms);
    let had_outage = before_ms > 0 && seen_ms > before_ms + jwt::OUTAGE_AFTER_MS;
    if had_outage && reached_for_ms < RECOVERY_MS { before_ms } else { seen_ms }
}

/// Adds the keys of the entry [`OWN`] in `spec.tokenIssuers`, which also sets the URL.
pub(super) fn with_declared(
    published: Option<&Published>,
    entry: &TokenIssuer,
    now_ms: u64,
) -> Result<Published, String> {
    let keys = entry.jwks.keys.as_ref().ok_or("this name needs jwks.keys")?;
    let mut keys = jwt::parse_key_set(keys.as_bytes())?;
    keys.extend(published.into_iter().flat_map(|published| published.keys.clone()));
    // An operator that holds its lease reaches the API server, even if that publishes no keys.
    Ok(Published { issuer: entry.issuer.clone(), keys, seen_ms: now_ms - now_ms % 60_000 })
}

/// Converts another entry of `spec.tokenIssuers`. `jwks_ca` is the content of its Secret.
pub(super) fn other(
    entry: &TokenIssuer,
    audience: &str,
    jwks_ca: String,
) -> Result<Issuer, String> {
    let TokenIssuer { name, kind, issuer, audiences, jwks, claims } = entry.clone();
    if name == FORMER {
        return Err("this name is reserved".to_owned());
    }
    let keys = jwks.keys.map(|keys| jwt::parse_key_set(keys.as_bytes())).transpose()?;
    let kind = match kind {
        TokenIssuerKind::Oidc => IssuerKind::Oidc,
        TokenIssuerKind::Kubernetes => IssuerKind::OtherKubernetes,
    };
    Ok(Issuer {
        name,
        kind: kind.into(),
        issuer,
        audiences: if audiences.is_empty() { vec![audience.to_owned()] } else { audiences },
        keys: keys.iter().flatten().map(lasting).collect(),
        jwks_uri: jwks.uri.unwrap_or_default(),
        jwks_ca,
        principal_claim: claims.principal.unwrap_or_default(),
        groups_claim: claims.groups.unwrap_or_default(),
        ..Default::default()
    })
}

/// Returns true if the brokers have an issuer, apart from the keys that they fetch themselves.
pub(super) fn is_stored(wanted: &Issuer, stored: &[Issuer]) -> bool {
    stored.iter().filter(|old| old.name == wanted.name).any(|old| {
        let keys = if wanted.jwks_uri.is_empty() { &old.keys } else { &wanted.keys };
        Issuer { keys: keys.clone(), ..old.clone() } == *wanted
    })
}

/// Returns true if one of the issuers has the key of a token.
pub(super) fn has_key(issuers: &[Issuer], token: &Unverified) -> bool {
    let keys = issuers.iter().filter(|i| i.issuer == token.issuer).flat_map(|i| &i.keys);
    keys.filter_map(id).any(|id| id == token.key_id)
}

fn lasting(key: &Key) -> IssuerKey {
    IssuerKey { jwk: key.jwk.clone(), until_ms: None }
}

fn id(key: &IssuerKey) -> Option<String> {
    Some(Key::parse(&key.jwk).ok()?.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = TOKEN_LIFETIME_MS_MAX;

    fn declared(forgets: bool) -> Own {
        Own { audience: "weir.dev/a/b".into(), outage_grace_ms: 5, forgets }
    }

    fn published(issuer: &str) -> Published {
        Published { issuer: issuer.into(), keys: vec![jwt::Signer::generate().key()], seen_ms: 1 }
    }

    fn ends(issuers: &[Issuer]) -> Vec<(&str, Option<u64>)> {
        let all = issuers.iter().flat_map(|i| i.keys.iter().map(|k| (&*i.issuer, k.until_ms)));
        let mut all: Vec<_> = all.collect();
        all.sort();
        all
    }

    #[test]
    fn a_vanished_key_or_url_is_valid_for_a_day_unless_it_is_forgotten_or_returns() {
        for old in ["a", "b"] {
            let (first, second) = (published(old), published("a"));
            let stored = own(&declared(false), Some(&first), &[], 0);
            let stored = own(&declared(false), Some(&second), &stored, 10);
            assert_eq!(ends(&stored), [("a", None), (old, Some(DAY + 10))]);
            let later = |forgets, found, now_ms| own(&declared(forgets), found, &stored, now_ms);
            assert_eq!(later(false, Some(&second), DAY), stored, "the end does not move");
            assert_eq!(later(true, None, 2 * DAY), stored, "an outage changes nothing");
            assert_eq!(ends(&later(false, Some(&second), DAY + 10)), [("a", None)]);
            assert_eq!(ends(&later(true, Some(&second), 20)), [("a", None)]);
            let returned = later(false, Some(&first), 20);
            assert!(returned.last().unwrap().keys.contains(&lasting(&first.keys[0])));
            assert!(stored.iter().all(|i| (i.name == FORMER) == (i.outage_grace_ms == 0)));
        }
    }

    #[tokio::test]
    async fn the_grace_lasts_ten_minutes_beyond_each_outage() {
        let keys = crate::signing_keys::SigningKeys::default();
        let mut stored = [Issuer { name: OWN.into(), ..Default::default() }];
        let mut in_grace = Vec::new();
        for minute in [100..103, 106..120, 200..220, 300..320].into_iter().flatten() {
            let now_ms = minute * 60_000;
            stored[0].seen_ms = confirmed_ms(&stored, now_ms, keys.reached_for_ms(now_ms).await);
            in_grace.extend((now_ms - stored[0].seen_ms > jwt::OUTAGE_AFTER_MS).then_some(minute));
        }
        assert_eq!(in_grace, Vec::from_iter((200..210).chain(300..310)));
    }
}
