//! Finds brokers that should belong to this cluster, and serve clients without it. Members never hear
//! from them, so they have to ask.

use crate::dial::{Target, hello};
use crate::formation::Formation;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use weir_core::machine::metadata::state::MetadataState;
use weir_core::recovery::data_loss::History;
use weir_engine::runtime::view::{BrokerView, Stray};

const ASK_EVERY: Duration = Duration::from_secs(2);
/// Limit of the reported brokers.
const STRAYS_MAX: usize = 8;

/// Returns a broker that serves the cluster of the `stored` metadata with a contradicting history.
pub async fn find_rival(own: &Formation, stored: &MetadataState) -> Option<String> {
    if stored.losses.is_empty() {
        return None;
    }

    let strays = ask(own, stored, own.addresses_with(stored)).await;
    strays.into_iter().find(|stray| stray.cluster_id == stored.cluster_id).map(|stray| stray.name)
}

/// Keeps the strays of the view current. It makes no call while all known brokers are members.
pub async fn watch(own: Arc<Formation>, view: Arc<BrokerView>) {
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        let meta = view.metadata();
        let mut addresses = own.addresses_with(&meta);
        for member in meta.running_brokers() {
            addresses.remove(&member.name);
        }

        let mut strays = ask(&own, &meta, addresses).await;
        strays.truncate(STRAYS_MAX);

        let mut known = view.strays.write();
        for Stray { name, cluster_id } in strays.iter().filter(|stray| !known.contains(stray)) {
            tracing::warn!(
                peer = name,
                cluster = cluster_id,
                "a peer serves clients without this broker; see `weir cluster health`"
            );
        }
        *known = strays;
    }
}

async fn ask(
    own: &Formation,
    meta: &MetadataState,
    addresses: BTreeMap<String, String>,
) -> Vec<Stray> {
    let (cluster_id, history) = (own.identity().cluster_id, History::of(meta));
    let answers = addresses.iter().map(async |(name, address)| {
        let target = Target::named(name, address);
        let answer = hello(&own.dialer, target, &own.me.name, &cluster_id).await.ok()?;

        let serves = answer.name == *name && !answer.members.is_empty();
        let is_apart = answer.cluster_id != cluster_id || history.contradicts(&answer.history);
        (serves && is_apart).then_some(Stray { name: answer.name, cluster_id: answer.cluster_id })
    });
    futures::future::join_all(answers).await.into_iter().flatten().collect()
}
