//! Reading of one partition of a subscription, across failovers.

use super::credit::{Credit, Quota};
use super::delivered::{Action, Delivered, Source};
use super::options::Options;
use crate::consumer::{Message, Pull};
use crate::{BACKOFF_MAX, Client, Error, backoff};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use weir_proto::v1;

/// Interval at which new partitions are looked up.
const GROWTH_INTERVAL: Duration = Duration::from_secs(5);
/// The same interval for a subscription with a pattern, to which new topics may belong.
const TOPICS_INTERVAL: Duration = Duration::from_millis(500);

type Lists = mpsc::Sender<Result<Vec<Delivered>, Error>>;

/// The partitions that are being read, by topic and number.
pub(super) type OpenPartitions = Arc<Mutex<HashSet<(String, u32)>>>;

/// Opens partitions that are added, until the subscriber is dropped. This includes the partitions
/// of a topic that is re-created.
pub(super) async fn follow_growth(template: SubscriptionPartition) {
    let interval = if template.has_pattern { TOPICS_INTERVAL } else { GROWTH_INTERVAL };
    loop {
        tokio::select! {
            () = template.lists.closed() => return,
            () = tokio::time::sleep(interval) => {}
        }
        let Ok(cluster) = template.client.refresh().await else { continue };
        let Some(found) = cluster.subscription(&template.subscription) else { continue };
        if found.topics.is_empty() && !template.has_pattern {
            return;
        }
        for topic in &found.topics {
            for partition in 0..cluster.topic(topic).map_or(0, |t| t.partitions.len() as u32) {
                let next =
                    SubscriptionPartition { topic: topic.clone(), partition, ..template.clone() };
                if next.is_open() {
                    continue;
                }
                match next.open().await {
                    Ok(pull) => next.spawn(pull),
                    // The partition has no leader yet; the next iteration tries again.
                    Err(Error::Deadline { .. }) => break,
                    Err(error) if next.is_gone(&error) => break,
                    Err(error) => return drop(template.lists.send(Err(error)).await),
                }
            }
        }
    }
}

/// How a stream ended.
enum StreamEnd {
    /// The stream must be reopened.
    Reopen { has_delivered: bool },
    /// The error is permanent.
    Failed(Error),
}

/// A start for whose confirmation the caller waits, until this is dropped.
struct Unconfirmed {
    /// Number of the report that confirms it.
    report: u64,
    _caller: oneshot::Sender<()>,
}

/// A partition of a subscription.
#[derive(Clone)]
pub(super) struct SubscriptionPartition {
    pub(super) client: Client,
    pub(super) subscription: String,
    pub(super) topic: String,
    pub(super) partition: u32,
    /// The subscription has a pattern, so that it continues when a single topic is deleted.
    pub(super) has_pattern: bool,
    pub(super) options: Options,
    pub(super) lists: Lists,
    pub(super) open: OpenPartitions,
    pub(super) quota: Quota,
    pub(super) _task: mpsc::Sender<()>,
}

impl SubscriptionPartition {
    /// Opens the partition. Returns its stream with the credit that it has.
    pub(super) async fn open(&self) -> Result<(Pull, Credit), Error> {
        let Options { consumer, credit, .. } = &self.options;
        let mut credit = self.quota.add(*credit);
        let first = v1::PullRequest {
            credit_messages: credit.grant_at_open(),
            reports_starts: true,
            ..Default::default()
        };
        let pull = Pull::open_with(
            &self.client,
            &self.subscription,
            &self.topic,
            self.partition,
            consumer,
            &first,
        )
        .await?;
        Ok((pull.with_passed_over(self.options.passed_over.clone()), credit))
    }

