//! The routes of dead letters.

use super::*;
use crate::subscribe::dead_history::{self, BCC, CC, ROUTING_KEY, join_keys};
use crate::subscribe::dispatcher::Update;
use crate::subscribe::response::Content;
use crate::subscribe::{Settle, Settlement};
use weir_core::delivery::Outstanding;
use weir_core::machine::metadata::security::RuleAction;
use weir_core::machine::metadata::state::{BacklogQuota, Binding, ExchangeSpec};

impl Rig {
    /// The first message that a queue has taken.
    async fn first(&self, queue: &str) -> Record {
        let view = &self.broker.engine.view;
        let log = view.partition(view.metadata().group_of(&full(queue), 0).unwrap()).unwrap();
        records::decode(&log.read(0, 1).await.unwrap()[0].data).unwrap().remove(0)
    }

    /// Returns the dead letter at an offset of a queue to the queue from which it came.
    async fn redrive(&self, queue: &str, offset: u64) -> Result<(), ErrorKind> {
        self.redrive_as(&Session::default(), queue, offset).await
    }

    async fn redrive_as(&self, by: &Session, queue: &str, offset: u64) -> Result<(), ErrorKind> {
        let place = self.permit(by, queue)?;
        self.broker
            .subscriptions
            .redrive(&place, offset)
            .await
            .map(drop)
            .map_err(|error| error.kind)
    }

    /// Settles the messages that a queue delivers now, and returns their number.
    pub(super) async fn settle_all(&self, queue: &str, how: &Settlement) -> usize {
        self.settle_each(queue, |_| how.clone()).await
    }

    async fn settle_each(&self, queue: &str, how: impl Fn(u64) -> Settlement) -> usize {
        let (consumer, mut inlet) = self.attach(&Session::default(), queue).await.unwrap();
        let outstanding = Some(Outstanding { messages: 100, bytes: 0 });
        consumer.update(Update { outstanding, ..Default::default() }).await;

        let mut items = Vec::new();
        while let Ok(sent) = tokio::time::timeout(Duration::from_secs(1), inlet.recv()).await {
            let Content::Messages(all) = sent.unwrap().unwrap().response.content else { continue };
            items.extend(all.iter().map(|m| Settle {
                offset: m.offset,
                lease: m.lease,
                how: how(m.offset),
            }));
        }

        let place = self.permit(&Session::default(), queue).unwrap();
        let outcomes = self.broker.subscriptions.settle(&place, items).await.unwrap();
        consumer.detach().await;
        outcomes.len()
    }
}

fn refuse_beyond(spec: &mut QueueSpec, messages: u64) {
    spec.subscription.backlog_quota =
        Some(BacklogQuota { messages, bytes: 0, refuse_publish: true });
}

#[test]
fn full_queues_that_pass_dead_letters_to_each_other_keep_delivering() {
    let rejects = Settlement::reject("no");
    let fails = Settlement::Nack { delay_ms: Some(0) };
    for (how, is_durable) in [(&rejects, true), (&rejects, false), (&fails, true)] {
        run(1, async |rig| {
            for (name, other, ttl_ms) in [("work", "retry", 0), ("retry", "work", 5_000)] {
                let adjust = |spec: &mut QueueSpec| {
                    expire_to(spec, "", Some(other));
                    refuse_beyond(spec, 3);
                    spec.subscription.message_ttl_ms = ttl_ms;
                    spec.subscription.deliveries_max = 1;
                    spec.is_durable = is_durable;
                };
                rig.declare(name, adjust).await;
            }
            for _ in 0..2 {
                rig.publish("work", &vec![Record::default(); 3]).await.unwrap();
                assert_eq!(rig.settle_all("work", how).await, 3);
                sleep(500).await;
            }

            for round in 0..5 {
                sleep(10_000).await;
                assert!(rig.settle_all("work", how).await > 0, "round {round} of {how:?}");
            }
        });
    }
}

