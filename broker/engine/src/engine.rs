//! The parts of a broker that its tasks and requests share, and the checks that they use.

use crate::auth::access::Access;
use crate::error::{Error, ErrorKind};
use crate::groups::last_positions::LastPositions;
use crate::memory::budget::Budget;
use crate::memory::unpack::Unpacker;
use crate::metrics::Metrics;
use crate::quota::Quotas;
use crate::read::latest::KeyIndexes;
use crate::retry::retry_until;
use crate::runtime::archive::{ArchiveSlot, ArchiveStatus};
use crate::runtime::driver::Driver;
use crate::runtime::readiness::why_not_ready;
use crate::runtime::remote::Remote;
use crate::runtime::view::{BrokerView, PartitionReader};
use crate::runtime::wait::HANDOVER_TIMEOUT;
use crate::subscribe::activity::Activities;
use crate::subscribe::consumer_counts::ConsumerCounts;
use backon::{ConstantBuilder, Retryable as _};
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use weir_core::effects::Refusal;
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::command::{Command, Placement};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::outages::Outages;
use weir_core::machine::metadata::placement;
use weir_core::machine::metadata::state::{Phase, Topic, TopicSpec};
use weir_security::{Action, Resource, Session};
use weir_settings::EngineSettings;

/// A partition, as a request names it.
#[derive(Clone, Debug)]
pub struct TopicPartition {
    /// Full name of the topic.
    pub topic: String,
    /// Expected id of the topic; 0 for any.
    pub topic_id: u64,
    /// Partition of the topic.
    pub partition: u32,
}

/// Time to wait for the first committed entry of a new leader.
const SERVES_WITHIN: Duration = Duration::from_secs(1);
/// Time to wait until a command that another broker has applied is applied here.
pub(crate) const APPLIED_WITHIN: Duration = Duration::from_secs(2);
/// Longest time for which an isolated leader of a quiescent partition can remain leader. Another
/// leader may have committed records in this time, so an offset beyond the end may be valid.
const CUT_OFF_MAX: Duration = Duration::from_millis(1_500);
/// Time for which a call to the metadata leader continues even if that leader is replaced.
const CONTROLLER_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// Time for which an administrator's change waits for the election of a metadata leader.
const ELECTED_WITHIN: Duration = Duration::from_secs(5);
/// Retries of a command whose metadata changed concurrently.
const STALE_RETRIES: ConstantBuilder =
    ConstantBuilder::new().with_delay(Duration::from_millis(50)).with_max_times(5);
/// Default limit of a batch, in bytes. It is Kafka's, which its producers can fill by default.
pub const BATCH_BYTES_DEFAULT: u32 = weir_core::limits::fields::BATCH_BYTES.default as u32;

/// A running broker without its listeners. It acts without a session, so only the server and the
/// code between brokers hold it. Clones share all state.
#[derive(Clone)]
pub struct Engine {
    /// State that the core publishes.
    pub view: Arc<BrokerView>,
    /// Access to the core.
    pub driver: Driver,
    /// Metrics of the broker.
    pub metrics: Arc<Metrics>,
    /// Memory budget of messages in flight.
    pub budget: Budget,
    /// Quotas of principals, namespaces and topics.
    pub quotas: Arc<Quotas>,
    /// Memory budget of decoded records.
    pub unpacker: Unpacker,
    /// Connections to other brokers.
    pub remote: Arc<dyn Remote>,
    /// Settings in use, which change while the broker runs.
    pub settings: watch::Receiver<Arc<EngineSettings>>,
    /// The archiver, if the settings have an archive.
    pub archive: Arc<ArchiveSlot>,
    /// Grants in force; `grants.rs` updates them.
    pub(crate) access: Arc<Access>,
    /// Consumers of the partitions led here.
    pub(crate) consumer_counts: Arc<ConsumerCounts>,
    /// What the subscriptions do in the partitions led here.
    pub(crate) activities: Arc<Activities>,
    /// Append times of the records at the offsets of consumer groups, as of the last scrape.
    pub(crate) append_times: Arc<tokio::sync::Mutex<HashMap<(RaftGroupId, u64), u64>>>,
    /// Offsets of consumer groups, as their coordinators last reported them for a scrape.
    pub(crate) last_positions: Arc<LastPositions>,
    /// Indexes of the partitions in which keys were looked up.
    pub(crate) key_indexes: Arc<KeyIndexes>,
    /// Held while a client creates an object within `quotas.declared`.
    pub(crate) declaring: Arc<tokio::sync::Mutex<()>>,
    /// Producer ids for callers that need one each.
    pub(crate) producer_block: Arc<tokio::sync::Mutex<Block>>,
}

