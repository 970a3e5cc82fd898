//! Reasons of conditions and of events. A reason on which an administrator has to act names its
//! section of `docs/runbook.md`.

macro_rules! reasons {
    ($($(#[doc = $doc:literal])+ $name:ident $(=> $section:literal)?,)+) => {
        /// Why a condition has its status, or why an event was written.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Reason {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Reason {
            /// All reasons.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// The reason as Kubernetes shows it.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)+
                }
            }

            /// Returns the runbook's section for this reason; `None` if no action is needed.
            pub fn section(self) -> Option<&'static str> {
                let sections: &[&'static str] = match self {
                    $(Self::$name => &[$($section)?],)+
                };
                sections.first().copied()
            }
        }
    };
}

reasons! {
    /// The resource is available to clients.
    Serving,
    /// Every partition has all its replicas.
    FullyReplicated,
    /// No change is in progress.
    Settled,
    /// The first brokers are starting.
    Forming,
    /// New brokers are starting.
    Joining,
    /// Brokers are being drained.
    Draining,
    /// Outdated pods are replaced.
    Rolling,
    /// A broker is replaced by one with a new volume.
    Replacing,
    /// A pod is deleted, because an administrator has asked for a restart.
    Restarting,
    /// The brokers are being stopped, because `spec.hibernated` is true.
    Hibernating,
    /// All brokers are stopped, because `spec.hibernated` is true.
    Hibernated,
    /// The StreamCluster of a resource is hibernated.
    ClusterHibernated,
    /// The StreamCluster of a resource is a standby, demoted or fenced.
    ClusterStandby,
    /// A new operator replaces the pods of another cluster first.
    RollQueued,
    /// A pod is not ready yet, or does not have the newest template.
    Starting,
    /// Partitions change their replicas.
    Balancing,
    /// Not all brokers run the new version yet, or one of them is not available.
    Upgrading,
    /// An upgrade is finalized if the cluster stays healthy for `finalizeAfter`.
    Observing,
    /// `finalizeUpgrade` is `manual`, and an upgrade is not finalized.
    FinalizeManually,
    /// The cluster has the highest feature level that its brokers support. Event: it was raised.
    UpgradeFinalized,
    /// The brokers are creating what the resource declares.
    Creating,
    /// A policy is in force on all brokers that respond.
    Enforced,
    /// Event: an object was deleted in the brokers because its resource no longer exists.
    Withdrawn,
    /// Event: the brokers keep objects whose resources no longer exist.
    Retained,
    /// The resource has changed since it was read; it is reconciled again at once.
    Outdated,
    /// Event: a broker was registered and may join.
    BrokerAdded,
    /// Event: a broker is drained.
    BrokerDraining,
    /// Event: the drain of a broker was cancelled.
    BrokerKept,
    /// Event: a pod was deleted, so that it is created again from the newest template.
    BrokerReplaced,
    /// Event: the brokers formed a cluster.
    Formed,
    /// A volume is smaller than its claim. Event: a larger volume was requested.
    VolumeGrows,
    /// Event: the volume claim of a broker that has left, or of a lost volume, was deleted.
    VolumeDeleted,
    /// Event: the StatefulSet, or a claim without a volume, is replaced for a new `spec.storage`.
    StorageChanged,
    /// All brokers require TLS, credentials and grants.
    Secured,
    /// A broker that is ready has not reported its settings, or the controller its archive.
    NotReported,
    /// The brokers change to mutual TLS. Event: they take the next step.
    Migrating,
    /// The spec admits clients without TLS, without a credential or without a grant.
    Permissive,
    /// Event: the rotation of a CA has entered a phase, or has ended.
    CaRotation,
    /// Event: certificates of the brokers were replaced.
    CertificateRenewed,
    /// The archive has a recent, exact point.
    Current,
    /// The archive has no recent point, or old records are still being uploaded.
    Behind => "WeirArchivePointTooOld",
    /// The newest point of the archive does not show all partitions at the same instant.
    Inexact => "WeirArchiveExactPointTooOld",
    /// The address of the archive is wrong, rights are missing, or the bucket is away.
    BucketUnreachable => "BucketUnreachable",
    /// The store of the archive lacks conditional writes, or the brokers do not share it.
    BucketUnsuitable => "BucketUnreachable",
    /// The URL of the archive belongs to another cluster.
    ArchiveInUse => "ArchiveInUse",
    /// Another cluster has taken over the archive.
    Fenced => "ArchiveInUse",
    /// The cluster cannot be promoted as `spec.standby` asks, or cannot be a standby.
    PromotionRefused => "PromotionRefused",
    /// The cluster is promoted, but the cluster that it replaces may still accept messages.
    SourceNotFenced => "PromotionRefused",
    /// A cluster that was created without security still admits every client.
    OpenSinceUpgrade => "OpenSinceUpgrade",
    /// The operator or a broker refuses a certificate.
    CertificateInvalid => "CertificateInvalid",
    /// A listener has an `issuerRef`, but cert-manager is not installed.
    IssuerKindMissing => "IssuerKindMissing",
    /// Event: a broker started with an empty disk and is rebuilt.
    BrokerRebuilt => "BrokerRebuilt",
    /// The new size of a volume claim was refused, or its driver has failed.
    VolumeCannotGrow => "VolumeCannotGrow",
    /// A broker's claim has no volume.
    VolumeUnbound => "VolumeUnbound",
    /// The volume of a broker is bound to a node that no longer exists.
    VolumeLost => "VolumeLost",
    /// Somebody has deleted the claim of a running broker.
    ClaimDeleted => "ClaimDeleted",
    /// A broker's pod is being deleted, and does not end.
    PodTerminating => "PodTerminating",
    /// A restart, a replacement or the rebuild of a lost volume is not safe now.
    RepairWaits => "RepairWaits",
    /// The records of a broker would not fit on a volume of `spec.storage.size`.
    DataDoesNotFit => "DataDoesNotFit",
    /// No node fits a broker's pod.
    Unschedulable => "Unschedulable",
    /// A quota or an admission rule refuses a broker's pod or claim.
    PodRefused => "PodRefused",
    /// A node cannot pull an image of a broker's pod.
    ImagePullFailed => "ImagePullFailed",
    /// A node cannot mount a volume of a broker's pod, or create a container.
    PodNotStarted => "PodNotStarted",
    /// A container of a broker's pod has ended.
    Crashed => "Crashed",
    /// A majority of the brokers runs on one node.
    SharedNode => "Colocated",
    /// A majority of the brokers, or of the replicas of a group, runs in one zone.
    SharedZone => "Colocated",
    /// The containers of the brokers have no memory limit.
    NoMemoryLimit => "MemoryUnlimited",
    /// `spec.acceptDataLoss` is set, and some partitions have no leader.
    DataLossPending => "AcceptsDataLoss",
    /// `spec.acceptDataLoss` is set, and is not needed any more.
    RemoveAcceptDataLoss => "AcceptsDataLoss",
    /// `spec.template` sets a field on which the operator relies.
    ProtectedField => "TemplateIgnored",
    /// `spec.paused` is true.
    Paused => "Paused",
    /// No broker responds to the operator.
    Unreachable => "ClusterUnreachable",
    /// Partitions have no leader.
    Leaderless => "WeirPartitionLeaderless",
    /// Partitions lack a replica.
    UnderReplicated => "WeirPartitionUnderReplicated",
    /// A broker does not become ready, so no other broker is replaced.
    RollStuck => "RollStuck",
    /// A broker has ended because its version is older than its data or the cluster.
    VersionTooOld => "VersionTooOld",
    /// The brokers refuse a drain because a topic needs the broker.
    DrainRefused => "DrainRefused",
    /// The API server refused a child object.
    ApplyFailed => "ApplyFailed",
    /// Volumes were rolled back to an older state.
    OlderThanKnown => "WeirVolumesRolledBack",
    /// The StreamCluster of a Topic or Subscription does not exist.
    ClusterNotFound => "ClusterNotFound",
    /// The StreamCluster is not ready yet.
    ClusterNotReady => "ClusterUnreachable",
    /// No broker of the StreamCluster responds to the operator.
    ClusterUnreachable => "ClusterUnreachable",
    /// The StreamCluster does not allow the resource's namespace.
    NamespaceNotAllowed => "NamespaceNotAllowed",
    /// A Secret that the resource names does not exist, or lacks the key.
    SecretNotFound => "SecretNotFound",
    /// A Secret that the resource names lacks the label that allows its use.
    SecretNotLabelled => "SecretNotFound",
    /// The operator may not use the Secrets of the resource's namespace.
    NoSecretsAccess => "NoSecretsAccess",
    /// The resource needs a feature level that the cluster has not reached.
    FeatureLevelTooLow => "FeatureLevelTooLow",
    /// The brokers lack keys with which an issuer signs tokens.
    TokenKeysIncomplete => "TokenKeysIncomplete",
    /// The spec is invalid.
    Invalid => "Refused",
    /// The brokers refused the spec.
    Refused => "Refused",
    /// The name belongs to another resource.
    Conflict => "Conflict",
    /// The cluster has fewer brokers than the topic has replicas.
    TooFewBrokers => "TooFewBrokers",
    /// The topic of a Subscription, a destination of an Exchange, or a dead-letter exchange does not exist.
    TopicNotFound => "TopicNotFound",
    /// A change could drop messages unless other resources are applied first.
    AwaitingResources => "AwaitingResources",
    /// A Subscription has no grant for a topic of another namespace.
    AccessDenied => "AccessDenied",
    /// Event: a Subscription's dead-letter topic does not exist.
    DeadLetterTopicMissing => "WeirDeadLetterTopicMissing",
    /// The brokers do not connect to a Subscription's push endpoint.
    PushRefused => "PushRefused",
    /// A part of a Subscription's filter fails, or has the same result, for every message.
    FilterMistyped => "FilterMistyped",
    /// The backlog of a Subscription has nearly reached its quota.
    BacklogFull => "WeirSubscriptionBacklogFull",
    /// A lower quota that drops messages is applied after a minute.
    QuotaLowered => "QuotaLowered",
    /// A Subscription was not used for 80% of `expireAfter`.
    Expiring => "Expired",
    /// The brokers have deleted a subscription that was not used for `expireAfter`.
    Expired => "Expired",
    /// Event: the object of a resource was missing in the brokers, and was created again.
    Recreated => "Recreated",
    /// The brokers have not confirmed a deletion yet.
    DeletionWaits => "DeletionWaits",
}

