//! The stream on which a broker forwards small publishes of many clients to one leader. Each call
//! has its own session and outcome. Only the peer port serves it, from feature level 11.

use crate::forwarded::ForwardChannel;
use futures::Stream;
use http::uri::PathAndQuery;
use tonic::body::Body;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use weir_proto::v1;

/// Path of the method.
pub const PATH: &str = "/weir.peer.Gateway/PublishShared";

/// A call of `Publisher.Publish` with one batch, whose repetitions the leader detects.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SharedCall {
    /// Repeated in the acknowledgement. Acknowledgements arrive in any order.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The result of [`crate::forwarded::encode`]. The hello of the stream replaces its hello.
    #[prost(bytes = "vec", tag = "2")]
    pub session: Vec<u8>,
    /// The request.
    #[prost(message, required, tag = "3")]
    pub request: v1::PublishRequest,
}

impl SharedCall {
    /// Memory of the decoded call, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let messages = &self.request.messages[..];
        let headers: usize = messages.iter().map(|message| size_of_val(&message.headers[..])).sum();
        size_of::<Self>() + size_of_val(messages) + headers + prost::Message::encoded_len(self)
    }
}

/// Opens a stream. An acknowledgement without an outcome asks for the call to be made separately.
pub async fn open(
    peer: ForwardChannel,
    calls: impl Stream<Item = SharedCall> + Send + 'static,
) -> Result<Streaming<v1::PublishAck>, Status> {
    let mut leader = tonic::client::Grpc::new(peer);
    leader.ready().await?;

    let path = PathAndQuery::from_static(PATH);
    Ok(leader.streaming(Request::new(calls), path, ProstCodec::default()).await?.into_inner())
}

/// Serves a stream whose sender is verified.
pub async fn serve<Acks>(
    request: http::Request<Body>,
    answer: impl Fn(Request<Streaming<SharedCall>>) -> Acks + Send,
) -> http::Response<Body>
where
    Acks: Stream<Item = Result<v1::PublishAck, Status>> + Send + 'static,
{
    let service = tower::service_fn(move |calls| {
        std::future::ready(Ok::<_, Status>(Response::new(answer(calls))))
    });
    let codec = ProstCodec::<v1::PublishAck, SharedCall>::default();
    tonic::server::Grpc::new(codec).streaming(service, request).await
}
