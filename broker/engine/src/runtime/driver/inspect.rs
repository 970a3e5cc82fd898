//! Runs functions in the turn of a shard. A shard knows only the replicas of its own groups.

use super::mailbox::Driver;
use super::requests::{Event, Promise, ReplyTo};
use crate::error::Error;
use std::iter::Sum;
use std::sync::Arc;
use weir_core::ids::RaftGroupId;
use weir_core::node::Node;
use weir_core::shards::FIRST_SHARD;

impl Driver {
    /// Reads state of the whole broker, such as its contact with peers, but not of replicas.
    pub fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Promise<T> {
        self.update_shard(FIRST_SHARD, |node| read(node))
    }

    /// Reads the shard that owns a group.
    pub fn inspect_group<T: Send + 'static>(
        &self,
        group: RaftGroupId,
        read: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Promise<T> {
        self.update_group(group, |node| read(node))
    }

    /// Reads all shards, each at its own moment.
    pub async fn inspect_shards<T: Send + 'static>(
        &self,
        read: impl Fn(&Node) -> T + Send + Sync + 'static,
    ) -> Result<Vec<T>, Error> {
        self.update_shards(move |node| read(node)).await
    }

    /// Adds up a value of all shards.
    pub async fn sum<T: Sum + Send + 'static>(
        &self,
        read: impl Fn(&Node) -> T + Send + Sync + 'static,
    ) -> Result<T, Error> {
        Ok(self.inspect_shards(read).await?.into_iter().sum())
    }

    /// Concatenates a list of all shards.
    pub async fn collect<T: Send + 'static>(
        &self,
        read: impl Fn(&Node) -> Vec<T> + Send + Sync + 'static,
    ) -> Result<Vec<T>, Error> {
        Ok(self.inspect_shards(read).await?.into_iter().flatten().collect())
    }

    /// Calls the shard that owns a group.
    pub(crate) fn update_group<T: Send + 'static>(
        &self,
        group: RaftGroupId,
        call: impl FnOnce(&mut Node) -> T + Send + 'static,
    ) -> Promise<T> {
        self.update_shard(self.shards().of(group), call)
    }

    /// Calls all shards.
    pub(crate) async fn update_shards<T: Send + 'static>(
        &self,
        call: impl Fn(&mut Node) -> T + Send + Sync + 'static,
    ) -> Result<Vec<T>, Error> {
        let call = Arc::new(call);
        let mut promises = Vec::new();
        for shard in 0..self.shards().count() {
            let call = call.clone();
            promises.push(self.update_shard(shard, move |node| call(node)));
        }

        let mut outcomes = Vec::new();
        for promise in promises {
            outcomes.push(promise.await?);
        }
        Ok(outcomes)
    }

    /// Calls a shard; the effects are executed in the same turn.
    pub fn update_shard<T: Send + 'static>(
        &self,
        shard: usize,
        call: impl FnOnce(&mut Node) -> T + Send + 'static,
    ) -> Promise<T> {
        let call = |to: ReplyTo<T>| move |node: &mut Node| drop(to.send(Ok(call(node))));
        self.request(shard, |to| Event::Inspect(Box::new(call(to))))
    }
}
