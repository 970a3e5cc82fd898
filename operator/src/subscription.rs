//! The resource kind Subscription, see [`Declared`].

mod limits;

use crate::brokers::{BrokerError, ClusterSnapshot};
use crate::cluster::status::human_bytes;
use crate::conditions::{ConditionUpdate, last_known};
use crate::context::Context;
use crate::declared::order::Step;
use crate::declared::{Applied, Declared, Existing, Lookup, Named, Owner};
use crate::locate::Blocked;
use crate::reason::Reason;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use tonic::transport::Channel;
use weir_crds::{ClusterRef, DeletionPolicy, StreamCluster, Subscription, SubscriptionStatus};
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;

/// Condition of a subscription whose dead-letter topic does not exist.
const DEAD_LETTERS: &str = "DeadLetterTopicMissing";
/// Condition of a subscription whose stored filter would be refused as a new one.
const FILTER_MISTYPED: &str = "FilterMistyped";

impl Declared for Subscription {
    type Spec = v1::SubscriptionSpec;

    const FINALIZER: &'static str = "weir.dev/subscription";
    const READS_SECRETS: bool = true;
    const NEEDS_GRANTS: bool = true;
    const EVENTS: &'static [(&'static str, Reason)] = &[
        (DEAD_LETTERS, Reason::DeadLetterTopicMissing),
        (FILTER_MISTYPED, Reason::FilterMistyped),
        ("BacklogFull", Reason::BacklogFull),
        ("Expiring", Reason::Expiring),
    ];

    fn level_needed(&self) -> u32 {
        if self.spec.queue.is_some() {
            return weir_proto::levels::SAFEGUARDS;
        }
        if self.spec.paused { weir_proto::levels::PAUSE } else { 0 }
    }

    fn object_name(&self) -> Option<String> {
        self.spec.subscription_name.clone()
    }

    fn cluster_ref(&self) -> Option<&ClusterRef> {
        self.spec.cluster_ref.as_ref()
    }

    fn deletion_policy(&self) -> DeletionPolicy {
        self.spec.deletion_policy
    }

    fn validate_in(&self, cluster: &StreamCluster) -> Result<Named<v1::SubscriptionSpec>, Blocked> {
        let valid = self.with_defaults(&cluster.spec).validate()?;
        Ok(Named { name: valid.name, spec: valid.spec })
    }

    async fn dereference(
        &self,
        context: &Context,
        wanted: &mut v1::SubscriptionSpec,
        applied: Option<&v1::SubscriptionSpec>,
    ) -> Result<(), Blocked> {
        if let Some(applied) = applied {
            let known = self.status.as_ref().map_or(&[][..], |status| &status.conditions);
            limits::check_lowered(applied, wanted, known, Timestamp::now())?;
        }
        let named = self.spec.push.as_ref().and_then(|push| push.headers_secret_ref.as_ref());
        let Some((named, push)) = named.zip(wanted.push.as_mut()) else { return Ok(()) };
        let secret = context.secret(&self.namespace().unwrap_or_default(), &named.name).await?;
        // sorted by name, as the brokers return them
        for (name, value) in secret.data.iter().flatten() {
            let value = String::from_utf8_lossy(value.0.trim_ascii()).into_owned();
            push.headers.push(v1::PushHeader { name: name.clone(), value });
        }
        Ok(weir_proto::limits::check_subscription(wanted).map_err(weir_crds::Invalid::from)?)
    }

    async fn find(lookup: Lookup<'_>) -> Result<Option<Existing<Self::Spec>>, BrokerError> {
        let found = lookup.snapshot.metadata.subscriptions.iter().find(|s| s.name == lookup.name);
        Ok(found.map(|s| Existing { spec: s.spec.clone(), owner_uid: s.owner_uid.clone() }))
    }

    /// The brokers must know the current generation, because a later one ends an expiry.
    fn must_apply(&self, name: &str, snapshot: &ClusterSnapshot) -> bool {
        let found = snapshot.metadata.subscriptions.iter().find(|s| s.name == name);
        let expires = |s: &v1::Subscription| {
            s.spec.as_ref().is_some_and(|spec| spec.expire_after_ms.is_some())
        };
        found.is_some_and(|s| expires(s) && Some(s.generation as i64) < self.metadata.generation)
    }

    fn step(spec: Option<&Self::Spec>) -> Option<Step<'_>> {
        spec.map(Step::Subscription)
    }

    fn while_blocked(why: &Blocked) -> Vec<ConditionUpdate> {
        limits::while_blocked(why)
    }

    async fn apply(
        to: Channel,
        Named { name, spec }: Named<v1::SubscriptionSpec>,
        Owner { uid: owner_uid, generation }: Owner,
    ) -> Applied {
        let spec = Some(spec);
        let request = v1::ApplySubscriptionRequest { name, spec, owner_uid, generation };
        AdminClient::new(to).apply_subscription(request).await
    }

    async fn delete(to: Channel, request: v1::DeleteRequest) -> Applied {
        AdminClient::new(to).delete_subscription(request).await
    }

    fn observe(
        &self,
        applied: &Named<v1::SubscriptionSpec>,
        snapshot: &ClusterSnapshot,
        _: Option<u64>,
    ) -> (SubscriptionStatus, Vec<ConditionUpdate>) {
        let existing = snapshot.metadata.subscriptions.iter().find(|s| s.name == applied.name);
        let topics = existing.map(|s| s.topics.as_slice()).unwrap_or_default();
        let read = snapshot.metadata.topics.iter().filter(|t| topics.contains(&t.name));
        let partitions = Vec::from_iter(read.flat_map(|t| &t.partitions));
        let groups = Vec::from_iter(partitions.iter().map(|p| p.group));
        let by_pattern = weir_proto::is_pattern(&applied.spec.topic);
        let statuses = groups.iter().filter_map(|g| snapshot.statuses.get(g));
        let mine: Vec<&v1::SubscriptionStatus> = statuses
            .filter_map(|s| s.subscriptions.iter().find(|x| x.subscription == applied.name))
            .collect();
        let now_ms = Timestamp::now().as_millisecond();
        let oldest =
            mine.iter().filter_map(|s| Some(now_ms.saturating_sub(s.oldest_ms? as i64))).max();
        let status = SubscriptionStatus {
            backlog: Some(mine.iter().map(|s| s.backlog as i64).sum()),
            backlog_size: Some(human_bytes(mine.iter().map(|s| s.backlog_bytes).sum())),
            expired_messages: Some(mine.iter().map(|s| s.expired as i64).sum()).filter(|n| *n > 0),
            overflowed_messages: Some(mine.iter().map(|s| s.overflowed as i64).sum())
                .filter(|n| *n > 0),
            members: (applied.spec.mode() == v1::SubscriptionMode::Group)
                .then(|| mine.iter().map(|s| s.consumers).max().unwrap_or(0)),
            // rounded to ten seconds, so that the status does not change with every reconciliation
            oldest_unacked_seconds: Some(oldest.unwrap_or(0).max(0) / 10_000 * 10),
            ..Default::default()
        };
        if let Some(denied) = existing.map(|s| &s.access_denied).filter(|text| !text.is_empty()) {
            // without figures and other conditions, which would describe the forbidden topics
            let ready = ConditionUpdate::new("Ready", false, Reason::AccessDenied, denied.clone());
            return (SubscriptionStatus::default(), vec![ready]);
        }
        let leaderless = snapshot.leaderless(partitions);
        // A partition without a leader reports nothing, so the last known warnings stay.
        let before = self.status.as_ref().map_or(&[][..], |status| &status.conditions);
        let unreported = |kind| last_known(before, kind).filter(|_| leaderless > 0);
        let others = [
            dead_letters(applied, snapshot),
            filter_mistyped(&mine).or_else(|| unreported(FILTER_MISTYPED)),
            paused(&applied.spec),
            limits::full(&applied.spec, &mine).or_else(|| unreported("BacklogFull")),
            existing.and_then(|found| limits::expiring(found, now_ms)),
        ];
        let with_others =
            |ready| std::iter::once(ready).chain(others.into_iter().flatten()).collect();

        if leaderless > 0 {
            // without figures, since those of the other partitions would look like a small backlog
            let ready = ConditionUpdate::leaderless(leaderless);
            return (SubscriptionStatus::default(), with_others(ready));
        }
        let ready = if groups.is_empty() && by_pattern && existing.is_some() {
            ConditionUpdate::serving(format!(
                "reads all topics that match {}; none exists yet",
                applied.spec.topic
            ))
        } else if let Some(refused) = mine.iter().find(|s| !s.push_refusal.is_empty()) {
            ConditionUpdate::new("Ready", false, Reason::PushRefused, refused.push_refusal.clone())
        } else if mine.len() == groups.len() && !groups.is_empty() {
            let count =
                if by_pattern { format!(" ({} topics)", topics.len()) } else { String::new() };
            ConditionUpdate::serving(format!("reads {}{count}", applied.spec.topic))
        } else {
            let text = format!("{} of {} partitions store its position", mine.len(), groups.len());
            ConditionUpdate::new("Ready", false, Reason::Creating, text)
        };
        (status, with_others(ready))
    }
}

