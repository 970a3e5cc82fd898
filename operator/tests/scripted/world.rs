//! Simulates the environment of an operator step by step: the StatefulSet controller, the kubelet
//! and the brokers of one cluster.

use crate::api::{Objects, Server};
use crate::brokers::Scripted;
use crate::context;
use kube::runtime::controller::Action;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use weir_crds::StreamCluster;
use weir_operator::cluster;
use weir_operator::context::Context;
use weir_proto::v1;

pub(crate) const CLUSTER: &str = "/apis/weir.dev/v1alpha1/namespaces/shop/streamclusters/default";
pub(crate) const SET: &str = "/apis/apps/v1/namespaces/shop/statefulsets/default-broker";
pub(crate) const BUDGET: &str =
    "/apis/policy/v1/namespaces/shop/poddisruptionbudgets/default-broker";
pub(crate) const PODS: &str = "/api/v1/namespaces/shop/pods/default-broker-";
pub(crate) const CLAIM: &str =
    "/api/v1/namespaces/shop/persistentvolumeclaims/data-default-broker-";
/// Turns until a new pod is ready, and until its broker's replicas are in sync. Real brokers are
/// only ready when in sync. Here the operator alone must prevent early evictions.
const READY_AFTER: usize = 2;
pub(crate) const IN_SYNC_AFTER: usize = 5;
/// Limit of the turns in which a cluster must settle.
const TURNS_MAX: usize = 150;

pub(crate) fn cluster_object() -> Value {
    json!({"apiVersion": "weir.dev/v1alpha1", "kind": "StreamCluster",
        "metadata": {"name": "default", "namespace": "shop", "uid": "c-uid", "generation": 1,
            "resourceVersion": "1"},
        "spec": {"brokers": 3}})
}

pub(crate) struct World {
    pub(crate) server: Server,
    pub(crate) brokers: Scripted,
    pub(crate) context: Arc<Context>,
    /// turns until a new pod is ready
    pub(crate) ready_after: usize,
    /// an administrator may stop brokers that are needed
    pub(crate) may_be_stopped: bool,
    /// id of the broker that has used each claim, by the uid of the claim
    users: Mutex<BTreeMap<String, u64>>,
    /// turns since the start of each pod
    ages: Mutex<BTreeMap<String, usize>>,
}

fn pod(set: &Value, ordinal: usize, version: String) -> Value {
    let name = format!("default-broker-{ordinal}");
    let mut labels = set["spec"]["selector"]["matchLabels"].clone();
    labels["controller-revision-hash"] = set["status"]["updateRevision"].clone();
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "shop", "uid": format!("pod-{version}"),
            "resourceVersion": version,
            "labels": labels, "creationTimestamp": k8s_openapi::jiff::Timestamp::now().to_string()},
        "spec": {"containers": set["spec"]["template"]["spec"]["containers"].clone()}});
    if let Some(annotations) = set["spec"]["template"]["metadata"].get("annotations") {
        pod["metadata"]["annotations"] = annotations.clone();
    }
    pod
}

pub(crate) fn claim(ordinal: usize, version: String) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": format!("data-default-broker-{ordinal}"), "namespace": "shop",
            "uid": format!("claim-{version}"), "resourceVersion": version,
            "finalizers": ["kubernetes.io/pvc-protection"]}})
}

fn set_ready(pod: &mut Value, ready: bool, version: String) {
    let status = if ready { "True" } else { "False" };
    pod["status"] = json!({"podIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": status,
        "lastTransitionTime": k8s_openapi::jiff::Timestamp::now().to_string()}]});
    pod["metadata"]["resourceVersion"] = json!(version);
}

fn is_ready(pod: &Value) -> bool {
    pod["status"]["conditions"][0]["status"] == "True"
}

pub(crate) fn condition<'a>(cluster: &'a Value, kind: &str) -> &'a Value {
    let conditions = cluster["status"]["conditions"].as_array();
    conditions.and_then(|c| c.iter().find(|c| c["type"] == kind)).unwrap_or(&Value::Null)
}

impl World {
    pub(crate) async fn new() -> Self {
        let server = Server::with(&[(CLUSTER, cluster_object())]);
        let (brokers, at) = Scripted::serve(&server).await;
        let context = context(&server, at);
        Self {
            server,
            brokers,
            context,
            ready_after: READY_AFTER,
            may_be_stopped: false,
            users: Mutex::default(),
            ages: Mutex::default(),
        }
    }

