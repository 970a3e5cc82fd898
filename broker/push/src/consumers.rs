//! Number of consumers that push one partition of a subscription. A partition without messages has
//! one. Each received message starts another one, up to the declared concurrency, and those without
//! a message end after a while. So memory is needed only where there are messages.

use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// A consumer without a message ends after this time if another one waits, too.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The consumers of one partition.
#[derive(Default)]
pub(super) struct Consumers {
    /// notified when a consumer has received a message
    received: Notify,
    /// number of consumers that wait for a message
    waiting: AtomicU32,
}

impl Consumers {
    /// Runs the consumers, at most `concurrency` at a time. Returns after one has panicked.
    pub(super) async fn run<T: Future<Output = ()> + Send + 'static>(
        &self,
        concurrency: u32,
        consume: impl Fn(u64) -> T,
    ) {
        let mut running = JoinSet::new();
        for number in 0.. {
            running.spawn(consume(number));
            loop {
                tokio::select! {
                    () = self.received.notified(), if running.len() < concurrency as usize => break,
                    Some(ended) = running.join_next() => {
                        if ended.is_err() {
                            return;
                        }
                    }
                }
            }
        }
    }

    /// Waits for the next message of a consumer. Returns `None` if the consumer should end. One
    /// always remains, because the others may be busy for minutes.
    pub(super) async fn next<T>(
        &self,
        message: impl Future<Output = Option<T>>,
    ) -> Option<Option<T>> {
        self.next_within(IDLE_MAX, message).await
    }

    async fn next_within<T>(
        &self,
        idle_max: Duration,
        message: impl Future<Output = Option<T>>,
    ) -> Option<Option<T>> {
        let mut message = pin!(message);
        self.waiting.fetch_add(1, Ordering::SeqCst);
        loop {
            if let Ok(message) = tokio::time::timeout(idle_max, &mut message).await {
                self.waiting.fetch_sub(1, Ordering::SeqCst);
                if message.is_some() {
                    self.received.notify_one();
                }
                return Some(message);
            }
            let without = |waiting: u32| (waiting > 1).then(|| waiting - 1);
            if self.waiting.fetch_update(Ordering::SeqCst, Ordering::SeqCst, without).is_ok() {
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::future::{poll_fn, ready};
    use std::task::Poll;
    use tokio::sync::Semaphore;

    /// All consumers were once started in advance: 50,000 for 500 partitions without messages.
    #[tokio::test]
    async fn consumers_are_started_for_messages_and_not_before() {
        let (consumers, started) = (Consumers::default(), AtomicU32::new(0));
        let ends = std::sync::Arc::new(Semaphore::new(0));
        let consume = |_| {
            started.fetch_add(1, Ordering::SeqCst);
            let ends = ends.clone();
            async move { ends.acquire().await.expect("never closed").forget() }
        };
        let mut running = pin!(consumers.run(3, consume));
        let mut count = || {
            assert!(running.as_mut().now_or_never().is_none());
            started.load(Ordering::SeqCst)
        };
        assert_eq!([count(), count()], [1, 1]);
        for wanted in [2, 3, 3] {
            assert!(consumers.next(ready(Some(()))).await.is_some());
            assert_eq!(count(), wanted);
        }
        ends.add_permits(1);
        while count() < 4 {
            tokio::task::yield_now().await; // until one has ended
        }
    }

    #[tokio::test]
    async fn of_the_consumers_that_wait_one_remains() {
        let consumers = Consumers::default();
        let next = || {
            let mut polls = 0;
            // each idle time polls it once or twice
            let late = poll_fn(move |_| {
                polls += 1;
                if polls > 20 { Poll::Ready(Some(())) } else { Poll::Pending }
            });
            consumers.next_within(Duration::from_millis(1), late)
        };
        assert_eq!(next().await, Some(Some(())), "the only one waits for its message");
        let both = futures::future::join(next(), next()).await;
        let one_ended = [(None, Some(Some(()))), (Some(Some(())), None)];
        assert!(one_ended.contains(&both), "{both:?}");
    }
}
