//! Responses that a dispatcher has sent to a stream and that the connection has not taken yet.
//! Their messages count as not delivered: when the stream ends for any reason they are returned
//! uncounted, and until then their leases are extended.

use super::response::{Content, Response};
use crate::error::Error;
use crate::memory::budget::{Answers, Held};
use crate::quota::ReadGate;
use futures::Stream;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use weir_core::machine::partition::cursor::OffsetRange;

/// Limit of queued responses; a consumer is paused while more than half of them are queued.
const UNTAKEN_MAX: usize = 16;
/// Limit of queued bytes, unless the budget allows less.
const UNTAKEN_BYTES_MAX: usize = 8 << 20;

/// Time after which a receiving end that closed without notice counts as lost.
const ABANDONED: Duration = Duration::from_secs(1);

/// Progress of the connection.
#[derive(Default)]
struct Progress {
    /// number of responses taken
    taken: AtomicU64,
    /// number of responses that may have reached the consumer, even if they are not taken
    offered: AtomicU64,
    /// number of pieces of responses taken
    pieces: Arc<AtomicU64>,
    /// the dispatcher waits for the next response to be taken
    awaited: AtomicBool,
    /// wakes the dispatcher
    wake: Arc<Notify>,
    /// queued responses are no longer valid: their messages were returned
    withdrawn: AtomicBool,
}

/// A response with its part of the budget, which is returned when this is dropped.
pub struct Sent {
    /// The response.
    pub response: Response,
    number: u64,
    held: Held,
    progress: Arc<Progress>,
}

/// Receiving end: a connection or a push request.
pub struct Inlet(mpsc::Receiver<Result<Sent, Error>>);

impl Inlet {
    /// Waits for the next response, which then counts as handed out.
    pub async fn recv(&mut self) -> Option<Result<Sent, Error>> {
        loop {
            match self.0.recv().await? {
                Ok(sent) if sent.is_withdrawn() => {}
                received => {
                    return Some(received.inspect(|sent| sent.progress.took()));
                }
            }
        }
    }

    /// Converts to a stream for a listener, which reports when it has handed out a response
    /// ([`Receipt`]).
    pub fn into_stream(
        self,
    ) -> impl Stream<Item = Result<(Response, Held, Receipt), Error>> + Send + 'static {
        futures::stream::unfold(self.0, |mut receiver| async {
            loop {
                match receiver.recv().await? {
                    Ok(sent) if sent.is_withdrawn() => {}
                    Ok(Sent { response, number, held, progress }) => {
                        let receipt = Receipt { progress, number };
                        return Some((Ok((response, held, receipt)), receiver));
                    }
                    Err(error) => return Some((Err(error), receiver)),
                }
            }
        })
    }
}

/// Reports how far a connection has taken a response.
pub struct Receipt {
    progress: Arc<Progress>,
    number: u64,
}

impl Receipt {
    /// Counter of the pieces that the connection has taken. A reader whose counter grows is slow,
    /// but not lost.
    pub fn pieces(&self) -> Arc<AtomicU64> {
        self.progress.pieces.clone()
    }

    /// Records that the consumer may get the response before this is completed. Its leases are
    /// still extended, but count as delivered if the stream ends.
    pub fn mark_offered(&self) {
        self.progress.offered.store(self.number + 1, Ordering::SeqCst);
    }

    /// Records that the connection has taken the whole response.
    pub fn complete(self) {
        self.progress.took();
    }
}

impl Progress {
    fn took(&self) {
        self.taken.fetch_add(1, Ordering::SeqCst);
        if self.awaited.swap(false, Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }
}

impl Sent {
    fn is_withdrawn(&self) -> bool {
        self.progress.withdrawn.load(Ordering::SeqCst)
    }
}

struct Untaken {
    number: u64,
    bytes: usize,
    ranges: Vec<OffsetRange>,
}

/// Sending end, owned by a dispatcher.
pub struct Outlet {
    to: mpsc::Sender<Result<Sent, Error>>,
    answers: Answers,
    progress: Arc<Progress>,
    untaken: VecDeque<Untaken>,
    bytes: usize,
    sent: u64,
    /// size of the last response if there was no place for it, and otherwise 0
    refused_bytes: usize,
    /// since when the connection has taken nothing, and the number of pieces taken at that time
    still_since: Option<(Instant, u64)>,
    /// since when the receiving end is known to be closed
    closed_since: Option<Instant>,
    /// false if the receiving end takes only messages
    announces: bool,
    /// read quota of the consumer
    gate: Option<ReadGate>,
}

/// Creates both ends of a stream; `answers` is the budget for its responses.
pub fn open(answers: Answers) -> (Outlet, Inlet) {
    let (to, receiver) = mpsc::channel(UNTAKEN_MAX);
    let outlet = Outlet {
        to,
        answers,
        progress: Arc::default(),
        untaken: VecDeque::new(),
        bytes: 0,
        sent: 0,
        refused_bytes: 0,
        still_since: None,
        closed_since: None,
        announces: true,
        gate: None,
    };
    (outlet, Inlet(receiver))
}

impl Outlet {
    /// Discards responses without messages, such as announcements of skipped batches. A receiving
    /// end that reads only when it expects a message would leave them in the queue, and count as
    /// one that reads nothing.
    pub fn without_announcements(self) -> Self {
        Self { announces: false, ..self }
    }

