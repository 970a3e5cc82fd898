//! Queues with a dead-letter exchange are restored paused. Their messages may have expired, and
//! would be discarded before the bindings of that exchange exist.

use crate::SharedObserver;
use crate::dead_letters::destinations;
use crate::format::Catalog;
use std::collections::{BTreeMap, BTreeSet};
use weir_client::Client;
use weir_proto::v1;

/// Queues by their names, each with the topics of the backup that receive its dead letters.
pub(super) struct Paused(BTreeMap<String, BTreeSet<String>>);

impl Paused {
    /// Takes the whole backup, before topics are selected.
    pub(super) fn of(catalog: &Catalog) -> Self {
        let topics = BTreeSet::from_iter(catalog.topics.iter().map(|topic| &topic.name));
        let running = catalog.subscriptions.iter().filter(|found| !found.spec.paused);
        let queues =
            running.filter(|found| found.queue.as_ref().is_some_and(|q| q.dead_letters.is_some()));
        let needed = |queue| {
            destinations(catalog, queue).into_iter().filter(|to| topics.contains(to)).collect()
        };
        Self(queues.map(|queue| (queue.name.clone(), needed(queue))).collect())
    }

    /// Pauses those that are selected, and forgets the others.
    pub(super) fn apply(&mut self, selected: &mut Catalog) {
        let mut all = std::mem::take(&mut self.0);
        for subscription in &mut selected.subscriptions {
            if let Some((name, needed)) = all.remove_entry(&subscription.name) {
                subscription.spec.paused = true;
                self.0.insert(name, needed);
            }
        }
    }

    /// Resumes those whose dead letters have their topics.
    pub(super) async fn resume(
        self,
        client: &Client,
        observer: &SharedObserver,
    ) -> anyhow::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let cluster = client.refresh().await?;
        for (name, needed) in self.0 {
            let is_paused =
                |found: &&v1::Subscription| found.spec.as_ref().is_some_and(|spec| spec.paused);
            if cluster
                .subscription(&name)
                .filter(is_paused)
                .is_none_or(|found| !found.owner_uid.is_empty())
            {
                continue;
            }
            if let Some(missing) = needed.iter().find(|topic| cluster.topic(topic).is_none()) {
                observer.note(format!(
                    "queue {name} is paused, because its dead letters go to {missing}; create and \
                     bind that, and run `weir subscription resume`"
                ));
                continue;
            }
            let resumed = |stored: &v1::SubscriptionSpec| {
                Ok(v1::SubscriptionSpec { paused: false, ..stored.clone() })
            };
            weir_admin::change::subscription(client, &name, false, resumed).await?;
        }
        Ok(())
    }
}
