//! The frames of a session to the client, and its deliveries until the client settles them. The
//! tasks of its consumers share this with the connection.
//!
//! A leader limits the messages that a consumer holds, and a client limits those that it still
//! receives. So the leader's window is the sum of both, and shrinks before each settlement.

use crate::codec::{Binary, Composite, write};
use crate::errors::{Fault, LIMIT_EXCEEDED};
use crate::message::write_message;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_engine::memory::budget::Held;
use weir_gateway::{AckId, Credit, ReceivedMessage, Settlement};
use weir_queues::{CreditSetter, Ledger, Output, Unsettled};
use weir_records::Record;

/// The broker's windows of a session, in frames. Each `flow` renews them.
pub(crate) const WINDOW: u32 = i32::MAX as u32;
/// Limit of the messages that one link holds.
const HELD_MAX: u32 = u16::MAX as u32;
/// Size of a transfer without its payload, in bytes, at most.
const TRANSFER_BYTES: usize = 64;
/// Limit of the frames other than transfers that wait for the windows of a connection, in bytes.
pub(crate) const DEFERRED_BYTES_MAX: usize = 1 << 20;

/// The consumer behind a link.
pub(crate) struct Feed {
    pub(crate) handle: u32,
    pub(crate) ledger: Arc<Ledger>,
    /// Full name of the subscription.
    pub(crate) subscription: String,
    pub(crate) credit: OnceLock<CreditSetter>,
    pub(crate) is_ending: AtomicBool,
}

/// A link on which the broker sends.
#[derive(Default)]
struct Flow {
    /// `None` for a browser.
    feed: Option<Arc<Feed>>,
    is_presettled: bool,
    credit: u32,
    delivery_count: u32,
    /// Messages that were sent and are not settled.
    held: u32,
    /// Whether the leader must send nothing, although credit is left.
    is_draining: bool,
    /// What the leader was last told.
    window: u32,
    /// Messages that have arrived beyond the credit.
    waiting: VecDeque<(ReceivedMessage, Arc<Held>)>,
}

impl Flow {
    fn update_window(&mut self) {
        let window =
            self.held.saturating_add(if self.is_draining { 0 } else { self.credit }).min(HELD_MAX);
        let setter = self.feed.as_ref().and_then(|feed| feed.credit.get());
        if let Some(setter) =
            setter.filter(|_| std::mem::replace(&mut self.window, window) != window)
        {
            setter.set(Credit { messages: window, bytes: None });
        }
    }
}

/// A frame of a link that waits for the client's window.
struct Waiting {
    handle: u32,
    frame: Vec<u8>,
    /// The memory of a frame other than a transfer.
    deferred: Option<OwnedSemaphorePermit>,
    _held: Option<Arc<Held>>,
    /// The presettled message that it completes.
    completes: Option<(Arc<Feed>, AckId)>,
}

/// The transfer frames of a session, within the client's window.
#[derive(Default)]
struct Wire {
    next_incoming_id: u32,
    /// The id of the next transfer that is sent.
    next_outgoing_id: u32,
    window: u32,
    next_delivery_id: u64,
    backlog: VecDeque<Waiting>,
}

impl Wire {
    fn has_backlog_of(&self, handle: u32) -> bool {
        self.backlog.iter().any(|waiting| waiting.handle == handle)
    }

    /// Finds the last delivery with an id, whose 32 bits begin again. `None` if there was none.
    fn delivery(&self, id: u32) -> Option<u64> {
        self.next_delivery_id.checked_sub((self.next_delivery_id as u32).wrapping_sub(id).into())
    }

    /// The id of the transfer that follows the next frame of a link.
    fn id_behind(&self, handle: Option<u32>) -> u32 {
        let transfers = self.backlog.iter().filter(|waiting| waiting.deferred.is_none());
        let is_behind = handle.is_some_and(|handle| self.has_backlog_of(handle));
        self.next_outgoing_id.wrapping_add(if is_behind { transfers.count() as u32 } else { 0 })
    }
}

#[derive(Default)]
struct State {
    wire: Wire,
    /// The links for which the broker has not sent `detach`.
    attached: HashSet<u32>,
    flows: HashMap<u32, Flow>,
    unsettled: Unsettled<(Arc<Feed>, AckId)>,
    /// End of the ids of deliveries that have returned to their queue with the end of their link.
    returned_end: u64,
}

