//! StreamingPull. Messages are fetched when the connection asks for a response. A task handles the
//! later requests, so that a client that has paused reading can still settle and ping.

use crate::call::PubsubCall;
use crate::refusal::{PubsubError, Result, refuse};
use crate::{messages, settle, specs, wire};
use futures::Stream;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};
use weir_engine::error::ErrorKind;
use weir_engine::model::SubscriptionSpec;
use weir_gateway::{Credit, Lease, ReceiveSpec, Received, Receiver};
use weir_rpc::response::EncodedResponse;
use weir_security::Action::Consume;

/// Limit of the unsettled messages of a stream, also of one that sets none.
const OUTSTANDING_MAX: u32 = 100_000;
/// Limit of the confirmations that wait for a client.
const CONFIRMATIONS_MAX: usize = 16;

type Replies = mpsc::Sender<Result<EncodedResponse>>;

fn receive_spec(first: &wire::StreamRequest, of: &SubscriptionSpec) -> Result<ReceiveSpec> {
    let seconds = first.stream_ack_deadline_seconds;
    let seconds = specs::within("stream_ack_deadline_seconds", seconds, specs::DEADLINE_SECONDS)?;
    let messages = u32::try_from(first.max_outstanding_messages).ok();
    Ok(ReceiveSpec {
        queue: None,
        selector: String::new(),
        // The parallel streams of a client have one id, and equal names would replace each other.
        consumer: format!("{:.200}-{:x}", first.client_id, rand::random::<u64>()),
        credit: Credit {
            messages: messages
                .filter(|n| (1..OUTSTANDING_MAX).contains(n))
                .unwrap_or(OUTSTANDING_MAX),
            bytes: u64::try_from(first.max_outstanding_bytes).ok().filter(|bytes| *bytes > 0),
        },
        // clients reopen their streams, and keep the messages of the old ones
        lease: Some(Lease::Lasting { ms: 1_000 * u64::from(seconds) }),
        one_per_key: specs::is_one_per_key(of),
        confirms_starts: false,
    })
}

/// Opens the stream that the first request describes. It ends when the requests end.
pub(crate) async fn open(
    call: PubsubCall,
    mut requests: Streaming<wire::StreamRequest>,
) -> Result<impl Stream<Item = std::result::Result<EncodedResponse, Status>>> {
    let first = requests.message().await.map_err(PubsubError)?.unwrap_or_default();
    let of = call.subscription(Consume, &first.subscription).await?;
    let spec = receive_spec(&first, &of.spec)?;
    let receiver = call.gateway.receive(&call.session, &of.name, spec, &call.answers()).await?;
    let (replies, replied) = mpsc::channel(CONFIRMATIONS_MAX);
    let open = Open { call, name: of.name };
    let reader = open.clone();
    tokio::spawn(async move {
        tokio::select! {
            () = replies.closed() => {}
            read = reader.read(first, requests, &replies) => if let Err(refusal) = read {
                let _ = replies.send(Err(refusal)).await;
            },
        }
    });
    Ok(futures::stream::unfold(
        (open, receiver, replied),
        |(open, mut receiver, mut replied)| async {
            let answer = tokio::select! {
                reply = replied.recv() => reply?,
                delivered = open.deliver(&mut receiver) => delivered,
            };
            Some((answer.map_err(Status::from), (open, receiver, replied)))
        },
    ))
}

/// An open stream.
#[derive(Clone)]
struct Open {
    call: PubsubCall,
    /// Full name of the subscription.
    name: String,
}

impl Open {
    /// Every response has the properties, because clients read their absence as a change.
    fn response(&self) -> Result<wire::StreamResponse> {
        let properties = specs::properties(&self.call.with_topic(Consume, &self.name)?.spec);
        Ok(wire::StreamResponse { subscription_properties: Some(properties), ..Default::default() })
    }

    /// Waits for messages. It is safe to cancel.
    async fn deliver(&self, receiver: &mut Receiver) -> Result<EncodedResponse> {
        let received = receiver.next().await;
        let rest = self.response()?;
        let Received { messages, held, handover } = received?;
        let response =
            |received_messages| wire::StreamResponse { received_messages, ..rest.clone() };
        let responses: Vec<_> = messages::divide(messages).into_iter().map(response).collect();
        Ok(handover.complete_with(EncodedResponse::several(&responses, held)))
    }

    async fn read(
        &self,
        first: wire::StreamRequest,
        mut requests: Streaming<wire::StreamRequest>,
        replies: &Replies,
    ) -> Result<()> {
        // such clients reopen a stream that does not answer their pings
        let answers_pings = first.protocol_version > 0;
        let mut next = Some(first);
        while let Some(request) = next {
            let response = self.handle(request).await?;
            let is_idle = replies.capacity() == replies.max_capacity();
            if response.acknowledge_confirmation.is_some() || (answers_pings && is_idle) {
                let _ = replies.send(Ok(self.call.encode(&response).await)).await;
            }
            drop(response);
            next = requests.message().await.map_err(PubsubError)?;
        }
        Ok(())
    }

    /// Settles the ids of a request. With exactly-once delivery the response confirms them.
    async fn handle(&self, request: wire::StreamRequest) -> Result<wire::StreamResponse> {
        let ids = request.modify_deadline_ack_ids;
        let seconds = request.modify_deadline_seconds;
        if ids.len() != seconds.len() {
            let text =
                "modify_deadline_seconds needs one entry for each of modify_deadline_ack_ids";
            return refuse(ErrorKind::InvalidDeadline, text);
        }
        let Self { call, name } = self;
        let is_ping = ids.is_empty() && request.ack_ids.is_empty();
        let mut response = self.response()?;
        let is_exact =
            response.subscription_properties.is_some_and(|p| p.exactly_once_delivery_enabled);
        let acks = call.settle(name, request.ack_ids, |_| Ok(settle::ack(is_exact))).await?;
        let changes = call.settle(name, ids, |at| settle::deadline(seconds[at])).await?;
        if is_exact && !is_ping {
            let wire::AckOutcomes { ack_ids, invalid_ack_ids, temporary_failed_ack_ids } = changes;
            response.acknowledge_confirmation = Some(acks);
            response.modify_ack_deadline_confirmation =
                Some(wire::DeadlineOutcomes { ack_ids, invalid_ack_ids, temporary_failed_ack_ids });
        }
        Ok(response)
    }
}
