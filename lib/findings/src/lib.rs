//! What is wrong with a cluster, with causes and remedies. The command line, the console and the
//! operator all show these findings. All functions are pure.

mod balancing;
mod cluster;
mod finding;
mod lag;
pub mod rates;
pub mod survey;
pub mod words;

pub use self::cluster::{NO_GRANT, PUBLISHERS_SLOWED, is_restoring, of_cluster};
pub use self::finding::{Finding, Severity, Subject};
pub use self::lag::of_subscription;

use crate::rates::Rates;
use crate::survey::Survey;

/// Returns the findings about brokers, partitions and subscriptions, the most severe first. Within
/// a severity, a cause precedes its effects.
pub fn findings(survey: &Survey, rates: Option<&Rates>) -> Vec<Finding> {
    let mut all = of_cluster(survey);
    for summary in survey.subscriptions().iter().filter(|s| !s.subscription.internal) {
        all.extend(of_subscription(summary, rates));
    }
    all.extend(lag::missing_dead_letter_topics(survey));
    all.extend(balancing::of_balancing(survey));
    all.sort_by_key(|finding| finding.severity);
    all
}
