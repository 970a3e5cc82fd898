//! Commands of consumers to the dispatcher of their subscription and partition.

use super::{Probe, Settle};
use crate::auth::access::Caller;
use crate::error::Error;
use crate::memory::budget::{Answers, Budget, Held};
use crate::publish::forward::Published;
use crate::subscribe::outlet::Outlet;
use crate::subscribe::response::Message;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use weir_core::delivery::{ConsumerId, Lease, Outstanding, Return};
use weir_core::ids::SubscriptionId;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_records::{self as records, Record};
use weir_security::Session;

/// Commands up to this size, in bytes, are in the queue without a part of the budget.
const SMALL_BYTES: usize = 16 << 10;
/// Size of a range of offsets in a command, with the copy that is made to handle it, in bytes.
const RANGE_BYTES: usize = 2 * size_of::<Nack>();

/// How a pull leases its messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct PullLease {
    /// Duration of the leases, ms; by default the acknowledgement deadline.
    pub ms: Option<u64>,
    /// Whether the consumer holds at most one of the messages that have an order among them.
    pub one_per_key: bool,
}

/// Messages that answer a pull, their part of the budget, and their release.
pub type Pulled = (Vec<Message>, Option<(Held, Release)>);
/// A negative acknowledgement.
pub type Nack = (OffsetRange, Return);
/// Messages and their new acknowledgement deadline, in ms from now.
pub type Extension = (OffsetRange, u64);
/// Messages that become dead letters now, and the reason.
pub type Rejection = (OffsetRange, String);

/// Request of a consumer with an open stream.
#[derive(Debug, Default)]
pub struct Update {
    /// Number of messages that the consumer accepts in addition to earlier credit.
    pub credit: u64,
    /// Acknowledged messages.
    pub acks: Vec<OffsetRange>,
    /// Negatively acknowledged messages.
    pub nacks: Vec<Nack>,
    /// Messages with a new deadline.
    pub extensions: Vec<Extension>,
    /// First offsets of batches that the consumer cannot decode.
    pub unreadable: Vec<u64>,
    /// Rejected messages.
    pub rejections: Vec<Rejection>,
    /// New limits, which replace the credit.
    pub outstanding: Option<Outstanding>,
    /// Duration of the leases; it should not follow the first credit.
    pub lease: Option<Lease>,
    /// If true, the consumer holds at most one message of each lane from now on.
    pub one_per_key: bool,
    /// If true, the consumer reports from now on when its handler starts with a message.
    pub reports_starts: bool,
    /// Messages with which the consumer's handler starts.
    pub started: Vec<OffsetRange>,
    /// Asks for a report of the leases with this number, unless it is 0.
    pub report: u64,
}

/// Commands accepted by a dispatcher.
pub(crate) enum ConsumerCommand {
    /// Opens a stream. The answer is the id of its consumer.
    Attach {
        name: String,
        caller: Box<Caller>,
        messages: bool,
        out: Outlet,
        answer: oneshot::Sender<Result<ConsumerId, Error>>,
    },
    /// Request of an open stream: credit, acknowledgements, lease extensions and reports.
    Update(ConsumerId, Update),
    /// Ends a stream; `clean` if its consumer closed it, false if the connection was lost.
    Detach { consumer: ConsumerId, clean: bool },
    /// Pulls messages once.
    Pull {
        name: String,
        caller: Box<Caller>,
        max: u64,
        wait: Duration,
        lease: PullLease,
        answers: Answers,
        answer: oneshot::Sender<Result<Pulled, Error>>,
    },
    /// Waits until a pull would deliver a message.
    Probe { name: String, caller: Box<Caller>, probe: Probe },
    /// Returns messages of a consumer whose answer was not handed out.
    Release(ConsumerId, Vec<OffsetRange>),
    /// Acknowledges messages. The answer is their number, sent once the log contains them.
    Acknowledge { ranges: Vec<OffsetRange>, answer: oneshot::Sender<Result<u64, Error>> },
    /// Settles exact leases. The answer has the outcome of each, once the log contains them.
    Settle { items: Vec<Settle>, answer: oneshot::Sender<Result<Vec<Result<(), Error>>, Error>> },
    /// Rejects messages. The answer is their number, sent once the log contains them.
    Reject { rejections: Vec<Rejection>, answer: oneshot::Sender<Result<u64, Error>> },
    /// Negative acknowledgements and extended deadlines.
    Adjust { nacks: Vec<Nack>, extensions: Vec<Extension> },
    /// Publishes a result of a message and then acknowledges the message. Answered once the log
    /// contains the acknowledgement.
    AcknowledgeWithPublish {
        /// The topic of a dead letter is known, and authorized, only once it is read.
        session: Session,
        offset: u64,
        what: ToPublish,
        answer: oneshot::Sender<Result<AckOutcome, Error>>,
    },
    /// Moves the cursor. Answered once the log contains the new position; the dispatcher then
    /// restarts.
    Seek { to: SeekTo, answer: oneshot::Sender<Result<u64, Error>> },
    /// A large command, and its part of the budget until it is handled.
    Large(Box<ConsumerCommand>, OwnedSemaphorePermit),
}

