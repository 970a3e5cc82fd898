//! The stream between a consumer and the leader of one partition, here or at another broker.

mod offers;

use super::shares::{Credit, Order};
use crate::leader::{Leader, request};
use crate::links::{from_peer, unreachable};
use crate::received::{Received, Source};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use offers::Offers;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{BrokerId, CreditMode, Lease, OffsetRange, Outstanding};
use weir_engine::subscribe::dispatcher::Update;
use weir_engine::subscribe::outlet::Inlet;
use weir_engine::subscribe::response::{Content, Counts, Message, Report};
use weir_engine::subscribe::{Consumer, Question, Receives, Settlement, Standing};
use weir_proto::v1::{self, lease_duration::Kind};
use weir_rpc::small_buffers::streaming_pull;

/// A request for a stream of messages.
#[derive(Clone, Debug, Default)]
pub struct ReceiveSpec {
    /// Name of the consumer.
    pub consumer: String,
    /// Limit of unsettled messages. They may be settled at any broker.
    pub credit: Credit,
    /// Duration of the leases; by default the subscription's deadline.
    pub lease: Option<Lease>,
    /// If true, a message is delivered only after the earlier ones of its key are settled.
    pub one_per_key: bool,
    /// If true, the consumer extends each lease before its handler starts. Until then, the end of
    /// the lease does not count as a failed delivery.
    pub confirms_starts: bool,
    /// Unless it is empty, the consumer receives only what it selects.
    pub selector: String,
    /// Set for a consumer of a queue, which settles through its [`Ledger`](super::Ledger).
    pub queue: Option<OfQueue>,
}

/// What a consumer of a queue adds to a [`ReceiveSpec`].
#[derive(Clone, Copy, Debug)]
pub struct OfQueue {
    /// Id of the subscription. The consumer ends with it.
    pub subscription_id: u64,
    /// Its standing among the other consumers.
    pub standing: Standing,
}

pub(super) enum Event {
    Messages(Box<Received>),
    Report(Report),
    Answer(Counts),
}

impl Event {
    fn of(mut received: Received, confirm_starts: bool) -> Self {
        if confirm_starts {
            received.messages.iter_mut().for_each(|message| message.needs_confirmed_start = true);
        }
        Self::Messages(Box::new(received))
    }
}

pub(super) type Events = BoxStream<'static, Result<Event, Error>>;

pub(super) enum Requests {
    Local(Box<Consumer>),
    /// Boxed, because a channel allocates slots for 32 requests.
    Remote(mpsc::Sender<Box<v1::PullRequest>>),
}

impl Requests {
    /// Sends an order. If the stream has ended, its events have the reason.
    pub(super) async fn send(
        &self,
        Order { window: [messages, bytes], credit_mode, report }: Order,
    ) {
        match self {
            Self::Local(consumer) => {
                let outstanding = Some(Outstanding { messages, bytes });
                Box::pin(consumer.update(Update {
                    outstanding,
                    credit_mode,
                    report,
                    ..Default::default()
                }))
                .await;
            }
            Self::Remote(to) => {
                let outstanding = Some(v1::Outstanding {
                    messages,
                    bytes,
                    floats: credit_mode != CreditMode::Fixed,
                    may_grow: credit_mode == CreditMode::Floating,
                });
                let request =
                    Box::new(v1::PullRequest { outstanding, report, ..Default::default() });
                let _ = to.send(request).await;
            }
        }
    }

    /// Sends the settlements, the reclaims, the cancellation and the question of an update.
    pub(super) async fn post(&self, update: Update) {
        match self {
            Self::Local(consumer) => drop(consumer.update(update).await),
            Self::Remote(to) => drop(to.send(Box::new(to_request(update))).await),
        }
    }

    pub(super) async fn end(self, is_clean: bool) {
        match self {
            Self::Local(mut consumer) => {
                consumer.clean = is_clean;
                consumer.detach().await;
            }
            Self::Remote(to) => {
                let request = v1::PullRequest { lost: !is_clean, ..Default::default() };
                let _ = to.send(Box::new(request)).await;
            }
        }
    }
}

pub(super) struct Attachment {
    pub(super) leader: BrokerId,
    pub(super) requests: Requests,
    pub(super) events: Events,
}

/// Makes one attempt to attach at the current leader, without credit.
pub(super) async fn open(
    source: &Arc<Source>,
    spec: &ReceiveSpec,
    standing: Standing,
) -> Result<Attachment, Error> {
    let (topic, partition) = source.at();
    let route = source.caller.broker().partition_route(topic, partition);
    let deleted = || Error::new(ErrorKind::UnknownTopic, format!("topic {topic} was deleted"));
    let leader = route.ok_or_else(deleted)?.leader.ok_or_else(|| unreachable("it is unknown"))?.0;
    let attach = |leader: Leader| leader.attach(source.clone(), spec, standing);
    let (requests, events) =
        source.caller.attempt(source.at(), leader, Duration::ZERO, attach).await?;
    Ok(Attachment { leader, requests, events })
}

