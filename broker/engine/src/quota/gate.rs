//! The read quota of a consumer's stream. A dispatcher serves many consumers and must not wait, so
//! a task waits in its place. Meanwhile the consumer is paused, and no message is leased to it.

use super::{Charge, Quotas, Usage};
use std::sync::Arc;
use tokio::sync::{Notify, oneshot};
use weir_security::Principal;

/// Admits the responses to one consumer.
pub(crate) struct ReadGate {
    quotas: Arc<Quotas>,
    principal: Principal,
    /// bytes that the waiting task has paid for; dropping this ends the task
    prepaid: Option<oneshot::Receiver<usize>>,
}

impl ReadGate {
    pub(crate) fn new(quotas: Arc<Quotas>, principal: Principal) -> Self {
        Self { quotas, principal, prepaid: None }
    }

    /// Limit of the next response, in bytes.
    pub(crate) fn response_bytes(&self) -> usize {
        self.quotas.response_bytes_max(&self.principal)
    }

    /// Returns true while the consumer waits for its quota.
    pub(crate) fn is_waiting(&self) -> bool {
        self.prepaid.as_ref().is_some_and(oneshot::Receiver::is_empty)
    }

    /// Charges a response if it may be sent now. Otherwise `wake` is notified when one may.
    pub(crate) fn try_pass(&mut self, bytes: usize, wake: &Arc<Notify>) -> bool {
        if self.is_waiting() {
            return false;
        }
        if let Some(mut prepaid) = self.prepaid.take() {
            self.quotas.settle(&self.principal, bytes, prepaid.try_recv().unwrap_or(0));
            return true;
        }
        if self.quotas.try_admit(Charge::bytes(&self.principal, Usage::Read(bytes))) {
            return true;
        }
        let quotas = self.quotas.clone();
        let principal = self.principal.clone();
        let wake = wake.clone();
        let (mut paid, prepaid) = oneshot::channel();
        self.prepaid = Some(prepaid);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = paid.closed() => return,
                _ = quotas.admit(Charge::bytes(&principal, Usage::Read(bytes))) => {}
            }
            let _ = paid.send(bytes);
            wake.notify_one();
        });
        false
    }
}
