//! The frames to a client, and the reasons for which the broker ends a connection.

use crate::codec::{Encoder, Malformed, Version};
use crate::ids::DeliveryIds;
use crate::websocket;
use parking_lot::Mutex;
use std::sync::OnceLock;
use weir_engine::error::{Class, Error, ErrorKind};
use weir_queues::{ConnectionError, Output};

/// The content of an ERROR, after which the connection is closed.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    /// Its header `message`.
    pub(crate) summary: &'static str,
    pub(crate) detail: String,
    /// The label under which it is counted.
    pub(crate) reason: &'static str,
    /// The receipt that the refused frame has asked for.
    pub(crate) receipt: Option<String>,
}

pub(crate) type Result<T = (), E = Refusal> = std::result::Result<T, E>;

impl Refusal {
    pub(crate) fn new(summary: &'static str, detail: impl Into<String>) -> Self {
        Self { summary, detail: detail.into(), reason: "STOMP_COMMAND", receipt: None }
    }
}

/// The reason why a connection is no longer read.
pub(crate) type End = weir_queues::End<Refusal>;

impl From<Refusal> for End {
    fn from(why: Refusal) -> Self {
        Self::Refused(why)
    }
}

impl From<Malformed> for End {
    fn from(why: Malformed) -> Self {
        Self::Refused(why.into())
    }
}

impl ConnectionError for Refusal {
    fn reason(&self) -> &'static str {
        self.reason
    }

    fn log_line(&self) -> String {
        format!("{}: {}", self.summary, self.detail)
    }
}

impl From<Error> for Refusal {
    /// Where RabbitMQ has a text for the same cause, it is the summary.
    fn from(error: Error) -> Self {
        let summary = match (error.kind, error.kind.class()) {
            (ErrorKind::Stopping, _) => "connection_forced",
            (ErrorKind::Locked, _) => "resource_locked",
            (_, Class::Unauthenticated) => "Bad CONNECT",
            (ErrorKind::Exclusive | ErrorKind::NotDeclarable, _) | (_, Class::Denied) => {
                "access_refused"
            }
            (_, Class::NotFound) => "not_found",
            (ErrorKind::BacklogFull, _) | (_, Class::Exhausted) => "resource_error",
            (_, Class::Invalid | Class::Precondition | Class::OutOfRange) => "precondition_failed",
            (_, Class::Unavailable | Class::Internal) => "internal_error",
        };
        Self { reason: error.kind.reason(), ..Self::new(summary, error.message) }
    }
}

impl From<Malformed> for Refusal {
    fn from(why: Malformed) -> Self {
        Self { reason: "STOMP_FRAME", ..Self::new("Malformed frame", why.0) }
    }
}

/// The way to a client.
pub(crate) struct Wire {
    pub(crate) output: Output<Refusal>,
    pub(crate) version: OnceLock<Version>,
    pub(crate) ids: Mutex<DeliveryIds>,
    is_websocket: bool,
}

impl Wire {
    pub(crate) fn new(is_websocket: bool) -> Self {
        let ids = Mutex::new(DeliveryIds::new());
        Self { output: Output::default(), version: OnceLock::new(), ids, is_websocket }
    }

    pub(crate) fn version(&self) -> Version {
        self.version.get().copied().unwrap_or_default()
    }

    /// Appends a frame to `out`. `headers` adds those other than `content-length`.
    pub(crate) fn encode(
        &self,
        out: &mut Vec<u8>,
        command: &str,
        headers: impl FnOnce(&mut Encoder<'_>),
        body: Option<&[u8]>,
    ) {
        let start = out.len();
        let mut frame = Encoder::new(out, self.version(), command);
        headers(&mut frame);
        frame.finish(body);
        if self.is_websocket {
            out.pop(); // some clients expect that a message ends with the NUL
            websocket::wrap(out, start);
        }
    }

    pub(crate) fn send(&self, command: &str, headers: &[(&str, &str)], body: Option<&[u8]>) {
        let headers = |frame: &mut Encoder<'_>| {
            headers.iter().for_each(|(name, value)| frame.header(name, value))
        };
        self.output.push(None, |out| self.encode(out, command, headers, body));
    }

    pub(crate) fn send_receipt(&self, id: &str) {
        self.send("RECEIPT", &[("receipt-id", id)], None);
    }

    /// Sends the last frames.
    pub(crate) fn end(&self, why: Option<&Refusal>) {
        if let Some(Refusal { summary, detail, receipt, .. }) = why {
            let mut headers = vec![
                ("message", *summary),
                ("content-type", "text/plain"),
                ("version", "1.0,1.1,1.2"),
            ];
            headers.extend(receipt.as_deref().map(|id| ("receipt-id", id)));
            self.send("ERROR", &headers, Some(detail.as_bytes()));
        }
        if self.is_websocket {
            self.output.push(None, |out| out.extend(websocket::CLOSE));
        }
    }
}
