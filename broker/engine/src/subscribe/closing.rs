//! Requests to delete a subscription or a queue on conditions. `votes.rs` has the leaders' part.

use super::positions::partitions;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use std::time::Duration;
use tokio::time::Instant;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::command::{BeginClosing, CommandKind};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::{Conditions, Obstacle};
use weir_core::node::Node;

/// Time after which any broker ends an attempt, because consumers and publishers wait for it.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// Makes one attempt, which needs feature level 11. Returns `None` if the subscription is gone.
pub(crate) async fn attempt(
    engine: &Engine,
    id: SubscriptionId,
    conditions: Conditions,
) -> Result<Option<Obstacle>, Error> {
    let other = |meta: &Metadata| Some(meta.subscription_by_id(id)?.open_closing()?.attempt);
    if let Some(other) = other(&engine.view.metadata()) {
        await_end(engine, id, other).await;
    }

    let meta = engine.view.metadata();
    let Some(found) = meta.subscription_by_id(id) else { return Ok(None) };
    let groups = partitions(&meta, found).into_iter().map(|group| group.0).collect();
    let begin = BeginClosing { name: found.name.clone(), id: id.0, conditions, groups };
    let attempt = engine.propose(CommandKind::BeginClosing(begin)).await?;

    if !await_end(engine, id, attempt).await {
        return Ok(Some(Obstacle::Undecided));
    }

    Ok(engine.view.metadata().subscription_by_id(id).map(|kept| {
        let own = kept.closing.as_ref().filter(|closing| closing.attempt == attempt);
        own.map_or(Obstacle::Undecided, |closing| closing.obstacle())
    }))
}

/// Returns false if an attempt has not ended in time.
async fn await_end(engine: &Engine, id: SubscriptionId, attempt: u64) -> bool {
    let has_ended = |meta: &Metadata| meta.last_id >= attempt && !is_open(meta, id, attempt);
    engine.view.wait_for_metadata(Instant::now() + 2 * ATTEMPT_TIMEOUT, has_ended).await
}

fn is_open(meta: &Metadata, id: SubscriptionId, attempt: u64) -> bool {
    let open = meta.subscription_by_id(id).and_then(|found| found.open_closing());
    open.is_some_and(|closing| closing.attempt == attempt)
}

/// Refuses to serve a queue that an earlier leader has sealed for an attempt which the metadata
/// here lacks. That leader may have agreed to the deletion.
pub(super) async fn check_seal_is_known(engine: &Engine, group: RaftGroupId) -> Result<(), Error> {
    engine.led_partition(group).await?;
    let read = move |node: &Node| Some(node.group(group)?.machine().partition()?.sealed_by);
    let seal = engine.driver.inspect_group(group, read).await?.unwrap_or(0);
    if seal > engine.view.metadata().last_id {
        return Err(Error::new(ErrorKind::Starting, "the queue's leader is starting; retry"));
    }
    Ok(())
}
