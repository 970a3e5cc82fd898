//! Judges a history. A rule reports only what no timing of a correct cluster can explain.

mod balance;
mod expiry;
mod leases;
mod ledger;
mod order;
mod routing;
mod story;
mod tests;

use self::ledger::{Finding, Ledger};
use crate::history::History;
use crate::scenario::arrangement::Arrangement;

type Rule = fn(&Ledger<'_>) -> Vec<Finding>;

const RULES: &[(&str, Rule)] = &[
    ("lost", balance::lost),
    ("unexpected", balance::unexpected),
    ("wrong-log", balance::wrong_log),
    ("refused", balance::refused),
    ("deleted-early", expiry::deleted_early),
    ("overtaken", order::overtaken),
    ("passed-over", order::passed_over),
    ("wrong-commit", order::wrong_commit),
    ("over-prefetch", leases::over_prefetch),
    ("held-twice", leases::held_twice),
    ("duplicated", leases::duplicated),
    ("wrongly-flagged", leases::wrongly_flagged),
];

/// Returns the number of messages that are lost unless they are still delivered.
pub(crate) fn owed(arrangement: &Arrangement, history: &History) -> usize {
    balance::lost(&Ledger::new(arrangement, history)).len()
}

/// Describes the first finding of each rule in each subscription; `None` for a correct history.
pub(crate) fn report(arrangement: &Arrangement, history: &History) -> Option<String> {
    let ledger = Ledger::new(arrangement, history);

    let mut parts = Vec::new();
    for (name, rule) in RULES {
        let mut findings = rule(&ledger);
        findings.sort_by_key(|finding| finding.subscription);

        for alike in findings.chunk_by(|left, right| left.subscription == right.subscription) {
            let first = &alike[0];
            parts.push(format!(
                "\n{name} in {} (1 of {}), messages {:?}: {}\n{}",
                arrangement.subscription_name(first.subscription),
                alike.len(),
                first.messages,
                first.text,
                story::tell(&ledger, first),
            ));
        }
    }
    (!parts.is_empty()).then(|| parts.join("\n"))
}
