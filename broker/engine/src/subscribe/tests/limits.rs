//! Lifetimes of messages, quotas and the expiry of subscriptions, in simulated time.

use super::*;
use crate::Engine;
use crate::subscribe::dead_letter::EXPIRES;
use crate::subscribe::response::Message;
use crate::subscribe::{Permitted, SubscriptionPartition};
use weir_core::machine::channel::StepKind;
use weir_core::machine::metadata::command::{ApplySubscription, CommandKind};
use weir_core::machine::metadata::state::{BacklogQuota, Queue};
use weir_core::machine::partition::cursor::Losses;

/// A broker with the topics `t` and `dead`.
pub(super) struct Rig {
    pub(super) engine: Engine,
    pub(super) subscriptions: Subscriptions,
}

/// Runs a broker from a log time on, and kills it when `life` ends.
pub(super) fn run<T>(store: &Arc<MemStore>, log_ms: u64, life: impl AsyncFnOnce(&Rig) -> T) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let engine = testing::simulate(store.clone(), false, log_ms, Dice(log_ms)).await;
        engine.create_topic(1).await;
        engine.create_topic_named("default/dead", 1).await;
        let subscriptions = Subscriptions::new(engine.clone());
        tokio::spawn(subscriptions.clone().supervise());
        life(&Rig { engine, subscriptions }).await
    })
}

pub(super) async fn sleep(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

pub(super) fn header<'a>(letter: &'a Record, name: &str) -> &'a str {
    str::from_utf8(letter.header(&format!("{PREFIX}{name}")).unwrap()).unwrap()
}

impl Rig {
    /// The topic that `s` reads. A queue has a topic of its own name.
    fn topic(&self) -> &'static str {
        if self.engine.view.metadata().topics.contains_key("default/s") {
            "default/s"
        } else {
            "default/t"
        }
    }

    pub(super) async fn subscribe(&self, name: &str, adjust: impl FnOnce(&mut SubscriptionSpec)) {
        self.subscribe_as(name, None, adjust).await;
    }

    pub(super) async fn subscribe_as(
        &self,
        name: &str,
        queue: Option<Box<Queue>>,
        adjust: impl FnOnce(&mut SubscriptionSpec),
    ) {
        let (topic, mode, name) =
            (self.topic().into(), Mode::Shared.into(), format!("default/{name}"));
        let mut spec =
            SubscriptionSpec { topic, mode, ack_deadline_ms: 10_000, ..Default::default() };
        adjust(&mut spec);
        let change = ApplySubscription { name: name.clone(), spec, queue, ..Default::default() };
        self.engine.propose(CommandKind::ApplySubscription(change)).await.unwrap();
        self.engine.await_positions(&name).await.unwrap();
    }

    pub(super) fn place(&self, name: &str) -> Permitted {
        let place =
            SubscriptionPartition { subscription: format!("default/{name}"), ..Default::default() };
        self.subscriptions.permit(&Session::default(), place).unwrap()
    }

    pub(super) async fn publish(
        &self,
        count: u64,
        record: impl Fn(u64) -> Record,
    ) -> Result<u64, ErrorKind> {
        let batch =
            records::encode(&Vec::from_iter((0..count).map(record)), Compression::None, None);
        forward::append(&self.engine, self.topic(), 0, batch.unwrap(), Limit::Topic)
            .await
            .map_err(|e| e.kind)
    }

    pub(super) async fn pull(&self) -> Vec<Message> {
        let answers = self.engine.budget.answers(Default::default());
        let (place, wait) = (self.place("s"), Duration::from_millis(100));
        let pull = self.subscriptions.pull(&place, "p", 1_000, wait, Default::default(), &answers);
        let (messages, held) = pull.await.unwrap();
        held.into_iter().for_each(|(_, release)| release.cancel());
        messages
    }

    pub(super) async fn pull_offsets(&self) -> Vec<u64> {
        self.pull().await.iter().map(|message| message.offset).collect()
    }

    pub(super) async fn seek(&self) {
        let place = self.place("s").names().clone();
        self.subscriptions.seek(&Session::default(), place, Target::Earliest).await.unwrap();
    }

    /// All records of a topic with their append times.
    pub(super) async fn records(&self, topic: &str) -> Vec<(u64, Record)> {
        let group = self.engine.view.metadata().group_of(&format!("default/{topic}"), 0).unwrap();
        let (partition, mut all) = (self.engine.led_partition(group).await.unwrap(), Vec::new());
        while (all.len() as u64) < partition.tail.high_watermark() {
            for batch in partition.read(all.len() as u64, 1 << 20).await.unwrap() {
                let records = records::decode(&batch.data).unwrap().into_iter();
                all.extend(records.map(|record| (batch.append_time_ms, record)));
            }
        }
        all
    }

    /// Original offsets of all dead letters, which must have this reason.
    pub(super) async fn dead(&self, reason: &str) -> Vec<u64> {
        let letters = self.records("dead").await;
        assert!(
            letters
                .iter()
                .all(|(_, l)| header(l, "reason") == reason && l.header(EXPIRES).is_none())
        );
        let mut offsets = Vec::from_iter(
            letters.iter().map(|(_, l)| header(l, "offset").parse::<u64>().unwrap()),
        );
        offsets.sort_unstable();
        offsets
    }

    /// Backlog and losses of the first subscription of `t`.
    pub(super) async fn status(&self) -> (u64, Losses) {
        let all = self.engine.describe(Default::default()).await;
        let group = &all.iter().find(|status| status.topic == self.topic()).unwrap().group;
        (
            self.engine.backlog(group, &group.cursors[0]).await.unwrap().messages,
            group.cursors[0].losses,
        )
    }

    fn dropped(&self, reason: &str) -> u64 {
        self.engine.metrics.backlogs.dropped.with_label_values(&["default/s", reason]).get()
    }

    fn exists(&self) -> bool {
        self.engine.view.metadata().subscriptions.contains_key("default/s")
    }
}

