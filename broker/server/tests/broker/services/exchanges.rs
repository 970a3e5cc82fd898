//! Publishing to an exchange.

use crate::node::available;
use crate::small_clients::{Stubs, call, reason, shared};
use crate::trio::Trio;
use weir_proto::v1::{self, exchanges_client::ExchangesClient};
use weir_records::Record;

#[tokio::test(flavor = "multi_thread")]
async fn each_selected_topic_stores_one_copy_through_any_broker() {
    let trio = Trio::open().await;
    let first = Stubs(trio.channel(0).await);
    let mut exchanges = ExchangesClient::new(first.0.clone());
    let spec = v1::ExchangeSpec {
        r#type: v1::ExchangeType::Topic.into(),
        delays: true,
        ..Default::default()
    };
    call!(exchanges, apply_exchange(ApplyExchangeRequest { name: "events", spec: spec })).unwrap();
    for (topic, key) in [("t", "order.*"), ("paid", "*.paid"), ("other", "user.#")] {
        trio.topic_with(topic, 1, 1).await;
        call!(exchanges, bind(Binding { source: "events", destination: topic, key: key })).unwrap();
    }
    trio.subscribe("s", shared("t")).await;

    let paid = || v1::PublishToExchangeRequest {
        exchange: "events".into(),
        routing_key: "order.paid".into(),
        message: Some(v1::Message::default()),
        ..Default::default()
    };
    let publish = async |broker, change: fn(&mut v1::PublishToExchangeRequest)| {
        let mut request = paid();
        change(&mut request);
        let mut stub = Stubs(trio.channel(broker).await).publisher();
        stub.publish_to_exchange(request).await.map(|response| response.into_inner().copies)
    };
    for broker in 0..3 {
        assert_eq!(publish(broker, |request| request.message_id = "1".into()).await.unwrap(), 2);
        assert_eq!(
            publish(broker, |request| request.routing_key = "fee.paid".into()).await.unwrap(),
            1
        );
    }

    let delayed = publish(1, |request| {
        let delay = v1::Header { name: "x-delay".into(), value: Some("3600000".into()) };
        request.message.as_mut().unwrap().headers.push(delay);
    });
    assert_eq!(delayed.await.unwrap(), 2);
    let dropped = publish(1, |request| {
        request.routing_key.clear();
        request.allow_unroutable = true;
    });
    assert_eq!(dropped.await.unwrap(), 0);
    let large = publish(1, |request| {
        request.message.as_mut().unwrap().value = Some(vec![0; 2 << 20].into())
    });
    assert_eq!(reason(large.await), "TOO_LARGE");
    assert_eq!(reason(publish(1, |request| request.routing_key.clear()).await), "NOT_FOUND");
    assert_eq!(reason(publish(1, |request| request.exchange.push('x')).await), "NOT_FOUND");

    for (topic, stored) in [("t", 1), ("paid", 4), ("other", 0)] {
        assert_eq!(first.end(topic, 0).await, stored, "{topic}");
    }
    let copy = Record::from(first.pull(1).await.remove(0).message.unwrap());
    assert_eq!(copy.header("weir-routing-key").unwrap(), "order.paid");
    assert_eq!(copy.header("weir-exchange").unwrap(), "events");
    trio.stop().await;
}
