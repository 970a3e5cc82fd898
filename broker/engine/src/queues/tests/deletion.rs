//! Deletions on conditions, and the dead letters that a queue owes when it ends.

use super::*;
use crate::schedule;
use crate::subscribe::dead_history;
use std::collections::BTreeSet;
use weir_core::ids::SubscriptionId;
use weir_core::machine::metadata::command::{BeginClosing, CommandKind};
use weir_core::machine::metadata::state::{BacklogQuota, Binding, ExchangeSpec};
use weir_security::Action;

fn bound_to_one(spec: &mut QueueSpec) {
    spec.subscription.backlog_quota =
        Some(BacklogQuota { messages: 1, bytes: 0, refuse_publish: true });
}

impl Rig {
    async fn delete(&self, queue: &FoundQueue, conditions: Conditions) -> Result<(), ErrorKind> {
        let deleted = self.broker.queues.delete_if(&Session::default(), queue, conditions).await;
        deleted.map_err(|error| error.kind)
    }

    /// Declares `q`, whose messages expire at once to the queue `target`.
    async fn declare_expiring(&self, is_temporary: bool) -> FoundQueue {
        let adjust = |spec: &mut QueueSpec| {
            expire_to(spec, "", Some("target"));
            spec.is_temporary = is_temporary;
        };
        self.declare("q", adjust).await
    }

    /// Takes the leader from a queue, and returns a function that gives it back.
    fn depose(&self, queue: &str) -> impl FnOnce() {
        let view = &self.broker.engine.view;
        let group = view.metadata().group_of(&full(queue), 0).unwrap();
        let term = view.partition(group).unwrap().serving().unwrap();
        view.set_leader(group, None, None);
        move || view.set_leader(group, Some((term, view.broker)), Some(term))
    }

    async fn consume(&self, queue: &str) -> Option<impl Sized + use<>> {
        self.attach(&Session::default(), queue).await.ok()
    }
}

#[test]
fn of_a_publish_and_a_deletion_if_empty_exactly_one_succeeds() {
    let race = |delay_ms| {
        run(delay_ms, async |rig| {
            let queue = rig.declare("q", |_| ()).await;
            let publish = async {
                sleep(delay_ms).await;
                rig.publish("q", &[Record::default()]).await
            };
            let delete = rig.delete(&queue, Conditions { if_empty: true, ..Default::default() });
            let (published, deleted) = tokio::join!(publish, delete);

            assert_eq!(deleted.err(), published.ok().map(|_| ErrorKind::Conflict), "{delay_ms} ms");
            sleep(50).await;
            assert_eq!(rig.publish("q", &[Record::default()]).await.is_ok(), deleted.is_err());
            deleted.is_ok()
        })
    };
    assert_eq!(BTreeSet::from_iter((0..60).map(race)).len(), 2, "each wins at times");
}

#[test]
fn of_a_delayed_publish_and_a_deletion_if_empty_at_most_one_succeeds() {
    let if_empty = Conditions { if_empty: true, ..Default::default() };
    let race = |has_log: bool, delay_ms| {
        run(delay_ms, async |rig| {
            let queue = rig.declare("q", |_| ()).await;
            let session = Session::default();
            let schedule = |due_ms| {
                let messages = vec![(Record::default(), due_ms)];
                rig.broker.schedules.add(&session, "default/q", 0, 0, messages, None)
            };
            if has_log {
                let topic_id = queue.subscription.topic_id;
                schedule::log::prepare(&rig.broker.engine, "default/q", topic_id).await.unwrap();
                sleep(1_000).await;
            }

            let publish = async {
                sleep(delay_ms).await;
                schedule(rig.broker.engine.view.stamp_ms() + 60_000).await.is_ok()
            };
            let (is_published, deleted) = tokio::join!(publish, rig.delete(&queue, if_empty));
            assert_eq!(deleted.err(), is_published.then_some(ErrorKind::Conflict), "{delay_ms} ms");
            if is_published {
                schedule(0).await.unwrap();
            }
            is_published
        })
    };
    for has_log in [false, true] {
        let winners = BTreeSet::from_iter((0..60).map(|delay_ms| race(has_log, delay_ms)));
        assert_eq!(winners.len(), 2, "each wins at times");
    }
}

