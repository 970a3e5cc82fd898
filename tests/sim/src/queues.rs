//! A client that declares, binds and deletes queues, and what brokers must then have in common.

use crate::World;
use crate::state::Asked;
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::command::*;
use weir_core::machine::metadata::placement;
use weir_core::machine::metadata::state::*;
use weir_core::replica::Replica;
use weir_core::storage::Store as _;

/// A queue with a replica at each of these brokers.
pub fn declaration(name: &str, brokers: &[BrokerId]) -> DeclareQueue {
    let replicas = brokers.len() as u32;
    let start = Start::Earliest.into();
    DeclareQueue {
        name: name.into(),
        topic: TopicSpec {
            partitions: 1,
            replicas,
            until_acknowledged: true,
            ..Default::default()
        },
        subscription: SubscriptionSpec { topic: name.into(), start, ..Default::default() },
        brokers: brokers.iter().map(|broker| broker.0).collect(),
        ..Default::default()
    }
}

impl World {
    pub(crate) fn any_name(&mut self, kind: &str) -> String {
        format!("default/{kind}-{}", self.dice.roll(3))
    }

    fn any_binding(&mut self, destination: String, to_exchange: bool) -> Binding {
        let source = self.any_name("exchange");
        Binding { source, destination, to_exchange, ..Default::default() }
    }

    fn any_queue_policy(&mut self) -> QueuePolicy {
        QueuePolicy {
            name: self.any_name("policy"),
            pattern: format!("^(queue|exchange)-(?!{})", self.dice.roll(3)),
            apply_to: "all".into(),
            priority: self.dice.roll(2) as i32,
            definition: [("message-ttl".into(), self.dice.roll(3).to_string())].into(),
            ..Default::default()
        }
    }

    /// Proposes one command about a queue, an exchange, a binding or a policy. It may well be refused.
    pub fn change_queues(&mut self) {
        let Some(controller) = self.controller() else { return };
        let meta = self.hosts[&controller].node().expect("it leads").metadata().clone();
        let name = self.any_name("queue");
        let exchange = self.any_name("exchange");
        let kind = match self.dice.roll(15) {
            0..=2 => {
                let Ok(placed) =
                    placement::place_topic(&meta, meta.candidates(), "default/new", 1, 3)
                else {
                    return;
                };
                let queue = declaration(&name, &placed[0]);
                let binding = Some(self.any_binding(name, false));
                CommandKind::DeclareQueue(Box::new(DeclareQueue { binding, ..queue }))
            }
            3 => {
                let id = meta.subscriptions.get(&name).map_or(0, |queue| queue.id);
                CommandKind::DeleteQueue(DeleteQueue { name, id })
            }
            4..=6 => {
                let auto_delete = self.dice.roll(2) == 0;
                let spec = ExchangeSpec { auto_delete, ..Default::default() };
                CommandKind::DeclareExchange(DeclareExchange { name: exchange, spec })
            }
            7 => CommandKind::RetractExchange(RetractExchange { name: exchange, if_unused: false }),
            8 => CommandKind::Bind(self.any_binding(exchange, true)),
            9 => CommandKind::Unbind(self.any_binding(name, false)),
            10 => CommandKind::BindAsReader(self.any_binding(name, false)),
            11 => CommandKind::Bind(self.any_binding(name, false)),
            12 => {
                let name = self.any_name("policy");
                CommandKind::DeleteQueuePolicy(DeleteQueuePolicy { name, ..Default::default() })
            }
            _ => CommandKind::ApplyQueuePolicy(ApplyQueuePolicy {
                policy: self.any_queue_policy(),
                at_ms: meta.version,
            }),
        };
        self.propose(controller, Asked::Administer, kind);
    }

    /// Checks that the brokers of a recovered cluster have the same routes, that these lead to
    /// queues with leaders, and that no replica of a deleted queue remains. Returns the numbers of
    /// the bindings and of the ranges of deleted groups.
    pub fn check_queues(&self) -> (usize, usize) {
        let node = |at: BrokerId| self.hosts[&at].node().expect("it has recovered");
        let meta = node(self.controller().expect("it has recovered")).metadata();
        for at in self.brokers().into_iter().filter(|at| self.metadata_replica(*at).is_some()) {
            assert_eq!(node(at).metadata().routes, meta.routes, "routes of broker {at}");
            assert_eq!(node(at).metadata().queue_policies, meta.queue_policies, "at {at}");
            for queue in meta.subscriptions.values().filter(|found| found.queue.is_some()) {
                assert_eq!(node(at).metadata().subscriptions.get(&queue.name), Some(queue));
                assert!(queue.policy().is_none_or(|name| meta.queue_policies.get(name).is_some()));
            }

            let stored = self.hosts[&at].store.load().expect("memory");
            let stored = stored.iter().filter(|one| !one.destroyed).map(|one| one.group);
            let mut held = stored.chain(self.hosts[&at].replicas().map(Replica::id));
            assert_eq!(held.find(|group| meta.assignment(*group).is_none()), None, "at {at}");
        }
        for binding in meta.routes.bindings().keys().filter(|binding| !binding.to_exchange) {
            let queue = meta.group_of(&binding.destination, 0);
            assert!(queue.and_then(|group| self.leader_of(group)).is_some(), "{binding:?}");
        }
        (meta.routes.bindings().len(), meta.deleted_ranges.len())
    }
}
