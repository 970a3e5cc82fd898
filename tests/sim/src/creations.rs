//! Clients that compete for the creation of one subscription.

use crate::state::Asked;
use crate::{TOPIC, World};
use weir_core::machine::metadata::command::{ApplySubscription, Command, CommandKind};
use weir_core::machine::metadata::state::SubscriptionSpec;

const NAME: &str = "default/Wide %25 näme";

impl World {
    /// Proposes to create the subscription with the number of a client as its annotation.
    pub fn create_subscription_as(&mut self, client: u8) {
        let Some(controller) = self.controller() else { return };
        let (topic, annotation) = (TOPIC.into(), vec![client].into());
        let spec = SubscriptionSpec {
            topic,
            annotation,
            outlives_topic: true,
            paused: client.is_multiple_of(2),
            ..Default::default()
        };
        let change = ApplySubscription { name: NAME.into(), spec, ..Default::default() };
        let command = CommandKind::ApplySubscription(change).into();
        self.propose(controller, Asked::Administer, Command { expected_id: Some(0), ..command });
    }

    /// The client that has created the subscription, for each broker that knows it.
    pub fn creators(&self) -> impl Iterator<Item = u8> {
        let nodes = self.hosts.values().filter_map(|host| host.node());
        nodes.filter_map(|node| Some(node.metadata().subscriptions.get(NAME)?.spec.annotation[0]))
    }
}
