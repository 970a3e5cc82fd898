//! Open calls of a connection. At the limit of a listener, connections without calls are closed
//! for new ones (`weir-net`).

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;

/// Calls of one connection.
#[derive(Clone, Debug)]
pub struct Calls(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    open: usize,
    /// end of the last call, or the beginning of the connection
    idle_since: Instant,
}

impl Default for Calls {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(State { open: 0, idle_since: Instant::now() })))
    }
}

impl Calls {
    /// Begins a call, which ends when the returned value is dropped.
    pub fn begin(&self) -> OpenCall {
        self.0.lock().open += 1;
        OpenCall(self.clone())
    }

    /// Returns the time since which no call is open; `None` while there is one.
    pub fn idle_since(&self) -> Option<Instant> {
        let state = self.0.lock();
        (state.open == 0).then_some(state.idle_since)
    }
}

/// A call that has not ended.
#[derive(Debug)]
pub struct OpenCall(Calls);

impl Drop for OpenCall {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.open -= 1;
        state.idle_since = Instant::now();
    }
}