fn paused(spec: &v1::SubscriptionSpec) -> Option<ConditionUpdate> {
    let text = "nothing is delivered while spec.paused is true";
    spec.paused.then(|| ConditionUpdate::new("Paused", true, Reason::Paused, text))
}

fn filter_mistyped(partitions: &[&v1::SubscriptionStatus]) -> Option<ConditionUpdate> {
    let warning = partitions.iter().map(|p| &p.filter_warning).find(|text| !text.is_empty())?;
    Some(ConditionUpdate::new(FILTER_MISTYPED, true, Reason::FilterMistyped, warning))
}

fn dead_letters(
    applied: &Named<v1::SubscriptionSpec>,
    snapshot: &ClusterSnapshot,
) -> Option<ConditionUpdate> {
    let topic = &applied.spec.dead_letter_topic;
    let missing = !topic.is_empty() && !snapshot.metadata.topics.iter().any(|t| t.name == *topic);
    missing.then(|| {
        let text = format!(
            "topic {topic} does not exist; \
             until it is created, messages that fail too often are redelivered"
        );
        ConditionUpdate::new(DEAD_LETTERS, true, Reason::TopicNotFound, text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_of_any_partition_about_the_filter_is_a_condition() {
        let silent = v1::SubscriptionStatus::default();
        let warning = v1::SubscriptionStatus { filter_warning: "why".into(), ..silent.clone() };
        assert_eq!(filter_mistyped(&[&silent]), None);
        let condition = filter_mistyped(&[&silent, &warning]).unwrap();
        assert!(condition.holds && condition.message == "why");
    }
}
