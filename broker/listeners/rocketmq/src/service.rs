//! The methods of the service. Each passes its request to an [`MqCall`], and turns a refusal into
//! the status of its response.

use crate::call::MqCall;
use crate::checks::Turns;
use crate::clients::Clients;
use crate::receive::RENEWED;
use crate::refusal::{MqError, ok};
use crate::v2::messaging_service_server::{MessagingService, MessagingServiceServer};
use crate::v2::*;
use futures::stream::{self, BoxStream, StreamExt as _};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use weir_engine::error::{Error, ErrorKind};
use weir_gateway::Gateway;
use weir_rpc::api::{CallKind, ForeignApi, RpcResult};
use weir_rpc::response::{self, EncodedResponse};
use weir_settings::Api;

/// The encoded `FileDescriptorSet` of the API.
pub const DESCRIPTORS: &[u8] = include_bytes!("gen/descriptor.bin");
/// Responses up to this size in bytes are outside of the memory budget.
const SMALL_BYTES_MAX: usize = 2 << 10;

type Parts<T> = BoxStream<'static, Result<T, Status>>;

/// Returns the API for a gRPC listener.
pub fn api(gateway: Gateway) -> ForeignApi {
    let service = Service { gateway, clients: Clients::default(), turns: Turns::default() };
    let server = MessagingServiceServer::new(service);
    let routes = Routes::new(server.max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX));
    ForeignApi { api: Api::Rocketmq, routes, descriptors: DESCRIPTORS, method }
}

fn method(path: &str) -> Option<CallKind> {
    Some(match path.strip_prefix("/apache.rocketmq.v2.MessagingService/")? {
        "Telemetry" => CallKind::Stream,
        "ReceiveMessage" | "PullMessage" => CallKind::Waiting,
        _ => CallKind::Unary,
    })
}

#[derive(Clone)]
struct Service {
    gateway: Gateway,
    clients: Clients,
    turns: Turns,
}

impl Service {
    fn begin<T>(&self, request: Request<T>) -> Result<(MqCall, T), Status> {
        let (metadata, mut extensions, request) = request.into_parts();
        let Some((session, connection)) = extensions.remove().zip(extensions.remove()) else {
            return Err(Status::unauthenticated("the call has no session"));
        };
        let gateway = self.gateway.clone();
        let clients = self.clients.clone();
        let code = extensions.remove().unwrap_or_default();
        Ok((MqCall { gateway, clients, session, connection, metadata, code }, request))
    }
}

/// Holds a response in the memory budget if it is large. Fails if the budget is exhausted.
fn reply<T: prost::Message + Default>(call: &MqCall, response: T) -> RpcResult<T> {
    let bytes = response::wire_bytes(&response);
    if bytes <= SMALL_BYTES_MAX {
        return Ok(Response::new(response));
    }
    let Some(held) = call.broker().budget().outcomes(call.connection.clone()).try_take(bytes)
    else {
        let text = "the call was executed, but the broker has no memory for its response";
        return Err(weir_rpc::status::of(Error::new(ErrorKind::Overloaded, text)));
    };
    Ok(response::once(T::default(), EncodedResponse::new(&response, held)))
}

/// Implements the service. A row has a method, and the method of [`MqCall`] that serves it.
macro_rules! service {
    (
        responses { $($method:ident($request:ident) -> $response:ident = $by:ident,)* }
        statuses { $($action:ident($command:ident) -> $status:ident = $does:ident,)* }
        streams { $($read:ident($query:ident) -> $part:ident = $from:ident,)* }
        $($others:tt)*
    ) => {
        #[weir_rpc::async_service]
        impl MessagingService for Service {
            $(async fn $method(&self, request: Request<$request>) -> RpcResult<$response> {
                let (call, request) = self.begin(request)?;
                let refused = |why| $response { status: call.refuse(why), ..Default::default() };
                reply(&call, call.$by(request).await.unwrap_or_else(refused))
            })*

            $(async fn $action(&self, request: Request<$command>) -> RpcResult<$status> {
                let (call, request) = self.begin(request)?;
                reply(&call, $status { status: call.status(call.$does(request).await) })
            })*

            $(async fn $read(&self, request: Request<$query>) -> RpcResult<Parts<$part>> {
                let (call, request) = self.begin(request)?;
                let status = match call.$from(request).await {
                    Ok(parts) => return Ok(response::once(stream::empty().boxed(), parts)),
                    Err(why) => call.refuse(why),
                };
                let refusal = $part { status, ..Default::default() };
                Ok(Response::new(stream::iter([Ok(refusal)]).boxed()))
            })*

            $($others)*
        }
    };
}

