//! The stream that a broker opens at a leader for each forwarded consumer. Generated clients give
//! each stream two buffers of 8 KiB, which an idle consumer does not need.

use crate::forwarded::ForwardChannel;
use futures::Stream;
use http::uri::PathAndQuery;
use prost::Message as _;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Status, Streaming};
use weir_proto::v1::{PullRequest, PullResponse};

/// Size with which a buffer begins, in bytes.
const BUFFER_BYTES: usize = 256;
/// Encoded bytes from which requests are sent although more are ready; tonic's default.
const YIELD_BYTES: usize = 32 << 10;

/// Calls `Subscriber.StreamingPull` at another broker.
pub async fn streaming_pull(
    peer: ForwardChannel,
    requests: impl Stream<Item = PullRequest> + Send + 'static,
) -> Result<Streaming<PullResponse>, Status> {
    let mut leader =
        tonic::client::Grpc::new(peer).max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
    leader.ready().await?;
    let path = PathAndQuery::from_static("/weir.v1.Subscriber/StreamingPull");
    Ok(leader.streaming(Request::new(requests), path, PullCodec).await?.into_inner())
}

struct PullCodec;

impl Codec for PullCodec {
    type Encode = PullRequest;
    type Decode = PullResponse;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for PullCodec {
    type Item = PullRequest;
    type Error = Status;

    fn encode(&mut self, request: PullRequest, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        request.encode(to).map_err(|why| Status::internal(why.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}

impl Decoder for PullCodec {
    type Item = PullResponse;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<PullResponse>, Status> {
        PullResponse::decode(from).map(Some).map_err(|why| Status::internal(why.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}