/// The unused rest of a block of producer ids.
#[derive(Default)]
pub(crate) struct Block {
    pub(crate) numbers: std::ops::Range<u64>,
    /// Whether the cluster had its key before the block. A broker that knows an id of the block can
    /// check its owner only then.
    pub(crate) follows_key: bool,
}

/// Position of a published batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Id of the topic.
    pub topic_id: u64,
    /// Offset of the first record.
    pub base_offset: u64,
}

/// A partition of a topic.
pub(crate) struct Found {
    /// Raft group of the partition.
    pub(crate) group: RaftGroupId,
    /// Largest accepted batch, in bytes.
    pub(crate) batch_bytes_max: u32,
    /// Whether the topic limits the bytes that are published each second.
    pub(crate) is_limited: bool,
    /// Whether the topic is compacted, so that its records need keys.
    pub(crate) needs_keys: bool,
    /// Whether the timestamps of its records are their append times.
    pub(crate) log_append_time: bool,
    /// Full name of the topic.
    pub(crate) topic: String,
    /// Id of the topic.
    pub(crate) topic_id: u64,
}

impl Found {
    /// Checks that the topic has the id that a request expects; 0 accepts any.
    pub(crate) fn of_topic(self, wanted: u64) -> Result<Self, Error> {
        check_topic_id(&self.topic, self.topic_id, wanted)?;
        Ok(self)
    }
}

pub(crate) fn check_topic_id(topic: &str, id: u64, wanted: u64) -> Result<(), Error> {
    let rule = "offsets and sequences of the earlier topic are invalid, start again";
    Recreated { kind: ErrorKind::TopicRecreated, noun: "topic", rule }.check(topic, id, wanted)
}

/// Largest batch that a topic accepts, in bytes.
pub(crate) fn batch_bytes_max(spec: &TopicSpec) -> u32 {
    if spec.message_bytes_max == 0 { BATCH_BYTES_DEFAULT } else { spec.message_bytes_max }
}

pub(crate) fn no_partition(topic: &str, count: usize, partition: u32) -> Error {
    let text = weir_core::pattern::syntax::no_partition(topic, count, partition);
    Error::new(ErrorKind::UnknownPartition, text)
}

/// Error for a record without a key, by its position in a request to a compacted topic.
pub(crate) fn no_key(topic: &str, position: usize) -> Error {
    let text = format!("record {position} has no key, but topic {topic} is compacted; set a key");
    Error::new(ErrorKind::InvalidRecords, text)
}

/// Refuses a batch that is larger than the topic accepts.
pub(crate) fn check_bytes(topic: &str, bytes: usize, most: usize) -> Result<(), Error> {
    if bytes <= most {
        return Ok(());
    }
    let text = format!("the batch has {bytes} bytes, topic {topic} accepts at most {most}");
    Err(Error::new(ErrorKind::TooLarge, text))
}

/// The refusal of a request for an earlier object of the same name.
pub(crate) struct Recreated {
    pub(crate) kind: ErrorKind,
    pub(crate) noun: &'static str,
    /// The consequence for the client.
    pub(crate) rule: &'static str,
}

impl Recreated {
    /// Compares the id of an object with the expected one; 0 accepts any.
    pub(crate) fn check(self, name: &str, id: u64, wanted: u64) -> Result<(), Error> {
        if wanted == 0 || wanted == id {
            return Ok(());
        }
        let Self { kind, noun, rule } = self;
        let text = format!(
            "{noun} {name} was deleted and re-created: it has id {id}, not {wanted}; {rule}"
        );
        Err(Error::new(kind, text))
    }
}

