//! The end of temporary queues: those whose connection has ended, those that are full, and
//! those that keep publishers waiting for a lost broker. It also tells connections about queues
//! that they have lost.

use super::delete::DELETIONS_MAX;
use super::state::Queues;
use super::visibility::is_unreachable;
use crate::engine::broker_of_temporary;
use crate::error::{Error, ErrorKind};
use crate::runtime::clock;
use crate::subscribe::closing;
use futures::StreamExt as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use weir_core::ids::{BrokerId, RaftGroupId, SubscriptionId, TopicId};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::{Conditions, Subscription};
use weir_core::node::Node;

const INTERVAL: Duration = Duration::from_millis(200);
/// Number of intervals after which all queues are reviewed, even if nothing has changed.
const REVIEW_INTERVALS: u32 = 300;
/// Number of intervals between two attempts to delete a queue that waits for its dead letters. Each
/// attempt writes the metadata.
const ENDING_INTERVALS: u32 = 50;
/// Silence of a broker after which publishers no longer wait for its temporary queues, ms.
const SILENCE_MS_MAX: u64 = 3_000;
/// Time within which a silent broker must answer a call to keep those queues.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a temporary queue is deleted.
#[derive(Clone, Copy)]
enum End {
    /// Its connection has ended.
    Orphaned,
    /// An earlier deletion has left it for its dead letters.
    Postponed,
    /// It is full. Its memory must be freed soon, also if dead letters are still moving.
    Full,
    /// Its broker is lost, and its dead letters with it.
    Lost,
}

impl Queues {
    /// Runs for as long as the broker does.
    pub async fn supervise(self) {
        let mut reviewed = None;
        // A deletion may wait for dead letters, and must not delay the later ones.
        let mut deletions = JoinSet::<Vec<(u64, bool)>>::new();
        let mut under_way = BTreeSet::new();
        for round in (0..REVIEW_INTERVALS).cycle() {
            tokio::select! {
                () = clock::pause(INTERVAL) => {}
                () = self.owners.ended.notified() => reviewed = None,
            }
            let overflowed = |node: &Node| node.overflowed_queues().iter().copied().collect();
            let full = self.engine.driver.collect(overflowed).await.unwrap_or_default();
            let is_low = self.engine.driver.inspect(Node::is_any_disk_low).await.unwrap_or(false);
            self.is_any_disk_low.store(is_low, Ordering::Relaxed);
            let Ok(meta) = self.engine.view.recent_metadata() else { continue };

            while let Some(outcomes) = deletions.try_join_next() {
                for (id, is_done) in outcomes.expect("a deletion does not panic") {
                    under_way.remove(&id);
                    reviewed = reviewed.filter(|_| is_done);
                }
            }

            let mut ended = Vec::new();
            let full = full.iter().filter_map(|group| queue_of(&meta, *group));
            for queue in full.filter(|queue| under_way.insert(queue.id)) {
                self.report_full(queue);
                ended.push((queue, End::Full));
            }
            if reviewed.replace(meta.version) != Some(meta.version) || round == 0 {
                self.owners.review(|id, name| end_of(&meta, id, name));
                let orphans = self.owned_here(&meta).filter(|queue| self.is_orphan(queue));
                let orphans = orphans.filter(|queue| under_way.insert(queue.id));
                ended.extend(orphans.map(|queue| (queue, End::Orphaned)));
            }
            if round % ENDING_INTERVALS == 0 {
                let ending = self.owned_here(&meta).filter(|queue| queue.is_ending);
                let ending = ending.filter(|queue| under_way.insert(queue.id));
                ended.extend(ending.map(|queue| (queue, End::Postponed)));
            }
            let lost = self.awaited_in_vain(&meta).await;
            let lost = lost.into_iter().filter(|queue| under_way.insert(queue.id));
            ended.extend(lost.map(|queue| (queue, End::Lost)));
            if !ended.is_empty() {
                let ended =
                    ended.into_iter().map(|(queue, end)| (queue.name.clone(), queue.id, end));
                deletions.spawn(self.clone().delete_all(ended.collect()));
            }

            if round == 0 {
                self.engine.metrics.forget_deleted(&|| self.engine.view.metadata());
            }
        }
    }

