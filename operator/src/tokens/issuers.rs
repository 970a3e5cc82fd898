//! Applies the token issuers of a StreamCluster to its brokers.

use super::plan::{self, OWN, Own};
use crate::brokers::{BrokerError, ClusterSnapshot};
use crate::conditions::{ConditionUpdate, holds, last_known};
use crate::context::Context;
use crate::reason::{Blocked, Reason};
use kube::ResourceExt as _;
use weir_crds::StreamCluster;
use weir_crds::cluster::access::TokenIssuer;
use weir_proto::levels;
use weir_proto::v1;
use weir_security::jwt::Unverified;

/// While a StreamCluster has this annotation, keys that are no longer published end at once.
const FORGET_KEYS: &str = "weir.dev/forget-keys";
/// Condition of a cluster whose brokers have the keys of all issuers.
const CONDITION: &str = "TokensVerifiable";

/// Applies the issuers, and adds the result to the conditions of the cluster. It does not become
/// `Ready` or `Secured` before its brokers have received them for the first time.
pub async fn reconcile(
    context: &Context,
    cluster: &StreamCluster,
    address: &str,
    snapshot: Option<&ClusterSnapshot>,
    conditions: &mut Vec<ConditionUpdate>,
) {
    let before = cluster.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let known = last_known(before, CONDITION);
    let Some(snapshot) = snapshot.filter(|s| s.metadata.feature_level >= levels::SECURITY) else {
        return conditions.extend(known);
    };
    let applied = apply(context, cluster, address, snapshot).await.map_err(|e| e.to_string());
    let applied =
        applied.and_then(|defects| match defects.iter().find(|d| d.reason == Reason::Outdated) {
            Some(temporary) => Err(temporary.message.clone()),
            None => Ok(defects),
        });
    match applied {
        Ok(defects) => {
            let reason = defects.first().map_or(Reason::Serving, |defect| defect.reason);
            let texts: Vec<_> = defects.into_iter().map(|defect| defect.message).collect();
            conditions.push(ConditionUpdate::new(
                CONDITION,
                texts.is_empty(),
                reason,
                texts.join("; "),
            ));
        }
        Err(error) if known.is_some() => {
            tracing::warn!(%error, "cannot apply the token issuers; retrying");
            conditions.extend(known);
        }
        Err(error) => {
            let text = format!("the token issuers are not applied yet: {error}");
            for new in conditions.iter_mut().filter(|c| ["Ready", "Secured"].contains(&c.kind)) {
                if new.holds && !holds(before, new.kind) {
                    *new = ConditionUpdate::new(new.kind, false, Reason::Forming, &text);
                }
            }
        }
    }
}

/// Applies and deletes issuers, and returns their defects. An issuer with a defect keeps its stored
/// form, and does not affect the others.
pub async fn apply(
    context: &Context,
    cluster: &StreamCluster,
    address: &str,
    snapshot: &ClusterSnapshot,
) -> Result<Vec<Blocked>, BrokerError> {
    let brokers = &context.brokers;
    let list = brokers.security(address, |mut at| async move {
        at.list_issuers(v1::ListIssuersRequest {}).await
    });
    let stored = list.await?.issuers;
    brokers.add_reports(address, snapshot).await;
    let (mut wanted, mut defects) = own(context, cluster, snapshot, &stored).await;
    let entries = &cluster.spec.token_issuers;
    for entry in entries.iter().filter(|entry| entry.name != OWN) {
        match other(context, cluster, entry).await {
            Ok(issuer) => wanted.push(issuer),
            Err(Blocked { reason, message }) => defects.push(defect(reason, &entry.name, message)),
        }
    }
    let mut note = |name: &str, result: Result<v1::ApplyResponse, BrokerError>| match result {
        Err(BrokerError::Refused { reason, message, .. }) => {
            defects.extend((reason != "NOT_FOUND").then(|| defect(Reason::Refused, name, message)));
            Ok(())
        }
        other => other.map(drop),
    };
    for v1::Issuer { name, .. } in &stored {
        if !wanted.iter().any(|i| i.name == *name) && !entries.iter().any(|e| e.name == *name) {
            let request = v1::DeleteRequest { name: name.clone(), ..Default::default() };
            let call =
                brokers.security(address, |mut at| async move { at.delete_issuer(request).await });
            note(name, call.await)?;
        }
    }
    for issuer in &wanted {
        if !plan::is_stored(issuer, &stored) {
            let call = brokers
                .security(address, |mut at| async move { at.apply_issuer(issuer.clone()).await });
            note(&issuer.name, call.await)?;
        }
    }
    for issuer in wanted.iter().filter(|issuer| issuer.keys.is_empty()) {
        if stored.iter().any(|old| old.name == issuer.name && old.keys.is_empty()) {
            let why = "the brokers have none of its keys yet".to_owned();
            defects.push(defect(Reason::TokenKeysIncomplete, &issuer.name, why));
        }
    }
    Ok(defects)
}

