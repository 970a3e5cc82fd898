//! Tests of whole plans, from an observed state to the steps and conditions.

use super::*;
use crate::brokers::ClusterSnapshot;
use crate::catch_up;
use crate::cluster::seen::{ClaimSeen, PodSeen, Replacement};
use std::sync::Arc;
use weir_crds::StreamClusterSpec;
use weir_proto::v1;

pub(super) const NAMES: fn() -> Names = || Names::new("shop", "default");

fn cluster(brokers: i32) -> StreamCluster {
    StreamCluster::new("default", StreamClusterSpec { brokers, ..Default::default() })
}

fn pods(count: i32) -> Vec<PodSeen> {
    let pod = |o| PodSeen {
        name: NAMES().broker(o),
        uid: format!("uid-{o}"),
        ready: true,
        current: true,
        zone: Some(format!("z{}", o % 3)),
        ..Default::default()
    };
    (0..count).map(pod).collect()
}

/// `count` brokers with ids that are not their ordinals, and one partition on the first three.
pub(super) fn snapshot(count: i32) -> ClusterSnapshot {
    let broker = |o: i32| v1::Broker {
        id: 10 + o as u64,
        name: NAMES().broker(o),
        rack: format!("z{}", o % 3),
        phase: "active".into(),
        ..Default::default()
    };
    let partition = v1::Partition {
        group: 7,
        leader: 10,
        replicas: vec![10, 11, 12],
        settled: true,
        ..Default::default()
    };
    let replica =
        |broker| v1::ReplicaStatus { broker, in_sync: true, voter: true, ..Default::default() };
    let status = v1::PartitionStatus {
        group: 7,
        replicas: [10, 11, 12].map(replica).into(),
        ..Default::default()
    };
    let metadata = v1::GetMetadataResponse {
        cluster_id: "c1".into(),
        brokers: (0..count).map(broker).collect(),
        topics: vec![v1::Topic { partitions: vec![partition], ..Default::default() }],
        ..Default::default()
    };
    ClusterSnapshot { metadata, statuses: [(7, status)].into(), ..Default::default() }
}

pub(super) fn seen(count: i32, snapshot: ClusterSnapshot) -> Seen {
    Seen {
        pods_wanted: Some(count),
        template_observed: true,
        template_storage: Some(Storage::default()),
        pods: pods(count),
        snapshot: Some(Arc::new(snapshot)),
        ..Default::default()
    }
}

fn decide(brokers: i32, seen: &Seen) -> Plan {
    plan(&cluster(brokers), &NAMES(), seen, Timestamp::from_second(10_000).unwrap())
}

fn reason(plan: &Plan, kind: &str) -> &'static str {
    plan.conditions.iter().find(|c| c.kind == kind).unwrap().reason.name()
}

#[test]
fn no_pod_is_stopped_whose_claim_somebody_has_deleted() {
    let mut seen = seen(3, snapshot(3));
    for pod in &mut seen.pods {
        (pod.current, pod.node) = (false, Some("node".into()));
    }
    assert_eq!(decide(3, &seen).replace.len(), 1);

    seen.claims.push(ClaimSeen {
        ordinal: 2,
        is_bound: true,
        terminating: true,
        ..Default::default()
    });
    for hibernated in [false, true] {
        let mut cluster = cluster(3);
        cluster.spec.hibernated = Some(hibernated);
        let plan = plan(&cluster, &NAMES(), &seen, Timestamp::UNIX_EPOCH);

        assert_eq!((plan.replace.len(), plan.wanted.running), (0, None));
        assert_eq!(plan.wanted.disruption, Disruption::default());
        assert_eq!(plan.outlook.cause.unwrap().reason, Reason::ClaimDeleted);
    }

    // The held roll does not keep the broker from being replaced by a spare one.
    let mut spared = Seen { claims: seen.claims, ..self::seen(4, snapshot(4)) };
    spared.pods[2] = PodSeen { asks_replacement_of: Some("12".into()), ..seen.pods[2].clone() };
    spared.claims[0].replacement =
        Some(Replacement { cluster_id: "c1".into(), broker_id: 12, has_spare: true });
    assert_eq!(decide(3, &spared).calls, [AdminCall::Drain { id: 12, name: NAMES().broker(2) }]);
}

