//! Rolls of large clusters against a model: random placements, moves, outdated statuses, failures,
//! evictions, and an operator that ends between any two of its writes.

mod mistakes;

use super::{Plan, plan};
use crate::brokers::ClusterSnapshot;
use crate::cluster::names::Names;
use crate::cluster::seen::{ClaimSeen, PodSeen, Seen};
use crate::conditions::merge;
use crate::reason::{Blocked, Reason};
use k8s_openapi::jiff::Timestamp;
use proptest::prelude::*;
use proptest::sample::subsequence;
use std::collections::{BTreeSet, HashMap};
use weir_crds::{StreamCluster, StreamClusterStatus};
use weir_proto::{levels, v1};

/// Brokers are named by their ordinals here. Their ids are one higher.
fn ids(ordinals: &[usize]) -> Vec<u64> {
    ordinals.iter().map(|ordinal| *ordinal as u64 + 1).collect()
}

fn names() -> Names {
    Names::new("shop", "a")
}

#[derive(Default)]
struct Group {
    voters: Vec<usize>,
    /// The other half of a joint configuration, which no status shows.
    outgoing: Vec<usize>,
    behind: Option<usize>,
}

/// What is wrong with a template.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    /// Its brokers run, and never become ready.
    NeverReady,
    /// No node has its image, or room for its pods.
    CannotStart,
    /// Its pods wait for a volume, and their status names no fault.
    LacksVolume,
    Crashes,
    /// A quota keeps its pods from being created.
    Refused,
}

struct Model {
    cluster: StreamCluster,
    seen: Seen,
    /// The metadata is first.
    groups: Vec<Group>,
    statuses: HashMap<u64, v1::PartitionStatus>,
    down: BTreeSet<usize>,
    /// Brokers that do not start again.
    dead: BTreeSet<usize>,
    flaw: Option<Flaw>,
    /// For each broker, the flaw of the template from which its pod was created.
    flaws: Vec<Option<Flaw>>,
    /// Without a majority the operator gets no response, instead of an outdated one.
    follows_majority: bool,
    zones: usize,
    level: u32,
    seconds: i64,
    /// The running brokers that each plan has stopped.
    waves: Vec<Vec<usize>>,
}

impl Model {
    fn new(brokers: usize, zones: usize, partitions: Vec<Vec<usize>>) -> Self {
        let pod = |at: usize| PodSeen {
            name: names().broker(at as i32),
            node: Some(at.to_string()),
            zone: Some((at % zones).to_string()),
            ready: true,
            current: true,
            ..Default::default()
        };
        let seen = Seen {
            pods_wanted: Some(brokers as i32),
            template_observed: true,
            pods: (0..brokers).map(pod).collect(),
            ..Default::default()
        };
        let mut cluster = StreamCluster::new("a", Default::default());
        cluster.spec.brokers = brokers as i32;

        let metadata = Vec::from_iter(0..if brokers < 5 { 3 } else { 5 });
        let groups = std::iter::once(metadata).chain(partitions);
        Self {
            cluster,
            seen,
            groups: groups.map(|voters| Group { voters, ..Default::default() }).collect(),
            statuses: HashMap::new(),
            down: BTreeSet::new(),
            dead: BTreeSet::new(),
            flaw: None,
            flaws: vec![None; brokers],
            follows_majority: false,
            zones,
            level: levels::SAFEGUARDS,
            seconds: 0,
            waves: Vec::new(),
        }
    }

    /// Three zones, and a partition on each three consecutive brokers.
    fn in_rows(brokers: usize) -> Self {
        Self::new(brokers, 3, (0..brokers).step_by(3).map(|at| vec![at, at + 1, at + 2]).collect())
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_second(self.seconds).unwrap()
    }

    fn change_template(&mut self) {
        self.seen.pods.iter_mut().for_each(|pod| pod.current = false);
        for broker in 0..self.flaws.len() {
            if self.flaws[broker] == Some(Flaw::Refused) {
                self.create_pod(broker);
            }
        }
    }

