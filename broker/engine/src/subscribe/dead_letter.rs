//! Dead letters: messages, and batches that cannot be decoded, in the dead-letter topic of a
//! subscription. A message keeps its value, key, time, compression and all headers in order.
//! Headers that start with `weir-dead-` describe its origin.

use super::dead_history::{self, BCC, CC, Death, EXCHANGE, EXPIRATION, HISTORY, ROUTING_KEY};
use super::selector::Selector;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::publish::forward::{self, Limit, Pending, Published};
use crate::schedule::log::prepare;
use crate::schedule::message::{requested_delay_ms, set_due};
use bytes::Bytes;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use weir_core::batch::{BatchHeader, ProducerStamp};
use weir_core::delivery::Cause;
use weir_core::ids::{RaftGroupId, SubscriptionId, TopicId};
use weir_core::machine::channel;
use weir_core::machine::metadata::hashing::routed_headers;
use weir_core::machine::metadata::names;
use weir_core::machine::metadata::routing::{Routed, Way};
use weir_core::machine::metadata::state::{DeadLetterExchange, MetadataState, Subscription, Topic};
use weir_core::machine::partition::cursor::Failed;
use weir_core::machine::partition::origins::Origin;
use weir_core::pattern::name::{encode, namespace, short_text};
use weir_core::replica::tail::LogBatch;
use weir_filter::redrive::Owner;
use weir_filter::routing;
use weir_records::{self as records, Compression, Record};
use weir_security::{Action, Resource, Session};

/// Prefix of the headers that describe the origin of a dead letter.
pub const PREFIX: &str = "weir-dead-";
/// Header of a dead letter whose value is a whole stored batch: the number of records in it.
pub const BATCH: &str = "weir-dead-batch-records";

pub use weir_filter::routing::ONLY_FOR;

/// Header with the time at which a message expires, in decimal ms since the epoch.
pub const EXPIRES: &str = "weir-expires-ms";
/// Header with the ids of the subscriptions whose limits have moved a message since a consumer last
/// decided about it, each followed by a comma.
const PATH: &str = "weir-dead-path";
/// Header with the stamp of the batch in which a broker has written [`PATH`].
const PATH_CHECK: &str = "weir-dead-path-check";
/// Longest delay, ms: ten years, as for a publish.
const DELAY_MS_MAX: u64 = 315_360_000_000;

/// A topic that receives a dead letter.
pub(super) struct Target {
    topic: String,
    /// 0 for none
    delay_ms: u64,
    /// see [`Way::is_optional`]
    is_optional: bool,
}

impl Target {
    fn dead_letter_topic(source: &Source) -> Self {
        Self { topic: source.dead_letter_topic.clone(), delay_ms: 0, is_optional: false }
    }

    /// The scheduled messages of the same topic, which wait until it has room.
    fn scheduled(&self) -> Self {
        Self { topic: self.topic.clone(), delay_ms: 1, ..*self }
    }
}

/// Lets the dead letters of a queue that must end wait among the scheduled messages of a full target.
#[derive(Clone, Default)]
pub(super) struct Handover {
    pub(super) is_ending: bool,
    /// The offsets and targets for which that was tried. A topic and its schedule detect duplicates
    /// separately, so a retry must go the same way.
    tried: Arc<Mutex<BTreeSet<(u64, String)>>>,
}

impl Handover {
    async fn publish_to(
        &self,
        engine: &Engine,
        to: &Target,
        source: &Source,
        letter: &DeadLetter,
        offset: u64,
    ) -> Result<(), Error> {
        let is_tried = self.is_ending && self.tried.lock().contains(&(offset, to.topic.clone()));
        if !is_tried {
            let moved = publish_to(engine, to, source, letter.clone(), offset).await;
            let is_full = moved.as_ref().is_err_and(|error| error.kind == ErrorKind::BacklogFull);
            if !(is_full && self.is_ending) || to.is_optional {
                return moved;
            }
        }

        self.schedule(engine, to, source, letter, offset).await
    }

    async fn schedule(
        &self,
        engine: &Engine,
        to: &Target,
        source: &Source,
        letter: &DeadLetter,
        offset: u64,
    ) -> Result<(), Error> {
        self.tried.lock().insert((offset, to.topic.clone()));
        Box::pin(publish_to(engine, &to.scheduled(), source, letter.clone(), offset)).await
    }
}

