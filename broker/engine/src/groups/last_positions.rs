//! The offsets that coordinators last reported for metrics. With them, a scrape need not wait for a
//! broker that does not answer, and the lag of that broker's groups does not vanish.

use crate::runtime::remote::GroupPositions;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use weir_core::ids::RaftGroupId;

/// Longest wait of a scrape for reports. A later report serves the next scrape.
const REPORTED_WITHIN: Duration = Duration::from_millis(500);
/// Age at which a report is dropped. Its groups may have committed since, and would seem to lag.
const REPORT_KEPT: Duration = Duration::from_secs(150);

/// The groups of each coordinator that has answered.
pub(super) type Reports = BTreeMap<RaftGroupId, Vec<GroupPositions>>;

struct Report {
    asked_at: Instant,
    groups: Vec<GroupPositions>,
}

/// The last report of each coordinator.
#[derive(Default)]
pub(crate) struct LastPositions(Mutex<BTreeMap<RaftGroupId, Report>>);

impl LastPositions {
    /// Waits briefly for requests to other brokers, each of which must end by itself.
    pub(super) async fn refresh(
        self: &Arc<Self>,
        requests: Vec<impl Future<Output = Reports> + Send + 'static>,
    ) {
        let mut tasks = Vec::new();
        for request in requests {
            let positions = self.clone();
            tasks.push(tokio::spawn(async move { positions.record(request).await }));
        }
        let _ = timeout(REPORTED_WITHIN, futures::future::join_all(tasks)).await;
    }

    /// Waits for reports, and keeps them unless a later request was answered first.
    pub(super) async fn record(&self, request: impl Future<Output = Reports>) {
        let asked_at = Instant::now();
        let reports = request.await;

        let mut known = self.0.lock();
        for (coordinator, groups) in reports {
            if known.get(&coordinator).is_none_or(|report| report.asked_at <= asked_at) {
                known.insert(coordinator, Report { asked_at, groups });
            }
        }
    }

    /// Returns the groups of all recent reports.
    pub(super) fn groups(&self) -> Vec<GroupPositions> {
        let mut known = self.0.lock();
        known.retain(|_, report| report.asked_at.elapsed() < REPORT_KEPT);
        known.values().flat_map(|report| report.groups.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    async fn report(name: &str, delay: Duration) -> Reports {
        sleep(delay).await;
        let group = GroupPositions { name: name.into(), members: 0, offsets: BTreeMap::new() };
        [(RaftGroupId(1), vec![group])].into()
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_report_stands_in_for_a_late_one_until_it_is_too_old() {
        let positions = Arc::new(LastPositions::default());
        let names = || Vec::from_iter(positions.groups().into_iter().map(|group| group.name));
        let late = 2 * REPORTED_WITHIN;
        positions.refresh(vec![report("first", Duration::ZERO)]).await;
        positions.refresh(vec![report("late", late)]).await;
        assert_eq!(names(), ["first"]);
        sleep(late).await;
        assert_eq!(names(), ["late"]);

        positions.refresh(vec![report("overtaken", late)]).await;
        positions.refresh(vec![report("newest", Duration::ZERO)]).await;
        sleep(late).await;
        assert_eq!(names(), ["newest"]);

        sleep(REPORT_KEPT).await;
        assert!(names().is_empty());
    }
}
