//! Names, labels and ports of the objects that a StreamCluster owns.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::ObjectMeta;
use kube::{Resource as _, ResourceExt as _};
use std::collections::BTreeMap;
use weir_crds::StreamCluster;
pub use weir_crds::cluster::template::CONTAINER;

/// Port for clients.
pub const CLIENT_PORT: i32 = weir_settings_file::Protocol::Grpc.row().port as i32;
/// Port for other brokers.
pub const PEER_PORT: i32 = 7421;
/// Port for the operator and other administrators.
pub const ADMIN_PORT: i32 = 7422;
/// Port for metrics and health.
pub const METRICS_PORT: i32 = 9464;
/// Port of the metrics if they require a credential.
pub(super) const METRICS_TLS_PORT: u16 = 9465;
/// Ports in the template of the pods, with their names.
pub(super) const PORTS: [(&str, i32); 4] = [
    ("grpc", CLIENT_PORT),
    ("grpc-peer", PEER_PORT),
    ("grpc-admin", ADMIN_PORT),
    ("metrics", METRICS_PORT),
];
/// Volume with the settings and certificates of the brokers.
pub(super) const FILES_VOLUME: &str = "tls";
/// File with the settings in that volume.
pub(super) const SETTINGS_FILE: &str = "broker.yaml";
/// Annotation of a pod whose change makes kubelet refresh that volume.
pub(super) const FILES_ANNOTATION: &str = "weir.dev/files";
/// Annotation of a pod with the digest of its credentials for the archive. A process cannot reload
/// its environment, so a new digest rolls the pods.
pub const ACCESS_ANNOTATION: &str = "weir.dev/archive-access";
/// Annotation of a pod with the id of the lost cluster in whose place its cluster was formed.
pub(super) const REPLACED_ANNOTATION: &str = "weir.dev/replaced-cluster";
/// Annotation of the StatefulSet that changes while it lacks a pod.
pub(super) const REMINDER_ANNOTATION: &str = "weir.dev/reminder";
/// Annotation of a volume claim whose broker a scale-down removes, with the id of its cluster.
pub(super) const REMOVED_ANNOTATION: &str = "weir.dev/removed-from";
/// Annotation of a volume claim whose broker is being replaced.
pub(super) const REPLACEMENT_ANNOTATION: &str = "weir.dev/replacement";
/// Annotation of a volume claim whose node no longer exists.
pub(super) const LOST_ANNOTATION: &str = "weir.dev/lost";
/// Annotation of a volume claim that is older than a change of the class or a smaller size.
pub(super) const OUTDATED_ANNOTATION: &str = "weir.dev/outdated";
/// Annotation of a volume claim with the keys that it has from `spec.storage.metadata`.
pub(super) const KEYS_ANNOTATION: &str = "weir.dev/metadata-keys";
/// Label of a pod beyond `spec.brokers`, which leaves it out of the spread of the others.
pub(super) const SURPLUS_LABEL: &str = "weir.dev/surplus";
/// Label with the name of an exposed listener on the Services of single brokers.
pub(super) const LISTENER_LABEL: &str = "weir.dev/listener";
/// Annotation of the StatefulSet with the `spec.storage` for which it was created. Its template may
/// differ from that, because admission webhooks can change it. Claims have a copy while the
/// StatefulSet is replaced.
pub(super) const STORAGE_ANNOTATION: &str = "weir.dev/storage";
/// Label with the name of the cluster on each object that it owns.
pub const CLUSTER_LABEL: &str = "weir.dev/cluster";

/// Names of the objects of one StreamCluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// Namespace of the cluster.
    pub namespace: String,
    /// Name of the cluster and of its Service for clients; other names begin with it.
    pub name: String,
}