pub(super) fn empty(_: u64) -> Record {
    Record::default()
}

fn large(_: u64) -> Record {
    Record { value: Some(vec![0; 100_000].into()), ..Default::default() }
}

pub(super) fn quota(messages: u64, bytes: u64, refuse_publish: bool) -> Option<BacklogQuota> {
    Some(BacklogQuota { messages, bytes, refuse_publish })
}

#[test]
fn without_consumers_each_expired_message_is_moved_once_and_in_time_although_the_broker_is_killed()
{
    let store = Arc::default();
    let killed_ms = run(&store, 1, async |rig| {
        rig.subscribe("s", |s| {
            (s.message_ttl_ms, s.dead_letter_topic) = (5_000, "default/dead".into())
        })
        .await;
        for _ in 0..20 {
            rig.publish(500, empty).await.unwrap();
            sleep(100).await;
        }
        while rig.status().await.0 > 7_700 {
            sleep(1).await;
        }
        rig.engine.view.now().log_ms
    });
    run(&store, killed_ms, async |rig| {
        sleep(5_000).await;
        assert_eq!(rig.dead("expired").await, Vec::from_iter(0..10_000));
        assert_eq!(rig.status().await, (0, Losses { expired: 10_000, overflowed: 0 }));
        let published = rig.records("t").await;
        for (moved_ms, letter) in rig.records("dead").await {
            let age_ms =
                moved_ms - published[header(&letter, "offset").parse::<usize>().unwrap()].0;
            assert!((5_000..=6_000).contains(&age_ms), "moved after {age_ms} simulated ms");
        }
    });
}

/// The core would refuse the control record with the losses, and with it all acknowledgements.
#[test]
fn before_its_feature_level_no_message_expires_by_its_header() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |_| ()).await;
        let headers = vec![(EXPIRES.into(), Some("1".into()))];
        assert_eq!(rig.pull_offsets().await, [0; 0]);
        let mut older = rig.engine.view.metadata().state().as_ref().clone();
        older.feature_level = 3;
        rig.engine.view.set_metadata(Arc::new(older.into()), false, true);
        rig.publish(1, |_| Record { headers: headers.clone(), ..empty(0) }).await.unwrap();
        assert_eq!(rig.pull_offsets().await, [0]);
    });
}