/// See the module. Frames are sent under its lock, so that their ids ascend.
pub(crate) struct Outbox {
    pub(crate) channel: u16,
    pub(crate) output: Arc<Output<Fault>>,
    frame_max: usize,
    deferrable: Arc<Semaphore>,
    state: Mutex<State>,
}

impl Outbox {
    /// Begins with the client's next transfer id and its window.
    pub(crate) fn new(
        channel: u16,
        output: Arc<Output<Fault>>,
        frame_max: u32,
        deferrable: Arc<Semaphore>,
        (next_incoming_id, window): (u32, u32),
    ) -> Self {
        let state = State {
            wire: Wire { next_incoming_id, window, ..Wire::default() },
            ..State::default()
        };
        Self {
            channel,
            output,
            frame_max: frame_max as usize,
            deferrable,
            state: Mutex::new(state),
        }
    }

    /// Sends a frame that need not follow the transfers.
    pub(crate) fn send(&self, performative: &impl Composite) {
        self.output.push(None, |out| performative.write_frame(self.channel, &[], out));
    }

    /// Sends a frame behind the others of its link.
    fn send_in_order(&self, wire: &mut Wire, handle: u32, performative: &impl Composite) {
        if !wire.has_backlog_of(handle) {
            return self.send(performative);
        }
        let mut frame = Vec::new();
        performative.write_frame(self.channel, &[], &mut frame);
        let bytes = (frame.capacity() + size_of::<Waiting>()) as u32;
        let Ok(memory) = self.deferrable.clone().try_acquire_many_owned(bytes) else {
            let why = Fault::new(LIMIT_EXCEEDED, "the window of a session stays closed");
            return self.output.fail(why);
        };
        let deferred = Some(memory);
        wire.backlog.push_back(Waiting { handle, frame, deferred, _held: None, completes: None });
    }

    /// Counts a transfer frame of the client.
    pub(crate) fn count_incoming(&self) {
        let wire = &mut self.state.lock().wire;
        wire.next_incoming_id = wire.next_incoming_id.wrapping_add(1);
    }

    /// Sends a `flow`. The caller sets the fields of a link, if any, and this adds the session's.
    pub(crate) fn send_flow(&self, flow: write::Flow<'_>) {
        self.send_flow_locked(&mut self.state.lock().wire, flow);
    }

    fn send_flow_locked(&self, wire: &mut Wire, flow: write::Flow<'_>) {
        let flow = write::Flow {
            next_incoming_id: Some(wire.next_incoming_id),
            incoming_window: Some(WINDOW),
            next_outgoing_id: Some(wire.id_behind(flow.handle)),
            outgoing_window: Some(WINDOW),
            ..flow
        };
        match flow.handle {
            Some(handle) => self.send_in_order(wire, handle, &flow),
            None => self.send(&flow),
        }
    }

    /// Applies the client's window, which begins at a transfer id.
    pub(crate) fn set_window(&self, from: u32, size: u32) {
        let wire = &mut self.state.lock().wire;
        wire.window = size.saturating_sub(wire.next_outgoing_id.wrapping_sub(from));
        while let Some(Waiting { frame, deferred, completes, .. }) =
            wire.backlog.pop_front_if(|next| next.deferred.is_some() || wire.window > 0)
        {
            let transfers = u32::from(deferred.is_none());
            wire.window -= transfers;
            wire.next_outgoing_id = wire.next_outgoing_id.wrapping_add(transfers);
            self.output.append(None, frame);
            if let Some((feed, id)) = completes {
                feed.ledger.settle([id], &Settlement::Ack);
            }
        }
    }

    /// Answers an `attach`.
    pub(crate) fn attach(&self, handle: u32, reply: &write::Attach<'_>) {
        let State { wire, attached, .. } = &mut *self.state.lock();
        attached.insert(handle);
        self.send_in_order(wire, handle, reply);
    }

    /// Returns false once the broker has sent `detach`.
    pub(crate) fn is_attached(&self, handle: u32) -> bool {
        self.state.lock().attached.contains(&handle)
    }

    /// Sends `detach`, unless that was done.
    pub(crate) fn detach(&self, handle: u32, is_closed: bool, why: Option<&Fault>) {
        let State { wire, attached, .. } = &mut *self.state.lock();
        if attached.remove(&handle) {
            let detach =
                write::Detach { handle: Some(handle), closed: Some(is_closed), error: Some(&why) };
            self.send_in_order(wire, handle, &detach);
        }
    }