#[test]
fn a_new_cluster_starts_a_broker_for_each_retained_volume() {
    let pods = |ordinals: &[i32], pods_wanted| {
        let claim = |&ordinal| ClaimSeen { ordinal, is_bound: true, ..Default::default() };
        let claims = ordinals.iter().map(claim).collect();
        decide(3, &Seen { claims, pods_wanted, ..Default::default() }).wanted.pods
    };
    assert_eq!(pods(&[0, 1, 2, 3, 4, 5, 6], None), 7);
    assert_eq!(pods(&[1, 2, 3], None), 4, "the first volume is lost");
    let spare = vec![ClaimSeen { ordinal: 1, is_bound: true, ..Default::default() }];
    let of_lone_broker = decide(1, &Seen { claims: spare, ..Default::default() });
    assert_eq!(of_lone_broker.wanted.pods, 2, "only the spare of a replacement has a volume");
    assert_eq!(pods(&[3, 4], None), 3, "volumes that are kept for a rescue");
    assert_eq!(pods(&[0, 1, 2, 3, 4], Some(3)), 3, "the first three are new");
}

#[test]
fn an_outdated_pod_that_advertises_a_wrong_domain_is_replaced_although_its_replicas_are_unknown() {
    for (domain, replaced) in [("cluster.locl", 1), ("cluster.local", 0)] {
        let mut state = snapshot(3);
        for (broker, domain) in
            state.metadata.brokers.iter_mut().zip([domain, "cluster.local", "cluster.local"])
        {
            broker.admin_address = format!("{}.{domain}:1", broker.name);
        }
        state.answered = [11, 12].into();
        state.statuses.clear();

        let mut seen = seen(3, state);
        seen.pods[0].current = false;
        seen.reports.insert(NAMES().broker(0), Default::default());
        assert_eq!(decide(3, &seen).replace, seen.pods[..replaced], "{domain}");
    }
}

#[test]
fn a_complete_cluster_needs_no_steps() {
    let plan = decide(3, &seen(3, snapshot(3)));
    assert_eq!((plan.wanted.pods, plan.calls.len(), plan.replace.first()), (3, 0, None));
    assert_eq!(plan.wanted.cluster_id, "c1");
    assert_eq!((reason(&plan, "Ready"), reason(&plan, "Progressing")), ("Serving", "Settled"));
}

#[test]
fn volumes_that_were_rolled_back_are_reported_even_if_the_cluster_has_stopped() {
    let kinds = |plan: &Plan| plan.conditions.iter().map(|c| c.kind).collect::<Vec<_>>();
    assert!(!kinds(&decide(3, &seen(3, snapshot(3)))).contains(&"VolumesRolledBack"));
    let mut stopped = seen(3, snapshot(3));
    (stopped.snapshot, stopped.rolled_back) = (None, vec![NAMES().broker(0), NAMES().broker(2)]);
    let plan = decide(3, &stopped);
    let find =
        |plan: &Plan| plan.conditions.iter().find(|c| c.kind == "VolumesRolledBack").cloned();
    let found = find(&plan).unwrap();
    assert!(
        found.holds
            && found.message.contains(&format!("{}, {}", NAMES().broker(0), NAMES().broker(2)))
    );
    // the condition is kept until a broker responds
    let mut known = cluster(3);
    let now = Timestamp::from_second(10_000).unwrap();
    let conditions = crate::conditions::merge(&[], plan.conditions, None, now);
    known.status = Some(StreamClusterStatus { conditions, ..Default::default() });
    stopped.rolled_back.clear();
    assert_eq!(find(&super::plan(&known, &NAMES(), &stopped, now)), Some(found));
    assert_eq!(find(&super::plan(&known, &NAMES(), &seen(3, snapshot(3)), now)), None);
}

