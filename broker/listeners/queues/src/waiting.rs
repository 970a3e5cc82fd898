//! How a publisher waits for queues. No lost subscriber, deleted queue or quota makes it fail.

use backon::{ConstantBuilder, Retryable as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_engine::Broker;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::queues::Target;

/// Interval at which a waiting publisher names its queues to the broker.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// Time by which this broker may learn of a deletion later than the queue's leader.
const DELETION_TIMEOUT: Duration = Duration::from_secs(1);
/// Time within which a temporary queue at a silent broker is deleted.
const LOST_BROKER_TIMEOUT: Duration = Duration::from_secs(5);
/// Shortest pause after a refusal by a quota.
const THROTTLED_PAUSE_MIN: Duration = Duration::from_millis(100);

/// Runs `work`, which waits for some queues. Meanwhile the broker deletes those that are temporary
/// and at a lost broker, so that the work can end.
pub(crate) async fn waiting_for<T>(
    broker: &Broker,
    targets: &[Target],
    work: impl Future<Output = T>,
) -> T {
    let reporting = async {
        loop {
            sleep(REPORT_INTERVAL).await;
            broker.queues.report_waiting(targets.iter().map(|target| target.route.id));
        }
    };
    tokio::select! {
        biased;
        outcome = work => outcome,
        never = reporting => never,
    }
}

/// Returns true if a copy has failed only because its queue is deleted. A leader that does not know
/// a topic may also be behind, so only this broker's metadata proves a deletion. The messages to
/// one destination share `has_waited`, so that thousands of failures do not each wait in vain.
pub(crate) async fn is_deleted(
    broker: &Broker,
    target: &Target,
    error: &Error,
    has_waited: &AtomicBool,
) -> bool {
    let id = target.route.id;
    let patience = match error.kind {
        ErrorKind::TopicRecreated => return true,
        ErrorKind::UnknownTopic => Some(DELETION_TIMEOUT),
        ErrorKind::LeaderUnreachable => {
            broker.queues.is_at_silent_broker(id).await.then_some(LOST_BROKER_TIMEOUT)
        }
        _ => None,
    };

    if let Some(patience) = patience
        && !has_waited.load(Ordering::Relaxed)
    {
        let deletion =
            broker.wait_for_metadata(Instant::now() + patience, || !broker.has_topic(id));
        let is_gone = waiting_for(broker, std::slice::from_ref(target), deletion).await;
        has_waited.store(!is_gone, Ordering::Relaxed);
    }
    !broker.has_topic(id)
}

/// Repeats a call while a quota refuses it. A client of a queue protocol cannot be asked to retry.
pub(crate) async fn unthrottled<T, F: Future<Output = Result<T, Error>>>(
    call: impl Fn() -> F,
) -> Result<T, Error> {
    call.retry(ConstantBuilder::new().with_delay(THROTTLED_PAUSE_MIN).without_max_times())
        .when(|error| error.kind == ErrorKind::Throttled)
        .adjust(|error, pause| pause.max(Some(Duration::from_millis(error.retry_after_ms.into()))))
        .await
}
