//! Access to the core. A [`Driver`] is a cheap handle with one method for each request. The calling
//! thread runs the core if it is idle (flat combining); otherwise the core's own thread does. A
//! single message therefore crosses no thread, and many messages are handled in one turn.
//!
//! The core never waits for the disk: one thread writes and syncs rounds, taking all pending ones
//! at once; another reads old entries for repairs and lagging followers. Only a small round that
//! needs no sync is written inline, and only if the store does not block. The process exits after a
//! failed write or sync, so that nothing is acknowledged after it.
//!
//! Each shard of the core has its own lock, inbox and threads. All of them share one store.

mod comparer;
mod core_loop;
mod disk;
mod event_log;
mod event_text;
mod handle;
mod inspect;
mod mailbox;
mod pause;
mod replies;
mod requests;
mod threads;
#[cfg(test)]
mod unthreaded;

pub(crate) use comparer::Comparer;
pub use core_loop::PeerSender;
pub use mailbox::Driver;
pub use requests::{AckTo, Append, Applied, Committed, Leadership, Permit, Promise};
pub use threads::start;
#[cfg(test)]
pub(crate) use unthreaded::Unthreaded;

#[cfg(test)]
mod tests {
    use super::mailbox::INLINE_EVENTS_MAX;
    use super::requests::Event;
    use super::*;
    use crate::Engine;
    use crate::error::ErrorKind;
    use crate::testing;
    use futures::FutureExt as _;
    use futures::future::try_join_all;
    use weir_core::archive::points::taker::Taker;
    use weir_core::archive::points::verdict::Point;
    use weir_core::archive::points::{CallId, PointLimits, Request};
    use weir_core::batch::BatchHeader;
    use weir_core::entry::Control;
    use weir_core::ids::RaftGroupId;
    use weir_records::{self as records, Record};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_record_of_another_term_is_refused() {
        let engine = testing::start().await;
        let group = engine.create_topic(1).await[0];
        let driver = &engine.driver;
        let term = driver
            .inspect_group(group, move |node| node.group(group).unwrap().term())
            .await
            .unwrap();
        let write = |term| driver.control(Leadership { group, term }, Control::default());
        write(term).await.unwrap();
        assert_eq!(write(term - 1).await.unwrap_err().kind, ErrorKind::NotLeader);
    }