impl Leader {
    async fn attach(
        self,
        source: Arc<Source>,
        spec: &ReceiveSpec,
        standing: Standing,
    ) -> Result<(Requests, Events), Error> {
        let ReceiveSpec { lease, one_per_key, confirms_starts: reports_starts, .. } = *spec;
        let selector = spec.selector.clone();
        let Self::Remote(peer) = self else {
            let Source { caller, consumer, answers, .. } = &*source;
            let all = &caller.broker().subscriptions;
            let (consumer, inlet) = all
                .attach_as(standing, &source.permit()?, consumer, Receives::Messages, answers)
                .await?;
            consumer
                .update(Update {
                    lease,
                    one_per_key,
                    reports_starts,
                    selector,
                    ..Default::default()
                })
                .await;
            return Ok((Requests::Local(Box::new(consumer)), local_events(source, inlet)));
        };
        let at = source.place.clone();
        let open = request!(
            PullOpen, at, consumer: source.consumer.clone(), messages: true,
            passive: standing.is_passive, rank: standing.rank, alone: standing.is_alone,
            takes_offers: source.caller.broker().zone().is_some()
        );
        let first = v1::PullRequest {
            open: Some(open),
            lease: lease.map(to_wire),
            one_per_key,
            reports_starts,
            selector,
            ..Default::default()
        };
        let (requests, queued) = mpsc::channel(2);
        let _ = requests.try_send(Box::new(first));
        let queued = ReceiverStream::new(queued).map(|request| *request);
        let responses = streaming_pull(peer, queued).await.map_err(from_peer)?;
        let events = remote_events(source, Arc::new(Offers::new(&requests)), responses);
        Ok((Requests::Remote(requests), events))
    }
}

fn to_request(Update { settlements, reclaims, cancel, question, .. }: Update) -> v1::PullRequest {
    let range = |OffsetRange { start, end }| v1::OffsetRange { start, end };
    let mut request = v1::PullRequest {
        reclaims: reclaims.into_iter().map(range).collect(),
        cancel,
        question: question.map(|Question { number, get, purge, drain, browse_from }| {
            v1::PullQuestion { number, get, purge, drain, browse_from }
        }),
        ..Default::default()
    };
    for (offsets @ OffsetRange { start, end }, how) in settlements {
        let nack = v1::Nacked { start, end, ..Default::default() };
        match how {
            Settlement::Ack | Settlement::LateAck => request.acks.push(range(offsets)),
            Settlement::Nack { delay_ms } | Settlement::Fail { delay_ms, .. } => {
                request.nacks.push(v1::Nacked { delay_ms, ..nack });
            }
            Settlement::Release | Settlement::Postpone { .. } => {
                request.nacks.push(v1::Nacked { uncounted: true, ..nack });
            }
            Settlement::Reject { reason } => {
                request.nacks.push(v1::Nacked { reject: Some(reason), ..nack });
            }
            Settlement::Extend { deadline_ms } | Settlement::Keep { deadline_ms } => {
                request.extensions.push(v1::Extension { start, end, deadline_ms });
            }
        }
    }
    request
}

fn to_wire(lease: Lease) -> v1::LeaseDuration {
    let kind = match lease {
        Lease::Deadline { ms } => Kind::DeadlineMs(ms),
        Lease::Lasting { ms } => Kind::LastingMs(ms),
        Lease::WhileAttached { max_ms } => {
            Kind::WhileAttached(v1::WhileAttached { max_ms: Some(max_ms) })
        }
    };
    v1::LeaseDuration { kind: Some(kind) }
}

fn local_events(source: Arc<Source>, inlet: Inlet) -> Events {
    let events = inlet.into_stream().try_filter_map(move |(response, held, receipt)| {
        let event = match response.content {
            Content::Messages(messages) => {
                let mut leases = source.leases(&messages);
                leases.receipt = Some(receipt);
                let received = source.received(messages, held, leases);
                return std::future::ready(Ok(Some(Event::of(received, response.confirm_starts))));
            }
            Content::Report(report) => Some(Event::Report(report)),
            Content::Answer(answer) => Some(Event::Answer(answer)),
            Content::Batches { .. } | Content::PassedOver(_) => None,
        };
        receipt.complete();
        std::future::ready(Ok(event))
    });
    events.fuse().boxed()
}

fn remote_events(
    source: Arc<Source>,
    offers: Arc<Offers>,
    responses: tonic::Streaming<v1::PullResponse>,
) -> Events {
    let open = source.caller.metrics().open_stream();
    let events = responses.map_err(from_peer).try_filter_map(move |response| {
        let _until_the_end = &open;
        let source = source.clone();
        let offers = offers.clone();
        async move {
            if let Some(v1::LeaseReport { number, messages, bytes, needs_credit }) = response.report
            {
                let leased = Outstanding { messages, bytes };
                return Ok(Some(Event::Report(Report { number, leased, needs_credit })));
            }
            if let Some(answer) = response.answer {
                let v1::PullAnswer { number, available, consumers, purged, pending } = answer;
                let pending =
                    pending.map(|v1::OffsetRange { start, end }| OffsetRange { start, end });
                return Ok(Some(Event::Answer(Counts {
                    number,
                    available,
                    consumers,
                    purged,
                    pending,
                })));
            }
            if response.messages.is_empty() {
                return Ok(None);
            }

            let (mut messages, mut bytes) = source.decode(response.messages);
            if response.offered_bytes == 0 {
                offers.note_complete_response();
            } else {
                let reply =
                    Box::pin(offers.reply(&source, messages, response.offered_bytes as usize));
                let Some(completed) = reply.await else { return Ok(None) };
                messages = completed;
                bytes = messages.iter().map(Message::bytes_max).sum();
            }

            let leases = source.leases(&messages);
            let held = source.answers.take(bytes).await;
            Ok(Some(Event::of(source.received(messages, held, leases), response.confirm_starts)))
        }
    });
    events.fuse().boxed()
}
