//! What the clients of a run have done and seen.
//!
//! An action is recorded before it is sent, and an observation after it is received. A slow machine
//! thus only widens the period in which something may have happened at a broker.

use crate::scenario::arrangement::{NodeId, SubscriptionId};
use crate::scenario::steps::{Envelope, Fault, Reaction, Worker};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;
use weir_checker::{Log, RecordPosition};

/// Time since just before the declarations.
pub(crate) type Time = Duration;
/// Index in [`History::messages`]. It is the start of the message's body.
pub(crate) type MessageId = usize;
/// Index in [`History::consumers`].
pub(crate) type ConsumerId = usize;

#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub messages: Vec<Message>,
    pub consumers: Vec<Consumer>,
    pub deliveries: Vec<Delivery>,
    pub outages: Vec<Outage>,
    pub redrives: Vec<Redrive>,
    pub redriven_to_queues: u64,
    pub surveys: Vec<Survey>,
    /// The subscriptions that a survey has found waiting for records that had left the disks.
    pub cold_backlogs: BTreeSet<SubscriptionId>,
    /// The final content of the topics.
    pub logs: BTreeMap<NodeId, Vec<Log<MessageId>>>,
    pub end: Time,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Message {
    pub node: NodeId,
    pub envelope: Envelope,
    /// The first of the messages that were sent together, in the order of their ids.
    pub batch: MessageId,
    /// The batch is one transaction.
    pub is_transactional: bool,
    pub forwarded_from: Option<MessageId>,
    pub sent: Time,
    pub receipt: Option<(Time, Receipt)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Receipt {
    Confirmed,
    /// A queue is full or unavailable. Other queues may have the message.
    Nacked,
    /// The message is stored nowhere.
    Aborted(String),
    Unknown(String),
}

impl Message {
    pub(crate) fn confirmed(&self) -> Option<Time> {
        if let Some((time, Receipt::Confirmed)) = self.receipt { Some(time) } else { None }
    }

    pub(crate) fn is_aborted(&self) -> bool {
        matches!(self.receipt, Some((_, Receipt::Aborted(_))))
    }
}

/// One connection of a worker.
#[derive(Clone, Debug, Default)]
pub(crate) struct Consumer {
    pub worker: Worker,
    pub opened: Time,
    pub attached: Option<Time>,
    /// When it stopped reading.
    pub left: Option<Time>,
    pub ending: Option<(Time, Ending)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Ending {
    Closed,
    CrashedOn(MessageId),
    Broken(String),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Delivery {
    pub consumer: ConsumerId,
    pub content: Content,
    pub received: Time,
    pub reaction: Option<(Time, Reaction)>,
    /// The message whose transaction contains the acknowledgement.
    pub committed_with: Option<MessageId>,
}

/// What a protocol tells about a delivery.
#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    pub message: MessageId,
    pub is_redelivered: Option<bool>,
    pub position: Option<RecordPosition>,
    pub has_expiry: bool,
    /// Headers that brokers have added, for the story.
    pub marks: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Outage {
    pub brokers: Vec<usize>,
    pub fault: Fault,
    pub begun: Time,
    /// The period in which these brokers certainly did not run.
    pub down: Range<Time>,
    pub recovered: Time,
}

#[derive(Clone, Debug)]
pub(crate) struct Redrive {
    pub subscription: SubscriptionId,
    pub begun: Time,
    /// It has reported that it returned all dead letters.
    pub is_complete: bool,
}

/// What the brokers have reported at some time within a period.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    pub period: Range<Time>,
    pub missing: BTreeSet<SubscriptionId>,
    /// Unacknowledged messages, of the subscriptions whose leaders have all answered.
    pub backlogs: BTreeMap<SubscriptionId, usize>,
}

impl History {
    pub(crate) fn worker_of(&self, delivery: &Delivery) -> &Worker {
        &self.consumers[delivery.consumer].worker
    }

    pub(crate) fn consumers_of(
        &self,
        subscription: SubscriptionId,
    ) -> impl Iterator<Item = (ConsumerId, &Consumer)> {
        let all = self.consumers.iter().enumerate();
        all.filter(move |(_, consumer)| consumer.worker.subscription == subscription)
    }

    /// Returns the time until which neither a consumer nor a fault has ended its connection.
    pub(crate) fn undisturbed_until(&self, consumer: &Consumer) -> Time {
        let outages = self.outages.iter().filter(|outage| outage.down.start > consumer.opened);
        outages.map(|outage| outage.begun).fold(consumer.left.unwrap_or(self.end), Time::min)
    }

    pub(crate) fn summary(&self) -> String {
        format!(
            "{} of {} messages confirmed, {} deliveries to {} consumers, {} redriven to queues, in {:.0?}",
            self.messages.iter().filter_map(Message::confirmed).count(),
            self.messages.len(),
            self.deliveries.len(),
            self.consumers.iter().filter_map(|consumer| consumer.attached).count(),
            self.redriven_to_queues,
            self.end,
        )
    }
}
