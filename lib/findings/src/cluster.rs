//! Findings about brokers and partitions.

use super::finding::{Finding, Severity, Subject};
use crate::survey::Survey;
use crate::words::{counted, listed};
use std::collections::{BTreeMap, BTreeSet};
use weir_proto::v1::{self, ArchiveState};

/// The reason for a state that the caller may not see.
pub const NO_GRANT: &str = "NoGrant";
/// The only reason that comes and goes with the load.
pub const PUBLISHERS_SLOWED: &str = "PublishersSlowed";

/// Age of the newest exact point from which an archive that is not current is a warning.
const ARCHIVE_LATE_MS: u64 = 5 * 60_000;

/// Returns the findings about brokers and partitions, the most severe first. One finding covers
/// all partitions with the same fault, because a broker may hold thousands.
pub fn of_cluster(survey: &Survey) -> Vec<Finding> {
    let Some(metadata_group) = &survey.metadata.metadata_group else {
        return vec![Finding {
            severity: Severity::Warning,
            reason: NO_GRANT,
            subject: Subject::Cluster,
            cause: "its state is hidden, because you have no grant".to_owned(),
            remedy: "ask for an AccessPolicy; `weir whoami` prints your name".to_owned(),
        }];
    };
    let has_stopped = survey.assignments().chain([metadata_group]).any(|p| survey.is_leaderless(p));
    let brokers = survey.metadata.brokers.iter().filter(|b| !survey.strays.contains_key(&b.name));
    let mut all: Vec<_> = brokers.filter_map(|b| of_broker(survey, b, has_stopped)).collect();
    all.extend(survey.strays.iter().map(|(name, cluster_id)| of_stray(survey, name, cluster_id)));
    all.extend(
        survey.metadata.brokers.iter().filter_map(|broker| of_earlier_stores(survey, broker)),
    );
    all.extend(of_metadata(survey, metadata_group));
    all.extend(of_voters(survey, metadata_group));
    all.extend(of_partitions(survey));
    all.extend(of_settings(survey));
    all.extend(of_archive(survey));
    all.extend(of_promotion(&survey.metadata));
    all.extend(of_demotion(&survey.metadata));
    all.extend(of_restore(&survey.metadata));
    all.extend(of_versions(&survey.metadata));
    all.sort_by_key(|finding| finding.severity);
    all
}

/// `has_stopped` is true if some partition has no leader, of which a missing broker is the cause.
fn of_broker(survey: &Survey, broker: &v1::Broker, has_stopped: bool) -> Option<Finding> {
    let v1::Broker { id, name, client_address: address, .. } = broker;
    let argument =
        if name.starts_with(char::is_alphabetic) { name.clone() } else { format!("id:{id}") };
    let missing = if has_stopped { Severity::Critical } else { Severity::Warning };
    let found = |severity, reason, cause: &str, remedy: &str| Finding {
        severity,
        reason,
        subject: Subject::Broker(name.clone()),
        cause: cause.to_owned(),
        remedy: remedy.to_owned(),
    };
    Some(match (broker.phase.as_str(), survey.silent.get(id)) {
        _ if survey.metadata.rolled_back_brokers.contains(id) => found(
            missing,
            "VolumeRolledBack",
            &of_rollback(survey, *id),
            "one such broker is rebuilt by itself, unless a leaderless partition needs it; otherwise attach the newest volumes again",
        ),
        ("lost", _) => found(
            Severity::Warning,
            "BrokerLost",
            "its earlier data is lost",
            "keep the other brokers running until its replicas are rebuilt",
        ),
        ("expected", _) => found(
            Severity::Note,
            "BrokerExpected",
            "it is registered, and has not joined",
            &format!("start it, or remove it with `weir cluster drain {argument}`"),
        ),
        (_, Some(error)) if *id == survey.metadata.answered_by => found(
            missing,
            "AddressUnreachable",
            &format!("it runs, but does not answer at {address}, which it advertises: {error}"),
            "`weir doctor` checks that address; outside Kubernetes, use `kubectl weir port-forward`",
        ),
        (_, Some(error)) => found(
            missing,
            "BrokerDown",
            &format!("it does not answer at {address}: {error}"),
            "delete no volume; start it, or see what it waits for in its log or, on Kubernetes, in `kubectl weir status`",
        ),
        ("active", None) if !survey.answers(*id) => found(
            if has_stopped { Severity::Critical } else { Severity::Note },
            "BrokerDown",
            "it has not announced an address since the cluster was formed or moved",
            "start it at its address in --peers, or see what it waits for in its log",
        ),
        _ if survey.diverged.contains(id) => found(
            Severity::Critical,
            "CommittedLogLost",
            "a replica has acknowledged records that its leader lacks, so readers miss them",
            "delete no volume, and see WeirCommittedLogLost in the runbook; its log names the partition",
        ),
        _ if survey.metadata.full_brokers.contains(id) => found(
            if refuses_publishes(survey) { Severity::Critical } else { Severity::Warning },
            "DiskFull",
            "its disk is full, so it takes no new records",
            "remove other files, enlarge the volume, or delete records with `weir topic trim` or `weir topic delete`",
        ),
        _ if survey.metadata.damaged_brokers.contains(id) => found(
            Severity::Critical,
            "StoreDamaged",
            "its store is damaged, and some partition has no majority without it",
            "bring the missing brokers back, and give topics with one replica three; export a lone broker",
        ),
        ("draining", None) => found(
            Severity::Note,
            "BrokerDraining",
            "its replicas are moving to other brokers",
            &format!("wait, or keep it with `weir cluster drain {argument} --cancel`"),
        ),
        _ => return None,
    })
}

