//! Tests of dispatchers together with their consumers.

mod change;
mod filters;
mod leases;
mod limits;
mod queues;
mod read_ahead;
mod simulation;
mod waiting;

use super::dead_letter::PREFIX;
use super::dispatcher::{ToPublish, Update};
use super::seek::Target;
use super::{Receives, Settlement, Subscriptions};
use crate::error::ErrorKind;
use crate::publish::forward::{self, Limit};
use crate::testing::{self, Dice};
use limits::{run, sleep};
use std::sync::Arc;
use std::time::Duration;
use weir_core::delivery::Mode;
use weir_core::machine::metadata::security::RuleAction;
use weir_core::machine::metadata::state::SubscriptionSpec;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_records::{self as records, Compression, Record};
use weir_security::Session;
use weir_store::mem::MemStore;

fn credit() -> Update {
    Update { credit: 1, ..Default::default() }
}

#[test]
fn a_stream_returns_only_messages_that_it_still_holds() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |spec| spec.ack_deadline_ms = 1_000).await;
        rig.engine.publish_value("x").await;
        let (late, mut to_late) = rig.open("late", Receives::Messages).await.unwrap();
        late.update(credit()).await;
        assert!(to_late.recv().await.is_some());
        let (next, mut to_next) = rig.open("next", Receives::Messages).await.unwrap();
        next.update(credit()).await;
        assert!(to_next.recv().await.is_some(), "the lease has expired");
        let settlements = Settlement::Nack { delay_ms: Some(0) }.of([OffsetRange::one(0)]);
        late.update(Update { settlements, ..credit() }).await;
        let again = tokio::time::timeout(Duration::from_millis(500), to_late.recv()).await;
        assert!(again.is_err(), "the next consumer has the message");
    });
}

#[test]
fn a_start_must_be_confirmed_however_long_a_lost_consumer_takes_to_return() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |s| (s.ack_deadline_ms, s.deliveries_max) = (1_000, 1)).await;
        rig.engine.publish_value("x").await;
        for expected in [false, true] {
            let (consumer, mut inlet) = rig.open("c", Receives::Messages).await.unwrap();
            consumer.update(Update { reports_starts: true, ..credit() }).await;
            assert_eq!(inlet.recv().await.unwrap().unwrap().response.confirm_starts, expected);
            consumer.detach().await;
            sleep(60_000).await;
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_permission_to_consume_permits_neither_to_seek_nor_to_publish() {
    let engine = testing::start_enforcing().await;
    engine.grant(&[(RuleAction::Consume, "#")]).await;
    engine.create_topic(1).await;
    let partition = engine.subscribe_shared(600_000).await;
    let header = |name| (format!("{PREFIX}{name}"), Some("default/other".into()));
    let headers = vec![header("topic"), header("subscription")];
    let dead_letters = vec![Record { headers, ..Default::default() }];
    let batch = records::encode(&dead_letters, Compression::None, None).unwrap();
    forward::append(&engine, "default/t", 0, batch, Limit::Topic).await.unwrap();
    let answers = engine.budget.answers(Default::default());
    let (subscriptions, session) = (Subscriptions::new(engine), &testing::client());
    let place = subscriptions.permit(session, partition.clone()).unwrap();
    let (consumer, mut inlet) =
        subscriptions.attach(&place, "c", Receives::Messages, &answers).await.unwrap();
    consumer.update(credit()).await;
    let _delivered = inlet.recv().await.unwrap();
    let result = ToPublish::Result { to: "default/t".into(), records: dead_letters };
    for what in [result, ToPublish::GiveBack] {
        let refused = subscriptions.acknowledge_with_publish(session, &place, 0, what).await;
        assert_eq!(refused.unwrap_err().kind, ErrorKind::Denied);
    }
    let refused = subscriptions.seek(session, partition, Target::Latest).await;
    assert_eq!(refused.unwrap_err().kind, ErrorKind::Denied);
}

/// A former filter would acknowledge messages that the current one selects.
#[test]
fn no_consumer_attaches_while_the_metadata_is_outdated() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |_| ()).await;
        for (is_outdated, refusal) in [(true, Some(ErrorKind::NotReady)), (false, None)] {
            rig.engine.view.set_metadata(rig.engine.view.metadata(), is_outdated, !is_outdated);
            assert_eq!(rig.open("c", Receives::Messages).await.err(), refusal);
        }
    });
}

/// Otherwise a failover could undo what `Subscriber::close` has waited for.
#[tokio::test(flavor = "multi_thread")]
async fn a_closed_stream_ends_only_when_its_acknowledgements_are_in_the_log() {
    let engine = testing::start().await;
    engine.create_topic(1).await;
    let partition = engine.subscribe_shared(600_000).await;
    let answers = engine.budget.answers(Default::default());
    let subscriptions = Subscriptions::new(engine.clone());
    let place = subscriptions.permit(&Session::default(), partition).unwrap();
    for first in (0..100).step_by(2) {
        let (mut consumer, mut inlet) =
            subscriptions.attach(&place, "c", Receives::Messages, &answers).await.unwrap();
        for _ in 0..2 {
            engine.publish_value("x").await;
            consumer.update(credit()).await;
            inlet.recv().await.unwrap().unwrap();
        }
        // the second acknowledgement may have to wait for the write of the first
        for offset in [first, first + 1] {
            let settlements = Settlement::Ack.of([OffsetRange::one(offset)]);
            consumer.update(Update { settlements, ..Default::default() }).await;
            tokio::task::yield_now().await;
        }
        consumer.clean = true;
        consumer.detach().await;
        assert!(inlet.recv().await.is_none());
        let progress = subscriptions.progress(place.session(), place.names().clone());
        assert_eq!(progress.await.unwrap().offset, first + 2);
    }
}