/// Refuses an offset that is outside of the log of a partition.
pub(crate) async fn check_range(
    engine: &Engine,
    partition: &mut PartitionReader,
    offset: u64,
) -> Result<(), Error> {
    if offset > partition.tail.high_watermark() {
        let seen =
            partition.progress.wait_for(|p| p.high_watermark >= offset || p.serving.is_none());
        let _ = timeout(CUT_OFF_MAX, seen).await;
        // A follower can apply committed records before a leader whose disk is slow.
        let unapplied = partition.tail.high_watermark() + 1..=partition.tail.end_offset();
        // With a lengthened election timeout, a replaced leader outlasts the wait.
        let may_be_replaced =
            partition.tail.gate().has_long_timeout() && offset > partition.tail.high_watermark();
        if partition.serving().is_none() || unapplied.contains(&offset) || may_be_replaced {
            return Err(engine.view.not_leader(partition.group));
        }
    }
    let start = partition.tail.start_offset();
    let end = partition.tail.high_watermark();
    if (start..=end).contains(&offset) {
        return Ok(());
    }
    let number = engine.view.metadata().assignment(partition.group).map_or(0, |a| a.partition);
    let text = format!(
        "offset {offset} is outside of the log of partition {number}: use {start} to {end}"
    );
    Err(Error::new(ErrorKind::OffsetOutOfRange, text))
}

/// Returns the broker with the only replica of a temporary queue, and `None` for another topic.
pub(crate) fn broker_of_temporary(meta: &Metadata, topic: &Topic) -> Option<BrokerId> {
    let group = RaftGroupId(*topic.groups.first().filter(|_| topic.is_temporary)?);
    Some(BrokerId(meta.assignment(group)?.replicas.first()?.broker))
}

fn no_controller() -> Error {
    Error::new(ErrorKind::NoController, "the metadata group has no leader; retry")
}

/// Chooses brokers for the partitions that a topic lacks.
pub(crate) fn placements(
    meta: &Metadata,
    outages: &Outages,
    name: &str,
    spec: &TopicSpec,
) -> Result<Vec<Placement>, Error> {
    // Its delayed messages must not make a temporary queue depend on a second broker.
    if let Some(queue) = meta.topics.get(&spec.schedule_for)
        && !meta.topics.contains_key(name)
        && let Some(broker) = broker_of_temporary(meta, queue)
        && meta.broker(broker).is_some_and(|broker| broker.phase() == Phase::Active)
    {
        return Ok(vec![Placement { brokers: vec![broker.0] }]);
    }

    let placed = match spec.memory {
        true => {
            let brokers = outages.mark(meta.memory_candidates());
            placement::place_in_memory(meta, brokers, name, spec.partitions)?
        }
        false => {
            let brokers = outages.mark(meta.candidates());
            placement::place_topic(meta, brokers, name, spec.partitions, spec.replicas)?
        }
    };
    Ok(placed.iter().map(|p| Placement { brokers: p.iter().map(|b| b.0).collect() }).collect())
}

impl Engine {
    /// Combines the parts of a broker whose core is running.
    pub fn new(
        view: Arc<BrokerView>,
        driver: Driver,
        metrics: Arc<Metrics>,
        remote: Arc<dyn Remote>,
        settings: watch::Receiver<Arc<EngineSettings>>,
        budget: Budget,
    ) -> Self {
        let access = Arc::new(Access::new(view.clone(), metrics.clone(), &settings.borrow()));
        Self {
            quotas: Arc::new(Quotas::new(settings.clone(), view.clone(), metrics.clone())),
            view,
            driver,
            metrics,
            remote,
            settings,
            access,
            archive: Arc::default(),
            consumer_counts: Arc::default(),
            activities: Arc::default(),
            key_indexes: Arc::new(KeyIndexes::new(budget.indexed_keys.clone())),
            append_times: Arc::default(),
            last_positions: Arc::default(),
            declaring: Arc::default(),
            producer_block: Arc::default(),
            unpacker: Unpacker::new(&budget),
            budget,
        }
    }

    /// Returns the status of the archive if this broker is the controller.
    pub fn own_archive_status(&self) -> Option<ArchiveStatus> {
        self.archive.own_status(self.view.stamp_ms())
    }

    /// Returns the controller's status without waiting for it; `None` without an archive, unless a
    /// removed one is a cause of trouble.
    pub(crate) fn archive_status(&self) -> Option<ArchiveStatus> {
        let url = self.settings.borrow().archive_url.clone();
        let reported = || self.archive.reported_by(self.view.controller()?);
        let known = self.own_archive_status().or_else(reported);
        known.or(url.map(|url| ArchiveStatus { url, ..Default::default() }))
    }

    /// Refuses what the session may not do. The error is the same for objects that do not exist.
    pub(crate) fn authorize(
        &self,
        session: &Session,
        action: Action,
        on: Resource<'_>,
    ) -> Result<(), Error> {
        self.access.authorize(session, action, on)
    }

