//! Draws an arrangement and its steps from a seed.

use super::arrangement::*;
use super::steps::*;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_client::proto::SubscriptionMode;

const COLORS: [Color; 2] = ["red", "blue"];
const KEYS: [&str; 3] = ["ann", "bob", "eve"];
/// By the last digit of the seed. One broker is the cheapest, and more rules apply to it.
const BROKERS: [usize; 10] = [1, 1, 1, 1, 1, 1, 3, 3, 3, 5];
/// Exchanges and queues, which precede the topics.
const QUEUE_NODES: usize = 14;
const NODES: usize = QUEUE_NODES + 4;
/// Each round but the last ends with a fault.
const ROUNDS: usize = 3;

pub(crate) fn scenario(seed: u64) -> (Arrangement, Vec<Step>) {
    let brokers = BROKERS[(seed % 10) as usize];
    let has_archive = seed.is_multiple_of(3);
    let arrangement =
        Arrangement { brokers, has_archive, nodes: Vec::new(), subscriptions: Vec::new() };
    let mut generator = Generator {
        random: Rng::with_seed(seed),
        arrangement,
        fills_disks: seed % 100 >= 70,
        shares: BTreeMap::new(),
        favorites: BTreeMap::new(),
    };

    generator.arrange();
    let steps = generator.steps();
    (generator.arrangement, steps)
}

struct Generator {
    random: Rng,
    arrangement: Arrangement,
    /// That needs root, so the seeds of `make test` do not.
    fills_disks: bool,
    /// The percentage of the opportunities at which this seed uses a feature.
    shares: BTreeMap<&'static str, u32>,
    /// The index of the variant that this seed prefers, for each choice.
    favorites: BTreeMap<&'static str, usize>,
}

impl Generator {
    fn chance(&mut self, percent: u32) -> bool {
        self.random.u32(..100) < percent
    }

    /// A seed omits some features, and uses others almost everywhere. With even odds, three given
    /// features would seldom meet, and a fourth would then often excuse the loss of a message.
    fn uses(&mut self, feature: &'static str) -> bool {
        let drawn = self.pick(&[0, 20, 70]);
        let share = *self.shares.entry(feature).or_insert(drawn);
        self.chance(share)
    }

    fn feature<T: Copy>(&mut self, name: &'static str, choices: &[T]) -> Option<T> {
        self.uses(name).then(|| self.variant(name, choices))
    }

