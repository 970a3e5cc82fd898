//! Skipping and redriving chosen messages, which leaves all other messages as they are.

use super::dispatcher::{AckOutcome, ConsumerCommand, ToPublish};
use super::{Permitted, SubscriptionPartition, Subscriptions};
use crate::auth::access::Caller;
use crate::error::{Error, ErrorKind};
use weir_core::ids::RaftGroupId;
use weir_security::{Action, Resource, Session};

/// Limit of the messages that one call skips.
const SKIPPED_MAX: usize = 1_000;

impl Subscriptions {
    /// Acknowledges messages of a partition led here, delivered or not. Returns the number of those
    /// that were not acknowledged before, once the log contains that.
    pub async fn skip(
        &self,
        session: &Session,
        place: SubscriptionPartition,
        offsets: &[u64],
    ) -> Result<u64, Error> {
        let place = self.permit_action(session, Action::Seek, place)?;
        let Some(last) = offsets.iter().max().filter(|_| offsets.len() <= SKIPPED_MAX) else {
            let text = format!("the request has {} offsets; use 1 to {SKIPPED_MAX}", offsets.len());
            return Err(Error::new(ErrorKind::Invalid, text));
        };
        let resolved = self.resolve(&place)?;
        self.check_published(resolved.group, *last).await?;

        let messages = match offsets.len() {
            1 => format!("offset {last}"),
            count => format!("{count} offsets up to {last}"),
        };
        let partition = place.names().partition;
        let resource =
            format!("{} in {} partition {partition} {messages}", resolved.name, resolved.topic);
        let act = self.engine.metrics.audit.act(session, "Skip", &resource);
        let skip = |reply| ConsumerCommand::Skip { offsets: offsets.to_vec(), reply };
        act.end(self.call_dispatcher(&place, skip).await)
    }

    /// Returns one dead letter to its topic, and acknowledges it in the position of a redrive or
    /// in the queue that holds it.
    pub async fn redrive(&self, place: &Permitted, offset: u64) -> Result<AckOutcome, Error> {
        let resolved = self.resolve(place)?;
        let meta = self.engine.view.metadata();
        let found = meta.subscription_by_id(resolved.subscription);
        let is_queue = resolved.name == resolved.topic;
        if !is_queue && found.is_none_or(|found| found.redrive_of == 0) {
            let text = format!(
                "{} is neither a queue nor the position of a redrive; use OpenRedrive",
                resolved.name
            );
            return Err(Error::new(ErrorKind::Invalid, text));
        }

        self.check_published(resolved.group, offset).await?;
        let session = place.session();
        let returning = self.acknowledge_with_publish(session, place, offset, ToPublish::Redrive);
        if !is_queue {
            return returning.await; // OpenRedrive has written the line in the audit log
        }

        let partition = place.names().partition;
        let resource = format!("{} partition {partition} offset {offset}", resolved.name);
        let act = self.engine.metrics.audit.act(session, "Redrive", &resource);
        act.end(returning.await)
    }

    /// Refuses the offset of a message that consumers cannot see yet.
    pub(super) async fn check_published(
        &self,
        group: RaftGroupId,
        offset: u64,
    ) -> Result<(), Error> {
        let end = self.engine.led_partition(group).await?.tail.stable_offset();
        if offset >= end {
            let text =
                format!("no message has offset {offset} yet; the partition ends before {end}");
            return Err(Error::new(ErrorKind::OffsetOutOfRange, text));
        }
        Ok(())
    }

    /// As [`Self::permit`], for a request that needs another grant and consumes nothing.
    pub(super) fn permit_action(
        &self,
        session: &Session,
        action: Action,
        place: SubscriptionPartition,
    ) -> Result<Permitted, Error> {
        self.engine.authorize(session, action, Resource::Subscription(&place.subscription))?;
        Ok(Permitted(place, Caller { session: session.clone(), generation: 0 }))
    }
}
