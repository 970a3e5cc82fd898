//! Changes of a subscription while it is delivered, in simulated time.

use super::leases::{attempts, received};
use super::*;
use crate::subscribe::response::Content;
use weir_core::machine::metadata::state::BacklogQuota;

const IN_AN_HOUR: Settlement = Settlement::Nack { delay_ms: Some(3_600_000) };

fn keyed(number: u64) -> Record {
    Record { key: Some(number.to_string().into()), ..Default::default() }
}

#[test]
fn leases_delays_and_streams_outlast_a_change_of_any_field_but_the_mode() {
    let changes: [fn(&mut SubscriptionSpec); 14] = [
        |s| s.messages_per_second = 1_000,
        |s| s.ack_deadline_ms = 1,
        |s| s.backoff_min_ms = 1,
        |s| s.in_flight_max = 1,
        |s| s.in_flight_consumer_max = 1,
        |s| s.deliveries_max = 5,
        |s| s.dead_letter_topic = "default/dead".into(),
        |s| s.filter = "key != 'x'".into(),
        |s| s.selector = "JMSXGroupID <> 'x'".into(),
        |s| s.routing_keys = vec!["#".into()],
        |s| s.priorities = true,
        |s| s.message_ttl_ms = 3_600_000,
        |s| s.backlog_quota = Some(BacklogQuota { messages: 3, ..Default::default() }),
        |s| s.expire_after_ms = 3_600_000,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        run(&Arc::default(), 1, async |rig| {
            rig.subscribe("s", |_| ()).await;
            rig.publish(3, keyed).await.unwrap();
            let (_consumer, mut inlet) = rig.attach(9, None).await;
            let held = received(&mut inlet).await;
            assert_eq!(rig.settle(&[(&held[0], IN_AN_HOUR)]).await, [Ok(())]);
            rig.subscribe("s", change).await;
            sleep(500).await;
            assert_eq!(attempts(&rig.pull().await), [], "change {number}");
            assert_eq!(attempts(&received(&mut inlet).await), [], "change {number}");
            let acks = [(&held[1], Settlement::Ack), (&held[2], Settlement::Ack)];
            assert_eq!(rig.settle(&acks).await, [Ok(()), Ok(())], "change {number}");
        });
    }
}

#[test]
fn a_new_filter_applies_to_a_stream_of_whole_batches_and_to_messages_that_were_read_before() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |s| s.mode = Mode::Exclusive.into()).await;
        rig.publish(3, keyed).await.unwrap();
        let (consumer, mut inlet) = rig.open("c", Receives::Batches).await.unwrap();
        consumer.update(Update { credit: 3, ..Default::default() }).await;
        let first = inlet.recv().await.unwrap().unwrap().response.content;
        assert!(matches!(first, Content::Batches { .. }));
        consumer.release(vec![OffsetRange { start: 0, end: 3 }]).await;
        rig.subscribe("s", |s| {
            s.mode = Mode::Exclusive.into();
            s.filter = "key != '1'".into();
        })
        .await;
        sleep(500).await;
        consumer.update(Update { credit: 3, ..Default::default() }).await;
        assert_eq!(attempts(&received(&mut inlet).await), [(0, 1), (2, 1)]);
    });
}

#[test]
fn a_longer_lifetime_applies_to_messages_that_were_read_before() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |s| s.message_ttl_ms = 5_000).await;
        rig.publish(1, keyed).await.unwrap();
        sleep(1_000).await;
        rig.subscribe("s", |s| s.message_ttl_ms = 60_000).await;
        sleep(6_000).await;
        assert_eq!(attempts(&rig.pull().await), [(0, 1)]);
    });
}

#[test]
fn a_message_that_could_not_be_moved_is_delivered_again_once_its_attempts_have_no_limit() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |s| {
            s.deliveries_max = 1;
            s.dead_letter_topic = "default/missing".into();
        })
        .await;
        rig.publish(1, keyed).await.unwrap();
        assert_eq!(rig.settle(&[(&rig.pull().await[0], IN_AN_HOUR)]).await, [Ok(())]);
        sleep(1_000).await;
        rig.subscribe("s", |_| ()).await;
        sleep(500).await;
        assert_eq!(attempts(&rig.pull().await), [(0, 2)]);
    });
}
