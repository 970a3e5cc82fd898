//! The stream that a broker opens at a leader for each forwarded consumer. Generated clients give
//! each stream two buffers of 8 KiB, which an idle consumer does not need.

use crate::forwarded::ForwardChannel;
use futures::Stream;
use http::uri::PathAndQuery;
use tonic::codec::{BufferSettings, Codec};
use tonic::{Request, Status, Streaming};
use tonic_prost::{ProstDecoder, ProstEncoder};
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
    type Encoder = ProstEncoder<PullRequest>;
    type Decoder = ProstDecoder<PullResponse>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, YIELD_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, YIELD_BYTES))
    }
}