/// Returns true if some group has no majority of brokers that answer and have space.
fn refuses_publishes(survey: &Survey) -> bool {
    let has_space = |id: &&u64| !survey.metadata.full_brokers.contains(id) && survey.answers(**id);
    let mut groups = survey.assignments().chain(&survey.metadata.metadata_group);
    groups.any(|group| 2 * group.replicas.iter().filter(has_space).count() <= group.replicas.len())
}

/// Such stores matter only while their broker needs space.
fn of_earlier_stores(survey: &Survey, broker: &v1::Broker) -> Option<Finding> {
    let mebibytes = survey.renamed_bytes.get(&broker.id)?.div_ceil(1 << 20);
    let is_predecessor = |other: &v1::Broker| other.name == broker.name && other.phase == "lost";
    let is_rebuilt = survey.metadata.brokers.iter().any(is_predecessor);

    (is_rebuilt || survey.metadata.full_brokers.contains(&broker.id)).then(|| Finding {
        severity: Severity::Note,
        reason: "EarlierStore",
        subject: Subject::Broker(broker.name.clone()),
        cause: format!("its folders db.renamed-N take {mebibytes} MiB of its disk"),
        remedy: "if it lacks space, move them to another disk; delete them once no partition misses records".to_owned(),
    })
}

fn of_stray(survey: &Survey, name: &str, cluster_id: &str) -> Finding {
    let (severity, reason, cause) = if cluster_id == survey.metadata.cluster_id {
        let cause = "it and this cluster have each accepted a loss of data without the other, \
                     so its clients see other records";
        (Severity::Critical, "TwoHistories", cause.to_owned())
    } else {
        let cause = format!("it is among the peers, but serves another cluster, {cluster_id}");
        (Severity::Warning, "StrayBroker", cause)
    };
    let remedy = format!("delete no volume, and see {reason} in the runbook");
    Finding { severity, reason, subject: Subject::Broker(name.to_owned()), cause, remedy }
}

fn of_rollback(survey: &Survey, broker: u64) -> String {
    let cause = "its volume is an older copy, so it neither votes nor appends";
    let needs_it = |p: &v1::Partition| p.replicas.contains(&broker) && survey.is_leaderless(p);
    match affected(survey, needs_it) {
        Some((Subject::Topic(name), partitions)) => {
            format!("{cause}; it is not rebuilt because of {partitions} of {name}")
        }
        Some((_, partitions)) => format!("{cause}; it is not rebuilt because of {partitions}"),
        None => cause.to_owned(),
    }
}

