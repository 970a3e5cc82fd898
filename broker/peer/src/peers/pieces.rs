//! Encodes the frames of a stream in pieces, so that large entries reach the socket without a copy.
//! tonic would copy them into its buffer for each follower, and again whenever that buffer grows.

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::{Stream, StreamExt as _, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::util::MapRequest;
use weir_proto::v1;
use weir_proto::v1::peer_client::PeerClient;
use weir_rpc::response::PREFIX_BYTES;

/// Data of this size is a piece of its own. Each piece takes a system call, which costs more than
/// copying smaller data.
const SHARED_BYTES_MIN: usize = 64 << 10;

// The field numbers of `PeerFrame.raft`, `RaftMessage.entries` and `RaftEntry.data`.
const RAFT_FIELD: u32 = 2;
const ENTRIES_FIELD: u32 = 8;
const DATA_FIELD: u32 = 5;

/// Calls `Peer.Exchange` with a [`body`], which replaces that of the generated client.
pub(super) async fn exchange(channel: Channel, mut body: Body) -> Result<(), Status> {
    let with_body = move |request: http::Request<Body>| request.map(|_| std::mem::take(&mut body));
    let mut client = PeerClient::new(MapRequest::new(channel, with_body));
    client.exchange(stream::empty::<v1::PeerFrame>()).await?;
    Ok(())
}

/// Returns the body of a gRPC request with these frames.
pub(super) fn body(frames: impl Stream<Item = v1::PeerFrame> + Send + 'static) -> Body {
    let pieces = frames.flat_map(|frame| stream::iter(encode(frame)));
    Body::new(StreamBody::new(pieces.map(|piece| Ok::<_, Status>(Frame::data(piece)))))
}

fn is_shared(entry: &v1::RaftEntry) -> bool {
    entry.data.len() >= SHARED_BYTES_MIN
}

/// Encodes a frame with gRPC's prefix. Protobuf allows fields in any order, so those that lead to
/// the data come last. No piece is empty, because a receiver limits the empty frames of HTTP/2.
fn encode(mut frame: v1::PeerFrame) -> Vec<Bytes> {
    let length = frame.encoded_len();
    let messages = std::mem::take(&mut frame.raft);
    let entries = messages.iter().flat_map(|message| &message.entries);
    let shared_bytes: usize = entries.filter(|e| is_shared(e)).map(|e| e.data.len()).sum();

    let mut buffer = BytesMut::with_capacity(PREFIX_BYTES + length - shared_bytes);
    buffer.put_u8(0); // not compressed
    buffer.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    frame.encode_raw(&mut buffer);

    let mut pieces = Vec::new();
    for mut message in messages {
        begin_field(RAFT_FIELD, message.encoded_len(), &mut buffer);
        let entries = std::mem::take(&mut message.entries);
        message.encode_raw(&mut buffer);

        for mut entry in entries {
            begin_field(ENTRIES_FIELD, entry.encoded_len(), &mut buffer);
            let shared = is_shared(&entry).then(|| std::mem::take(&mut entry.data));
            entry.encode_raw(&mut buffer);
            if let Some(data) = shared {
                begin_field(DATA_FIELD, data.len(), &mut buffer);
                pieces.extend([buffer.split().freeze(), data]);
            }
        }
    }

    if !buffer.is_empty() {
        pieces.push(buffer.freeze());
    }
    pieces
}

fn begin_field(number: u32, length: usize, buffer: &mut BytesMut) {
    encode_key(number, WireType::LengthDelimited, buffer);
    encode_varint(length as u64, buffer);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(sizes: &[usize]) -> v1::RaftMessage {
        let entry = |(index, size): (u8, &usize)| v1::RaftEntry {
            index: index.into(),
            context: Bytes::from_static(b"context"),
            data: vec![index; *size].into(),
            ..Default::default()
        };
        let entries = (0..).zip(sizes).map(entry).collect();
        v1::RaftMessage { group: 7, entries, commit: 3, ..Default::default() }
    }

    #[test]
    fn the_pieces_of_a_frame_decode_to_that_frame() {
        let large = SHARED_BYTES_MIN;
        for raft in [
            vec![],
            vec![v1::RaftMessage::default()],
            vec![message(&[0, 1, large - 1])],
            vec![message(&[large, large])],
            vec![message(&[1, 3 << 20, 0]), message(&[]), message(&[large]), message(&[9])],
        ] {
            let frame =
                v1::PeerFrame { incarnation: raft.len() as u64, raft, ..Default::default() };
            let pieces = encode(frame.clone());
            assert!(pieces.iter().all(|piece| !piece.is_empty()));

            let whole = pieces.concat();
            let (prefix, encoded) = whole.split_at(PREFIX_BYTES);
            assert_eq!(prefix[0], 0);
            assert_eq!(prefix[1..], (encoded.len() as u32).to_be_bytes());
            assert_eq!(v1::PeerFrame::decode(encoded).unwrap(), frame);
        }
    }

    #[test]
    fn only_small_entries_are_copied() {
        let message = message(&[10, 10, SHARED_BYTES_MIN]);
        let large = message.entries[2].data.clone();

        let pieces = encode(v1::PeerFrame { raft: vec![message], ..Default::default() });
        assert_eq!(pieces.len(), 2);
        assert_eq!(pieces[1].as_ptr(), large.as_ptr());
    }
}
