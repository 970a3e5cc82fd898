//! What a bus sends and receives.

use bytes::Bytes;
use weir_client::Record;

static EMPTY: Bytes = Bytes::new();

/// A received message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message(pub(crate) Record);

impl Message {
    /// Its content.
    pub fn body(&self) -> &Bytes {
        self.0.value.as_ref().unwrap_or(&EMPTY)
    }

    /// Returns true if its sender waits for a reply.
    pub fn is_request(&self) -> bool {
        weir_client::requester::is_request(&self.0)
    }

    /// The whole record, with the key and the headers that another client may have set.
    pub fn into_record(self) -> Record {
        self.0
    }
}

pub(crate) fn record(body: Bytes) -> Record {
    Record { value: Some(body), ..Default::default() }
}
