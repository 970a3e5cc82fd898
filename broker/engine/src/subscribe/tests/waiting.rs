//! Messages that wait for their redelivery, in simulated time.

use super::leases::attempts;
use super::*;

const IN_A_MINUTE: Settlement = Settlement::Nack { delay_ms: Some(60_000) };

#[test]
fn a_delay_outlasts_the_last_consumer() {
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |_| ()).await;
        rig.engine.publish_value("x").await;
        assert_eq!(rig.settle(&[(&rig.pull().await[0], IN_A_MINUTE)]).await, [Ok(())]);
        sleep(50_000).await;
        assert_eq!(attempts(&rig.pull().await), []);
        sleep(10_000).await;
        assert_eq!(attempts(&rig.pull().await), [(0, 2)]);
    });
}

#[test]
fn other_keys_are_delivered_behind_many_messages_of_a_key_that_waits() {
    const HOT: u64 = 25_000;
    run(&Arc::default(), 1, async |rig| {
        rig.subscribe("s", |s| {
            s.mode = Mode::KeyShared.into();
            s.in_flight_max = 100;
        })
        .await;
        let of =
            |key: &'static str| move |_| Record { key: Some(key.into()), ..Default::default() };
        rig.publish(HOT, of("hot")).await.unwrap();
        rig.publish(1, of("other")).await.unwrap();
        assert_eq!(rig.settle(&[(&rig.pull().await[0], IN_A_MINUTE)]).await, [Ok(())]);
        assert_eq!(attempts(&rig.pull().await), [(HOT, 1)]);
    });
}