impl ConsumerCommand {
    /// Reserves memory for a large command while it is in the queue, which can hold many.
    pub(crate) async fn reserve(self, budget: &Budget) -> Self {
        let bytes = self.bytes();
        if bytes <= SMALL_BYTES {
            return self;
        }
        let permit = budget.commands.take(bytes).await;
        Self::Large(Box::new(self), permit)
    }

    /// Answers a command that is not handled.
    pub(super) fn fail(self, failure: Error) {
        match self {
            Self::Attach { answer, .. }
            | Self::Acknowledge { answer, .. }
            | Self::Reject { answer, .. }
            | Self::Seek { answer, .. } => drop(answer.send(Err(failure))),
            Self::Pull { answer, .. } => drop(answer.send(Err(failure))),
            Self::Settle { answer, .. } => drop(answer.send(Err(failure))),
            Self::AcknowledgeWithPublish { answer, .. } => drop(answer.send(Err(failure))),
            Self::Probe { probe, .. } => drop(probe.answer.send(Err(failure))),
            Self::Large(command, _) => command.fail(failure),
            Self::Update(..) | Self::Detach { .. } | Self::Adjust { .. } | Self::Release(..) => {}
        }
    }

    /// Size of the lists that a client sent, in bytes.
    fn bytes(&self) -> usize {
        let of_rejections = |all: &[Rejection]| -> usize {
            all.iter().map(|(_, reason)| 1 + reason.len().div_ceil(RANGE_BYTES)).sum()
        };
        let ranges = match self {
            Self::Update(_, r) => {
                let ranges = r.acks.len() + r.nacks.len() + r.extensions.len() + r.unreadable.len();
                ranges + r.started.len() + of_rejections(&r.rejections)
            }
            Self::Reject { rejections, .. } => of_rejections(rejections),
            Self::Settle { items, .. } => return items.iter().map(Settle::bytes).sum(),
            Self::Acknowledge { ranges, .. } => ranges.len(),
            Self::Adjust { nacks, extensions } => nacks.len() + extensions.len(),
            Self::AcknowledgeWithPublish { what, .. } => return what.batch_bytes(),
            Self::Attach { .. }
            | Self::Detach { .. }
            | Self::Pull { .. }
            | Self::Probe { .. }
            | Self::Release(..)
            | Self::Seek { .. }
            | Self::Large(..) => 0,
        };
        ranges * RANGE_BYTES
    }
}

/// Returns the messages of a pull to their dispatcher when it is dropped, uncounted.
pub struct Release {
    dispatcher: Option<mpsc::Sender<ConsumerCommand>>,
    consumer: ConsumerId,
    ranges: Vec<OffsetRange>,
    runtime: Handle,
}

