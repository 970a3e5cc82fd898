//! Finds out whether a promoted cluster has replaced its source, or is a rehearsal. The cluster's
//! first point decides, because the section `standby` can change after the promotion.

use super::bucket::{self, Credentials};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use weir_engine::Engine;
use weir_engine::runtime::clock;
use weir_settings_file::Settings;

/// Time for a read of the first point, and between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Tells the engine the result. While the first point cannot be read, the settings decide.
pub(super) async fn determine(engine: &Engine, mut settings: watch::Receiver<Arc<Settings>>) {
    let mut metadata = engine.view.metadata.subscribe();
    let promoted = metadata.wait_for(|meta| meta.recovery.is_some()).await.map(|at| at.clone());
    let Ok(meta) = promoted else { return };
    let Some(recovery) = meta.recovery else { return };

    loop {
        let used = settings.borrow_and_update().clone();
        if let Some((archive, standby)) = used.archive.as_ref().zip(used.standby.as_ref()) {
            let own = bucket::open_lazily(&archive.url, Credentials::Own, engine.metrics.clone());
            let read = tokio::time::timeout(RETRY_INTERVAL, own.find_point(recovery.point)).await;
            let found = read.ok().and_then(Result::ok);
            if let Some(Some(first)) = &found
                && first.cluster_id == meta.cluster_id
                && first.recovery_term > 0
            {
                return engine.archive.set_successor(!first.replaces.is_empty());
            }

            engine.archive.set_successor(standby.replaces.is_some());
            if found.is_none() {
                clock::pause(RETRY_INTERVAL).await;
                continue;
            }
        }

        if settings.changed().await.is_err() {
            return;
        }
    }
}