    /// For the same reason, a seed prefers one variant of each choice.
    fn variant<T: Copy>(&mut self, name: &'static str, choices: &[T]) -> T {
        let drawn = self.random.usize(..choices.len());
        let favorite = *self.favorites.entry(name).or_insert(drawn);
        choices[if self.chance(60) { favorite } else { drawn }]
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.usize(..choices.len())]
    }

    fn maybe<T: Copy>(&mut self, percent: u32, choices: &[T]) -> Option<T> {
        (self.chance(percent) && !choices.is_empty()).then(|| self.pick(choices))
    }

    fn feature_ms(&mut self, name: &'static str, choices: &[u64]) -> Option<Duration> {
        self.feature(name, choices).map(Duration::from_millis)
    }

    fn broker(&mut self) -> usize {
        self.random.usize(..self.arrangement.brokers)
    }

    fn wait(&mut self, choices_ms: &[u64]) -> Step {
        Step::Wait(Duration::from_millis(self.pick(choices_ms)))
    }

    fn arrange(&mut self) {
        for id in 0..NODES {
            let node = match id {
                QUEUE_NODES.. => Node::Topic { partitions: self.pick(&[1, 3]) },
                _ if self.chance(35) => Node::Exchange(self.exchange(id)),
                _ => Node::Queue,
            };
            self.arrangement.nodes.push(node);
        }

        for node in 0..NODES {
            let count = match self.arrangement.nodes[node] {
                Node::Exchange(_) => 0,
                Node::Queue => 1,
                Node::Topic { .. } => self.pick(&[1, 2]),
            };
            for _ in 0..count {
                let subscription = self.subscription(node);
                self.arrangement.subscriptions.push(subscription);
            }
        }

        for node in 0..QUEUE_NODES {
            if !self.has_lasting_bindings(node) {
                continue;
            }

            let alternate = self.alternate(node);
            let kind = self.maybe(30, &[ExchangeKind::ConsistentHash]);
            if let Node::Exchange(exchange) = &mut self.arrangement.nodes[node] {
                exchange.alternate = alternate;
                exchange.kind = kind.unwrap_or(exchange.kind);
            }
        }
    }

    fn exchange(&mut self, node: NodeId) -> Exchange {
        use ExchangeKind::*;
        let count = self.pick(&[1, 2, 2]);
        let bindings = (0..count).map(|_| (self.pick(&COLORS), self.pick(&following(node))));
        Exchange {
            bindings: bindings.collect(),
            kind: self.pick(&[Direct, Direct, Fanout, Topic, Headers]),
            is_delayed: self.chance(40),
            alternate: None,
        }
    }

    /// An expiring queue takes its binding along. An alternate exchange or a hash would then change
    /// the route in mid-run.
    fn has_lasting_bindings(&self, node: NodeId) -> bool {
        let arrangement = &self.arrangement;
        let Some(exchange) = arrangement.exchange(node) else { return false };

        let mut bound =
            exchange.bindings.iter().flat_map(|(_, to)| arrangement.subscriptions_of(*to));
        bound.all(|id| arrangement.subscriptions[id].expire_after.is_none())
    }

    fn alternate(&mut self, node: NodeId) -> Option<NodeId> {
        let mut exchanges = following(node);
        exchanges.retain(|node| self.is_exchange(*node));
        self.maybe(40, &exchanges)
    }

    fn subscription(&mut self, node: NodeId) -> Subscription {
        use SubscriptionMode::*;
        let is_queue = node < QUEUE_NODES;
        let mode = match is_queue {
            true => self.feature("single active consumer", &[Failover]).unwrap_or(Shared),
            false => {
                self.pick(&[Shared, Shared, Shared, KeyShared, KeyShared, Failover, Exclusive])
            }
        };
        let bounds = [
            Bound::DropOldest { messages: 2 },
            Bound::DropOldest { messages: 10 },
            Bound::RefuseMessages(10),
            Bound::RefuseBytes(1 << 20),
        ];
        let mut subscription = Subscription {
            node,
            mode,
            has_priorities: mode == Shared && self.uses("priorities"),
            message_ttl: self.feature_ms("message ttl", &[300, 2_000]),
            bound: self.feature("bound", &bounds),
            delivery_limit: self.feature("delivery limit", &[2, 3]),
            dead_letters: self.maybe(80, &following(node)),
            expire_after: self.feature_ms("expiry", &[8_000, 14_000]),
            policy: self
                .maybe(40, &[PolicyTime::BeforeQueue, PolicyTime::AfterQueue])
                .filter(|_| is_queue),
            ..Default::default()
        };

        if !is_queue {
            subscription.filter = self.feature("filter", &COLORS);
            subscription.ack_deadline = self.feature_ms("ack deadline", &[2_000]);
            subscription.backoff = self.feature_ms("backoff", &[50, 300]);
        } else if subscription.dead_letters.is_some_and(|to| self.is_exchange(to)) {
            subscription.dead_letter_key = self.feature("dead-letter key", &COLORS);
        }
        subscription
    }

    fn is_exchange(&self, node: NodeId) -> bool {
        self.arrangement.exchange(node).is_some()
    }

    fn steps(&mut self) -> Vec<Step> {
        let mut steps = Vec::new();
        for round in 1..=ROUNDS {
            // Features meet only if several steps concern the same subscription, so a round
            // concentrates on a few.
            let all = 0..self.arrangement.subscriptions.len();
            let focus = Vec::from_iter((0..8).map(|_| self.random.usize(all.clone())));
            for _ in 0..56 {
                steps.push(self.step(&focus));
                steps.push(self.wait(&[0, 30, 200]));
            }

            steps.extend(self.queue_redrives());
            steps.push(self.wait(&[30, 200, 1_000]));
            if round < ROUNDS {
                steps.extend(self.fault(&focus));
            }
            steps.push(self.wait(&[1_000, 3_000]));
        }
        steps
    }

    /// At the end of a round, dead letters have gathered, and a fault can interrupt their redrive. Some
    /// seeds have none, because it suspends the rules about copies at all later nodes.
    fn queue_redrives(&mut self) -> Vec<Step> {
        let mut steps = Vec::new();
        for id in 0..self.arrangement.subscriptions.len() {
            let target = self.arrangement.subscriptions[id].dead_letters;
            if target.is_some_and(|node| node < QUEUE_NODES) && self.uses("queue redrive") {
                steps.push(Step::Redrive(id));
            }
        }
        steps
    }

    fn step(&mut self, focus: &[SubscriptionId]) -> Step {
        let subscription = self.pick(focus);
        let Subscription { node, dead_letters, expire_after, .. } =
            self.arrangement.subscriptions[subscription];
        let is_topic = node >= QUEUE_NODES;

        match self.random.u32(..100) {
            0..28 => Step::Join(self.worker(subscription)),
            28..38 => Step::Leave(subscription),
            // Applying a pause to an expired subscription would create it again.
            38..42 if is_topic && expire_after.is_none() => {
                Step::Pause(subscription, Duration::from_secs(1))
            }
            42..58 if is_topic && dead_letters.is_some() => Step::Redrive(subscription),
            85.. => {
                let upstream = self.random.usize(node.saturating_sub(4)..=node);
                Step::Publish(self.burst(upstream))
            }
            _ => Step::Publish(self.burst(node)),
        }
    }

    fn fault(&mut self, focus: &[SubscriptionId]) -> Vec<Step> {
        let count = self.arrangement.brokers;
        if self.fills_disks && self.chance(60) {
            return self.during(Fault::FullDisk, count, 24, focus);
        }

        if count == 1 || self.chance(20) {
            let fault = self.pick(&[Fault::Stop, Fault::Stop, Fault::Kill]);
            let outage = Step::Fail { brokers: (0..count).collect(), fault };
            return vec![outage, self.wait(&[0, 1_000, 10_000]), Step::Recover];
        }

        let fault = self.pick(&[Fault::Stop, Fault::Stop, Fault::Kill, Fault::Kill, Fault::Freeze]);
        self.during(fault, count / 2, 6, focus)
    }

    /// Returns a fault of some brokers, during which clients take `actions` steps.
    fn during(
        &mut self,
        fault: Fault,
        brokers_max: usize,
        actions: usize,
        focus: &[SubscriptionId],
    ) -> Vec<Step> {
        let first = self.broker();
        let count = self.random.usize(1..=brokers_max);
        let brokers = (first..first + count).map(|broker| broker % self.arrangement.brokers);

        let mut steps = vec![Step::Fail { brokers: brokers.collect(), fault }];
        for _ in 0..actions {
            steps.push(self.step(focus));
            steps.push(self.wait(&[200, 1_000]));
        }
        steps.push(Step::Recover);
        steps
    }

    fn burst(&mut self, node: NodeId) -> Burst {
        use Manner::*;
        let is_amqp =
            self.is_exchange(node) || self.chance(if node < QUEUE_NODES { 80 } else { 20 });
        let manner = match self.chance(5) {
            true => RolledBack,
            false => self.pick(&[AtOnce, AtOnce, AtOnce, OneByOne, OneByOne, Committed]),
        };
        let is_transaction = matches!(manner, Committed | RolledBack);

        // Large messages cost time, and matter only where bytes are counted.
        let counts_bytes = self.arrangement.subscriptions_of(node).any(|id| {
            matches!(self.arrangement.subscriptions[id].bound, Some(Bound::RefuseBytes(_)))
        });
        // From 4 KiB on, a gateway in another zone reads even a single message from its replica.
        let is_offered = self.arrangement.brokers > 1 && !matches!(manner, OneByOne);
        let usual_bytes = if is_offered { 4_096 } else { 16 };
        let delay = self.feature_ms("delay", &[500, 3_000]).filter(|_| is_amqp || !is_transaction);
        let template = Envelope {
            cc: self.maybe(40, &COLORS).filter(|_| is_amqp),
            exchange_delay: delay.filter(|_| is_amqp),
            scheduled_in: delay.filter(|_| !is_amqp),
            lifetime: self.feature_ms("lifetime", &[300, 2_000]),
            bytes: if counts_bytes { 40_000 } else { usual_bytes },
            ..Default::default()
        };

        let mut targets = vec![node];
        if is_transaction {
            targets.push(self.random.usize(if is_amqp { 0 } else { QUEUE_NODES }..NODES));
        }
        let messages = (0..self.pick(&[1, 4, 8, 20])).map(|_| {
            let target = self.pick(&targets);
            let envelope = Envelope {
                key: self.pick(&KEYS),
                color: self.pick(&COLORS),
                routing_key: Some(self.pick(&COLORS)),
                priority: self.maybe(30, &[1, 9]),
                ..template.clone()
            };
            (target, envelope)
        });
        Burst { messages: messages.collect(), manner, amqp_broker: is_amqp.then(|| self.broker()) }
    }

    fn worker(&mut self, subscription: SubscriptionId) -> Worker {
        let Subscription { node, mode, .. } = self.arrangement.subscriptions[subscription];
        let amqp_percent = match (node < QUEUE_NODES, mode == SubscriptionMode::Shared) {
            (true, true) => 90,
            (true, false) => 100,
            (false, true) => 15,
            (false, false) => 0,
        };
        let protocol = match self.chance(amqp_percent) {
            true => Protocol::Amqp,
            false => self.pick(&[Protocol::Subscriber, Protocol::Receive]),
        };

        let mut targets = following(node);
        targets.retain(|target| protocol == Protocol::Amqp || *target >= QUEUE_NODES);
        let forwards_to = self.maybe(if node < QUEUE_NODES { 25 } else { 60 }, &targets);

        let flaws = [
            Flaw { reaction: Reaction::Settle(Settlement::Reject), every: 2, times: 1 },
            Flaw { reaction: Reaction::Settle(Settlement::Reject), every: 5, times: 2 },
            Flaw { reaction: Reaction::Settle(Settlement::Requeue), every: 3, times: 1 },
            Flaw { reaction: Reaction::Settle(Settlement::Requeue), every: 10, times: 6 },
            Flaw { reaction: Reaction::Hold, every: 30, times: 1 },
            Flaw { reaction: Reaction::Hold, every: 4, times: 1 },
            Flaw { reaction: Reaction::Crash, every: 30, times: 6 },
            Flaw { reaction: Reaction::Crash, every: 10, times: 4 },
        ];
        Worker {
            subscription,
            protocol,
            broker: self.broker(),
            prefetch: self.pick(&[1, 5, 50, 250]),
            pace: Duration::from_millis(self.pick(&[0, 0, 20, 300])),
            flaw: self.chance(80).then(|| self.variant("flaw", &flaws)),
            forwards_to,
            is_transactional: forwards_to.is_some() && self.chance(50),
        }
    }
}

/// The nodes to which a node may lead. Near ones give long routes.
fn following(node: NodeId) -> Vec<NodeId> {
    (node + 1..NODES).take(4).collect()
}

#[test]
fn a_seed_determines_its_scenario() {
    for seed in 0..50 {
        assert_eq!(scenario(seed), scenario(seed));
        assert_ne!(scenario(seed), scenario(seed + 10));
    }
}
