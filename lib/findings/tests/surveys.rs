//! Sums, rates and findings of surveys that the tests build.

use weir_findings::rates::{Rates, SubscriptionRate, TopicRate};
use weir_findings::survey::Survey;
use weir_findings::{Severity, Subject, findings};
use weir_proto::v1;

const NOW_MS: u64 = 1_000_000;

fn assignment(partition: u32, group: u64) -> v1::Partition {
    let replicas = vec![1, 2, 3];
    v1::Partition { partition, group, leader: 1, replicas, settled: true, ..Default::default() }
}

fn report(topic: &str, partition: u32, group: u64) -> v1::PartitionStatus {
    let replica =
        |broker| v1::ReplicaStatus { broker, in_sync: true, voter: true, ..Default::default() };
    let position =
        v1::SubscriptionStatus { subscription: "n/s".into(), consumers: 1, ..Default::default() };
    v1::PartitionStatus {
        topic: topic.into(),
        partition,
        group,
        replicas: [1, 2, 3].map(replica).into(),
        subscriptions: Vec::from_iter((topic == "n/t").then_some(position)),
        ..Default::default()
    }
}

/// Three brokers, and a topic with the groups 7 and 8, which a subscription reads.
fn healthy() -> Survey {
    let broker = |id| v1::Broker {
        id,
        name: format!("b{id}"),
        client_address: format!("b{id}:7420"),
        admin_address: format!("b{id}:7422"),
        phase: "active".into(),
        ..Default::default()
    };
    let partitions = vec![assignment(0, 7), assignment(1, 8)];
    let metadata = v1::GetMetadataResponse {
        brokers: [1, 2, 3].map(broker).into(),
        topics: vec![v1::Topic { name: "n/t".into(), partitions, ..Default::default() }],
        subscriptions: vec![v1::Subscription {
            name: "n/s".into(),
            spec: Some(Default::default()),
            topics: vec!["n/t".into()],
            ..Default::default()
        }],
        metadata_group: Some(assignment(0, 0)),
        controller: 1,
        answered_by: 1,
        ..Default::default()
    };
    let mut survey = Survey { metadata, taken_ms: NOW_MS, ..Default::default() };
    for status in [report("", 0, 0), report("n/t", 0, 7), report("n/t", 1, 8)] {
        survey.add(status);
    }
    survey
}

fn partition(survey: &mut Survey) -> &mut v1::PartitionStatus {
    survey.partitions.get_mut(&7).unwrap()
}

fn position(survey: &mut Survey) -> &mut v1::SubscriptionStatus {
    &mut partition(survey).subscriptions[0]
}

fn spec(survey: &mut Survey) -> &mut v1::SubscriptionSpec {
    survey.metadata.subscriptions[0].spec.as_mut().unwrap()
}

/// A backlog of 100 messages of 100 bytes, which is a minute old.
fn lagging() -> Survey {
    let mut survey = healthy();
    let status = position(&mut survey);
    status.backlog = 100;
    status.backlog_bytes = 10_000;
    status.oldest_ms = Some(NOW_MS - 60_000);
    survey
}

fn rates(published: f64, acknowledged: f64) -> Rates {
    let rate = SubscriptionRate { published, acknowledged, growth: published - acknowledged };
    Rates { subscriptions: [("n/s".to_owned(), rate)].into(), ..Default::default() }
}

fn report_archive(survey: &mut Survey, state: v1::ArchiveState) {
    survey.metadata.archive = Some(v1::ArchiveStatus { state: state.into(), ..Default::default() });
}

fn reasons(survey: &Survey, rates: Option<&Rates>) -> String {
    Vec::from_iter(findings(survey, rates).iter().map(|finding| finding.reason)).join(" ")
}

fn silence(survey: &mut Survey, brokers: &[u64]) {
    survey.silent.extend(brokers.iter().map(|id| (*id, "refused".to_owned())));
}

/// Gives each broker the zone of its letter, and adds brokers for further letters.
fn place_in_zones(survey: &mut Survey, zones: &str) {
    let first = survey.metadata.brokers[0].clone();
    let broker = |(id, zone): (u64, char)| v1::Broker { id, rack: zone.into(), ..first.clone() };
    survey.metadata.brokers = (1..).zip(zones.chars()).map(broker).collect();
}

type Change = fn(&mut Survey);

