//! Ends the streams of a broker that is cut off from the others, but not from its clients. They would
//! otherwise wait there, while other brokers could serve them.

use crate::links::PATIENCE;
use std::time::Duration;
use tokio::time::Instant;
use weir_engine::Broker;
use weir_engine::error::{Error, ErrorKind};

/// Time without a controller after which no election explains that.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);

/// Follows the contact of the broker for one stream.
pub(crate) struct Isolation {
    since: Option<Instant>,
    patience: Duration,
}

impl Isolation {
    /// For a stream that its client can open again at another broker.
    pub(crate) fn of_stream() -> Self {
        Self { since: None, patience: CUT_OFF_AFTER }
    }

    /// For the consumer of a queue. It loses its whole connection, so it waits as long as a publisher.
    pub(crate) fn of_queue() -> Self {
        Self { since: None, patience: PATIENCE }
    }

    /// Fails once the broker has long known no controller, and no leader of some of these partitions.
    /// A stream whose partitions all serve goes on without the metadata.
    pub(crate) fn check<'a>(
        &mut self,
        broker: &Broker,
        mut partitions: impl Iterator<Item = (&'a str, u32)>,
    ) -> Result<(), Error> {
        if broker.has_controller() {
            self.since = None;
            return Ok(());
        }

        let is_leaderless = |(topic, partition): (&str, u32)| {
            broker.partition_route(topic, partition).is_some_and(|route| route.leader.is_none())
        };
        let has_lasted = self.since.get_or_insert_with(Instant::now).elapsed() >= self.patience;
        if has_lasted && partitions.any(is_leaderless) {
            let text = "this broker has no contact with a majority of the brokers; use another one";
            return Err(Error::new(ErrorKind::NotReady, text));
        }
        Ok(())
    }
}
