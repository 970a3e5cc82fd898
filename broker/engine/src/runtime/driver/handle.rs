//! The methods of a [`Driver`], one for each request.

use super::mailbox::Driver;
use super::requests::{Append, Applied, Committed, Event, Leadership, Permit, Promise, ReplyTo};
use crate::quota::core_time::Turn;
use tokio::sync::oneshot;
use weir_core::effects::{DiskSpace, PeerMessage};
use weir_core::entry::Control;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::coordinator::requests::{GroupOutcome, GroupRequest};
use weir_core::machine::coordinator::transactions::requests::{
    TransactionCall, TransactionOutcome,
};
use weir_core::machine::metadata::command::Command;
use weir_core::node::Node;
use weir_core::replica::restore::RestoredPart;
use weir_core::storage::StoreError;

impl Driver {
    /// Appends batches to partitions that are led here, in one turn and so in one round of writes.
    pub fn append(&self, batches: impl IntoIterator<Item = Append>) {
        self.send(batches.into_iter().map(Event::Append));
    }

    /// Appends a batch in one turn with those of the other tasks that can run now.
    pub(crate) fn append_with_others(&self, batch: Append) -> impl Future<Output = ()> {
        self.send_with_others(Event::Append(batch))
    }

    /// Proposes a control record, which is refused in another term. Returns once it is committed.
    pub fn control(&self, at: Leadership, record: Control) -> Promise<()> {
        self.request(|to| Event::Control(at, record, to))
    }

    /// Moves the start of a partition's log; see [`Node::delete_records`].
    pub fn delete_records(&self, group: RaftGroupId, offset: u64) -> Promise<()> {
        self.request(|to| Event::DeleteRecords(group, offset, to))
    }

    /// Appends to a staged partition; see [`Node::restore`].
    pub(crate) fn restore(
        &self,
        group: RaftGroupId,
        part: RestoredPart,
        permit: Permit,
    ) -> Promise<Committed> {
        self.request(|to| Event::Restore(group, Box::new((part, permit)), to))
    }

    /// Seals a partition for a restore; see [`Node::seal`].
    pub(crate) fn seal(&self, group: RaftGroupId, restore: u64) -> Promise<()> {
        self.request(|to| Event::Seal(group, restore, to))
    }

    /// Proposes a metadata command. Returns once it is applied here; this broker must lead the
    /// metadata group.
    pub fn propose(&self, command: Command) -> Promise<Applied> {
        self.request(|to| Event::Command(Box::new(command), to))
    }

    /// Passes a request about a consumer group to its coordinator `at`, which is led here.
    pub(crate) fn coordinate(
        &self,
        at: RaftGroupId,
        group: String,
        request: GroupRequest,
        turn: Option<Turn>,
    ) -> Promise<GroupOutcome> {
        self.request(|to| Event::Coordinate(at, Box::new((group, request, turn)), to))
    }

    /// Passes a request about a transaction to its coordinator `at`, which is led here.
    pub(crate) fn transact(
        &self,
        at: RaftGroupId,
        name: String,
        call: TransactionCall,
    ) -> Promise<TransactionOutcome> {
        self.request(|to| Event::Transact(at, Box::new((name, call)), to))
    }

    /// Reads the state of the core.
    pub fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Promise<T> {
        self.update(|node| read(node))
    }

    /// Calls the core; the effects are executed in the same turn.
    pub(crate) fn update<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Node) -> T + Send + 'static,
    ) -> Promise<T> {
        let call = |to: ReplyTo<T>| move |node: &mut Node| drop(to.send(Ok(call(node))));
        self.request(|to| Event::Inspect(Box::new(call(to))))
    }

    /// Transfers the leadership of all groups, and accepts none again.
    pub fn resign(&self) {
        self.send([Event::Resign]);
    }

    /// Begins to transfer the leadership of one group.
    pub fn transfer_leadership(&self, group: RaftGroupId, to: BrokerId) {
        self.send([Event::Transfer(group, to)]);
    }

    /// Reports the state of the disk, and the bytes that batches may take until the next report;
    /// see [`Node::set_disk`].
    pub fn set_disk_space(&self, space: DiskSpace, batch_bytes_max: u64, stored_before: u64) {
        self.send([Event::DiskSpace(space, batch_bytes_max, stored_before)]);
    }

    /// See [`Node::set_disk_size`].
    pub fn set_disk_size(&self, capacity_bytes: u64, free_bytes: u64) {
        drop(self.update(move |node| node.set_disk_size(capacity_bytes, free_bytes)));
    }

    /// See [`Node::set_rewrite_space`].
    pub fn set_rewrite_space(&self, bytes: u64) {
        drop(self.update(move |node| node.set_rewrite_space(bytes)));
    }

    /// Reports damaged data that a reader found in a Raft group.
    pub fn report_damage(&self, group: RaftGroupId, error: StoreError) {
        self.send([Event::Damage(group, error)]);
    }

    /// Passes on messages from an authenticated peer.
    pub fn receive(&self, from: BrokerId, messages: Vec<PeerMessage>) {
        self.send([Event::Peer(from, messages)]);
    }

    /// Reports that the connection from a peer broke.
    pub fn lost_contact(&self, with: BrokerId) {
        self.send([Event::LostContact(with)]);
    }

    /// Stops the core once it has written checkpoints. The receiver is notified at the end.
    pub fn stop(&self) -> oneshot::Receiver<()> {
        let (stopped, wait) = oneshot::channel();
        self.send([Event::Stop(stopped)]);
        wait
    }

    /// Panics in the core, on its own thread or on the calling thread.
    #[cfg(test)]
    pub(crate) fn panic(&self, on_its_own_thread: bool) {
        let event = Event::Inspect(Box::new(|_| panic!("injected fault")));
        if on_its_own_thread {
            self.send_and_wake(event);
        } else {
            let driver = self.clone();
            drop(std::thread::spawn(move || driver.send([event])).join());
        }
    }

    fn request<T>(&self, event: impl FnOnce(ReplyTo<T>) -> Event) -> Promise<T> {
        let (to, outcome) = oneshot::channel();
        self.send([event(to)]);
        Promise(outcome)
    }
}
