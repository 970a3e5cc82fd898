//! Pulling from all partitions. A pull first probes them, which waits for a message and leases
//! nothing. It then takes messages from the ready partitions, one after the other. Thus it never
//! leases more than its maximum, and a cancelled wait costs no delivery attempt. It hands out or
//! releases all its leases before it answers, so that the next pull cannot overtake them.

use crate::gateway::{CALLS_MAX, Gateway};
use crate::leader::{Leader, body, subscriber};
use crate::links::{PATIENCE, is_awaited, unreachable};
use crate::received::{Handover, Received, Source, is_gone};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use weir_engine::error::Error;
use weir_engine::memory::budget::{ANSWER_BYTES_MAX, Answers};
use weir_engine::subscribe::PullLease;
use weir_proto::v1;
use weir_rpc::bounds;
use weir_security::{Action, Session};

/// Longest wait of a pull.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// Longest wait of a probe. New partitions and topics are found after it.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(5);
/// Time after the end of a wait within which all leaders should have answered.
const LATE_MAX: Duration = Duration::from_secs(1);
/// Time for which a pull that has messages waits for another ready partition.
const GATHER: Duration = Duration::from_millis(1);
/// Pause between two rounds of probes that did not wait.
const PAUSE: Duration = Duration::from_millis(100);

/// A request for messages.
#[derive(Clone, Debug)]
pub struct PullSpec {
    /// Name of the consumer. Calls of a principal with the same name are one consumer.
    pub consumer: String,
    /// Largest number of messages: 100 by default, and at most 1,000.
    pub messages_max: u32,
    /// Time to wait for the first message, at most 120 s.
    pub wait: Duration,
    /// Duration of the leases; by default the subscription's deadline.
    pub deadline: Option<Duration>,
    /// Whether the consumer holds at most one of the messages that have an order among them.
    pub one_per_key: bool,
    /// Full name of the only topic to read.
    pub topic: Option<String>,
    /// The only partition to read.
    pub partition: Option<u32>,
}

impl Default for PullSpec {
    fn default() -> Self {
        Self {
            consumer: String::new(),
            messages_max: 100,
            wait: Duration::ZERO,
            deadline: None,
            one_per_key: false,
            topic: None,
            partition: None,
        }
    }
}

impl Gateway {
    /// Leases messages of a subscription: at most 3 MiB, or one message. The list is empty if none
    /// became ready in time. The call may be cancelled.
    pub fn pull<'a>(
        &'a self,
        session: &'a Session,
        subscription: &'a str,
        spec: PullSpec,
        answers: &'a Answers,
    ) -> BoxFuture<'a, Result<Received, Error>> {
        Box::pin(async move {
            let max = bounds::messages(Some(spec.messages_max))?;
            let ms = spec.deadline.map(|time| time.as_millis().try_into().unwrap_or(u64::MAX));
            ms.map(bounds::deadline).transpose()?;
            let lease = PullLease { ms, one_per_key: spec.one_per_key };
            bounds::consumer(&spec.consumer)?;
            let until = Instant::now() + spec.wait.min(WAIT_MAX);
            let all = &self.broker().subscriptions;
            let topic = spec.topic.as_deref();
            let find =
                || all.partitions(session, Action::Consume, subscription, topic, spec.partition);
            let mut places = self.broker().once_known(find).await?;
            let caller = self.admit(session).await?;
            let source = |place| Source::new(&caller, place, &spec.consumer, answers);
            loop {
                let _reserved = caller.reserve(places.len())?;
                let sources: Vec<_> = places.into_iter().map(source).collect();
                let wait = until.duration_since(Instant::now()).min(PROBE_WAIT_MAX);
                let received = match &sources[..] {
                    [only] if spec.wait.is_zero() => take(only, max, lease).await?,
                    _ => round(sources, wait, max, lease).await?,
                };
                if let Some(received) = received {
                    return Ok(received);
                }
                if Instant::now() >= until {
                    let held = answers.take(0).await;
                    return Ok(Received {
                        messages: Vec::new(),
                        held,
                        handover: Handover::default(),
                    });
                }
                places = find()?;
            }
        })
    }
}