    /// Begins to send on a link, without credit.
    pub(crate) fn open_flow(&self, handle: u32, feed: Option<Arc<Feed>>, is_presettled: bool) {
        self.state.lock().flows.insert(handle, Flow { feed, is_presettled, ..Flow::default() });
    }

    /// Sends nothing further on a link. Its messages stay in their ledger until that is closed.
    pub(crate) fn close_flow(&self, handle: u32) {
        let state = &mut *self.state.lock();
        if let Some(feed) = state.flows.remove(&handle).and_then(|flow| flow.feed) {
            feed.is_ending.store(true, Ordering::Release);
            let returned = state.unsettled.take_if(|(of, _)| Arc::ptr_eq(of, &feed)).into_iter();
            state.returned_end = returned.fold(state.returned_end, |end, (id, _)| end.max(id + 1));
            self.output.wake();
        }
    }

    /// Applies credit that the client has given when it had received `count` deliveries.
    pub(crate) fn set_credit(&self, handle: u32, count: u32, credit: u32) {
        let state = &mut *self.state.lock();
        if let Some(flow) = state.flows.get_mut(&handle) {
            flow.credit = credit.saturating_sub(flow.delivery_count.wrapping_sub(count));
            self.output.append(None, self.send_waiting(state, handle));
        }
    }

    pub(crate) fn credit(&self, handle: u32) -> u32 {
        self.state.lock().flows.get(&handle).map_or(0, |flow| flow.credit)
    }

    /// Returns true while frames wait for the client's window.
    pub(crate) fn is_backed_up(&self) -> bool {
        !self.state.lock().wire.backlog.is_empty()
    }

    /// Makes the leader send nothing more. The credit remains for messages that are on their way.
    pub(crate) fn begin_drain(&self, handle: u32) {
        if let Some(flow) = self.state.lock().flows.get_mut(&handle) {
            flow.is_draining = true;
            flow.update_window();
        }
    }

    /// Sends the state of a link, with `drains` after using up its credit.
    pub(crate) fn report_flow(&self, handle: u32, drains: bool) {
        let State { wire, flows, .. } = &mut *self.state.lock();
        let Some(flow) = flows.get_mut(&handle) else { return };
        if drains {
            flow.delivery_count =
                flow.delivery_count.wrapping_add(std::mem::take(&mut flow.credit));
            flow.is_draining = false;
            flow.update_window();
        }

        let report = write::Flow {
            handle: Some(handle),
            delivery_count: Some(flow.delivery_count),
            link_credit: Some(flow.credit),
            drain: Some(drains),
            ..Default::default()
        };
        self.send_flow_locked(wire, report);
    }

    /// Sends the messages of a consumer, as far as its link has credit.
    pub(crate) fn deliver(&self, feed: &Feed, messages: Vec<ReceivedMessage>, held: Held) {
        let state = &mut *self.state.lock();
        let is_open = !feed.is_ending.load(Ordering::Acquire) && !self.output.has_ended();
        let Some(flow) = state.flows.get_mut(&feed.handle).filter(|_| is_open) else { return };
        let held = Arc::new(held);
        flow.waiting.extend(messages.into_iter().map(|message| (message, held.clone())));
        let frames = self.send_waiting(state, feed.handle);
        self.output.append(Arc::into_inner(held), frames);
    }

    /// Returns the frames that can be sent at once.
    fn send_waiting(
        &self,
        State { wire, flows, unsettled, .. }: &mut State,
        handle: u32,
    ) -> Vec<u8> {
        let (mut frames, mut bytes, mut settled) = (Vec::new(), Vec::new(), Vec::new());
        let Some((feed, flow)) =
            flows.get_mut(&handle).and_then(|flow| Some((flow.feed.clone()?, flow)))
        else {
            return frames;
        };
        while let Some((message, held)) = flow.waiting.pop_front_if(|_| flow.credit > 0) {
            bytes.clear();
            // JMS derives `JMSRedelivered` from this count alone.
            let failures =
                message.delivery_attempt.saturating_sub(1).max(message.is_in_doubt.into());
            write_message(&message.record, failures, !message.is_redelivered, &mut bytes);
            let id = self.transfer(wire, (handle, flow), &bytes, Some(&held), &mut frames);
            if !flow.is_presettled {
                flow.held += 1;
                unsettled.insert(id, (feed.clone(), message.ack_id));
            } else if let Some(last) = wire.backlog.back_mut() {
                last.completes = Some((feed.clone(), message.ack_id));
            } else {
                settled.push(message.ack_id);
            }
        }
        flow.update_window();
        feed.ledger.settle(settled, &Settlement::Ack);
        frames
    }

