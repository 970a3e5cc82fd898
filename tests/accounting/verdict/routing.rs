//! Where exchanges lead a message, by RabbitMQ's rules. It shares no code with the brokers.

use crate::scenario::arrangement::{Arrangement, ExchangeKind, NodeId};
use crate::scenario::steps::Envelope;
use std::collections::BTreeMap;

/// Whether the routes to a queue or topic pass a delayed exchange. It gets one copy for all routes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Delayed {
    No,
    Yes,
    OnSomeRoutes,
}

pub(super) fn route(
    arrangement: &Arrangement,
    node: NodeId,
    envelope: &Envelope,
) -> BTreeMap<NodeId, Delayed> {
    let mut targets = BTreeMap::new();
    let mut waiting = vec![(node, Delayed::No)];
    while let Some((node, delayed)) = waiting.pop() {
        let Some(exchange) = arrangement.exchange(node) else {
            let known = targets.entry(node).or_insert(delayed);
            if *known != delayed {
                *known = Delayed::OnSomeRoutes;
            }
            continue;
        };

        let matching = exchange.bindings.iter().filter(|(color, _)| match exchange.kind {
            ExchangeKind::Fanout => true,
            ExchangeKind::Headers => envelope.color == *color,
            ExchangeKind::Direct | ExchangeKind::Topic => {
                [envelope.routing_key, envelope.cc].contains(&Some(*color))
            }
        });
        let mut next = Vec::from_iter(matching.map(|(_, target)| *target));
        if next.is_empty() {
            next.extend(exchange.alternate);
        }

        let delays = exchange.is_delayed && envelope.exchange_delay.is_some();
        waiting.extend(
            next.into_iter().map(|node| (node, if delays { Delayed::Yes } else { delayed })),
        );
    }
    targets
}
