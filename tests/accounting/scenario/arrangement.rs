//! The exchanges, queues, topics and subscriptions of a run.

use std::fmt;
use std::time::Duration;
use weir_client::proto::SubscriptionMode;

/// Index in [`Arrangement::nodes`].
pub(crate) type NodeId = usize;
/// Index in [`Arrangement::subscriptions`].
pub(crate) type SubscriptionId = usize;
/// A routing key, or a value of the header `color`.
pub(crate) type Color = &'static str;

/// A deadline that no run reaches.
pub(crate) const NEVER: Duration = Duration::from_secs(3_600);

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Arrangement {
    pub brokers: usize,
    /// Records then leave the disks after a second, except those of queues that expire.
    pub has_archive: bool,
    /// Bindings, dead letters and forwarding lead only to later nodes.
    pub nodes: Vec<Node>,
    /// In the order of their nodes. A queue has one, and a topic at least one.
    pub subscriptions: Vec<Subscription>,
}

/// Something to which messages are published.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Node {
    Exchange(Exchange),
    Queue,
    Topic { partitions: u32 },
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Exchange {
    pub kind: ExchangeKind,
    pub is_delayed: bool,
    pub bindings: Vec<(Color, NodeId)>,
    pub alternate: Option<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ExchangeKind {
    Direct,
    Fanout,
    Topic,
    Headers,
    /// It hashes the header `color`. The color of a binding stands for its [`weight`].
    ConsistentHash,
}

pub(crate) fn weight(binding: Color) -> u32 {
    if binding == "red" { 2 } else { 3 }
}

/// When the policy of a queue is applied.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PolicyTime {
    BeforeQueue,
    AfterQueue,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Subscription {
    pub node: NodeId,
    /// For a queue, `Failover` stands for a single active consumer.
    pub mode: SubscriptionMode,
    pub filter: Option<Color>,
    pub has_priorities: bool,
    /// Default: [`NEVER`], or the brokers' default for a queue.
    pub ack_deadline: Option<Duration>,
    pub backoff: Option<Duration>,
    pub message_ttl: Option<Duration>,
    pub bound: Option<Bound>,
    pub delivery_limit: Option<u32>,
    pub dead_letters: Option<NodeId>,
    pub dead_letter_key: Option<Color>,
    pub expire_after: Option<Duration>,
    /// Set if a queue's limits and dead letters come from a policy instead of its arguments.
    pub policy: Option<PolicyTime>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bound {
    DropOldest { messages: usize },
    RefuseMessages(usize),
    RefuseBytes(usize),
}

impl Arrangement {
    pub(crate) fn exchange(&self, node: NodeId) -> Option<&Exchange> {
        if let Node::Exchange(exchange) = &self.nodes[node] { Some(exchange) } else { None }
    }

    pub(crate) fn is_queue(&self, subscription: SubscriptionId) -> bool {
        self.nodes[self.subscriptions[subscription].node] == Node::Queue
    }

    pub(crate) fn subscriptions_of(&self, node: NodeId) -> impl Iterator<Item = SubscriptionId> {
        (0..self.subscriptions.len()).filter(move |id| self.subscriptions[*id].node == node)
    }

    pub(crate) fn node_name(&self, node: NodeId) -> String {
        match self.nodes[node] {
            Node::Exchange(_) => format!("exchange{node}"),
            Node::Queue => format!("queue{node}"),
            Node::Topic { .. } => format!("topic{node}"),
        }
    }

    pub(crate) fn subscription_name(&self, subscription: SubscriptionId) -> String {
        let node = self.node_name(self.subscriptions[subscription].node);
        if self.is_queue(subscription) { node } else { format!("{node}-{subscription}") }
    }
}

/// Returns the debug form of a value without the fields that are not set.
pub(crate) fn brief(value: &impl fmt::Debug) -> String {
    let text = format!("{value:#?}");
    let lines = text.lines().map(str::trim);
    let set = lines.filter(|line| !line.ends_with(": None,") && !line.ends_with(": false,"));
    Vec::from_iter(set).join(" ").replace("( ", "(").replace(", )", ")").replace(", }", " }")
}

impl fmt::Display for Arrangement {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.has_archive {
            writeln!(out, "  records leave the disks for an archive")?;
        }
        for (id, node) in self.nodes.iter().enumerate() {
            if *node != Node::Queue {
                writeln!(out, "  {}: {}", self.node_name(id), brief(node))?;
            }
            for id in self.subscriptions_of(id) {
                let settings = brief(&self.subscriptions[id]);
                writeln!(out, "  {}: {settings}", self.subscription_name(id))?;
            }
        }
        Ok(())
    }
}