#[test]
fn a_queue_whose_dead_letters_wait_takes_twice_its_bound_but_only_from_bounded_queues() {
    run(1, async |rig| {
        rig.declare("last", |spec| refuse_beyond(spec, 1)).await;
        let middle = |spec: &mut QueueSpec| {
            expire_to(spec, "", Some("last"));
            refuse_beyond(spec, 3);
        };
        rig.declare("middle", middle).await;
        rig.declare("unbounded", |spec| expire_to(spec, "", Some("middle"))).await;
        let first = |spec: &mut QueueSpec| {
            expire_to(spec, "", Some("middle"));
            refuse_beyond(spec, 100);
        };
        rig.declare("first", first).await;
        rig.publish("last", &[Record::default()]).await.unwrap();
        rig.publish("middle", &vec![Record::default(); 3]).await.unwrap();
        sleep(1_000).await;
        assert_eq!(rig.publish("middle", &[Record::default()]).await, Err(ErrorKind::BacklogFull));

        for (source, taken) in [("unbounded", 3), ("first", 6)] {
            rig.publish(source, &vec![Record::default(); 20]).await.unwrap();
            sleep(60_000).await;
            assert_eq!(rig.taken("middle"), Some(taken));
        }
    });
}

#[test]
fn a_dead_letter_is_routed_by_all_its_keys_unless_its_queue_replaces_them() {
    for (key, copies) in [(None, 1), (Some("main"), 0)] {
        run(1, async |rig| {
            let targets = ["main", "open", "blind"];
            for name in targets {
                rig.declare(name, |_| ()).await;
            }
            rig.declare("q", |spec| expire_to(spec, "", key)).await;

            let open = ["", "a\tb", "open"].map(String::from);
            let mut record = Record::default();
            record.set_header(ROUTING_KEY, "main");
            record.set_header(CC, join_keys(&open));
            record.set_header(BCC, join_keys(&["blind".into(), "open".into()]));
            rig.publish("q", &[record]).await.unwrap();
            sleep(1_000).await;

            assert_eq!(targets.map(|name| rig.taken(name).unwrap()), [1, copies, copies]);
            assert_eq!(dead_history::of(&rig.first("main").await)[0].copies, open);
        });
    }
}

#[test]
fn a_delaying_exchange_delays_a_dead_letter() {
    run(1, async |rig| {
        rig.declare("due", |_| ()).await;
        rig.declare("q", |spec| expire_to(spec, "default/later", Some(""))).await;
        let queues = &rig.broker.queues;
        let spec = ExchangeSpec { delays: true, ..Default::default() };
        queues.declare_exchange(&Session::default(), "default/later", spec).await.unwrap();
        let binding =
            Binding { source: full("later"), destination: full("due"), ..Default::default() };
        queues.change_binding(&Session::default(), binding, true).await.unwrap();

        let delayed = |delay: &'static str| Record {
            headers: vec![("x-delay".into(), Some(delay.into()))],
            ..Default::default()
        };
        rig.publish("q", &["10000", "-10000", "soon"].map(delayed)).await.unwrap();
        sleep(9_000).await;
        assert_eq!(rig.taken("due"), Some(2));
        sleep(5_000).await;
        assert_eq!(rig.taken("due"), Some(3));
    });
}

#[test]
fn a_dead_letter_that_a_client_publishes_again_is_not_taken_for_a_cycle() {
    run(1, async |rig| {
        rig.declare("dead", |_| ()).await;
        rig.declare("q", |spec| expire_to(spec, "", Some("dead"))).await;
        rig.publish("q", &[Record::default()]).await.unwrap();
        sleep(1_000).await;

        rig.publish("q", &[rig.first("dead").await]).await.unwrap();
        sleep(1_000).await;
        assert_eq!(rig.taken("dead"), Some(2));
    });
}

#[test]
fn limits_alone_do_not_lead_a_dead_letter_back_into_a_queue() {
    run(1, async |rig| {
        rig.declare("a", |spec| expire_to(spec, "", Some("b"))).await;
        rig.declare("b", |spec| expire_to(spec, "", Some("a"))).await;

        rig.publish("a", &[Record::default()]).await.unwrap();
        sleep(2_000).await;
        assert_eq!((rig.taken("a"), rig.taken("b")), (Some(1), Some(1)));
    });
}

