//! Takes a message from the dispatcher only when a request can be sent for it.

use super::connections::{Connections, Permit};
use futures::FutureExt as _;
use std::time::Duration;
use tokio::sync::Semaphore;
use weir_engine::model::OffsetRange;
use weir_engine::subscribe::Consumer;
use weir_engine::subscribe::dispatcher::Update;
use weir_engine::subscribe::outlet::{Inlet, Sent};

/// A consumer that had to wait for its permit keeps it for this time while it has no message.
const PERMIT_KEPT: Duration = Duration::from_millis(20);

/// What [`next_message`] asks of a dispatcher. Both return false if it has ended.
pub(super) trait Source {
    /// Gives credit for one message.
    fn credit(&self) -> impl Future<Output = bool> + Send;
    /// Returns messages that were not used.
    fn release(&self, offsets: Vec<OffsetRange>) -> impl Future<Output = bool> + Send;
}

impl Source for Consumer {
    async fn credit(&self) -> bool {
        self.update(Update { credit: 1, ..Default::default() }).await
    }

    async fn release(&self, offsets: Vec<OffsetRange>) -> bool {
        self.release(offsets).await
    }
}

/// Waits for the next message of a consumer and for a permit to send it. Returns `None` if the
/// dispatcher has ended. The consumer gives no credit while other requests must end first, because
/// a message that waits keeps its memory.
pub(super) async fn next_message<'a>(
    connections: &'a Connections,
    share: &'a Semaphore,
    source: &impl Source,
    inlet: &mut Inlet,
) -> Option<(Permit<'a>, Sent)> {
    loop {
        let mut kept = None;
        if connections.permit(share).now_or_never().is_none() {
            kept = Some(connections.permit(share).await);
        }
        if !source.credit().await {
            return None;
        }

        let within = if kept.is_some() { PERMIT_KEPT } else { Duration::MAX };
        let received = match tokio::time::timeout(within, inlet.recv()).await {
            Ok(received) => received,
            Err(_) => {
                kept = None; // others may have messages
                inlet.recv().await
            }
        };
        let sent = received?.ok()?;

        if let Some(permit) = kept.or_else(|| connections.permit(share).now_or_never()) {
            return Some((permit, sent));
        }
        if !source.release(sent.response.offsets()).await {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;
    use weir_engine::memory::budget::Budget;
    use weir_engine::subscribe::outlet;
    use weir_engine::subscribe::response::{Content, Message, Response};
    use weir_records::Record;

    /// Passes on the offsets of returned messages, and `None` for credit.
    struct Requests(mpsc::Sender<Option<Vec<OffsetRange>>>);

    impl Source for Requests {
        async fn credit(&self) -> bool {
            self.0.send(None).await.is_ok()
        }

        async fn release(&self, offsets: Vec<OffsetRange>) -> bool {
            self.0.send(Some(offsets)).await.is_ok()
        }
    }

    #[tokio::test]
    async fn a_message_that_must_wait_for_other_requests_is_returned_with_its_memory() {
        let (connections, budget) = (Connections::new(1), Budget::default());
        let (own, other) = (connections.share(), connections.share());
        let (mut outlet, mut inlet) = outlet::open(budget.answers(Default::default()));
        let (requests, mut requested) = mpsc::channel(8);
        let mut send = || {
            let value = Some(vec![1; 1 << 20].into());
            let record = Record { value, ..Default::default() };
            let message = Message { offset: 7, record, ..Default::default() };
            let response = Response::new(8, Content::Messages(vec![message]));
            assert!(outlet.send(response, &[OffsetRange::one(7)]));
        };
        let free = || budget.answers(Default::default()).answer_bytes_max();
        let free_before = free();
        let dispatch = async {
            assert_eq!(requested.recv().await, Some(None));
            let running = connections.permit(&other).await;
            send();
            assert_eq!(requested.recv().await, Some(Some(vec![OffsetRange::one(7)])));
            assert_eq!(free(), free_before);
            assert!(requested.try_recv().is_err(), "no credit while the other request runs");
            drop(running);
            assert_eq!(requested.recv().await, Some(None));
            send();
        };
        let source = Requests(requests);
        let next = next_message(&connections, &own, &source, &mut inlet);
        let (next, ()) = tokio::join!(next, dispatch);
        assert!(next.is_some());
    }
}
