//! What the tasks of a run share: the way to the brokers, the clock and the history.

use super::brokers::Ports;
use crate::history::{History, Message, MessageId, Receipt, Time};
use crate::scenario::arrangement::{Arrangement, NodeId};
use crate::scenario::steps::Envelope;
use std::cell::RefCell;
use std::ops::Range;
use std::time::{Duration, Instant};
use weir_client::Client;

/// Time after which a client gives up a call, whose outcome is then unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(45);

pub(super) struct Scene {
    pub arrangement: Arrangement,
    pub ports: Vec<Ports>,
    pub client: Client,
    pub history: RefCell<History>,
    begun: Instant,
}

impl Scene {
    pub(super) fn new(arrangement: Arrangement, ports: Vec<Ports>) -> Self {
        let servers = Vec::from_iter(ports.iter().map(|ports| ports.native.client.to_string()));
        let client = Client::new(&servers.join(",")).unwrap();
        Self { arrangement, ports, client, history: RefCell::default(), begun: Instant::now() }
    }

    pub(super) fn now(&self) -> Time {
        self.begun.elapsed()
    }

    pub(super) fn record<T>(&self, change: impl FnOnce(&mut History, Time) -> T) -> T {
        let history = &mut self.history.borrow_mut();
        let now = self.now();
        history.end = now;
        change(history, now)
    }

    /// Records a batch that is about to be sent.
    pub(super) fn offer(
        &self,
        messages: &[(NodeId, Envelope)],
        is_transactional: bool,
    ) -> Range<MessageId> {
        self.record(|history, sent| {
            let batch = history.messages.len();
            history.messages.extend(messages.iter().cloned().map(|(node, envelope)| Message {
                node,
                envelope,
                batch,
                is_transactional,
                sent,
                ..Default::default()
            }));
            batch..history.messages.len()
        })
    }

    /// Records a receipt for those of the messages that have none yet.
    pub(super) fn conclude(&self, messages: impl IntoIterator<Item = MessageId>, receipt: Receipt) {
        self.record(|history, now| {
            for id in messages {
                history.messages[id].receipt.get_or_insert((now, receipt.clone()));
            }
        });
    }

    pub(super) fn message(&self, id: MessageId) -> Message {
        self.history.borrow().messages[id].clone()
    }
}

pub(super) fn body(id: MessageId, envelope: &Envelope) -> Vec<u8> {
    let mut body = id.to_be_bytes().to_vec();
    body.resize(envelope.bytes.max(body.len()), b'.');
    body
}

pub(super) fn id_of(body: &[u8]) -> MessageId {
    MessageId::from_be_bytes(*body.first_chunk().expect("a body begins with its id"))
}

pub(super) async fn bounded<T>(call: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(CALL_TIMEOUT, Box::pin(call)).await?
}