    fn create_pod(&mut self, broker: usize) {
        self.set_ready(broker, false);
        self.flaws[broker] = self.flaw;

        let now = self.now();
        let pod = &mut self.seen.pods[broker];
        pod.current = true;
        pod.created = Some(now);
        pod.node = None;
        pod.is_pending = true;
        pod.fault = None;
    }

    /// Returns true if a majority of the metadata's voters runs. Otherwise no broker responds.
    fn has_majority(&self) -> bool {
        let voters = &self.groups[0].voters;
        2 * voters.iter().filter(|at| !self.down.contains(at)).count() > voters.len()
    }

    fn outdated(&self) -> Vec<usize> {
        (0..self.seen.pods.len()).filter(|at| !self.seen.pods[*at].current).collect()
    }

    fn is_in_sync(&self, group: &Group, broker: usize) -> bool {
        !self.down.contains(&broker) && group.behind != Some(broker)
    }

    fn members(&self, group: usize) -> Vec<usize> {
        if group == 0 {
            (0..self.seen.pods.len()).collect()
        } else {
            self.groups[group].voters.clone()
        }
    }

    /// Until this is called, leaders report stopped brokers as in sync, and earlier members.
    fn refresh_statuses(&mut self) {
        for (at, group) in self.groups.iter().enumerate() {
            let replica = |broker: usize| v1::ReplicaStatus {
                broker: broker as u64 + 1,
                in_sync: self.is_in_sync(group, broker),
                voter: group.voters.contains(&broker),
                ..Default::default()
            };
            let replicas = self.members(at).into_iter().map(replica).collect();
            self.statuses.insert(at as u64, v1::PartitionStatus { replicas, ..Default::default() });
        }
    }

    fn plan(&mut self) -> Plan {
        let mut partitions = self.groups.iter().enumerate().map(|(at, group)| v1::Partition {
            group: at as u64,
            leader: 1,
            replicas: ids(&self.members(at)),
            leaving: ids(&group.outgoing),
            settled: group.outgoing.is_empty(),
            ..Default::default()
        });
        let brokers = self.seen.pods.iter().zip(1_u64..).map(|(pod, id)| v1::Broker {
            id,
            name: pod.name.clone(),
            phase: "active".into(),
            rack: ((id - 1) % self.zones as u64).to_string(),
            ..Default::default()
        });
        let metadata = v1::GetMetadataResponse {
            cluster_id: "c".into(),
            feature_level: self.level,
            brokers: brokers.collect(),
            metadata_group: partitions.next(),
            topics: vec![v1::Topic { partitions: partitions.collect(), ..Default::default() }],
            ..Default::default()
        };

        let running =
            Vec::from_iter((0..self.seen.pods.len()).filter(|at| !self.down.contains(at)));
        let answered = ids(&running).into_iter().collect();
        let statuses = self.statuses.clone();
        let snapshot = ClusterSnapshot { metadata, statuses, answered, ..Default::default() };
        let mut seen = self.seen.clone();
        seen.snapshot = (!self.follows_majority || self.has_majority()).then(|| snapshot.into());

        let mut flaws = self.flaws.iter();
        seen.pods.retain(|_| flaws.next() != Some(&Some(Flaw::Refused)));
        plan(&self.cluster, &names(), &seen, self.now())
    }

    fn set_ready(&mut self, broker: usize, ready: bool) {
        let now = self.now();
        let pod = &mut self.seen.pods[broker];
        pod.ready = ready;
        pod.ready_since = ready.then_some(now);
        pod.unready_since = (!ready).then_some(now);
    }

