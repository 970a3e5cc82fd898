//! Messages as records. Each property and each entry of the table `headers` is one header of the
//! record, and the header [`TYPES`](weir_gateway::message::TYPES) restores the types of the entries.

mod fit;
mod incoming;
mod outgoing;
mod values;

pub(crate) use fit::Oversized;
pub(crate) use incoming::Incoming;
pub(crate) use outgoing::{Address, write_message};
pub(crate) use values::{integer, text_of, type_name};

use weir_gateway::message::{KEY, PROPERTY, RESERVED_PREFIX, is_inbox, lifetime_ms, usual_type};
pub(crate) use weir_gateway::message::{REPLY_QUEUE, inbox_of};