fn of_metadata(survey: &Survey, group: &v1::Partition) -> Option<Finding> {
    let (severity, reason, cause) = if survey.is_leaderless(group) {
        (
            Severity::Critical,
            "NoController",
            "the metadata has no leader, so nothing can be changed",
        )
    } else if survey.is_under_replicated(group) {
        (Severity::Warning, "MetadataUnderReplicated", "the metadata lacks a replica")
    } else {
        return None;
    };
    let remedy = "bring the missing brokers back, and stop no other".to_owned();
    Some(Finding { severity, reason, subject: Subject::Cluster, cause: cause.to_owned(), remedy })
}

/// Only the report of the metadata's leader says which brokers vote.
fn of_voters(survey: &Survey, group: &v1::Partition) -> Option<Finding> {
    let voters = survey.status(group)?.replicas.iter().filter(|replica| replica.voter);
    let voters = Vec::from_iter(voters.map(|replica| replica.broker));

    depends_on_one_zone(&zones(&survey.metadata), &voters).then(|| Finding {
        severity: Severity::Warning,
        reason: "Colocated",
        subject: Subject::Cluster,
        cause: "the loss of one zone would leave no majority of the metadata's voters".to_owned(),
        remedy: "wait while voters change; if it lasts, start the brokers of the other zones"
            .to_owned(),
    })
}

/// Returns the subject of the partitions with a fault, and words such as `2 partitions of a, b`.
fn affected(survey: &Survey, has: impl Fn(&v1::Partition) -> bool) -> Option<(Subject, String)> {
    let mut topics = Vec::new();
    let mut total = 0;
    for topic in &survey.metadata.topics {
        let count = topic.partitions.iter().filter(|p| has(p)).count() as u64;
        total += count;
        topics.extend((count > 0).then_some(topic.name.as_str()));
    }
    let partitions = counted(total, "partition");
    match topics[..] {
        [] => None,
        [only] => Some((Subject::Topic(only.to_owned()), partitions)),
        _ => Some((Subject::Cluster, format!("{partitions} of {}", listed(&topics)))),
    }
}

fn of_partitions(survey: &Survey) -> Vec<Finding> {
    let mut all = Vec::new();
    let mut check = |severity: Severity,
                     reason: &'static str,
                     has: &dyn Fn(&v1::Partition) -> bool,
                     fault: &str,
                     remedy: &str| {
        all.extend(affected(survey, has).map(|(subject, partitions)| Finding {
            severity,
            reason,
            subject,
            cause: format!("{fault} in {partitions}"),
            remedy: remedy.to_owned(),
        }));
    };
    check(
        Severity::Critical,
        "Leaderless",
        &|p| survey.is_leaderless(p),
        "no leader accepts or delivers messages",
        "bring back the brokers that `weir topic describe` lists, and delete no volume",
    );
    let damage_remedy = match survey.silent.is_empty() {
        true => {
            "delete no volume, and see WeirRecordsUnrepaired in the runbook; the leader's log names the damaged file"
        }
        false => {
            "bring the missing brokers back, and delete no volume; the leader's log names the damaged file"
        }
    };
    check(
        Severity::Critical,
        "RecordsDamaged",
        &|p| survey.status(p).is_some_and(|status| status.unrepaired_entries > 0),
        "no other replica supplies damaged records",
        damage_remedy,
    );
    check(
        Severity::Warning,
        "UnderReplicated",
        &|p| survey.is_under_replicated(p) && !survey.is_leaderless(p),
        "a replica is missing or behind",
        "bring the missing brokers back or let them catch up, and stop no other meanwhile",
    );
    let short = groups_below_spec(&survey.metadata);
    check(
        Severity::Warning,
        "UnderReplicated",
        &|p| short.contains(&p.group),
        "fewer replicas exist than the topic asks for",
        "stop no broker; `weir cluster moves` says what the further replicas wait for",
    );
    check(
        Severity::Warning,
        PUBLISHERS_SLOWED,
        &|p| survey.status(p).is_some_and(|status| status.slowed_percent > 0),
        "publishers are slowed for a replica that is far behind",
        "if it lasts, give that broker a faster disk or network",
    );
    let zones = zones(&survey.metadata);
    check(
        Severity::Warning,
        "Colocated",
        &|p| depends_on_one_zone(&zones, &p.replicas),
        "the loss of one zone would leave no majority",
        "wait while replicas are moved; if it lasts, add brokers in the other zones",
    );
    check(Severity::Note, "Moving", &|p| !p.settled, "replicas are being moved", "wait");
    all
}

