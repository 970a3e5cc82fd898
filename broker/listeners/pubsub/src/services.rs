//! The table of methods. Each is a method of [`PubsubCall`] with the same name.

use crate::call::PubsubCall;
use crate::refusal::not_offered;
use crate::wire::publisher_server::{Publisher, PublisherServer};
use crate::wire::subscriber_server::{Subscriber, SubscriberServer};
use crate::{lists, specs, stream, wire};
use tonic::service::Routes;
use tonic::{Request, Status, Streaming};
use weir_gateway::Gateway;
use weir_rpc::api::{CallKind, ForeignApi, RpcResult};
use weir_rpc::response::{self, EncodedResponse};
use weir_settings::Api;

/// The served part of the API, as an encoded `FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!("gen/descriptor.bin");

/// Largest request of a subscriber, in bytes. Clients send at most 512 KiB of ack ids.
const SUBSCRIBER_BYTES_MAX: usize = 1 << 20;

/// Routes that are refused, each with its feature and the remedy.
#[rustfmt::skip] // a line for each text would hide the table
const NOT_OFFERED: [(&str, &str, &str); 4] = [
    ("/google.iam.v1.IAMPolicy/{method}", "IAM", "use AccessPolicies"),
    ("/google.pubsub.v1.SchemaService/{method}", "schemas", "validate messages in the publisher"),
    ("/google.pubsub.v1.Publisher/DetachSubscription", "detaching", "delete the subscription"),
    ("/google.pubsub.v1.Subscriber/UpdateSnapshot", "changes of snapshots", "take a new one"),
];

/// Returns the API for a gRPC listener.
pub fn api(gateway: Gateway) -> ForeignApi {
    let publisher = PublisherServer::new(Services(gateway.clone()))
        .max_decoding_message_size(specs::PUBLISH_BYTES_MAX as usize);
    let subscriber =
        SubscriberServer::new(Services(gateway)).max_decoding_message_size(SUBSCRIBER_BYTES_MAX);
    let mut router = Routes::new(publisher).add_service(subscriber).into_axum_router();
    for (path, feature, remedy) in NOT_OFFERED {
        let refuse = move || async move {
            not_offered(true, feature, remedy).map_err(|r| r.0.into_http::<axum::body::Body>())
        };
        router = router.route(path, axum::routing::any(refuse));
    }
    ForeignApi { api: Api::Pubsub, routes: router.into(), descriptors: DESCRIPTORS, method }
}

fn method(path: &str) -> Option<CallKind> {
    match path.strip_prefix("/google.pubsub.v1.") {
        Some("Subscriber/StreamingPull") => Some(CallKind::Stream),
        Some("Subscriber/Pull") => Some(CallKind::Waiting),
        Some(_) => Some(CallKind::Unary),
        None => path.starts_with("/google.iam.v1.IAMPolicy/").then_some(CallKind::Unary),
    }
}

struct Services(Gateway);

/// Implements a service. The memory of a listing is reserved before it is built.
macro_rules! service {
    (
        $service:ident,
        calls { $($call:ident($request:ident) -> $response:ident,)* }
        listings { $($list:ident($query:ident) -> $page:ident,)* }
        $($others:tt)*
    ) => {
        #[weir_rpc::async_service]
        impl $service for Services {
            $(async fn $call(&self, sent: Request<wire::$request>) -> RpcResult<wire::$response> {
                let (call, request) = PubsubCall::begin(&self.0, sent)?;
                let response = call.$call(request).await?;
                Ok(response::once(Default::default(), call.encode(&response).await))
            })*

            $(async fn $list(&self, request: Request<wire::$query>) -> RpcResult<wire::$page> {
                let (call, request) = PubsubCall::begin(&self.0, request)?;
                let budget = call.budget().status(call.connection.clone());
                let held = budget.take(lists::PAGE_BYTES_MAX).await;
                let page = EncodedResponse::new(&call.$list(request)?, held);
                Ok(response::once(Default::default(), page))
            })*

            $($others)*
        }
    };
}

service! {
    Publisher,
    calls {
        publish(PublishRequest) -> PublishResponse,
        create_topic(Topic) -> Topic,
        get_topic(OfTopic) -> Topic,
        update_topic(TopicUpdate) -> Topic,
        delete_topic(OfTopic) -> Empty,
    }
    listings {
        list_topics(ListOfProject) -> Topics,
        list_topic_subscriptions(ListOfTopic) -> SubscriptionNames,
        list_topic_snapshots(ListOfTopic) -> SnapshotNames,
    }
}

service! {
    Subscriber,
    calls {
        acknowledge(AckRequest) -> Empty,
        modify_ack_deadline(DeadlineRequest) -> Empty,
        create_subscription(Subscription) -> Subscription,
        get_subscription(OfSubscription) -> Subscription,
        update_subscription(SubscriptionUpdate) -> Subscription,
        modify_push_config(PushUpdate) -> Empty,
        delete_subscription(OfSubscription) -> Empty,
        create_snapshot(NewSnapshot) -> Snapshot,
        get_snapshot(OfSnapshot) -> Snapshot,
        delete_snapshot(OfSnapshot) -> Empty,
        seek(SeekRequest) -> Empty,
    }
    listings {
        list_subscriptions(ListOfProject) -> Subscriptions,
        list_snapshots(ListOfProject) -> Snapshots,
    }

    async fn pull(&self, request: Request<wire::PullRequest>) -> RpcResult<wire::PullResponse> {
        let (call, request) = PubsubCall::begin(&self.0, request)?;
        Ok(response::once(Default::default(), call.pull(request).await?))
    }

    type StreamingPullStream = futures::stream::Empty<Result<wire::StreamResponse, Status>>;

    async fn streaming_pull(
        &self,
        request: Request<Streaming<wire::StreamRequest>>,
    ) -> RpcResult<Self::StreamingPullStream> {
        let (call, requests) = PubsubCall::begin(&self.0, request)?;
        Ok(response::stream(futures::stream::empty(), stream::open(call, requests).await?))
    }
}