#[test]
fn brokers_are_registered_before_their_pods_start() {
    let plan = decide(5, &seen(3, snapshot(3)));
    assert_eq!(plan.wanted.pods, 5);
    assert_eq!(
        plan.calls,
        vec![AdminCall::Add(NAMES().broker(3)), AdminCall::Add(NAMES().broker(4))]
    );
}

#[test]
fn a_pod_is_removed_only_after_its_broker_was_removed_from_the_metadata() {
    let mut s = seen(5, snapshot(5));
    let first = decide(3, &s);
    assert_eq!(first.wanted.pods, 5);
    let drain = |o: i32| AdminCall::Drain { id: 10 + o as u64, name: NAMES().broker(o) };
    assert_eq!(first.calls, vec![drain(4), drain(3)]);
    let mut later = snapshot(5);
    later.metadata.brokers[3].phase = "draining".into();
    later.metadata.brokers.remove(4);
    s.snapshot = Some(Arc::new(later.clone()));
    let second = decide(3, &s);
    assert_eq!((second.wanted.pods, second.calls.len()), (4, 0));
    later.metadata.brokers.remove(3);
    s.snapshot = Some(Arc::new(later));
    assert_eq!(decide(3, &s).wanted.pods, 3);
}

#[test]
fn a_higher_ordinal_that_still_holds_replicas_keeps_the_lower_pods() {
    let mut state = snapshot(5);
    state.metadata.brokers.remove(3);
    assert_eq!(decide(3, &seen(5, state)).wanted.pods, 5);
}

#[test]
fn brokers_beyond_the_stateful_set_are_drained() {
    let recreated = decide(3, &seen(3, snapshot(5)));
    assert_eq!(recreated.wanted.pods, 5, "their volumes hold replicas");
    assert_eq!(recreated.calls.len(), 2, "both brokers are drained");
}

#[test]
fn a_broker_that_never_joined_is_removed() {
    let mut state = snapshot(4);
    state.metadata.brokers[3].phase = "expected".into();
    let plan = decide(3, &seen(4, state));
    assert_eq!(plan.calls, vec![AdminCall::Drain { id: 13, name: NAMES().broker(3) }]);
}

#[test]
fn no_pod_is_removed_while_no_broker_responds_even_if_no_cluster_is_known() {
    let mut s = seen(5, snapshot(5));
    s.snapshot = None;
    assert_eq!(decide(3, &s).wanted.pods, 5);
}

#[test]
fn a_drain_is_cancelled_if_the_broker_is_needed_again() {
    let mut state = snapshot(5);
    state.metadata.brokers[4].phase = "draining".into();
    let plan = decide(5, &seen(5, state));
    assert_eq!(plan.calls, vec![AdminCall::Keep { id: 14, name: NAMES().broker(4) }]);
}

#[test]
fn while_no_broker_responds_only_a_cluster_that_is_not_formed_gets_more_pods() {
    let mut s = seen(3, snapshot(3));
    s.snapshot = None;
    let mut formed = cluster(5);
    formed.status =
        Some(StreamClusterStatus { cluster_id: Some("c1".into()), ..Default::default() });
    let now = Timestamp::from_second(10_000).unwrap();
    let kept = plan(&formed, &NAMES(), &s, now);
    assert_eq!((kept.wanted.pods, kept.wanted.cluster_id.as_str()), (3, "c1"));
    assert_eq!(reason(&kept, "Ready"), "Unreachable");
    assert_eq!(plan(&cluster(5), &NAMES(), &s, now).wanted.pods, 5);
}

