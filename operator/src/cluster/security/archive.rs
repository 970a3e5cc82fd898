//! Reads the Secrets of the archive and of a standby's source, and decides when `spec.archive` and
//! `spec.standby` reach the brokers.

use super::{Security, read_secret};
use crate::cluster::ClusterError;
use crate::cluster::archive::{self, Access};
use crate::cluster::build::Children;
use crate::cluster::plan::Plan;
use crate::cluster::seen::Seen;
use crate::reason::{Blocked, Reason};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use weir_proto::levels;

/// Below this feature level, a broker may run that refuses settings with an archive.
const LEVEL: u32 = levels::SAFEGUARDS;

impl Security<'_> {
    /// Updates the pods' access to the buckets, unless a Secret is missing.
    pub(super) async fn read_archive_secrets(&mut self) -> Result<(), ClusterError> {
        let spec = &self.cluster.spec;
        let Some(archive) = spec.archive.clone() else { return self.keep_last_access().await };
        let source_name = spec.standby_source().and_then(|source| source.secret_name.clone());

        let own = self.read_bucket_secret(archive.secret_name.as_deref()).await?;
        let of_source = self.read_bucket_secret(source_name.as_deref()).await?;
        if self.missing_bucket_secret.is_some() {
            return Ok(());
        }

        let mut access = Access::new(&archive, own.as_ref());
        if let Some((name, secret)) = source_name.zip(of_source) {
            access = access.with_source(&name, &secret);
        }
        self.stored.state.archive_access = access;
        self.stored.state.archive = Some(archive);
        Ok(())
    }

    /// Lets the pods read a removed archive until its Secret is deleted.
    async fn keep_last_access(&mut self) -> Result<(), ClusterError> {
        let last = self.stored.state.archive.clone().unwrap_or_default();
        let secret = match &last.secret_name {
            Some(name) => read_secret(self.context, self.names, name).await?,
            None => None,
        };

        let state = &mut self.stored.state;
        (state.archive_access, state.archive) = match secret {
            Some(secret) => (Access::new(&last, Some(&secret)), Some(last)),
            None => Default::default(),
        };
        Ok(())
    }

    async fn read_bucket_secret(
        &mut self,
        name: Option<&str>,
    ) -> Result<Option<Secret>, ClusterError> {
        let Some(name) = name else { return Ok(None) };
        let secret = read_secret(self.context, self.names, name).await?;
        if secret.is_none() {
            self.missing_bucket_secret.get_or_insert_with(|| name.to_owned());
        }
        Ok(secret)
    }

    /// Adds the access to the bucket to the objects of the cluster.
    pub(in crate::cluster) fn add_archive_access(&self, children: &mut Children) {
        let (spec, state) = (&self.cluster.spec, &self.stored.state);
        if let Some(archive) = spec.archive.as_ref().or(state.archive.as_ref()) {
            state.archive_access.add_to(children, archive, spec.standby_source());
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
    pub(super) fn may_change_archive(&self, seen: &Seen, plan: &Plan) -> bool {
        let feature_level = plan.status.feature_level;
        if self.archive_obstacle(feature_level).is_some() {
            return false;
        }
        // A standby must be one from its first moment, or a client could create a topic in it.
        if self.cluster.spec.standby.is_some() && plan.wanted.cluster_id.is_empty() {
            return true;
        }

        let digest = &self.stored.state.archive_access.digest;
        feature_level.is_some() && seen.pods.iter().all(|pod| pod.archive_access == *digest)
    }

    fn archive_obstacle(&self, feature_level: Option<u32>) -> Option<Blocked> {
        let spec = &self.cluster.spec;
        if let Err(invalid) = spec.validate_archive_volume() {
            return Some(invalid.into());
        }
        if let Some(name) = &self.missing_bucket_secret {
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
