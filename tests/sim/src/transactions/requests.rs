//! The kinds of producers, and their requests.

use bytes::Bytes;
use weir_core::ids::RaftGroupId;
use weir_core::machine::coordinator::requests::GroupRequest;
use weir_core::machine::coordinator::transactions::requests::TransactionCall;

pub(super) const OUTPUT: &str = "default/x";
/// The subscription whose messages native transactions acknowledge.
pub(super) const INPUT: &str = "default/in";
/// The consumer group whose offsets Kafka's transactions commit.
pub(super) const GROUP: &str = "default/g";
/// Time after which a producer gives up a request, ms.
pub(super) const PATIENCE_MS: u64 = 700;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Acknowledges a message of the first topic in most of its commits.
    Native,
    /// Commits an offset, too. With `bumps`, it speaks version 2 of the protocol.
    Kafka { bumps: bool },
    /// Sends half messages.
    Half,
    /// Answers their checks, and decides parked ones as an operator would.
    Checker,
}

#[derive(Clone, Debug)]
pub(super) enum Wish {
    Call(String, TransactionCall),
    Reserve { source: u32, attempt: u64 },
    Publish(Bytes),
    Pend(GroupRequest),
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) group: RaftGroupId,
    pub(super) wish: Wish,
    /// The transaction that it decides, and whether it commits.
    pub(super) decides: Option<(usize, bool)>,
}

/// A request without a reply.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    /// Index of its producer and its number there; `None` if it is a delayed copy.
    pub(super) by: Option<(usize, u64)>,
    pub(super) request: Request,
    /// Term and offset of the message that it reserves.
    pub(super) reserves: Option<(u64, u64)>,
}
