//! The frames of a session to the client, and its deliveries until the client settles them. The
//! tasks of its consumers share this with the connection.
//!
//! [`SessionWindow`] and [`LinkCredit`] decide what may be sent; this file encodes and sends it.

use crate::codec::{Binary, Composite, write};
use crate::errors::{Fault, LIMIT_EXCEEDED};
use crate::link_credit::LinkCredit;
use crate::message::write_message;
use crate::session_window::SessionWindow;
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
struct SendingLink {
    /// `None` for a browser.
    feed: Option<Arc<Feed>>,
    is_presettled: bool,
    credit: LinkCredit,
    /// Messages that have arrived beyond the credit.
    waiting: VecDeque<(ReceivedMessage, Arc<Held>)>,
}

impl SendingLink {
    /// Tells the queue's leader how many messages the link may hold, if that number has changed.
    fn update_leader(&mut self) {
        if let Some(setter) = self.feed.as_ref().and_then(|feed| feed.credit.get())
            && let Some(messages) = self.credit.take_leader_update()
        {
            setter.set(Credit { messages, bytes: None });
        }
    }
}

/// An encoded frame that waits for the client's window.
#[derive(Default)]
pub(crate) struct QueuedFrame {
    bytes: Vec<u8>,
    /// The memory of a frame other than a transfer.
    _deferred: Option<OwnedSemaphorePermit>,
    /// The memory of a transfer's message.
    _held: Option<Arc<Held>>,
    /// The presettled message that it completes.
    completes: Option<(Arc<Feed>, AckId)>,
}

type Window = SessionWindow<QueuedFrame>;

struct State {
    window: Window,
    /// The links for which the broker has not sent `detach`.
    attached: HashSet<u32>,
    links: HashMap<u32, SendingLink>,
    unsettled: Unsettled<(Arc<Feed>, AckId)>,
    /// End of the ids of deliveries that have returned to their queue with the end of their link.
    returned_end: u64,
}

/// The sending side of a session. Frames are sent under its lock, so that their ids ascend.
pub(crate) struct Outbox {
    pub(crate) channel: u16,
    pub(crate) output: Arc<Output<Fault>>,
    frame_max: usize,
    deferrable: Arc<Semaphore>,
    state: Mutex<State>,
}

