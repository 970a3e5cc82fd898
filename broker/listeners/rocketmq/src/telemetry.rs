//! The telemetry stream. A client sends its settings on it, and starts once the broker has answered
//! with its own. The client is attached while the stream is open. A producer also gets its checks
//! on it.

use crate::call::{BATCH_MAX, MqCall, hash};
use crate::checks::{Checks, Turns};
use crate::clients::{Attachment, FILTERS_MAX};
use crate::group::{BACKOFF_MS_MAX, DELIVERIES_MAX};
use crate::refusal::ok;
use crate::time::duration;
use crate::{filter, v2};
use futures::{Stream, StreamExt as _, stream};
use prost_types::Duration;
use std::collections::HashMap;
use std::sync::Arc;
use tonic::{Status, Streaming};
use weir_engine::model::SubscriptionSpec;
use weir_proto::v1::SubscriptionMode;
use weir_rpc::response::{EncodedResponse, wire_bytes};

/// Time for which a push consumer waits for messages. It also waits this long when it stops.
const POLLING_MS: u64 = 5_000;
/// First backoff of a push consumer whose subscription has none.
const BACKOFF_MS_DEFAULT: u64 = 1_000;

fn doubling(initial: Option<Duration>, max: Option<Duration>) -> Option<v2::ExponentialBackoff> {
    Some(v2::ExponentialBackoff { initial, max, multiplier: 2.0 })
}

fn of_producer(wanted: Option<v2::RetryPolicy>) -> v2::Settings {
    let policy = v2::RetryPolicy {
        max_attempts: wanted.map(|policy| policy.max_attempts).filter(|n| *n > 0).unwrap_or(3),
        exponential_backoff: doubling(Some(duration(10)), Some(duration(1_000))),
        customized_backoff: None,
    };
    // The broker applies the limit of each topic.
    let max_body_size = weir_proto::MESSAGE_BYTES_MAX as i32;
    let publishing = Some(v2::Publishing { max_body_size, topics: Vec::new() });
    v2::Settings { backoff_policy: Some(policy), publishing, ..Default::default() }
}

/// Returns the policy of a subscription, or that of a new group.
fn retry_policy(spec: Option<&SubscriptionSpec>) -> v2::RetryPolicy {
    let (deliveries, first_ms, longest_ms) = spec
        .map_or((DELIVERIES_MAX, 0, BACKOFF_MS_MAX), |s| {
            (s.deliveries_max, s.backoff_min_ms, s.backoff_max_ms)
        });
    let first_ms = if first_ms == 0 { BACKOFF_MS_DEFAULT } else { first_ms };
    let next = (0..DELIVERIES_MAX).map(|step| duration(longest_ms.min(first_ms << step))).collect();
    v2::RetryPolicy {
        max_attempts: deliveries.try_into().ok().filter(|count| *count > 0).unwrap_or(i32::MAX),
        exponential_backoff: None,
        customized_backoff: Some(v2::CustomizedBackoff { next }),
    }
}

/// The client for Node.js ignores a policy with a customized backoff, and then rejects a message of
/// a FIFO group after its first failure.
fn as_exponential(mut policy: v2::RetryPolicy) -> v2::RetryPolicy {
    if let Some(v2::CustomizedBackoff { next }) = policy.customized_backoff.take() {
        policy.exponential_backoff = doubling(next.first().copied(), next.last().copied());
    }
    policy
}

impl MqCall {
    /// A client has one policy for all its topics, so the subscription that allows most deliveries
    /// decides. Refusals are left to the calls that receive, where clients report them.
    fn of_consumer(&self, wanted: &v2::Subscription) -> v2::Settings {
        let mut filters = HashMap::new();
        let mut policies = Vec::new();
        let mut is_fifo = false;
        for entry in wanted.subscriptions.iter().take(FILTERS_MAX) {
            let Ok(group) = self.group(&wanted.group, &entry.topic) else { continue };
            if let Ok(selector) = filter::selector(&entry.expression) {
                filters.insert(hash(&group.subscription), hash(&selector));
            }
            let spec = group.stored.as_ref().map(|stored| &stored.spec);
            is_fifo |= spec.map_or(wanted.fifo(), |s| s.mode != SubscriptionMode::Shared as i32);
            policies.push(retry_policy(spec));
        }
        self.clients.declare(&self.client(), wanted.fifo(), filters);
        let policy = policies.into_iter().max_by_key(|policy| policy.max_attempts);
        v2::Settings {
            backoff_policy: policy.or_else(|| Some(retry_policy(None))),
            subscription: Some(v2::Subscription {
                fifo: Some(is_fifo),
                receive_batch_size: Some(BATCH_MAX),
                long_polling_timeout: Some(duration(POLLING_MS)),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    fn settings_for(&self, wanted: v2::Settings, is_node: bool) -> v2::TelemetryCommand {
        let mut settings = match &wanted.subscription {
            Some(subscription) => self.of_consumer(subscription),
            None => of_producer(wanted.backoff_policy),
        };
        if is_node {
            settings.backoff_policy = settings.backoff_policy.map(as_exponential);
        }
        settings.metric = Some(v2::Metric {});
        v2::TelemetryCommand { status: ok(), settings: Some(settings), ..Default::default() }
    }

    /// Returns the commands of a stream. It ends with the requests.
    pub(crate) fn telemetry(
        self,
        requests: Streaming<v2::TelemetryCommand>,
        is_node: bool,
        turns: Turns,
    ) -> impl Stream<Item = Result<EncodedResponse, Status>> {
        let call = Arc::new(self);
        let telemetry = Telemetry {
            _attachment: call.clients.attach(call.client(), &call.session),
            checks: Checks::new(call.clone(), turns),
            call,
            requests,
            is_node,
        };
        stream::unfold(telemetry, |mut telemetry| async move {
            Some((telemetry.next().await?, telemetry))
        })
    }
}

/// One telemetry stream.
struct Telemetry {
    call: Arc<MqCall>,
    requests: Streaming<v2::TelemetryCommand>,
    is_node: bool,
    checks: Checks,
    _attachment: Attachment,
}

impl Telemetry {
    /// Returns an answer to settings, or a check. A request is read only once the previous command
    /// was taken.
    async fn next(&mut self) -> Option<Result<EncodedResponse, Status>> {
        let wanted = loop {
            let request = tokio::select! {
                Some(check) = self.checks.next() => return Some(Ok(check)),
                request = self.requests.next() => request?,
            };
            match request.map(|command| command.settings) {
                Ok(Some(wanted)) => break wanted,
                Ok(None) => {}
                Err(status) => return Some(Err(status)),
            }
        };
        if let Some(publishing) = &wanted.publishing {
            self.checks.watch(&publishing.topics);
        }
        let answer = self.call.settings_for(wanted, self.is_node);
        let memory = self.call.broker().budget().outcomes(self.call.connection.clone());
        let held = memory.take(wire_bytes(&answer)).await;
        Some(Ok(EncodedResponse::new(&answer, held)))
    }
}
