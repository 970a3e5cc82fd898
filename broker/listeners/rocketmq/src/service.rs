//! The methods of the service. Each passes its request to a [`Call`], and turns a refusal into the
//! status of its response.

use crate::call::Call;
use crate::clients::Clients;
use crate::receive::RENEWED;
use crate::refusal::{Refusal, ok};
use crate::v2::messaging_service_server::MessagingService;
use crate::v2::{self, *};
use futures::stream::{self, BoxStream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};
use weir_engine::error::{Error, ErrorKind};
use weir_gateway::Gateway;
use weir_rpc::answer::{self, EncodedAnswer};

/// Responses up to this size in bytes are outside of the memory budget.
const SMALL_BYTES_MAX: usize = 2 << 10;

type Answer<T> = Result<Response<T>, Status>;
type Parts<T> = BoxStream<'static, Result<T, Status>>;

/// Unwraps the outcome of a call, or builds the response of its refusal.
macro_rules! or_refusal {
    ($call:ident, $outcome:expr, $response:ident) => {
        $outcome.unwrap_or_else(|why| $response { status: $call.refuse(why), ..Default::default() })
    };
}

pub(crate) struct Service {
    gateway: Gateway,
    clients: Clients,
}

impl Service {
    pub(crate) fn new(gateway: Gateway) -> Self {
        Self { gateway, clients: Clients::default() }
    }

    fn begin<T>(&self, request: Request<T>) -> Result<(Call, T), Status> {
        let (metadata, mut extensions, request) = request.into_parts();
        let (Some(session), Some(connection)) = (extensions.remove(), extensions.remove()) else {
            return Err(Status::unauthenticated("the call has no session"));
        };
        let (gateway, clients) = (self.gateway.clone(), self.clients.clone());
        Ok((Call { gateway, clients, session, connection, metadata }, request))
    }
}

/// Holds a response in the memory budget if it is large. Fails if the budget has no room.
fn reply<T: prost::Message + Default>(call: &Call, response: T) -> Answer<T> {
    let bytes = answer::wire_bytes(&response);
    if bytes <= SMALL_BYTES_MAX {
        return Ok(Response::new(response));
    }
    let Some(held) = call.broker().budget().outcomes(call.connection.clone()).try_take(bytes)
    else {
        let text = "the call was executed, but the broker has no memory for its response";
        return Err(weir_rpc::status::of(Error::new(ErrorKind::Overloaded, text)));
    };
    Ok(answer::once(T::default(), EncodedAnswer::new(&response, held)))
}

fn reply_in_parts<T: Send + 'static>(
    call: &Call,
    outcome: Result<EncodedAnswer, Refusal>,
    of_status: fn(Option<v2::Status>) -> T,
) -> Answer<Parts<T>> {
    Ok(match outcome {
        Ok(parts) => answer::once(stream::empty().boxed(), parts),
        Err(why) => Response::new(stream::iter([Ok(of_status(call.refuse(why)))]).boxed()),
    })
}

#[tonic::async_trait]
impl MessagingService for Service {
    type ReceiveMessageStream = Parts<ReceiveMessageResponse>;
    type PullMessageStream = Parts<PullMessageResponse>;
    type TelemetryStream = Parts<TelemetryCommand>;

    async fn query_route(&self, request: Request<QueryRouteRequest>) -> Answer<QueryRouteResponse> {
        let (call, request) = self.begin(request)?;
        reply(&call, or_refusal!(call, call.route(request).await, QueryRouteResponse))
    }

    async fn query_assignment(
        &self,
        request: Request<QueryAssignmentRequest>,
    ) -> Answer<QueryAssignmentResponse> {
        let (call, request) = self.begin(request)?;
        reply(&call, or_refusal!(call, call.assignment(request).await, QueryAssignmentResponse))
    }

    async fn send_message(
        &self,
        request: Request<SendMessageRequest>,
    ) -> Answer<SendMessageResponse> {
        let (call, request) = self.begin(request)?;
        reply(&call, or_refusal!(call, call.send(request).await, SendMessageResponse))
    }

    async fn recall_message(
        &self,
        request: Request<RecallMessageRequest>,
    ) -> Answer<RecallMessageResponse> {
        let (call, request) = self.begin(request)?;
        reply(&call, or_refusal!(call, call.recall(request).await, RecallMessageResponse))
    }

