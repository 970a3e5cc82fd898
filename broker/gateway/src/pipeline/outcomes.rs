//! Collects the outcomes of a request's messages into its response.

use weir_engine::error::Error;
use weir_proto::v1;
use weir_rpc::status;

/// Memory of one message's outcome, in bytes.
pub(super) const OUTCOME_BYTES: usize = 16;
/// Number of different errors from which those of one kind share a text.
const TEXTS_MAX: usize = 16;

/// The outcomes of one request.
pub(super) struct Outcomes {
    partitions: Vec<u32>,
    offsets: Vec<u64>,
    failures: Vec<(Error, Vec<u32>)>,
}

impl Outcomes {
    pub(super) fn new(messages: usize) -> Self {
        Self { partitions: vec![0; messages], offsets: vec![0; messages], failures: Vec::new() }
    }

    pub(super) fn store(&mut self, indexes: &[u32], partition: u32, base_offset: u64) {
        for (index, offset) in indexes.iter().zip(base_offset..) {
            self.partitions[*index as usize] = partition;
            self.offsets[*index as usize] = offset;
        }
    }

    pub(super) fn fail(&mut self, indexes: &[u32], error: Error) {
        let shares_text = self.failures.len() >= TEXTS_MAX;
        let is_like = |known: &Error| {
            known.kind == error.kind && (shares_text || known.message == error.message)
        };
        match self.failures.iter_mut().find(|(known, _)| is_like(known)) {
            Some((_, failed)) => failed.extend(indexes),
            None => self.failures.push((error, indexes.to_vec())),
        }
    }

    pub(super) fn first_error(&self) -> Option<&Error> {
        self.failures.first().map(|(error, _)| error)
    }

    pub(super) fn into_response(self) -> v1::PublishMessagesResponse {
        let failed = |(error, indexes)| v1::FailedMessages {
            indexes,
            error: Some(status::on_stream(error)),
        };
        v1::PublishMessagesResponse {
            route: None,
            partitions: self.partitions,
            offsets: self.offsets,
            failures: self.failures.into_iter().map(failed).collect(),
        }
    }
}