#[test]
fn a_message_expires_by_its_header_in_every_mode_but_not_while_it_is_leased() {
    for mode in [Mode::Exclusive, Mode::Failover, Mode::Shared, Mode::KeyShared] {
        run(&Arc::default(), 1, async |rig| {
            rig.subscribe("s", |s| {
                (s.mode, s.dead_letter_topic) = (mode.into(), "default/dead".into())
            })
            .await;
            let expiry =
                |at: u64| (EXPIRES.into(), Some(["1", "5000", "soon"][at as usize].into()));
            rig.publish(3, |at| Record { headers: vec![expiry(at)], ..empty(0) }).await.unwrap();
            assert_eq!(rig.pull_offsets().await, [1, 2]);
            sleep(8_000).await;
            assert_eq!(rig.dead("expired").await, [0]);
            sleep(3_000).await;
            assert_eq!(rig.pull_offsets().await, [2]);
            sleep(500).await;
            assert_eq!(rig.dead("expired").await, [0, 1]);
        });
    }
}

#[test]
fn a_full_backlog_loses_its_oldest_messages_except_leased_ones() {
    for (dead, dropped) in [("", 90), ("default/dead", 0)] {
        let store = Arc::default();
        run(&store, 1, async |rig| {
            rig.subscribe("s", |s| {
                (s.backlog_quota, s.dead_letter_topic) = (quota(10, 0, false), dead.into())
            })
            .await;
            rig.publish(2, empty).await.unwrap();
            assert_eq!(rig.pull_offsets().await, [0, 1]);
            rig.publish(98, empty).await.unwrap();
            assert_eq!(rig.pull_offsets().await, Vec::from_iter(92..100));
            sleep(500).await;
            assert_eq!(rig.dropped("maxlen"), dropped);
            assert_eq!(rig.dead("maxlen").await, Vec::from_iter(2 + dropped..92));
        });
        run(&store, 9_000, async |rig| {
            rig.publish(50, empty).await.unwrap();
            sleep(1_000).await;
            assert_eq!(rig.status().await, (10, Losses { expired: 0, overflowed: 140 }));
        });
    }
}

#[test]
fn a_quota_counts_only_selected_messages_but_all_bytes_of_the_log() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |s| {
            (s.backlog_quota, s.filter) = (quota(5, 1 << 20, false), "key == '0'".into())
        })
        .await;
        rig.publish(100, |at| Record { key: Some((at % 20).to_string().into()), ..empty(0) })
            .await
            .unwrap();
        sleep(1_000).await;
        assert_eq!(rig.status().await, (5, Losses::default()));
        for _ in 0..20 {
            rig.publish(10, large).await.unwrap();
        }
        sleep(1_000).await;
        assert_eq!(rig.status().await, (0, Losses { expired: 0, overflowed: 5 }));
    });
}

#[test]
fn messages_that_a_filter_skips_displace_none_of_a_large_backlog() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |s| {
            (s.backlog_quota, s.selector) = (quota(21_000, 0, false), "a IS NULL".into())
        })
        .await;
        rig.publish(20_000, empty).await.unwrap();
        let skipped = |_| Record { headers: vec![("a".into(), Some("b".into()))], ..empty(0) };
        rig.publish(21_000, skipped).await.unwrap();
        sleep(2_000).await;
        assert_eq!(rig.status().await, (20_000, Losses::default()));

        rig.publish(1_500, empty).await.unwrap();
        sleep(2_000).await;
        assert_eq!(rig.status().await, (21_000, Losses { expired: 0, overflowed: 500 }));
    });
}

#[test]
fn a_full_backlog_refuses_publishes_until_messages_are_acknowledged() {
    for limit in [quota(10, 0, true), quota(0, 1 << 20, true)] {
        let store = Arc::default();
        run(&store, 1, async |rig| {
            rig.subscribe("other", |_| ()).await;
            rig.subscribe("s", |spec| spec.backlog_quota = limit).await;
            // all are proposed before the first one is committed
            let outcomes = futures::future::join_all((0..8).map(|_| rig.publish(2, large))).await;
            assert_eq!(outcomes[5..], [Err(ErrorKind::BacklogFull); 3]);
            assert_eq!(rig.records("t").await.len(), 10);
        });
        run(&store, 9_000, async |rig| {
            assert_eq!(rig.publish(1, large).await, Err(ErrorKind::BacklogFull));
            assert_eq!(rig.pull_offsets().await[0], 0);
            let ack = Settlement::Ack.of([OffsetRange::one(0)]);
            rig.subscriptions.settle_ranges(&rig.place("s"), ack).await.unwrap();
            assert_eq!(rig.publish(1, large).await, Ok(10));
            assert_eq!(rig.publish(1, large).await, Err(ErrorKind::BacklogFull));
        });
    }
}

