//! Reading within a zone. A follower serves the sessions that name its zone. Whatever it cannot
//! serve is refused with `NotLeader`, so only leaders report damage and offsets out of range.

use super::broker::Broker;
use crate::engine::{Engine, Found, check_range};
use crate::error::Error;
use crate::metrics::zone_of;
use crate::runtime::view::PartitionReader;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::replica::tail::LogBatch;
use weir_security::{Action, Session};

/// Time for which a follower waits for an offset that its reader has seen elsewhere.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval at which a waiting reader checks its follower. Falling behind causes no event.
pub(super) const FOLLOWER_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The role in which this broker serves a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    Follower,
}

impl Role {
    /// Refuses an offset that cannot be read here.
    pub(super) async fn check_offset(
        self,
        engine: &Engine,
        partition: &mut PartitionReader,
        offset: u64,
    ) -> Result<(), Error> {
        if self == Self::Leader {
            return check_range(engine, partition, offset).await;
        }

        let is_applied = partition.progress.wait_for(|progress| progress.high_watermark >= offset);
        let _ = timeout(CATCH_UP_TIMEOUT, is_applied).await;
        check_follower(engine, partition, offset)
    }

    /// Waits until there is a record at `offset`, or until this role ends.
    pub(super) async fn wait_for_records(
        self,
        partition: &mut PartitionReader,
        offset: u64,
        wait: Duration,
    ) {
        let PartitionReader { tail, progress, .. } = partition;
        let has_records = || tail.stable_offset() > offset;
        if self == Self::Leader {
            let is_over = progress.wait_for(|now| has_records() || now.serving.is_none());
            let _ = timeout(wait, is_over).await;
            return;
        }

        let deadline = Instant::now() + wait;
        while tail.gate().is_open() && Instant::now() < deadline {
            tail.gate().note_reader();
            let next_check = deadline.min(Instant::now() + FOLLOWER_CHECK_INTERVAL);
            if timeout_at(next_check, progress.wait_for(|_| has_records())).await.is_ok() {
                return;
            }
        }
    }

    /// Reads batches for a client.
    pub(super) async fn read(
        self,
        engine: &Engine,
        partition: &PartitionReader,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Vec<LogBatch>, Error> {
        if self == Self::Follower {
            check_follower(engine, partition, offset)?;
        }
        let batches = partition.read_records(offset, bytes_max).await;
        if self == Self::Leader {
            return batches;
        }

        // A checkpoint may have replaced the log and its aborted ranges meanwhile.
        check_follower(engine, partition, offset)?;
        batches.map_err(|_| engine.view.not_leader(partition.group))
    }
}

fn check_follower(engine: &Engine, partition: &PartitionReader, offset: u64) -> Result<(), Error> {
    let tail = &partition.tail;
    if tail.gate().is_open() && (tail.start_offset()..=tail.high_watermark()).contains(&offset) {
        return Ok(());
    }
    Err(engine.view.not_leader(partition.group))
}

/// Counts bytes for a reader that has named another zone.
pub(super) fn count_cross_zone(engine: &Engine, session: &Session, bytes: usize) {
    if let Some(zone) = &session.zone {
        engine.metrics.zones.read(&engine.view.metadata(), engine.view.broker, zone, bytes);
    }
}

/// Chooses a follower in a zone among those that are fit, preferably this broker. Returns `None` if
/// the leader is in that zone too.
pub(super) fn follower_in_zone(
    engine: &Engine,
    group: RaftGroupId,
    zone: &str,
    leader: Option<BrokerId>,
    is_fit: impl Fn(BrokerId) -> bool,
) -> Option<BrokerId> {
    let meta = engine.view.metadata();
    let is_near = |broker: BrokerId| zone_of(&meta, broker) == Some(zone);
    if leader.is_some_and(is_near) {
        return None;
    }

    let voters = meta.assignment(group)?.replicas.iter().filter(|replica| !replica.learner);
    voters
        .map(|replica| BrokerId(replica.broker))
        .filter(|broker| is_near(*broker) && is_fit(*broker))
        .min_by_key(|broker| *broker != engine.view.broker)
}

impl Broker {
    /// Opens a partition that is led here, or that is followed here in the session's zone.
    pub(super) async fn open_replica(
        &self,
        session: &Session,
        topic: &str,
        topic_id: u64,
        partition: u32,
    ) -> Result<(Found, PartitionReader, Role), Error> {
        let view = &self.engine.view;
        let found = self.engine.resolve_partition(session, Action::Read, topic, partition)?;
        let found = found.of_topic(topic_id)?;

        if self.is_in_zone_of(session)
            && !view.serves(found.group)
            && let Some(follower) = view.partition(found.group)
            && follower.tail.gate().is_open()
        {
            follower.tail.gate().note_reader();
            return Ok((found, follower, Role::Follower));
        }
        let leader = self.engine.led_partition(found.group).await?;
        Ok((found, leader, Role::Leader))
    }

    /// The zone of this broker, if it has one.
    pub fn zone(&self) -> Option<Arc<str>> {
        zone_of(&self.engine.view.metadata(), self.id()).map(Arc::from)
    }

    /// Returns true if the session names the zone of this broker.
    pub fn is_in_zone_of(&self, session: &Session) -> bool {
        self.is_near(self.id(), session)
    }

    /// The same for any broker.
    pub fn is_near(&self, broker: BrokerId, session: &Session) -> bool {
        let is_own = |zone: &str| zone_of(&self.engine.view.metadata(), broker) == Some(zone);
        session.zone.as_deref().is_some_and(is_own)
    }

    /// Returns a running follower in this broker's zone, preferably this broker, unless the leader
    /// is in that zone too. The follower may refuse. The result must not be shown to a client.
    pub fn nearby_follower(&self, topic: &str, partition: u32) -> Option<BrokerId> {
        let view = &self.engine.view;
        let meta = view.metadata();
        let zone = zone_of(&meta, self.id())?;
        let group = meta.group_of(topic, partition)?;
        let runs = |broker: BrokerId| !view.outages().is_silent(broker.0);
        follower_in_zone(&self.engine, group, zone, view.leader(group), runs)
    }

    /// Returns the leader of a partition. A follower that is cut off returns the last one it knew.
    pub fn last_known_leader(&self, topic: &str, partition: u32) -> Option<BrokerId> {
        let view = &self.engine.view;
        let group = view.metadata().group_of(topic, partition)?;
        view.leader(group).or_else(|| Some(view.partition(group)?.tail.gate().last_leader()?.0))
    }

    /// Counts the bytes that a gateway passes on, if their reader has named another zone.
    pub fn count_cross_zone_read(&self, session: &Session, bytes: usize) {
        count_cross_zone(&self.engine, session, bytes);
    }
}