    /// Deletes queues by their names and ids. Returns each id, and false after a failure.
    async fn delete_all(self, ended: Vec<(String, u64, End)>) -> Vec<(u64, bool)> {
        let queues = &self;
        let delete = |(name, id, end): (String, u64, End)| async move {
            let deleted = match end {
                End::Orphaned => queues.remove(&name, id).await,
                End::Postponed => {
                    let id = SubscriptionId(id);
                    closing::attempt(&queues.engine, id, Conditions::default()).await.map(drop)
                }
                End::Full => queues.give_up(&name, id).await,
                End::Lost => queues.discard(&name, id).await,
            };
            (id, deleted.is_ok())
        };
        futures::stream::iter(ended).map(delete).buffer_unordered(DELETIONS_MAX).collect().await
    }

    /// Returns true if a topic is that of a temporary queue. It is not authorized.
    pub fn is_temporary(&self, topic_id: u64) -> bool {
        self.engine
            .view
            .metadata
            .borrow()
            .topic(TopicId(topic_id))
            .is_some_and(|topic| topic.is_temporary)
    }

    /// Notes that a publisher waits for some topics. The temporary queues among them are deleted if
    /// their broker is lost, because no other replica will take over.
    pub fn report_waiting(&self, topic_ids: impl IntoIterator<Item = u64>) {
        self.owners.awaited.lock().extend(topic_ids);
    }

    /// Returns true for a temporary queue that [`Self::report_waiting`] is likely to delete.
    pub async fn is_at_silent_broker(&self, topic_id: u64) -> bool {
        let meta = self.engine.view.metadata();
        let Some((broker, _)) = locate_temporary(&meta, topic_id) else { return false };
        self.is_silent(broker, SILENCE_MS_MAX / 2).await
    }

    async fn is_silent(&self, broker: BrokerId, silence_ms: u64) -> bool {
        let is_silent = move |node: &Node| node.is_silent(broker, silence_ms);
        broker != self.engine.view.broker
            && self.engine.driver.inspect(is_silent).await.unwrap_or(false)
    }

    /// The temporary queues at lost brokers for which publishers wait.
    async fn awaited_in_vain<'a>(&self, meta: &'a Metadata) -> Vec<&'a Subscription> {
        let awaited = std::mem::take(&mut *self.owners.awaited.lock());
        let mut by_broker = BTreeMap::<_, Vec<_>>::new();
        for (broker, queue) in awaited.into_iter().filter_map(|id| locate_temporary(meta, id)) {
            by_broker.entry(broker).or_default().push(queue);
        }

        let mut lost = Vec::new();
        for (broker, queues) in by_broker {
            if self.is_lost(broker).await {
                tracing::warn!(
                    broker = broker.0,
                    queues = queues.len(),
                    "deleting temporary queues whose broker does not answer their publishers"
                );
                lost.extend(queues);
            }
        }
        lost
    }

    /// All others are silent for a broker that was paused or cut off itself. It therefore has to
    /// reach the metadata leader, and then to call the silent one in vain.
    async fn is_lost(&self, broker: BrokerId) -> bool {
        self.is_silent(broker, SILENCE_MS_MAX).await
            && self.catch_up().await.is_ok()
            && tokio::time::timeout(PROBE_TIMEOUT, is_unreachable(&self.engine, broker))
                .await
                .unwrap_or(true)
            && self.is_silent(broker, SILENCE_MS_MAX).await
    }

    /// The temporary queues that connections to this broker have declared.
    fn owned_here<'a>(&self, meta: &'a Metadata) -> impl Iterator<Item = &'a Subscription> {
        meta.queues_owned_by(self.engine.view.broker)
    }

    fn is_orphan(&self, queue: &Subscription) -> bool {
        !queue.is_ending && queue.owner().is_some_and(|owner| !self.owners.is_open(owner))
    }

    /// Tells the owner of a full queue.
    fn report_full(&self, queue: &Subscription) {
        let Some(owner) = queue.owner() else { return };
        let text = format!(
            "the temporary queue {} is full, and is deleted; consume faster, or use a queue that \
             is not exclusive",
            queue.name
        );
        self.owners.report(owner, Error::new(ErrorKind::BacklogFull, text));
        self.engine.metrics.rejected.with_label_values(&["QUEUE_FULL"]).inc();
    }
}

fn queue_of(meta: &Metadata, group: RaftGroupId) -> Option<&Subscription> {
    meta.subscriptions.get(&meta.topic_of(group)?.name).filter(|queue| queue.owner().is_some())
}

/// Returns the temporary queue of a topic, with the broker that has its only replica.
fn locate_temporary(meta: &Metadata, topic_id: u64) -> Option<(BrokerId, &Subscription)> {
    let topic = meta.topic(TopicId(topic_id))?;
    Some((broker_of_temporary(meta, topic)?, meta.subscriptions.get(&topic.name)?))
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