#[test]
fn dead_letters_wait_for_a_full_backlog_and_do_not_circle() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |s| {
            (s.message_ttl_ms, s.dead_letter_topic) = (1, "default/dead".into())
        })
        .await;
        rig.subscribe("back", |s| {
            (s.topic, s.dead_letter_topic) = ("default/dead".into(), "default/t".into());
            (s.message_ttl_ms, s.backlog_quota) = (3_000, quota(2, 0, true));
        })
        .await;
        rig.publish(3, empty).await.unwrap();
        sleep(2_000).await;
        assert_eq!((rig.dead("expired").await.len(), rig.status().await.0), (2, 1));
        sleep(20_000).await;
        assert_eq!((rig.dead("expired").await, rig.dropped("expired")), (vec![0, 1, 2], 3));
    });
}

#[test]
fn a_subscription_is_deleted_only_after_its_time_without_consumers_and_seeks() {
    let store = Arc::default();
    let killed_ms = run(&store, 1, async |rig| {
        rig.subscribe("s", |s| (s.expire_after_ms, s.backlog_quota) = (10_000, quota(3, 0, true)))
            .await;
        rig.publish(3, empty).await.unwrap();
        let stream = rig.attach(0, None).await;
        sleep(25_000).await;
        drop(stream);
        sleep(9_900).await;
        rig.seek().await;
        sleep(5_000).await;
        rig.engine.view.now().log_ms
    });
    run(&store, killed_ms, async |rig| {
        sleep(9_500).await; // a broker cannot know how long it was stopped
        assert_eq!(rig.publish(1, empty).await, Err(ErrorKind::BacklogFull));
        sleep(2_500).await;
        assert_eq!((rig.exists(), rig.dropped("unused")), (false, 3));
        assert_eq!(rig.publish(1, empty).await, Ok(3));
    });
}

#[test]
fn a_pattern_does_not_expire_while_it_has_no_topic() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |s| (s.expire_after_ms, s.topic) = (10_000, "default/later.*".into()))
            .await;
        sleep(60_000).await;
        assert!(rig.exists());
        rig.engine.create_topic_named("default/later.a", 1).await;
        sleep(60_000).await;
        assert!(!rig.exists());
    });
}

#[test]
fn after_an_outage_consumers_have_time_to_return() {
    let store = Arc::default();
    run(&store, 1, async |rig| {
        rig.subscribe("s", |spec| spec.expire_after_ms = 100_000).await;
        sleep(1_000).await;
    });
    run(&store, 9_000_000, async |rig| {
        sleep(95_000).await;
        rig.pull().await;
        sleep(20_000).await;
        assert!(rig.exists());
    });
}

#[test]
fn a_consumer_of_whole_batches_receives_no_expired_message() {
    for codec in [Compression::None, Compression::Zstd] {
        run(&Arc::default(), 1_000, async |rig| {
            rig.subscribe("s", |spec| spec.mode = Mode::Exclusive.into()).await;
            let expired = Record { headers: vec![(EXPIRES.into(), Some("1".into()))], ..empty(0) };
            let batch = records::encode(&[empty(0), expired, empty(2)], codec, None).unwrap();
            forward::append(&rig.engine, "default/t", 0, batch, Limit::Topic).await.unwrap();

            let (consumer, mut inlet) = rig.open("c", Receives::Batches).await.unwrap();
            consumer.update(Update { credit: 10, ..Default::default() }).await;
            assert_eq!(leases::attempts(&leases::received(&mut inlet).await), [(0, 1), (2, 1)]);
            assert_eq!(rig.dropped("expired"), 1);
        });
    }
}

