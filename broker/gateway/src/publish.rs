//! Publishing at any broker. The messages of a call are divided into batches. Partitions proceed in
//! parallel, and the batches of one partition in order.

use crate::gateway::{CALLS_MAX, Gateway};
use crate::links::Caller;
use crate::message;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use std::cell::LazyCell;
use weir_engine::TopicRoute;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::{Identity, MESSAGE_ID_BYTES_MAX, Messages};
use weir_proto::v1::MessageNumber;
use weir_records::{self as records, Record, Stamp};
use weir_security::{Action, Session};

/// A request to publish.
#[derive(Clone, Debug, Default)]
pub struct Publish {
    /// Full name of the topic.
    pub topic: String,
    /// Expected id of the topic; 0 for any.
    pub topic_id: u64,
    /// Partition of all messages. By default keys select partitions, and messages without a key
    /// accompany the first message.
    pub partition: Option<u32>,
    /// Stamp of the caller's idempotent producer. It requires `partition`.
    pub stamp: Option<Stamp>,
    /// Id of the whole call. A repetition within the remembered window is stored once.
    pub message_id: Option<String>,
    /// Identifies a batch that the [`Pipeline`](crate::Pipeline) of another broker passes on.
    pub number: Option<MessageNumber>,
    /// Whether the messages of a partition are one batch even if that is too large. This is always
    /// so with `stamp` or `message_id`.
    pub is_atomic: bool,
    /// At least one message.
    pub messages: Vec<Outgoing>,
    /// The [`message::trace`] of the call, for messages that have none.
    pub trace: Vec<(&'static str, Bytes)>,
}

/// A message to publish.
#[derive(Clone, Debug, Default)]
pub struct Outgoing {
    /// The message.
    pub record: Record,
    /// Time of publication, in ms since the epoch; by default now.
    pub deliver_at_ms: Option<u64>,
    /// As [`Publish::message_id`], for this message alone. It costs a batch of its own.
    pub id: Option<String>,
    /// The [`message::trace`] that it has under other names. It takes the place of that of the call.
    pub trace: Vec<(&'static str, Bytes)>,
}

impl From<Record> for Outgoing {
    fn from(record: Record) -> Self {
        Self { record, deliver_at_ms: None, id: None, trace: Vec::new() }
    }
}

impl Outgoing {
    /// Takes the time of publication from the header [`message::DELIVER_AT`], and removes it.
    /// Refuses a priority or a time that would not have the effect that its author has meant.
    pub fn from_headers(mut record: Record) -> Result<Self, Error> {
        let no_time = |kind, name| {
            let text = format!(
                "{name} is not a time; use ms since the epoch, such as 1801382400000, and neither \
                 seconds nor a duration"
            );
            Error::new(kind, text)
        };
        if record.header(message::PRIORITY).is_some_and(|text| !matches!(text[..], [b'0'..=b'9'])) {
            let text = format!("{} is not a digit; use 0 to 9", message::PRIORITY);
            return Err(Error::new(ErrorKind::InvalidRecords, text));
        }
        if record.header(message::EXPIRES_MS).is_some_and(|at| message::instant_ms(at).is_none()) {
            return Err(no_time(ErrorKind::InvalidRecords, message::EXPIRES_MS));
        }
        let Some(time) = record.header(message::DELIVER_AT) else { return Ok(record.into()) };
        let time = if time == "0" { Some(0) } else { message::instant_ms(time) };
        let time = time.ok_or_else(|| no_time(ErrorKind::InvalidDeliverAt, message::DELIVER_AT))?;
        record.headers.retain(|(name, _)| name != message::DELIVER_AT);
        Ok(Self { record, deliver_at_ms: Some(time), ..Self::default() })
    }
}

/// Position of a stored message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Published {
    /// Id of the topic.
    pub topic_id: u64,
    /// Partition of the topic.
    pub partition: u32,
    /// Offset in the partition, or among its scheduled messages.
    pub offset: u64,
    /// Whether the message waits for its time.
    pub is_scheduled: bool,
}

/// One batch, with the indexes that its messages have in the call.
struct Part {
    messages: Messages,
    indexes: Vec<usize>,
    bytes: usize,
}

impl Publish {
    /// Checks the request, and returns the identity of its batches.
    fn check(&mut self) -> Result<Identity, Error> {
        let times = || self.messages.iter().filter_map(|message| message.deliver_at_ms);
        let now_ms = LazyCell::new(records::now_ms); // most calls have no times
        for time in times() {
            weir_rpc::bounds::deliver_at(time, *now_ms)?;
        }
        let has_ids = self.messages.iter().any(|message| message.id.is_some());
        let is_mixed = (1..self.messages.len()).contains(&times().count());
        self.is_atomic |= self.stamp.is_some() || self.message_id.is_some();
        let (kind, text) = match (self.stamp, self.message_id.take(), has_ids) {
            _ if self.messages.is_empty() => (ErrorKind::Empty, "messages must not be empty"),
            _ if self.is_atomic && is_mixed => (
                ErrorKind::InvalidDeliverAt,
                "deliver_at_ms must be set for all messages of a call or for none",
            ),
            (Some(_), ..) if self.partition.is_none() => (
                ErrorKind::PartitionNotSet,
                "a call with a producer must set its partition, since sequences are per partition",
            ),
            (None, None, _) if self.number.is_none() => return Ok(Identity::None),
            (None, None, false) if self.partition.is_some() => {
                let MessageNumber { publisher, number } = self.number.take().unwrap_or_default();
                return Ok(Identity::Numbered { publisher, number });
            }
            _ if self.number.is_some() => (
                ErrorKind::InvalidProducer,
                "a call with a number must set its partition, and no producer or message id",
            ),
            (Some(stamp), None, false) => return Ok(Identity::Producer(stamp)),
            // checked here too, because each partition gets a copy
            (_, Some(id), _) if id.len() > MESSAGE_ID_BYTES_MAX => {
                (ErrorKind::InvalidMessages, "the message id is too long; use up to 1024 bytes")
            }
            (None, Some(id), false) => return Ok(Identity::MessageId(id)),
            _ => (ErrorKind::InvalidProducer, "set either a producer or a message id, not both"),
        };
        Err(Error::new(kind, text))
    }