#[test]
fn each_fault_of_brokers_and_partitions_is_found_and_its_cause_comes_first() {
    let cases: &[(Change, &str)] = &[
        (|_| (), ""),
        (|s| silence(s, &[3]), "BrokerDown MetadataUnderReplicated UnderReplicated"),
        (|s| silence(s, &[1]), "AddressUnreachable"),
        (|s| partition(s).replicas[2].in_sync = false, "UnderReplicated"),
        (|s| partition(s).replicas[2].voter = false, "UnderReplicated"),
        (|s| drop(s.partitions.remove(&7)), "UnderReplicated"),
        // only administrators get the report about the metadata
        (|s| drop(s.partitions.remove(&0)), ""),
        (
            |s| {
                s.partitions.remove(&0);
                silence(s, &[3]);
            },
            "BrokerDown MetadataUnderReplicated UnderReplicated",
        ),
        (
            |s| {
                s.partitions.clear();
                s.metadata.answered_by = 3;
                silence(s, &[1, 2]);
            },
            "BrokerDown BrokerDown NoController Leaderless",
        ),
        (
            |s| {
                s.partitions.remove(&7);
                s.metadata.topics[0].partitions[0].leader = 0;
            },
            "Leaderless",
        ),
        (|s| s.metadata.topics[0].spec.get_or_insert_default().replicas = 5, "UnderReplicated"),
        (|s| partition(s).slowed_percent = 10, "PublishersSlowed"),
        (|s| partition(s).unrepaired_entries = 1, "RecordsDamaged"),
        (|s| s.metadata.topics[0].partitions[0].settled = false, "Moving"),
        (|s| s.metadata.rolled_back_brokers = vec![2], "VolumeRolledBack"),
        (|s| s.diverged = [2].into(), "CommittedLogLost"),
        (|s| s.strays = [("b".into(), s.metadata.cluster_id.clone())].into(), "TwoHistories"),
        (|s| s.strays = [("b".into(), "another".into())].into(), "StrayBroker"),
        (|s| s.metadata.full_brokers = vec![2], "DiskFull"),
        (|s| s.renamed_bytes = [(2, 1)].into(), ""),
        (
            |s| (s.metadata.full_brokers, s.renamed_bytes) = (vec![2], [(2, 1)].into()),
            "DiskFull EarlierStore",
        ),
        (
            |s| {
                report_archive(s, v1::ArchiveState::Current);
                let recovery =
                    s.metadata.archive.as_mut().unwrap().recovery.insert(Default::default());
                (recovery.point, recovery.missed_point) = (Some(Default::default()), 9);
            },
            "RecordsLeftBehind",
        ),
        (|s| s.metadata.damaged_brokers = vec![2], "StoreDamaged"),
        (|s| s.reload_errors = [1, 2].map(|id| (id, "invalid".into())).into(), "ReloadFailed"),
        (|s| report_archive(s, v1::ArchiveState::Current), ""),
        (|s| report_archive(s, v1::ArchiveState::Behind), "ArchiveBehind"),
        (|s| report_archive(s, v1::ArchiveState::BucketUnreachable), "BucketUnreachable"),
        (
            |s| s.metadata.archive.get_or_insert_default().set_role(v1::ArchiveRole::Demoted),
            "Demoted",
        ),
        (|s| place_in_zones(s, "abc"), ""),
        (|s| place_in_zones(s, "aab"), ""),
        (|s| place_in_zones(s, "aabc"), "Colocated Colocated"),
        (
            |s| {
                place_in_zones(s, "aabc");
                let metadata = &mut s.partitions.get_mut(&0).unwrap().replicas;
                metadata[0].voter = false;
                metadata.push(v1::ReplicaStatus {
                    broker: 4,
                    in_sync: true,
                    voter: true,
                    ..Default::default()
                });
            },
            "Colocated",
        ),
        (|s| s.metadata.brokers[1].phase = "lost".into(), "BrokerLost"),
        (|s| s.metadata.brokers[1].phase = "draining".into(), "BrokerDraining"),
        (|s| s.metadata.brokers[1].phase = "expected".into(), "BrokerExpected"),
        (
            |s| s.metadata.brokers.iter_mut().for_each(|b| b.version = b.id.to_string()),
            "MixedVersions",
        ),
        (
            |s| s.metadata.brokers.iter_mut().for_each(|b| b.feature_level_max = 2),
            "UpgradeNotFinalized",
        ),
        (|s| *s = Survey::default(), "NoGrant"),
    ];
    for (at, (change, expected)) in cases.iter().enumerate() {
        let mut survey = healthy();
        change(&mut survey);
        assert_eq!(reasons(&survey, None), *expected, "case {at}");
    }
}