/// Returns the groups whose further replicas are not even assigned. Internal topics follow others.
fn groups_below_spec(metadata: &v1::GetMetadataResponse) -> BTreeSet<u64> {
    let mut groups = BTreeSet::new();
    for topic in metadata.topics.iter().filter(|topic| !topic.internal) {
        let wanted = topic.spec.as_ref().map_or(0, |spec| spec.replicas as usize);
        let short = topic.partitions.iter().filter(|at| at.replicas.len() < wanted);
        groups.extend(short.map(|partition| partition.group));
    }
    groups
}

/// Returns the zones of the brokers, by id. With fewer than three zones, no placement survives the
/// loss of each, so the result is empty.
fn zones(metadata: &v1::GetMetadataResponse) -> BTreeMap<u64, &str> {
    let placed = weir_proto::running(metadata).filter(|broker| !broker.rack.is_empty());
    let zones = BTreeMap::from_iter(placed.map(|broker| (broker.id, broker.rack.as_str())));
    if BTreeSet::from_iter(zones.values()).len() < 3 { BTreeMap::new() } else { zones }
}

fn depends_on_one_zone(zones: &BTreeMap<u64, &str>, brokers: &[u64]) -> bool {
    let mut used = brokers.iter().filter_map(|broker| zones.get(broker));
    used.any(|zone| weir_proto::loses_majority(brokers, |broker| zones.get(&broker) == Some(zone)))
}

/// Brokers usually share their settings, so one finding covers all with the same error.
fn of_settings(survey: &Survey) -> Vec<Finding> {
    let mut brokers = BTreeMap::<&str, Vec<&str>>::new();
    for broker in &survey.metadata.brokers {
        if let Some(error) = survey.reload_errors.get(&broker.id) {
            brokers.entry(error).or_default().push(&broker.name);
        }
    }

    let finding = |(error, names): (&str, Vec<&str>)| Finding {
        severity: Severity::Warning,
        reason: "ReloadFailed",
        subject: Subject::Cluster,
        cause: format!("{} cannot use changed settings or certificates: {error}", listed(&names)),
        remedy: "correct the file before a broker restarts; the previous version is still in use"
            .to_owned(),
    };
    brokers.into_iter().map(finding).collect()
}

/// A new archive is behind, and a cluster that loses a broker has inexact points, so both begin as
/// notes.
fn of_archive(survey: &Survey) -> Option<Finding> {
    let archive = survey.metadata.archive.as_ref()?;
    // With a long interval, one or two inexact points take as long.
    let has_lasted = archive.newest.zip(archive.newest_exact).is_some_and(|(newest, exact)| {
        survey.taken_ms.saturating_sub(exact.time_ms) > ARCHIVE_LATE_MS
            && !(1..3).contains(&newest.number.saturating_sub(exact.number))
    });

    let (severity, reason) = match archive.state() {
        ArchiveState::Unspecified | ArchiveState::Current => return None,
        ArchiveState::Behind | ArchiveState::Inexact if has_lasted => {
            (Severity::Warning, "ArchiveBehind")
        }
        ArchiveState::Behind | ArchiveState::Inexact => (Severity::Note, "ArchiveBehind"),
        ArchiveState::Fenced if archive.role() == v1::ArchiveRole::Fenced => {
            (Severity::Critical, "Fenced")
        }
        ArchiveState::Fenced => (Severity::Warning, "Fenced"),
        ArchiveState::BucketUnreachable => (Severity::Warning, "BucketUnreachable"),
        ArchiveState::BucketUnsuitable => (Severity::Warning, "BucketUnsuitable"),
        ArchiveState::ArchiveInUse => (Severity::Warning, "ArchiveInUse"),
        ArchiveState::PromotionRefused => (Severity::Warning, "PromotionRefused"),
        ArchiveState::SourceNotFenced => (Severity::Warning, "SourceNotFenced"),
    };
    let remedy = match severity {
        Severity::Note => "wait; `weir cluster status` shows its newest point".to_owned(),
        _ if reason == "ArchiveBehind" => "see WeirArchivePointTooOld in the runbook".to_owned(),
        _ if reason == "Fenced" => "see ArchiveInUse in the runbook".to_owned(),
        _ if reason == "SourceNotFenced" => "see PromotionRefused in the runbook".to_owned(),
        _ if reason == "BucketUnsuitable" => "see BucketUnreachable in the runbook".to_owned(),
        _ => format!("see {reason} in the runbook"),
    };

    let cause = format!("its archive {}: {}", archive.url, archive.message);
    Some(Finding { severity, reason, subject: Subject::Cluster, cause, remedy })
}