#[test]
fn a_roll_replaces_one_pod_and_waits_until_all_replicas_are_in_sync() {
    let mut s = seen(3, snapshot(3));
    s.pods.iter_mut().for_each(|p| p.current = false);
    let first = decide(3, &s);
    assert_eq!(first.replace.first().map(|p| p.uid.as_str()), Some("uid-2"));
    s.pods[2].current = true;
    s.pods[2].ready = false;
    assert_eq!(decide(3, &s).replace, [], "its successor is not ready");
    s.pods[2].ready = true;
    let mut behind = snapshot(3);
    behind.statuses.get_mut(&7).unwrap().replicas[2].in_sync = false;
    s.snapshot = Some(Arc::new(behind));
    let waiting = decide(3, &s);
    assert_eq!((waiting.replace.first(), reason(&waiting, "Progressing")), (None, "Rolling"));
    s.snapshot = Some(Arc::new(snapshot(3)));
    assert_eq!(decide(3, &s).replace.pop().map(|p| p.uid), Some("uid-1".into()));
}

#[test]
fn a_roll_stops_at_a_broken_pod_which_a_corrected_template_replaces() {
    let mut s = seen(3, snapshot(3));
    s.pods[0].current = false;
    s.pods[2].ready = false;
    s.pods[2].unready_since =
        Some(Timestamp::from_second(10_000 - STUCK_AFTER_SECONDS - 1).unwrap());
    let stuck = decide(3, &s);
    assert_eq!((stuck.replace.first(), reason(&stuck, "Progressing")), (None, "RollStuck"));
    s.pods[2].current = false; // the template was corrected
    assert_eq!(decide(3, &s).replace.pop().map(|p| p.uid), Some("uid-2".into()));
}

#[test]
fn a_short_loss_of_the_majority_does_not_make_a_roll_replace_a_second_pod() {
    let mut s = seen(3, snapshot(3));
    let formed = StreamCluster { status: Some(decide(3, &s).status), ..cluster(3) };
    let replaced =
        |s: &Seen| plan(&formed, &NAMES(), s, ago(0).unwrap()).replace.pop().map(|p| p.uid);

    // Broker 0 crashes while broker 1 is being replaced.
    (s.snapshot, s.pods[0].current) = (None, false);
    for pod in &mut s.pods[..2] {
        (pod.ready, pod.unready_since) = (false, ago(4));
    }
    assert_eq!(replaced(&s), None);
    assert!(decide(3, &s).replace.len() == 1, "a cluster that was never formed has no clients");

    s.pods[0].unready_since = ago(BROKEN_AFTER_SECONDS + 1);
    assert_eq!(replaced(&s), None, "the new template may still crash");

    s.pods[1].unready_since = ago(BROKEN_AFTER_SECONDS + 1);
    assert_eq!(replaced(&s), Some("uid-0".into()), "the new template may repair it");
}

fn cannot_start(pod: &mut PodSeen) {
    let fault = Blocked { reason: Reason::ImagePullFailed, message: "no image".into() };
    (pod.ready, pod.is_pending, pod.fault) = (false, true, Some(fault));
}

#[test]
fn ready_names_the_cause_and_has_its_reason_if_no_broker_responds() {
    let mut s = seen(3, snapshot(3));
    cannot_start(&mut s.pods[1]);
    let ready = |s: &Seen| decide(3, s).conditions.remove(0);
    let serves = "2 of 3 brokers are ready; no image";
    assert_eq!(ready(&s), ConditionUpdate::serving(serves));
    s.snapshot = None;
    let fails = ConditionUpdate::new("Ready", false, Reason::ImagePullFailed, "no image");
    assert_eq!(ready(&s), fails);
}

#[test]
fn an_outdated_pod_that_cannot_start_is_replaced_although_a_new_one_waits_for_it() {
    let mut s = seen(3, snapshot(3));
    s.snapshot = None;
    (s.pods[2].ready, s.pods[2].unready_since) = (false, ago(STUCK_AFTER_SECONDS + 1));
    cannot_start(&mut s.pods[0]);
    assert_eq!(decide(3, &s).replace, [], "a new pod would be the same");
    s.pods[0].current = false;
    assert_eq!(decide(3, &s).replace.pop().map(|p| p.uid), Some("uid-0".into()));
    cannot_start(&mut s.pods[2]);
    assert_eq!(decide(3, &s).replace, [], "the new template is no better");
}

