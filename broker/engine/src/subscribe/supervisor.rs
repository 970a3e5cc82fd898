//! Work for subscriptions that no request causes: dispatchers for backlogs with limits, the expiry
//! of subscriptions that are not used, and the review of stored filters.

use super::Subscriptions;
use super::dispatcher::{ConsumerCommand, Resolved};
use super::positions::partitions;
use crate::auth::access::Needs;
use crate::engine::Engine;
use crate::runtime::clock;
use std::time::Duration;
use weir_core::ids::SubscriptionId;
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::Subscription;

/// Interval of all checks.
const INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which stored filters are reviewed, and deleted subscriptions are forgotten.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

impl Subscriptions {
    /// Applies the limits of subscriptions, also while they have no consumers. Never returns.
    pub async fn supervise(self) {
        let expiry = super::expiry::run(self.engine.clone());
        let (dispatchers, filters) = (self.keep_dispatchers(), self.review_filters());
        let votes = self.vote_on_closings();
        futures::future::join5(dispatchers, expiry, votes, filters, self.forget_deleted()).await;
    }

    async fn forget_deleted(&self) {
        loop {
            clock::pause(REVIEW_INTERVAL).await;
            let meta = self.engine.view.metadata();
            self.engine.consumer_counts.retain_uses(|id| meta.subscription_by_id(id).is_some());
            self.engine.activities.retain(|(group, subscription)| {
                meta.assignment(group).is_some() && meta.subscription_by_id(subscription).is_some()
            });
        }
    }

    async fn review_filters(&self) {
        loop {
            let meta = self.engine.view.metadata();
            let texts = meta.supervised().map(|s| s.spec.filter.as_str());
            let texts = texts.filter(|text| !text.is_empty()).collect();
            self.filters.review(texts).await;
            clock::pause(REVIEW_INTERVAL).await;
        }
    }

    /// Ends the rest of the dispatchers of queues, whose specs or grants may have changed.
    fn wake<'a>(&self, meta: &Metadata, all: impl IntoIterator<Item = &'a Subscription>) {
        for queue in all.into_iter().filter(|found| found.queue.is_some()) {
            let keys = partitions(meta, queue).into_iter().map(|at| (at, SubscriptionId(queue.id)));
            for dispatcher in keys.filter_map(|key| self.running.find(key)) {
                let _ = dispatcher.try_send(ConsumerCommand::Wake); // a full queue wakes it, too
            }
        }
    }

    async fn keep_dispatchers(&self) {
        let Engine { view, access, .. } = &self.engine;
        let mut seen = (view.metadata(), access.generation());
        loop {
            clock::pause(INTERVAL).await;
            let (before, generation) =
                std::mem::replace(&mut seen, (view.metadata(), access.generation()));
            let (former, present) = seen.0.changed_since(&before);
            self.wake(&before, former);
            if generation == seen.1 && before.refuses_clients() == seen.0.refuses_clients() {
                self.wake(&seen.0, present);
            } else {
                self.wake(&seen.0, seen.0.subscriptions.values());
            }
            let Ok(meta) = view.recent_metadata() else { continue };
            let mut starts = Vec::new();
            for found in meta.supervised().filter(|s| s.needs_dispatchers()) {
                for group in partitions(&meta, found) {
                    let subscription = SubscriptionId(found.id);
                    if view.serves(group)
                        && self.running.find((group, subscription)).is_none()
                        && let Some(topic) = meta.topic_of(group)
                        && access.check_subscription(Needs::of(&meta, found, &topic.name)).is_ok()
                    {
                        starts.push(self.find_or_start(Resolved {
                            name: found.name.clone(),
                            topic: topic.name.clone(),
                            group,
                            subscription,
                            spec: found.spec.clone(),
                        }));
                    }
                }
            }
            futures::future::join_all(starts).await; // the next round repeats those that fail
        }
    }
}
