//! Bounds of queues, and what their next leader knows, in simulated time.

use super::leases::received;
use super::limits::{Rig, empty, quota};
use super::*;
use crate::subscribe::outlet::Inlet;
use crate::subscribe::response::Content;
use crate::subscribe::{Consumer, Standing};
use weir_core::machine::metadata::state::Queue;

impl Rig {
    async fn consume(&self, name: &str, is_alone: bool) -> Result<(Consumer, Inlet), ErrorKind> {
        let answers = self.engine.budget.answers(Default::default());
        let standing = Standing { is_alone, ..Default::default() };
        let place = self.place("s");
        let attach =
            self.subscriptions.attach_as(standing, &place, name, Receives::Messages, &answers);
        let (consumer, inlet) = attach.await.map_err(|error| error.kind)?;
        consumer.update(credit()).await;
        Ok((consumer, inlet))
    }

    async fn declare(&self, queue: Queue, adjust: impl FnOnce(&mut SubscriptionSpec)) {
        self.engine.create_topic_named("default/s", 1).await;
        self.subscribe_as("s", Some(Box::new(queue)), adjust).await;
    }
}

async fn offsets(inlet: &mut Inlet) -> Vec<u64> {
    received(inlet).await.iter().map(|message| message.offset).collect()
}

#[test]
fn a_burst_overflows_only_after_a_waiting_consumer_is_served() {
    for dead_letter_topic in ["", "default/dead"] {
        for (prefetch, burst) in [(250, 150), (5, 100), (3_000, 2_500)] {
            run(&Arc::default(), 1, async |rig| {
                rig.declare(Queue::default(), |spec| {
                    spec.backlog_quota = quota(10, 0, false);
                    spec.dead_letter_topic = dead_letter_topic.into();
                    spec.in_flight_max = 5_000;
                })
                .await;
                let (_consumer, mut inlet) = rig.attach(prefetch, None).await;
                sleep(100).await;

                rig.publish(burst, empty).await.unwrap();
                assert_eq!(offsets(&mut inlet).await, Vec::from_iter(0..prefetch.min(burst)));
                sleep(1_000).await;
                assert_eq!(rig.status().await.1.overflowed, burst.saturating_sub(prefetch + 10));
            });
        }
    }
}

#[test]
fn a_deposed_leader_delivers_nothing_before_its_next_tick() {
    run(&Arc::default(), 1, async |rig| {
        rig.declare(Queue::default(), |_| ()).await;
        let (consumer, mut inlet) = rig.consume("c", false).await.unwrap();
        rig.publish(2, empty).await.unwrap();
        assert_eq!(offsets(&mut inlet).await, [0]);
        // After a tick, the credit does not cause another one.
        consumer.update(Update::default()).await;
        sleep(1).await;

        let view = &rig.engine.view;
        view.set_leader(view.metadata().group_of("default/s", 0).unwrap(), None, None);
        consumer.update(credit()).await;
        while let Ok(sent) = inlet.recv().await.unwrap() {
            assert!(!matches!(sent.response.content, Content::Messages(_)));
        }
    });
}

#[test]
fn a_consumer_that_reads_nothing_does_not_lift_the_bound() {
    run(&Arc::default(), 1, async |rig| {
        rig.declare(Queue::default(), |spec| spec.backlog_quota = quota(10, 0, false)).await;
        let (_consumer, mut inlet) = rig.attach(500, None).await;
        for _ in 0..100 {
            rig.publish(1, empty).await.unwrap();
            sleep(5).await;
        }
        sleep(2_000).await;

        let delivered = offsets(&mut inlet).await;
        assert_eq!(
            delivered,
            Vec::from_iter((0..8).chain(90..100)),
            "8 responses fill a connection"
        );
    });
}

#[test]
fn a_new_leader_removes_no_message_that_a_consumer_reclaims() {
    let store = Arc::default();
    run(&store, 1, async |rig| {
        rig.declare(Queue::default(), |spec| {
            spec.backlog_quota = quota(1, 0, false);
            spec.message_ttl_ms = 2_000;
        })
        .await;
        let (_consumer, mut inlet) = rig.attach(5, None).await;
        sleep(100).await;
        rig.publish(5, empty).await.unwrap();
        assert_eq!(offsets(&mut inlet).await.len(), 5);
    });
    run(&store, 9_000, async |rig| {
        let (consumer, _inlet) = rig.attach(0, None).await;
        sleep(100).await;
        let reclaims = vec![OffsetRange { start: 0, end: 5 }];
        consumer.update(Update { reclaims, ..Default::default() }).await;

        sleep(2_000).await;
        assert_eq!(rig.status().await, (5, Default::default()));
    });
}

