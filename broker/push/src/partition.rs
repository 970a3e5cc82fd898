//! Pushes one partition of a subscription: keeps the lease of each message during its request,
//! backs off after a failure, and settles the message.

use super::connections::{Connections, Permit};
use super::consumers::Consumers;
use super::receive::next_message;
use super::request::{PushOutcome, post, request_timeout};
use super::targets::Addresses;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use weir_engine::Broker;
use weir_engine::error::Error;
use weir_engine::memory::budget::Answers;
use weir_engine::model::{OffsetRange, Push, RaftGroupId, SubscriptionId};
use weir_engine::subscribe::dispatcher::Update;
use weir_engine::subscribe::outlet::{Inlet, Sent};
use weir_engine::subscribe::response::{Content, Message};
use weir_engine::subscribe::{Consumer, Receives, Settlement, SubscriptionPartition};
use weir_security::Session;

/// Interval of checking which subscriptions are pushed from here.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(250);
/// First backoff after a failure; it doubles with each one.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Longest backoff between two requests to a failing endpoint.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A subscription in one partition, and what its consumers share.
pub(super) struct PushedPartition {
    pub(super) broker: Broker,
    pub(super) connections: Arc<Connections>,
    /// permits and memory budget of the subscription
    pub(super) share: Arc<Semaphore>,
    pub(super) answers: Answers,
    pub(super) push: Push,
    /// addresses of the endpoint, as last checked
    pub(super) addresses: Mutex<Addresses>,
    pub(super) subscription: String,
    pub(super) topic: String,
    pub(super) partition: u32,
    pub(super) ack_deadline_ms: u64,
    pub(super) consumers: Consumers,
    /// next pause while the endpoint is not available
    pub(super) pause_ms: AtomicU64,
    pub(super) group: RaftGroupId,
    pub(super) subscription_id: SubscriptionId,
    /// false until a request has succeeded, and after each one that fails
    pub(super) is_healthy: AtomicBool,
}

impl PushedPartition {
    /// Sends one message after the other until there are none for this consumer.
    pub(super) async fn consume(self: Arc<Self>, number: u64) {
        loop {
            match self.attach(number).await {
                Ok((mut consumer, mut inlet)) => {
                    // when this broker ends a request, the delivery does not count as failed
                    consumer.clean = true;
                    loop {
                        let next =
                            next_message(&self.connections, &self.share, &consumer, &mut inlet);
                        let Some(next) = self.consumers.next(next).await else {
                            return consumer.detach().await;
                        };
                        let Some(next) = next else { break };
                        // boxed, so that a consumer without a message has no memory for a request
                        Box::pin(self.deliver(&consumer, next)).await;
                    }
                }
                Err(failure) => tracing::debug!(
                    subscription = self.subscription,
                    why = failure.message,
                    "cannot attach to the dispatcher; retrying"
                ),
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    async fn attach(&self, number: u64) -> Result<(Consumer, Inlet), Error> {
        let place = SubscriptionPartition {
            subscription: self.subscription.clone(),
            topic: self.topic.clone(),
            partition: self.partition,
            ..Default::default()
        };
        let place = self.broker.subscriptions.permit(&Session::broker(), place)?;
        let name = format!("push-{number}");
        self.broker.subscriptions.attach(&place, &name, Receives::OnlyMessages, &self.answers).await
    }

    /// POSTs the message of a response, and reports the outcome to the dispatcher.
    async fn deliver(&self, consumer: &Consumer, (permit, sent): (Permit<'_>, Sent)) {
        // there is never credit for more than one message
        let Content::Messages(messages) = &sent.response.content else { return };
        let Some(message) = messages.first() else { return };

        // read before the request, so that requests that fail at one time double it once
        let pause = Duration::from_millis(self.pause_ms.load(Ordering::Relaxed));
        let range = OffsetRange::one(message.offset);
        // the lease must last for the longest possible request
        self.extend_lease(consumer, range, request_timeout(&self.push).as_millis() as u64).await;

        let addresses = self.addresses.lock().clone();
        let http = self.connections.client(&self.push.endpoint, &addresses);
        let outcome = post(&http, &self.push, &self.topic, message).await;
        self.connections.keep(&self.push.endpoint, http);
        drop(permit);

        let (how, label, wait, next_pause) = match outcome {
            PushOutcome::Taken => {
                self.report(None);
                (Settlement::Ack, "taken", Duration::ZERO, PAUSE_MIN)
            }
            PushOutcome::Refused(after, why) => {
                self.note(message, &why);
                let delay_ms = after.map(|a| a.as_millis() as u64);
                (Settlement::Nack { delay_ms }, "refused", PAUSE_MIN, PAUSE_MIN)
            }
            PushOutcome::Later(after, why) => {
                self.note(message, &why);
                let wait = after.map_or(pause, |a| a.max(pause));
                (Settlement::Release, "later", wait, (pause * 2).min(PAUSE_MAX))
            }
        };
        self.pause_ms.store(next_pause.as_millis() as u64, Ordering::Relaxed);
        self.broker.metrics().pushed.with_label_values(&[&self.subscription, label]).inc();

        // the pause may be long: the lease is kept, so that no other consumer repeats the request,
        // but not the memory
        drop(sent);
        self.wait_with_lease(consumer, range, wait).await;
        consumer.update(Update { settlements: vec![(range, how)], ..Default::default() }).await;
    }

    /// Extends a lease by `for_ms` and the ack deadline.
    async fn extend_lease(&self, consumer: &Consumer, range: OffsetRange, for_ms: u64) {
        let how = Settlement::Extend { deadline_ms: for_ms + self.ack_deadline_ms };
        consumer.update(Update { settlements: vec![(range, how)], ..Default::default() }).await;
    }

    /// Waits while the lease is extended, or until the dispatcher has ended.
    async fn wait_with_lease(&self, consumer: &Consumer, range: OffsetRange, mut wait: Duration) {
        let part_max =
            Duration::from_millis(self.ack_deadline_ms / 2).clamp(CHECK_EVERY, PAUSE_MAX);
        while !wait.is_zero() && !consumer.is_closed() {
            let part = wait.min(part_max);
            self.extend_lease(consumer, range, part.as_millis() as u64).await;
            tokio::time::sleep(part).await;
            wait -= part;
        }
    }

    /// Tells the status about a failed request, and about the first one that succeeds after it.
    fn report(&self, failure: Option<&str>) {
        let was_healthy = self.is_healthy.swap(failure.is_none(), Ordering::Relaxed);
        if failure.is_some() || !was_healthy {
            self.broker.subscriptions.report_push(self.group, self.subscription_id, failure);
        }
    }

    fn note(&self, message: &Message, why: &str) {
        self.report(Some(why));
        if !self.broker.metrics().log_limiter.admit("push", &self.subscription) {
            return;
        }
        tracing::info!(
            subscription = self.subscription,
            topic = self.topic,
            partition = self.partition,
            offset = message.offset,
            delivery_attempt = message.delivery_attempt,
            why,
            "push failed"
        );
    }
}