    /// Appends one record for each element, in one call.
    fn append(engine: &Engine, groups: &[RaftGroupId]) -> Vec<Promise<Committed>> {
        let data = records::encode(&[Record::default()], Default::default(), None).unwrap();
        let header = BatchHeader::validate(&data).unwrap();
        let batch = |&group: &RaftGroupId| {
            let (to, outcome) = AckTo::promise();
            let permit = engine.try_reserve(group, data.len()).unwrap();
            (Append { group, data: data.clone(), header, to, permit }, outcome)
        };

        let (batches, outcomes): (Vec<_>, Vec<_>) = groups.iter().map(batch).unzip();
        engine.driver.append(batches);
        outcomes
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn batches_of_one_call_are_appended_in_their_order() {
        for shards in [1, 3] {
            let engine = testing::start_sharded(shards).await;
            let groups = engine.create_topic(8).await;
            let outcomes = append(&engine, &groups.repeat(2 * INLINE_EVENTS_MAX));
            for (at, outcome) in (0..).zip(outcomes) {
                assert_eq!(outcome.await.unwrap().base_offset, at / 8);
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_status_has_the_groups_of_all_shards_in_order() {
        let engine = testing::start_sharded(3).await;
        let groups = engine.create_topic(8).await;
        let described = engine.describe(groups[0]).await;
        assert_eq!(Vec::from_iter(described.iter().map(|status| status.group.group)), groups);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_busy_shard_delays_the_stop_but_no_other_shard() {
        let engine = testing::start_sharded(3).await;
        let mut groups = engine.create_topic(8).await;
        let driver = &engine.driver;

        let (resume, resumed) = std::sync::mpsc::channel::<()>();
        let (busy, is_busy) = tokio::sync::oneshot::channel();
        let work = Event::Inspect(Box::new(move |_| _ = busy.send(()).map(|()| resumed.recv())));
        driver.mailbox(2).send_and_wake([work]);
        is_busy.await.unwrap();

        groups.retain(|group| driver.shards().of(*group) != 2);
        try_join_all(append(&engine, &groups)).await.unwrap();

        let mut stopped = driver.stop();
        assert!(driver.inspect(|_| ()).await.is_err());
        assert!(stopped.try_recv().is_err());
        drop(resume);
        stopped.await.unwrap();
    }

    /// Starts an engine whose gate does not expire during a test.
    async fn start_patient(shards: usize) -> (Engine, Vec<RaftGroupId>) {
        let engine = testing::start_sharded(shards).await;
        let groups = engine.create_topic(8).await;
        engine.driver.set_pause_ms(3_600_000);
        (engine, groups)
    }

    /// Passes the requests of a controller's next phase to the gate. Its clock stands still.
    async fn step(engine: &Engine, taker: &mut Taker) {
        let broker = engine.view.broker;
        assert!(taker.advance(0, || [broker].into()).is_none());
        for (_, call, request) in taker.take_requests() {
            let answer = engine.driver.ask_gate(broker, call, request).await;
            taker.receive(broker, call, answer.unwrap());
        }
    }

    async fn pause(engine: &Engine, seed: u64) -> Taker {
        let mut taker = Taker::new(PointLimits { attempts_max: 1, ..Default::default() }, seed);
        while !taker.has_paused() {
            step(engine, &mut taker).await;
        }
        taker
    }

    async fn release(engine: &Engine, mut taker: Taker) -> Point {
        step(engine, &mut taker).await;
        taker.advance(0, Default::default).unwrap()
    }

    fn indexes(point: &Point, groups: &[RaftGroupId]) -> Vec<u64> {
        groups.iter().map(|group| point.ends[group].index).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_append_behind_a_closed_gate_is_not_noted_and_commits_after_the_release() {
        for shards in [1, 3] {
            let (engine, groups) = start_patient(shards).await;
            try_join_all(append(&engine, &groups)).await.unwrap();
            let before = release(&engine, pause(&engine, 1).await).await;

            let taker = pause(&engine, 2).await;
            let mut held = append(&engine, &groups);
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            assert!(held.iter_mut().all(|outcome| outcome.now_or_never().is_none()));
            let during = release(&engine, taker).await;
            assert!(during.is_exact());
            assert_eq!(indexes(&during, &groups), indexes(&before, &groups));

            try_join_all(held).await.unwrap();
            let after = release(&engine, pause(&engine, 3).await).await;
            assert!(groups.iter().all(|group| after.ends[group].index > during.ends[group].index));
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_gate_without_a_release_expires_and_proves_nothing() {
        let engine = testing::start_sharded(3).await;
        let groups = engine.create_topic(8).await;
        let taker = pause(&engine, 1).await;
        try_join_all(append(&engine, &groups)).await.unwrap();
        assert!(!release(&engine, taker).await.is_exact());

        pause(&engine, 2).await;
        engine.driver.stop().await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_shard_that_misses_the_end_of_a_pause_notes_the_next_one() {
        let (engine, groups) = start_patient(3).await;
        let first = pause(&engine, 1).await;
        while engine.driver.mailbox(2).core.lock().unwrap().as_ref().unwrap().held_since.is_none() {
            tokio::task::yield_now().await;
        }

        let second = {
            let _asleep = engine.driver.mailbox(2).core.lock().unwrap();
            let _ = release(&engine, first).now_or_never();
            pause(&engine, 2).now_or_never().unwrap()
        };
        let held = append(&engine, &groups);
        let late = engine.driver.ask_gate(engine.view.broker, CallId(0), Request::Release(None));
        assert!(late.await.is_none(), "the release of another pause opens nothing");

        assert!(release(&engine, second).await.is_exact());
        try_join_all(held).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_core_that_has_stopped_refuses_requests() {
        let driver = testing::start().await.driver;
        driver.stop().await.unwrap();
        assert_eq!(driver.inspect(|_| ()).await.unwrap_err().kind, ErrorKind::Stopping);
    }
}