    async fn ack_message(&self, request: Request<AckMessageRequest>) -> Answer<AckMessageResponse> {
        let (call, request) = self.begin(request)?;
        // The simple consumer for Go would report a refused acknowledgement as successful.
        let ignores_status = call.header("x-mq-language").starts_with("GO")
            && matches!(&request.entries[..], [only] if !only.receipt_handle.ends_with(RENEWED));
        let response = or_refusal!(call, call.acknowledge(request).await, AckMessageResponse);
        if let Some(why) =
            response.status.as_ref().filter(|s| ignores_status && s.code() != Code::Ok)
        {
            return Err(Status::aborted(format!("{}: {}", why.code().as_str_name(), why.message)));
        }
        reply(&call, response)
    }

    async fn query_offset(
        &self,
        request: Request<QueryOffsetRequest>,
    ) -> Answer<QueryOffsetResponse> {
        let (call, request) = self.begin(request)?;
        reply(&call, or_refusal!(call, call.query_offset(request).await, QueryOffsetResponse))
    }

    async fn get_offset(&self, request: Request<GetOffsetRequest>) -> Answer<GetOffsetResponse> {
        let (call, request) = self.begin(request)?;
        reply(&call, or_refusal!(call, call.get_offset(request).await, GetOffsetResponse))
    }

    async fn receive_message(
        &self,
        request: Request<ReceiveMessageRequest>,
    ) -> Answer<Self::ReceiveMessageStream> {
        let (call, request) = self.begin(request)?;
        let refused = |status| ReceiveMessageResponse { status, ..Default::default() };
        reply_in_parts(&call, call.receive(request).await, refused)
    }

    async fn pull_message(
        &self,
        request: Request<PullMessageRequest>,
    ) -> Answer<Self::PullMessageStream> {
        let (call, request) = self.begin(request)?;
        let refused = |status| PullMessageResponse { status, ..Default::default() };
        reply_in_parts(&call, call.pull(request).await, refused)
    }

    async fn change_invisible_duration(
        &self,
        request: Request<ChangeInvisibleDurationRequest>,
    ) -> Answer<ChangeInvisibleDurationResponse> {
        let (call, request) = self.begin(request)?;
        let status = call.status(call.change_invisible(&request).await);
        // Clients take over the handle of the response, also after a refusal.
        let receipt_handle = request.receipt_handle;
        reply(&call, ChangeInvisibleDurationResponse { status, receipt_handle })
    }

    async fn forward_message_to_dead_letter_queue(
        &self,
        request: Request<ForwardMessageToDeadLetterQueueRequest>,
    ) -> Answer<ForwardMessageToDeadLetterQueueResponse> {
        let (call, request) = self.begin(request)?;
        let status = call.status(call.reject(request).await);
        reply(&call, ForwardMessageToDeadLetterQueueResponse { status })
    }

    async fn update_offset(
        &self,
        request: Request<UpdateOffsetRequest>,
    ) -> Answer<UpdateOffsetResponse> {
        let (call, request) = self.begin(request)?;
        let status = call.status(call.update_offset(request).await);
        reply(&call, UpdateOffsetResponse { status })
    }

    async fn notify_client_termination(
        &self,
        request: Request<NotifyClientTerminationRequest>,
    ) -> Answer<NotifyClientTerminationResponse> {
        let (call, _) = self.begin(request)?;
        let status = call.status(call.terminate().await);
        reply(&call, NotifyClientTerminationResponse { status })
    }

    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> Answer<HeartbeatResponse> {
        let (call, _) = self.begin(request)?;
        reply(&call, HeartbeatResponse { status: ok() })
    }

    async fn end_transaction(
        &self,
        request: Request<EndTransactionRequest>,
    ) -> Answer<EndTransactionResponse> {
        let (call, _) = self.begin(request)?;
        let status = call.refuse(Refusal::of_transactions());
        reply(&call, EndTransactionResponse { status })
    }

    async fn sync_lite_subscription(
        &self,
        request: Request<SyncLiteSubscriptionRequest>,
    ) -> Answer<SyncLiteSubscriptionResponse> {
        let (call, _) = self.begin(request)?;
        let status = call.refuse(Refusal::of_lite_topics());
        reply(&call, SyncLiteSubscriptionResponse { status })
    }

    async fn telemetry(
        &self,
        request: Request<Streaming<TelemetryCommand>>,
    ) -> Answer<Self::TelemetryStream> {
        // the client for Node.js calls its language HTTP
        let is_node = request.metadata().get("x-mq-language").is_some_and(|name| name == "HTTP");
        let (call, requests) = self.begin(request)?;
        Ok(Response::new(call.telemetry(requests, is_node).boxed()))
    }
}
