//! Readiness after a start. A broker is ready only once every replica here has applied what was
//! committed a moment before. If it were ready earlier, Kubernetes would count it as healthy and
//! could evict the next broker while two of three copies of new records are elsewhere. A broker
//! that falls behind later stays ready: that is caused by traffic, and clients need brokers.
//!
//! The leaders report how far each group is committed ([`weir_core::node::Node::committed_for`]). A
//! replica that was lost with its disk counts too, because this broker has to take it over. A
//! group that gets no leader stops counting, or one partition could keep all brokers unready.

use super::clock;
use super::readiness::why_not_ready;
use super::remote::ask;
use super::view::BrokerView;
use crate::engine::Engine;
use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::state::{MetadataState, Phase};

/// First and longest interval between two questions to the leaders.
const ASK_EVERY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));
/// Interval between two checks of a broker that is ready.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Age of a commit index after which it is replaced by a newer one. A broker that has applied what
/// was committed this long ago keeps up, however slow its disk is.
const TARGET_LASTS: Duration = Duration::from_secs(10);
/// A broker that was not ready for this long, for whatever reason, starts over, since it may have
/// missed much. An election takes less time.
const AWAY_AFTER: Duration = Duration::from_secs(10);
/// Time without progress after which the groups that have no leader are no longer waited for.
const LEADERLESS_AFTER: Duration = Duration::from_secs(10);

/// Updates [`BrokerView::lacking`] for as long as the broker runs.
pub async fn watch(engine: Engine) {
    let mut seen = Seen::default();
    let mut wait = ASK_EVERY.0;
    let mut away: Option<Instant> = None;
    loop {
        if why_not_ready(&engine.view).is_some() {
            if away.get_or_insert_with(Instant::now).elapsed() > AWAY_AFTER {
                seen = Seen::default();
                engine.view.lacking.store(usize::MAX, Ordering::Relaxed);
            }
            wait = ASK_EVERY.0;
        } else {
            away = None;
            if engine.view.lacking.load(Ordering::Relaxed) > 0 {
                let lacking = count_lacking(&engine, &mut seen).await;
                engine.view.lacking.store(lacking, Ordering::Relaxed);
                wait = (wait * 2).min(ASK_EVERY.1);
            } else {
                wait = CHECK_EVERY;
            }
        }
        clock::pause(wait).await;
    }
}

/// Progress of catching up.
#[derive(Default)]
struct Seen {
    /// groups that this broker had caught up with at some time
    whole: HashSet<RaftGroupId>,
    /// commit index to reach for each group, and when it was asked for
    targets: HashMap<RaftGroupId, (Instant, u64)>,
    /// groups with a replica here when the metadata had caught up; a replica that is assigned later
    /// has missed nothing
    held: Option<HashSet<RaftGroupId>>,
    /// when the last group caught up
    progressed_at: Option<Instant>,
}

impl Seen {
    /// Records the applied index of a group whose leader has committed up to `committed`.
    fn learn(&mut self, group: RaftGroupId, applied: u64, committed: u64, now: Instant) {
        let target = self.targets.entry(group).or_insert((now, committed));
        if now.saturating_duration_since(target.0) > TARGET_LASTS {
            *target = (now, committed);
        }
        if applied >= target.1 {
            self.note_caught_up(group, now);
        }
    }

    fn note_caught_up(&mut self, group: RaftGroupId, now: Instant) {
        if self.whole.insert(group) {
            self.progressed_at = Some(now);
        }
    }

    /// Elections may be under way as long as groups keep catching up.
    fn awaits_elections(&self, now: Instant) -> bool {
        self.progressed_at.is_none_or(|at| now.saturating_duration_since(at) < LEADERLESS_AFTER)
    }
}

/// Groups that have a replica on this broker.
fn held(view: &BrokerView, meta: &MetadataState) -> HashSet<RaftGroupId> {
    let held = meta
        .groups
        .iter()
        .filter(|(_, a)| a.replica_on(view.broker).is_some())
        .map(|(id, _)| RaftGroupId(*id));
    // metadata that does not name this broker is outdated
    held.chain([METADATA_GROUP]).collect()
}

