//! When a queue or a subscription may be deleted for disuse.

use super::ledger::{Finding, Ledger};
use crate::history::Time;
use crate::scenario::arrangement::SubscriptionId;
use std::ops::Range;

/// Returns the period in which a subscription has vanished, if it has.
pub(super) fn deletion(ledger: &Ledger<'_>, subscription: SubscriptionId) -> Option<Range<Time>> {
    let surveys = &ledger.history.surveys;
    let last_seen = surveys.iter().rposition(|survey| !survey.missing.contains(&subscription));
    let end = surveys.get(last_seen.map_or(0, |index| index + 1))?.period.end;

    // One of several brokers may report outdated metadata.
    let last_seen = last_seen.filter(|_| ledger.has_one_broker());
    Some(last_seen.map_or(Time::ZERO, |index| surveys[index].period.start)..end)
}

/// Returns the first time at which a subscription may have been unused for its whole period.
pub(super) fn earliest_expiry(ledger: &Ledger<'_>, subscription: SubscriptionId) -> Option<Time> {
    let history = ledger.history;
    // Brokers record a use only from time to time.
    let period = ledger.arrangement.subscriptions[subscription].expire_after? * 3 / 4;
    if !ledger.has_one_broker() {
        return Some(period);
    }

    let expiry_after = |used: Time| {
        let outages = history.outages.iter().map(|outage| &outage.down);
        outages.fold(used + period, |expiry, down| match (used..expiry).contains(&down.start) {
            true => expiry + (down.end - down.start),
            false => expiry,
        })
    };
    let uses = history.consumers_of(subscription).filter_map(|(_, consumer)| {
        Some((consumer.attached?, history.undisturbed_until(consumer)))
    });
    let mut uses = Vec::from_iter(uses);
    uses.sort();

    let mut expiry = expiry_after(Time::ZERO);
    for (attached, left) in uses {
        if attached < expiry && attached < left {
            expiry = expiry.max(expiry_after(left));
        }
    }
    Some(expiry)
}

/// Only disuse deletes a subscription, and an outage is not disuse.
pub(super) fn deleted_early(ledger: &Ledger<'_>) -> Vec<Finding> {
    let check = |subscription| {
        let gone = deletion(ledger, subscription)?.end;
        let allowed = earliest_expiry(ledger, subscription)?;
        let text = format!("it was gone at {gone:.3?}, but could not expire before {allowed:.3?}");
        (gone < allowed).then(|| Finding::new(subscription, &[], text))
    };
    (0..ledger.arrangement.subscriptions.len()).filter_map(check).collect()
}
