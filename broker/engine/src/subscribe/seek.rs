//! Moving the position of a subscription.

use super::dispatcher::{ConsumerCommand, Resolved, SeekTo};
use super::{Permitted, SubscriptionPartition, Subscriptions};
use crate::engine::check_range;
use crate::error::{Error, ErrorKind};
use weir_core::ids::SubscriptionId;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::pattern::share;
use weir_security::{Action, Session};

/// New position of a subscription in one partition.
#[derive(Clone, Debug)]
pub enum Target {
    /// An offset.
    Offset(u64),
    /// The first message that was appended at or after this time, in ms since the epoch.
    Time(u64),
    /// The first message that is kept.
    Earliest,
    /// The end of the partition.
    Latest,
    /// The position of a snapshot of the subscription, with its acknowledgements.
    Snapshot(String),
}

/// How far a subscription has come in one partition.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// Smallest offset that is not acknowledged.
    pub offset: u64,
    /// Number of unacknowledged messages; `None` from a broker before version 0.3.0.
    pub backlog: Option<u64>,
}

impl Subscriptions {
    /// Returns the progress in a partition led here. It needs `Consume`, but for a share group only
    /// `Describe`, like the offsets of a consumer group.
    pub async fn progress(
        &self,
        session: &Session,
        place: SubscriptionPartition,
    ) -> Result<Progress, Error> {
        let place = match share::group_of(&place.subscription) {
            Some(_) => self.permit_action(session, Action::Describe, place)?,
            None => self.permit(session, place)?,
        };
        let Resolved { group, subscription, .. } = self.resolve(&place)?;
        let (_, cursor) = super::cursor(&self.engine, group, subscription).await?;

        let partition = self.engine.led_partition(group).await?;
        let start = cursor.position().max(partition.tail.start_offset());
        let kept = OffsetRange { start, end: partition.tail.stable_offset().max(start) };
        Ok(Progress { offset: cursor.position(), backlog: Some(cursor.unacked_in(kept)) })
    }

    /// Moves the position of a subscription. Returns its offset, which is not known for a snapshot.
    pub async fn seek(
        &self,
        session: &Session,
        place: SubscriptionPartition,
        target: Target,
    ) -> Result<Option<u64>, Error> {
        let place = &self.permit_action(session, Action::Seek, place)?;
        let SubscriptionPartition { subscription, partition, .. } = &place.0;
        let resource = format!("{subscription} partition {partition} to {target:?}");
        let act = self.engine.metrics.audit.act(session, "Seek", &resource);
        act.end(self.move_position(place, target).await)
    }

    async fn move_position(&self, place: &Permitted, target: Target) -> Result<Option<u64>, Error> {
        let Resolved { name, group, .. } = self.resolve(place)?;
        let mut partition = self.engine.led_partition(group).await?;
        let offset = match target {
            Target::Snapshot(snapshot) => {
                self.seek_to_snapshot(place, &name, &snapshot).await?;
                return Ok(None);
            }
            Target::Offset(offset) => offset,
            Target::Time(time_ms) => partition.offset_at(time_ms).await?,
            Target::Earliest => partition.tail.start_offset(),
            Target::Latest => partition.tail.stable_offset(),
        };
        check_range(&self.engine, &mut partition, offset).await?;
        // through the dispatcher, so that no earlier acknowledgement follows the seek in the log
        let seek = |reply| ConsumerCommand::Seek { to: SeekTo::Offset(offset), reply };
        self.call_dispatcher(place, seek).await.map(Some)
    }

    async fn seek_to_snapshot(
        &self,
        place: &Permitted,
        subscription: &str,
        snapshot: &str,
    ) -> Result<(), Error> {
        let meta = self.engine.view.metadata();
        let missing = || {
            let text = format!(
                "{subscription} has no snapshot {snapshot}; see `weir subscription snapshots`"
            );
            self.engine.not_found(ErrorKind::UnknownSnapshot, text)
        };
        let found = meta.snapshot(subscription, snapshot).ok_or_else(missing)?;
        let to = SeekTo::Snapshot(SubscriptionId(found.id));
        let seek = |reply| ConsumerCommand::Seek { to, reply };
        self.call_dispatcher(place, seek).await.map(drop)
    }
}