    /// Limits the responses by a read quota.
    pub(crate) fn behind(self, gate: ReadGate) -> Self {
        Self { gate: Some(gate), ..self }
    }

    /// Sets the task to wake when the connection takes a response.
    pub fn wakes(&mut self, wake: Arc<Notify>) {
        self.progress = Arc::new(Progress { wake, ..Default::default() });
    }

    /// Sends a response that contains the messages of `ranges`. Returns false if the queue or the
    /// budget is full, the consumer waits for its quota, or the receiving end is closed.
    pub fn send(&mut self, response: Response, ranges: &[OffsetRange]) -> bool {
        if ranges.is_empty() && !self.announces {
            return true;
        }
        self.forget_taken();
        let Ok(place) = self.to.try_reserve() else { return false };
        let bytes = response.bytes_max();
        // A consumer keeps the messages before an answer until it has that answer, and its other
        // partitions wait for a report.
        let held = if matches!(response.content, Content::Answer(_) | Content::Report(_)) {
            self.answers.nothing()
        } else {
            let held = self.try_take(bytes);
            self.refused_bytes = if held.is_some() { 0 } else { bytes };
            let Some(held) = held else { return false };
            if self.gate.as_mut().is_some_and(|gate| !gate.try_pass(bytes, &self.progress.wake)) {
                return false;
            }
            held
        };
        let pieces = self.progress.pieces.load(Ordering::Relaxed);
        self.still_since.get_or_insert_with(|| (Instant::now(), pieces));
        let number = self.sent;
        self.untaken.push_back(Untaken { number, bytes, ranges: ranges.to_vec() });
        self.sent += 1;
        self.bytes += bytes;
        place.send(Ok(Sent { response, number, held, progress: self.progress.clone() }));
        true
    }

    fn try_take(&self, bytes: usize) -> Option<Held> {
        let fits = self.untaken.is_empty() || self.bytes + bytes <= self.queue_bytes_max();
        fits.then(|| self.answers.try_take(bytes)).flatten()
    }

    /// Ends the stream with an error.
    pub fn end(&self, error: Error) {
        let _ = self.to.try_send(Err(error));
    }

    fn queue_bytes_max(&self) -> usize {
        self.answers.answer_bytes_max().min(UNTAKEN_BYTES_MAX)
    }

    /// Limit of the next response, in bytes.
    pub fn response_bytes(&self) -> usize {
        let of_quota = self.gate.as_ref().map_or(usize::MAX, ReadGate::response_bytes);
        self.answers.answer_bytes_max().min(of_quota)
    }

    fn forget_taken(&mut self) {
        let taken = self.progress.taken.load(Ordering::SeqCst);
        let pieces = self.progress.pieces.load(Ordering::Relaxed);
        while let Some(first) = self.untaken.front().filter(|u| u.number < taken) {
            self.bytes -= first.bytes;
            self.untaken.pop_front();
            self.still_since = (!self.untaken.is_empty()).then(|| (Instant::now(), pieces));
        }
        if let Some(still) = self.still_since.as_mut().filter(|(_, before)| *before != pieces) {
            *still = (Instant::now(), pieces); // the reader is slow but active
        }
    }

    /// Returns true if the consumer should be paused. The dispatcher is then woken when this may
    /// have changed.
    pub fn is_full(&mut self) -> bool {
        // set before the check, so that responses taken in between wake the dispatcher
        self.progress.awaited.store(true, Ordering::SeqCst);
        self.forget_taken();
        let many = self.untaken.len() >= UNTAKEN_MAX / 2;
        // each further attempt would let later messages overtake the one that it is offered
        if self.refused_bytes > 0 && self.try_take(self.refused_bytes).is_some() {
            self.refused_bytes = 0;
        }
        let full = many
            || self.refused_bytes > 0
            || self.gate.as_ref().is_some_and(ReadGate::is_waiting)
            || self.to.is_closed()
            || (!self.untaken.is_empty() && self.bytes >= self.queue_bytes_max());
        if !full {
            self.progress.awaited.store(false, Ordering::SeqCst);
        }
        full
    }

    /// Returns true if the receiving end was closed without notice for [`ABANDONED`].
    pub fn is_abandoned(&mut self) -> bool {
        self.to.is_closed()
            && self.closed_since.get_or_insert_with(Instant::now).elapsed() > ABANDONED
    }