impl Release {
    /// Releases these messages of a consumer of a running dispatcher.
    pub(super) fn new(
        dispatcher: Option<mpsc::Sender<ConsumerCommand>>,
        consumer: ConsumerId,
        ranges: Vec<OffsetRange>,
    ) -> Self {
        Self { dispatcher, consumer, ranges, runtime: Handle::current() }
    }

    /// Keeps the leases, because the messages were handed out.
    pub fn cancel(mut self) {
        self.dispatcher = None;
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        let Some(dispatcher) = self.dispatcher.take() else { return };
        let ranges = std::mem::take(&mut self.ranges);
        let release = ConsumerCommand::Release(self.consumer, ranges);
        // waits while the queue is full: without it, the leases would expire as failed deliveries
        self.runtime.spawn(async move { dispatcher.send(release).await });
    }
}

/// Records to publish when a message is acknowledged.
#[derive(Clone)]
pub enum ToPublish {
    /// Results, for the topic `to`.
    Result {
        /// Full name of the topic.
        to: String,
        /// Records, which are published as one batch.
        records: Vec<Record>,
    },
    /// The message itself, a dead letter, for its original topic.
    GiveBack,
}

impl ToPublish {
    /// Size of the batch to publish, at most; 0 for a dead letter, whose call reserves its own
    /// budget.
    pub(super) fn batch_bytes(&self) -> usize {
        match self {
            Self::Result { records, .. } => records::batch_bytes_max(records),
            Self::GiveBack => 0,
        }
    }
}

/// Outcome of an acknowledgement with a result.
#[derive(Clone, Copy, Debug)]
pub enum AckOutcome {
    /// The result is published and the message is acknowledged.
    Published(Published),
    /// The message was acknowledged before.
    Already,
}

/// New position of a cursor.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SeekTo {
    /// An offset, without acknowledgements above it.
    Offset(u64),
    /// The position of a snapshot, with its acknowledgements.
    Snapshot(SubscriptionId),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::budget::{PART_BYTES_MAX, PUBLISHES_BYTES_MAX};
    use futures::FutureExt as _;

    #[tokio::test]
    async fn a_large_command_is_in_the_budget_until_it_is_handled_and_waits_for_no_publisher() {
        let budget = Budget::default();
        let _publishers = budget.publishes.take(PUBLISHES_BYTES_MAX).await;
        let is_free = || budget.commands.try_take(PART_BYTES_MAX).is_some();
        let acks = |count| vec![OffsetRange { start: 1, end: 2 }; count];
        let update = |acks| ConsumerCommand::Update(1, Update { acks, ..Default::default() });
        let small = update(acks(10)).reserve(&budget).await;
        assert!(is_free(), "usual acknowledgements need no memory");
        let (answer, _wait) = oneshot::channel();
        for large in [
            update(acks(100_000)),
            ConsumerCommand::Acknowledge { ranges: acks(100_000), answer },
            ConsumerCommand::Adjust {
                nacks: vec![(OffsetRange::one(1), Return::Uncounted); 100_000],
                extensions: Vec::new(),
            },
        ] {
            let large = large.reserve(&budget).now_or_never().expect("memory is free");
            assert!(!is_free());
            drop(large);
            assert!(is_free());
        }
        drop(small);
    }

    #[tokio::test]
    async fn messages_that_were_not_handed_out_are_released_also_if_the_queue_is_full() {
        let (dispatcher, mut commands) = mpsc::channel(1);
        let other = ConsumerCommand::Detach { consumer: 1, clean: true };
        assert!(dispatcher.try_send(other).is_ok());
        let release = |at| Release::new(Some(dispatcher.clone()), 1, vec![OffsetRange::one(at)]);
        release(7).cancel();
        drop(release(8));
        assert!(matches!(commands.recv().await, Some(ConsumerCommand::Detach { .. })));
        let Some(ConsumerCommand::Release(1, ranges)) = commands.recv().await else {
            panic!("the release was lost")
        };
        assert_eq!(ranges, [OffsetRange::one(8)]);
    }
}