/// Origin of dead letters: a subscription in one partition.
#[derive(Clone, Debug)]
pub struct Source {
    /// Id of the subscription.
    pub subscription: SubscriptionId,
    /// Full name of the subscription.
    pub subscription_name: String,
    /// Dead-letter topic; empty if the subscription has none.
    pub dead_letter_topic: String,
    /// Topic that the subscription reads.
    pub topic: String,
    /// Partition of that topic.
    pub partition: u32,
    /// Raft group of the partition.
    pub group: RaftGroupId,
    /// Number of seeks of the subscription so far: a message that fails again after a seek is
    /// another dead letter.
    pub seeks: u64,
}

/// A dead letter and the compression of its batch.
#[derive(Clone)]
pub struct DeadLetter {
    record: Record,
    compression: Compression,
    is_circling: bool,
}

impl DeadLetter {
    /// The record to publish.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Returns true if limits alone have led the message back to a subscription. It is dropped,
    /// because it would be moved without end.
    pub(super) fn is_circling(&self) -> bool {
        self.is_circling
    }

    /// Size of its batch before compression, at most.
    pub fn bytes(&self) -> usize {
        records::batch_bytes_max(std::slice::from_ref(&self.record))
    }
}

fn describe(record: &mut Record, source: &Source, offset: u64, reason: String) {
    // replaces the headers of an earlier move; subscriptions of the dead-letter topic read it too
    record.headers.retain(|(name, _)| !name.starts_with(PREFIX));
    routing::unreserve(record);
    record.headers.retain(|(name, _)| name != EXPIRES); // a copy starts a new lifetime
    let fields: [(&str, Bytes); 5] = [
        ("reason", reason.into()),
        ("subscription", source.subscription_name.clone().into()),
        ("topic", source.topic.clone().into()),
        ("partition", source.partition.to_string().into()),
        ("offset", offset.to_string().into()),
    ];
    for (name, value) in fields {
        record.headers.push((format!("{PREFIX}{name}"), Some(value)));
    }
}

fn path_check(ProducerStamp { id, epoch, sequence }: ProducerStamp) -> String {
    format!("{id:x}.{epoch:x}.{sequence:x}")
}

/// Removes the path of a dead letter that a client has published again, in `batch`. That was a
/// decision about the message, so limits alone have not led it here.
pub(super) fn forget_copied_path(record: &mut Record, batch: &[u8]) {
    let Some(check) = record.header(PATH_CHECK) else { return };
    let stamp = BatchHeader::check_stored(batch).ok().and_then(|header| header.producer);
    if stamp.is_none_or(|stamp| *check != path_check(stamp)) {
        record.headers.retain(|(name, _)| name != PATH);
    }
}

/// Name of a cause in headers and metrics.
pub(super) fn label(cause: &Cause) -> &'static str {
    match cause {
        Cause::Exhausted | Cause::Failed(_) => "exhausted",
        Cause::Rejected(_) => "rejected",
        Cause::Expired => "expired",
        Cause::Overflowed => "maxlen",
    }
}

/// Builds the dead letter of a message.
pub fn of_message(
    source: &Source,
    mut record: Record,
    failed: Failed,
    cause: &Cause,
    compression: Compression,
) -> DeadLetter {
    let Failed { offset, deliveries } = failed;
    let path = record.header(PATH).cloned().unwrap_or_default();
    let reason = match cause {
        Cause::Exhausted | Cause::Failed(_) => format!("{deliveries} deliveries failed"),
        other => label(other).to_owned(),
    };
    describe(&mut record, source, offset, reason);
    record.set_header(&format!("{PREFIX}deliveries"), deliveries.to_string());
    let mut is_circling = false;
    match cause {
        Cause::Exhausted => {}
        Cause::Failed(text) | Cause::Rejected(text) => {
            record.set_header(&format!("{PREFIX}detail"), text.to_string());
        }
        Cause::Expired | Cause::Overflowed => {
            let id = source.subscription.0.to_string();
            is_circling = path.split(|byte| *byte == b',').any(|step| step == id.as_bytes());
            record.set_header(PATH, [&path[..], id.as_bytes(), b","].concat());
        }
    }
    DeadLetter { record, compression, is_circling }
}

