//! The methods of a [`Driver`], one for each request.

use super::mailbox::Driver;
use super::requests::{
    Append, Applied, Committed, Event, Leadership, Permit, Promise, ReplyTo, Stopping,
};
use crate::quota::core_time::Turn;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_core::effects::{DiskSpace, PeerMessage};
use weir_core::entry::Control;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::coordinator::requests::{GroupOutcome, GroupRequest};
use weir_core::machine::coordinator::transactions::requests::{
    TransactionCall, TransactionOutcome,
};
use weir_core::machine::metadata::command::Command;
#[cfg(doc)]
use weir_core::node::Node;
use weir_core::replica::restore::RestoredPart;
use weir_core::shards::{FIRST_SHARD, Shards};
use weir_core::storage::StoreError;

impl Driver {
    /// Appends batches to partitions that are led here, in one round of writes of each shard.
    pub fn append(&self, batches: impl IntoIterator<Item = Append>) {
        let shards = self.shards();
        if shards == Shards::ONE {
            return self.send(FIRST_SHARD, batches.into_iter().map(Event::Append));
        }

        let parts = shards.split(batches, |batch| batch.group);
        self.send_parts(parts.map(|(shard, part)| (shard, part.into_iter().map(Event::Append))));
    }

    /// Appends a batch in one turn with those of the other tasks that can run now.
    pub(crate) fn append_with_others(&self, batch: Append) -> impl Future<Output = ()> {
        self.send_with_others(self.shards().of(batch.group), Event::Append(batch))
    }

    /// Proposes a control record, which is refused in another term. Returns once it is committed.
    pub fn control(&self, at: Leadership, record: Control) -> Promise<()> {
        self.request(self.shards().of(at.group), |to| Event::Control(at, record, to))
    }

    /// Moves the start of a partition's log; see [`Node::delete_records`].
    pub fn delete_records(&self, group: RaftGroupId, offset: u64) -> Promise<()> {
        self.request(self.shards().of(group), |to| Event::DeleteRecords(group, offset, to))
    }

    /// Appends to a staged partition; see [`Node::restore`].
    pub(crate) fn restore(
        &self,
        group: RaftGroupId,
        part: RestoredPart,
        permit: Permit,
    ) -> Promise<Committed> {
        self.request(self.shards().of(group), |to| {
            Event::Restore(group, Box::new((part, permit)), to)
        })
    }

    /// Seals a partition for a restore; see [`Node::seal`].
    pub(crate) fn seal(&self, group: RaftGroupId, holder: u64, copied_end: u64) -> Promise<()> {
        self.request(self.shards().of(group), |to| Event::Seal { group, holder, copied_end, to })
    }

    /// Proposes a metadata command. Returns once it is applied here; this broker must lead the
    /// metadata group.
    pub fn propose(&self, command: Command) -> Promise<Applied> {
        self.request(FIRST_SHARD, |to| Event::Command(Box::new(command), to))
    }

    /// Passes a request about a consumer group to its coordinator `at`, which is led here.
    pub(crate) fn coordinate(
        &self,
        at: RaftGroupId,
        group: String,
        request: GroupRequest,
        turn: Option<Turn>,
    ) -> Promise<GroupOutcome> {
        self.request(self.shards().of(at), |to| {
            Event::Coordinate(at, Box::new((group, request, turn)), to)
        })
    }

    /// Passes a request about a transaction to its coordinator `at`, which is led here.
    pub(crate) fn transact(
        &self,
        at: RaftGroupId,
        name: String,
        call: TransactionCall,
    ) -> Promise<TransactionOutcome> {
        self.request(self.shards().of(at), |to| Event::Transact(at, Box::new((name, call)), to))
    }

    /// Transfers the leadership of all groups, and accepts none again.
    pub fn resign(&self) {
        self.send_to_all(|| Event::Resign);
    }

    /// Begins to transfer the leadership of one group.
    pub fn transfer_leadership(&self, group: RaftGroupId, to: BrokerId) {
        self.send(self.shards().of(group), [Event::Transfer(group, to)]);
    }

    /// Reports the state of the disk, and the bytes that batches may take until the next report;
    /// see [`Node::set_disk`].
    pub fn set_disk_space(&self, space: DiskSpace, batch_bytes_max: u64, stored_before: u64) {
        self.send(FIRST_SHARD, [Event::DiskSpace(space, batch_bytes_max, stored_before)]);
    }

    /// See [`Node::set_disk_size`].
    pub fn set_disk_size(&self, capacity_bytes: u64, free_bytes: u64) {
        drop(
            self.update_shard(FIRST_SHARD, move |node| {
                node.set_disk_size(capacity_bytes, free_bytes)
            }),
        );
    }

    /// See [`Node::set_rewrite_space`].
    pub fn set_rewrite_space(&self, bytes: u64) {
        drop(self.update_shard(FIRST_SHARD, move |node| node.set_rewrite_space(bytes)));
    }

    /// Reports damaged data that a reader found in a Raft group.
    pub fn report_damage(&self, group: RaftGroupId, error: StoreError) {
        self.send(self.shards().of(group), [Event::Damage(group, error)]);
    }

    /// Passes on messages from an authenticated peer.
    pub fn receive(&self, from: BrokerId, messages: Vec<PeerMessage>) {
        let shards = self.shards();
        if shards == Shards::ONE {
            return self.send(FIRST_SHARD, [Event::Peer(from, messages)]);
        }

        // Pulses reach all shards, so a frame need not cost each of them a turn.
        let parts = shards.route_all(messages);
        let parts = parts.filter(|(_, part)| !matches!(part[..], [PeerMessage::Alive]));
        self.send_parts(parts.map(|(shard, part)| (shard, [Event::Peer(from, part)])));
    }

    /// Reports that the connection from a peer broke.
    pub fn lost_contact(&self, with: BrokerId) {
        self.send_to_all(|| Event::LostContact(with));
    }

    /// Stops the core once it has written checkpoints. The receiver is notified at the end.
    pub fn stop(&self) -> oneshot::Receiver<()> {
        let (stopped, wait) = oneshot::channel();
        let stopping = Arc::new(Stopping(Some(stopped)));
        self.send_to_all(|| Event::Stop(stopping.clone()));
        wait
    }

    /// Panics in the last shard, on its own thread or on the calling thread.
    #[cfg(test)]
    pub(crate) fn panic(&self, on_its_own_thread: bool) {
        let event = Event::Inspect(Box::new(|_| panic!("injected fault")));
        let shard = self.shards().count() - 1;
        if on_its_own_thread {
            self.mailbox(shard).send_and_wake([event]);
        } else {
            let driver = self.clone();
            drop(std::thread::spawn(move || driver.send(shard, [event])).join());
        }
    }

    pub(super) fn request<T>(
        &self,
        shard: usize,
        event: impl FnOnce(ReplyTo<T>) -> Event,
    ) -> Promise<T> {
        let (to, outcome) = oneshot::channel();
        self.send(shard, [event(to)]);
        Promise(outcome)
    }
}