    /// Sends a message to a browser.
    pub(crate) fn show(&self, handle: u32, record: &Record, held: Option<Held>) {
        let State { wire, flows, .. } = &mut *self.state.lock();
        let Some(flow) = flows.get_mut(&handle) else { return };
        let (mut frames, mut bytes, held) = (Vec::new(), Vec::new(), held.map(Arc::new));
        write_message(record, 0, false, &mut bytes);
        self.transfer(wire, (handle, flow), &bytes, held.as_ref(), &mut frames);
        self.output.append(held.and_then(Arc::into_inner), frames);
    }

    /// Divides a message into frames, for `out` or for the backlog. Returns its delivery id.
    fn transfer(
        &self,
        wire: &mut Wire,
        (handle, flow): (u32, &mut Flow),
        message: &[u8],
        held: Option<&Arc<Held>>,
        out: &mut Vec<u8>,
    ) -> u64 {
        let id = wire.next_delivery_id;
        wire.next_delivery_id += 1;
        flow.credit -= 1;
        flow.delivery_count = flow.delivery_count.wrapping_add(1);
        let tag = id.to_be_bytes();
        let mut parts = message.chunks(self.frame_max - TRANSFER_BYTES).peekable();
        while let Some(part) = parts.next() {
            let transfer = write::Transfer {
                handle: Some(handle),
                delivery_id: Some(id as u32),
                delivery_tag: Some(Binary(&tag)),
                message_format: Some(0),
                settled: Some(flow.is_presettled),
                more: Some(parts.peek().is_some()),
                ..Default::default()
            };
            if wire.window > 0 && wire.backlog.is_empty() {
                wire.window -= 1;
                wire.next_outgoing_id = wire.next_outgoing_id.wrapping_add(1);
                transfer.write_frame(self.channel, part, out);
            } else {
                let mut frame = Vec::new();
                transfer.write_frame(self.channel, part, &mut frame);
                let _held = held.cloned();
                wire.backlog.push_back(Waiting {
                    handle,
                    frame,
                    deferred: None,
                    _held,
                    completes: None,
                });
            }
        }
        id
    }

    /// Takes the unsettled deliveries from one id to another. Their links still hold them.
    pub(crate) fn take(&self, first: u32, last: u32) -> Vec<(Arc<Feed>, AckId)> {
        let State { wire, unsettled, .. } = &mut *self.state.lock();
        let Some(start) = wire.delivery(first) else { return Vec::new() };
        let range = start..=start + u64::from(last.wrapping_sub(first));
        unsettled.take_range(range).into_iter().map(|(_, delivery)| delivery).collect()
    }

    /// Returns true if a delivery from an id on may have returned to its queue with its link.
    pub(crate) fn may_have_returned(&self, first: u32) -> bool {
        let State { wire, returned_end, .. } = &*self.state.lock();
        wire.delivery(first).unwrap_or(0) < *returned_end
    }

    /// Notes that a link no longer holds some taken deliveries. Returns its credit.
    pub(crate) fn release(&self, feed: &Feed, count: usize) -> u32 {
        let flows = &mut self.state.lock().flows;
        let Some(flow) =
            flows.get_mut(&feed.handle).filter(|_| !feed.is_ending.load(Ordering::Acquire))
        else {
            return u32::MAX;
        };
        flow.held -= count as u32;
        flow.update_window();
        flow.credit
    }

    /// Ends taken deliveries.
    pub(crate) fn settle(&self, taken: &[(Arc<Feed>, AckId)], how: &Settlement) {
        for same in taken.chunk_by(|(a, _), (b, _)| Arc::ptr_eq(a, b)) {
            self.release(&same[0].0, same.len());
            same[0].0.ledger.settle(same.iter().map(|(_, id)| *id), how);
        }
    }
}
