//! What a policy changes in a queue, by RabbitMQ's rules. Of two numbers the lower one counts. Of two
//! texts the declared one counts, except for the overflow of a quorum queue.

use super::state::{
    BacklogQuota, DeadLetterExchange, EarlierLifetime, Governed, Queue, QueuePolicy, Subscription,
    SubscriptionSpec,
};
use weir_limits::arguments::{DELIVERY_LIMIT, QUORUM_DELIVERIES, lifetime_ms};

// Replicas of all versions must compute the same, so these do not follow the limits of requests.
const DURATION_MS_MAX: u64 = 36_500 * 86_400_000;
const EXPIRES_MS_MIN: u64 = 1_000;
const BYTES_MIN: u64 = 1 << 20;
const BYTES_MAX: u64 = 1 << 50;
const MESSAGES_MAX: u64 = 10_u64.pow(12);
const DELIVERIES_MAX: u64 = 1_000;
/// Limit of the earlier lifetimes of a queue. Beyond it, the oldest two become the longer one.
const LIFETIMES_MAX: usize = 8;

/// The value of a key, unless it is negative.
fn number(policy: &QueuePolicy, key: &str) -> Option<u64> {
    policy.definition.get(key)?.parse::<i64>().ok()?.try_into().ok()
}

/// The stricter of two limits. A declared 0 is no limit.
fn lower(declared: u64, of_policy: Option<u64>) -> u64 {
    of_policy.filter(|limit| declared == 0 || *limit < declared).unwrap_or(declared)
}

fn quota(policy: &QueuePolicy, spec: &SubscriptionSpec, queue: &Queue) -> Option<BacklogQuota> {
    let quota = spec.backlog_quota.unwrap_or_default();
    let messages =
        lower(quota.messages, number(policy, "max-length").map(|n| n.clamp(1, MESSAGES_MAX)));
    let bytes = number(policy, "max-length-bytes").map(|n| n.clamp(BYTES_MIN, BYTES_MAX));
    let bytes = lower(quota.bytes, bytes);

    let refuses = |overflow: &String| overflow == "reject-publish";
    let argument = queue.arguments.get("x-overflow").map(refuses);
    // An administrator may have changed the quota since the declaration.
    let declared = match spec.backlog_quota {
        Some(quota) if quota.refuse_publish || argument.is_some() => Some(quota.refuse_publish),
        _ => argument,
    };
    let of_policy = policy.definition.get("overflow").map(refuses);
    let chosen = if queue.is_quorum() { of_policy.or(declared) } else { declared.or(of_policy) };

    let refuse_publish = chosen.unwrap_or(false);
    (messages > 0 || bytes > 0).then_some(BacklogQuota { messages, bytes, refuse_publish })
}

fn deliveries_max(policy: &QueuePolicy, spec: &SubscriptionSpec, queue: &Queue) -> u32 {
    if !policy.definition.contains_key("delivery-limit") {
        return spec.deliveries_max;
    }

    let is_default =
        spec.deliveries_max == QUORUM_DELIVERIES && !queue.arguments.contains_key(DELIVERY_LIMIT);
    let declared = if is_default { 0 } else { spec.deliveries_max };
    // A limit that is too high counts as none, because a lower one would drop messages early.
    let limit = number(policy, "delivery-limit").filter(|limit| *limit < DELIVERIES_MAX);
    lower(declared.into(), limit.map(|limit| limit + 1)) as u32
}

fn dead_letters(policy: &QueuePolicy, queue: &Queue) -> Option<DeadLetterExchange> {
    let of_policy = policy.exchange("dead-letter-exchange");
    let of_policy = of_policy.map(|exchange| DeadLetterExchange { exchange, key: None });
    let DeadLetterExchange { exchange, key } = queue.dead_letters.clone().or(of_policy)?;

    let key = key.or_else(|| policy.definition.get("dead-letter-routing-key").cloned());
    Some(DeadLetterExchange { exchange, key })
}