    fn all_open(&self) -> MutexGuard<'_, HashSet<(String, u32)>> {
        self.open.lock()
    }

    fn is_open(&self) -> bool {
        self.all_open().contains(&(self.topic.clone(), self.partition))
    }

    /// Starts a task that reads the partition.
    pub(super) fn spawn(self, pull: (Pull, Credit)) {
        let key = (self.topic.clone(), self.partition);
        self.all_open().insert(key.clone());
        let open = self.open.clone();
        tokio::spawn(async move {
            self.run(pull).await;
            open.lock().remove(&key);
        });
    }

    /// Returns true if one of several topics was deleted.
    fn is_gone(&self, error: &Error) -> bool {
        let Error::Refused { code: tonic::Code::NotFound, reason, .. } = error else {
            return false;
        };
        self.has_pattern && reason != "NO_SUBSCRIPTION"
    }

    /// Reports a permanent error to the subscriber.
    async fn fail(&self, error: Error) {
        let _ = self.lists.send(Err(error.of_reader(&self.topic))).await;
    }

    /// Delivers messages and sends answers until the subscriber is dropped. Reopens the stream
    /// after a failover.
    async fn run(self, (mut pull, mut credit): (Pull, Credit)) {
        let mut backoff = backoff();
        loop {
            // Each stream has its own channel, because answers are valid only for the stream that
            // delivered the message. Unanswered messages of an earlier stream are redelivered.
            let (actions, receiver) = mpsc::unbounded_channel();
            let end = self.serve(&mut pull, credit, actions, receiver).await;
            if self.lists.is_closed() {
                return pull.close().await;
            }
            match end {
                StreamEnd::Failed(error) if self.is_gone(&error) => return,
                StreamEnd::Failed(error) => return self.fail(error).await,
                StreamEnd::Reopen { has_delivered: true } => backoff = crate::backoff(),
                StreamEnd::Reopen { has_delivered: false } => {}
            }
            // There is no limit for the number of attempts: a cluster may be unavailable for
            // minutes.
            (pull, credit) = loop {
                tokio::time::sleep(backoff.next().unwrap_or(BACKOFF_MAX)).await;
                if self.lists.is_closed() {
                    return;
                }
                let _ = self.client.refresh_once(Duration::ZERO).await;
                match self.open().await {
                    Ok(reopened) => break reopened,
                    Err(Error::Deadline { last, .. }) => {
                        tracing::warn!(partition = self.partition, last, "reopening the stream")
                    }
                    Err(error) if self.is_gone(&error) => return,
                    Err(error) => return self.fail(error).await,
                }
            };
        }
    }

    /// Serves one stream until it ends or the subscriber is dropped.
    async fn serve(
        &self,
        pull: &mut Pull,
        mut credit: Credit,
        actions: mpsc::UnboundedSender<Action>,
        mut receiver: mpsc::UnboundedReceiver<Action>,
    ) -> StreamEnd {
        let mut has_delivered = false;
        // each list with whether its starts must be confirmed
        let mut waiting: VecDeque<(Vec<Message>, bool)> = VecDeque::new();
        let mut unconfirmed: Option<Unconfirmed> = None;
        let client = self.client.clone();
        let subscription = self.subscription.clone();
        let subscription_id = pull.subscription_id();
        let source = Arc::new(Source { client, subscription, subscription_id });
        loop {
            let more = credit.grant();
            if more > 0 && pull.answer(&[], &[], &[], more).await.is_err() {
                return StreamEnd::Reopen { has_delivered };
            }
            tokio::select! {
                biased;
                () = self.lists.closed() => {
                    // Answers that the caller gave before are still sent.
                    while let Ok(action) = receiver.try_recv() {
                        let _ = self.answer(pull, action, None, &mut receiver).await;
                    }
                    return StreamEnd::Reopen { has_delivered };
                }
                action = receiver.recv() => {
                    let Some(action) = action else { return StreamEnd::Reopen { has_delivered } };
                    match self.answer(pull, action, Some(&mut credit), &mut receiver).await {
                        Ok(start) => unconfirmed = start.or(unconfirmed),
                        Err(_) => return StreamEnd::Reopen { has_delivered },
                    }
                }
                next = pull.next_response() => match next {
                    Ok(Some(response)) if response.messages.is_empty() => {
                        unconfirmed.take_if(|start| response.report == Some(start.report));
                    }
                    Ok(Some(response)) => {
                        has_delivered = true;
                        // limited by the credit
                        waiting.push_back((response.messages, response.confirm_starts));
                    }
                    Ok(None) => return StreamEnd::Reopen { has_delivered },
                    Err(error) => return StreamEnd::Failed(error),
                },
                () = credit.used_up(), if !waiting.is_empty() => {
                    let unwanted = waiting.drain(..).flat_map(|(messages, _)| messages);
                    let mut offsets: Vec<u64> = unwanted.map(|m| m.offset).collect();
                    offsets.sort_unstable();
                    credit.release(offsets.len());
                    if pull.release(&offsets).await.is_err() {
                        return StreamEnd::Reopen { has_delivered };
                    }
                }
                slot = self.lists.reserve(), if !waiting.is_empty() => {
                    let Ok(slot) = slot else { continue };
                    let Some((mut messages, confirm)) = waiting.pop_front() else { continue };
                    let unwanted = messages.split_off(credit.deliver(messages.len()));
                    if !unwanted.is_empty() {
                        waiting.push_front((unwanted, confirm));
                    }
                    let deliver = |m| Delivered::new(m, confirm, actions.clone(), source.clone());
                    slot.send(Ok(messages.into_iter().map(deliver).collect()));
                }
                () = credit.without_share() => credit.overdraw(),
            }
        }
    }

    /// Sends all answers that have been given so far in one request, with acknowledgements as
    /// ranges. If there is a `credit`, the request also renews it. Returns the start that the
    /// broker is asked to confirm.
    async fn answer(
        &self,
        pull: &Pull,
        first: Action,
        credit: Option<&mut Credit>,
        receiver: &mut mpsc::UnboundedReceiver<Action>,
    ) -> Result<Option<Unconfirmed>, Error> {
        let mut acks = Vec::new();
        let mut nacks = Vec::new();
        let mut extensions = Vec::new();
        let mut dropped = 0;
        let mut released = Vec::new();
        let mut started = Vec::new();
        let mut unconfirmed = None;
        let mut action = Some(first);
        while let Some(next) = action {
            match next {
                Action::Drop => dropped += 1,
                Action::Start(offset, caller) => {
                    started.push(offset);
                    unconfirmed = caller.map(|_caller| Unconfirmed { report: offset + 1, _caller });
                }
                Action::Ack(offset) => {
                    started.pop_if(|last| *last == offset); // it needs no report any more
                    acks.push(offset);
                }
                Action::Nack(offset, delay) => nacks.push((offset, delay)),
                Action::Extend(offset, deadline) => extensions.push((offset, deadline)),
                Action::Release(offset) => released.push(offset),
                Action::Reject(offset, reason) => {
                    pull.reject(offset, &reason).await?;
                    dropped += 1;
                }
            }
            action = (acks.len() + dropped < self.options.credit as usize)
                .then(|| receiver.try_recv().ok())
                .flatten();
        }
        let answered = acks.len() + nacks.len() + released.len() + dropped;
        acks.sort_unstable();
        if !started.is_empty() {
            // If the connection is lost after this request, no finished message may be blamed.
            let report = unconfirmed.as_ref().map_or(0, |start| start.report);
            pull.start(&started, &std::mem::take(&mut acks), report).await?;
        }
        if answered == 0 && extensions.is_empty() {
            return Ok(unconfirmed);
        }
        let more = credit.map_or(0, |credit| {
            credit.answer(answered);
            credit.grant()
        });
        if released.is_empty() {
            pull.answer(&acks, &nacks, &extensions, more).await?;
            return Ok(unconfirmed);
        }
        // A release may revoke later leases, so it follows their answers and precedes the credit.
        pull.answer(&acks, &nacks, &extensions, 0).await?;
        released.sort_unstable();
        pull.release(&released).await?;
        pull.answer(&[], &[], &[], more).await?;
        Ok(unconfirmed)
    }
}
