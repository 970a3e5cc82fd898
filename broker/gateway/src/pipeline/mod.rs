//! A stream of numbered messages to one topic, with several requests in flight. The page
//! `docs/internals/clients.md` explains why they are stored once and in order.

mod division;
mod outcomes;
mod request;

use crate::gateway::Gateway;
use division::{Batch, Log};
use futures::future::BoxFuture;
use outcomes::{OUTCOME_BYTES, Outcomes};
use request::{Sender, Turn};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use weir_engine::TopicRoute;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::{CallerKey, Reservation};
use weir_proto::v1;
use weir_records::Record;
use weir_security::{Action, Session};

/// Limit of the unanswered requests of a publisher. A partition must remember all their batches.
const UNANSWERED_MAX: usize = 8;
/// Limit of the messages in one request.
const REQUEST_MESSAGES_MAX: usize = 10_000;
/// Memory of a batch in flight beside its records, in bytes.
const BATCH_STATE_BYTES: usize = 2 << 10;

/// The outcomes of a request, with their memory.
type Answer = (Result<Outcomes, Error>, Option<Reservation>);

/// Publishes the requests of one stream. Dropping it abandons those that are unanswered.
pub struct Pipeline {
    sender: Arc<Sender>,
    /// Tasks, because a batch that nobody polls would keep its place in the queues of its partition.
    unanswered: VecDeque<JoinHandle<Answer>>,
    /// Completes when the last batch for a log has its outcome.
    last_turns: BTreeMap<Log, oneshot::Receiver<()>>,
    next_number: u64,
    /// False while the last request has only the memory of its stream, which the next read frees.
    has_own_memory: bool,
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        self.unanswered.iter().for_each(JoinHandle::abort);
    }
}

impl Gateway {
    /// Opens a pipeline for the publisher with this name. It counts as one request.
    pub fn pipeline<'a>(
        &'a self,
        session: &'a Session,
        topic: String,
        publisher: String,
    ) -> BoxFuture<'a, Result<Pipeline, Error>> {
        Box::pin(async move {
            let broker = self.broker();
            weir_engine::names::check_not_internal(&topic)?;
            broker.once_known(|| broker.topic_route(session, Action::Publish, &topic)).await?;
            broker.check_publisher(&publisher)?;

            Ok(Pipeline {
                sender: Arc::new(Sender { caller: self.admit(session).await?, publisher, topic }),
                unanswered: VecDeque::new(),
                last_turns: BTreeMap::new(),
                next_number: 0,
                has_own_memory: true,
            })
        })
    }
}

impl Pipeline {
    /// The route for new requests, unless the topic or the grant is gone.
    pub fn route(&self) -> Option<v1::PublishRoute> {
        self.topic().ok().map(division::route_of)
    }

    /// Returns true if the next request may be read from the stream.
    pub fn has_room(&self) -> bool {
        self.is_idle() || (self.has_own_memory && self.unanswered.len() < UNANSWERED_MAX)
    }