service! {
    responses {
        query_route(QueryRouteRequest) -> QueryRouteResponse = route,
        query_assignment(QueryAssignmentRequest) -> QueryAssignmentResponse = assignment,
        send_message(SendMessageRequest) -> SendMessageResponse = send,
        recall_message(RecallMessageRequest) -> RecallMessageResponse = recall,
        query_offset(QueryOffsetRequest) -> QueryOffsetResponse = query_offset,
        get_offset(GetOffsetRequest) -> GetOffsetResponse = get_offset,
    }
    statuses {
        end_transaction(EndTransactionRequest) -> EndTransactionResponse = decide,
        update_offset(UpdateOffsetRequest) -> UpdateOffsetResponse = update_offset,
        forward_message_to_dead_letter_queue(ForwardMessageToDeadLetterQueueRequest)
            -> ForwardMessageToDeadLetterQueueResponse = reject,
        notify_client_termination(NotifyClientTerminationRequest)
            -> NotifyClientTerminationResponse = terminate,
    }
    streams {
        receive_message(ReceiveMessageRequest) -> ReceiveMessageResponse = receive,
        pull_message(PullMessageRequest) -> PullMessageResponse = pull,
    }

    type ReceiveMessageStream = Parts<ReceiveMessageResponse>;
    type PullMessageStream = Parts<PullMessageResponse>;
    type TelemetryStream = Parts<TelemetryCommand>;

    async fn ack_message(
        &self,
        request: Request<AckMessageRequest>,
    ) -> RpcResult<AckMessageResponse> {
        let (call, request) = self.begin(request)?;
        // The simple consumer for Go would report a refused acknowledgement as successful.
        let ignores_status = call.header("x-mq-language").starts_with("GO")
            && matches!(&request.entries[..], [only] if !only.receipt_handle.ends_with(RENEWED));
        let refused = |why| AckMessageResponse { status: call.refuse(why), entries: Vec::new() };
        let response = call.acknowledge(request).await.unwrap_or_else(refused);
        let failure = response.status.as_ref().filter(|status| status.code() != Code::Ok);
        if let Some(why) = failure.filter(|_| ignores_status) {
            return Err(Status::aborted(format!("{}: {}", why.code().as_str_name(), why.message)));
        }
        reply(&call, response)
    }

    async fn change_invisible_duration(
        &self,
        request: Request<ChangeInvisibleDurationRequest>,
    ) -> RpcResult<ChangeInvisibleDurationResponse> {
        let (call, request) = self.begin(request)?;
        let status = call.status(call.change_invisible(&request).await);
        // Clients take over the handle of the response, also after a refusal.
        let receipt_handle = request.receipt_handle;
        reply(&call, ChangeInvisibleDurationResponse { status, receipt_handle })
    }

    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> RpcResult<HeartbeatResponse> {
        let (call, _) = self.begin(request)?;
        reply(&call, HeartbeatResponse { status: ok() })
    }

    async fn sync_lite_subscription(
        &self,
        request: Request<SyncLiteSubscriptionRequest>,
    ) -> RpcResult<SyncLiteSubscriptionResponse> {
        let (call, _) = self.begin(request)?;
        let status = call.refuse(MqError::of_lite_topics());
        reply(&call, SyncLiteSubscriptionResponse { status })
    }

    async fn telemetry(
        &self,
        request: Request<Streaming<TelemetryCommand>>,
    ) -> RpcResult<Self::TelemetryStream> {
        // the client for Node.js calls its language HTTP
        let is_node = request.metadata().get("x-mq-language").is_some_and(|name| name == "HTTP");
        let (call, requests) = self.begin(request)?;
        let commands = call.telemetry(requests, is_node, self.turns.clone());
        Ok(response::stream(stream::empty().boxed(), commands))
    }
}