/// Groups that have not caught up, and the number of replicas of a lost disk that no broker has
/// taken over.
fn open(view: &BrokerView, meta: &MetadataState, seen: &Seen) -> (HashSet<RaftGroupId>, usize) {
    let was_held = |g: &RaftGroupId| seen.held.as_ref().is_none_or(|held| held.contains(g));
    let awaits_elections = seen.awaits_elections(Instant::now());
    let counts = |g: RaftGroupId| awaits_elections || view.leader(g).is_some();
    let is_open = |g: &RaftGroupId| {
        was_held(g) && !view.not_opened.contains(g) && !seen.whole.contains(g) && counts(*g)
    };
    let name = meta.broker(view.broker).map(|b| b.name.as_str());
    let lost = |id: u64| {
        let broker = meta.broker(BrokerId(id));
        broker.is_some_and(|b| b.phase() == Phase::Lost && Some(b.name.as_str()) == name)
    };
    // the only replica of a partition cannot be recovered from others: waiting for it would never
    // end
    let replicated =
        meta.groups.iter().filter(|(g, a)| a.replicas.len() > 1 && counts(RaftGroupId(**g)));
    let members = replicated.map(|(_, a)| a.replicas.iter().chain(&a.leaving));
    let left = members.filter(|m| m.clone().any(|r| lost(r.broker))).count();
    (held(view, meta).into_iter().filter(is_open).collect(), left)
}

/// Asks the leaders once; returns the number of replicas that have not caught up.
async fn count_lacking(engine: &Engine, seen: &mut Seen) -> usize {
    let view = &engine.view;
    let meta = engine.view.metadata();
    let (open_now, _) = open(view, &meta, seen);
    for group in open_now.iter().filter(|group| view.leads(**group)) {
        seen.note_caught_up(*group, Instant::now());
    }
    let leaders: HashSet<BrokerId> = open_now.iter().filter_map(|g| view.leader(*g)).collect();
    let others = leaders.into_iter().filter(|broker| *broker != view.broker);
    let questions = others
        .filter_map(|leader| meta.broker(leader))
        .map(|leader| ask(leader, "commit indexes", engine.remote.committed(leader)));
    let answers = futures::future::join_all(questions).await;
    let committed: HashMap<RaftGroupId, u64> = answers.into_iter().flatten().collect();
    let read = move |node: &weir_core::node::Node| {
        open_now.iter().filter_map(|g| Some((*g, node.group(*g)?.applied()))).collect()
    };
    let Ok(applied) = engine.driver.collect(read).await else { return usize::MAX };
    // the published metadata may be older than the applied indexes
    let Ok(meta) = engine.driver.inspect(|node| node.metadata().clone()).await else {
        return usize::MAX;
    };
    for (group, applied) in applied {
        if let Some(committed) = committed.get(&group) {
            seen.learn(group, applied, *committed, Instant::now());
        }
    }
    if seen.held.is_none() && seen.whole.contains(&METADATA_GROUP) {
        seen.held = Some(held(view, &meta));
    }
    let (open_now, left) = open(view, &meta, seen);
    open_now.len() + left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_are_awaited_only_while_groups_keep_catching_up() {
        let begun = Instant::now();
        let after = |seconds| begun + Duration::from_secs(seconds);
        let mut seen = Seen::default();
        assert!(seen.awaits_elections(after(60)), "not even the metadata has caught up");

        for (group, seconds) in [(0, 60), (7, 65), (7, 70)] {
            seen.note_caught_up(RaftGroupId(group), after(seconds));
        }
        assert_eq!([74, 75].map(|seconds| seen.awaits_elections(after(seconds))), [true, false]);
    }

    #[test]
    fn a_broker_slightly_behind_becomes_ready_and_one_that_falls_behind_does_not() {
        let begun = Instant::now();
        // 1,000 entries a second are committed; the leaders are asked every half second
        let is_whole_after = |applied: &dyn Fn(u64) -> u64| {
            let mut seen = Seen::default();
            (0..240).map(|n| n * 500).find(|ms| {
                seen.learn(
                    RaftGroupId(7),
                    applied(*ms),
                    100_000 + ms,
                    begun + Duration::from_millis(*ms),
                );
                seen.whole.contains(&RaftGroupId(7))
            })
        };
        assert_eq!(is_whole_after(&|ms| 100_000 + ms), Some(0));
        assert_eq!(is_whole_after(&|ms| 98_000 + ms), Some(2_000), "always two seconds behind");
        assert_eq!(is_whole_after(&|ms| 50_000 + ms), None, "falling further behind");
        let filled = is_whole_after(&|ms| 3 * ms).unwrap();
        let behind = (100_000 + filled).saturating_sub(3 * filled);
        assert!(behind <= 10_500, "ready while {behind} entries behind");
    }
}
