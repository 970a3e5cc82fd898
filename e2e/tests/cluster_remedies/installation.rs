//! The Helm release that the drills share.

use serde_json::json;
use tokio::sync::{OnceCell, RwLock};
use weir_e2e::{Kubernetes, NAMESPACE, kubectl};

/// The operator runs on the node that no drill stops.
const VALUES: &str = r"cluster.create=false,operator.replicas=1,operator.nodeSelector.kubernetes\.io/hostname=node-0";

static TURNS: RwLock<()> = RwLock::const_new(());

/// Connects a drill that may run beside others. Its turn lasts until the guard is dropped.
pub(super) async fn shared() -> anyhow::Result<(impl Drop, Kubernetes)> {
    Ok((TURNS.read().await, connect().await?))
}

/// Connects a drill that must run alone.
pub(super) async fn exclusive() -> anyhow::Result<(impl Drop, Kubernetes)> {
    Ok((TURNS.write().await, connect().await?))
}

async fn connect() -> anyhow::Result<Kubernetes> {
    static INSTALLED: OnceCell<()> = OnceCell::const_new();
    let mut k = Kubernetes::connect().await?;
    k.values.push(VALUES.to_owned());

    let install = async || {
        k.namespace(NAMESPACE).await?;
        k.install(None, &[])
    };
    INSTALLED.get_or_try_init(install).await?;
    Ok(k)
}

/// Applies an object that has no namespace.
pub(super) async fn apply_global(object: serde_json::Value) -> anyhow::Result<()> {
    kubectl(&format!("apply -f - <<'END'\n{object}\nEND")).await.map(drop)
}

/// Creates an admission policy that refuses to write a resource while `condition` holds.
pub(super) async fn forbid(name: &str, resource: &str, condition: &str) -> anyhow::Result<()> {
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource],
        "operations": ["CREATE", "UPDATE"]});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": format!("!({condition})")}]});
    let binding = json!({"policyName": name, "validationActions": ["Deny"]});

    for (kind, spec) in
        [("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding)]
    {
        apply_global(json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind,
            "metadata": {"name": name}, "spec": spec}))
        .await?;
    }
    Ok(())
}
