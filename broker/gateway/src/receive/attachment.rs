//! The stream between a consumer and the leader of one partition, here or at another broker.

use super::shares::{Amount, Credit, Order};
use crate::leader::{Leader, request};
use crate::links::{from_peer, unreachable};
use crate::received::{Received, Source};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{BrokerId, Lease, Outstanding};
use weir_engine::subscribe::dispatcher::Update;
use weir_engine::subscribe::outlet::Inlet;
use weir_engine::subscribe::response::Content;
use weir_engine::subscribe::{Consumer, Receives};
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
}

pub(super) enum Event {
    Messages(Box<Received>),
    /// The number of a report, and the leases that the consumer holds.
    Report(u64, Amount),
}

pub(super) type Events = BoxStream<'static, Result<Event, Error>>;

pub(super) enum Requests {
    Local(Box<Consumer>),
    /// Boxed, because a channel allocates slots for 32 requests.
    Remote(mpsc::Sender<Box<v1::PullRequest>>),
}

impl Requests {
    /// Sends an order. If the stream has ended, its events have the reason.
    pub(super) async fn send(&self, Order { window: [messages, bytes], report }: Order) {
        match self {
            Self::Local(consumer) => {
                let outstanding = Some(Outstanding { messages, bytes });
                Box::pin(consumer.update(Update { outstanding, report, ..Default::default() }))
                    .await;
            }
            Self::Remote(to) => {
                let outstanding = Some(v1::Outstanding { messages, bytes });
                let request =
                    Box::new(v1::PullRequest { outstanding, report, ..Default::default() });
                let _ = to.send(request).await;
            }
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
pub(super) async fn open(source: &Arc<Source>, spec: &ReceiveSpec) -> Result<Attachment, Error> {
    let (topic, partition) = source.at();
    let route = source.caller.broker().partition_route(topic, partition);
    let deleted = || Error::new(ErrorKind::UnknownTopic, format!("topic {topic} was deleted"));
    let leader = route.ok_or_else(deleted)?.leader.ok_or_else(|| unreachable("it is unknown"))?.0;
    let attach = |leader: Leader| leader.attach(source.clone(), spec);
    let (requests, events) =
        source.caller.attempt(source.at(), leader, Duration::ZERO, attach).await?;
    Ok(Attachment { leader, requests, events })
}

impl Leader {
    async fn attach(
        self,
        source: Arc<Source>,
        spec: &ReceiveSpec,
    ) -> Result<(Requests, Events), Error> {
        let ReceiveSpec { lease, one_per_key, confirms_starts: reports_starts, .. } = *spec;
        let Self::Remote(peer) = self else {
            let Source { caller, consumer, answers, .. } = &*source;
            let all = &caller.broker().subscriptions;
            let (consumer, inlet) =
                all.attach(&source.permit()?, consumer, Receives::Messages, answers).await?;
            consumer
                .update(Update { lease, one_per_key, reports_starts, ..Default::default() })
                .await;
            return Ok((Requests::Local(Box::new(consumer)), local_events(source, inlet)));
        };
        let at = source.place.clone();
        let open = request!(PullOpen, at, consumer: source.consumer.clone(), messages: true);
        let first = v1::PullRequest {
            open: Some(open),
            lease: lease.map(to_wire),
            one_per_key,
            reports_starts,
            ..Default::default()
        };
        let (requests, queued) = mpsc::channel(2);
        let _ = requests.try_send(Box::new(first));
        let queued = ReceiverStream::new(queued).map(|request| *request);
        let responses = streaming_pull(peer, queued).await.map_err(from_peer)?;
        Ok((Requests::Remote(requests), remote_events(source, responses)))
    }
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
                let received = Box::new(source.received(messages, held, leases));
                return std::future::ready(Ok(Some(Event::Messages(received))));
            }
            Content::Report(number, of) => Some(Event::Report(number, [of.messages, of.bytes])),
            Content::Batches { .. } | Content::PassedOver(_) => None,
        };
        receipt.complete();
        std::future::ready(Ok(event))
    });
    events.fuse().boxed()
}

fn remote_events(source: Arc<Source>, responses: tonic::Streaming<v1::PullResponse>) -> Events {
    let open = source.caller.metrics().open_stream();
    let events = responses.map_err(from_peer).try_filter_map(move |response| {
        let _until_the_end = &open;
        let source = source.clone();
        async move {
            if let Some(v1::LeaseReport { number, messages, bytes }) = response.report {
                return Ok(Some(Event::Report(number, [messages, bytes])));
            }
            if response.messages.is_empty() {
                return Ok(None);
            }
            let (messages, bytes) = source.decode(response.messages);
            let leases = source.leases(&messages);
            let held = source.answers.take(bytes).await;
            Ok(Some(Event::Messages(Box::new(source.received(messages, held, leases)))))
        }
    });
    events.fuse().boxed()
}