#[test]
fn only_a_broken_pod_is_replaced_while_another_cluster_is_rolled() {
    let mut s = seen(3, snapshot(3));
    s.ahead = Some("bank/default".into());
    assert!(decide(3, &s).is_rolled_out);
    s.pods.iter_mut().for_each(|p| p.current = false);
    let queued = decide(3, &s);
    assert_eq!((reason(&queued, "Progressing"), queued.is_rolled_out), ("RollQueued", false));
    assert_eq!(queued.replace, []);
    cannot_start(&mut s.pods[1]);
    assert_eq!(decide(3, &s).replace.pop().map(|p| p.uid), Some("uid-1".into()));
}

/// Returns a time before the time of [`decide`].
fn ago(seconds: i64) -> Option<Timestamp> {
    Some(Timestamp::from_second(10_000 - seconds).unwrap())
}

#[test]
fn nothing_may_be_evicted_while_a_replica_is_missing_though_every_pod_is_ready() {
    let allowed = |s: &Seen, brokers| decide(brokers, s).wanted.disruption;
    let (one, none) = (Disruption { pods_max: 1, unready_may_go: false }, Disruption::default());
    assert_eq!(allowed(&seen(3, snapshot(3)), 3), one);
    let mut behind = snapshot(3);
    behind.statuses.get_mut(&7).unwrap().replicas[2].in_sync = false;
    assert_eq!(allowed(&seen(3, behind.clone()), 3), none);
    let mut moving = snapshot(3);
    moving.metadata.topics[0].partitions[0].settled = false;
    assert_eq!(allowed(&seen(3, moving), 3), none);
    let mut leaderless = snapshot(3);
    leaderless.metadata.topics[0].partitions[0].leader = 0;
    assert_eq!(allowed(&seen(3, leaderless), 3), none);
    let mut unformed = seen(3, snapshot(3));
    unformed.snapshot = None;
    let any = Disruption { pods_max: 1, unready_may_go: true };
    assert_eq!(allowed(&unformed, 3), any, "no cluster was formed yet");
    let mut known = cluster(3);
    known.status =
        Some(StreamClusterStatus { cluster_id: Some("c1".into()), ..Default::default() });
    let now = Timestamp::from_second(10_000).unwrap();
    let unknown = plan(&known, &NAMES(), &unformed, now).wanted.disruption;
    assert_eq!(unknown, none, "the state of the replicas is unknown");
    let mut rolling = seen(3, snapshot(3));
    rolling.pods[0].current = false;
    let step = decide(3, &rolling);
    assert_eq!((step.replace.len() == 1, step.wanted.disruption), (true, none), "one at a time");
    let mut joining = seen(4, snapshot(4));
    joining.pods.pop();
    joining.snapshot = Some(Arc::new({
        let mut state = snapshot(4);
        state.metadata.brokers[3].phase = "expected".into();
        state
    }));
    assert_eq!(allowed(&joining, 4), one, "a broker that never joined holds no replicas");
}

