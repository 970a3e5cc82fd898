//! The consumers of queues at a broker that has lost the others.

use super::{all_protocols, amqp10, stomp, zmtp};
use crate::amqp;
use crate::trio::Trio;
use weir_proto::v1;

const CAUSE: &str = "no contact with a majority";

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_a_majority_closes_the_connections_of_its_consumers() {
    let mut trio = Trio::start(all_protocols()).await;
    trio.topic("t", 1).await;
    let mode = v1::SubscriptionMode::Shared.into();
    trio.subscribe("t", v1::SubscriptionSpec { topic: "t".into(), mode, ..Default::default() })
        .await;

    let broker = &trio.brokers[0];
    let mut amqp = amqp::connect(broker).await;
    amqp.declare_temporary("own").await.unwrap();
    amqp.consume("t", 1).await.unwrap();
    let amqp10 = amqp10::attach(broker, "t").await;
    let stomp = stomp::attach(broker, "t").await;
    let zmtp = zmtp::connect(broker, "t", b"PULL").await;

    trio.stop_broker(2).await;
    trio.stop_broker(1).await;

    let (amqp, amqp10, stomp, _) =
        tokio::join!(amqp.next(), amqp10.read_to_end(), stomp.read_to_end(), zmtp.read_to_end());
    let closed = amqp.expect_err("no message was published");
    assert!(closed.0 == 541 && closed.1.contains(CAUSE), "{closed:?}");
    for last_frames in [amqp10, stomp] {
        let text = String::from_utf8_lossy(&last_frames);
        assert!(text.contains(CAUSE), "{text}");
    }
    trio.stop().await;
}
