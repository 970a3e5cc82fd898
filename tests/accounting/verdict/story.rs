//! Tells what has happened to the messages of a finding.

use super::expiry::deletion;
use super::ledger::{Finding, Ledger};
use crate::history::{Delivery, Time};
use crate::scenario::arrangement::{SubscriptionId, brief};
use std::collections::BTreeSet;

type Lines = Vec<(Time, String)>;

pub(super) fn tell(ledger: &Ledger<'_>, finding: &Finding) -> String {
    let Ledger { arrangement, history, .. } = ledger;
    let mut ids = BTreeSet::from_iter(finding.messages.iter().copied());
    ids.extend(finding.messages.iter().filter_map(|id| history.messages[*id].forwarded_from));

    let mut lines = Lines::new();
    for id in &ids {
        let message = &history.messages[*id];
        let target = arrangement.node_name(message.node);
        lines.push((message.sent, format!("#{id} is sent to {target}: {}", brief(message))));
    }
    for delivery in history.deliveries.iter().filter(|seen| ids.contains(&seen.content.message)) {
        tell_delivery(ledger, delivery, &mut lines);
    }

    let mut places = BTreeSet::from([finding.subscription]);
    let visits = ledger.visits.iter().filter(|visit| visit.subscription <= finding.subscription);
    for visit in visits.filter(|visit| visit.is_selected && ids.contains(&visit.message)) {
        let name = arrangement.subscription_name(visit.subscription);
        let text =
            format!("#{} may reach {name}, and leave by {:.3?}", visit.message, visit.removals);
        lines.push((visit.earliest, text));
        places.insert(visit.subscription);
    }
    for subscription in places {
        tell_subscription(ledger, subscription, &mut lines);
    }
    lines.extend(history.outages.iter().map(|outage| {
        let text = format!(
            "{:?} of the brokers {:?}, down {:.3?}",
            outage.fault, outage.brokers, outage.down
        );
        (outage.begun, text)
    }));

    lines.sort_by_key(|(time, _)| *time);
    let lines = lines.iter().map(|(time, text)| format!("  {:8.3} {text}", time.as_secs_f64()));
    Vec::from_iter(lines).join("\n")
}

fn tell_delivery(ledger: &Ledger<'_>, delivery: &Delivery, lines: &mut Lines) {
    let name =
        ledger.arrangement.subscription_name(ledger.history.worker_of(delivery).subscription);
    let subject =
        format!("#{} at consumer {} of {name}", delivery.content.message, delivery.consumer);
    let content = &delivery.content;
    let mut details = content.marks.clone();
    details.extend(content.position.map(|at| format!("{}/{}", at.partition, at.offset)));
    details.extend((content.is_redelivered == Some(true)).then(|| "redelivered".to_owned()));
    lines.push((delivery.received, format!("{subject}: received {}", details.join(" "))));

    if let Some((time, reaction)) = delivery.reaction {
        let receipt = delivery.committed_with.map(|id| &ledger.history.messages[id].receipt);
        let commit = receipt.map(|receipt| format!(" in a transaction: {receipt:?}"));
        lines.push((time, format!("{subject}: {reaction:?}{}", commit.unwrap_or_default())));
    }
}

fn tell_subscription(ledger: &Ledger<'_>, subscription: SubscriptionId, lines: &mut Lines) {
    let history = ledger.history;
    let name = ledger.arrangement.subscription_name(subscription);

    let mut consumers = history.consumers_of(subscription).peekable();
    while let Some((id, consumer)) = consumers.next() {
        if let Some(attached) = consumer.attached {
            lines.push((
                attached,
                format!("consumer {id} joins {name}: {}", brief(&consumer.worker)),
            ));
        }
        // Of the attempts that have failed, only a final one explains anything.
        if let Some((time, ending)) = &consumer.ending
            && (consumer.attached.is_some() || consumers.peek().is_none())
        {
            lines.push((*time, format!("consumer {id} has left {name}: {ending:?}")));
        }
    }

    for redrive in history.redrives.iter().filter(|redrive| redrive.subscription == subscription) {
        lines.push((
            redrive.begun,
            format!("{name} is redriven; complete: {}", redrive.is_complete),
        ));
    }
    if let Some(period) = deletion(ledger, subscription) {
        lines.push((period.end, format!("{name} is gone")));
    } else if let Some(survey) = history.surveys.last() {
        let backlog = survey.backlogs.get(&subscription);
        lines.push((survey.period.end, format!("{name} has a backlog of {backlog:?}")));
    }
}
