//! Publishers that are faster than their partition.

use super::Batch;
use crate::error::{Error, ErrorKind};
use crate::publish::forward::{self, Limit};
use crate::{Broker, Engine, testing};
use futures::FutureExt as _;
use futures::future::join_all;
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;
use weir_core::limits::Limits;
use weir_records::{Compression, Record};
use weir_security::Session;

const BATCH_BYTES: usize = 1_000_000;

fn batch(bytes: usize) -> Batch {
    let record = Record { value: Some(vec![0; bytes].into()), ..Default::default() };
    let data = weir_records::encode(&[record], Compression::None, None).unwrap();
    Batch { topic: "default/t".to_owned(), topic_id: 0, partition: 0, data }
}

/// Batches for one partition that together exceed what the core accepts.
fn flood() -> Vec<Batch> {
    vec![batch(BATCH_BYTES); Limits::default().uncommitted_bytes_max as usize / BATCH_BYTES + 2]
}

async fn start() -> (Engine, Broker) {
    let engine = testing::start().await;
    engine.create_topic(1).await;
    (engine.clone(), Broker::new(engine))
}

/// Keeps the core from committing anything until the result is dropped.
async fn stall(engine: &Engine) -> std::sync::mpsc::Sender<()> {
    let (resume, resumed) = std::sync::mpsc::channel();
    let (stalled, is_stalled) = oneshot::channel();
    let driver = engine.driver.clone();
    let group = engine.find_partition("default/t", 0).unwrap().group;
    std::thread::spawn(move || {
        drop(driver.update_group(group, move |_| stalled.send(()).map(|()| resumed.recv())));
    });
    is_stalled.await.unwrap();
    resume
}

/// Lets a publisher get as far as it can while the core stalls, and expects all batches in order.
async fn is_slowed(engine: &Engine, publisher: impl Future<Output = Vec<Result<u64, Error>>>) {
    let stalled = stall(engine).await;
    let mut publisher = Box::pin(unconstrained(publisher));
    assert!((&mut publisher).now_or_never().is_none());
    let leaves_memory =
        engine.budget.publishes.try_take(engine.budget.publishes.limit() / 2).is_some();
    drop(stalled);
    let offsets: Vec<u64> = publisher.await.into_iter().map(Result::unwrap).collect();
    assert!(offsets.into_iter().eq(0..flood().len() as u64));
    assert!(leaves_memory, "other partitions are not held up");
}

/// Waits for concurrent calls, which have no order.
async fn sorted(
    calls: impl Iterator<Item = impl Future<Output = Result<u64, Error>>>,
) -> Vec<Result<u64, Error>> {
    let mut outcomes = join_all(calls).await;
    outcomes.sort_by_key(|outcome| outcome.as_ref().ok().copied());
    outcomes
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_wait_for_a_partition_that_cannot_keep_up() {
    let (engine, broker) = start().await;
    let publisher = async {
        let session = Session::default();
        let submitted = broker.appender(&session).submit(&session, flood()).await;
        let outcomes = submitted.outcomes().await.into_iter();
        outcomes.map(|outcome| outcome.map(|stored| stored.base_offset)).collect()
    };
    is_slowed(&engine, publisher).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_waits_for_a_partition_that_cannot_keep_up() {
    let (engine, broker) = start().await;
    let publisher = async {
        let (mut producer, mut outcomes) = broker.produce(&Session::default(), Default::default());
        for (id, batch) in (0..).zip(flood()) {
            assert!(producer.submit(id, Ok(batch)).await);
        }
        drop(producer);
        let mut all = Vec::new();
        while let Some((_, outcome)) = outcomes.next().await {
            all.push(outcome);
        }
        all
    };
    is_slowed(&engine, publisher).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_wait_for_a_partition_that_cannot_keep_up() {
    let (engine, broker) = start().await;
    let session = Session::default();
    let call = |batch| broker.publish(&session, batch).map(|done| done.map(|at| at.base_offset));
    is_slowed(&engine, sorted(flood().into_iter().map(call))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_of_brokers_wait_for_a_partition_that_cannot_keep_up() {
    let (engine, _) = start().await;
    let call = |batch: Batch| forward::append(&engine, "default/t", 0, batch.data, Limit::Carried);
    is_slowed(&engine, sorted(flood().into_iter().map(call))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publisher_that_is_slowed_holds_no_memory() {
    let (engine, broker) = start().await;
    let group = engine.find_partition("default/t", 0).unwrap().group;
    engine.view.set_pace(group, Some(1), engine.view.now().mono_ms);
    engine.view.keep_pace(group, 1 << 20).await;
    let session = Session::default();
    let _stalled = stall(&engine).await;
    let mut slowed = Box::pin(unconstrained(broker.publish(&session, batch(1))));
    assert!((&mut slowed).now_or_never().is_none());
    assert!(engine.budget.publishes.try_take(usize::MAX).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_is_slowed_is_refused_if_its_grant_ends_meanwhile() {
    let (engine, broker) = start().await;
    let group = engine.find_partition("default/t", 0).unwrap().group;
    engine.view.set_pace(group, Some(1), engine.view.now().mono_ms);
    engine.view.keep_pace(group, 1 << 20).await;
    let session = testing::client();
    let mut slowed = Box::pin(unconstrained(broker.publish(&session, batch(1))));
    assert!((&mut slowed).now_or_never().is_none());
    engine.access.set_settings(&Default::default()); // enforces grants, and there are none
    engine.policies_in_force().await;
    engine.view.set_pace(group, None, engine.view.now().mono_ms);
    assert_eq!(slowed.await.unwrap_err().kind, ErrorKind::Denied);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_waits_for_memory_does_not_block_the_broker_that_holds_it() {
    let engine = testing::start().await;
    let group = engine.create_topic(1).await[0];
    let _dead_letters = engine.budget.publishes.take(usize::MAX).await;
    let mut client = Box::pin(engine.reserve(group, usize::MAX));
    assert!((&mut client).now_or_never().is_none());
    assert!(engine.reserve_window(group, 1).now_or_never().is_some());
}
