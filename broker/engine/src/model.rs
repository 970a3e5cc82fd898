//! The types of the core that occur in requests and answers of a [`Broker`](crate::Broker). They
//! are plain data, and all that listeners know of the core.

pub use weir_core::batch::{BatchError, BatchHeader};
pub use weir_core::delivery::{
    CreditMode, Lease, MessageState, MessageStatus, Mode, Outstanding, Stall,
};
pub use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId, SubscriptionId};
pub use weir_core::machine::metadata::command::{
    ApplyExchange, ApplySubscription, ApplyTopic, Delete, RestoreCommit, TakeSnapshot,
};
pub use weir_core::machine::metadata::hashing::routed_headers;
pub use weir_core::machine::metadata::routing::Routed;
pub use weir_core::machine::metadata::security::{Issuer, Policy, Revoked, Security, User};
pub use weir_core::machine::metadata::state::{
    Argument, Assignment, BacklogQuota, Binding, BoundBy, Broker, Cleanup, CleanupPolicy,
    DELETE_RETENTION_MS_DEFAULT, DIRTY_PERCENT_DEFAULT, DeadLetterExchange, Exchange, ExchangeKind,
    ExchangeSpec, PREDEFINED, Push, Queue, QueuePolicy, ReplicaRecord, Subscription,
    SubscriptionSpec, Topic, TopicSpec,
};
pub use weir_core::machine::partition::cursor::OffsetRange;
pub use weir_core::node::status::{CursorStatus, GroupStatus, ReplicaStatus};
pub use weir_core::replica::tail::{Isolation, LogBatch};
