//! Conditions that report the effects of a Subscription's limits. All functions are pure.

use crate::conditions::ConditionUpdate;
use crate::reason::{Blocked, Reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use weir_proto::v1;

/// Time for which a lower quota is announced before it drops messages, in seconds.
const ANNOUNCED_SECONDS: i64 = 60;

/// Delays a new or lower quota that drops messages, so that a mistake can be undone.
pub(super) fn check_lowered(
    applied: &v1::SubscriptionSpec,
    wanted: &v1::SubscriptionSpec,
    known: &[Condition],
    now: Timestamp,
) -> Result<(), Blocked> {
    let [before, after] = [applied, wanted].map(|spec| {
        let quota = spec.backlog_quota.filter(|quota| !quota.refuse_publish).unwrap_or_default();
        (quota.messages.unwrap_or(u64::MAX), quota.bytes.unwrap_or(u64::MAX))
    });
    let was_announced = |c: &Condition| {
        let seconds = now.as_second() - c.last_transition_time.0.as_second();
        c.type_ == "QuotaLowered" && c.status == "True" && seconds >= ANNOUNCED_SECONDS
    };
    if (after.0 >= before.0 && after.1 >= before.1) || known.iter().any(was_announced) {
        return Ok(());
    }
    let message = "the lower backlogQuota is applied in a minute, and drops older messages; \
                   restore the spec to keep them";
    Err(Blocked { reason: Reason::QuotaLowered, message: message.to_owned() })
}

pub(super) fn while_blocked(Blocked { reason, message }: &Blocked) -> Vec<ConditionUpdate> {
    let update = |kind, holds| ConditionUpdate::new(kind, holds, *reason, message.clone());
    match reason {
        Reason::QuotaLowered => vec![update("QuotaLowered", true)],
        Reason::Expired => {
            vec![update("Expired", true), update("Expiring", false), update("BacklogFull", false)]
        }
        _ => Vec::new(),
    }
}

pub(super) fn full(
    spec: &v1::SubscriptionSpec,
    partitions: &[&v1::SubscriptionStatus],
) -> Option<ConditionUpdate> {
    let effect = match spec.backlog_quota?.refuse_publish {
        true => "publishes are refused",
        false => "the oldest messages are removed",
    };
    let text = format!("a partition has at least 90% of backlogQuota; beyond the quota, {effect}");
    let is_full = partitions.iter().any(|partition| partition.backlog_full);
    is_full.then(|| ConditionUpdate::new("BacklogFull", true, Reason::BacklogFull, text))
}

pub(super) fn expiring(found: &v1::Subscription, now_ms: i64) -> Option<ConditionUpdate> {
    let used_ms = found.used_ms? as i64;
    let after_ms = found.spec.as_ref().filter(|spec| !spec.paused)?.expire_after_ms? as i64;
    let due = Timestamp::from_second(used_ms.saturating_add(after_ms) / 1_000).ok()?;
    let text = format!("without a consumer, it is deleted with its backlog soon after {due}");
    let is_near = now_ms.saturating_sub(used_ms) >= after_ms / 5 * 4;
    is_near.then(|| ConditionUpdate::new("Expiring", true, Reason::Expiring, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conditions::merge;

    fn quota(messages: u64, refuse_publish: bool) -> v1::SubscriptionSpec {
        let quota = v1::BacklogQuota { messages: Some(messages), bytes: None, refuse_publish };
        v1::SubscriptionSpec { backlog_quota: Some(quota), ..Default::default() }
    }

    #[test]
    fn a_quota_that_drops_more_messages_is_announced_for_a_minute() {
        let at = |seconds| Timestamp::from_second(seconds).unwrap();
        for applied in [quota(100, false), quota(10, true), Default::default()] {
            let check = |wanted, known: &[_], now| check_lowered(&applied, &wanted, known, at(now));
            assert_eq!(check(quota(1, true), &[], 0), Ok(()));
            let why = check(quota(10, false), &[], 0).unwrap_err();
            let known = merge(&[], while_blocked(&why), None, at(0));
            assert_eq!(check(quota(10, false), &known, 59), Err(why));
            assert_eq!(check(quota(10, false), &known, 60), Ok(()));
        }
        assert_eq!(check_lowered(&quota(10, false), &quota(11, false), &[], at(0)), Ok(()));
    }

    #[test]
    fn conditions_warn_before_messages_are_lost() {
        let spec = v1::SubscriptionSpec { expire_after_ms: Some(10_000), ..quota(1, true) };
        let [open, closed] = [false, true]
            .map(|backlog_full| v1::SubscriptionStatus { backlog_full, ..Default::default() });
        assert_eq!(full(&spec, &[&open]), None);
        assert!(full(&spec, &[&open, &closed]).unwrap().message.ends_with("refused"));
        let found =
            v1::Subscription { spec: Some(spec), used_ms: Some(1_000), ..Default::default() };
        assert_eq!(expiring(&found, 8_999), None);
        assert!(expiring(&found, 9_000).unwrap().message.ends_with("00:00:11Z"));
    }
}