#[test]
fn an_auto_delete_queue_is_not_deleted_under_a_consumer_that_has_just_attached() {
    let race = |delay_ms| {
        run(delay_ms, async |rig| {
            let queue = rig.declare("q", |spec| spec.queue.auto_delete = true).await;
            drop(rig.consume("q").await.unwrap());
            let consume = async {
                sleep(delay_ms).await;
                rig.consume("q").await
            };
            let (consumer, outcome) =
                tokio::join!(consume, rig.broker.queues.delete_unused(&queue));

            outcome.unwrap();
            assert_eq!(consumer.is_some(), rig.taken("q").is_some(), "{delay_ms} ms");
            consumer.is_some()
        })
    };
    assert_eq!(BTreeSet::from_iter((0..60).map(race)).len(), 2, "each wins at times");
}

#[test]
fn a_queue_expires_only_after_its_dead_letters_are_stored() {
    run(1, async |rig| {
        let slow = |spec: &mut QueueSpec| {
            bound_to_one(spec);
            spec.subscription.message_ttl_ms = 2_000;
        };
        rig.declare("target", slow).await;
        let delay = |spec: &mut QueueSpec| {
            expire_to(spec, "", Some("target"));
            spec.subscription.expire_after_ms = 1_000;
        };
        rig.declare("delay", delay).await;

        rig.publish("delay", &vec![Record::default(); 10]).await.unwrap();
        sleep(60_000).await;
        assert_eq!((rig.taken("delay"), rig.taken("target")), (None, Some(10)));
    });
}

#[test]
fn a_deletion_moves_the_dead_letters_first() {
    for is_temporary in [false, true] {
        run(1, async |rig| {
            rig.declare("target", |_| ()).await;
            let queue = rig.declare_expiring(is_temporary).await;

            rig.publish("q", &vec![Record::default(); 50]).await.unwrap();
            assert_eq!(rig.delete(&queue, Conditions::default()).await, Ok(()));
            assert_eq!((rig.taken("q"), rig.taken("target")), (None, Some(50)));
        });
    }
}

#[test]
fn a_lasting_queue_is_not_deleted_while_a_target_refuses_its_dead_letters() {
    run(1, async |rig| {
        let target = rig.declare("target", bound_to_one).await;
        let queue = rig.declare_expiring(false).await;
        rig.publish("q", &vec![Record::default(); 3]).await.unwrap();

        let delete = || rig.delete(&queue, Conditions::default());
        let refused = Err(ErrorKind::Invalid);
        assert_eq!(tokio::join!(delete(), delete()), (refused, refused));
        assert!(rig.taken("q").is_some());

        rig.delete(&target, Conditions::default()).await.unwrap();
        assert_eq!((delete().await, rig.taken("q")), (Ok(()), None));
    });
}

#[test]
fn the_dead_letters_of_a_temporary_queue_wait_at_a_full_target() {
    run(1, async |rig| {
        let slow = |spec: &mut QueueSpec| {
            bound_to_one(spec);
            spec.subscription.message_ttl_ms = 100_000;
        };
        rig.declare("target", slow).await;
        let queue = rig.declare_expiring(true).await;
        rig.publish("q", &vec![Record::default(); 3]).await.unwrap();

        assert_eq!(rig.delete(&queue, Conditions::default()).await, Ok(()));
        sleep(10_000).await;
        assert_eq!((rig.taken("q"), rig.taken("target")), (None, Some(1)));

        sleep(400_000).await;
        assert_eq!(rig.taken("target"), Some(3));
    });
}

