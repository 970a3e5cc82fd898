//! Notifies a controller that all its resources must be reconciled.

use futures::Stream;
use std::time::Duration;
use tokio::sync::watch;

/// Returns a stream that has an item `delay` after each change. The changes during one delay share
/// the next item, so that every change is at least `delay` old at some item.
pub(crate) fn after(
    delay: Duration,
    changed: &watch::Sender<()>,
) -> impl Stream<Item = ()> + Send + use<> {
    futures::stream::unfold(changed.subscribe(), move |mut changed| async move {
        changed.changed().await.ok()?;
        tokio::time::sleep(delay).await;
        Some(((), changed))
    })
}
