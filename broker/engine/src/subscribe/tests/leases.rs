//! Exact leases, their durations and flow control, in simulated time.

use super::limits::{Rig, header};
use super::*;
use crate::runtime::driver::Leadership;
use crate::subscribe::dispatcher::ToReserve;
use crate::subscribe::outlet::Inlet;
use crate::subscribe::response::{Content, Message};
use crate::subscribe::{Consumer, Settle};
use weir_core::delivery::{Lease, Outstanding};
use weir_core::entry::Control;
use weir_core::machine::channel::{Step, StepKind, TakenStep};

const NOT_LEASED: Result<(), ErrorKind> = Err(ErrorKind::NotLeased);
const EXPIRED: Result<(), ErrorKind> = Err(ErrorKind::AckIdExpired);

impl Rig {
    /// Writes the step of a coordinator into the log of `t`.
    pub(super) async fn take_step(&self, kind: StepKind, key: u64, commits: bool) {
        let group = self.engine.view.metadata().group_of("default/t", 0).unwrap();
        let term = self.engine.led_partition(group).await.unwrap().serving().unwrap();
        let step = Step { kind: kind.into(), key, commits, ..Default::default() };
        let step = Some(Box::new(TakenStep { source: 0, step }));
        let control = Control { step, dates_visibility: true, ..Default::default() };
        self.engine.driver.control(Leadership { group, term }, control).await.unwrap();
    }

    pub(super) async fn settle(
        &self,
        items: &[(&Message, Settlement)],
    ) -> Vec<Result<(), ErrorKind>> {
        let items =
            items.iter().cloned().map(|(m, how)| Settle { offset: m.offset, lease: m.lease, how });
        let outcomes = self.subscriptions.settle(&self.place("s"), items.collect()).await.unwrap();
        outcomes.into_iter().map(|outcome| outcome.map_err(|error| error.kind)).collect()
    }

    pub(super) async fn open(
        &self,
        name: &str,
        receives: Receives,
    ) -> Result<(Consumer, Inlet), ErrorKind> {
        let answers = self.engine.budget.answers(Default::default());
        let attached = self.subscriptions.attach(&self.place("s"), name, receives, &answers).await;
        attached.map_err(|error| error.kind)
    }

    pub(super) async fn attach(&self, messages: u64, lease: Option<Lease>) -> (Consumer, Inlet) {
        let stream = self.open("c", Receives::Messages).await.unwrap();
        let outstanding = Some(Outstanding { messages, bytes: 0 });
        stream.0.update(Update { outstanding, lease, ..Default::default() }).await;
        stream
    }
}

/// Everything that a stream delivers now.
pub(super) async fn received(inlet: &mut Inlet) -> Vec<Message> {
    let mut all = Vec::new();
    while let Ok(sent) = tokio::time::timeout(Duration::from_millis(100), inlet.recv()).await {
        let Content::Messages(messages) = sent.unwrap().unwrap().response.content else { continue };
        all.extend(messages);
    }
    all
}

pub(super) fn attempts(messages: &[Message]) -> Vec<(u64, u32)> {
    messages.iter().map(|message| (message.offset, message.delivery_attempt)).collect()
}

#[test]
fn a_settlement_is_accepted_only_for_exactly_its_lease() {
    let store = Arc::default();
    let before = run(&store, 1, async |rig| {
        rig.subscribe("s", |_| ()).await;
        rig.publish(3, |_| Record::default()).await.unwrap();
        let first = rig.pull().await;
        let extend = Settlement::Extend { deadline_ms: 60_000 };
        let items =
            [(&first[0], Settlement::Release), (&first[0], Settlement::Ack), (&first[1], extend)];
        assert_eq!(rig.settle(&items).await, [Ok(()), EXPIRED, Ok(())]);
        sleep(11_000).await;
        assert_eq!(attempts(&rig.pull().await), [(0, 1), (2, 2)]);
        let acks = [0, 1, 2].map(|at| (&first[at], Settlement::Ack));
        assert_eq!(rig.settle(&acks).await, [EXPIRED, Ok(()), EXPIRED]);
        rig.seek().await;
        let again = rig.pull().await;
        assert_eq!(rig.settle(&acks).await, [EXPIRED; 3], "leases from before the seek");
        again
    });
    run(&store, 20_000, async |rig| {
        let after = rig.pull().await;
        let acks = [(&before[0], Settlement::Ack), (&after[0], Settlement::Ack)];
        assert_eq!(rig.settle(&acks).await, [EXPIRED, Ok(())]);
    });
}

#[test]
fn a_late_acknowledgement_is_accepted_until_a_seek() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |_| ()).await;
        rig.publish(3, |_| Record::default()).await.unwrap();
        let first = rig.pull().await;
        let late = [0, 1, 2].map(|at| (&first[at], Settlement::LateAck));
        sleep(11_000).await;
        assert_eq!(rig.settle(&late[..1]).await, [Ok(())], "while it waits");
        assert_eq!(attempts(&rig.pull().await), [(1, 2), (2, 2)]);
        assert_eq!(rig.settle(&late[..2]).await, [EXPIRED, Ok(())], "during its next lease");
        sleep(12_000).await;
        assert_eq!(attempts(&rig.pull().await), [(2, 3)]);
        rig.seek().await;
        assert_eq!(rig.pull().await.len(), 3);
        assert_eq!(rig.settle(&late).await, [EXPIRED; 3]);
    });
}

