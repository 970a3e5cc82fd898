//! Clients, caches and settings that all reconcilers share.

use crate::brokers::Brokers;
use crate::events::Recorder;
use crate::reason::{Blocked, Reason};
use crate::recent::Recent;
use crate::secrets::Secrets;
use crate::signing_keys::SigningKeys;
use crate::turns::Turns;
use crate::verifiers::Verifiers;
use crate::watched::Namespaces;
use k8s_openapi::api::core::v1::{ObjectReference, Secret};
use kube::Client;
use kube::runtime::events::{Event, EventType};
use kube::runtime::reflector::Store;
use std::sync::{Arc, OnceLock};
use weir_crds::StreamCluster;

/// Field manager of all objects that the operator writes.
pub const MANAGER: &str = "weir-operator";

/// The API server refuses an event with a longer note.
const NOTE_BYTES_MAX: usize = 1_024;

/// Settings of the operator from its command line.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Image of the brokers if a StreamCluster does not set one.
    pub image: String,
    /// Pull policy of this image.
    pub image_pull_policy: String,
    /// DNS domain of the Kubernetes cluster, such as `cluster.local`.
    pub domain: String,
    /// Namespace of the operator.
    pub namespace: String,
    /// The platform assigns users and groups to pods, as OpenShift does, so that pods request none.
    pub arbitrary_user: bool,
    /// The platform is GKE Autopilot.
    pub is_autopilot: bool,
}

/// Shared by all reconcilers.
pub struct Context {
    /// Client of the API server.
    pub client: Client,
    /// Clients of the brokers of all clusters.
    pub brokers: Brokers,
    /// Namespaces whose resources the operator reconciles.
    pub namespaces: Namespaces,
    /// Cache of all StreamClusters; it is set when their controller starts.
    pub clusters: OnceLock<Store<StreamCluster>>,
    /// Cache of the Secrets that resources name.
    pub secrets: Secrets,
    /// Keys with which this Kubernetes signs tokens.
    pub signing_keys: SigningKeys,
    /// Derives the verifiers of passwords.
    pub verifiers: Verifiers,
    /// ServiceAccount of the operator, `namespace:name`.
    pub account: String,
    /// Recent copies of the ConfigMaps with the CAs of clusters.
    pub copied: Recent,
    /// Keeps the changes of queues and policies apart.
    pub turns: Turns,
    /// Writes events.
    pub recorder: Recorder,
    /// Settings from the command line.
    pub settings: Settings,
}

impl Context {
    /// Waits until the cache holds all StreamClusters. Before that, an absent one may still exist.
    pub async fn wait_for_clusters(&self) {
        if let Some(store) = self.clusters.get() {
            // A store wakes only the last of several tasks that wait for it.
            let pause = std::time::Duration::from_millis(100);
            while tokio::time::timeout(pause, store.wait_until_ready()).await.is_err() {}
        }
    }

    /// Returns a StreamCluster from the cache.
    pub fn cluster(&self, namespace: &str, name: &str) -> Option<Arc<StreamCluster>> {
        let key = kube::runtime::reflector::ObjectRef::new(name).within(namespace);
        self.clusters.get()?.get(&key)
    }

    /// Returns a labelled Secret; see [`Secrets::read`].
    pub async fn secret(&self, namespace: &str, name: &str) -> Result<Arc<Secret>, Blocked> {
        self.secrets.read(&self.client, &self.account, namespace, name).await
    }

    /// Writes an event. It is a warning if an administrator has to act on its reason. A failure is
    /// only logged.
    pub async fn event(&self, about: &ObjectReference, reason: Reason, action: &str, note: String) {
        let type_ = if reason.section().is_some() { EventType::Warning } else { EventType::Normal };
        let event = Event {
            type_,
            reason: reason.name().into(),
            note: Some(note[..note.floor_char_boundary(NOTE_BYTES_MAX)].to_owned()),
            action: action.into(),
            secondary: None,
        };
        if let Err(error) = self.recorder.publish(&event, about).await {
            tracing::debug!(%error, "cannot write an event");
        }
    }
}
