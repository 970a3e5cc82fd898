//! Requests the certificates of listeners from cert-manager. Its kinds are dynamic objects, because
//! it need not be installed.

use super::files;
use super::plan::Input;
use super::state::{contents, file, identity};
use crate::apply;
use crate::cluster::{ClusterError, build};
use crate::context::{Context, MANAGER};
use crate::reason::{Blocked, Reason};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;
use weir_crds::cluster::listeners::{IssuerRef, Listener};
use weir_tls::Certificate;

fn api(context: &Context, input: &Input<'_>, kind: &str) -> Api<DynamicObject> {
    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("cert-manager.io", "v1", kind));
    Api::namespaced_with(context.client.clone(), &input.names.namespace, &kind)
}

/// Applies a Certificate for each listener with an `issuerRef`, and deletes those that only the
/// listeners `before` had. Returns the refusals, which must not delay other certificates.
pub(super) async fn reconcile(
    context: &Context,
    input: &Input<'_>,
    before: &[Listener],
    renews: bool,
) -> Result<Vec<String>, ClusterError> {
    let has_issuer =
        |l: &&Listener| l.tls.issuer_ref.is_some() && files::source(input.names, l).is_some();
    let wanted: Vec<_> = input.cluster.spec.listeners.iter().filter(has_issuer).collect();
    let mut refusals = Vec::new();
    for listener in &wanted {
        let field = format!("spec.listeners[{}].tls.issuerRef", listener.name);
        match request(context, input, listener, renews).await {
            Ok(()) => {}
            Err(kube::Error::Api(e)) if e.code == 404 => {
                let message = format!(
                    "{field}: the kind Certificate of cert-manager.io does not exist; install \
                     cert-manager, or remove the field"
                );
                let reason = Reason::IssuerKindMissing;
                return Err(ClusterError::Blocked(Blocked { reason, message }));
            }
            Err(error) => refusals.push(format!("{field}: {}", crate::apply::explain(&error))),
        }
    }
    for old in before.iter().filter(has_issuer).filter(|l| wanted.iter().all(|w| w.name != l.name))
    {
        let all = api(context, input, "Certificate");
        let name = input.names.certificate(&old.name);
        if let Err(error) = apply::delete_owned(&all, &name, &input.cluster.metadata).await {
            tracing::info!(name, %error, "cannot delete a Certificate that is no longer used");
        }
    }
    Ok(refusals)
}

async fn request(
    context: &Context,
    input: &Input<'_>,
    listener: &Listener,
    renews: bool,
) -> Result<(), kube::Error> {
    let Some(issuer) = &listener.tls.issuer_ref else { return Ok(()) };
    let all = api(context, input, "Certificate");
    let name = input.names.certificate(&listener.name);
    let seconds = input.cluster.spec.tls.rotation.leaf_ms().expect("the spec was accepted") / 1_000;
    // as Go prints it, so that the writes of cert-manager do not change it
    let duration = |s: u64| format!("{}h{}m{}s", s / 3_600, s / 60 % 60, s % 60);
    let wanted = json!({
        "apiVersion": "cert-manager.io/v1",
        "kind": "Certificate",
        "metadata": build::metadata(input.cluster, input.names, name.clone()),
        "spec": {
            "secretName": name,
            "issuerRef": issuer,
            "dnsNames": input.requested_hosts(listener),
            "duration": duration(seconds),
            "renewBefore": duration(seconds / 3 * 2),
            "usages": ["digital signature", "server auth"],
            "privateKey": {"algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always"},
        },
    });
    let found =
        all.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(wanted)).await?;
    let mut conditions = found.data["status"]["conditions"].as_array().cloned().unwrap_or_default();
    // the condition is false after a failure, which cert-manager retries with a backoff
    if conditions.iter().any(|condition| condition["type"] == "Issuing")
        || !(renews || has_new_ca(context, input, issuer, &name).await == Some(true))
    {
        return Ok(());
    }
    conditions.push(json!({"type": "Issuing", "status": "True", "reason": "ManuallyTriggered",
        "message": "requested by the operator of Weir",
        "lastTransitionTime": format!("{:.0}", Timestamp::now()),
        "observedGeneration": found.metadata.generation}));
    let patch = json!({"metadata": {"resourceVersion": found.resource_version()},
        "status": {"conditions": conditions}});
    all.patch_status(&name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}

/// Returns whether an issuer has another CA than the certificate in `secret`; cert-manager does not
/// notice that. The CA is known only for an `Issuer` of the type `ca`.
async fn has_new_ca(
    context: &Context,
    input: &Input<'_>,
    issuer: &IssuerRef,
    secret: &str,
) -> Option<bool> {
    let is = |field: &Option<String>, default| field.as_deref().is_none_or(|x| x == default);
    (is(&issuer.kind, "Issuer") && is(&issuer.group, "cert-manager.io")).then_some(())?;
    let leaf = identity(input.sources.get(secret)?, "tls").certificate().ok()?;
    let issuer = api(context, input, "Issuer").get(&issuer.name).await.ok()?;
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &input.names.namespace);
    let ca = secrets.get(issuer.data["spec"]["ca"]["secretName"].as_str()?).await.ok()?;
    let chain = Certificate::parse_all(file(&contents(&ca), "tls.crt")).ok()?;
    Some(leaf.issuer_in(&chain).is_none())
}