#[test]
fn a_broken_pod_alone_may_be_evicted_while_the_other_brokers_have_all_its_replicas() {
    let allowed = |s: &Seen| decide(3, s).wanted.disruption;
    // this budget counts pods that are not ready, so it allows the eviction of the broken pod
    // only
    let (that_one, none) =
        (Disruption { pods_max: 1, unready_may_go: false }, Disruption::default());
    let mut behind = snapshot(3);
    behind.statuses.get_mut(&7).unwrap().replicas[1].in_sync = false;
    let mut away = seen(3, behind.clone());
    (away.pods[1].ready, away.pods[1].unready_since) = (false, ago(BROKEN_AFTER_SECONDS));
    assert_eq!(allowed(&away), none, "it may recover");
    away.pods[1].unready_since = ago(BROKEN_AFTER_SECONDS + 1);
    assert_eq!(allowed(&away), that_one);
    let mut other = away.clone();
    (other.pods[2].ready, other.pods[2].unready_since) = (false, ago(100));
    assert_eq!(allowed(&other), none, "two pods are not ready");
    behind.statuses.get_mut(&7).unwrap().replicas[2].in_sync = false;
    away.snapshot = Some(Arc::new(behind));
    assert_eq!(allowed(&away), none, "only the leader's replica is known to be complete");
    let mut single = snapshot(3);
    single.metadata.topics[0].partitions[0].replicas = vec![11];
    away.snapshot = Some(Arc::new(single));
    assert_eq!(allowed(&away), none, "it holds the only replica");
    // its disk was lost, and the broker with the new disk takes over the replicas
    let mut rebuilt = snapshot(3);
    rebuilt.metadata.brokers[1].phase = "lost".into();
    let new = v1::Broker { id: 20, phase: "active".into(), ..rebuilt.metadata.brokers[1].clone() };
    rebuilt.metadata.brokers.push(new);
    let mut second = rebuilt.metadata.topics[0].partitions[0].clone();
    (second.group, second.replicas[1]) = (8, 20);
    rebuilt.metadata.topics[0].partitions.push(second);
    let mut status = rebuilt.statuses[&7].clone();
    status.replicas.remove(1);
    rebuilt.statuses = [(7, status.clone()), (8, status)].into();
    away.snapshot = Some(Arc::new(rebuilt));
    assert_eq!(allowed(&away), that_one, "both entries are one broker");
}

#[test]
fn a_move_whose_old_replicas_are_in_sync_does_not_degrade_the_cluster() {
    let mut moving = snapshot(3);
    moving.metadata.topics[0].partitions[0].settled = false;

    let plan = decide(3, &seen(3, moving));
    assert_eq!(reason(&plan, "Progressing"), "Balancing");
    assert_eq!(reason(&plan, "Degraded"), "FullyReplicated");
}

#[test]
fn a_pod_whose_replicas_catch_up_is_neither_stuck_nor_broken() {
    let mut behind = snapshot(3);
    behind.statuses.get_mut(&7).unwrap().replicas[2].in_sync = false;
    let mut s = seen(3, behind.clone());
    (s.pods[2].ready, s.pods[2].unready_since) = (false, ago(STUCK_AFTER_SECONDS + 1));
    assert_eq!(reason(&decide(3, &s), "Progressing"), "RollStuck", "its broker does not respond");
    behind.answered = [10, 12].into();
    behind.note_progress(Default::default(), ago(0).unwrap());
    s.snapshot = Some(Arc::new(behind));
    assert_eq!(reason(&decide(3, &s), "Progressing"), "Settled");
    assert_eq!(reason(&decide(3, &s), "Degraded"), "UnderReplicated");
    s.pods[2].current = false;
    assert_eq!(decide(3, &s).replace, [], "its replicas would have to start again");
}

fn decide_with(spec: &str, seen: &Seen) -> Plan {
    let cluster = StreamCluster::new("default", serde_yaml_ng::from_str(spec).unwrap());
    plan(&cluster, &NAMES(), seen, Timestamp::from_second(10_000).unwrap())
}

#[test]
fn a_broker_may_catch_up_for_any_time_while_it_makes_progress() {
    let is_replaced = |lags: [u64; 3]| {
        let mut behind = snapshot(3);
        behind.answered = [10, 12].into();
        for (lag, seconds) in lags.into_iter().zip([9_000, catch_up::STALLED_AFTER_SECONDS, 60]) {
            let replica = &mut behind.statuses.get_mut(&7).unwrap().replicas[2];
            (replica.in_sync, replica.entries_behind) = (false, lag);
            behind.note_progress(behind.catching_up.clone(), ago(seconds).unwrap());
        }

        let mut seen = seen(3, behind);
        (seen.pods[2].ready, seen.pods[2].unready_since) = (false, ago(9_000));
        seen.pods[2].current = false;
        !decide(3, &seen).replace.is_empty()
    };

    assert!(!is_replaced([900, 800, 799]));
    assert!(is_replaced([900, 800, 800]));
    assert!(is_replaced([700, 900, 800]), "it has been closer before");
}

