//! The routes of dead letters.

use super::*;
use crate::subscribe::dead_history::{self, BCC, CC, ROUTING_KEY, join_keys};
use weir_core::machine::metadata::state::{Binding, ExchangeSpec};

impl Rig {
    /// The first message that a queue has taken.
    async fn first(&self, queue: &str) -> Record {
        let view = &self.broker.engine.view;
        let log = view.partition(view.metadata().group_of(&full(queue), 0).unwrap()).unwrap();
        records::decode(&log.read(0, 1).await.unwrap()[0].data).unwrap().remove(0)
    }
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
