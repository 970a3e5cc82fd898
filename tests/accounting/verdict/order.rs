//! The rules about the order of deliveries and commits.

use super::ledger::{Finding, Ledger, Removal, Visit};
use crate::history::{Delivery, Ending, Time};
use crate::scenario::steps::{Protocol, Reaction, Settlement};
use std::collections::BTreeMap;
use weir_client::proto::SubscriptionMode;

/// Returns the earlier messages that a consumer has not received before this delivery, although
/// nobody has acknowledged them.
fn skipped<'a>(
    ledger: &'a Ledger<'_>,
    visit: &'a Visit,
    delivery: &'a Delivery,
) -> impl Iterator<Item = &'a Visit> {
    let is_own =
        |seen: &&Delivery| seen.consumer == delivery.consumer && seen.received <= delivery.received;
    ledger.visits_at(visit.subscription).filter(move |earlier| {
        earlier.is_selected
            && ledger.precedes(earlier, visit)
            && !ledger.deliveries_of(earlier).iter().any(is_own)
            && ledger.settled(earlier, Settlement::Ack).all(|time| time > delivery.received)
    })
}

/// In an ordered mode, a consumer gets no message while an earlier one waits or is with another
/// consumer. That also holds across a failover, after which it would get the earlier one first.
pub(super) fn overtaken(ledger: &Ledger<'_>) -> Vec<Finding> {
    let key = |visit: &Visit| ledger.history.messages[visit.message].envelope.key;

    let mut findings = Vec::new();
    for visit in ledger.visits.iter().filter(|visit| ledger.is_sole(visit)) {
        if ledger.arrangement.subscriptions[visit.subscription].mode == SubscriptionMode::Shared {
            continue;
        }

        for delivery in ledger.deliveries_of(visit) {
            let earlier = skipped(ledger, visit, delivery).find(|earlier| {
                (ledger.arrangement.is_queue(visit.subscription) || key(earlier) == key(visit))
                    && earlier.removals.iter().all(|(_, time)| *time > delivery.received)
            });
            if let Some(earlier) = earlier {
                let text = format!(
                    "consumer {} got the second message without the first",
                    delivery.consumer
                );
                findings.push(Finding::new(
                    visit.subscription,
                    &[earlier.message, visit.message],
                    text,
                ));
            }
        }
    }
    findings
}

/// A queue drops nothing for its length while its only consumer has room.
pub(super) fn passed_over(ledger: &Ledger<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for visit in
        ledger.visits.iter().filter(|visit| ledger.has_one_broker() && ledger.is_sole(visit))
    {
        let settings = &ledger.arrangement.subscriptions[visit.subscription];
        if !ledger.arrangement.is_queue(visit.subscription) || settings.has_priorities {
            continue;
        }
        let Some(delivery) = ledger.deliveries_of(visit).first() else { continue };
        let Some(since) = alone_with_room_since(ledger, delivery) else { continue };

        let explains = |(removal, time): &(Removal, Time)| {
            *removal != Removal::Overflowed && *time <= delivery.received
        };
        let earlier = skipped(ledger, visit, delivery)
            .find(|earlier| earlier.earliest > since && !earlier.removals.iter().any(explains));
        if let Some(earlier) = earlier {
            let text =
                format!("consumer {} had room, and got only the second message", delivery.consumer);
            findings.push(Finding::new(
                visit.subscription,
                &[earlier.message, visit.message],
                text,
            ));
        }
    }
    findings
}

fn alone_with_room_since(ledger: &Ledger<'_>, delivery: &Delivery) -> Option<Time> {
    let history = ledger.history;
    let consumer = &history.consumers[delivery.consumer];
    let mut since = consumer.attached?;

    for (id, other) in history.consumers_of(consumer.worker.subscription) {
        match other.ending {
            _ if other.opened > delivery.received => {}
            _ if other.worker.protocol != Protocol::Amqp => return None,
            _ if id == delivery.consumer => {}
            Some((closed, Ending::Closed)) => since = since.max(closed),
            _ => return None,
        }
    }

    let earlier = history.deliveries.iter().take_while(|seen| seen.received <= delivery.received);
    let taken = earlier.filter(|seen| seen.consumer == delivery.consumer).count();
    (taken < consumer.worker.prefetch.into()).then_some(since)
}

/// One transaction at most acknowledges an input. Workers that acknowledge by lease, and in the
/// order of delivery, commit the inputs of a key in order.
pub(super) fn wrong_commit(ledger: &Ledger<'_>) -> Vec<Finding> {
    let history = ledger.history;

    let mut findings = Vec::new();
    let mut commits = BTreeMap::new();
    for delivery in &history.deliveries {
        let Some(output) = delivery.committed_with.map(|id| &history.messages[id]) else {
            continue;
        };
        let Some(confirmed) = output.confirmed() else { continue };
        let subscription = history.worker_of(delivery).subscription;
        let input = delivery.content.message;

        let position = delivery.content.position;
        let is_identified = position.is_some()
            || (ledger.visits_of(subscription, input).count() == 1
                && !ledger.may_repeat(subscription));
        let before = commits.insert((subscription, position, input), (delivery, output, confirmed));
        if before.is_some() && is_identified {
            findings.push(Finding::new(subscription, &[input], "two transactions acknowledge it"));
        }
    }

    let mut previous = BTreeMap::new();
    for ((subscription, _, input), (delivery, output, confirmed)) in commits {
        let worker = history.worker_of(delivery);
        let keeps_order = worker.protocol == Protocol::Receive
            && worker.flaw.is_none_or(|flaw| flaw.reaction != Reaction::Hold)
            && ledger.arrangement.subscriptions[subscription].mode != SubscriptionMode::Shared;

        if let Some((earlier, sent)) =
            previous.insert((subscription, output.envelope.key), (input, output.sent))
            && keeps_order
            && confirmed < sent
        {
            let text = "the second message of a key was committed before the first";
            findings.push(Finding::new(subscription, &[earlier, input], text));
        }
    }
    findings
}