#[test]
fn only_the_crash_of_a_leader_that_has_delivered_flags_undelivered_messages() {
    let cases = [(0, false, [false; 3]), (1, true, [true, false, false]), (1, false, [true; 3])];
    for (prefetch, hands_over, expected) in cases {
        let store = Arc::default();
        run(&store, 1, async |rig| {
            rig.declare(Queue::default(), |_| ()).await;
            rig.publish(3, empty).await.unwrap();
            let (_consumer, mut inlet) = rig.attach(prefetch, None).await;
            assert_eq!(offsets(&mut inlet).await.len() as u64, prefetch);

            if hands_over {
                // the only broker can begin a transfer only to itself
                let metadata = rig.engine.view.metadata();
                let group = metadata.group_of("default/s", 0).unwrap();
                let broker = metadata.assignment(group).unwrap().replicas[0].broker;
                rig.engine.driver.transfer_leadership(group, weir_core::ids::BrokerId(broker));
                sleep(500).await;
            }
        });
        run(&store, 9_000, async |rig| {
            let (_consumer, mut inlet) = rig.attach(3, None).await;
            sleep(1_000).await;
            let messages = received(&mut inlet).await;
            assert_eq!(Vec::from_iter(messages.iter().map(|m| m.is_redelivered)), expected);
            assert_eq!(Vec::from_iter(messages.iter().map(|m| m.is_in_doubt)), expected);
        });
    }
}

#[test]
fn the_active_consumer_keeps_its_role_under_the_next_leader_if_it_returns() {
    for is_alone in [false, true] {
        let store = Arc::default();
        run(&store, 1, async |rig| {
            let queue = Queue { single_active_consumer: !is_alone, ..Default::default() };
            rig.declare(queue, |_| ()).await;
            let _active = rig.consume("active", is_alone).await.unwrap();
            sleep(100).await;
        });
        run(&store, 9_000, async |rig| {
            let (rival, active) = tokio::join!(rig.consume("rival", is_alone), async {
                sleep(1_000).await;
                rig.consume("active", is_alone).await
            });
            let (_active, mut inlet) = active.unwrap();
            assert_eq!(rival.as_ref().err(), is_alone.then_some(&ErrorKind::Exclusive));

            rig.publish(2, empty).await.unwrap();
            assert_eq!(offsets(&mut inlet).await, [0]);
        });
        run(&store, 20_000, async |rig| {
            let (_rival, mut inlet) = rig.consume("rival", is_alone).await.unwrap();
            assert_eq!(offsets(&mut inlet).await, [0]);
        });
    }
}

#[test]
fn the_consumer_of_an_ordered_subscription_keeps_its_role_against_a_rival() {
    for (mode, refusal) in [(Mode::Failover, None), (Mode::Exclusive, Some(&ErrorKind::Exclusive))]
    {
        let store = Arc::default();
        run(&store, 1, async |rig| {
            rig.subscribe("s", |spec| spec.mode = mode.into()).await;
            let _active = rig.consume("active", false).await.unwrap();
            let rival = rig.consume("rival", false).await;
            assert_eq!(rival.as_ref().err(), refusal);
            sleep(500).await;
        });
        run(&store, 9_000, async |rig| {
            let (rival, active) = tokio::join!(rig.consume("rival", false), async {
                sleep(1_000).await;
                rig.consume("active", false).await
            });
            let (_active, mut inlet) = active.unwrap();
            assert_eq!(rival.as_ref().err(), refusal);

            rig.publish(1, empty).await.unwrap();
            assert_eq!(offsets(&mut inlet).await, [0]);
        });
    }
}

#[test]
fn the_next_leader_does_not_wait_for_a_consumer_that_had_no_rival() {
    let store = Arc::default();
    run(&store, 1, async |rig| {
        rig.subscribe("s", |spec| spec.mode = Mode::Exclusive.into()).await;
        let _lone = rig.consume("lone", false).await.unwrap();
        sleep(500).await;
    });
    run(&store, 9_000, async |rig| {
        let (replacement, lone) = tokio::join!(rig.consume("replacement", false), async {
            sleep(1_000).await;
            rig.consume("lone", false).await
        });
        assert_eq!((replacement.is_ok(), lone.err()), (true, Some(ErrorKind::Exclusive)));
    });
}
