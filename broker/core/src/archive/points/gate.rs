//! The pause of one broker. The gate answers for all shards, so nobody waits for a slow shard.
//!
//! A turn that has begun may end behind a closed gate: its inputs are older than the closing, and
//! the shard's note follows it. So a shard must ask the gate *after* it has collected its inputs.

use super::verdict::{Report, ShardNote};
use super::{Answer, CallId, ClosingId, PAUSE_MS_MAX, PointLimits, Request};
use crate::ids::BrokerId;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Closed { until_ms: u64 },
    Open { has_held: bool },
}

/// A pause that is not reported yet.
struct Pause {
    controller: BrokerId,
    call: CallId,
    position: Position,
    /// By shard.
    notes: Vec<Option<ShardNote>>,
}

/// Stops the turns of a broker's shards, and collects their notes.
pub struct Gate {
    shards: usize,
    pause_ms: u64,
    closing: ClosingId,
    pause: Option<Pause>,
}

impl Gate {
    /// Creates an open gate. Each process needs a random `seed` of its own.
    pub fn new(shards: usize, limits: &PointLimits, seed: u64) -> Self {
        Self { shards, pause_ms: limits.pause_ms, closing: ClosingId(seed), pause: None }
    }

    /// Handles a request of a controller.
    pub fn receive(
        &mut self,
        controller: BrokerId,
        call: CallId,
        request: Request,
        now_ms: u64,
    ) -> Option<Answer> {
        match request {
            Request::RollCall => Some(Answer::Present),
            Request::Pause { .. } if self.is_closed() => None,
            Request::Pause { ms } => {
                let until_ms = now_ms + ms.min(PAUSE_MS_MAX).max(self.pause_ms);
                let position = Position::Closed { until_ms };
                let notes = vec![None; self.shards];
                self.pause = Some(Pause { controller, call, position, notes });
                self.closing = ClosingId(self.closing.0.wrapping_add(1));
                Some(Answer::Paused(self.closing))
            }
            Request::Release(known) => {
                let pause = self.pause.as_mut().filter(|pause| pause.call == call)?;
                if let Position::Closed { .. } = pause.position {
                    pause.position = Position::Open { has_held: known == Some(self.closing) };
                }
                None
            }
        }
    }

    /// Ends a pause that has lasted too long.
    pub fn tick(&mut self, now_ms: u64) {
        if let Some(pause) = &mut self.pause
            && matches!(pause.position, Position::Closed { until_ms } if until_ms <= now_ms)
        {
            pause.position = Position::Open { has_held: false };
        }
    }

    /// Returns true during a pause.
    pub fn is_closed(&self) -> bool {
        matches!(self.pause, Some(Pause { position: Position::Closed { .. }, .. }))
    }

    /// Returns true if a shard may begin a turn.
    pub fn admits(&self, shard: usize) -> bool {
        !self.is_closed() && !self.awaits_note(shard)
    }

    /// Returns true if a shard owes its note. A slow shard makes the note after the pause.
    pub fn awaits_note(&self, shard: usize) -> bool {
        self.pause.as_ref().is_some_and(|pause| pause.notes[shard].is_none())
    }

    /// Takes the note that a shard owes.
    pub fn add_note(&mut self, shard: usize, note: ShardNote) {
        if let Some(pause) = &mut self.pause {
            pause.notes[shard] = Some(note);
        }
    }

    /// Returns the report and its receiver, once the pause is over and all notes are made.
    pub fn take_report(&mut self) -> Option<(BrokerId, CallId, Report)> {
        let Position::Open { has_held } = self.pause.as_ref()?.position else { return None };
        let pause = self.pause.take_if(|pause| pause.notes.iter().all(Option::is_some))?;

        let shards = pause.notes.into_iter().flatten().collect();
        Some((pause.controller, pause.call, Report { has_held, shards }))
    }
}