#[test]
fn the_next_leader_delivers_no_message_that_is_a_dead_letter_already() {
    let store = Arc::default();
    run(&store, 1, async |rig| {
        rig.subscribe("s", |spec| {
            spec.backlog_quota = quota(1, 0, false);
            spec.dead_letter_topic = "default/dead".into();
        })
        .await;
        rig.publish(1, empty).await.unwrap();
        assert_eq!(rig.pull_offsets().await, [0]);

        rig.publish(1, empty).await.unwrap();
        while rig.records("dead").await.is_empty() {
            sleep(1).await;
        }
    });
    run(&store, 9_000, async |rig| {
        assert_eq!(rig.pull_offsets().await, [0]);
        sleep(1_000).await;
        assert_eq!(rig.dead("maxlen").await, [1]);
    });
}

#[test]
fn a_dead_letter_does_not_overtake_its_cause() {
    for start_ms in 1..=20 {
        let store = Arc::<MemStore>::default();
        run(&store, start_ms, async |rig| {
            rig.subscribe("s", |spec| {
                spec.deliveries_max = 1;
                spec.dead_letter_topic = "default/dead".into();
            })
            .await;
            let (consumer, mut inlet) = rig.open("c", Receives::Messages).await.unwrap();
            for _ in 0..3 {
                rig.publish(1, empty).await.unwrap();
                consumer.update(credit()).await;
                inlet.recv().await.unwrap().unwrap();
            }

            // The last failure is written only after the acknowledgement before it.
            let fail = || Settlement::Nack { delay_ms: Some(0) };
            let steps = [(fail(), 0, 100), (Settlement::Ack, 1, 1), (fail(), 2, 0)];
            for (settlement, offset, pause_ms) in steps {
                let settlements = settlement.of([OffsetRange::one(offset)]);
                consumer.update(Update { settlements, ..Default::default() }).await;
                sleep(pause_ms).await;
            }
            while rig.records("dead").await.len() < 2 {
                sleep(1).await;
            }
        });

        store.crash(0);
        run(&store, 60_000, async |rig| assert_eq!(rig.pull_offsets().await, [0u64; 0]));
    }
}

/// Returns a store whose next leader accepts a transaction of producer 7.
fn enlisted() -> Arc<MemStore> {
    let store = Arc::default();
    run(&store, 1, async |rig| rig.take_step(StepKind::Join, 7, false).await);
    store
}

/// Begins a transaction of producer 7 with one batch.
async fn begin_transaction(rig: &Rig, all: &[Record]) {
    const ATTRIBUTES_AT: usize = 22;
    const TRANSACTIONAL: u8 = 0x10;
    let stamp = records::Stamp { id: 7, epoch: 0, sequence: 0 };
    let mut batch = records::encode(all, Compression::None, Some(stamp)).unwrap().to_vec();
    batch[ATTRIBUTES_AT] |= TRANSACTIONAL;
    records::seal(&mut batch);

    forward::append(&rig.engine, "default/t", 0, batch.into(), Limit::Topic).await.unwrap();
}

#[test]
fn a_lifetime_starts_when_an_open_transaction_ends_also_for_the_next_leader() {
    let store = enlisted();
    let committed_ms = run(&store, 9_000, async |rig| {
        rig.subscribe("s", |spec| spec.message_ttl_ms = 10_000).await;
        begin_transaction(rig, &[empty(0)]).await;
        rig.publish(1, empty).await.unwrap();
        sleep(30_000).await;
        rig.take_step(StepKind::End, 7, true).await;
        rig.engine.view.now().log_ms
    });
    run(&store, committed_ms, async |rig| {
        sleep(5_000).await;
        assert_eq!(rig.status().await, (2, Losses::default()));
        sleep(6_000).await;
        assert_eq!(rig.status().await, (0, Losses { expired: 2, overflowed: 0 }));
    });
}

#[test]
fn open_and_aborted_batches_displace_no_message() {
    for limit in [quota(4, 0, false), quota(0, 500_000, false)] {
        run(&enlisted(), 9_000, async |rig| {
            rig.subscribe("s", |spec| spec.backlog_quota = limit).await;
            rig.publish(3, empty).await.unwrap();
            begin_transaction(rig, &vec![large(0); 9]).await;
            sleep(1_000).await;
            rig.take_step(StepKind::End, 7, false).await;
            sleep(1_000).await;
            assert_eq!(rig.pull_offsets().await, [0, 1, 2]);
        });
    }
}
