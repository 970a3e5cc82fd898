//! Builds the objects that a StreamCluster owns from its spec and the plan. All functions are pure
//! and cannot fail.

use super::claim_metadata;
use super::data_loss;
pub(super) use super::names::metadata;
use super::names::{
    ADMIN_PORT, CLIENT_PORT, CLUSTER_LABEL, CONTAINER, FILES_VOLUME, METRICS_PORT, Names,
    PEER_PORT, PORTS, SETTINGS_FILE, STORAGE_ANNOTATION,
};
use super::network;
use super::plan::Wanted;
use super::seen::Seen;
use super::surplus;
use crate::context::Settings;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{
    Affinity, Capabilities, ConfigMap, ConfigMapVolumeSource, Container, ContainerPort, EnvVar,
    EnvVarSource, HTTPGetAction, KeyToPath, ObjectFieldSelector, PersistentVolumeClaim,
    PersistentVolumeClaimSpec, PodAffinityTerm, PodAntiAffinity, PodSecurityContext, PodSpec,
    PodTemplateSpec, Probe, ResourceRequirements, SeccompProfile, SecretVolumeSource,
    SecurityContext, Service, ServiceAccount, TopologySpreadConstraint, Volume, VolumeMount,
    VolumeResourceRequirements, WeightedPodAffinityTerm,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::collections::BTreeMap;
use weir_crds::StreamCluster;
use weir_crds::cluster::probes::{READINESS, Timing};
use weir_crds::cluster::{LogFormat, WhenUnsatisfiable};
use weir_proto::log_filter;

/// Node label of the failure domain if the spec does not set one.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const HOST_LABEL: &str = "kubernetes.io/hostname";
/// Fewest failure domains of which none has a majority of the brokers.
const DOMAINS_MIN: i32 = 3;
/// User and group of brokers if the platform does not assign them.
const USER: i64 = 65_532;
/// Folder at which brokers have their settings and certificates.
const FILES_PATH: &str = "/etc/weir/tls";

/// Objects that a cluster owns.
pub struct Children {
    /// Identity of the brokers; it has no permissions.
    pub account: ServiceAccount,
    /// Settings that brokers read at start and that can change without replacing pods.
    pub config: ConfigMap,
    /// Services for the DNS names of brokers, for clients, for the operator and for single brokers.
    pub services: Vec<Service>,
    /// Allows the eviction of one broker at a time, and of none while a replica is missing.
    pub budget: PodDisruptionBudget,
    /// Allowed sources of each port; `None` if the spec disables it.
    pub policy: Option<NetworkPolicy>,
    /// StatefulSet of the brokers.
    pub brokers: StatefulSet,
}

impl Children {
    /// Returns true if the budget lets one of the pods that it selects be evicted.
    pub fn allows_disruption(&self) -> bool {
        let max = self.budget.spec.as_ref().and_then(|s| s.max_unavailable.clone());
        max != Some(IntOrString::Int(0))
    }
}

/// Builds all objects of a cluster except those with certificates. `is_open` is true while a
/// cluster that is older than security admits every client.
pub fn children(
    cluster: &StreamCluster,
    names: &Names,
    seen: &Seen,
    wanted: &Wanted,
    settings: &Settings,
    is_open: bool,
) -> Children {
    let meta = |name| metadata(cluster, names, name);
    let unhealthy =
        if wanted.disruption.unready_may_go { "AlwaysAllow" } else { "IfHealthyBudget" };
    let storage = serde_json::json!(wanted.template_storage).to_string();
    let annotations = Some([(STORAGE_ANNOTATION.to_owned(), storage)].into());
    Children {
        account: ServiceAccount {
            metadata: meta(names.config()),
            automount_service_account_token: Some(false),
            // Pods name their pull secrets. Platforms such as OpenShift add their own secret to the
            // list of the account, and an apply would replace the whole list.
            image_pull_secrets: None,
            ..Default::default()
        },
        config: ConfigMap {
            metadata: meta(names.config()),
            data: Some(config(cluster, names, wanted, settings)),
            ..Default::default()
        },
        services: network::services(cluster, names, seen, wanted.pods),
        budget: PodDisruptionBudget {
            metadata: meta(names.config()),
            spec: Some(PodDisruptionBudgetSpec {
                max_unavailable: Some(IntOrString::Int(wanted.disruption.pods_max)),
                selector: Some(super::exemption::selector(names, wanted.exempt.as_deref())),
                unhealthy_pod_eviction_policy: Some(unhealthy.to_owned()),
                ..Default::default()
            }),
            ..Default::default()
        },
        policy: cluster.spec.network_policy.enabled.then(|| NetworkPolicy {
            metadata: meta(names.config()),
            spec: Some(network::policy(cluster, names, settings, is_open)),
        }),
        brokers: StatefulSet {
            metadata: ObjectMeta { annotations, ..meta(names.stateful_set()) },
            spec: Some(stateful_set(cluster, names, wanted, settings)),
            ..Default::default()
        },
    }
}

fn config(
    cluster: &StreamCluster,
    names: &Names,
    wanted: &Wanted,
    settings: &Settings,
) -> BTreeMap<String, String> {
    let peer = |ordinal| {
        let broker = names.broker(ordinal);
        format!("{broker}={}:{PEER_PORT}", names.broker_host(&broker, &settings.domain))
    };
    let peers: Vec<String> = (0..wanted.peers).map(peer).collect();
    BTreeMap::from([
        ("peers".to_owned(), peers.join(",")),
        ("clusterId".to_owned(), wanted.cluster_id.clone()),
        ("log".to_owned(), log_filter::or_info(&cluster.spec.log_level).0.to_owned()),
    ])
}

fn stateful_set(
    cluster: &StreamCluster,
    names: &Names,
    wanted: &Wanted,
    settings: &Settings,
) -> StatefulSetSpec {
    StatefulSetSpec {
        service_name: Some(names.headless()),
        replicas: Some(wanted.running.unwrap_or(wanted.pods)),
        selector: names.label_selector(),
        // a cluster forms when all its brokers respond, so they must start in parallel
        pod_management_policy: Some("Parallel".to_owned()),
        // the operator replaces pods, since it knows when the next one may be stopped
        update_strategy: Some(StatefulSetUpdateStrategy {
            type_: Some("OnDelete".to_owned()),
            ..Default::default()
        }),
        // Kubernetes would delete claims whoever scales, so the operator deletes them itself
        persistent_volume_claim_retention_policy: Some(super::claim_owner::retain_always()),
        revision_history_limit: Some(3),
        template: PodTemplateSpec {
            metadata: Some(ObjectMeta { labels: Some(names.labels()), ..Default::default() }),
            spec: Some(pod(cluster, names, settings)),
        },
        volume_claim_templates: Some(vec![claim(wanted)]),
        ..Default::default()
    }
}

fn claim(wanted: &Wanted) -> PersistentVolumeClaim {
    let named = ObjectMeta { name: Some("data".to_owned()), ..Default::default() };
    PersistentVolumeClaim {
        metadata: claim_metadata::with_record(&wanted.template_storage.metadata).added_to(named),
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: wanted.template_storage.class_name.clone(),
            resources: Some(VolumeResourceRequirements {
                requests: Some(quantities([("storage", wanted.template_storage.size.as_str())])),
                ..Default::default()
            }),
            volume_mode: Some("Filesystem".to_owned()),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn quantities<const N: usize>(list: [(&str, &str); N]) -> BTreeMap<String, Quantity> {
    list.into_iter().map(|(name, amount)| (name.to_owned(), Quantity(amount.to_owned()))).collect()
}

fn default_resources() -> ResourceRequirements {
    ResourceRequirements {
        requests: Some(quantities([("cpu", "250m"), ("memory", "512Mi")])),
        limits: Some(quantities([("memory", "2Gi")])),
        ..Default::default()
    }
}

/// Spreads the brokers over zones and nodes.
fn spread(cluster: &StreamCluster, names: &Names) -> Vec<TopologySpreadConstraint> {
    let placement = &cluster.spec.placement;
    let when = placement.when_unsatisfiable.unwrap_or(WhenUnsatisfiable::ScheduleAnyway);
    let is_required = when == WhenUnsatisfiable::DoNotSchedule;
    let mut keys = vec![placement.zone_label.as_deref().unwrap_or(ZONE_LABEL), HOST_LABEL];
    keys.dedup();
    let over = |key: &str| TopologySpreadConstraint {
        max_skew: 1,
        topology_key: key.to_owned(),
        when_unsatisfiable: format!("{when:?}"),
        label_selector: Some(surplus::others(names)),
        // otherwise the only node of a pool is an even spread, and no autoscaler adds one
        min_domains: is_required.then_some(DOMAINS_MIN),
        node_taints_policy: is_required.then(|| "Honor".to_owned()),
        ..Default::default()
    };
    keys.into_iter().map(over).collect()
}

/// Keeps brokers apart on nodes without a zone, which the scheduler leaves out of any spread.
fn anti_affinity(names: &Names) -> Affinity {
    let apart = WeightedPodAffinityTerm {
        weight: 100,
        pod_affinity_term: PodAffinityTerm {
            label_selector: Some(surplus::others(names)),
            topology_key: HOST_LABEL.to_owned(),
            ..Default::default()
        },
    };
    Affinity {
        pod_anti_affinity: Some(PodAntiAffinity {
            preferred_during_scheduling_ignored_during_execution: Some(vec![apart]),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn pod(cluster: &StreamCluster, names: &Names, settings: &Settings) -> PodSpec {
    let spec = &cluster.spec;
    let user = (!settings.arbitrary_user).then_some(USER);
    let pull_secrets = &spec.image_pull_secrets;
    PodSpec {
        service_account_name: Some(names.config()),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        // a broker first transfers its leaderships and completes running requests
        termination_grace_period_seconds: Some(60),
        node_selector: (!spec.placement.node_selector.is_empty())
            .then(|| spec.placement.node_selector.clone()),
        tolerations: (!spec.placement.tolerations.is_empty())
            .then(|| spec.placement.tolerations.clone()),
        topology_spread_constraints: Some(spread(cluster, names)),
        // Autopilot requires 500m of a processor for an anti-affinity, and all its nodes have zones
        affinity: (!settings.is_autopilot).then(|| anti_affinity(names)),
        image_pull_secrets: (!pull_secrets.is_empty()).then(|| pull_secrets.clone()),
        security_context: Some(PodSecurityContext {
            run_as_non_root: Some(true),
            run_as_user: user,
            run_as_group: user,
            fs_group: user,
            fs_group_change_policy: user.map(|_| "OnRootMismatch".to_owned()),
            seccomp_profile: Some(SeccompProfile {
                type_: "RuntimeDefault".to_owned(),
                ..Default::default()
            }),
            ..Default::default()
        }),
        containers: vec![container(cluster, names, settings)],
        volumes: Some(vec![files(names), variables(names)]),
        ..Default::default()
    }
}

/// The Secret is mounted whole, because kubelet never updates a single file of it.
fn files(names: &Names) -> Volume {
    let secret = SecretVolumeSource {
        secret_name: Some(names.files()),
        default_mode: Some(0o440),
        ..Default::default()
    };
    Volume { name: FILES_VOLUME.to_owned(), secret: Some(secret), ..Default::default() }
}

fn mount(name: &str, path: &str, read_only: Option<bool>) -> VolumeMount {
    VolumeMount { name: name.into(), mount_path: path.into(), read_only, ..Default::default() }
}

/// Returns the image of the brokers.
pub fn image<'a>(cluster: &'a StreamCluster, settings: &'a Settings) -> &'a str {
    cluster.spec.image.as_ref().unwrap_or(&settings.image)
}

const VARIABLES_PATH: &str = "/etc/weir/variables";

/// Variables that change without a roll. They are files, because kubelet cannot restart a container
/// whose environment refers to a ConfigMap while the API server is down.
fn variables(names: &Names) -> Volume {
    let items = [("peers", "WEIR_PEERS"), ("clusterId", "WEIR_CLUSTER_ID"), ("log", "WEIR_LOG")]
        .map(|(key, path)| KeyToPath { key: key.into(), path: path.into(), mode: None });
    let name = names.config();
    let items = Some(items.into());
    let config_map = Some(ConfigMapVolumeSource { name, items, ..Default::default() });
    Volume { name: "variables".to_owned(), config_map, ..Default::default() }
}

fn environment(cluster: &StreamCluster) -> Vec<EnvVar> {
    let pod_name = EnvVar {
        name: "WEIR_NAME".to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                field_path: "metadata.name".to_owned(),
                ..Default::default()
            }),
            ..Default::default()
        }),
        ..Default::default()
    };
    let mut all = vec![
        pod_name,
        EnvVar {
            name: "WEIR_SETTINGS".to_owned(),
            value: Some(format!("{FILES_PATH}/{SETTINGS_FILE}")),
            value_from: None,
        },
        // with `[::]` in its arguments, a broker of 0.1.0 would not start on a kernel without IPv6
        EnvVar {
            name: "WEIR_DUAL_STACK".to_owned(),
            value: Some("true".to_owned()),
            value_from: None,
        },
    ];
    // not an argument, which a broker of 0.1.0 would refuse
    all.extend((cluster.spec.log_format == Some(LogFormat::Json)).then(|| EnvVar {
        name: "WEIR_LOG_FORMAT".to_owned(),
        value: Some("json".to_owned()),
        value_from: None,
    }));
    all.extend(data_loss::variables(&cluster.spec));
    all
}

fn container(cluster: &StreamCluster, names: &Names, settings: &Settings) -> Container {
    let spec = &cluster.spec;
    let port = |(name, port): (&str, i32)| ContainerPort {
        name: Some(name.to_owned()),
        container_port: port,
        ..Default::default()
    };
    let probe = |path: &str, timing: Timing| Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("metrics".to_owned()),
            ..Default::default()
        }),
        period_seconds: Some(timing.period_seconds),
        timeout_seconds: Some(timing.timeout_seconds),
        failure_threshold: Some(timing.failure_threshold),
        ..Default::default()
    };
    let args = [
        "--data=/data".to_owned(),
        format!("--variables={VARIABLES_PATH}"),
        format!("--client-listen=0.0.0.0:{CLIENT_PORT}"),
        format!("--peer-listen=0.0.0.0:{PEER_PORT}"),
        format!("--admin-listen=0.0.0.0:{ADMIN_PORT}"),
        format!("--metrics-listen=0.0.0.0:{METRICS_PORT}"),
        format!("--advertise-host={}", names.broker_host("$(WEIR_NAME)", &settings.domain)),
    ];
    Container {
        name: CONTAINER.to_owned(),
        image: Some(image(cluster, settings).to_owned()),
        image_pull_policy: Some(
            spec.image_pull_policy.clone().unwrap_or_else(|| settings.image_pull_policy.clone()),
        ),
        command: Some(vec!["/usr/local/bin/weir-broker".to_owned()]),
        args: Some(args.into()),
        env: Some(environment(cluster)),
        ports: Some(PORTS.into_iter().map(port).collect()),
        // a broker with a large log needs time to open it, and does not respond before that
        startup_probe: Some(probe("/livez", spec.probes.startup_timing())),
        liveness_probe: Some(probe("/livez", spec.probes.liveness_timing())),
        readiness_probe: Some(probe("/readyz", READINESS)),
        // a broker that is too old explains this in the last line of its log
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        resources: Some(spec.resources.clone().unwrap_or_else(default_resources)),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities {
                drop: Some(vec!["ALL".to_owned()]),
                ..Default::default()
            }),
            ..Default::default()
        }),
        volume_mounts: Some(vec![
            mount("data", "/data", None),
            mount(FILES_VOLUME, FILES_PATH, Some(true)),
            mount("variables", VARIABLES_PATH, Some(true)),
        ]),
        ..Default::default()
    }
}

