//! The options of a subscriber.

use crate::consumer::PassedOver;
use crate::transport::name;
use tokio::sync::mpsc;

/// Options of a subscriber.
#[derive(Clone, Debug)]
pub struct Options {
    /// Name of this consumer, unique within the subscription. The default is `WEIR_CLIENT_NAME` or
    /// the host name, with a random suffix.
    pub consumer: String,
    /// Number of messages of one partition that may be in flight or unanswered. The broker sends
    /// more as messages are acknowledged or returned.
    pub credit: u32,
    /// Largest number of messages that the caller will take with [`super::Subscriber::next`];
    /// `None` for no limit.
    ///
    /// The partitions share credit for this number. If those with credit deliver nothing
    /// for 20 ms, other partitions get credit, too. Messages beyond the maximum are released when
    /// they arrive, and do not count as failed deliveries.
    pub max: Option<u64>,
    /// Receives the batches that are skipped because their records cannot be decoded, in any
    /// subscription mode. A batch is reported before later messages are delivered. All skipped
    /// batches are logged; if the channel is full or `None`, they are only logged.
    pub passed_over: Option<mpsc::Sender<PassedOver>>,
}

impl Default for Options {
    fn default() -> Self {
        Self { consumer: name::of_consumer(None), credit: 1_000, max: None, passed_over: None }
    }
}
