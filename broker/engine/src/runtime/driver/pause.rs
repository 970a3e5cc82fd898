//! The gate behind which all shards wait while the cluster takes a point; see
//! `docs/internals/points.md`. No thread waits here: a held shard only declines its turns.

use parking_lot::Mutex;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use weir_core::archive::points::gate::Gate;
use weir_core::archive::points::verdict::Report;
use weir_core::archive::points::{Answer, CallId, PointLimits, Request};
use weir_core::ids::BrokerId;
use weir_core::node::Node;

/// Time for which a release waits for the notes of slow shards. The controller waits less.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The gate of a broker, for all its threads.
pub(super) struct SharedGate {
    state: Mutex<State>,
    /// notified after each note
    noted: Notify,
    begun: Instant,
}

struct State {
    gate: Gate,
    /// The pause that is not reported yet.
    call: Option<CallId>,
}

impl SharedGate {
    pub(super) fn new(shards: usize) -> Self {
        let state = State { gate: new_gate(shards, &PointLimits::default()), call: None };
        Self { state: Mutex::new(state), noted: Notify::new(), begun: Instant::now() }
    }

    #[cfg(test)]
    pub(super) fn set_pause_ms(&self, shards: usize, pause_ms: u64) {
        self.state.lock().gate = new_gate(shards, &PointLimits { pause_ms, ..Default::default() });
    }

    fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64
    }

    /// Handles a request. If that closes the gate, `tell_shards` runs before any shard can pass it.
    pub(super) fn receive(
        &self,
        controller: BrokerId,
        call: CallId,
        request: Request,
        tell_shards: impl FnOnce(),
    ) -> Option<Answer> {
        let mut state = self.state.lock();
        let answer = state.gate.receive(controller, call, request, self.now_ms());
        if let Some(Answer::Paused(_)) = answer {
            state.call = Some(call);
            tell_shards();
        }
        answer
    }

    /// Waits for the notes of a released pause. Returns `None` if another pause has replaced it.
    pub(super) async fn report(&self, call: CallId) -> Option<Report> {
        let deadline = tokio::time::Instant::now() + REPORT_TIMEOUT;
        loop {
            let noted = self.noted.notified();
            {
                let mut state = self.state.lock();
                state.call.filter(|current| *current == call)?;
                if let Some((_, _, report)) = state.gate.take_report() {
                    state.call = None;
                    return Some(report);
                }
            }
            tokio::time::timeout_at(deadline, noted).await.ok()?;
        }
    }

    /// Makes the note that a held shard owes. Returns true if the shard may take turns again.
    pub(super) fn try_pass(&self, node: &mut Node) -> bool {
        let shard = node.shard();
        let mut state = self.state.lock();
        if state.gate.awaits_note(shard) {
            // The shard takes no turn meanwhile, so the note also suits a pause that begins now.
            drop(state);
            let note = node.note_for_point();
            state = self.state.lock();
            state.gate.add_note(shard, note);
            self.noted.notify_waiters();
        }

        state.gate.tick(self.now_ms());
        state.gate.admits(shard)
    }
}

fn new_gate(shards: usize, limits: &PointLimits) -> Gate {
    Gate::new(shards, limits, uuid::Uuid::new_v4().as_u64_pair().1)
}
