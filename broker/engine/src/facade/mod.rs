//! The facade: all that a listener may ask of a [`Broker`](crate::Broker). A request that reads or
//! changes messages or metadata names its session, and is refused if the session may not make it.
//!
//! | file | requests |
//! |---|---|
//! | `publish` | `publish` a batch; `produce` and `appender` for many; ids of producers |
//! | `messages` | `publish_messages`: records without a batch, now or at a later time |
//! | `fetch` | `fetch` by offset, `latest` by key, `offsets` by time |
//! | `log` | `open_log` for readers of many partitions; `pending`, `delete_records` |
//! | `zones` | the replica that a reader in a zone should use |
//! | `routes` | the partitions of a topic, and their leaders |
//! | `wait` | `wait_for_metadata`, `wait_for_leaders`, `wait_for_handover`; `once_known` for new objects |
//! | `lookup` | one topic or subscription, if the session may see it or manage it |
//! | `share` | the subscription with which a share group reads a topic |
//! | `cluster` | `cluster`: listings, leaders and status; `render_metrics` |
//! | `catalog` | `catalog`: queues with their counts, exchanges, bindings and connections of all brokers |
//! | `connections` | the `connections` of clients |
//! | `admin` | changes of topics, subscriptions, snapshots, brokers, policies and users; restores |
//! | `balancing` | `balance`: load, moves and unmet goals; `move_partition`, `cancel_move` |
//! | `grants` | `check_access`, `who_can`, `denials` |
//! | `broker` | memory budget, quotas, metrics, settings and readiness |
//!
//! | field | requests |
//! |---|---|
//! | `authenticator` | `login`, `authenticate` and `renew` turn credentials into sessions |
//! | `subscriptions` | `permit`, and then `attach`, `pull` or `settle`; `seek`, `skip`, `consumers` |
//! | `schedules` | `cancel` a scheduled message |
//! | `groups` | `find` the coordinator of a consumer group, and pass it a `request` |
//! | `transactions` | `commit`, half messages, and the calls of Kafka's transactional producers |
//! | `queues` | `declare`, `find` and `delete` queues; exchanges and bindings; `route` a message |
//! | `inboxes` | replies to requesters |

pub(crate) mod admin;
mod balancing;
pub(crate) mod broker;
pub(crate) mod catalog;
pub mod cluster;
mod connections;
pub mod fetch;
pub mod grants;
pub mod log;
pub(crate) mod lookup;
pub(crate) mod messages;
mod publish;
pub(crate) mod routes;
mod share;
pub(crate) mod tasks;
mod wait;
mod zones;

pub use admin::backup::{EndsPage, SavedPart, SavedPosition};
