//! Push delivery for services without a client. The leader of a partition POSTs the messages of a
//! subscription to an endpoint, as CloudEvents 1.0 in binary content mode:
//! <https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/bindings/http-protocol-binding.md>
//! Each concurrent request is a consumer of the dispatcher with credit for one message. The
//! dispatcher therefore handles order, backoff, dead letters and rates. A partition without
//! messages has one consumer; each message starts another one, up to the declared concurrency.
//!
//! A response with status 2xx acknowledges the message. If the endpoint is not reachable or
//! responds with 429, 502, 503 or 504, the message is delivered again after a pause; this does not
//! count as a failed delivery. Any other response, a timeout, and a connection that breaks after
//! the message was sent are failed deliveries, because the message itself may be the cause.
//!
//! Messages belong to the memory budget while they are sent, and `Connections` bounds the number of
//! sockets. Each subscription has a share of both, and a message that must wait for other requests
//! is returned, so that endpoints that do not respond stop neither other subscriptions nor readers.
//! An endpoint that sends more than a response may have is disconnected (`response_limit`).
//! Requests connect only to addresses that `targets` has checked by the `rules`.

mod cloud_event;
mod connections;
mod consumers;
mod partition;
mod receive;
mod request;
mod response_limit;
mod rules;
mod supervisor;
mod targets;

pub use cloud_event::to_request;
pub use supervisor::supervise;
