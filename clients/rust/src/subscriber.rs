//! Receives the messages of a subscription: reads all partitions of all its topics, reopens their
//! streams after failovers, and opens partitions that are added later.

mod credit;
mod delivered;
mod options;
mod partition;
mod seek;

pub use self::delivered::Delivered;
pub use self::options::Options;
pub use self::seek::{seek, seek_to_snapshot};

use self::credit::Quota;
use self::partition::{OpenPartitions, SubscriptionPartition, follow_growth};
use crate::{Client, Error};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Number of lists of messages, from all partitions together, that wait for the caller. Further
/// messages remain at the brokers.
const LISTS_MAX: usize = 4;
/// Longest wait for the confirmation of a start. A broker sends none on a stream that is full, and
/// one that does not answer must not stop the partitions of the others.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(1);

/// A consumer of a subscription. When it is closed or dropped, it first sends the acknowledgements,
/// and then releases all unanswered messages, including prefetched ones. They become available to
/// other consumers immediately and do not count as failed deliveries.
///
/// [`Subscriber::close`] waits until this is done, for at most five seconds. If the process exits
/// earlier, its connection is lost, and each unanswered message that [`Subscriber::next`] has
/// returned can count as one failed delivery.
pub struct Subscriber {
    lists: mpsc::Receiver<Result<Vec<Delivered>, Error>>,
    /// Received messages that the caller has not taken yet.
    received: VecDeque<Delivered>,
    /// The confirmation for which the first of `received` waits, and the end of that wait.
    confirmation: Option<(oneshot::Receiver<()>, Instant)>,
    /// Closed when the tasks of all partitions have ended.
    tasks: mpsc::Receiver<()>,
}

impl Subscriber {
    /// Opens all partitions of a subscription. Fails if the subscription is exclusive and has
    /// another consumer.
    pub async fn open(
        client: &Client,
        subscription: &str,
        options: Options,
    ) -> Result<Self, Error> {
        client.connect(Duration::from_secs(10)).await?;
        let found = client.subscription(subscription, weir_proto::v1::Action::Consume).await?;
        let cluster = client.cluster();
        let full = &found.name;
        if found.topics.is_empty() && !found.access_denied.is_empty() {
            return Err(Error::denied(found.access_denied));
        }
        let wanted = found.spec.as_ref().map(|s| s.topic.clone()).unwrap_or_default();
        let has_pattern = weir_proto::is_pattern(&wanted);
        if !has_pattern && found.topics.is_empty() {
            return Err(Error::no_topic(&wanted));
        }
        let (lists, receiver) = mpsc::channel(LISTS_MAX);
        let (task, tasks) = mpsc::channel(1);
        let open = OpenPartitions::default();
        let quota = Quota::new(options.max);
        let partition = |topic: &str, partition| SubscriptionPartition {
            client: client.clone(),
            subscription: full.clone(),
            topic: topic.to_owned(),
            partition,
            has_pattern,
            options: options.clone(),
            lists: lists.clone(),
            open: open.clone(),
            quota: quota.clone(),
            _task: task.clone(),
        };
        // Partitions are opened one after the other. If two consumers open an exclusive
        // subscription at the same time, one of them thus gets all partitions.
        let mut opened = Vec::new();
        for topic in &found.topics {
            let count = cluster.topic(topic).map_or(0, |t| t.partitions.len() as u32);
            for at in 0..count {
                let partition = partition(topic, at);
                opened.push((partition.open().await?, partition));
            }
        }
        // With a small `max`, only the first partitions get credit. A random start gives each
        // partition its turn.
        let first = fastrand::usize(..opened.len().max(1));
        opened.rotate_left(first);
        for (pull, partition) in opened {
            partition.spawn(pull);
        }
        tokio::spawn(follow_growth(partition("", 0)));
        Ok(Self { lists: receiver, received: VecDeque::new(), confirmation: None, tasks })
    }

    /// Leaves the subscription, and waits until the brokers have processed all acknowledgements. It
    /// waits for at most five seconds. Messages whose acknowledgement is not confirmed by then are
    /// redelivered, for example while the disk of a broker is full. Unanswered messages become
    /// available to other consumers immediately.
    pub async fn close(self) {
        let Self { lists, received, mut tasks, .. } = self;
        drop((lists, received));
        while tasks.recv().await.is_some() {}
    }

    /// Returns the next message of any partition, or `None` once all partitions have ended, for
    /// example because the subscription was deleted. The deadline of the message runs from now. A
    /// prefetched message whose lease expires or loses its connection before that is redelivered,
    /// and has not failed.
    ///
    /// After such an end of a lease, this call may wait until the broker knows that the caller
    /// takes the message, because the message may be one that ends the process. If the call is
    /// cancelled meanwhile, the next one returns that message.
    pub async fn next(&mut self) -> Option<Result<Delivered, Error>> {
        loop {
            if let Some(next) = self.received.front() {
                if self.confirmation.is_none() {
                    let limited = |confirmed| (confirmed, Instant::now() + CONFIRMATION_WAIT);
                    self.confirmation = next.start().map(limited);
                }
                if let Some((confirmed, until)) = &mut self.confirmation {
                    let _ = tokio::time::timeout_at(*until, confirmed).await;
                    self.confirmation = None;
                }
                return self.received.pop_front().map(Ok);
            }
            match self.lists.recv().await? {
                Ok(list) => self.received.extend(list),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