    /// Authorizes a request that its leader authorizes again. Only a refusal is recorded here.
    pub(crate) fn authorize_ahead(
        &self,
        session: &Session,
        action: Action,
        on: Resource<'_>,
    ) -> Result<(), Error> {
        self.access.check(session, action, on).or_else(|_| self.authorize(session, action, on))
    }

    /// Finds a partition of the topic with this full name, for a request of a client.
    pub(crate) fn resolve_partition(
        &self,
        session: &Session,
        action: Action,
        topic: &str,
        partition: u32,
    ) -> Result<Found, Error> {
        self.authorize(session, action, Resource::Topic(topic))?;
        self.find_partition(topic, partition)
    }

    /// As [`Self::resolve_partition`], for the broker itself.
    pub(crate) fn find_partition(&self, topic: &str, partition: u32) -> Result<Found, Error> {
        let meta = self.view.metadata();
        let found = meta.topics.get(topic).ok_or_else(|| self.unknown_topic(topic))?;
        let Some(group) = found.groups.get(partition as usize) else {
            return Err(no_partition(topic, found.groups.len(), partition));
        };
        Ok(Found {
            group: RaftGroupId(*group),
            batch_bytes_max: batch_bytes_max(&found.spec),
            is_limited: found.spec.publish_bytes_per_second > 0,
            needs_keys: found.spec.compaction().is_some(),
            log_append_time: found.spec.log_append_time,
            topic: topic.to_owned(),
            topic_id: found.id,
        })
    }

    pub(crate) fn unknown_topic(&self, topic: &str) -> Error {
        self.not_found(ErrorKind::UnknownTopic, format!("topic {topic} does not exist"))
    }

    /// Error for an object that the local metadata does not contain. A broker that is not ready may
    /// have outdated metadata, and reports that instead.
    pub(crate) fn not_found(&self, kind: ErrorKind, text: String) -> Error {
        match why_not_ready(&self.view) {
            Some(why) => Error::new(ErrorKind::NotReady, format!("broker not ready: {why}")),
            None if self.is_standby() => Refusal::Standby.into(),
            None => Error::new(kind, text),
        }
    }

    fn is_standby(&self) -> bool {
        self.settings.borrow().is_standby && self.view.metadata().is_unused()
    }

    /// Returns a reader of a partition led here. Waits until a new leader has applied everything
    /// that was committed before its term.
    pub(crate) async fn led_partition(&self, group: RaftGroupId) -> Result<PartitionReader, Error> {
        if !self.view.leads(group) {
            return Err(self.view.not_leader(group));
        }
        let mut partition =
            self.view.partition(group).ok_or_else(|| self.view.not_leader(group))?;
        let decided =
            partition.progress.wait_for(|p| p.serving.is_some() || !self.view.leads(group));
        let decided = timeout(SERVES_WITHIN, decided);
        let serves = matches!(decided.await, Ok(Ok(p)) if p.serving.is_some());
        if serves { Ok(partition) } else { Err(self.view.not_leader(group)) }
    }

    /// Proposes a metadata command at the leader of the metadata group. Returns the id of the new
    /// broker or the first new producer id, and 0 for other commands.
    ///
    /// It waits for a handover of that leadership, but never repeats a proposal that may have been
    /// appended.
    pub async fn propose(&self, command: impl Into<Command>) -> Result<u64, Error> {
        let command: Command = command.into();
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        let is_refused = |error: &Error| error.kind == ErrorKind::NotLeader;
        let attempt = || self.propose_once(command.clone());

        match retry_until(deadline, is_refused, attempt).await {
            // The caller has named no partition, so it cannot follow a leader.
            Err(error) if is_refused(&error) => {
                Err(Error::new(ErrorKind::NoController, "the metadata leader has changed; retry"))
            }
            outcome => outcome,
        }
    }

    /// Fails with [`ErrorKind::NotLeader`] only if the command was not appended. After the append,
    /// brokers of every version report [`ErrorKind::LeadershipLost`] instead.
    fn propose_once(&self, command: Command) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            let controller = self.view.wait_for_handover().await.ok_or_else(no_controller)?;
            if controller == self.view.broker {
                return Ok(self.driver.propose(command).await?.number);
            }

