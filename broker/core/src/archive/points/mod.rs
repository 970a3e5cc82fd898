//! The decisions that make a point; see `docs/internals/points.md`.
//!
//! | file | decides |
//! |---|---|
//! | `taker.rs` | when the controller pauses and releases the brokers, and when it tries again |
//! | `gate.rs` | when the shards of a broker may take turns |
//! | `verdict.rs` | what a shard notes, and whether the notes prove a point exact |

pub mod gate;
pub mod taker;
pub mod verdict;

#[cfg(test)]
mod tests;

use verdict::Report;

/// Times and counts. They decide how many points are exact, but never whether a verdict is right.
#[derive(Clone, Copy, Debug)]
pub struct PointLimits {
    /// Time in which all brokers must answer a roll call.
    pub roll_call_ms: u64,
    /// Number of failed roll calls after which an attempt pauses the brokers anyway.
    pub roll_calls_max: u32,
    /// Time after which a broker ends a pause by itself.
    pub pause_ms: u64,
    /// Time for which the controller waits for reports. No broker is paused meanwhile.
    pub reports_ms: u64,
    /// Time between two attempts, in which elections can end.
    pub retry_ms: u64,
    /// Number of attempts after which an inexact point is accepted.
    pub attempts_max: u32,
}

impl Default for PointLimits {
    fn default() -> Self {
        Self {
            roll_call_ms: 10,
            roll_calls_max: 100,
            pause_ms: 20,
            reports_ms: 1_000,
            retry_ms: 250,
            attempts_max: 5,
        }
    }
}

/// Longest pause that a controller can ask for. No follower misses its leader in this time.
const PAUSE_MS_MAX: u64 = 160;

impl PointLimits {
    /// Returns the limits for the point after one that has used these. Brokers that are far apart
    /// or overloaded never answer within the `usual` ones, so a point that `was_late` doubles the
    /// times. They return slowly.
    pub fn adapted(self, usual: Self, was_late: bool) -> Self {
        let wanted = if was_late { 2 * self.pause_ms } else { self.pause_ms * 15 / 16 };
        let pause_ms = wanted.min(PAUSE_MS_MAX).max(usual.pause_ms);

        let calls_max = u64::from(usual.roll_calls_max) * usual.pause_ms / pause_ms;
        Self {
            roll_call_ms: usual.roll_call_ms * pause_ms / usual.pause_ms,
            roll_calls_max: calls_max.max(1) as u32,
            pause_ms,
            ..usual
        }
    }
}

/// Names one roll call, or one pause of the cluster. No two controllers use the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallId(pub u64);

/// Names one closing of a gate. A repeated request closes the gate again, under another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClosingId(pub u64);

/// A message from the controller. Messages may be lost, repeated and reordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Asks whether the process runs.
    RollCall,
    /// Closes the gate, for its own limit or for this longer time.
    Pause { ms: u64 },
    /// Opens the gate. Names the closing that the controller knew before it released any broker.
    Release(Option<ClosingId>),
}

/// A message to the controller.
#[derive(Clone)]
pub enum Answer {
    /// The process runs.
    Present,
    /// The gate is closed.
    Paused(ClosingId),
    /// The gate is open again, and all shards have made their notes.
    Report(Report),
}