#[test]
fn one_finding_covers_the_partitions_of_thousands_of_topics() {
    let mut survey = healthy();
    silence(&mut survey, &[3]);
    assert_eq!(findings(&survey, None)[2].subject, Subject::Topic("n/t".into()));
    for group in 10..5_010 {
        let name = format!("n/t{group}");
        survey.add(report(&name, 0, group));
        let partitions = vec![assignment(0, group)];
        survey.metadata.topics.push(v1::Topic { name, partitions, ..Default::default() });
    }
    let [_, _, partitions] = &findings(&survey, None)[..] else { panic!() };
    assert_eq!(
        partitions.cause,
        "a replica is missing or behind in 5002 partitions of n/t, n/t10, n/t11 and 4998 more"
    );
}

#[test]
fn each_cause_of_a_lag_is_told_from_the_others() {
    let slow = Some((20.0, 10.0));
    type Case = (Change, Option<(f64, f64)>, &'static str);
    let cases: &[Case] = &[
        (|_| (), None, "Behind"),
        (|_| (), slow, "ConsumersTooSlow"),
        (|_| (), Some((20.0, 0.0)), "NotAcknowledged"),
        (|_| (), Some((10.0, 20.0)), "CatchingUp"),
        (|s| spec(s).set_mode(v1::SubscriptionMode::Group), Some((20.0, 0.0)), "Behind"),
        (
            |s| {
                let other = &mut s.partitions.get_mut(&8).unwrap().subscriptions[0];
                (other.backlog, other.acked_above, other.oldest_ms) = (1, 2, Some(NOW_MS));
            },
            slow,
            "ConsumersTooSlow",
        ),
        (|s| position(s).oldest_ms = Some(NOW_MS - 900), slow, ""),
        (|s| position(s).oldest_ms = Some(NOW_MS + 900), slow, ""),
        (|s| s.metadata.subscriptions[0].internal = true, slow, ""),
        (|s| position(s).consumers = 0, slow, "NoConsumers"),
        (|s| partition(s).held_back = 100, slow, "OpenTransaction"),
        (|s| partition(s).held_back = 99, slow, "ConsumersTooSlow"),
        (|s| position(s).acked_above = 101, slow, "MessageBlocks"),
        (|s| position(s).oldest_failures = 2, slow, "MessageBlocks"),
        (|s| position(s).oldest_failures = 1, slow, "ConsumersTooSlow"),
        (|s| spec(s).paused = true, slow, "Paused"),
        (|s| position(s).push_failing = true, slow, "PushFails"),
        (|s| position(s).push_error = "earlier".into(), slow, "ConsumersTooSlow"),
        (|s| (spec(s).in_flight_max, position(s).in_flight) = (Some(5), 5), slow, "InFlightLimit"),
        (|s| (spec(s).in_flight_max, position(s).in_flight) = (Some(5), 4), None, "Behind"),
        (
            |s| (spec(s).in_flight_consumer_max, position(s).in_flight) = (Some(5), 5),
            slow,
            "InFlightLimit",
        ),
        (|s| position(s).acked_above = 5, slow, "ConsumersTooSlow"),
        (|s| spec(s).messages_per_second = Some(10), slow, "RateLimited"),
        (|s| spec(s).messages_per_second = Some(20), slow, "ConsumersTooSlow"),
        (
            |s| {
                spec(s).messages_per_second = Some(20);
                s.metadata.topics[0].partitions[1].leader = 2;
            },
            slow,
            "RateLimited",
        ),
        (|s| spec(s).messages_per_second = Some(1_000), slow, "ConsumersTooSlow"),
        (|s| spec(s).bytes_per_second = Some(1_000), slow, "RateLimited"),
        (|s| spec(s).bytes_per_second = Some(100_000), slow, "ConsumersTooSlow"),
        (|s| position(s).stalled_by = "waiting".into(), slow, "Stalled"),
        (|s| position(s).push_refusal = "private".into(), slow, "PushRefused"),
        (|s| s.metadata.subscriptions[0].access_denied = "no".into(), slow, "AccessDenied"),
        (|s| position(s).backlog_full = true, None, "Behind BacklogFull"),
        (|s| position(s).filter_failures = 1, None, "Behind FilterFails"),
        (|s| spec(s).dead_letter_topic = "n/t".into(), None, "Behind"),
        (|s| spec(s).dead_letter_topic = "n/d".into(), None, "Behind DeadLetterTopicMissing"),
        (
            |s| {
                spec(s).dead_letter_topic = "n/hidden".into();
                s.metadata.brokers.iter_mut().for_each(|broker| broker.admin_address.clear());
            },
            None,
            "Behind",
        ),
    ];
    for (at, (change, rate, expected)) in cases.iter().enumerate() {
        let mut survey = lagging();
        change(&mut survey);
        let rates = rate.map(|(published, acknowledged)| rates(published, acknowledged));
        assert_eq!(reasons(&survey, rates.as_ref()), *expected, "case {at}");
    }
}

#[test]
fn a_backlog_that_refuses_publishers_is_more_severe_than_its_cause() {
    let mut survey = lagging();
    spec(&mut survey).backlog_quota =
        Some(v1::BacklogQuota { refuse_publish: true, ..Default::default() });
    position(&mut survey).backlog_full = true;
    position(&mut survey).consumers = 0;
    let [full, cause] = &findings(&survey, None)[..] else { panic!() };
    assert_eq!((full.reason, full.severity), ("BacklogFull", Severity::Critical));
    assert_eq!(cause.cause, "100 messages behind, for 60s: no consumer reads 1 partition");
}

#[test]
fn sums_say_how_many_partitions_they_lack_and_use_the_newest_leader() {
    let mut survey = lagging();
    survey.partitions.remove(&8);
    let newer =
        v1::PartitionStatus { term: 2, high_watermark: 9, ..partition(&mut survey).clone() };
    survey.add(newer);
    survey.add(report("n/t", 0, 7));
    let topic = &survey.topics()[0];
    assert_eq!((topic.messages, topic.unreported), (9, 1));
    let summary = &survey.subscriptions()[0];
    assert_eq!(
        (summary.backlog, summary.oldest_age_ms, summary.unreported),
        (100, Some(60_000), 1)
    );
}

#[test]
fn rates_compare_only_what_both_surveys_have() {
    let mut earlier = healthy();
    position(&mut earlier).position = 10;
    partition(&mut earlier).high_watermark = 10;
    let mut later = Survey { taken_ms: NOW_MS + 2_000, ..healthy() };
    partition(&mut later).high_watermark = 50;
    partition(&mut later).log_bytes = 500;
    let status = position(&mut later);
    (status.position, status.acked_above, status.backlog) = (14, 6, 30);
    // The leader of this partition was silent in the earlier survey.
    earlier.partitions.remove(&8);
    later.partitions.get_mut(&8).unwrap().high_watermark = 1_000;
    let rates = Rates::between(&earlier, &later);
    assert_eq!(rates.topic("n/t"), TopicRate { messages: 20.0, bytes: 200.0 });
    let expected = SubscriptionRate { published: 20.0, acknowledged: 5.0, growth: 15.0 };
    assert_eq!(rates.subscription("n/s"), expected);

    position(&mut later).position = 0;
    let after_seek = Rates::between(&earlier, &later);
    assert_eq!(after_seek.subscription("n/s").acknowledged, 0.0);
    later.metadata.subscriptions[0].id = 9;
    assert!(Rates::between(&earlier, &later).subscriptions.is_empty());
    assert!(Rates::between(&later, &later).topics.is_empty());
}

#[test]
fn a_rolled_back_volume_names_the_topic_that_keeps_it_from_being_rebuilt() {
    let mut survey = healthy();
    survey.metadata.rolled_back_brokers = vec![2];
    survey.partitions.remove(&7);
    survey.metadata.topics[0].partitions[0].leader = 0;

    let found = weir_findings::of_cluster(&survey);
    let cause = &found.iter().find(|at| at.reason == "VolumeRolledBack").unwrap().cause;
    assert!(cause.ends_with("because of 1 partition of n/t"), "{cause}");
}

#[test]
fn a_leaving_replica_does_not_hide_a_silent_one_that_stays() {
    let mut survey = healthy();
    let partition = v1::Partition { replicas: vec![1, 3], leaving: vec![2], ..assignment(0, 7) };
    assert!(!survey.is_under_replicated(&partition));

    survey.silent.insert(3, "refused".into());
    assert!(survey.is_under_replicated(&partition));
}

#[test]
fn a_leaving_replica_counts_for_its_broker() {
    let mut survey = healthy();
    let moving = &mut survey.metadata.topics[0].partitions[0];
    (moving.replicas, moving.leaving) = (vec![1, 2], vec![3]);

    assert_eq!(survey.brokers()[2].replicas, 2);
}