impl Names {
    /// Creates the names of a cluster.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub(crate) fn of(cluster: &StreamCluster) -> Self {
        Self::new(&cluster.namespace().unwrap_or_default(), &cluster.name_any())
    }

    /// Secret with the settings and certificates of the brokers.
    pub(super) fn files(&self) -> String {
        format!("{}-tls", self.name)
    }

    /// Secret of the CA `internal` or `serving`.
    pub(super) fn authority(&self, ca: &str) -> String {
        format!("{}-{ca}-ca", self.name)
    }

    /// ConfigMap with the CAs that clients trust.
    pub(super) fn ca_bundle(&self) -> String {
        format!("weir-{}-ca", self.name)
    }

    /// ConfigMap with the deletions that wait for the end of a hibernation.
    pub(crate) fn deletions(&self) -> String {
        format!("{}-deletions", self.name)
    }

    /// Certificate of cert-manager for a listener, and its Secret.
    pub(super) fn certificate(&self, listener: &str) -> String {
        format!("{}-listener-{listener}", self.name)
    }

    /// StatefulSet of the brokers; its pods are `NAME-broker-N`.
    pub fn stateful_set(&self) -> String {
        format!("{}-broker", self.name)
    }

    /// Headless Service that gives each broker a DNS name.
    pub fn headless(&self) -> String {
        format!("{}-brokers", self.name)
    }

    /// Service of the admin port.
    pub fn admin(&self) -> String {
        format!("{}-admin", self.name)
    }

    /// Service for clients.
    pub fn client(&self) -> String {
        self.name.clone()
    }

    /// ConfigMap, ServiceAccount, PodDisruptionBudget and NetworkPolicy.
    pub fn config(&self) -> String {
        format!("{}-broker", self.name)
    }

    /// Pod, and thus broker, with an ordinal.
    pub fn broker(&self, ordinal: i32) -> String {
        format!("{}-{ordinal}", self.stateful_set())
    }

    /// Ordinal of a broker; `None` if it is not a broker of this cluster.
    pub fn ordinal(&self, broker: &str) -> Option<i32> {
        let digits = broker.strip_prefix(&self.stateful_set())?.strip_prefix('-')?;
        let ordinal: i32 = digits.parse().ok().filter(|o| *o >= 0)?;
        (self.broker(ordinal) == broker).then_some(ordinal)
    }

    /// Volume claim of the broker with an ordinal.
    pub fn claim(&self, ordinal: i32) -> String {
        format!("data-{}", self.broker(ordinal))
    }

    /// Ordinal of the broker of a volume claim; `None` if it is not one of this cluster.
    pub fn ordinal_of_claim(&self, claim: &str) -> Option<i32> {
        self.ordinal(claim.strip_prefix("data-")?)
    }

    /// DNS name at which other brokers reach a broker.
    pub fn broker_host(&self, broker: &str, domain: &str) -> String {
        format!("{broker}.{}.{}.svc.{domain}", self.headless(), self.namespace)
    }

    /// Address of the Admin service, `host:port`.
    pub fn admin_address(&self, domain: &str) -> String {
        format!("{}.{}.svc.{domain}:{ADMIN_PORT}", self.admin(), self.namespace)
    }

    /// Address for clients, `host:port`.
    pub fn client_address(&self, port: i32) -> String {
        format!("{}:{port}", self.client_host())
    }

    /// DNS name of the Service for clients.
    pub(super) fn client_host(&self) -> String {
        format!("{}.{}.svc", self.client(), self.namespace)
    }

    /// Labels that select the broker pods.
    pub fn selector(&self) -> BTreeMap<String, String> {
        let pairs = [("app.kubernetes.io/name", "weir-broker"), (CLUSTER_LABEL, &self.name)];
        pairs.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
    }

    /// Selector of the broker pods as text, for the scale subresource and for list requests.
    pub fn selector_text(&self) -> String {
        self.selector().iter().map(|(k, v)| format!("{k}={v}")).collect::<Vec<_>>().join(",")
    }

    /// Selector of the broker pods, for specs of other objects.
    pub fn label_selector(&self) -> LabelSelector {
        LabelSelector { match_labels: Some(self.selector()), ..Default::default() }
    }

    /// Labels of all objects that the cluster owns.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.selector();
        labels
            .insert("app.kubernetes.io/managed-by".to_owned(), crate::context::MANAGER.to_owned());
        labels.insert("app.kubernetes.io/part-of".to_owned(), "weir".to_owned());
        labels
    }
}

/// Returns the metadata of an object that a cluster owns.
pub(crate) fn metadata(cluster: &StreamCluster, names: &Names, name: String) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(names.namespace.clone()),
        labels: Some(names.labels()),
        owner_references: cluster.controller_owner_ref(&()).map(|owner| vec![owner]),
        ..Default::default()
    }
}

/// Returns the metadata of an object that lasts as long as the volumes.
pub(crate) fn data_metadata(cluster: &StreamCluster, names: &Names, name: String) -> ObjectMeta {
    ObjectMeta { owner_references: None, ..metadata(cluster, names, name) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_brokers_of_the_cluster_have_an_ordinal() {
        let names = Names::new("shop", "default");
        assert_eq!(names.ordinal(&names.broker(12)), Some(12));
        for other in [
            "default-broker-",
            "default-broker--1",
            "default-broker-01",
            "default-2",
            "other-broker-1",
        ] {
            assert_eq!(names.ordinal(other), None, "{other}");
        }
    }
}