    /// Deletes a pod, and checks what that leaves. Returns its broker if that was running.
    fn delete(&mut self, name: &str) -> Option<usize> {
        let broker = names().ordinal(name).unwrap() as usize;
        let is_stopped = self.follows_majority && !self.has_majority();
        self.create_pod(broker);
        if !self.down.insert(broker) || is_stopped {
            return None;
        }

        for group in &self.groups {
            for voters in [&group.voters, &group.outgoing] {
                let in_sync = voters.iter().filter(|at| self.is_in_sync(group, **at)).count();
                let is_concerned = voters.len() > 2 && voters.contains(&broker);
                assert!(!is_concerned || 2 * in_sync > voters.len(), "{voters:?} without {broker}");
            }
        }
        assert!(2 * self.down.len() < self.seen.pods.len(), "{:?} are down", self.down);
        Some(broker)
    }

    /// Carries out a plan, unless the operator ends after `deletions`.
    fn reconcile(&mut self, deletions: usize, evicts: bool) {
        let plan = self.plan();
        // An eviction may come just before the budget is written, and another just after it.
        let exempt_before = std::mem::replace(&mut self.seen.exempt, plan.wanted.exempt.clone());
        if evicts && let Some(name) = &plan.wanted.exempt {
            assert!(exempt_before.as_ref().is_none_or(|before| before == name));
            assert_eq!(plan.wanted.disruption.pods_max, 0);
            self.delete(name);
        }
        assert!(plan.replace.is_empty() || exempt_before.or(plan.wanted.exempt).is_none());

        let pods = plan.replace.iter().take(deletions);
        let wave = Vec::from_iter(pods.filter_map(|pod| self.delete(&pod.name)));
        if !wave.is_empty() {
            self.waves.push(wave);
        }
        if deletions > plan.replace.len() {
            let conditions = merge(&plan.status.conditions, plan.conditions, None, self.now());
            self.cluster.status = Some(StreamClusterStatus { conditions, ..plan.status });
        }
    }

    fn start(&mut self, broker: usize) {
        let flaw = self.flaws[broker];
        let reason = match flaw {
            Some(Flaw::CannotStart) => Some(Reason::ImagePullFailed),
            Some(Flaw::Crashes) => Some(Reason::Crashed),
            _ => None,
        };
        let pod = &mut self.seen.pods[broker];
        pod.is_pending = matches!(flaw, Some(Flaw::CannotStart | Flaw::LacksVolume));
        pod.fault = reason.map(|reason| Blocked { reason, message: String::new() });

        let fails = self.dead.contains(&broker) || flaw.is_some();
        if !fails && self.down.remove(&broker) {
            self.set_ready(broker, true);
        }
    }

    fn kill(&mut self, broker: usize) {
        self.dead.insert(broker);
        self.down.insert(broker);
        self.set_ready(broker, false);
        self.run(1);
    }

    fn run(&mut self, minutes: usize) {
        for _ in 0..minutes {
            (0..self.seen.pods.len()).for_each(|broker| self.start(broker));
            self.seconds += 60;
            self.refresh_statuses();
            self.reconcile(usize::MAX, true);
        }
    }

    /// Begins a roll, and returns the brokers of its first wave.
    fn first_wave(mut self) -> Vec<usize> {
        self.change_template();
        self.reconcile(usize::MAX, false);
        self.waves.concat()
    }

    fn is_stuck(&mut self) -> bool {
        self.plan().conditions.iter().any(|c| c.reason == Reason::RollStuck)
    }

    fn wave_sizes(mut self) -> Vec<usize> {
        self.change_template();
        self.run(20);
        self.waves.iter().map(Vec::len).collect()
    }