/// As [`of_message`], for a dead-letter exchange.
pub(super) fn for_exchange(
    to: &DeadLetterExchange,
    source: &Source,
    record: Record,
    failed: Failed,
    cause: &Cause,
) -> DeadLetter {
    let text = |name| record.header(name).map(|text| String::from_utf8_lossy(text).into_owned());
    let death = Death {
        queue: short_text(&source.subscription_name).into_owned(),
        reason: label(cause).to_owned(),
        count: 1,
        seconds: records::now_ms() / 1_000,
        is_first: false,
        exchange: text(EXCHANGE).unwrap_or_default(),
        key: text(ROUTING_KEY).unwrap_or_else(|| short_text(&source.topic).into_owned()),
        expiration: text(EXPIRATION).unwrap_or_default(),
        copies: dead_history::keys_in(&record, CC),
    };
    let key = to.key.clone().unwrap_or_else(|| death.key.clone());
    let exchange = short_text(&to.exchange).into_owned();
    let history = dead_history::of(&record);
    let last_exchange = history.iter().find(|known| known.is_like(&death));
    let last_exchange = last_exchange
        .filter(|known| known.exchange != death.exchange)
        .map(|_| death.exchange.clone());
    let history = dead_history::with(history, death);
    let mut letter = of_message(source, record, failed, cause, Compression::None);
    let record = &mut letter.record;
    record.headers.retain(|(name, _)| name != EXPIRATION && name != EXCHANGE);
    if to.key.is_some() {
        record.headers.retain(|(name, _)| name != CC && name != BCC); // it replaces all keys
    }
    record.set_header(HISTORY, history);
    if let Some(exchange) = last_exchange {
        record.set_header(dead_history::LAST_EXCHANGE, exchange);
    }
    record.set_header(ROUTING_KEY, key);
    if !exchange.is_empty() {
        record.set_header(EXCHANGE, exchange);
    }
    letter
}

/// The text of a header; empty if it is missing.
fn text_of<'a>(record: &'a Record, header: &str) -> Cow<'a, str> {
    String::from_utf8_lossy(record.header(header).map_or(&[][..], |text| &text[..]))
}

/// Returns the topics to which the dead-letter exchange of a queue routes a dead letter.
fn routed_topics<'a>(
    meta: &'a MetadataState,
    queue: &str,
    exchange: &str,
    record: &Record,
) -> Vec<(&'a Topic, Way)> {
    let key = text_of(record, ROUTING_KEY);
    let copies = [CC, BCC].map(|header| dead_history::keys_in(record, header)).concat();
    let keys = Vec::from_iter([&*key].into_iter().chain(copies.iter().map(String::as_str)));
    let headers = routed_headers(&record.headers, &record.headers);

    let message = Routed { keys: &keys, headers: &headers };
    meta.route(namespace(queue), exchange, message)
}

/// Returns the targets of a dead letter: those of its exchange, or else the dead-letter topic.
pub(super) fn route(
    engine: &Engine,
    exchange: Option<&DeadLetterExchange>,
    source: &Source,
    letter: &DeadLetter,
) -> Vec<Target> {
    let Some(DeadLetterExchange { exchange, .. }) = exchange else {
        return vec![Target::dead_letter_topic(source)];
    };

    let record = &letter.record;
    let key = text_of(record, ROUTING_KEY);
    let delay_ms = requested_delay_ms(record).unwrap_or(0).min(DELAY_MS_MAX);

    let meta = engine.view.metadata();
    // JMS has no rule that drops them, so they wait until a client has created their queue again.
    let queue = meta.subscription_by_id(source.subscription).and_then(|s| s.queue.as_ref());
    if exchange.is_empty() && queue.is_some_and(|queue| queue.is_of_jms()) {
        let topic = format!("{}/{}", namespace(&source.subscription_name), encode(&key));
        if !meta.topics.contains_key(&topic) {
            return vec![Target { topic, delay_ms: 0, is_optional: false }];
        }
    }

    let topics = routed_topics(&meta, &source.subscription_name, exchange, record).into_iter();

    // It would displace a message of a full queue, only to be dropped there.
    let path = text_of(record, PATH);
    let has_left = |topic: &Topic| {
        let is_in_path = |id: SubscriptionId| path.split(',').any(|step| step == id.0.to_string());
        let mut readers = meta.subscriptions_of(TopicId(topic.id));
        readers.next().is_some_and(is_in_path) && readers.next().is_none()
    };
    let topics = topics.filter(|(topic, way)| way.delays && delay_ms > 0 || !has_left(topic));
    Vec::from_iter(topics.map(|(topic, way)| Target {
        topic: topic.name.clone(),
        delay_ms: if way.delays { delay_ms } else { 0 },
        is_optional: way.is_optional,
    }))
}