    /// Runs one step of the other controllers. Checks that no pod is removed that is still needed.
    pub(crate) fn turn(&self) {
        let mut state = self.brokers.state();
        let next = || self.server.next_version();
        if let Some(mut set) = self.server.get(SET) {
            let wanted = set["spec"]["replicas"].as_u64().unwrap() as usize;
            // the name of the revision is a hash of the template
            let template = set["spec"]["template"].to_string();
            let revision = template
                .bytes()
                .fold(7_u64, |sum, b| sum.wrapping_mul(31).wrapping_add(u64::from(b)));
            set["status"] = json!({"replicas": wanted,
                "observedGeneration": set["metadata"]["generation"],
                "updateRevision": format!("r{revision:x}")});
            for ordinal in 0..wanted.max(8) {
                let path = format!("{PODS}{ordinal}");
                let name = format!("default-broker-{ordinal}");
                let found = self.server.get(&path);
                self.keep_claim(&set, ordinal, &state.brokers);
                if ordinal >= wanted {
                    if found.is_some() {
                        let holds = state.brokers.iter().any(|b| b.name == name);
                        assert!(
                            !holds || self.may_be_stopped,
                            "{name} is removed, but its broker is still a member"
                        );
                        self.server.change(|o| o.remove(&path));
                    }
                    state.alive.remove(&name);
                    continue;
                }
                let mut ages = self.ages.lock().unwrap();
                let age = ages.entry(name.clone()).or_default();
                *age += 1;
                match found {
                    None => {
                        // the pod was deleted and is created again
                        *age = 0;
                        state.alive.remove(&name);
                        let mut fresh = pod(&set, ordinal, next());
                        set_ready(&mut fresh, false, next());
                        self.server.change(|o| o.insert(path, fresh));
                    }
                    Some(mut there) if !is_ready(&there) && *age >= self.ready_after => {
                        set_ready(&mut there, true, next());
                        self.server.change(|o| o.insert(path, there));
                    }
                    Some(_) => {}
                }
                if *age >= IN_SYNC_AFTER {
                    state.alive.insert(name);
                }
            }
            self.server.change(|o| o.insert(SET.to_owned(), set));
            self.refresh_files(&mut state.ports, wanted);
        }
        if state.brokers.is_empty() && state.alive.len() == 3 {
            self.form(&mut state);
        }
        let crate::brokers::State { alive, brokers, .. } = &mut *state;
        for broker in
            brokers.iter_mut().filter(|b| b.phase == "expected" && alive.contains(&b.name))
        {
            broker.phase = "active".into();
        }
        self.report_versions(&mut state);
        let free: Vec<u64> =
            state.brokers.iter().filter(|b| b.phase == "draining").map(|b| b.id).collect();
        let gone: Vec<u64> = free.into_iter().filter(|id| !state.holds(*id)).collect();
        state.brokers.retain(|b| !gone.contains(&b.id));
        state.place();
        let is_available = state.in_sync_min() >= 2;
        assert!(is_available || self.may_be_stopped, "a partition has lost two of three replicas");
    }

    /// Creates and deletes the claim of an ordinal as Kubernetes does. Checks that no member loses
    /// its claim, and that no broker gets the claim of an earlier one.
    fn keep_claim(&self, set: &Value, ordinal: usize, brokers: &[v1::Broker]) {
        let path = format!("{CLAIM}{ordinal}");
        let member = brokers.iter().find(|b| b.name == format!("default-broker-{ordinal}"));
        let is_in_set = (ordinal as u64) < set["spec"]["replicas"].as_u64().unwrap();
        let has_pod = self.server.get(&format!("{PODS}{ordinal}")).is_some();
        if let Some(found) = self.server.get(&path) {
            let policy = &set["spec"]["persistentVolumeClaimRetentionPolicy"];
            let is_scaled_away = has_pod && !is_in_set && policy["whenScaled"] == "Delete";
            let is_deleted = found["metadata"]["deletionTimestamp"].is_string();
            if let Some(member) = member {
                assert!(!is_deleted && !is_scaled_away, "{} loses its claim", member.name);
                let mut users = self.users.lock().unwrap();
                let uid = found["metadata"]["uid"].to_string();
                let user = users.get(&uid).copied().unwrap_or(member.id);
                assert_eq!(user, member.id, "{} has an earlier broker's claim", member.name);
                // a broker writes its id to the volume when it joins
                if member.phase == "active" {
                    users.insert(uid, member.id);
                }
            }
            if is_scaled_away || is_deleted && !has_pod {
                self.server.change(|objects| objects.remove(&path));
            }
        }
        if is_in_set && self.server.get(&path).is_none() {
            let new = claim(ordinal, self.server.next_version());
            self.server.change(|objects| objects.insert(path, new));
        }
    }