impl Outbox {
    pub(crate) fn new(
        channel: u16,
        output: Arc<Output<Fault>>,
        frame_max: u32,
        deferrable: Arc<Semaphore>,
        window: Window,
    ) -> Self {
        let state = State {
            window,
            attached: HashSet::new(),
            links: HashMap::new(),
            unsettled: Unsettled::default(),
            returned_end: 0,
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
    fn send_in_order(&self, window: &mut Window, handle: u32, performative: &impl Composite) {
        if !window.has_backlog_of(handle) {
            return self.send(performative);
        }

        let mut frame = Vec::new();
        performative.write_frame(self.channel, &[], &mut frame);
        let bytes = (frame.capacity() + Window::ENTRY_BYTES) as u32;
        let Ok(memory) = self.deferrable.clone().try_acquire_many_owned(bytes) else {
            let why = Fault::new(LIMIT_EXCEEDED, "the window of a session stays closed");
            return self.output.fail(why);
        };

        let queued = QueuedFrame { bytes: frame, _deferred: Some(memory), ..Default::default() };
        window.queue_control(handle, queued);
    }

    /// Counts a transfer frame of the client.
    pub(crate) fn count_incoming(&self) {
        self.state.lock().window.count_incoming();
    }

    /// Sends a `flow`. The caller sets the fields of a link, if any, and this adds the session's.
    pub(crate) fn send_flow(&self, flow: write::Flow<'_>) {
        self.send_flow_locked(&mut self.state.lock().window, flow);
    }

    fn send_flow_locked(&self, window: &mut Window, flow: write::Flow<'_>) {
        let flow = write::Flow {
            next_incoming_id: Some(window.next_incoming_id()),
            incoming_window: Some(WINDOW),
            next_outgoing_id: Some(window.next_outgoing_id(flow.handle)),
            outgoing_window: Some(WINDOW),
            ..flow
        };
        match flow.handle {
            Some(handle) => self.send_in_order(window, handle, &flow),
            None => self.send(&flow),
        }
    }

    /// Applies the client's window, which begins at a transfer id.
    pub(crate) fn set_window(&self, first_id: u32, size: u32) {
        let window = &mut self.state.lock().window;
        window.update(first_id, size);

        while let Some(QueuedFrame { bytes, completes, .. }) = window.pop_sendable() {
            self.output.append(None, bytes);
            if let Some((feed, id)) = completes {
                feed.ledger.settle([id], &Settlement::Ack);
            }
        }
    }

    /// Answers an `attach`.
    pub(crate) fn attach(&self, handle: u32, reply: &write::Attach<'_>) {
        let State { window, attached, .. } = &mut *self.state.lock();
        attached.insert(handle);
        self.send_in_order(window, handle, reply);
    }

    /// Returns false once the broker has sent `detach`.
    pub(crate) fn is_attached(&self, handle: u32) -> bool {
        self.state.lock().attached.contains(&handle)
    }

    /// Sends `detach`, unless that was done.
    pub(crate) fn detach(&self, handle: u32, is_closed: bool, why: Option<&Fault>) {
        let State { window, attached, .. } = &mut *self.state.lock();
        if attached.remove(&handle) {
            let detach =
                write::Detach { handle: Some(handle), closed: Some(is_closed), error: Some(&why) };
            self.send_in_order(window, handle, &detach);
        }
    }

    /// Begins to send on a link, without credit.
    pub(crate) fn open_flow(&self, handle: u32, feed: Option<Arc<Feed>>, is_presettled: bool) {
        self.state
            .lock()
            .links
            .insert(handle, SendingLink { feed, is_presettled, ..Default::default() });
    }

    /// Sends nothing further on a link. Its messages stay in their ledger until that is closed.
    pub(crate) fn close_flow(&self, handle: u32) {
        let state = &mut *self.state.lock();
        if let Some(feed) = state.links.remove(&handle).and_then(|link| link.feed) {
            feed.is_ending.store(true, Ordering::Release);
            let returned =
                state.unsettled.take_if(|(owner, _)| Arc::ptr_eq(owner, &feed)).into_iter();
            state.returned_end = returned.fold(state.returned_end, |end, (id, _)| end.max(id + 1));
            self.output.wake();
        }
    }

    /// Applies credit that the client has given when it had received `count` deliveries.
    pub(crate) fn set_credit(&self, handle: u32, count: u32, credit: u32) {
        let state = &mut *self.state.lock();
        if let Some(link) = state.links.get_mut(&handle) {
            link.credit.grant(count, credit);
            self.output.append(None, self.send_waiting(state, handle));
        }
    }

    pub(crate) fn credit(&self, handle: u32) -> u32 {
        self.state.lock().links.get(&handle).map_or(0, |link| link.credit.remaining())
    }

    /// Returns true while frames wait for the client's window.
    pub(crate) fn is_backed_up(&self) -> bool {
        self.state.lock().window.has_backlog()
    }

    /// Makes the leader send nothing more. The credit remains for messages that are on their way.
    pub(crate) fn begin_drain(&self, handle: u32) {
        if let Some(link) = self.state.lock().links.get_mut(&handle) {
            link.credit.begin_drain();
            link.update_leader();
        }
    }

    /// Sends the state of a link, with `drains` after using up its credit.
    pub(crate) fn report_flow(&self, handle: u32, drains: bool) {
        let State { window, links, .. } = &mut *self.state.lock();
        let Some(link) = links.get_mut(&handle) else { return };
        if drains {
            link.credit.finish_drain();
            link.update_leader();
        }

        let report = write::Flow {
            handle: Some(handle),
            delivery_count: Some(link.credit.delivery_count()),
            link_credit: Some(link.credit.remaining()),
            drain: Some(drains),
            ..Default::default()
        };
        self.send_flow_locked(window, report);
    }

    /// Sends the messages of a consumer, as far as its link has credit.
    pub(crate) fn deliver(&self, feed: &Feed, messages: Vec<ReceivedMessage>, held: Held) {
        let state = &mut *self.state.lock();
        let is_open = !feed.is_ending.load(Ordering::Acquire) && !self.output.has_ended();
        let Some(link) = state.links.get_mut(&feed.handle).filter(|_| is_open) else { return };

        let held = Arc::new(held);
        link.waiting.extend(messages.into_iter().map(|message| (message, held.clone())));
        let frames = self.send_waiting(state, feed.handle);
        self.output.append(Arc::into_inner(held), frames);
    }

    /// Returns the frames that can be sent at once.
    fn send_waiting(
        &self,
        State { window, links, unsettled, .. }: &mut State,
        handle: u32,
    ) -> Vec<u8> {
        let Some((feed, link)) =
            links.get_mut(&handle).and_then(|link| Some((link.feed.clone()?, link)))
        else {
            return Vec::new();
        };

        let mut frames = Vec::new();
        let mut bytes = Vec::new();
        let mut settled = Vec::new();
        while let Some((message, held)) = link.waiting.pop_front_if(|_| link.credit.remaining() > 0)
        {
            bytes.clear();
            // JMS derives `JMSRedelivered` from this count alone.
            let failures =
                message.delivery_attempt.saturating_sub(1).max(message.is_in_doubt.into());
            write_message(&message.record, failures, !message.is_redelivered, &mut bytes);

            let id = self.transfer(window, (handle, link), &bytes, Some(&held), &mut frames);
            if !link.is_presettled {
                link.credit.hold();
                unsettled.insert(id, (feed.clone(), message.ack_id));
            } else if let Some(last) = window.last_queued() {
                last.completes = Some((feed.clone(), message.ack_id));
            } else {
                settled.push(message.ack_id);
            }
        }

        link.update_leader();
        feed.ledger.settle(settled, &Settlement::Ack);
        frames
    }

    /// Sends a message to a browser.
    pub(crate) fn show(&self, handle: u32, record: &Record, held: Option<Held>) {
        let State { window, links, .. } = &mut *self.state.lock();
        let Some(link) = links.get_mut(&handle) else { return };

        let mut bytes = Vec::new();
        write_message(record, 0, false, &mut bytes);

        let held = held.map(Arc::new);
        let mut frames = Vec::new();
        self.transfer(window, (handle, link), &bytes, held.as_ref(), &mut frames);
        self.output.append(held.and_then(Arc::into_inner), frames);
    }

    /// Divides a message into frames, for `out` or for the backlog. Returns its delivery number.
    fn transfer(
        &self,
        window: &mut Window,
        (handle, link): (u32, &mut SendingLink),
        message: &[u8],
        held: Option<&Arc<Held>>,
        out: &mut Vec<u8>,
    ) -> u64 {
        let id = window.begin_delivery();
        link.credit.spend();

        let tag = id.to_be_bytes();
        let mut parts = message.chunks(self.frame_max - TRANSFER_BYTES).peekable();
        while let Some(part) = parts.next() {
            let transfer = write::Transfer {
                handle: Some(handle),
                delivery_id: Some(id as u32),
                delivery_tag: Some(Binary(&tag)),
                message_format: Some(0),
                settled: Some(link.is_presettled),
                more: Some(parts.peek().is_some()),
                ..Default::default()
            };
            if window.try_send_transfer() {
                transfer.write_frame(self.channel, part, out);
            } else {
                let mut queued = QueuedFrame { _held: held.cloned(), ..Default::default() };
                transfer.write_frame(self.channel, part, &mut queued.bytes);
                window.queue_transfer(handle, queued);
            }
        }
        id
    }

    /// Takes the unsettled deliveries from one id to another. Their links still hold them.
    pub(crate) fn take(&self, first: u32, last: u32) -> Vec<(Arc<Feed>, AckId)> {
        let State { window, unsettled, .. } = &mut *self.state.lock();
        let Some(range) = window.delivery_numbers(first, last) else { return Vec::new() };
        unsettled.take_range(range).into_iter().map(|(_, delivery)| delivery).collect()
    }

    /// Returns true if a delivery from an id on may have returned to its queue with its link.
    pub(crate) fn may_have_returned(&self, first: u32) -> bool {
        let State { window, returned_end, .. } = &*self.state.lock();
        window.delivery_number(first).unwrap_or(0) < *returned_end
    }

    /// Notes that a link no longer holds some taken deliveries. Returns its credit.
    pub(crate) fn release(&self, feed: &Feed, count: usize) -> u32 {
        let links = &mut self.state.lock().links;
        let Some(link) =
            links.get_mut(&feed.handle).filter(|_| !feed.is_ending.load(Ordering::Acquire))
        else {
            return u32::MAX;
        };

        link.credit.release(count as u32);
        link.update_leader();
        link.credit.remaining()
    }

    /// Ends taken deliveries.
    pub(crate) fn settle(&self, taken: &[(Arc<Feed>, AckId)], how: &Settlement) {
        for same in taken.chunk_by(|(a, _), (b, _)| Arc::ptr_eq(a, b)) {
            self.release(&same[0].0, same.len());
            same[0].0.ledger.settle(same.iter().map(|(_, id)| *id), how);
        }
    }
}