/// Builds the dead letter of a batch that cannot be decoded; its value is the unchanged batch.
pub fn of_batch(source: &Source, batch: &LogBatch) -> DeadLetter {
    let timestamp_ms = i64::try_from(batch.append_time_ms).unwrap_or(i64::MAX);
    let mut record = Record { value: Some(batch.data.clone()), timestamp_ms, ..Default::default() };
    describe(&mut record, source, batch.base_offset, "the records cannot be decoded".to_owned());
    record.set_header(BATCH, batch.count.to_string());
    DeadLetter { record, compression: Compression::None, is_circling: false }
}

/// Returns true if a queue's dead-letter exchange leads a dead letter to a topic.
fn is_routed_by(meta: &MetadataState, queue: &Subscription, letter: &Record, to: &Topic) -> bool {
    let declared = queue.queue.as_ref().and_then(|declared| declared.dead_letters.as_ref());
    let Some(DeadLetterExchange { exchange, key }) = declared else { return false };

    let topics = routed_topics(meta, &queue.name, exchange, letter);
    key.as_ref().is_none_or(|key| *key == text_of(letter, ROUTING_KEY))
        && topics.iter().any(|(topic, _)| topic.id == to.id)
}

/// Refuses a message that a queue may drop, because its dead-letter queue keeps no copy. The record
/// has the headers with which it will be stored.
fn check_kept_by(queue: &Subscription, record: &Record) -> Result<(), Error> {
    let Subscription { name, spec, .. } = queue;
    let selector = Selector::parse(&spec.selector)?;
    let why = if queue.owner().is_some() {
        "is temporary"
    } else if !spec.filter.trim().is_empty() {
        "has a filter, which may exclude the message"
    } else if !routing::is_routed_to(record, &spec.topic, name.as_bytes(), &spec.routing_keys) {
        "has routing keys that exclude the message"
    } else if selector.is_some_and(|selector| !selector.selects(record)) {
        "has a selector that excludes the message"
    } else {
        return Ok(());
    };

    let text = format!("queue {name} {why}; consume the dead letter instead");
    Err(Error::new(ErrorKind::Invalid, text))
}

/// Publishes a dead letter to its original topic again, without the headers of this module, for the
/// subscription whose deliveries failed. `origin` is the position of the dead letter. Returns
/// `None` if it was published before, or belongs to an earlier subscription of that name.
///
/// Any client can publish a message with these headers. The named subscription must therefore use
/// this topic for its dead letters, or have used it, and read the named topic. So nothing is
/// written to topics to which clients cannot publish, and no limit of another topic is bypassed.
/// A queue uses the topics to which its dead-letter exchange routes the message.
pub async fn give_back(
    engine: &Engine,
    session: &Session,
    origin: Origin,
) -> Result<Option<Published>, Error> {
    let group = RaftGroupId(origin.source.group);
    let partition = engine.led_partition(group).await?;
    let batches = partition.read(origin.offset, 1).await?;
    let batch = batches.into_iter().next().filter(|batch| batch.base_offset <= origin.offset);
    let batch = batch.ok_or_else(|| {
        Error::new(ErrorKind::NotADeadLetter, "retention has removed the dead letter")
    })?;
    let _budget = engine
        .budget
        .publishes
        .take(batch.data.len() + records::decompression_bytes_max(&batch.data))
        .await;
    let compression = Compression::of_batch(&batch.data).unwrap_or_default();
    let at = (origin.offset - batch.base_offset) as usize;
    let data = batch.data.clone();
    let decode = move || {
        let chosen = records::decode_as(&data, |delta, record| (delta == at).then_some(record));
        chosen.ok()?.into_iter().flatten().next()
    };
    let record = engine.unpacker.run_decoding(&batch.data, decode).await;
    let mut record = record.ok_or_else(|| {
        Error::new(ErrorKind::NotADeadLetter, "the dead letter was removed or cannot be decoded")
    })?;
    if record.header(BATCH).is_some() {
        let text = "the dead letter contains a batch that cannot be decoded and would fail again";
        return Err(Error::new(ErrorKind::Undecodable, text));
    }
    let field = |name: &str| {
        Some(String::from_utf8_lossy(record.header(&format!("{PREFIX}{name}"))?).into_owned())
    };
    let (Some(topic), Some(subscription)) = (field("topic"), field("subscription")) else {
        let text = "not a dead letter: the headers with its origin are missing";
        return Err(Error::new(ErrorKind::NotADeadLetter, text));
    };
    engine.authorize(session, Action::Publish, Resource::Topic(&topic))?;
    let meta = engine.view.metadata();
    let foreign = || {
        let text = "not a dead letter of this topic: the subscription in its headers has another \
                    dead-letter topic, or does not read the topic in its headers";
        Error::new(ErrorKind::NotADeadLetter, text)
    };
    let reads = |s: &&Subscription| meta.topics.get(&topic).is_some_and(|t| s.spec.reads(t));
    let failed = meta.subscriptions.get(&subscription).filter(reads).ok_or_else(foreign)?;
    let here = meta.topic_of(group).ok_or_else(foreign)?;

    // a former dead-letter topic has the position of its redrives
    let is_dead_letter_topic = here.name == failed.spec.dead_letter_topic
        || meta.subscriptions.contains_key(&names::redrive(failed.id, here.id));
    if !is_dead_letter_topic {
        if !is_routed_by(&meta, failed, &record, here) {
            return Err(foreign());
        }
        engine.authorize(session, Action::Seek, Resource::Subscription(&subscription))?;
        dead_history::restore_route(&mut record);
    }

    let owner =
        Owner { cluster_id: &meta.cluster_id, topic_id: here.id, subscription_id: failed.id };
    if owner.disowns(&record) {
        return Ok(None);
    }
    if meta.topics.get(&topic).is_some_and(|t| t.spec.compaction().is_some()) {
        let text = "the topic of the dead letter is compacted, so it would replace newer values";
        return Err(Error::new(ErrorKind::InvalidRecords, text));
    }
    record.headers.retain(|(name, _)| !name.starts_with(PREFIX));
    routing::reserve(&mut record, &topic, subscription);
    if !is_dead_letter_topic {
        check_kept_by(failed, &record)?;
    }

    forward::publish(
        engine,
        &topic,
        vec![record],
        compression,
        origin,
        Pending::Origin,
        Limit::Carried,
    )
    .await
}