            let meta = self.view.metadata();
            let controller = meta.broker(controller).ok_or_else(no_controller)?;
            let applied = tokio::select! {
                biased;
                applied = self.remote.propose(controller, command) => applied,
                () = self.replaced(BrokerId(controller.id)) => {
                    let text = "the metadata leader has changed before it answered; retry";
                    Err(Error::new(ErrorKind::NoController, text))
                }
            };
            let applied = applied.map_err(|error| match error.kind {
                ErrorKind::LeaderUnreachable => {
                    let address = &controller.peer_address;
                    let why = &error.message;
                    let text = format!("cannot reach the metadata leader at {address}: {why}");
                    Error::new(ErrorKind::NoController, text)
                }
                _ => error,
            })?;

            // waits until the result is applied here, so that the caller's next request sees it
            self.await_version(applied.version).await;
            Ok(applied.number)
        })
    }

    /// Waits for a metadata leader, but not for longer than an election takes.
    pub(crate) async fn await_controller(&self) -> Result<(), Error> {
        let elected = self.view.wait_for_leader(METADATA_GROUP, Instant::now() + ELECTED_WITHIN);
        elected.await.map(drop).ok_or_else(no_controller)
    }

    /// Waits until a broker no longer leads the metadata group. A failed machine ends no call.
    async fn replaced(&self, controller: BrokerId) {
        self.view.wait_for_leader_change(METADATA_GROUP, controller, CONTROLLER_GRACE_PERIOD).await;
    }

    /// Asks the metadata leader for its version, and waits until that is applied here. Returns
    /// false if this fails, or if no other broker is the leader.
    pub(crate) async fn catch_up_with_controller(&self) -> bool {
        let meta = self.view.metadata();
        let other = self.view.controller().filter(|id| *id != self.view.broker);
        let Some(controller) = other.and_then(|id| meta.broker(id)) else { return false };

        let answer = tokio::select! {
            answer = timeout(APPLIED_WITHIN, self.remote.await_version(controller, 0)) => answer,
            () = self.replaced(BrokerId(controller.id)) => return false,
        };
        let Ok(Ok(version)) = answer else { return false };
        self.await_version(version).await >= version
    }

    /// Waits briefly until a version of the metadata is applied here. Returns the current one.
    pub async fn await_version(&self, version: u64) -> u64 {
        let deadline = Instant::now() + APPLIED_WITHIN;
        self.view.wait_for_metadata(deadline, |meta| meta.version >= version).await;
        self.view.metadata.borrow().version
    }

    /// As [`Self::await_version`], for another broker. One that asks for version 0 takes the answer
    /// for the newest version, so it gets none while the metadata leader is doubted.
    pub async fn version_for_peer(&self, version: u64) -> Result<u64, Error> {
        if version == 0 && self.view.doubts_controller() {
            let text = "the metadata leader may have been replaced; retry";
            return Err(Error::new(ErrorKind::NoController, text));
        }
        Ok(self.await_version(version).await)
    }

    /// Proposes the command that `decide` derives from the metadata; repeats both if the metadata
    /// changed concurrently.
    pub(crate) async fn propose_with_retry<F>(&self, decide: F) -> Result<u64, Error>
    where
        F: Fn(&Metadata) -> Result<Command, Error>,
    {
        // An error of `decide` is final, so it is passed on as the inner result.
        let attempt = || async {
            let command = decide(&self.view.metadata());
            match command {
                Ok(command) => self.propose(command).await.map(Ok),
                Err(refusal) => Ok(Err(refusal)),
            }
        };
        attempt.retry(STALE_RETRIES).when(|error| error.kind == ErrorKind::Stale).await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::follower::{Follower, LEADER, Reaction};
    use futures::FutureExt as _;
    use std::iter::repeat_n;
    use std::pin::pin;
    use tokio::time::sleep;
    use weir_core::effects::{Envelope, PeerMessage};
    use weir_core::eraftpb::{Message, MessageType};
    use weir_core::machine::metadata::command::CommandKind;

    const REFUSAL: Reaction = Reaction::Fail(ErrorKind::NotLeader);

    async fn allocate(engine: &Engine) -> Result<u64, ErrorKind> {
        engine.propose(CommandKind::AllocateProducers(1)).await.map_err(|error| error.kind)
    }

    /// Simulated time in which an election timeout returns to its ordinary length.
    const RECOVERY: Duration = Duration::from_secs(30);

    /// Deposes the only replica of a group until its election timeout has the greatest length.
    async fn lengthen_timeout(engine: &Engine, group: RaftGroupId) {
        let deposed = engine.driver.update_group(group, move |node| {
            for _ in 0..5 {
                let replica = node.group(group).unwrap();
                let message = Message {
                    msg_type: MessageType::MsgAppendResponse,
                    from: replica.replica().0,
                    to: replica.replica().0,
                    term: replica.term() + 1,
                    ..Default::default()
                };
                node.peer(LEADER, PeerMessage::Raft(Envelope { group, message }));
            }
        });
        deposed.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_grants_no_lease_while_its_core_doubts_the_metadata_leader() {
        let engine = Follower::start(Duration::ZERO).await.leader;
        lengthen_timeout(&engine, METADATA_GROUP).await;
        assert_eq!(engine.version_for_peer(0).await.unwrap_err().kind, ErrorKind::NoController);
        engine.version_for_peer(1).await.unwrap();

        sleep(RECOVERY).await;
        engine.version_for_peer(0).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_with_a_long_timeout_calls_no_later_offset_out_of_range() {
        let engine = Follower::start(Duration::ZERO).await.leader;
        let group = engine.create_topic(1).await[0];
        lengthen_timeout(&engine, group).await;
        let mut partition = engine.view.partition(group).unwrap();
        let served = partition.progress.wait_for(|progress| progress.serving.is_some());
        timeout(RECOVERY, served).await.unwrap().unwrap();

        check_range(&engine, &mut partition, 0).await.unwrap();
        let refusal = check_range(&engine, &mut partition, 9).await.unwrap_err();
        assert_eq!(refusal.kind, ErrorKind::NotLeader);

        sleep(RECOVERY).await;
        let refusal = check_range(&engine, &mut partition, 9).await.unwrap_err();
        assert_eq!(refusal.kind, ErrorKind::OffsetOutOfRange);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_proposal_is_repeated_until_it_is_accepted_or_the_deadline_passes() {
        let follower = Follower::start(Duration::ZERO).await;
        let first = allocate(&follower.engine).await.unwrap();

        follower.script(repeat_n(REFUSAL, 10));
        assert_eq!(allocate(&follower.engine).await, Ok(first + 1));

        follower.script(repeat_n(REFUSAL, 1_000));
        assert_eq!(allocate(&follower.engine).await, Err(ErrorKind::NoController));
    }

    #[tokio::test(start_paused = true)]
    async fn a_proposal_with_an_unknown_outcome_is_not_repeated() {
        let follower = Follower::start(Duration::ZERO).await;
        for (failure, reported) in [
            (ErrorKind::LeadershipLost, ErrorKind::LeadershipLost),
            (ErrorKind::Stopping, ErrorKind::Stopping),
            (ErrorKind::LeaderUnreachable, ErrorKind::NoController),
        ] {
            follower.script([Reaction::Fail(failure)]);
            assert_eq!(allocate(&follower.engine).await, Err(reported));
        }

        follower.script([Reaction::Hang]);
        let mut abandoned = pin!(allocate(&follower.engine));
        assert_eq!(abandoned.as_mut().now_or_never(), None);
        follower.set_controller(None);
        let outcome = timeout(2 * CONTROLLER_GRACE_PERIOD, abandoned).await;
        assert_eq!(outcome, Ok(Err(ErrorKind::NoController)), "it waits for no successor");
    }

    #[tokio::test(start_paused = true)]
    async fn a_proposal_waits_for_a_successor_but_not_for_a_lost_majority() {
        let follower = Follower::start(Duration::ZERO).await;
        follower.set_controller(None);
        let mut waiting = pin!(allocate(&follower.engine));
        assert_eq!(waiting.as_mut().now_or_never(), None);
        sleep(HANDOVER_TIMEOUT / 2).await;
        follower.set_controller(Some(LEADER));
        waiting.await.unwrap();

        follower.set_controller(None);
        assert_eq!(allocate(&follower.engine).await, Err(ErrorKind::NoController));
        follower.set_controller(None); // a failed election
        assert_eq!(allocate(&follower.engine).now_or_never(), Some(Err(ErrorKind::NoController)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lagging_broker_knows_its_own_change_when_it_answers() {
        let follower = Follower::start(APPLIED_WITHIN / 2).await;
        let id = allocate(&follower.engine).await.unwrap();
        assert!(follower.engine.view.metadata().next_producer_id > id);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lagging_broker_accepts_a_producer_id_from_another_broker() {
        let follower = Follower::start(APPLIED_WITHIN / 2).await;
        let id = allocate(&follower.leader).await.unwrap();
        assert!(follower.engine.view.metadata().next_producer_id <= id);

        follower.engine.check_producer(&Session::default(), "default/t", id).await.unwrap();
    }
}
