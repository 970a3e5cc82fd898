//! What all gRPC services of a broker share: the table of errors, answers and requests within the
//! memory budget, the layer around all calls, and the conversion of specs.

pub mod api;
pub mod bounds;
pub mod call_layer;
pub mod declare;
pub mod forwarded;
pub mod names;
mod request_body;
mod request_size;
pub mod response;
pub mod shared_stream;
pub mod small_buffers;
pub mod status;

pub use weir_rpc_macros::async_service;

use weir_core::features::{LEVEL_ASSIGNORS, LEVEL_KAFKA, LEVEL_PAUSE, LEVEL_REACH, LEVEL_SECURITY};
use weir_proto::levels;

const _: () = assert!(levels::SECURITY == LEVEL_SECURITY.number());
const _: () = assert!(levels::RESTORE == weir_core::features::LEVEL_RESTORE.number());
const _: () = assert!(levels::REACH == LEVEL_REACH.number());
const _: () = assert!(levels::KAFKA == LEVEL_KAFKA.number());
const _: () = assert!(levels::ASSIGNORS == LEVEL_ASSIGNORS.number());
const _: () = assert!(levels::PAUSE == LEVEL_PAUSE.number());
const _: () = assert!(levels::TRANSACTIONS == weir_core::features::LEVEL_TRANSACTIONS.number());
const _: () = assert!(levels::QUEUES == weir_core::features::LEVEL_QUEUES.number());
const _: () = assert!(levels::SAFEGUARDS == weir_core::features::LEVEL_SAFEGUARDS.number());
const _: () = assert!(levels::ARCHIVE == weir_core::features::LEVEL_ARCHIVE.number());
