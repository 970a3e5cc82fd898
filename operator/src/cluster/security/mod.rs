//! The CAs, certificates and settings of a cluster. This file reads and writes the Secrets; all
//! decisions are in `plan`. An object is written only if it is unchanged since it was read.

mod archive;
mod authority;
pub mod bundle;
mod cert_manager;
mod files;
mod plan;
mod state;
mod status;
#[cfg(test)]
mod tests;

use super::names::{CLUSTER_LABEL, FILES_ANNOTATION, Names, data_metadata};
use super::seen::{self, Seen};
use super::{ClusterError, build, kube};
use crate::context::Context;
use crate::reason::{Blocked, Reason};
use crate::{apply, secrets};
use authority::{Authority, Phase};
use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::{Api, Resource as _, ResourceExt as _};
use plan::{DRAIN_MS_MAX, Input, Plan, Stored};
use serde_json::json;
use state::{Files, STATE_FILE, State, contents, file};
use std::collections::BTreeMap;
use weir_crds::StreamCluster;
use weir_crds::cluster::listeners::Listener;
use weir_proto::now_ms;
use weir_settings_file::InternalMode;

/// The pod of a broker that lacks the files is annotated again at this interval, because kubelet
/// may see the annotation before the Secret.
const REMINDER_MS: u64 = 4_000;
const REMINDERS_MAX: u64 = 5;

/// The security of one cluster during a reconciliation.
pub(super) struct Security<'a> {
    context: &'a Context,
    names: &'a Names,
    /// The cluster with the listeners and modes that are in force.
    pub(super) cluster: StreamCluster,
    listeners_before: Vec<Listener>,
    stored: Stored,
    /// The operator's Secrets as they were read, by name.
    secrets: BTreeMap<String, Secret>,
    bundle: Option<ConfigMap>,
    /// Name of a Secret of the archive or of a standby's source that does not exist.
    missing_bucket_secret: Option<String>,
}

fn blocked(reason: Reason, message: String) -> ClusterError {
    ClusterError::Blocked(Blocked { reason, message })
}

async fn read_secret(
    context: &Context,
    names: &Names,
    name: &str,
) -> Result<Option<Secret>, ClusterError> {
    match Api::namespaced(context.client.clone(), &names.namespace).get_opt(name).await {
        Err(kube::Error::Api(e)) if e.code == 403 => {
            Err(ClusterError::Blocked(secrets::no_access(&context.account, &names.namespace)))
        }
        other => other.map_err(kube("reading a Secret")),
    }
}

impl<'a> Security<'a> {
    /// Reads the Secrets of a cluster, and gives the operator's connections their certificate.
    pub(super) async fn read(
        context: &'a Context,
        cluster: &StreamCluster,
        names: &'a Names,
    ) -> Result<Self, ClusterError> {
        // Derived objects are read before the CAs. Otherwise an operator that has lost its lease
        // could overwrite them from a CA that is older than they are.
        let bundle = bundle::read(context, names, &names.namespace).await;
        let bundle = bundle.map_err(kube("reading the ConfigMap of the CA"))?;
        let all = [names.files(), names.authority("internal"), names.authority("serving")];
        let mut secrets = BTreeMap::new();
        for name in &all {
            let Some(secret) = read_secret(context, names, name).await? else { continue };
            if secret.labels().get(CLUSTER_LABEL) != Some(&names.name) {
                let text = format!("Secret {name} does not belong to this cluster; rename it");
                return Err(blocked(Reason::Conflict, text));
            }
            secrets.insert(name.clone(), secret);
        }
        let [files, internal, serving] =
            all.map(|name| secrets.get(&name).map(contents).unwrap_or_default());
        let mut state = match serde_json::from_str(file(&files, STATE_FILE)) {
            Ok(state) => state,
            Err(_) => {
                let sets = Api::<StatefulSet>::namespaced(context.client.clone(), &names.namespace);
                let set = sets.get_opt(&names.stateful_set()).await;
                let set = set.map_err(kube("reading the StatefulSet"))?;
                State::initial(cluster, set.is_some_and(|set| seen::predates_security(&set)))
            }
        };
        let listeners_before = state.accepted.clone().unwrap_or_default().listeners;
        let spec = state.accept(&cluster.spec, &names.namespace);
        let spec = spec.map_err(|invalid| blocked(Reason::Invalid, invalid.to_string()))?;
        let cluster = StreamCluster { spec, ..cluster.clone() };
        let stored = Stored { internal, serving, files, state };
        let mut this = Self {
            context,
            names,
            cluster,
            listeners_before,
            stored,
            secrets,
            bundle,
            missing_bucket_secret: None,
        };
        this.connect(&this.stored.internal(now_ms())?, this.stored.state.mode)?;
        this.read_archive_secrets().await?;
        Ok(this)
    }

    /// Returns true while a cluster that is older than security admits every client.
    pub(super) fn is_open(&self) -> bool {
        self.stored.state.is_open
    }

    /// Returns true if the Secrets of both CAs and that of the brokers exist.
    pub(super) fn has_all_secrets(&self) -> bool {
        self.secrets.len() == 3
    }

    fn connect(&self, ca: &Authority, mode: InternalMode) -> Result<(), ClusterError> {
        let Context { brokers, settings, .. } = self.context;
        let address = self.names.admin_address(&settings.domain);
        let member = plan::operator(&self.cluster, ca, mode, brokers.member(&address), now_ms())?;
        brokers.set_member(&address, member);
        Ok(())
    }