#[test]
fn only_a_queue_of_jms_keeps_its_dead_letters_until_their_queue_exists() {
    for is_of_jms in [false, true] {
        run(1, async |rig| {
            let adjust = |spec: &mut QueueSpec| {
                expire_to(spec, "", Some("DLQ"));
                let arguments = [("x-queue-type", "quorum"), ("x-delivery-limit", "6")];
                spec.queue.arguments.extend(arguments.map(|(n, v)| (n.into(), v.into())));
                spec.queue.priority_max = if is_of_jms { 9 } else { 0 };
            };
            rig.declare("q", adjust).await;
            rig.publish("q", &[Record::default()]).await.unwrap();
            sleep(10_000).await;

            rig.declare("DLQ", |_| ()).await;
            sleep(1_000).await;
            assert_eq!(rig.taken("DLQ"), Some(is_of_jms.into()));
        });
    }
}

#[test]
fn a_dead_letter_names_the_exchanges_before_its_first_and_its_last_move() {
    run(1, async |rig| {
        rig.declare("dead", |_| ()).await;
        let adjust = |spec: &mut QueueSpec| expire_to(spec, "", Some("dead"));
        rig.declare("q", adjust).await;
        let mut record = Record::default();
        record.set_header(dead_history::HISTORY, "q\texpired\t1\t0\ttrue\tfirst\tkey\t\n");
        record.set_header(dead_history::EXCHANGE, "last");
        rig.publish("q", &[record]).await.unwrap();
        sleep(1_000).await;

        let letter = rig.first("dead").await;
        assert_eq!(dead_history::of(&letter)[0].exchange, "first");
        assert_eq!(letter.header(dead_history::LAST_EXCHANGE).unwrap(), "last");
    });
}

#[test]
fn dead_letters_of_one_moment_keep_their_order_after_a_message_between_them_was_moved() {
    run(1, async |rig| {
        rig.declare("target", |_| ()).await;
        let adjust = |spec: &mut QueueSpec| {
            expire_to(spec, "", Some("target"));
            spec.subscription.message_ttl_ms = 0;
        };
        rig.declare("q", adjust).await;

        let record =
            |value: &'static str| Record { value: Some(value.into()), ..Default::default() };
        rig.publish("q", &["a", "b", "c"].map(record)).await.unwrap();

        let (reject, again) = (Settlement::reject("no"), Settlement::Nack { delay_ms: Some(0) });
        rig.settle_each("q", |offset| if offset == 1 { reject.clone() } else { again.clone() })
            .await;
        sleep(1_000).await;
        assert_eq!(rig.settle_all("q", &reject).await, 2);
        sleep(1_000).await;

        let view = &rig.broker.engine.view;
        let log = view.partition(view.metadata().group_of(&full("target"), 0).unwrap()).unwrap();
        let mut moved = Vec::new();
        for offset in 0..3 {
            let batch = &log.read(offset, 1).await.unwrap()[0];
            moved.push(records::decode(&batch.data).unwrap().remove(0).value.unwrap());
        }
        assert_eq!(moved, ["b", "a", "c"]);
    });
}

fn reject_to_dlq(spec: &mut QueueSpec) {
    let key = Some("DLQ".to_owned());
    spec.queue.dead_letters = Some(DeadLetterExchange { exchange: String::new(), key });
}

/// A message with the headers of a dead letter of queue `q`.
fn letter_with_key(key: &'static str) -> Record {
    let mut letter = Record::default();
    letter.set_header("weir-dead-subscription", full("q"));
    letter.set_header("weir-dead-topic", full("q"));
    letter.set_header(ROUTING_KEY, key);
    letter
}