#[test]
fn consumers_stay_within_their_limits_and_a_cancelled_one_returns_its_messages_uncounted() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |_| ()).await;
        rig.publish(30, |_| Record::default()).await.unwrap();
        let (_one, mut to_one) = rig.attach(1, None).await;
        let held = received(&mut to_one).await;
        assert_eq!(attempts(&held), [(0, 1)]);
        let (mut ten, mut to_ten) = rig.attach(10, None).await;
        let (paused, mut to_paused) = rig.attach(0, None).await;
        assert_eq!(
            (received(&mut to_ten).await.len(), received(&mut to_paused).await.len()),
            (10, 0)
        );
        ten.clean = true;
        drop(ten);
        assert_eq!(rig.settle(&[(&held[0], Settlement::Ack)]).await, [Ok(())]);
        assert_eq!(attempts(&received(&mut to_one).await), [(1, 1)]);
        let outstanding = Some(Outstanding { messages: u64::MAX, bytes: 0 });
        paused.update(Update { outstanding, ..Default::default() }).await;
        assert_eq!(
            attempts(&received(&mut to_paused).await),
            Vec::from_iter((2..30).map(|at| (at, 1)))
        );
    });
}

#[test]
fn a_lease_lasts_while_its_consumer_is_attached_or_outlasts_it_as_requested() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |_| ()).await;
        let (_stuck, mut inlet) =
            rig.attach(9, Some(Lease::WhileAttached { max_ms: 30_000 })).await;
        for offset in 0..2 {
            rig.engine.publish_value("x").await;
            assert_eq!(attempts(&received(&mut inlet).await), [(offset, 1)]);
            sleep(20_000).await;
        }
        let error = inlet.recv().await.unwrap().err().unwrap();
        assert_eq!(error.kind, ErrorKind::LeaseTooLong);
        assert!(error.message.contains("s was held too long"), "{error}");
        let (lost, mut inlet) = rig.attach(9, Some(Lease::Lasting { ms: 30_000 })).await;
        let held = received(&mut inlet).await;
        assert_eq!(attempts(&held), [(0, 2), (1, 1)], "only the old lease has failed");
        drop((lost, inlet));
        sleep(20_000).await;
        assert_eq!(rig.settle(&[(&held[0], Settlement::Ack)]).await, [Ok(())]);
    });
}

#[test]
fn a_rejection_survives_a_failover_and_becomes_one_dead_letter_with_its_text() {
    let store = Arc::default();
    run(&store, 1, async |rig| {
        rig.subscribe("s", |spec| spec.dead_letter_topic = "default/later".into()).await;
        rig.publish(2, |_| Record::default()).await.unwrap();
        let reject = Settlement::Reject { reason: "ü".repeat(200) };
        assert_eq!(rig.settle(&[(&rig.pull().await[0], reject)]).await, [Ok(())]);
    });
    run(&store, 5_000, async |rig| {
        rig.engine.create_topic_named("default/later", 1).await;
        assert_eq!(attempts(&rig.pull().await), [(1, 1)]);
        sleep(1_000).await;
        let [(_, letter)] = &rig.records("later").await[..] else { panic!("not one dead letter") };
        assert_eq!(
            [header(letter, "reason"), header(letter, "detail")],
            ["rejected", &"ü".repeat(127)]
        );
    });
}

/// The core would refuse the control record, and with it all acknowledgements.
#[test]
fn before_its_feature_level_a_rejection_is_refused_and_the_lease_remains() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |_| ()).await;
        rig.engine.publish_value("x").await;
        let held = rig.pull().await;
        let mut older = rig.engine.view.metadata().state().as_ref().clone();
        older.feature_level = 3;
        rig.engine.view.set_metadata(Arc::new(older.into()), false, true);
        let items =
            [(&held[0], Settlement::Reject { reason: String::new() }), (&held[0], Settlement::Ack)];
        assert_eq!(rig.settle(&items).await, [Err(ErrorKind::FeatureNotEnabled), Ok(())]);
    });
}

#[test]
fn a_reservation_waits_for_the_decision_about_an_earlier_message_of_its_key() {
    for (decision, expected) in
        [(Some(true), Ok(())), (Some(false), NOT_LEASED), (None, NOT_LEASED)]
    {
        run(&Arc::default(), 1, async |rig| {
            rig.subscribe("s", |spec| spec.mode = Mode::KeyShared.into()).await;
            rig.publish(2, |_| Record::default()).await.unwrap();
            let (_consumer, mut inlet) = rig.attach(10, None).await;
            assert_eq!(received(&mut inlet).await.len(), 2);

            let found = rig.subscriptions.resolve(&rig.place("s")).unwrap();
            let reserve = |offset| {
                let offsets = vec![OffsetRange::one(offset)];
                let what =
                    ToReserve { source: 0, attempt: offset, offsets, leases: Default::default() };
                rig.subscriptions.reserve(found.group, found.subscription, what)
            };
            reserve(0).await.unwrap();

            let (outcome, ()) = tokio::join!(reserve(1), async {
                sleep(200).await;
                if let Some(commits) = decision {
                    rig.take_step(StepKind::Release, 0, commits).await;
                }
            });
            assert_eq!(outcome.map_err(|error| error.kind), expected);
        });
    }
}