#[test]
fn a_roll_is_not_stuck_while_the_startup_probe_waits() {
    let mut seen = seen(3, snapshot(3));
    seen.pods[0].current = false;
    seen.pods[2].ready = false;

    for (is_starting, seconds, wanted) in
        [(true, 1_800, "Rolling"), (true, 1_801, "RollStuck"), (false, 301, "RollStuck")]
    {
        seen.pods[2].is_starting = is_starting;
        seen.pods[2].unready_since = ago(seconds);
        let plan = decide_with("probes: {startup: {failureThreshold: 900}}", &seen);
        assert_eq!(reason(&plan, "Progressing"), wanted);
        assert_eq!(plan.replace, []);
    }
}

#[test]
fn a_single_broker_may_always_be_evicted() {
    let mut state = snapshot(1);
    state.metadata.topics[0].partitions[0].leader = 0;
    let mut alone = seen(1, state);
    alone.pods[0].ready = false;
    assert_eq!(
        decide(1, &alone).wanted.disruption,
        Disruption { pods_max: 1, unready_may_go: true }
    );
}

#[test]
fn the_zone_of_a_pod_is_set_at_its_broker() {
    let mut state = snapshot(3);
    state.metadata.brokers[1].rack.clear();
    assert_eq!(
        decide(3, &seen(3, state)).calls,
        vec![AdminCall::SetRack { id: 11, rack: "z1".into() }]
    );
}

#[test]
fn a_broker_that_replaces_one_of_the_same_name_is_reported_once_with_the_cause() {
    let mut known = cluster(3);
    let at = |known: &StreamCluster, s: &Seen| {
        plan(known, &NAMES(), s, Timestamp::from_second(10_000).unwrap())
    };
    let before = at(&known, &seen(3, snapshot(3)));
    assert!(before.rebuilt.is_empty(), "the cluster has just been formed");
    known.status = Some(before.status);
    let mut state = snapshot(3);
    state.metadata.brokers[1].phase = "lost".into();
    let why = "its store was damaged: 000012.sst".to_owned();
    let new = v1::Broker {
        id: 20,
        phase: "active".into(),
        rebuilt_because: why,
        ..state.metadata.brokers[1].clone()
    };
    state.metadata.brokers.push(new);
    let after = at(&known, &seen(3, state.clone()));
    let message = "default-broker-1 is rebuilt from the other brokers, under id 20: \
        its store was damaged: 000012.sst";
    assert_eq!(after.rebuilt, [message]);
    known.status = Some(after.status);
    assert_eq!(at(&known, &seen(3, state.clone())).rebuilt.len(), 0, "once");
    state.metadata.brokers.remove(1);
    assert_eq!(at(&known, &seen(3, state)).rebuilt.len(), 0);
    assert_eq!(at(&known, &seen(5, snapshot(5))).rebuilt.len(), 0, "these brokers are new");
}

#[test]
fn the_status_of_the_largest_cluster_is_far_below_the_limit_of_an_object() {
    let brokers = weir_crds::cluster::BROKERS_MAX;
    let mut state = snapshot(brokers);
    state.metadata.brokers[3..].iter_mut().for_each(|broker| broker.phase = "draining".into());

    let plan = decide(3, &seen(brokers, state));
    assert!(serde_json::to_vec(&plan.status).unwrap().len() < 256 << 10);
    assert!(plan.conditions.iter().all(|condition| condition.message.len() < 1 << 10));
}
