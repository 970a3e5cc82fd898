//! Divides a request of a pipeline into batches; pure. The result depends only on the request and
//! its publisher, so that every broker divides a repetition alike.

use std::collections::BTreeMap;
use weir_engine::TopicRoute;
use weir_proto::v1;
use weir_records::{self as records, Record};

/// Size up to which publishers fill their requests unless the topic needs less, in bytes.
const REQUEST_BYTES: usize = 512 << 10;
/// A batch may be this many times as large as a full request, because publishers estimate sizes.
const BATCH_FACTOR: usize = 2;

/// A partition, or its scheduled messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Log {
    pub(super) partition: u32,
    pub(super) is_scheduled: bool,
}

/// Messages that one log stores together.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// Number of its first message, even if that is left out.
    pub(super) number: u64,
    /// Position of each record in the request.
    pub(super) indexes: Vec<u32>,
    pub(super) records: Vec<Record>,
    pub(super) due_ms: Vec<u64>,
    /// Upper bound of its size, with the messages that are left out.
    pub(super) bytes: usize,
}

/// The route for new requests to a topic.
pub(super) fn route_of(topic: TopicRoute) -> v1::PublishRoute {
    let request_bytes = REQUEST_BYTES.min(topic.batch_bytes_max / BATCH_FACTOR) as u32;
    v1::PublishRoute { topic_id: topic.id, partitions: topic.partitions, request_bytes }
}

/// Returns the batches of each log in order. A message that `admits` refuses is left out, but still
/// counts for the bounds of batches: that decision may differ in a repetition.
pub(super) fn divide(
    publisher: &str,
    request: v1::PublishMessagesRequest,
    now_ms: u64,
    mut admits: impl FnMut(u32, &Record, Option<u64>) -> bool,
) -> BTreeMap<Log, Vec<Batch>> {
    let route = request.route.unwrap_or_default();
    let bytes_max = BATCH_FACTOR * route.request_bytes as usize;
    let of_key = |key: &[u8]| records::partition_of(key, route.partitions);
    let of_keyless = of_key(&[&request.first_number.to_le_bytes(), publisher.as_bytes()].concat());

    let mut logs = BTreeMap::<Log, Vec<Batch>>::new();
    for (index, message) in (0u32..).zip(request.messages) {
        let due_ms = message.deliver_at_ms;
        let timestamp_ms = message.timestamp_ms.unwrap_or(now_ms as i64);
        let record = Record { timestamp_ms, ..message.into() };
        let partition = record.key.as_deref().map_or(of_keyless, of_key);
        let batches = logs.entry(Log { partition, is_scheduled: due_ms.is_some() }).or_default();

        let bytes = records::encoded_bytes_max(&record);
        if batches.last().is_none_or(|last| last.bytes + bytes > bytes_max) {
            let number = request.first_number + u64::from(index);
            batches.push(Batch {
                number,
                bytes: records::batch_bytes_max(&[]),
                ..Batch::default()
            });
        }

        let batch = batches.last_mut().expect("just added");
        batch.bytes += bytes;
        if admits(index, &record, due_ms) {
            batch.indexes.push(index);
            batch.records.push(record);
            batch.due_ms.extend(due_ms);
        }
    }

    logs.retain(|_, batches| {
        batches.retain(|batch| !batch.records.is_empty());
        !batches.is_empty()
    });
    logs
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The partition and the number of each batch, with the indexes of its messages.
    fn batches(now_ms: u64, refused: u32) -> Vec<(u32, u64, Vec<u32>)> {
        let message = |bytes| v1::Message {
            key: Some("k".into()),
            value: Some(vec![0; bytes].into()),
            ..Default::default()
        };
        let request = v1::PublishMessagesRequest {
            open: None,
            first_number: 100,
            route: Some(v1::PublishRoute { topic_id: 1, partitions: 7, request_bytes: 500 }),
            messages: [400, 400, 400, 5_000, 1].map(message).into(),
        };

        let logs = divide("p", request, now_ms, |index, _, _| index != refused);
        let flat = |(log, all): (Log, Vec<Batch>)| {
            all.into_iter().map(move |batch| (log.partition, batch.number, batch.indexes))
        };
        logs.into_iter().flat_map(flat).collect()
    }

    /// With another division, a repetition at a broker of another version would be stored again.
    #[test]
    fn the_batches_of_a_request_depend_neither_on_the_time_nor_on_refusals() {
        let at = records::partition_of(b"k", 7);
        let later = [(at, 102, vec![2]), (at, 103, vec![3]), (at, 104, vec![4])];

        assert_eq!(batches(1, u32::MAX), [&[(at, 100, vec![0, 1])], &later[..]].concat());
        assert_eq!(batches(1 << 50, 0), [&[(at, 100, vec![1])], &later[..]].concat());
        assert_eq!(batches(1, 2), [&[(at, 100, vec![0, 1])], &later[1..]].concat());
    }
}
