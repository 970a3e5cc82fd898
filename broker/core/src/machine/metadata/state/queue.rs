//! What a queue has beyond its topic and its subscription; feature level 10.

use std::collections::BTreeMap;

/// The connection to which a temporary queue belongs.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Owner {
    /// Id of its broker.
    #[prost(uint64, tag = "1")]
    pub broker: u64,
    /// A random number that identifies it there.
    #[prost(fixed64, tag = "2")]
    pub connection: u64,
}

/// Where a queue publishes its dead letters.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeadLetterExchange {
    /// Full name, which need not exist; empty if the routing key names a topic.
    #[prost(string, tag = "1")]
    pub exchange: String,
    /// Replaces the routing key of each message.
    #[prost(string, optional, tag = "2")]
    pub key: Option<String>,
}

/// What a client has declared about a queue. It never changes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Queue {
    /// The known flags and arguments as text, by name. Later declarations must have the same.
    #[prost(btree_map = "string, string", tag = "1")]
    pub arguments: BTreeMap<String, String>,
    /// Set for a temporary queue.
    #[prost(message, optional, tag = "2")]
    pub owner: Option<Owner>,
    /// Whether it is deleted when its last consumer leaves.
    #[prost(bool, tag = "3")]
    pub auto_delete: bool,
    /// Whether only consumers count as uses, and its time to expire starts with the first.
    #[prost(bool, tag = "4")]
    pub waits_for_consumer: bool,
    /// Whether one consumer receives all messages, until it leaves.
    #[prost(bool, tag = "5")]
    pub single_active_consumer: bool,
    /// Higher priorities count as this one; 0 for no limit.
    #[prost(uint32, tag = "6")]
    pub priority_max: u32,
    /// It applies unless the subscription has a dead-letter topic.
    #[prost(message, optional, tag = "7")]
    pub dead_letters: Option<DeadLetterExchange>,
    /// Time for which a consumer may hold a message, ms; 0 for no limit.
    #[prost(uint64, tag = "8")]
    pub consumer_timeout_ms: u64,
}

impl Queue {
    /// Returns true if it has the arguments that JMS gives a queue. RabbitMQ's applications have no
    /// such queues, because it refuses `x-max-priority` for a quorum queue.
    pub fn is_of_jms(&self) -> bool {
        self.priority_max == 9
            && self.arguments.get("x-queue-type").is_some_and(|kind| kind == "quorum")
            && self.arguments.contains_key("x-delivery-limit")
    }
}
