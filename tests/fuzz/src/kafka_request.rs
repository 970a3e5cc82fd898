//! The target for requests of Kafka's protocol.

use bytes::Bytes;
use std::fmt::Debug;
use weir_kafka::codec::*;

/// Decodes a frame without its length, with the key and the version that it names.
pub fn kafka_request(data: &[u8]) {
    let frame = Bytes::copy_from_slice(data);
    macro_rules! each {
        ($($request:ident,)*) => { $(check::<$request>(&frame);)* };
    }
    weir_kafka::with_all_apis!(each);
}

fn check<R: Request + PartialEq + Debug>(frame: &Bytes) {
    let Ok(first) = decode_request::<R>(frame.clone()) else { return };
    assert!(first.allocated_bytes <= 32 * frame.len());
    let again = Bytes::from(encode_request(&first.header, &first.request).to_vec());
    let second = decode_request::<R>(again.slice(4..)).expect("it was encoded here");
    assert_eq!((first.header, first.request), (second.header, second.request));
}