impl Subscription {
    /// Returns a queue to what was declared, and then adds the settings of a policy.
    pub(super) fn set_policy(&mut self, policy: Option<&QueuePolicy>) {
        let is_administered = self.is_administered();
        let Some(queue) = self.queue.as_deref_mut() else { return };
        let spec = &mut self.spec;
        if let Some(declared) = self.governed.take() {
            *spec = declared.spec;
            *queue = declared.queue;
        }

        let Some(policy) = policy else { return };
        let declared =
            Governed { policy: policy.name.clone(), spec: spec.clone(), queue: queue.clone() };
        self.governed = Some(Box::new(declared));

        let duration_ms = |key| number(policy, key).map(|ms| ms.min(DURATION_MS_MAX));
        spec.message_ttl_ms =
            lower(spec.message_ttl_ms, duration_ms("message-ttl").map(lifetime_ms));
        spec.backlog_quota = quota(policy, spec, queue);
        spec.deliveries_max = deliveries_max(policy, spec, queue);
        queue.dead_letters = dead_letters(policy, queue);

        let timeout_ms = duration_ms("consumer-timeout").filter(|ms| *ms > 0);
        queue.consumer_timeout_ms = lower(queue.consumer_timeout_ms, timeout_ms);

        // No client could declare the queue of a manifest again.
        if let Some(expires_ms) = duration_ms("expires").filter(|_| !is_administered) {
            // The expiry of an auto-delete queue only stands in for a consumer whose broker has failed.
            let declared_ms = if queue.waits_for_consumer { 0 } else { spec.expire_after_ms };
            spec.expire_after_ms = lower(declared_ms, Some(expires_ms.max(EXPIRES_MS_MIN)));
            queue.waits_for_consumer = false;
        }
    }

    /// Carries over the last use and the lifetimes of stored messages, after [`Self::set_policy`]. A
    /// declared lifetime also applies to stored messages, and that of a policy only after `at_ms`.
    pub(super) fn keep_times_of(&mut self, old: &Self, at_ms: u64) {
        // The time to expire starts anew when it changes, and after a pause.
        let expiry = |of: &Self| {
            (
                of.spec.expire_after_ms,
                of.queue.as_ref().is_some_and(|queue| queue.waits_for_consumer),
            )
        };
        let is_unchanged = expiry(old) == expiry(self) && !old.spec.paused;
        self.used_ms = if is_unchanged { old.used_ms } else { 0 };

        let declared_ms = self.declared_spec().message_ttl_ms;
        let Some(queue) = &mut self.queue else { return };
        let lifetimes = &mut queue.earlier_lifetimes;
        if let Some(old_queue) = &old.queue {
            lifetimes.clone_from(&old_queue.earlier_lifetimes);
        }
        match old.spec.message_ttl_ms {
            ttl_ms if ttl_ms == self.spec.message_ttl_ms => {}
            _ if at_ms == 0 => lifetimes.clear(),
            _ if declared_ms != old.declared_spec().message_ttl_ms => {
                lifetimes.clear();
                if declared_ms != self.spec.message_ttl_ms {
                    lifetimes.push(EarlierLifetime { until_ms: at_ms, ttl_ms: declared_ms });
                }
            }
            ttl_ms => lifetimes.push(EarlierLifetime { until_ms: at_ms, ttl_ms }),
        }

        if lifetimes.len() > LIFETIMES_MAX {
            let oldest_ms = lifetimes.remove(0).ttl_ms;
            let next_ms = lifetimes[0].ttl_ms;
            lifetimes[0].ttl_ms =
                if oldest_ms.min(next_ms) == 0 { 0 } else { oldest_ms.max(next_ms) };
        }

        // A backup holds the declared queue, and needs them as well.
        if let Some(declared) = &mut self.governed {
            declared.queue.earlier_lifetimes.clone_from(lifetimes);
        }
    }
}