fn defect(reason: Reason, issuer: &str, why: String) -> Blocked {
    Blocked { reason, message: format!("issuer {issuer}: {why}") }
}

/// Returns the issuers of the brokers' own Kubernetes, and their defects.
async fn own(
    context: &Context,
    cluster: &StreamCluster,
    snapshot: &ClusterSnapshot,
    stored: &[v1::Issuer],
) -> (Vec<v1::Issuer>, Vec<Blocked>) {
    let lacks_key = snapshot.reports().any(|report| !report.unknown_key_ids.is_empty());
    let mut published = context.signing_keys.get(&context.client, lacks_key).await;
    let now_ms = weir_proto::now_ms();
    let mut defects = Vec::new();
    if let Some(entry) = cluster.spec.token_issuers.iter().find(|entry| entry.name == OWN) {
        match plan::with_declared(published.as_ref().ok(), entry, now_ms) {
            Ok(all) => published = Ok(all),
            Err(why) => defects.push(defect(Reason::Invalid, OWN, why)),
        }
    }
    if let Ok(published) = &mut published {
        let reached_for_ms = context.signing_keys.reached_for_ms(published.seen_ms).await;
        published.seen_ms = plan::confirmed_ms(stored, published.seen_ms, reached_for_ms);
    }
    let declared = Own {
        audience: cluster.audience(),
        // the condition Progressing reports an invalid value
        outage_grace_ms: cluster.spec.outage_grace_ms().unwrap_or(0),
        forgets: cluster.annotations().contains_key(FORGET_KEYS),
    };
    let issuers = plan::own(&declared, published.as_ref().ok(), stored, now_ms);
    let refused = context.signing_keys.canary().filter(|token| !plan::has_key(&issuers, token));
    let why = published.err().or(refused.map(|Unverified { issuer, key_id }| Blocked {
        reason: Reason::TokenKeysIncomplete,
        message: format!("the operator's own token has the unknown key {key_id} of {issuer}"),
    }));
    defects.extend(why.map(|why| defect(why.reason, OWN, why.message)));
    (issuers, defects)
}

async fn other(
    context: &Context,
    cluster: &StreamCluster,
    entry: &TokenIssuer,
) -> Result<v1::Issuer, Blocked> {
    let mut ca = String::new();
    if let Some(named) = &entry.jwks.ca_secret_ref {
        let secret = context.secret(&cluster.namespace().unwrap_or_default(), &named.name).await?;
        let pem = secret.data.as_ref().and_then(|data| data.get("ca.crt"));
        let pem = pem.filter(|pem| !pem.0.is_empty()).ok_or_else(|| Blocked {
            reason: Reason::SecretNotFound,
            message: format!("Secret {} has no value with the key ca.crt", named.name),
        })?;
        ca = String::from_utf8_lossy(&pem.0).into_owned();
    }
    plan::other(entry, &cluster.audience(), ca)
        .map_err(|message| Blocked { reason: Reason::Invalid, message })
}
