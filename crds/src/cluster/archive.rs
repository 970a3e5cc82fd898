//! The bucket to which a StreamCluster is uploaded, and what the cluster reports of that.

use super::StreamClusterSpec;
use super::metadata::check_map;
use super::template::CONTAINER;
use crate::wire::{Invalid, invalid};
use crate::{DURATION_PATTERN, VALUE_CHARS_MAX};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use weir_settings_file as settings;

pub(super) const SECRET_NAME_PATTERN: &str = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$";

pub(super) fn url_rule() -> kube::core::Rule {
    kube::core::Rule::new("self.matches('^((s3|gs|az)://[A-Za-z0-9][-A-Za-z0-9._]*(/[^?]*)?|file:///[^?]*)$')")
        .message("use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH; credentials belong in the Secret of secretName")
}

/// The bucket to which brokers upload the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Archive {
    /// `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`. Each cluster needs its
    /// own. `file:///PATH` needs a volume that all brokers share, mounted with `template`.
    #[schemars(length(max = 1024))]
    #[x_kube(validation = url_rule())]
    pub url: String,
    /// Secret in the cluster's namespace whose keys become environment variables of the brokers,
    /// such as `AWS_ACCESS_KEY_ID` and `AWS_ENDPOINT_URL`. A change of its contents rolls the pods,
    /// so keep the old key valid until the roll has ended. Default: the identity of the pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = SECRET_NAME_PATTERN))]
    pub secret_name: Option<String>,
    /// Annotations of the brokers' ServiceAccount `NAME-broker` that give the pods an identity, such
    /// as `eks.amazonaws.com/role-arn`. A change rolls the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub service_account_annotations: BTreeMap<String, String>,
    /// Time between points, which is about what a lost cluster loses; `1s` to `1h`. Default: `10s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    // CEL reads only some forms of a duration. The operator checks the others.
    #[x_kube(validation = Rule::new("!self.matches('^[0-9]{1,6}(ms|s|m|h)$') || \
        duration(self) >= duration('1s') && duration(self) <= duration('1h')").message("use 1s to 1h"))]
    pub interval: Option<String>,
    /// Time for which points, and so deleted records, remain; `10s` to `365d`, and at least three
    /// intervals. Default: `24h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = VALUE_CHARS_MAX), regex(pattern = DURATION_PATTERN))]
    #[x_kube(validation = Rule::new("!self.matches('^[0-9]{1,6}(ms|s|m|h)$') || \
        duration(self) >= duration('10s') && duration(self) <= duration('8760h')").message("use 10s to 365d"))]
    pub history: Option<String>,
    /// Refuse clients and write a final point, from which a standby takes over without loss. A
    /// change needs no restart.
    #[serde(default, skip_serializing_if = "settings::is_default")]
    pub demoted: bool,
}

/// The archive as the controller reports it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveStatus {
    /// URL that the brokers use.
    pub url: String,
    /// `Primary`, `Standby`, `Demoted` or `Fenced`. Only a primary serves clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Id of the cluster that has written a standby's source, or an archive that is in use: the
    /// value for `standby.replaces`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_cluster_id: Option<String>,
    /// True if the newest point is the last one of a demoted cluster.
    #[serde(rename = "final", default, skip_serializing_if = "settings::is_default")]
    pub is_final: bool,
    /// Newest point of any kind; for a standby, the newest that it has copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest: Option<ArchivePoint>,
    /// Newest point that shows all partitions at the same instant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_exact: Option<ArchivePoint>,
    /// Number of the point from which a promoted cluster continues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovered_point: Option<i64>,
    /// Time at which these points were the newest. They are updated each minute, and whenever the
    /// reason of `Archiving` changes.
    pub measured_at: Time,
}

/// A state of the whole cluster that the archive holds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ArchivePoint {
    /// Number of the point, as in `weir restore --point`.
    pub number: i64,
    /// Time of the state that it holds.
    pub time: Time,
}

impl Archive {
    /// Returns the brokers' settings for these fields.
    pub fn settings(&self) -> Result<settings::Archive, Invalid> {
        check_map(&self.service_account_annotations)
            .map_err(|why| invalid("spec.archive.serviceAccountAnnotations", why))?;

        let Self { url, interval, history, demoted, .. } = self.clone();
        let archive = settings::Archive { url, interval, history, demoted };
        archive.check().map_err(|why| invalid("spec.archive", why))?;
        Ok(archive)
    }
}

fn items(list: Option<&Value>) -> impl Iterator<Item = &Value> {
    list.and_then(Value::as_array).into_iter().flatten()
}

impl StreamClusterSpec {
    /// Refuses an archive or a source in a folder for which `template` mounts no volume. A broker's
    /// own volume would be lost with the broker.
    pub fn validate_archive_volume(&self) -> Result<(), Invalid> {
        if let Some(archive) = &self.archive {
            self.validate_volume("spec.archive.url", &archive.url)?;
        }
        if let Some(source) = self.standby_source() {
            self.validate_volume("spec.standby.source.url", &source.url)?;
        }
        Ok(())
    }

    fn validate_volume(&self, field: &'static str, url: &str) -> Result<(), Invalid> {
        let Some(folder) = url.strip_prefix("file://").map(Path::new) else { return Ok(()) };

        let containers = self.template.as_ref().and_then(|pod| pod.spec.get("containers"));
        let broker = items(containers).find(|container| container["name"] == CONTAINER);
        let mounts = items(broker.and_then(|broker| broker.get("volumeMounts")));
        let shared = mounts.filter(|mount| mount["name"] != "data");
        let mut paths = shared.filter_map(|mount| mount["mountPath"].as_str());
        if !folder.starts_with("/data") && paths.any(|path| folder.starts_with(path)) {
            return Ok(());
        }
        let message = "the folder is on no shared volume; use a bucket, or mount a ReadWriteMany \
                       volume outside of /data in the container broker of spec.template";
        Err(invalid(field, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(spec: &str) -> String {
        let spec: StreamClusterSpec = serde_yaml_ng::from_str(spec).unwrap();
        spec.validate().err().map(|invalid| invalid.to_string()).unwrap_or_default()
    }

    #[test]
    fn an_invalid_field_is_refused_by_its_name() {
        assert_eq!(refusal("archive: {url: 's3://a/b', secretName: c}"), "");
        assert_eq!(
            refusal("archive: {url: 's3://a', interval: 1d}"),
            "spec.archive: interval: use 1s to 1h"
        );
        let refused = refusal("archive: {url: 's3://a', serviceAccountAnnotations: {'a b': c}}");
        assert!(refused.starts_with("spec.archive.serviceAccountAnnotations: "), "{refused}");
    }

    #[test]
    fn a_folder_needs_a_volume_of_the_template() {
        let mounted = |folder: &str, path: &str| {
            refusal(&format!(
                "archive: {{url: 'file://{folder}'}}\ntemplate: {{spec: {{containers: \
                 [{{name: broker, volumeMounts: [{{name: nfs, mountPath: {path}}}]}}]}}}}"
            ))
        };
        assert_eq!(mounted("/archive/weir", "/archive"), "");
        for refused in [
            refusal("archive: {url: 'file:///archive'}"),
            mounted("/archives", "/archive"),
            mounted("/data/archive", "/data/archive"),
        ] {
            assert!(refused.starts_with("spec.archive.url: "), "{refused}");
        }
    }
}