    /// Invalidates queued responses and returns their messages, which other consumers can have.
    pub fn withdraw(&mut self) -> Vec<OffsetRange> {
        self.progress.withdrawn.store(true, Ordering::SeqCst);
        self.forget_taken();

        let offered = self.progress.offered.load(Ordering::SeqCst);
        let unseen = self.untaken.iter().filter(|response| response.number >= offered);
        unseen.flat_map(|response| response.ranges.iter().copied()).collect()
    }

    /// Returns true if responses are queued and the connection has taken nothing for `so_long`.
    pub fn is_still(&mut self, so_long: Duration) -> bool {
        self.forget_taken();
        self.still_since.is_some_and(|(since, _)| since.elapsed() > so_long)
    }

    /// Restarts the time of [`Self::is_still`].
    pub fn note_activity(&mut self) {
        if let Some((since, _)) = &mut self.still_since {
            *since = Instant::now();
        }
    }

    /// Messages in queued responses.
    pub fn untaken(&mut self) -> impl Iterator<Item = OffsetRange> + '_ {
        self.forget_taken();
        self.untaken.iter().flat_map(|u| u.ranges.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::budget::Budget;
    use crate::subscribe::response::{Content, Message};
    use futures::StreamExt as _;
    use weir_records::Record;

    fn response(bytes: usize) -> Response {
        let record = Record { value: Some(vec![1; bytes].into()), ..Default::default() };
        let message = Message { record, ..Default::default() };
        Response::new(0, Content::Messages(vec![message]))
    }

    #[tokio::test]
    async fn untaken_responses_are_known_and_limited_in_number_and_bytes() {
        let budget = Budget::default();
        let (mut outlet, mut inlet) = open(budget.answers(Default::default()));
        let one = |at: u64| [OffsetRange::one(at)];
        for at in 0..3 {
            assert!(outlet.send(response(10), &one(at)));
        }
        assert!(inlet.recv().await.is_some());
        assert_eq!(
            outlet.untaken().collect::<Vec<_>>(),
            [OffsetRange::one(1), OffsetRange::one(2)]
        );
        assert!(!outlet.is_full());
        assert!(!outlet.send(response(UNTAKEN_BYTES_MAX), &one(3)));
        while outlet.send(response(10), &one(4)) {}
        assert!(outlet.is_full() && outlet.is_still(Duration::ZERO));
        while outlet.untaken().next().is_some() {
            inlet.recv().await;
        }
        assert!(!outlet.is_full() && !outlet.is_still(Duration::ZERO));
        assert!(outlet.send(response(UNTAKEN_BYTES_MAX), &one(9)), "one response, however large");
        drop(inlet);
        assert!(!outlet.send(response(1), &one(10)));
        assert_eq!(
            outlet.untaken().collect::<Vec<_>>(),
            [OffsetRange::one(9)],
            "lost with the stream, and handed to nobody"
        );
    }

    #[tokio::test]
    async fn an_offered_response_is_neither_taken_nor_withdrawn() {
        let (mut outlet, inlet) = open(Budget::default().answers(Default::default()));
        for offset in 0..2 {
            assert!(outlet.send(response(10), &[OffsetRange::one(offset)]));
        }
        let (_, _, receipt) = inlet.into_stream().boxed().next().await.unwrap().unwrap();
        receipt.mark_offered();

        assert_eq!(outlet.untaken().count(), 2);
        assert_eq!(outlet.withdraw(), [OffsetRange::one(1)]);
    }

    #[tokio::test]
    async fn a_receiving_end_without_announcements_gets_only_messages() {
        let (outlet, mut inlet) = open(Budget::default().answers(Default::default()));
        let mut outlet = outlet.without_announcements();
        let announcement = Response::new(0, Content::PassedOver(Vec::new()));
        assert!(outlet.send(announcement, &[]));
        assert!(!outlet.is_still(Duration::ZERO), "nothing is left in the queue");
        assert!(outlet.send(response(10), &[OffsetRange::one(0)]));
        let received = inlet.recv().await.unwrap().unwrap_or_else(|error| panic!("{error}"));
        assert!(matches!(received.response.content, Content::Messages(_)));
    }

    #[tokio::test]
    async fn a_response_that_was_taken_is_in_the_budget_until_it_is_dropped() {
        let budget = Budget::default();
        let free = || budget.answers(Default::default()).answer_bytes_max();
        let (before, (mut outlet, mut inlet)) = (free(), open(budget.answers(Default::default())));
        assert!(outlet.send(response(1 << 20), &[OffsetRange::one(0)]));
        let sent = inlet.recv().await;
        assert!(outlet.untaken().next().is_none() && free() < before);
        drop(sent);
        assert_eq!(free(), before);
    }
}