/// Publishes a dead letter once, even if it is repeated. The dead-letter topic accepts every
/// message that its original topic accepted.
pub async fn publish(
    engine: &Engine,
    source: &Source,
    letter: DeadLetter,
    offset: u64,
) -> Result<(), Error> {
    publish_to(engine, &Target::dead_letter_topic(source), source, letter, offset).await
}

/// As [`publish`], to all targets. One that fails does not keep the dead letter from the others.
pub(super) async fn publish_to_all(
    engine: &Engine,
    targets: &[Target],
    source: &Source,
    letter: &DeadLetter,
    offset: u64,
    handover: &Handover,
) -> Result<(), Error> {
    let mut outcome = Ok(());
    let mut missed = Vec::new();
    for to in targets {
        match handover.publish_to(engine, to, source, letter, offset).await {
            Err(error) if to.is_optional && forward::is_beyond_limits(&error) => {
                missed.push((to, error))
            }
            moved => outcome = outcome.and(moved),
        }
    }
    outcome?;

    // An optional target may miss a dead letter only if another one has it.
    if handover.is_ending
        && missed.len() == targets.len()
        && let Some(full) = missed.iter().position(|(_, why)| why.kind == ErrorKind::BacklogFull)
    {
        let (to, _) = missed.remove(full);
        handover.schedule(engine, to, source, letter, offset).await?;
    }

    let is_stored = missed.len() < targets.len();
    for (to, error) in missed {
        if !is_stored {
            return Err(error);
        }
        engine.metrics.missed_by(&to.topic, &error.message);
    }
    Ok(())
}

