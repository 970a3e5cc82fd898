//! The end of temporary queues: those whose connection has ended, and those that are full. It also
//! tells connections about queues that they have lost.

use super::declare::DELETIONS_MAX;
use super::state::Queues;
use crate::error::{Error, ErrorKind};
use crate::runtime::clock;
use futures::StreamExt as _;
use std::sync::atomic::Ordering;
use std::time::Duration;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::Subscription;
use weir_core::node::Node;

const INTERVAL: Duration = Duration::from_millis(200);
/// Number of intervals after which all queues are reviewed, even if nothing has changed.
const REVIEW_INTERVALS: u32 = 300;

impl Queues {
    /// Runs for as long as the broker does.
    pub async fn supervise(self) {
        let mut reviewed = None;
        for round in (0..REVIEW_INTERVALS).cycle() {
            tokio::select! {
                () = clock::pause(INTERVAL) => {}
                () = self.owners.ended.notified() => reviewed = None,
            }
            let read = |node: &Node| (node.overflowed_queues().clone(), node.is_any_disk_low());
            let (full, is_low) = self.engine.driver.inspect(read).await.unwrap_or_default();
            self.is_any_disk_low.store(is_low, Ordering::Relaxed);
            let Ok(meta) = self.engine.view.recent_metadata() else { continue };
            let mut ended = Vec::from_iter(full.iter().filter_map(|id| self.give_up(&meta, *id)));
            if reviewed.replace(meta.version) != Some(meta.version) || round == 0 {
                self.owners.review(|id, name| end_of(&meta, id, name));
                ended.extend(meta.subscriptions.values().filter(|queue| self.is_orphan(queue)));
            }
            let deletions = ended.into_iter().map(|queue| self.remove(&queue.name, queue.id));
            let deletions = futures::stream::iter(Vec::from_iter(deletions));
            let outcomes: Vec<_> = deletions.buffer_unordered(DELETIONS_MAX).collect().await;
            reviewed = reviewed.filter(|_| outcomes.iter().all(Result::is_ok));
            if round == 0 {
                self.engine.metrics.forget_deleted(&|| self.engine.view.metadata());
            }
        }
    }

    fn is_orphan(&self, queue: &Subscription) -> bool {
        let here = self.engine.view.broker.0;
        queue.owner().is_some_and(|owner| owner.broker == here && !self.owners.is_open(owner))
    }

    /// Tells the owner of a full queue, and returns that queue.
    fn give_up<'a>(&self, meta: &'a Metadata, group: RaftGroupId) -> Option<&'a Subscription> {
        let queue = meta.subscriptions.get(&meta.topic_of(group)?.name)?;
        let text = format!(
            "the temporary queue {} is full, and is deleted; consume faster, or use a queue that \
             is not exclusive",
            queue.name
        );
        self.owners.report(queue.owner()?, Error::new(ErrorKind::BacklogFull, text));
        self.engine.metrics.rejected.with_label_values(&["QUEUE_FULL"]).inc();
        Some(queue)
    }
}

/// How a temporary queue has ended, if it has. It may expire, because its owner has declared that.
fn end_of(meta: &Metadata, id: u64, name: &str) -> Option<Result<(), Error>> {
    if id > meta.last_id || meta.subscription_by_id(SubscriptionId(id)).is_some() {
        return None;
    }
    if meta.expired.get(name).is_some_and(|expired| expired.id == id) {
        return Some(Ok(()));
    }
    let text = format!("the temporary queue {name} was deleted; declare it again");
    Some(Err(Error::new(ErrorKind::UnknownSubscription, text)))
}