/// Why a resource cannot be reconciled now, in the form of a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    /// Reason, for programs.
    pub reason: Reason,
    /// Message, for users.
    pub message: String,
}

impl From<crate::Invalid> for Blocked {
    fn from(invalid: crate::Invalid) -> Self {
        Self { reason: Reason::Invalid, message: invalid.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn read(path: &str) -> String {
        let here = std::env::var_os("CARGO_MANIFEST_DIR").expect("run by cargo");
        let path = std::path::Path::new(&here).parent().expect("a workspace").join(path);
        std::fs::read_to_string(path).unwrap()
    }

    fn rules() -> Vec<serde_json::Value> {
        let rules: serde_json::Value =
            serde_yaml_ng::from_str(&read("charts/weir/rules.yaml")).unwrap();
        rules["groups"][0]["rules"].as_array().unwrap().clone()
    }

    /// Returns the sections of the runbook by heading.
    fn sections(runbook: &str) -> BTreeMap<&str, &str> {
        runbook.split("\n### ").skip(1).filter_map(|section| section.split_once('\n')).collect()
    }

    /// Returns what the section lacks as an instruction for the reason or alert `name`.
    fn defect(sections: &BTreeMap<&str, &str>, heading: &str, name: &str) -> Option<String> {
        let Some(text) = sections.get(heading) else {
            return Some(format!("{name}: no section {heading}"));
        };
        if !text.contains("\n\n**Remedy:** ") {
            return Some(format!("{name}: {heading} needs its meaning, and then `**Remedy:** …`"));
        }
        let is_named = heading == name || text.contains(&format!("`{name}`"));
        (!is_named).then(|| format!("{name}: {heading} does not name it"))
    }

    #[test]
    fn the_runbook_has_a_section_for_every_reason_and_alert_that_needs_action() {
        let runbook = read("docs/runbook.md");
        let sections = sections(&runbook);
        let reasons = Reason::ALL.iter().filter_map(|r| defect(&sections, r.section()?, r.name()));
        let mut missing: Vec<String> = reasons.collect();
        for rule in rules() {
            let alert = rule["alert"].as_str().unwrap();
            missing.extend(defect(&sections, alert, alert));
            let link = format!("docs/runbook.md#{}", alert.to_lowercase());
            if rule["annotations"]["runbook_url"] != link.as_str() {
                missing.push(format!("{alert}: its runbook_url is not {link}"));
            }
        }
        assert!(missing.is_empty(), "docs/runbook.md: {missing:#?}");
    }

    /// `promtool test rules` runs the cases in `make e2e`.
    #[test]
    fn every_alert_has_a_case_in_which_it_fires() {
        let cases: serde_json::Value =
            serde_yaml_ng::from_str(&read("charts/weir/rules_test.yaml")).unwrap();
        let tests = cases["tests"].as_array().unwrap().iter();
        let checks = tests.flat_map(|test| test["alert_rule_test"].as_array().unwrap());
        let fires = |check: &&serde_json::Value| check["exp_alerts"][0].is_object();
        let firing: Vec<_> = checks.filter(fires).map(|check| &check["alertname"]).collect();
        let all = rules();
        let missing: Vec<_> = all.iter().filter(|r| !firing.contains(&&r["alert"])).collect();
        assert!(missing.is_empty(), "charts/weir/rules_test.yaml: {missing:#?}");
    }
}