/// Returns the label that selects the objects which the operator watches.
pub fn watch_label() -> String {
    CLUSTER_LABEL.to_owned()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::cluster::plan::Disruption;
    use k8s_openapi::api::networking::v1::NetworkPolicyIngressRule;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
    use weir_crds::StreamClusterSpec;

    pub(in crate::cluster) fn built(spec: StreamClusterSpec) -> Children {
        built_on(spec, |_| ())
    }

    fn built_on(spec: StreamClusterSpec, platform: impl Fn(&mut Settings)) -> Children {
        let mut cluster = StreamCluster::new("default", spec);
        cluster.metadata.namespace = Some("shop".to_owned());
        cluster.metadata.uid = Some("uid-1".to_owned());
        let mut settings = Settings {
            image: "weir:0.1.0".to_owned(),
            image_pull_policy: "IfNotPresent".to_owned(),
            domain: "cluster.local".to_owned(),
            namespace: "weir".to_owned(),
            arbitrary_user: false,
            is_autopilot: false,
        };
        platform(&mut settings);
        let pods = cluster.spec.brokers;
        let template_storage = cluster.spec.storage.clone();
        let disruption = Disruption { pods_max: 1, unready_may_go: pods == 1 };
        let wanted = Wanted {
            pods,
            running: None,
            peers: pods,
            cluster_id: "c1".to_owned(),
            replaced_cluster: None,
            template_storage,
            set: crate::cluster::SetStep::Apply,
            disruption,
            exempt: None,
        };
        children(&cluster, &Names::of(&cluster), &Seen::default(), &wanted, &settings, false)
    }

    fn recorded(c: &Children) -> String {
        let yaml = |value: serde_json::Value| serde_yaml_ng::to_string(&value).unwrap();
        let mut documents = vec![yaml(serde_json::to_value(&c.account).unwrap())];
        documents.push(yaml(serde_json::to_value(&c.config).unwrap()));
        documents.extend(c.services.iter().map(|s| yaml(serde_json::to_value(s).unwrap())));
        documents.push(yaml(serde_json::to_value(&c.budget).unwrap()));
        documents.extend(c.policy.iter().map(|p| yaml(serde_json::to_value(p).unwrap())));
        documents.push(yaml(serde_json::to_value(&c.brokers).unwrap()));
        documents.join("---\n")
    }

    pub(in crate::cluster) fn spec(text: &str) -> StreamClusterSpec {
        serde_yaml_ng::from_str(text).unwrap()
    }

    #[test]
    fn every_child_object_is_as_recorded() {
        insta::assert_snapshot!(recorded(&built(spec("{brokers: 3, storage: {size: 10Gi}}"))));
    }

    #[test]
    fn every_child_object_is_as_recorded_if_every_field_is_set() {
        let everything = spec(
            "brokers: 5
image: registry.example/weir:2
imagePullPolicy: Always
imagePullSecrets: [{name: registry}]
storage: {size: 1Ti, className: fast}
resources: {requests: {cpu: '2', memory: 4Gi}, limits: {memory: 4Gi}}
placement:
  nodeSelector: {disk: ssd}
  tolerations: [{key: streams, operator: Exists, effect: NoSchedule}]
  zoneLabel: rack
  whenUnsatisfiable: DoNotSchedule
allowedNamespaces: [shop, bank]
networkPolicy: {from: [{namespaceSelector: {matchLabels: {team: shop}}}]}
topicDefaults: {replicas: 5, retention: {time: 7d}}
listeners:
- name: grpc
- name: outside
  port: 8443
  exposure:
    hosts: ['b{ordinal}.example.org']
    port: 443
    loadBalancerSourceRanges: [10.0.0.0/8]
    annotations: {dns: 'b{ordinal}.example.org'}
tokenIssuers: [{name: corp, issuer: corp, jwks: {uri: 'https://example.org:9443/keys'}}]
monitoring: {namespaces: [monitoring]}
deletionPolicy: Delete
logLevel: warn,weir=debug
",
        );
        insta::assert_snapshot!(recorded(&built(everything)));
    }

    #[test]
    fn pods_request_no_user_and_stay_unprivileged_if_the_platform_assigns_users() {
        let pod = |arbitrary| {
            let set = built_on(spec("{brokers: 3}"), |s| s.arbitrary_user = arbitrary).brokers;
            set.spec.and_then(|s| s.template.spec).unwrap()
        };
        let user = |pod: &PodSpec| {
            pod.security_context.as_ref().map(|c| (c.run_as_user, c.run_as_group, c.fs_group))
        };
        assert_eq!(user(&pod(false)), Some((Some(USER), Some(USER), Some(USER))));
        let chosen = pod(true);
        assert_eq!(user(&chosen), Some((None, None, None)));
        let context = chosen.security_context.as_ref().unwrap();
        assert_eq!(
            (context.run_as_non_root, context.fs_group_change_policy.as_ref()),
            (Some(true), None)
        );
        let container = chosen.containers[0].security_context.as_ref().unwrap();
        assert_eq!(
            (container.allow_privilege_escalation, container.run_as_user),
            (Some(false), None)
        );
        // the other rules of OpenShift's class restricted-v2
        assert_eq!((container.privileged, container.se_linux_options.as_ref()), (None, None));
        let capabilities = container.capabilities.as_ref().unwrap();
        assert_eq!(
            (capabilities.drop.as_deref(), &capabilities.add),
            (Some(&["ALL".to_owned()][..]), &None)
        );
        assert_eq!(
            context.seccomp_profile.as_ref().map(|p| p.type_.as_str()),
            Some("RuntimeDefault")
        );
        assert_eq!((chosen.host_network, chosen.host_pid, chosen.host_ipc), (None, None, None));
        assert!(
            chosen.volumes.iter().flatten().all(|v| v.secret.is_some() || v.config_map.is_some())
        );
        let ports = chosen.containers[0].ports.iter().flatten();
        assert!(ports.clone().count() == 4 && ports.clone().all(|p| p.host_port.is_none()));
    }

    #[test]
    fn pods_on_autopilot_are_spread_without_an_anti_affinity() {
        let set = built_on(spec("{}"), |settings| settings.is_autopilot = true).brokers;
        let pod = set.spec.and_then(|s| s.template.spec).unwrap();
        assert_eq!((pod.affinity, pod.topology_spread_constraints.unwrap().len()), (None, 2));
    }

    /// The API server refuses two constraints with the same key.
    #[test]
    fn nodes_may_be_the_failure_domains() {
        let set = built(spec("{placement: {zoneLabel: kubernetes.io/hostname}}")).brokers;
        let pod = set.spec.and_then(|s| s.template.spec).unwrap();
        assert_eq!(pod.topology_spread_constraints.unwrap().len(), 1);
    }

    #[test]
    fn pods_use_the_secrets_of_a_private_registry() {
        let children = built(spec("{imagePullSecrets: [{name: registry}]}"));
        let pod = children.brokers.spec.and_then(|s| s.template.spec).unwrap();
        assert_eq!(pod.image_pull_secrets.unwrap()[0].name, "registry");
    }

    #[test]
    fn only_a_log_in_json_changes_the_pods() {
        let pod = |text: &str| built(spec(text)).brokers.spec.unwrap().template.spec.unwrap();
        assert_eq!(pod("{logFormat: text}"), pod("{}"));
        let mut json = pod("{logFormat: json}");
        let added = json.containers[0].env.as_mut().unwrap().pop().unwrap();
        assert_eq!((&*added.name, added.value.as_deref()), ("WEIR_LOG_FORMAT", Some("json")));
        assert_eq!(json, pod("{}"));
    }

    #[test]
    fn brokers_never_start_with_a_log_level_that_would_silence_them() {
        let log = |text: &str| built(spec(text)).config.data.unwrap().remove("log").unwrap();
        assert_eq!(log("{logLevel: 'warn,weir=debug'}"), "warn,weir=debug");
        assert_eq!(log("{logLevel: inof}"), "info");
    }

    #[test]
    fn the_administrators_port_is_open_to_the_operator_of_its_own_namespace_only() {
        let rule = |children: &Children, wanted: i32| {
            let rules = children.policy.clone().unwrap().spec.unwrap().ingress.unwrap();
            let of = |r: &NetworkPolicyIngressRule| {
                r.ports.iter().flatten().any(|p| p.port == Some(IntOrString::Int(wanted)))
            };
            rules.into_iter().find(of).unwrap().from
        };
        let open = built(spec("{allowedNamespaces: ['*']}"));
        for from in rule(&open, ADMIN_PORT).unwrap() {
            let name = |s: &LabelSelector| {
                Some(s.match_expressions.as_ref()?[0].values.as_ref()?.join(","))
            };
            let namespace = from.namespace_selector.as_ref();
            // without a namespace selector a rule applies to the policy's own namespace
            assert!(namespace.is_none_or(|s| name(s).as_deref() == Some("weir")), "{from:?}");
        }
        assert_eq!(rule(&open, CLIENT_PORT), None, "all sources");
        let from = "{networkPolicy: {from: [{podSelector: {matchLabels: {app: shop}}}]}}";
        assert_eq!(
            rule(&built(spec(from)), CLIENT_PORT).unwrap().len(),
            2,
            "those and the brokers"
        );
        assert!(built(spec("{networkPolicy: {enabled: false}}")).policy.is_none());
    }

    #[test]
    fn every_child_object_of_one_broker_is_as_recorded() {
        insta::assert_snapshot!(recorded(&built(spec("{brokers: 1}"))));
    }
}
