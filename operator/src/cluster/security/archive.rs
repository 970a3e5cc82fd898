//! Reads the Secret of the archive, and decides when `spec.archive` reaches the brokers.

use super::{Security, read_secret};
use crate::cluster::ClusterError;
use crate::cluster::archive::{self, Access};
use crate::cluster::build::Children;
use crate::cluster::plan::Plan;
use crate::cluster::seen::Seen;
use crate::reason::{Blocked, Reason};
use k8s_openapi::jiff::Timestamp;
use weir_proto::levels;

/// Below this feature level, a broker may run that refuses settings with an archive.
const LEVEL: u32 = levels::SAFEGUARDS;

impl Security<'_> {
    /// Updates the pods' access to the bucket, unless the Secret is missing.
    pub(super) async fn read_archive_secret(&mut self) -> Result<(), ClusterError> {
        let archive = self.cluster.spec.archive.clone().unwrap_or_default();
        let mut secret = None;
        if let Some(name) = &archive.secret_name {
            secret = read_secret(self.context, self.names, name).await?;
            self.lacks_archive_secret = secret.is_none();
        }
        if !self.lacks_archive_secret {
            self.stored.state.archive_access = Access::new(&archive, secret.as_ref());
        }
        Ok(())
    }

    /// Adds the access to the bucket to the objects of the cluster.
    pub(in crate::cluster) fn add_archive_access(&self, children: &mut Children) {
        if let Some(archive) = &self.cluster.spec.archive {
            self.stored.state.archive_access.add_to(children, archive);
        }
    }

    /// Sets `status.archive` and the condition `Archiving`.
    pub(in crate::cluster) fn report_archive(&self, seen: &Seen, plan: &mut Plan) {
        let obstacle = self.archive_obstacle(plan.status.feature_level);
        let (status, condition) = archive::report(&self.cluster, seen, obstacle, Timestamp::now());
        plan.status.archive = status;
        plan.conditions.extend(condition);
    }

    /// Returns true if all brokers can use the archive of the spec. A broker without the Secret's
    /// variables would look for the bucket in another store, and with the identity of its node.
    pub(super) fn may_change_archive(&self, seen: &Seen, feature_level: Option<u32>) -> bool {
        let digest = &self.stored.state.archive_access.digest;
        feature_level.is_some()
            && self.archive_obstacle(feature_level).is_none()
            && seen.pods.iter().all(|pod| pod.archive_access == *digest)
    }

    fn archive_obstacle(&self, feature_level: Option<u32>) -> Option<Blocked> {
        let spec = &self.cluster.spec;
        if let Err(invalid) = spec.validate_archive_volume() {
            return Some(invalid.into());
        }
        if self.lacks_archive_secret {
            let name = spec.archive.as_ref()?.secret_name.as_ref()?;
            let message = format!(
                "Secret {name} not found; create it. Running brokers keep their credentials until \
                 they restart"
            );
            return Some(Blocked { reason: Reason::SecretNotFound, message });
        }

        let level = feature_level.filter(|level| *level < LEVEL)?;
        let message = format!(
            "an archive needs feature level {LEVEL}, and the cluster has {level}; finalize the upgrade"
        );
        Some(Blocked { reason: Reason::FeatureLevelTooLow, message })
    }
}
