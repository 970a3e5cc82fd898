//! Ends access that no resource declares any more: deleted ServiceAccounts, policies and users.
//! Releases the other objects of deleted resources. Each cluster has its own loops, so that an
//! unreachable one does not delay the others.

use crate::cluster::hibernation;
use crate::context::Context;
use crate::declared::ReconcileError;
use crate::locate::admin_address;
use crate::orphans;
use crate::retained::{self, Caches};
use crate::tokens::issuers;
use crate::tokens::revocation::Deletions;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kube::ResourceExt as _;
use kube::runtime::reflector::Store;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use weir_crds::StreamCluster;
use weir_crds::access::{AccessPolicy, StreamUser};
use weir_proto::levels;

/// Interval at which the cache is searched for new clusters.
const DISCOVER_EVERY: Duration = Duration::from_millis(500);
/// Interval and timeout of the search for orphans.
const ROUND: Duration = Duration::from_secs(30);

struct Upkeep<'a> {
    context: &'a Context,
    policies: Store<AccessPolicy>,
    users: Store<StreamUser>,
    caches: Caches,
    deletions: Deletions,
}

/// Runs the loops of all clusters that have the feature level for them. It never returns.
pub async fn run(
    context: &Context,
    policies: Store<AccessPolicy>,
    users: Store<StreamUser>,
    caches: Caches,
) {
    let upkeep = Upkeep { context, policies, users, caches, deletions: Deletions::default() };
    let mut running = FuturesUnordered::new();
    let mut uids = HashSet::new();
    let clusters = async {
        context.wait_for_clusters().await;
        loop {
            for cluster in context.clusters.get().map(Store::state).unwrap_or_default() {
                let level = cluster.status.as_ref().and_then(|status| status.feature_level);
                if level >= Some(levels::SECURITY) && uids.insert(cluster.uid()) {
                    running.push(upkeep.run_for(cluster));
                }
            }
            tokio::select! {
                Some(ended) = running.next() => { uids.remove(&ended); }
                () = tokio::time::sleep(DISCOVER_EVERY) => {}
            }
        }
    };
    tokio::select! { () = clusters => {}, () = upkeep.deletions.watch(context) => {} }
}

impl Upkeep<'_> {
    /// Runs until the cluster is deleted, and returns its uid.
    async fn run_for(&self, first: Arc<StreamCluster>) -> Option<String> {
        let namespace = first.namespace().unwrap_or_default();
        let name = first.name_any();
        let current = || self.context.cluster(&namespace, &name).filter(|c| c.uid() == first.uid());
        let address = admin_address(self.context, &first);
        let rounds = async {
            let _ = tokio::join!(self.policies.wait_until_ready(), self.users.wait_until_ready());
            let mut has_slept = false;
            while let Some(cluster) = current() {
                has_slept |= hibernation::is_in_force(&cluster);
                // what was deleted during a hibernation is withdrawn as soon as brokers respond
                let responds = cluster.status.as_ref().is_some_and(|s| s.partitions.is_some());
                if has_slept && (hibernation::is_in_force(&cluster) || !responds) {
                    tokio::time::sleep(DISCOVER_EVERY).await;
                    continue;
                }
                has_slept = false;
                let round = tokio::time::timeout(ROUND, self.round(&cluster, &address)).await;
                if let Err(error) = round.unwrap_or(Err(ReconcileError::TooLong)) {
                    tracing::info!(address, %error, "cannot look for objects without a resource; retrying");
                }
                tokio::time::sleep(ROUND).await;
            }
        };
        tokio::select! {
            () = rounds => {}
            () = self.deletions.revoke_at(self.context, &address) => {}
        }
        first.uid()
    }

    async fn round(&self, cluster: &StreamCluster, address: &str) -> Result<(), ReconcileError> {
        if cluster.spec.paused {
            // Otherwise its brokers would assume an outage, and accept expired tokens.
            let snapshot = self.context.brokers.snapshot(address).await?;
            issuers::apply(self.context, cluster, address, &snapshot).await?;
        }
        orphans::delete(self.context, cluster, &self.policies, &self.users).await?;
        retained::release(self.context, cluster, &self.caches).await
    }
}