    fn step(&mut self, step: u8, choice: usize) {
        let broker = choice % self.seen.pods.len();
        let partition = 1 + choice / 20 % (self.groups.len() - 1);
        let group = &mut self.groups[partition];
        match step {
            // The pod stays ready until kubelet notices.
            0 => self.down.extend([broker]),
            1 => self.down.clone().into_iter().for_each(|broker| self.set_ready(broker, false)),
            2 | 3 if group.outgoing.is_empty() && !group.voters.contains(&broker) => {
                group.outgoing = group.voters.clone();
                group.voters[0] = broker;
            }
            2..=4 => group.outgoing.clear(),
            5 => {
                group.behind = group.voters.get(choice % 5).copied();
                self.refresh_statuses();
            }
            6 => self.seen.cordoned = [broker.to_string(), (broker / 2).to_string()].into(),
            7 if choice < 200 => self.change_template(),
            7 | 8 => self.refresh_statuses(),
            9 => self.start(broker),
            10..=12 => self.down.clone().into_iter().for_each(|broker| self.start(broker)),
            13..=15 => self.seconds += choice as i64 % 60,
            _ => self.reconcile(choice % 7, choice < 500),
        }
    }
}

fn placements() -> impl Strategy<Value = (usize, Vec<Vec<usize>>)> {
    (4..20_usize).prop_flat_map(|brokers| {
        let replicas = subsequence(Vec::from_iter(0..brokers), 1..=brokers.min(5));
        (Just(brokers), prop::collection::vec(replicas, 1..12))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn no_stop_takes_a_majority_and_every_roll_ends(
        (brokers, partitions) in placements(),
        zones in 1..4_usize,
        bound in 1..10_i32,
        absent in 0..30_usize,
        steps in prop::collection::vec((0..22_u8, 0..1_000_usize), 150),
    ) {
        let mut model = Model::new(brokers, zones, partitions);
        model.cluster.spec.rolling_update.max_unavailable = Some(bound);
        if absent < brokers {
            model.kill(absent);
        }
        model.change_template();
        steps.into_iter().for_each(|(step, choice)| model.step(step, choice));

        model.dead.clear();
        for group in &mut model.groups {
            group.outgoing.clear();
            group.behind = None;
        }
        model.run(brokers + 2);
        prop_assert!(model.outdated().is_empty());
        prop_assert!(model.waves.iter().all(|wave| wave.len() <= bound as usize));
    }
}

#[test]
fn waves_grow_from_one_pod_to_a_zone() {
    assert_eq!(Model::in_rows(30).wave_sizes(), [1, 2, 6, 9, 8, 4]);
}

#[test]
fn pods_of_one_wave_do_not_count_on_each_other() {
    let mut model = Model::new(12, 1, vec![vec![8, 9, 10]]);
    model.cluster.spec.rolling_update.max_unavailable = Some(2);
    model.change_template();
    model.run(2);
    assert_eq!(model.waves, [vec![11], vec![10, 7]]);
}

#[test]
fn a_replica_that_is_behind_keeps_the_other_two_running() {
    let mut model = Model::in_rows(12);
    model.groups[4].behind = Some(9);
    model.refresh_statuses();
    assert_eq!(model.first_wave(), [9]);
}

#[test]
fn no_pod_stops_while_the_broker_of_a_ready_pod_is_silent() {
    let mut model = Model::in_rows(12);
    model.refresh_statuses();
    model.down.insert(10);
    assert!(model.first_wave().is_empty());
}

#[test]
fn a_broker_keeps_running_while_its_replica_leaves_a_partition() {
    let mut model = Model::in_rows(12);
    model.groups[4] = Group { voters: vec![0, 9, 10], outgoing: vec![9, 10, 11], behind: None };
    model.refresh_statuses();
    assert_eq!(model.first_wave(), [8]);
}

#[test]
fn pods_without_a_zone_stop_together_only_on_request_and_within_a_rack() {
    for (racks, bound, second_wave) in
        [(1, None, vec![10]), (1, Some(2), vec![10, 9]), (3, Some(2), vec![10, 7])]
    {
        let mut model = Model::new(12, racks, Vec::new());
        model.seen.pods.iter_mut().for_each(|pod| pod.zone = None);
        model.cluster.spec.rolling_update.max_unavailable = bound;

        model.change_template();
        model.run(2);
        assert_eq!(model.waves[1], second_wave);
    }
}

#[test]
fn three_brokers_older_brokers_and_fewer_than_three_zones_are_rolled_one_at_a_time() {
    let mut three = Model::in_rows(3);
    three.cluster.spec.rolling_update.max_unavailable = Some(3);
    assert_eq!(three.wave_sizes(), [1; 3]);

    assert_eq!(Model { level: levels::QUEUES, ..Model::in_rows(9) }.wave_sizes(), [1; 9]);
    assert_eq!(Model::new(9, 2, Vec::new()).wave_sizes(), [1; 9]);
}

#[test]
fn bad_images_stop_one_serving_pod_in_all_and_a_good_image_repairs_it() {
    for absent in [None, Some(7)] {
        let mut model = Model::in_rows(30);
        if let Some(broker) = absent {
            model.kill(broker);
        }

        model.flaw = Some(Flaw::NeverReady);
        for _ in 0..3 {
            model.change_template();
            model.run(10);
        }
        assert_eq!(model.waves, [[29]]);

        model.flaw = None;
        model.change_template();
        model.run(15);
        assert_eq!(model.down, model.dead);
    }
}

#[test]
fn an_absent_broker_holds_back_the_roll_only_of_those_that_share_a_partition_with_it() {
    let mut model = Model::in_rows(12);
    model.kill(1);
    model.change_template();
    model.run(15);
    assert_eq!(model.outdated(), [0, 2]);
}

#[test]
fn an_absent_broker_holds_back_only_the_restarts_and_evictions_that_concern_it() {
    for (broker, may_stop) in [(2_usize, false), (3, true), (11, true)] {
        let mut model = Model::in_rows(12);
        model.kill(1);
        assert_eq!(model.plan().wanted.exempt, None);

        model.seen.cordoned.insert(broker.to_string());
        assert_eq!(model.plan().wanted.exempt, may_stop.then(|| names().broker(broker as i32)));
        model.cluster.spec.disruption_budget.max_unavailable = Some(0);
        assert_eq!(model.plan().wanted.exempt, None);

        model.seen.pods[broker].asks_restart = true;
        assert_eq!(model.plan().replace.len(), usize::from(may_stop));
    }
}

#[test]
fn an_unready_broker_that_votes_is_kept_if_it_shares_a_partition_with_an_absent_one() {
    for (broker, may_stop) in [(2, false), (11, true)] {
        let mut model = Model::in_rows(12);
        model.kill(1);
        model.change_template();
        model.run(1);

        model.set_ready(broker, false);
        model.seconds += 60;
        assert_eq!(model.plan().replace.len(), usize::from(may_stop));

        // It may only have stalled, and no pod has shown that the new template works.
        model.down.insert(broker);
        assert_eq!(model.plan().replace.len(), usize::from(may_stop));

        let crash = Blocked { reason: Reason::Crashed, message: String::new() };
        model.seen.pods[broker].fault = Some(crash);
        assert_eq!(model.plan().replace.len(), 1);
    }
}

#[test]
fn a_roll_of_a_large_cluster_ends_without_a_broker_that_failed_before_it() {
    for (brokers, ends) in [(12, true), (3, false)] {
        let mut model = Model::new(brokers, 3, Vec::new());
        model.kill(1);
        model.change_template();
        model.run(20);

        let plan = model.plan();
        assert_eq!(plan.is_rolled_out, ends);
        assert!(!plan.status.rolling);
        assert_eq!(model.is_stuck(), !ends);
    }
}

#[test]
fn a_pod_that_fails_in_the_last_wave_stops_the_roll_unless_its_node_is_gone() {
    let mut model = Model::in_rows(12);
    model.seen.pods[1].current = false;
    model.flaw = Some(Flaw::NeverReady);
    model.run(10);
    assert!(model.outdated().is_empty() && model.is_stuck());
    assert!(!model.plan().is_rolled_out);

    let lost_node = Some("1".to_owned());
    model.seen.claims.push(ClaimSeen { ordinal: 1, lost_node, ..Default::default() });
    assert!(model.plan().is_rolled_out && !model.is_stuck());
}