#[test]
fn a_redrive_moves_one_dead_letter_out_of_its_queue_once() {
    run(1, async |rig| {
        rig.declare("DLQ", |_| ()).await;
        rig.declare("q", reject_to_dlq).await;
        let letters = [Record::default(), letter_with_key("DLQ"), letter_with_key("DLQ")];
        rig.publish("DLQ", &letters).await.unwrap();

        assert_eq!(rig.redrive("DLQ", 0).await, Err(ErrorKind::NotADeadLetter));
        for _ in 0..2 {
            rig.redrive("DLQ", 2).await.unwrap();
        }
        assert_eq!(rig.settle_all("q", &Settlement::Ack).await, 1);
        assert_eq!(rig.settle_all("DLQ", &Settlement::Ack).await, 2);
    });
}

#[test]
fn a_redrive_leaves_what_a_queue_has_not_sent_there_or_would_drop() {
    for (holder, key, selector, refusal) in [
        ("other", "DLQ", "", ErrorKind::NotADeadLetter),
        ("other", "other", "", ErrorKind::NotADeadLetter),
        ("DLQ", "DLQ", "color = 'red'", ErrorKind::Invalid),
    ] {
        run(1, async |rig| {
            let adjust = |spec: &mut QueueSpec| {
                reject_to_dlq(spec);
                spec.subscription.selector = selector.to_owned();
            };
            rig.declare("DLQ", |_| ()).await;
            rig.declare("other", |_| ()).await;
            rig.declare("q", adjust).await;
            rig.publish(holder, &[letter_with_key(key)]).await.unwrap();

            assert_eq!(rig.redrive(holder, 0).await, Err(refusal));
            assert_eq!(rig.taken("q"), Some(0));
            assert_eq!(rig.settle_all(holder, &Settlement::Ack).await, 1);
        });
    }
}

#[test]
fn a_redrive_leaves_what_a_filter_or_routing_keys_may_drop() {
    for (filter, pattern, outcome) in [
        ("key == 'a'", "#", Err(ErrorKind::Invalid)),
        ("", "DLQ", Err(ErrorKind::Invalid)),
        ("", "eu.*", Ok(())),
    ] {
        run(1, async |rig| {
            let adjust = |spec: &mut QueueSpec| {
                reject_to_dlq(spec);
                spec.subscription.filter = filter.to_owned();
                spec.subscription.routing_keys = vec![pattern.to_owned()];
            };
            rig.declare("DLQ", |_| ()).await;
            rig.declare("q", adjust).await;

            let mut letter = letter_with_key("DLQ");
            letter.set_header(dead_history::HISTORY, "q\trejected\t1\t0\ttrue\tx\teu.a\t\n");
            rig.publish("DLQ", &[letter]).await.unwrap();

            assert_eq!(rig.redrive("DLQ", 0).await, outcome);
            let returned = usize::from(outcome.is_ok());
            assert_eq!(rig.settle_all("q", &Settlement::Ack).await, returned);
            assert_eq!(rig.settle_all("DLQ", &Settlement::Ack).await, 1 - returned);
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_from_a_queue_needs_each_of_its_grants() {
    let engine = testing::start_enforcing().await;
    let broker = Broker::new(engine.clone());
    let rig = Rig { ownership: broker.queues.open().unwrap(), broker };
    rig.declare("DLQ", |_| ()).await;
    rig.declare("q", reject_to_dlq).await;
    rig.publish("DLQ", &[letter_with_key("DLQ")]).await.unwrap();

    let client = testing::client();
    let needed =
        [(RuleAction::Consume, "DLQ"), (RuleAction::Publish, "q"), (RuleAction::Seek, "q")];
    for missing in needed {
        let others = Vec::from_iter(needed.into_iter().filter(|grant| *grant != missing));
        engine.grant(&others).await;
        assert_eq!(rig.redrive_as(&client, "DLQ", 0).await, Err(ErrorKind::Denied), "{missing:?}");
        assert_eq!(rig.taken("q"), Some(0));
    }

    engine.grant(&needed).await;
    rig.redrive_as(&client, "DLQ", 0).await.unwrap();
    assert_eq!(rig.taken("q"), Some(1));
}
