//! The manual's commands for an upgrade and for its rollback, and the state before an upgrade.

use crate::chart;
use anyhow::Context as _;
use serde_json::json;
use weir_harness::manual::section;

/// Returns `helm upgrade`, with the chart's folder in place of the registry. The tests' values name
/// an image, so the command sets the new one.
pub fn command(image: &str) -> anyhow::Result<String> {
    let (repository, tag) = image.rsplit_once(':').context("an image is NAME:TAG")?;
    let printed = section("operations/install.md", "Upgrading").block("helm upgrade");
    let local = printed.trim().replace("oci://$REGISTRY/charts/weir", &chart().to_string_lossy());
    Ok(format!("{local} --set image.repository={repository},image.tag={tag}"))
}

/// Returns `helm rollback`.
pub fn rollback_command() -> String {
    section("operations/upgrade.md", "Returning to the old version").command("helm rollback")
}

/// Returns a script that leaves the paused cluster `default` as an operator without security made
/// it: it has no Secrets, and its brokers run without settings. The script names no namespace.
pub fn remove_security_command() -> String {
    let patch = json!({"spec": {"template": {"spec": {
        "volumes": [{"name": "tls", "$patch": "delete"}],
        "containers": [{"name": "broker",
            "env": [{"name": "WEIR_SETTINGS", "$patch": "delete"}],
            "volumeMounts": [{"mountPath": "/etc/weir/tls", "$patch": "delete"}]}],
    }}}});
    format!(
        "kubectl patch statefulset default-broker -p '{patch}'\n\
         kubectl delete secret default-tls default-internal-ca default-serving-ca\n\
         kubectl delete pod -l app.kubernetes.io/name=weir-broker"
    )
}
