//! Tests of the plans for a cluster whose `spec.standby` may name itself as lost.

use super::tests::{NAMES, seen, snapshot};
use super::*;
use crate::cluster::build::tests::spec;

fn decide(standby: &str, seen: &Seen) -> Plan {
    let spec = spec(&format!("{{archive: {{url: 's3://a'}}, standby: {standby}}}"));
    let mut cluster = StreamCluster::new("default", spec);
    cluster.status.get_or_insert_default().cluster_id = Some("c1".into());
    plan(&cluster, &NAMES(), seen, Timestamp::from_second(10_000).unwrap())
}

fn recover(seen: &Seen) -> Plan {
    decide("{promote: exact, replaces: c1}", seen)
}

/// Brokers that wait for their cluster.
fn silent(count: i32) -> Seen {
    let mut seen = Seen { snapshot: None, ..seen(count, snapshot(count)) };
    seen.pods.iter_mut().for_each(|pod| pod.ready = false);
    seen
}

fn ids(plan: &Plan) -> (&str, Option<&str>) {
    (&plan.wanted.cluster_id, plan.wanted.replaced_cluster.as_deref())
}

#[test]
fn only_the_id_of_the_lost_cluster_lets_silent_brokers_form_a_new_one() {
    for standby in ["null", "{}", "{promote: exact, replaces: other}"] {
        assert_eq!(ids(&decide(standby, &silent(3))), ("c1", None));
    }

    let plan = recover(&silent(3));
    assert_eq!(ids(&plan), ("", Some("c1")));
    assert_eq!(plan.status.cluster_id.as_deref(), Some("c1"));
    assert_eq!(plan.claims, Claims::default());
}

#[test]
fn waiting_pods_are_replaced_and_every_peer_gets_one() {
    let mut seen = Seen { replaced_cluster: Some("c1".into()), ..silent(2) };
    seen.pods[0].current = false;

    let plan = recover(&seen);
    assert_eq!(plan.replace, [seen.pods[0].clone()]);
    assert_eq!((plan.wanted.pods, plan.wanted.peers), (3, 3));
}

#[test]
fn a_cluster_with_a_surviving_broker_keeps_its_id_and_its_pods() {
    assert_eq!(ids(&recover(&seen(3, snapshot(3)))), ("c1", None));

    let mut seen = silent(3);
    seen.reports.insert(NAMES().broker(1), Default::default());
    let plan = recover(&seen);
    assert_eq!(ids(&plan), ("c1", None));
    assert!(plan.replace.is_empty());
    assert!(plan.conditions.iter().any(|c| c.message.contains("default-broker-1 belong")));
}

#[test]
fn the_new_cluster_never_gets_the_old_id_and_is_not_rolled() {
    let mut forming = Seen { replaced_cluster: Some("c1".into()), ..silent(3) };
    forming.reports.insert(NAMES().broker(0), Default::default());
    assert_eq!(ids(&recover(&forming)), ("", Some("c1")));

    let mut successor = snapshot(3);
    successor.metadata.cluster_id = "c2".into();
    let formed = Seen { replaced_cluster: Some("c1".into()), ..seen(3, successor) };
    for plan in [recover(&formed), decide("null", &formed)] {
        assert_eq!(ids(&plan), ("c2", Some("c1")));
        assert_eq!(plan.status.cluster_id.as_deref(), Some("c2"));
    }
}

#[test]
fn silent_brokers_name_their_cluster_and_the_way_to_its_archive() {
    let message = |seen: &Seen| decide("null", seen).conditions[0].message.clone();
    let mut waiting = silent(3);
    assert!(!message(&waiting).contains("replaces"), "they may just be starting");
    waiting.pods[0].unready_since = Some(Timestamp::UNIX_EPOCH);
    assert!(message(&waiting).ends_with("{promote: exact, replaces: c1}"));
    assert!(!message(&seen(3, snapshot(3))).contains("replaces"));
}

#[test]
fn a_cluster_beside_the_archive_of_a_lost_one_makes_way_for_its_promotion() {
    for (role, expected) in [("Primary", ("", Some("c1"))), ("Standby", ("c1", None))] {
        let spec = spec("{archive: {url: 's3://a'}, standby: {promote: exact, replaces: lost}}");
        let mut cluster = StreamCluster::new("default", spec);
        let status = serde_json::json!({"clusterId": "c1", "archive": {"url": "s3://a",
            "role": role, "sourceClusterId": "lost", "measuredAt": "2027-01-01T00:00:00Z"}});
        cluster.status = serde_json::from_value(status).unwrap();

        let plan = plan(&cluster, &NAMES(), &silent(3), Timestamp::from_second(10_000).unwrap());
        assert_eq!(ids(&plan), expected);
    }
}

#[test]
fn a_new_cluster_whose_pods_do_not_all_start_forms_with_fewer() {
    let mut cluster = StreamCluster::new("default", spec("{brokers: 3}"));
    cluster.metadata.creation_timestamp = Timestamp::from_second(100).ok().map(Into::into);
    let decide =
        |seen: &Seen| plan(&cluster, &NAMES(), seen, Timestamp::from_second(10_000).unwrap());
    let mut seen = silent(5);
    seen.pods.iter_mut().for_each(|pod| pod.unready_since = Timestamp::from_second(0).ok());
    assert_eq!(decide(&seen).wanted.pods, 5, "all run, so they may have formed a cluster");

    seen.pods[1].is_pending = true;
    let wanted = decide(&seen).wanted;
    assert_eq!((wanted.pods, wanted.peers), (3, 3));
    assert!(wanted.replaced_cluster.is_some(), "the running pods need the new peers");

    for (second, pods) in [(99, 5), (100, 3)] {
        let created = Timestamp::from_second(second).ok();
        seen.claims = vec![crate::cluster::seen::ClaimSeen { created, ..Default::default() }];
        assert_eq!(decide(&seen).wanted.pods, pods, "an earlier cluster keeps its pods");
    }

    seen.reports.insert(NAMES().broker(0), Default::default());
    assert_eq!(decide(&seen).wanted.pods, 5, "that broker belongs to a cluster");
}
