//! A broker in a simulation, and its clients.

use crate::error::ErrorKind;
use crate::subscribe::dispatcher::ToPublish;
use crate::subscribe::outlet::Inlet;
use crate::subscribe::response::Content;
use crate::subscribe::{Consumer, Permitted, Receives, Subscriptions};
use weir_core::ids::RaftGroupId;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_records::{self as records, Record};

/// Consumer with a stream, or one that pulls.
pub(super) struct Client {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) stream: Option<(Consumer, Inlet)>,
    pub(super) has_credit: bool,
    /// False while it leaves most responses in the broker.
    pub(super) reads: bool,
    pub(super) has_paused: bool,
    /// Batches that it could not decode and has not reported yet.
    pub(super) unreadable: Vec<u64>,
    /// Event up to which it has read all responses.
    pub(super) read: u64,
}

/// A broker that runs, with its clients.
pub(super) struct Broker {
    pub(super) subscriptions: Subscriptions,
    pub(super) place: Permitted,
    pub(super) clients: Vec<Client>,
    /// Consumers whose connections ended without notice.
    pub(super) lost: Vec<Consumer>,
}

impl Broker {
    pub(super) fn now_ms(&self) -> u64 {
        self.subscriptions.engine.view.now().log_ms
    }

    pub(super) async fn attach(&self, name: &str, receives: Receives) -> (Consumer, Inlet) {
        let answers = self.subscriptions.engine.budget.answers(Default::default());
        let attached = self.subscriptions.attach(&self.place, name, receives, &answers).await;
        attached.unwrap_or_else(|error| panic!("cannot attach {name}: {error}"))
    }

    /// Waits until the dispatcher has handled all commands.
    pub(super) async fn wait_for_commands(&self) {
        let (offset, what) = (u64::MAX / 2, ToPublish::GiveBack);
        let session = weir_security::Session::default();
        let outcome =
            self.subscriptions.acknowledge_with_publish(&session, &self.place, offset, what).await;
        let error = outcome.expect_err("there is no such message");
        assert_eq!(error.kind, ErrorKind::NotDelivered, "{error}");
    }

    /// All records of a topic with one partition.
    pub(super) async fn records(&self, topic: &str) -> Vec<Record> {
        let engine = &self.subscriptions.engine;
        let group = RaftGroupId(engine.view.metadata().topics[topic].groups[0]);
        let partition = engine.led_partition(group).await.unwrap();
        let (mut all, mut next) = (Vec::new(), 0);
        while next < partition.tail.high_watermark() {
            for batch in partition.read(next, 1 << 20).await.unwrap() {
                next = batch.end_offset();
                all.extend(records::decode(&batch.data).unwrap());
            }
        }
        all
    }
}

/// Joins ascending offsets to ranges.
pub(super) fn ranges(offsets: &[u64]) -> Vec<OffsetRange> {
    let mut ranges = Vec::new();
    offsets.iter().for_each(|offset| OffsetRange::one(*offset).push_to(&mut ranges));
    ranges
}

/// Offsets, delivery numbers and records of a response. Batches that cannot be decoded are added to
/// `unreadable`.
pub(super) fn messages(content: Content, unreadable: &mut Vec<u64>) -> Vec<(u64, u32, Record)> {
    let (batches, offsets, redelivered) = match content {
        Content::Messages(messages) => {
            return messages
                .into_iter()
                .map(|m| (m.offset, m.delivery_attempt, m.record))
                .collect();
        }
        Content::PassedOver(_) | Content::Report(..) | Content::Answer(_) => return Vec::new(),
        Content::Batches { batches, offsets, redelivered } => (batches, offsets, redelivered),
    };
    let delivery = |at| redelivered.iter().find(|(again, _)| *again == at).map_or(1, |r| r.1);
    let mut delivered = Vec::new();
    for batch in batches {
        match records::decode(&batch.data) {
            Ok(records) => {
                let records = (batch.base_offset..).zip(records);
                let records = records.filter(|(at, _)| (offsets.start..offsets.end).contains(at));
                delivered.extend(records.map(|(at, record)| (at, delivery(at), record)));
            }
            Err(_) => unreadable.push(batch.base_offset.max(offsets.start)),
        }
    }
    delivered
}

/// Checks that a record is the one that was published at an offset.
pub(super) fn check_record(record: &Record, offset: u64) {
    let number = record.value.as_ref().and_then(|value| value.first_chunk());
    assert_eq!(number, Some(&offset.to_be_bytes()), "another message than published at {offset}");
}