fn of_promotion(metadata: &v1::GetMetadataResponse) -> Option<Finding> {
    let recovery = metadata.archive.as_ref()?.recovery.filter(|at| at.missed_point > 0)?;
    let (promoted, missed) = (recovery.point?.number, recovery.missed_point);
    Some(Finding {
        severity: Severity::Warning,
        reason: "RecordsLeftBehind",
        subject: Subject::Cluster,
        cause: format!("it continues point {promoted}, and the replaced cluster went on to point {missed}"),
        remedy: "save the later records with `weir restore --archive` of the source and `--as`, and then remove the section standby".to_owned(),
    })
}

fn of_demotion(metadata: &v1::GetMetadataResponse) -> Option<Finding> {
    (metadata.archive.as_ref()?.role() == v1::ArchiveRole::Demoted).then(|| Finding {
        severity: Severity::Warning,
        reason: "Demoted",
        subject: Subject::Cluster,
        cause: "it is demoted, and refuses clients".to_owned(),
        remedy: "promote its standby, or remove archive.demoted".to_owned(),
    })
}

/// Returns true while a restore or a recall has staged topics.
pub fn is_restoring(metadata: &v1::GetMetadataResponse) -> bool {
    let is_staged = |topic: &v1::Topic| {
        topic.internal && topic.name.split('/').nth(1).is_some_and(|n| n.starts_with("restore-"))
    };
    metadata.topics.iter().any(is_staged)
}

fn of_restore(metadata: &v1::GetMetadataResponse) -> Option<Finding> {
    is_restoring(metadata).then(|| Finding {
        severity: Severity::Warning,
        reason: "RestoreUnfinished",
        subject: Subject::Cluster,
        cause: "a restore has not finished, and its topics refuse publishes".to_owned(),
        remedy: "wait for it; if `weir restore` or a recall was killed, run `weir restore --abort`, and repeat it"
            .to_owned(),
    })
}

fn of_versions(metadata: &v1::GetMetadataResponse) -> Option<Finding> {
    let versions = weir_proto::running(metadata).map(|broker| broker.version.as_str());
    let versions: BTreeSet<_> = versions.filter(|version| !version.is_empty()).collect();
    let level = metadata.feature_level;
    let supported = weir_proto::common_feature_level(metadata);
    let (reason, cause, remedy) = if versions.len() > 1 {
        let versions = listed(&Vec::from_iter(versions));
        ("MixedVersions", format!("its brokers have the versions {versions}"), "finish the upgrade")
    } else if supported > level {
        (
            "UpgradeNotFinalized",
            format!("its feature level is {level}, and its brokers support {supported}"),
            "run `weir cluster finalize-upgrade` once you need no way back",
        )
    } else {
        return None;
    };
    let remedy = remedy.to_owned();
    Some(Finding { severity: Severity::Note, reason, subject: Subject::Cluster, cause, remedy })
}
