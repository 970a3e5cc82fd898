//! Which idle transactional ids a namespace forgets early when it needs their space.
//!
//! Forgetting an id stops its producer, so the application that has made the most ids loses its
//! oldest ones first. Flink, for example, abandons an id with each checkpoint. Ids count as those of
//! one application if they are equal up to their first digit.

use super::TransactionTable;
use super::records::TransactionPhase;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Time for which an unused transactional id is remembered, and a half message is checked, ms.
pub(super) const KEPT_MS: u64 = 7 * 86_400_000;
/// Time after which any unused id may be forgotten, ms.
const KEPT_MS_MIN: u64 = 60 * 60_000;
/// Number of an application's most recently used ids that are kept for [`KEPT_MS_MIN`].
const RECENT_IDS: usize = 256;
/// Time for which a decision is remembered in any case, ms. Its producer may repeat the request.
const DECISION_KEPT_MS: u64 = 5 * 60_000;

/// Returns the ids that a namespace may forget at a log time, the most dispensable one first.
pub(super) fn dispensable<'a>(
    table: &'a TransactionTable,
    namespace: &str,
    now_ms: u64,
) -> Vec<&'a str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut found = Vec::new();
    for (due_ms, name) in table.due.iter().rev() {
        let Some((_, id)) = name.split_once('/').filter(|(own, _)| *own == namespace) else {
            continue;
        };
        let head = &table.by_name[name].head;
        if head.is_undecided() || table.is_unconfirmed(name, u64::MAX) {
            continue;
        }

        let application = id.split(|c: char| c.is_ascii_digit()).next().unwrap_or(id);
        let rank = counts.entry(application).or_default();
        *rank += 1;

        let kept_ms = match head.phase() {
            _ if *rank <= RECENT_IDS => KEPT_MS_MIN,
            TransactionPhase::Idle => 0,
            _ => DECISION_KEPT_MS,
        };
        let unused_ms = (now_ms + KEPT_MS).saturating_sub(*due_ms);
        if unused_ms >= kept_ms {
            found.push((Reverse(*rank), *due_ms, name.as_str()));
        }
    }

    found.sort_unstable();
    found.into_iter().map(|(.., name)| name).collect()
}
