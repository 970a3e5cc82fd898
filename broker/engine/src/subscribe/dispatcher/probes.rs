//! Probes: calls that wait until a message is ready for a consumer, and lease nothing. A consumer
//! may have several, in many partitions, and cancel them at no cost.

use super::Dispatcher;
use super::consumers::Out;
use crate::auth::access::Caller;
use crate::error::{Error, ErrorKind};
use tokio::sync::oneshot;
use tokio::time::Instant;
use weir_core::delivery::ConsumerId;

/// Limit of waiting probes in one partition.
const PROBES_MAX: usize = 20_000;

/// A waiting call.
pub(crate) struct Probe {
    pub(crate) until: Instant,
    pub(crate) answer: oneshot::Sender<Result<bool, Error>>,
}

/// Probes in the order of their arrival.
#[derive(Default)]
pub(super) struct Probes {
    waiting: Vec<(ConsumerId, Probe)>,
    /// the tick after which probes have last expired
    expired_at: Option<Instant>,
}

impl Dispatcher {
    pub(super) fn probe(&mut self, name: String, caller: Caller, probe: Probe) {
        if self.probes.waiting.len() >= PROBES_MAX {
            let text = format!("{PROBES_MAX} pulls wait for the partition; use streams");
            return drop(probe.answer.send(Err(Error::new(ErrorKind::Overloaded, text))));
        }
        match self.caller_of_pulls(name, caller) {
            Ok(id) => self.probes.waiting.push((id, probe)),
            Err(failure) => drop(probe.answer.send(Err(failure))),
        }
        self.delivery.set_probes(self.probes.waiting.len() as u64);
    }

    /// Answers the oldest probes that have a message, at most one for each ready message. Once in
    /// each tick, it also answers those whose time is over.
    pub(super) fn answer_probes(&mut self) {
        if self.probes.waiting.is_empty() {
            return;
        }
        let mut ready = self.delivery.ready().min(self.throttle.available() as u64);
        if self.probes.expired_at.replace(self.ticked_at) == Some(self.ticked_at) && ready == 0 {
            return;
        }
        for (id, probe) in std::mem::take(&mut self.probes.waiting) {
            let Some(Out::Calls { last, .. }) = self.consumers.get_mut(&id).map(|c| &mut c.out)
            else {
                continue; // the call is repeated, and then meets the reason for the removal
            };
            *last = self.ticked_at.max(*last);
            if ready > 0 && self.delivery.is_ready_for(id) {
                ready -= u64::from(probe.answer.send(Ok(true)).is_ok());
            } else if probe.until <= self.ticked_at || probe.answer.is_closed() {
                let _ = probe.answer.send(Ok(false));
            } else {
                self.probes.waiting.push((id, probe));
            }
        }
        self.delivery.set_probes(self.probes.waiting.len() as u64);
    }
}

impl Probes {
    pub(super) fn has_one_of(&self, consumer: ConsumerId) -> bool {
        self.waiting.iter().any(|(id, _)| *id == consumer)
    }
}