#[test]
fn dead_letters_wait_at_their_only_target_also_if_a_reader_has_bound_it() {
    run(1, async |rig| {
        let slow = |spec: &mut QueueSpec| {
            bound_to_one(spec);
            spec.subscription.message_ttl_ms = 100_000;
        };
        rig.declare("target", slow).await;
        let adjust = |spec: &mut QueueSpec| {
            expire_to(spec, "default/dead", Some(""));
            spec.is_temporary = true;
        };
        let queue = rig.declare("q", adjust).await;

        let (queues, session) = (&rig.broker.queues, Session::default());
        queues.declare_exchange(&session, "default/dead", ExchangeSpec::default()).await.unwrap();
        let binding =
            Binding { source: full("dead"), destination: full("target"), ..Default::default() };
        rig.broker.engine.propose(CommandKind::BindAsReader(binding)).await.unwrap();
        rig.publish("q", &vec![Record::default(); 3]).await.unwrap();

        assert_eq!(rig.delete(&queue, Conditions::default()).await, Ok(()));
        assert_eq!((rig.taken("q"), rig.taken("target")), (None, Some(1)));
        sleep(400_000).await;
        assert_eq!(rig.taken("target"), Some(3));
    });
}

#[test]
fn a_dead_letter_that_waits_at_one_target_is_not_stored_there_again_for_another() {
    run(1, async |rig| {
        let slow = |spec: &mut QueueSpec| {
            bound_to_one(spec);
            spec.subscription.message_ttl_ms = 2_000;
        };
        rig.declare("target", slow).await;
        rig.declare("other", |_| ()).await;
        let adjust = |spec: &mut QueueSpec| {
            expire_to(spec, "", None);
            spec.is_temporary = true;
        };
        let queue = rig.declare("q", adjust).await;

        let elect = rig.depose("other");
        rig.publish("target", &[Record::default()]).await.unwrap();
        let mut record = Record::default();
        record.set_header(dead_history::ROUTING_KEY, "target");
        record.set_header(dead_history::CC, "\tother");
        rig.publish("q", &[record]).await.unwrap();

        let election = async {
            sleep(4_000).await;
            elect();
        };
        let (deleted, ()) = tokio::join!(rig.delete(&queue, Conditions::default()), election);
        sleep(60_000).await;
        assert_eq!((deleted, rig.taken("target"), rig.taken("other")), (Ok(()), Some(2), Some(1)));
    });
}

#[test]
fn a_temporary_queue_keeps_its_dead_letters_while_their_target_has_no_leader() {
    #[derive(Clone, Copy, Debug)]
    enum End {
        Deleted,
        Closed,
        Dropped,
    }

    for end in [End::Deleted, End::Closed, End::Dropped] {
        run(1, async |rig| {
            let (queues, session) = (&rig.broker.queues, Session::default());
            rig.declare("target", |_| ()).await;
            let owner = Rig { broker: rig.broker.clone(), ownership: queues.open().unwrap() };
            let queue = owner.declare_expiring(true).await;

            let elect = rig.depose("target");
            rig.publish("q", &vec![Record::default(); 3]).await.unwrap();
            sleep(100).await;
            let _consumer = rig.attach(&queue.session, "q").await.unwrap();
            let group = rig.broker.engine.view.metadata().group_of("default/q", 0).unwrap();
            let key = (group, SubscriptionId(queue.subscription.id));
            sleep(1_000).await;
            assert_eq!(rig.broker.engine.consumer_counts.consumers(key), 1);

            match end {
                End::Deleted => owner.delete(&queue, Conditions::default()).await.unwrap(),
                End::Closed => queues.release(owner.ownership).await,
                End::Dropped => drop(owner),
            }
            sleep(200_000).await;
            let found = queues.find(&session, &rig.ownership, Action::Describe, "default/q").await;
            assert!(found.unwrap().is_none(), "{end:?}");
            assert_eq!(rig.broker.engine.consumer_counts.consumers(key), 0, "{end:?}");
            let mut again = QueueSpec::default();
            again.subscription.topic = full("q");
            let refused = queues.declare(&session, &rig.ownership, again).await.unwrap_err();
            assert_eq!(refused.kind, ErrorKind::Locked, "{end:?}");

            elect();
            sleep(60_000).await;
            assert_eq!((rig.taken("q"), rig.taken("target")), (None, Some(3)), "{end:?}");
        });
    }
}

