//! Replies to a leader in another zone, which offers leases without their records. If the replica
//! here cannot add them, the leader sends the same response again, with its records.

use crate::received::Source;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use weir_engine::subscribe::response::Message;
use weir_proto::v1;

/// Time for which an offer waits until the replica has applied its records.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(50);
/// For at least this time after a read, the replica learns of each commit at once. Later it may
/// have to wait for a heartbeat, and asking the leader is quicker.
const PROMPT_COMMITS: Duration = Duration::from_secs(4);
/// Time within which the records must be read and decoded.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The gateway's end of a stream with offers.
pub(super) struct Offers {
    /// Weak, because a consumer leaves by ending its requests.
    requests: mpsc::WeakSender<Box<v1::PullRequest>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Refused offers whose complete responses have not arrived yet.
    refused: usize,
    last_read: Option<Instant>,
}

impl State {
    /// Returns how long the replica may catch up, or `None` if the offer would overtake messages.
    fn begin_read(&mut self) -> Option<Duration> {
        if self.refused > 0 {
            return None;
        }

        let last_read = self.last_read.replace(Instant::now());
        let is_prompt = last_read.is_some_and(|at| at.elapsed() < PROMPT_COMMITS);
        Some(if is_prompt { CATCH_UP_TIMEOUT } else { Duration::ZERO })
    }
}

impl Offers {
    pub(super) fn new(requests: &mpsc::Sender<Box<v1::PullRequest>>) -> Self {
        Self { requests: requests.downgrade(), state: Mutex::default() }
    }

    /// Notes messages that came with their records. Those of refused offers precede all others.
    pub(super) fn note_complete_response(&self) {
        let mut state = self.state.lock();
        state.refused = state.refused.saturating_sub(1);
    }

    /// Replies to an offer. Returns its messages with their records, unless it is refused.
    pub(super) async fn reply(
        &self,
        source: &Source,
        leases: Vec<Message>,
        bytes: usize,
    ) -> Option<Vec<Message>> {
        let messages = self.read(source, leases, bytes).await;
        if messages.is_none() {
            self.state.lock().refused += 1;
        }

        if let Some(requests) = self.requests.upgrade() {
            let accept_offer = Some(messages.is_some());
            let reply = v1::PullRequest { accept_offer, ..Default::default() };
            // If the stream has ended, its events have the reason.
            let _ = requests.send(Box::new(reply)).await;
        }
        messages
    }

    async fn read(
        &self,
        source: &Source,
        leases: Vec<Message>,
        bytes: usize,
    ) -> Option<Vec<Message>> {
        let wait = self.state.lock().begin_read()?;
        let place = source.permit().ok()?;

        let subscriptions = &source.caller.broker().subscriptions;
        timeout(READ_TIMEOUT, subscriptions.add_records(&place, leases, bytes, wait)).await.ok()?
    }
}