    /// Returns true if all requests are answered.
    pub fn is_idle(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// Starts to publish a request. After an error, only the earlier ones may be awaited.
    pub fn submit(&mut self, request: v1::PublishMessagesRequest) -> Result<(), Error> {
        let route = self.check(&request)?;
        let count = request.messages.len();
        self.next_number = request.first_number + count as u64;

        let mut outcomes = Outcomes::new(count);
        let topic = self.topic_of(route)?;
        let logs = self.divide(request, topic, &mut outcomes);
        let mut memory = self.reserve(logs.values().flatten());
        self.has_own_memory = memory.is_some();

        let turns = logs.into_iter().map(|(log, batches)| {
            let (done, next) = oneshot::channel();
            Turn { log, batches, previous: self.last_turns.insert(log, next), done }
        });
        let turns = turns.collect();
        let sender = self.sender.clone();
        self.unanswered.push_back(tokio::spawn(async move {
            let outcomes = sender.publish(route.topic_id, turns, outcomes).await;
            if let Some(memory) = &mut memory {
                memory.shrink_to(count * OUTCOME_BYTES);
            }
            (outcomes, memory)
        }));
        Ok(())
    }

    /// Waits for the response to the oldest request. The call may be cancelled. An error is final,
    /// and the publisher must repeat all unanswered requests.
    pub async fn next(&mut self) -> Result<v1::PublishMessagesResponse, Error> {
        let Some(oldest) = self.unanswered.front_mut() else { return std::future::pending().await };
        let (outcomes, _memory) = oldest.await.map_err(|_| Error::stopping())?;
        self.unanswered.pop_front();
        if self.is_idle() {
            self.last_turns.clear();
        }

        let error = outcomes.as_ref().map_or_else(Some, Outcomes::first_error);
        self.sender.caller.broker().metrics().requests.count_publish(error);
        outcomes.map(Outcomes::into_response)
    }

    fn topic(&self) -> Result<TopicRoute, Error> {
        let Sender { caller, topic, .. } = &*self.sender;
        caller.broker().topic_route(&caller.session, Action::Publish, topic)
    }

    /// Finds the topic. A route that is newer comes from another broker, which is ahead of this one.
    fn topic_of(&self, route: v1::PublishRoute) -> Result<TopicRoute, Error> {
        let topic = self.topic()?;
        if (route.topic_id, route.partitions) > (topic.id, topic.partitions) {
            let text = "the broker does not know the route yet; retry";
            return Err(Error::new(ErrorKind::Starting, text));
        }
        Ok(topic)
    }

    fn check(&self, request: &v1::PublishMessagesRequest) -> Result<v1::PublishRoute, Error> {
        let v1::PublishMessagesRequest { open, first_number, route, messages } = request;
        let numbers = self.next_number..=i64::MAX as u64;
        let text = match route.filter(|route| route.topic_id > 0 && route.partitions > 0) {
            _ if open.is_some() => "only the first request of a stream may have open".to_owned(),
            _ if !(1..=REQUEST_MESSAGES_MAX).contains(&messages.len()) => {
                format!("a request must have 1 to {REQUEST_MESSAGES_MAX} messages")
            }
            _ if !numbers.contains(first_number) => {
                format!("first_number is {first_number}; continue with {}", self.next_number)
            }
            None => "the request has no route; use that of the first response".to_owned(),
            Some(route) => return Ok(route),
        };
        Err(Error::new(ErrorKind::InvalidMessages, text))
    }

    /// Divides a request, and fails the messages for which a leader would refuse their whole batch.
    fn divide(
        &self,
        request: v1::PublishMessagesRequest,
        topic: TopicRoute,
        outcomes: &mut Outcomes,
    ) -> BTreeMap<Log, Vec<Batch>> {
        let Sender { publisher, topic: name, .. } = &*self.sender;
        let same_topic = topic.check(name, request.route.unwrap_or_default().topic_id, None);
        let now_ms = weir_records::now_ms();
        let check = |record: &Record, due_ms: Option<u64>| {
            same_topic.clone()?;
            due_ms.map(|at| weir_rpc::bounds::deliver_at(at, now_ms)).transpose()?;
            topic.check_keys(name, std::slice::from_ref(record))
        };

        division::divide(publisher, request, now_ms, |index, record, due_ms| {
            check(record, due_ms).map_err(|error| outcomes.fail(&[index], error)).is_ok()
        })
    }

    /// Reserves the memory of batches, unless that is scarce. It never waits, because the stream
    /// holds memory of the same pool.
    fn reserve<'a>(&self, batches: impl Iterator<Item = &'a Batch>) -> Option<Reservation> {
        let decoded = |record: &Record| size_of::<Record>() + size_of_val(&record.headers[..]);
        let memory = |batch: &Batch| {
            BATCH_STATE_BYTES + batch.bytes + batch.records.iter().map(decoded).sum::<usize>()
        };
        let bytes = 2 * batches.map(memory).sum::<usize>(); // each attempt sends a copy

        let caller = &self.sender.caller;
        let pool = &caller.broker().budget().client_streams;
        if pool.free() < bytes + pool.limit() / 3 * 2 {
            return None;
        }
        pool.take_for(CallerKey::of(&caller.session), bytes).ok()
    }
}