async fn publish_to(
    engine: &Engine,
    to: &Target,
    source: &Source,
    letter: DeadLetter,
    offset: u64,
) -> Result<(), Error> {
    let (subscription, group, seeks) = (source.subscription.0, source.group.0, source.seeks);
    let letters = channel::Source { subscription, group, seeks, is_result: false };
    let origin = Origin { source: letters, offset };
    let DeadLetter { mut record, compression, .. } = letter;
    let pending = if record.header(BATCH).is_some() { Pending::Others } else { Pending::Origin };

    let meta = engine.view.metadata();
    let topic_id = meta.topics.get(&to.topic).map_or(0, |topic| topic.id);
    if to.topic == source.dead_letter_topic {
        Owner { cluster_id: &meta.cluster_id, topic_id, subscription_id: subscription }
            .mark(&mut record);
    }

    let log = if to.delay_ms > 0 {
        // The scheduler's stamp is unknown, so a copy of the path could not be told from it.
        record.headers.retain(|(name, _)| name != PATH);
        set_due(&mut record, engine.view.stamp_ms() + to.delay_ms);
        Box::pin(prepare(engine, &to.topic, topic_id)).await?
    } else {
        if record.header(PATH).is_some() {
            record.set_header(PATH_CHECK, path_check(forward::stamp(engine, origin, pending)));
        }
        to.topic.clone()
    };

    let records = vec![record];
    forward::publish(engine, &log, records, compression, origin, pending, Limit::Carried).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source() -> Source {
        Source {
            subscription: SubscriptionId(7),
            subscription_name: "default/s".to_owned(),
            dead_letter_topic: "default/dead".to_owned(),
            topic: "default/t".to_owned(),
            partition: 0,
            group: RaftGroupId(3),
            seeks: 0,
        }
    }

    /// A message that failed again after it was redriven was hidden from other subscriptions of the
    /// dead-letter topic.
    #[test]
    fn a_dead_letter_has_no_headers_of_an_earlier_redrive() {
        let mut record = Record::default();
        record.set_header(ONLY_FOR, "default/s");
        record.set_header("other", "kept");
        let source = source();
        let failed = Failed { offset: 5, deliveries: 2 };
        let letter = of_message(&source, record, failed, &Cause::Exhausted, Compression::None);
        assert_eq!(letter.record().header(ONLY_FOR), None);
        assert!(letter.record().header("other").is_some());
    }

    #[tokio::test]
    async fn a_redrive_returns_no_dead_letter_of_an_earlier_subscription_of_that_name() {
        use weir_core::machine::metadata::state::SubscriptionSpec;
        let engine = crate::testing::start().await;
        let group = engine.create_topic(1).await[0];
        let dead = engine.create_topic_named("default/dead", 1).await[0];
        let dead_letter_topic = "default/dead".to_owned();
        engine.subscribe(SubscriptionSpec { dead_letter_topic, ..Default::default() }).await;
        let present = engine.view.metadata().subscriptions["default/s"].id;

        for (offset, id) in [(0, present - 1), (1, present)] {
            let source = Source { subscription: SubscriptionId(id), group, ..source() };
            let letter = of_message(
                &source,
                Record::default(),
                Failed::default(),
                &Cause::Exhausted,
                Compression::None,
            );
            publish(&engine, &source, letter, 0).await.unwrap();

            let source =
                channel::Source { subscription: 1, group: dead.0, seeks: 0, is_result: true };
            let returned = give_back(&engine, &Session::default(), Origin { source, offset }).await;
            assert_eq!(returned.unwrap().is_some(), id == present);
        }
    }

    #[tokio::test]
    async fn a_report_refuses_neither_an_undecodable_batch_nor_a_message_that_was_not_synced() {
        use weir_core::entry::Control;
        use weir_core::ids::Ticket;
        use weir_core::machine::metadata::command::{ApplyTopic, CommandKind};
        use weir_core::machine::partition::cursor::CursorUpdate;
        use weir_core::node::Node;
        let engine = crate::testing::start().await;
        let group = engine.create_topic(1).await[0];
        let target = engine.create_topic_named("default/dead", 1).await[0];
        engine.subscribe_shared(30_000).await;
        let id = engine.view.metadata().subscriptions["default/s"].id;
        let source = Source { subscription: SubscriptionId(id), group, seeks: 1, ..source() };
        let is_stored = async |letter, offset| {
            let log = engine.led_partition(target).await.unwrap();
            let before = log.tail.end_offset();
            publish(&engine, &source, letter, offset).await.unwrap();
            log.tail.end_offset() > before
        };
        let message = || {
            let (failed, cause) = (Failed::default(), &Cause::Exhausted);
            of_message(&source, Record::default(), failed, cause, Compression::None)
        };
        let cursors = vec![CursorUpdate { subscription: id, seek: Some(10), ..Default::default() }];
        let control = Control { cursors, ..Default::default() };
        let seek = move |node: &mut Node| node.control(Ticket::NO_REPLY, group, &control);
        engine.driver.update_group(group, seek).await.unwrap();
        for offset in 20..1_000 {
            assert!(is_stored(message(), offset).await); // some of these cause a report
        }
        assert!(!is_stored(message(), 5).await);

        let batch = engine.led_partition(target).await.unwrap().read(0, 1).await.unwrap().remove(0);
        assert!(is_stored(of_batch(&source, &batch), 6).await);

        let mut spec = engine.view.metadata().topics["default/t"].spec.clone();
        spec.quorum_memory = true;
        let change = ApplyTopic { name: "default/t".to_owned(), spec, ..Default::default() };
        engine.propose(CommandKind::ApplyTopic(change)).await.unwrap();
        assert!(is_stored(message(), 7).await);
    }
}