    fn refresh_files(&self, ports: &mut crate::ports::Ports, pods: usize) {
        for ordinal in 0..pods {
            let pod = self.server.get(&format!("{PODS}{ordinal}")).unwrap();
            ports.refresh(&self.server, &format!("default-broker-{ordinal}"), &pod);
        }
    }

    /// Sets the versions of the running brokers, which are the tags of their images. The version
    /// `next` supports feature level 2, the others support level 1.
    fn report_versions(&self, state: &mut crate::brokers::State) {
        let crate::brokers::State { alive, brokers, .. } = state;
        for broker in brokers.iter_mut().filter(|b| alive.contains(&b.name)) {
            let pod = self.server.get(&PODS.replace("default-broker-", &broker.name)).unwrap();
            let image = pod["spec"]["containers"][0]["image"].as_str().unwrap();
            broker.version = image.trim_start_matches("weir:").to_owned();
            broker.feature_level_max = if broker.version == "next" { 2 } else { 1 };
        }
    }

    /// Tries to evict a pod, as a drain of its node does, and returns true if the
    /// PodDisruptionBudget allows it. The pod's disk is lost with its node.
    pub(crate) fn evict(&self, ordinal: usize) -> bool {
        let pods = (0..8).filter_map(|o| self.server.get(&format!("{PODS}{o}")));
        let healthy = pods.filter(is_ready).count() as i64;
        let (Some(set), Some(budget)) = (self.server.get(SET), self.server.get(BUDGET)) else {
            return false;
        };
        let number = |object: &Value, field: &str| object["spec"][field].as_i64().unwrap();
        let wanted = number(&set, "replicas") - number(&budget, "maxUnavailable");
        let path = format!("{PODS}{ordinal}");
        let Some(pod) = self.server.get(&path) else { return false };
        let is_allowed = match budget["spec"]["unhealthyPodEvictionPolicy"].as_str().unwrap() {
            "AlwaysAllow" if !is_ready(&pod) => true,
            _ if !is_ready(&pod) => healthy >= wanted && wanted > 0,
            _ => healthy > wanted,
        };
        if is_allowed {
            self.server.change(|o| o.remove(&path));
            self.brokers.state().alive.remove(&format!("default-broker-{ordinal}"));
        }
        is_allowed
    }

    /// Returns how many pods the PodDisruptionBudget allows to be unavailable.
    pub(crate) fn budget(&self) -> i64 {
        self.server.get(BUDGET).unwrap()["spec"]["maxUnavailable"].as_i64().unwrap()
    }

    /// Returns true if every pod is ready and every replica is in sync.
    pub(crate) fn is_fully_replicated(&self) -> bool {
        let ready =
            (0..3).all(|o| self.server.get(&format!("{PODS}{o}")).is_some_and(|p| is_ready(&p)));
        ready && self.brokers.state().in_sync_min() == 3
    }

    /// Lets the probe of a pod fail for one turn although its broker serves: at once, or when the
    /// operator next reads the path `reads`.
    pub(crate) fn probe_fails(&self, ordinal: usize, reads: Option<&str>) {
        let (path, version) = (format!("{PODS}{ordinal}"), self.server.next_version());
        let fail =
            move |objects: &mut Objects| set_ready(objects.get_mut(&path).unwrap(), false, version);
        match reads {
            Some(reads) => self.server.when_read(reads, fail),
            None => self.server.change(fail),
        }
    }

