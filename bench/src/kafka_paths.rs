//! The work of the Kafka listener for one batch, from the frame of a request to that of its
//! response. Sockets, sessions and budgets are left out, because their instructions depend on
//! timing. The paths of the core count the replication.

use crate::records::{RECORDS, batch};
use bytes::Bytes;
use std::hint::black_box;
use weir_core::batch::BatchHeader;
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::eraftpb::Entry;
use weir_core::replica::tail::Tail;
use weir_kafka::codec::*;

/// Returns the request for one batch with `acks=all`.
pub fn produce_request(topic: &str, index: i32, batch: &Bytes) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index, records: Some(batch.clone()) }];
    let topic = TopicProduceData { name: topic.into(), partition_data, ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], transactional_id: None }
}

/// Returns the newest version of a request, and its frame without the length.
fn frame<R: Request>(request: &R) -> (i16, Bytes) {
    let header = Header { version: *R::VERSIONS.end(), ..Default::default() };
    (header.version, Bytes::from(encode_request(&header, request).to_vec()).slice(4..))
}

/// Decodes a request, checks its batch and all its records, and encodes the response.
pub(crate) fn produce() -> Box<dyn FnMut()> {
    let (version, frame) = frame(&produce_request("", 0, &batch(RECORDS)));
    Box::new(move || {
        let request = decode_request::<ProduceRequest>(frame.clone()).expect("it is valid").request;
        let batch = request.topic_data[0].partition_data[0].records.as_ref().expect("it has one");
        black_box(BatchHeader::validate(batch)).expect("it is valid");
        black_box(weir_records::check_records(batch)).expect("they are valid");
        let partition_responses = vec![Default::default()];
        let responses = vec![TopicProduceResponse { partition_responses, ..Default::default() }];
        let response = ProduceResponse { responses, ..Default::default() };
        black_box(encode_response::<ProduceRequest>(version, 0, &response));
    })
}

/// Decodes a request, reads a batch from memory, and encodes the response. The batch is not copied.
pub(crate) fn fetch() -> Box<dyn FnMut()> {
    let count = RECORDS as u32;
    let tail = Tail::default();
    let kind = EntryKind::Batch;
    let context = EntryContext { kind, base_offset: 0, count, append_time_ms: 1 }.encode();
    tail.append(&[Entry { context, data: batch(RECORDS), ..Default::default() }]);
    tail.set_high_watermark(count.into());
    let topics = vec![FetchTopic { partitions: vec![Default::default()], ..Default::default() }];
    let (version, frame) = frame(&FetchRequest { topics, ..Default::default() });
    Box::new(move || {
        let request = decode_request::<FetchRequest>(frame.clone()).expect("it is valid").request;
        let offset = request.topics[0].partitions[0].fetch_offset as u64;
        let records = weir_kafka::fetched_records(tail.batches(offset, 0).expect("it is held"));
        let partitions = vec![PartitionData { records, ..Default::default() }];
        let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
        let response = FetchResponse { responses, ..Default::default() };
        black_box(encode_response::<FetchRequest>(version, 0, &response).parts().count());
    })
}