    /// Adds traces where they fit: to all messages of an atomic call or to none. A trace must not
    /// make a message fail, nor multiply the memory of a call without a bound.
    fn share_trace(&mut self, batch_bytes_max: usize) {
        let add = |own: &[(&str, Bytes)], to: &mut Record| {
            message::add_trace(to, "", if own.is_empty() { &self.trace } else { own });
        };
        let together = if self.is_atomic { self.messages.len() } else { 1 };
        for batch in self.messages.chunks_mut(together) {
            let mut bytes = records::batch_bytes_max(&[]);
            let mut headers = 0;
            for Outgoing { record, trace, .. } in &*batch {
                let mut added = Record::default();
                add(trace, &mut added);
                bytes += records::encoded_bytes_max(record) + records::encoded_bytes_max(&added);
                headers += (record.headers.len() + added.headers.len()) as u64;
            }
            if bytes <= batch_bytes_max && headers <= records::HEADERS_MAX {
                batch.iter_mut().for_each(|Outgoing { record, trace, .. }| add(trace, record));
            }
        }
    }

    /// Divides the messages into the batches of each partition. `any` chooses a partition for
    /// messages that may be in any, and is given the first of them.
    fn divide(
        self,
        identity: Identity,
        to: TopicRoute,
        any: impl Fn(&str, &Record) -> u32,
    ) -> Vec<Vec<Part>> {
        let of_key = |key: &[u8]| records::partition_of(key, to.partitions);
        let mut first = None;
        let mut partitions: Vec<Vec<Part>> = Vec::new();
        for (index, Outgoing { record, deliver_at_ms, id, .. }) in
            self.messages.into_iter().enumerate()
        {
            // a repetition with an id must reach the same partition through any broker
            let own = record.key.as_deref().or(id.as_deref().map(str::as_bytes)).map(of_key);
            let partition = self.partition.or(own).or(first).unwrap_or_else(|| match &identity {
                Identity::MessageId(id) => of_key(id.as_bytes()),
                _ => any(&self.topic, &record),
            });
            first.get_or_insert(partition);
            let at = partitions.binary_search_by_key(&partition, |p| p[0].messages.partition);
            let (Ok(at) | Err(at)) = at.inspect_err(|at| partitions.insert(*at, Vec::new()));
            let parts = &mut partitions[at];
            let bytes = records::encoded_bytes_max(&record);
            let fits = |last: &Part| {
                id.is_none()
                    && last.messages.identity == identity
                    && last.messages.due_ms.is_empty() == deliver_at_ms.is_none()
                    && (self.is_atomic || last.bytes + bytes <= to.batch_bytes_max)
            };
            if !parts.last().is_some_and(fits) {
                let messages = Messages {
                    topic: self.topic.clone(),
                    topic_id: to.id,
                    partition,
                    records: Vec::new(),
                    due_ms: Vec::new(),
                    identity: id.map_or_else(|| identity.clone(), Identity::MessageId),
                };
                let bytes = records::batch_bytes_max(&[]);
                parts.push(Part { messages, indexes: Vec::new(), bytes });
            }
            let part = parts.last_mut().expect("just added");
            part.messages.records.push(record);
            part.messages.due_ms.extend(deliver_at_ms);
            part.indexes.push(index);
            part.bytes += bytes;
        }
        partitions
    }
}

impl Gateway {
    /// Publishes messages, and returns a result for each once it is committed or has failed. A
    /// message that is too large fails alone. After another failure, later messages of the same
    /// partition are not published.
    ///
    /// # Errors
    /// If the call as a whole fails, nothing is stored. A message that fails with
    /// `LeaderUnreachable`, `LeadershipLost` or `Standby` may be stored.
    pub fn publish<'a>(
        &'a self,
        session: &'a Session,
        request: Publish,
    ) -> BoxFuture<'a, Result<Vec<Result<Published, Error>>, Error>> {
        Box::pin(async move {
            let outcome = self.publish_all(session, request).await;
            if session.via.is_none() {
                let error = match &outcome {
                    Ok(results) => results.iter().find_map(|result| result.as_ref().err()),
                    Err(error) => Some(error),
                };
                self.broker().metrics().requests.count_publish(error);
            }
            outcome
        })
    }

    async fn publish_all(
        &self,
        session: &Session,
        mut request: Publish,
    ) -> Result<Vec<Result<Published, Error>>, Error> {
        let identity = request.check()?;
        let broker = self.broker();
        weir_engine::names::check_not_internal(&request.topic)?;
        let to = broker
            .once_known(|| broker.topic_route(session, Action::Publish, &request.topic))
            .await?;
        to.check(&request.topic, request.topic_id, request.partition)?;
        if let (Identity::Numbered { publisher, .. }, None) = (&identity, &session.via) {
            broker.check_publisher(publisher)?;
        }
        // a forwarded message may be one of several in its call
        if let (Identity::MessageId(id), [Outgoing { record, .. }], None) =
            (&identity, &mut request.messages[..], &session.via)
            && record.header(message::MESSAGE_ID).is_none()
        {
            record.set_header(message::MESSAGE_ID, id.clone());
        }
        if !request.trace.is_empty() || request.messages.iter().any(|m| !m.trace.is_empty()) {
            request.share_trace(to.batch_bytes_max);
        }
        let caller = self.admit(session).await?;
        let mut results = Vec::with_capacity(request.messages.len());
        let count = request.messages.len();
        let any = |topic: &str, first: &Record| {
            let turn = caller.node.rotation.turn(to.id, count * records::encoded_bytes_max(first));
            broker.nearest_partition(topic, turn)
        };
        let mut partitions = request.divide(identity, to, any);
        if partitions.len() == 1 {
            let add = |_, result| results.push(result);
            self.publish_parts(&caller, to, partitions.remove(0), add).await;
            return Ok(results);
        }
        let each = futures::stream::iter(partitions).map(|parts| async {
            let mut results = Vec::new();
            self.publish_parts(&caller, to, parts, |at, result| results.push((at, result))).await;
            results
        });
        let mut all = each.buffer_unordered(CALLS_MAX).concat().await;
        all.sort_unstable_by_key(|(index, _)| *index);
        results.extend(all.into_iter().map(|(_, result)| result));
        Ok(results)
    }

    async fn publish_parts(
        &self,
        caller: &Caller,
        to: TopicRoute,
        parts: Vec<Part>,
        mut add: impl FnMut(usize, Result<Published, Error>),
    ) {
        let mut failure = None;
        for Part { messages, indexes, .. } in parts {
            let partition = messages.partition;
            let is_scheduled = !messages.due_ms.is_empty();
            let base = match failure {
                None => self.publish_batch(caller, to, messages).await,
                Some(failure) => Err(failure),
            };
            let published = |offset| Published { topic_id: to.id, partition, offset, is_scheduled };
            for (at, index) in (0..).zip(indexes) {
                add(index, base.clone().map(|base| published(base + at)));
            }
            failure = base.err().filter(|error| error.kind != ErrorKind::TooLarge);
        }
    }

    /// Returns the first offset. Rare paths are boxed, so that the leader's path stays small.
    async fn publish_batch(
        &self,
        caller: &Caller,
        to: TopicRoute,
        messages: Messages,
    ) -> Result<u64, Error> {
        let broker = self.broker();
        if caller.is_forwarded() || !messages.due_ms.is_empty() {
            let appended = broker.publish_messages(&caller.session, messages).await;
            return Ok(appended.map_err(|error| caller.without_redirection(error))?.base_offset);
        }
        if messages.identity != Identity::None {
            // by the caller's own stamp or id, the leader detects repetitions
            return Box::pin(caller.publish_identified(&messages)).await;
        }
        let Messages { ref topic, partition, ref records, .. } = messages;
        // checked here too, because the leader would refuse a batch with the records of other calls
        to.check_keys(topic, records)?;
        let leader = broker.partition_route(topic, partition).and_then(|route| route.leader);
        let headers = || records.iter().map(|record| record.headers.len() as u64).sum::<u64>();
        // Any broker refuses a batch that is too large, which would interrupt a shared producer,
        // and one with more headers than a reader decodes, which its leader would store.
        if leader.is_some_and(|(leader, _)| leader == broker.id())
            || records::batch_bytes_max(records) > to.batch_bytes_max
            || headers() > records::HEADERS_MAX
        {
            match self.combiner.publish(caller, &messages, to.batch_bytes_max).await {
                Err(error) if error.kind == ErrorKind::NotLeader => {} // nothing is stored
                outcome => return outcome,
            }
        }
        Box::pin(self.producers.publish(caller, messages, to.batch_bytes_max)).await
    }
}