/// Probes each partition, and takes messages from those that are ready. A partition without a
/// leader is left out, unless no partition has one.
async fn round(
    mut sources: Vec<Arc<Source>>,
    wait: Duration,
    max: u32,
    lease: PullLease,
) -> Result<Option<Received>, Error> {
    let count = sources.len();
    let waits = (1..=CALLS_MAX).contains(&count);
    let until = Instant::now() + if waits { wait } else { Duration::ZERO };
    // The first partition is random and has a head start. Otherwise a backlog at the nearest
    // leader would starve the other partitions.
    sources.rotate_left(fastrand::usize(..count.max(1)));
    let mut probes = futures::stream::FuturesUnordered::new();
    let mut later = sources.into_iter().map(|source| probe(source, until));
    probes.extend(later.next());
    let mut first = timeout(2 * GATHER, probes.next()).await.ok().flatten();
    let mut all: Option<Received> = None;
    let mut limit = until + PATIENCE;
    let mut failure = (count > 0).then(|| unreachable("no leader answers"));
    loop {
        if first.is_none() {
            probes.extend(later.by_ref().take(CALLS_MAX - probes.len()));
            first = timeout_at(limit, probes.next()).await.ok().flatten();
        }
        let Some((source, probed)) = first.take() else { break };
        let wanted = max - all.as_ref().map_or(0, |all| all.messages.len() as u32);
        let is_ready = matches!(probed, Ok(true));
        let taken = match probed {
            Ok(true) => take(&source, wanted, lease).await,
            other => other.map(|_| None),
        };
        match (taken, &mut all) {
            (Ok(Some(more)), None) => all = Some(more),
            (Ok(Some(more)), Some(all)) => {
                if all.held.bytes() + more.held.bytes() > ANSWER_BYTES_MAX {
                    more.handover.release().await;
                    break;
                }
                all.messages.extend(more.messages);
                all.held += more.held;
                all.handover.0.extend(more.handover.0);
            }
            // another consumer was faster
            (Ok(None), None) if is_ready && Instant::now() < until => {
                probes.push(probe(source, until));
            }
            (Err(error), None) if is_awaited(&error) => continue,
            (Err(error), None) if !is_gone(&error) => return Err(error),
            _ => {}
        }
        failure = None;
        limit = match &all {
            Some(all) if all.messages.len() >= max as usize => break,
            Some(all) if all.held.bytes() > ANSWER_BYTES_MAX / 3 => break,
            Some(_) => Instant::now() + GATHER,
            None => until.max(Instant::now()) + LATE_MAX,
        };
    }
    if all.is_none() && !waits {
        sleep(wait.min(PAUSE)).await;
    }
    failure.map_or(Ok(all), Err)
}

fn request(source: &Source) -> v1::PullMessagesRequest {
    v1::PullMessagesRequest {
        subscription: source.place.subscription.clone(),
        topic: source.place.topic.clone(),
        partition: Some(source.place.partition),
        consumer: source.consumer.clone(),
        ..Default::default()
    }
}

/// Waits until a message is ready for the consumer. The result is false if the time is over before.
async fn probe(source: Arc<Source>, until: Instant) -> (Arc<Source>, Result<bool, Error>) {
    let wait = || until.duration_since(Instant::now());
    let probe = |leader: Leader| leader.probe(&source, wait());
    let is_ready = source.caller.at_leader(source.at(), wait(), probe).await;
    (source, is_ready)
}

/// Leases the messages that are ready in one partition.
async fn take(source: &Arc<Source>, max: u32, lease: PullLease) -> Result<Option<Received>, Error> {
    let take = |leader: Leader| leader.take(source.clone(), max, lease);
    source.caller.at_leader(source.at(), Duration::ZERO, take).await
}

impl Leader {
    async fn probe(self, of: &Source, wait: Duration) -> Result<bool, Error> {
        let Self::Remote(peer) = self else {
            return of.caller.broker().subscriptions.probe(&of.permit()?, &of.consumer, wait).await;
        };
        let wait_ms = wait.as_millis() as u32;
        let request = v1::PullMessagesRequest { probe: true, wait_ms, ..request(of) };
        Ok(body(subscriber(peer).pull(request).await)?.ready)
    }

    async fn take(
        self,
        source: Arc<Source>,
        max: u32,
        lease: PullLease,
    ) -> Result<Option<Received>, Error> {
        let Self::Remote(peer) = self else {
            let Source { caller, consumer, answers, .. } = &*source;
            let place = source.permit()?;
            caller.broker().quotas().admit_pull(&caller.session).await?;
            let all = &caller.broker().subscriptions;
            let pulled = all.pull(&place, consumer, max.into(), Duration::ZERO, lease, answers);
            let (messages, Some((held, release))) = pulled.await? else { return Ok(None) };
            release.cancel();
            let leases = source.leases(&messages);
            return Ok(Some(source.received(messages, held, leases)));
        };
        // A task receives the response to a cancelled call, and so releases its messages.
        let task = tokio::spawn(timeout(PATIENCE, async move {
            let request = v1::PullMessagesRequest {
                messages_max: Some(max),
                lease_ms: lease.ms,
                one_per_key: lease.one_per_key,
                ..request(&source)
            };
            let (messages, bytes) =
                source.decode(body(subscriber(peer).pull(request).await)?.messages);
            let leases = source.leases(&messages);
            // the pull itself may hold the memory, so the wait is limited
            let held = timeout(PAUSE, source.answers.take(bytes)).await;
            let Some(held) = held.ok().filter(|_| bytes > 0) else {
                Handover(vec![leases]).release().await;
                return Ok(None);
            };
            Ok(Some(source.received(messages, held, leases)))
        }));
        let taken = task.await.map_err(|_| Error::stopping())?;
        taken.map_err(|_| unreachable("it does not answer"))?
    }
}
