//! Queues with a dead-letter exchange are restored paused. Their messages may have expired, and
//! would be discarded before the bindings of that exchange exist.

use crate::SharedObserver;
use crate::dead_letters::of_running_queues;
use crate::format::Catalog;
use std::collections::{BTreeMap, BTreeSet};
use weir_client::{Client, Cluster};
use weir_proto::v1;

/// Queues by their names, each with the topics of the backup that receive its dead letters.
pub(super) struct Paused(BTreeMap<String, BTreeSet<String>>);

impl Paused {
    /// Takes the whole backup, before topics are selected.
    pub(super) fn of(catalog: &Catalog) -> Self {
        Self(of_running_queues(catalog))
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

    /// Forgets those that exist, because they keep their specs.
    pub(super) fn spare_existing(&mut self, cluster: &Cluster) {
        self.0.retain(|name, _| cluster.subscription(name).is_none());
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
        let cluster = client.connect(crate::calls::WITHIN).await?;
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