    /// Writes the Secrets for the pods of a cluster's plan, and adds to its status. Returns true
    /// while a step waits for the brokers.
    pub(super) async fn apply(
        &self,
        seen: &Seen,
        outer: &mut super::plan::Plan,
    ) -> Result<bool, ClusterError> {
        let Self { context, names, cluster, stored, .. } = self;
        // a pod that is being removed keeps its key until it has ended
        let running = seen.pods.iter().filter_map(|pod| names.ordinal(&pod.name)).max();
        let input = Input {
            cluster,
            names,
            domain: &context.settings.domain,
            pods: outer.wanted.pods.max(running.map_or(0, |highest| highest + 1)),
            reports: &seen.reports,
            sources: self.read_sources().await?,
            feature_level: outer.status.feature_level,
            may_change_archive: self.may_change_archive(seen, outer),
            now_ms: now_ms(),
        };
        let before = &self.listeners_before;
        let renews = input.renews(&stored.state);
        let refusals = cert_manager::reconcile(context, &input, before, renews).await?;
        let mut plan = plan::plan(stored, &input)?;
        plan.problems.extend(refusals);
        self.write(&mut plan).await?;
        let status = status::status(&plan, &input);
        outer.conditions.retain(|c| !["Secured", "CertificateInvalid"].contains(&c.kind));
        outer.conditions.push(status::secured(&plan, &input, &status, &seen.pods));
        outer.conditions.extend(status::invalid(&plan, &input));
        outer.status.security = Some(status);
        let age_ms = input.now_ms.saturating_sub(plan.state.written_ms);
        let lacking = input.lacking(&plan.state.revision);
        let attempt = (age_ms / REMINDER_MS).min(REMINDERS_MAX);
        self.annotate_pods(seen, &lacking, format!("{}.{attempt}", plan.state.revision)).await;
        self.remove_requests(&plan).await?;
        let drains = plan.internal.phase() == Some(Phase::Drain)
            || plan.state.mode == InternalMode::Preferred;
        Ok(age_ms < DRAIN_MS_MAX && (drains || !lacking.is_empty()))
    }

    async fn read_sources(&self) -> Result<BTreeMap<String, Files>, ClusterError> {
        let spec = &self.cluster.spec;
        let mut names: Vec<_> =
            spec.listeners.iter().filter_map(|l| Some(files::source(self.names, l)?.0)).collect();
        names.extend(spec.tls.client_cas.iter().map(|ca| ca.secret_ref.name.clone()));
        let mut sources = BTreeMap::new();
        for name in names {
            let secret = read_secret(self.context, self.names, &name).await?;
            sources.extend(secret.map(|secret| (name, contents(&secret))));
        }
        Ok(sources)
    }

    /// Writes the CAs, then what clients trust, and then what brokers serve.
    async fn write(&self, plan: &mut Plan) -> Result<(), ClusterError> {
        let Self { context, names, cluster, .. } = self;
        for ca in [&plan.internal, &plan.serving] {
            let metadata = data_metadata(cluster, names, names.authority(ca.name));
            self.write_secret(metadata, ca.files()).await?;
        }
        let found = self.bundle.as_ref();
        let pem = plan.client_bundle();
        let refusal = bundle::write(context, cluster, &names.namespace, found, &pem).await;
        plan.problems.extend(refusal.map_err(kube("writing the ConfigMap of the CA"))?);
        let metadata = build::metadata(cluster, names, names.files());
        self.write_secret(metadata, plan.files.clone()).await?;
        if plan.state.revision != self.stored.state.revision {
            self.connect(&plan.internal, plan.state.mode)?;
        }
        for (reason, note) in std::mem::take(&mut plan.events) {
            context.event(&cluster.object_ref(&()), reason, "Secure", note).await;
        }
        Ok(())
    }

    async fn write_secret(&self, metadata: ObjectMeta, files: Files) -> Result<(), ClusterError> {
        let found = metadata.name.as_ref().and_then(|name| self.secrets.get(name));
        let data = files.into_iter().map(|(key, text)| (key, ByteString(text.into_bytes())));
        let wanted = Secret { metadata, data: Some(data.collect()), ..Default::default() };
        let written = apply::replace_data(&self.context.client, found, &wanted).await;
        written.map_err(kube("writing a Secret"))
    }

    /// Annotates pods, so that kubelet refreshes their files at once. After a failure
    /// it does so within about a minute.
    async fn annotate_pods(&self, seen: &Seen, names: &[String], value: String) {
        let pods: Api<Pod> = Api::namespaced(self.context.client.clone(), &self.names.namespace);
        let patch = Patch::Merge(json!({"metadata": {"annotations": {FILES_ANNOTATION: value}}}));
        for pod in &seen.pods {
            if names.contains(&pod.name)
                && pod.files != value
                && !pod.terminating
                && let Err(error) = pods.patch(&pod.name, &PatchParams::default(), &patch).await
            {
                tracing::info!(pod = pod.name, %error, "cannot annotate a pod");
            }
        }
    }

    /// Removes the annotations of the cluster whose requests are recorded in the Secrets.
    async fn remove_requests(&self, plan: &Plan) -> Result<(), ClusterError> {
        if plan.annotations.is_empty() {
            return Ok(());
        }
        let all =
            Api::<StreamCluster>::namespaced(self.context.client.clone(), &self.names.namespace);
        let patch = json!({"metadata": {"annotations": plan.annotations,
            "resourceVersion": self.cluster.resource_version()}});
        let done = all.patch(&self.names.name, &PatchParams::default(), &Patch::Merge(patch)).await;
        done.map(drop).map_err(kube("removing an annotation"))
    }
}