    fn form(&self, state: &mut crate::brokers::State) {
        state.feature_level = 1;
        let names: Vec<String> = state.alive.iter().cloned().collect();
        let replicas: Vec<u64> = names.iter().map(|name| state.expect(name)).collect();
        let mut topic = v1::Topic { name: "shop/orders".into(), ..Default::default() };
        for at in 0..4_usize {
            let mut replicas = replicas.clone();
            replicas.rotate_left(at % 3);
            let (group, leader) = (at as u64 + 1, replicas[0]);
            topic.partitions.push(v1::Partition {
                group,
                leader,
                replicas,
                settled: true,
                partition: at as u32,
                leader_epoch: 1,
                leaving: Vec::new(),
            });
        }
        state.topics.insert(topic.name.clone(), topic);
    }

    /// Reconciles the cluster with reads that are `behind` steps old.
    pub(crate) async fn reconcile(&self, behind: usize) -> Result<Action, String> {
        self.server.read_behind(behind);
        let mut result = Ok(Action::await_change());
        if let Some(object) = self.server.seen(CLUSTER) {
            let object: StreamCluster = serde_json::from_value(object).unwrap();
            result = cluster::reconcile(Arc::new(object), self.context.clone())
                .await
                .map_err(|e| e.to_string());
        }
        self.server.read_behind(0);
        self.server.begin_again();
        self.server.keep_view();
        result
    }

    fn settled(&self, brokers: usize) -> bool {
        let cluster = self.server.get(CLUSTER).unwrap();
        let holds = |kind: &str| condition(&cluster, kind)["status"] == "True";
        let status = &cluster["status"];
        let generation = &cluster["metadata"]["generation"];
        holds("Ready")
            && condition(&cluster, "Progressing")["status"] == "False"
            && condition(&cluster, "Degraded")["status"] == "False"
            && status["observedGeneration"] == *generation
            && status["readyBrokers"] == brokers
            && status["members"].as_array().is_some_and(|m| m.len() == brokers)
    }

    pub(crate) async fn until_settled(
        &self,
        brokers: usize,
        behind: &mut impl FnMut(usize) -> usize,
    ) {
        for turn in 0..TURNS_MAX {
            self.turn();
            let views = behind(turn);
            let _ = self.reconcile(views).await;
            // a stale status may be settled, too
            if views == 0 && self.settled(brokers) {
                return;
            }
        }
        let cluster = self.server.get(CLUSTER).unwrap();
        panic!("{brokers} brokers did not settle: {:#}", cluster["status"]);
    }

    /// Scales the cluster from three brokers to five, and back to three with a new image. `behind`
    /// returns how old the reads are in each turn.
    pub(crate) async fn scale_and_roll(&self, behind: &mut impl FnMut(usize) -> usize) {
        self.until_settled(3, behind).await;
        self.server.change_spec(CLUSTER, "brokers", json!(5));
        self.until_settled(5, behind).await;
        self.server.change_spec(CLUSTER, "brokers", json!(3));
        self.server.change_spec(CLUSTER, "image", json!("weir:next"));
        self.until_settled(3, behind).await;
        self.turn();
        let _ = self.reconcile(0).await;
        for ordinal in 0..3 {
            let pod = self.server.get(&format!("{PODS}{ordinal}")).unwrap();
            assert_eq!(pod["spec"]["containers"][0]["image"], "weir:next", "broker {ordinal}");
        }
    }

    /// Returns all objects without fields that differ between runs, and the names of the brokers.
    pub(crate) fn outcome(&self) -> (Objects, Vec<String>) {
        let mut objects = self.server.objects();
        for object in objects.values_mut() {
            for field in
                ["resourceVersion", "uid", "generation", "creationTimestamp", "annotations"]
            {
                object["metadata"][field] = Value::Null;
            }
            // keys are random
            if object["kind"] == "Secret" || object["data"]["ca.crt"].is_string() {
                object["data"].as_object_mut().unwrap().values_mut().for_each(|v| *v = Value::Null);
            }
            if let Some(listener) = object.pointer_mut("/status/security/listeners/0") {
                (listener["fingerprint"], listener["notAfter"]) = (Value::Null, Value::Null);
            }
            let status = object["status"].as_object_mut();
            status
                .into_iter()
                .for_each(|s| drop((s.remove("observedGeneration"), s.remove("members"))));
            for condition in object["status"]["conditions"].as_array_mut().into_iter().flatten() {
                condition["lastTransitionTime"] = Value::Null;
                condition["observedGeneration"] = Value::Null;
            }
        }
        let mut names: Vec<String> =
            self.brokers.state().brokers.iter().map(|b| b.name.clone()).collect();
        names.sort();
        (objects, names)
    }
}