#[test]
fn no_lookup_discards_the_dead_letters_of_an_ended_queue_whose_broker_is_silent() {
    run(1, async |rig| {
        let (queues, session) = (&rig.broker.queues, Session::default());
        rig.declare("target", |_| ()).await;
        let mut ownership = queues.open().unwrap();
        ownership.owner.broker = 99;
        let owner = Rig { broker: rig.broker.clone(), ownership };
        owner.declare_expiring(true).await;

        let elect = rig.depose("target");
        rig.publish("q", &vec![Record::default(); 3]).await.unwrap();
        queues.release(owner.ownership).await;
        let found = queues.find(&session, &rig.ownership, Action::Describe, "default/q").await;
        assert!(found.unwrap().is_none());

        elect();
        sleep(60_000).await;
        assert_eq!(rig.taken("target"), Some(3));
    });
}

#[test]
fn an_exchange_that_ends_with_a_temporary_queue_first_routes_its_dead_letters() {
    run(1, async |rig| {
        let (queues, session) = (&rig.broker.queues, Session::default());
        rig.declare("target", |_| ()).await;
        let adjust = |spec: &mut QueueSpec| {
            expire_to(spec, "default/x", Some("unbound"));
            spec.is_temporary = true;
        };
        let queue = rig.declare("q", adjust).await;

        let alternate = full("amq.fanout");
        let spec = ExchangeSpec { alternate, auto_delete: true, ..Default::default() };
        queues.declare_exchange(&session, "default/x", spec).await.unwrap();
        for (source, to) in [("x", "q"), ("amq.fanout", "target")] {
            let binding =
                Binding { source: full(source), destination: full(to), ..Default::default() };
            queues.set_binding(&session, &rig.ownership, binding, true).await.unwrap();
        }

        rig.publish("q", &vec![Record::default(); 200]).await.unwrap();
        assert_eq!(rig.delete(&queue, Conditions::default()).await, Ok(()));
        assert_eq!(rig.taken("target"), Some(200));
        assert!(rig.broker.engine.view.metadata().routes.kind_of("default/x").is_none());
    });
}

#[test]
fn a_queue_with_dead_letters_is_not_deleted_without_its_leader() {
    run(1, async |rig| {
        let queue = rig.declare_expiring(false).await;
        let _elect = rig.depose("q");

        assert_eq!(rig.delete(&queue, Conditions::default()).await, Err(ErrorKind::NoAnswer));
        assert!(rig.taken("q").is_some());
    });
}

#[test]
fn a_queue_that_keeps_making_dead_letters_is_deleted_and_loses_none() {
    for (is_temporary, backlog) in [(false, 0), (false, 3_000), (true, 3_000)] {
        run(1, async |rig| {
            rig.declare("target", |_| ()).await;
            let queue = rig.declare_expiring(is_temporary).await;
            for _ in 0..backlog / 1_000 {
                rig.publish("q", &vec![Record::default(); 1_000]).await.unwrap();
            }

            let mut confirmed = backlog;
            let publish = async {
                while rig.taken("q").is_some() {
                    confirmed += u64::from(rig.publish("q", &[Record::default()]).await.is_ok());
                    sleep(1).await;
                }
            };
            let delete = async {
                sleep(100).await;
                rig.delete(&queue, Conditions::default()).await.unwrap();
            };
            tokio::join!(publish, delete);
            assert_eq!(rig.taken("target"), Some(confirmed));
        });
    }
}

#[test]
fn an_attempt_that_a_leader_never_answers_ends_and_frees_its_queue() {
    run(1, async |rig| {
        let id = rig.declare("q", |_| ()).await.subscription.id;
        let engine = &rig.broker.engine;
        let groups = vec![engine.view.metadata().topics["default/q"].groups[0], u64::MAX];
        let begin = BeginClosing { name: full("q"), id, groups, ..Default::default() };
        engine.propose(CommandKind::BeginClosing(begin)).await.unwrap();

        sleep(2_000).await;
        assert!(rig.consume("q").await.is_none());
        assert_eq!(rig.publish("q", &[Record::default()]).await, Err(ErrorKind::Restoring));

        sleep(2_000).await;
        assert!(rig.consume("q").await.is_some());
        assert_eq!(rig.publish("q", &[Record::default()]).await, Ok(0));
    });
}
