//! Clients at different brokers, and brokers that stop.

use super::{code, connect, store, trio};
use weir_amqp_client::methods::*;
use weir_amqp_client::{Client, Method, Properties, Value, short};
use weir_harness::{eventually, eventually_is};

#[tokio::test(flavor = "multi_thread")]
async fn every_broker_routes_by_a_declaration_as_soon_as_it_is_answered() {
    let trio = trio().await;
    let mut clients = futures::future::join_all(trio.brokers.iter().map(connect)).await;
    for round in 0..12 {
        let mut requester = connect(&trio.brokers[round % 3]).await;
        let own = requester.declare_temporary("").await.unwrap();
        let responder = &mut clients[(round + 1 + round / 3 % 2) % 3];
        store(responder, &own, "direct").await;
        requester.bind(&own, "amq.topic", &format!("{round}.#")).await.unwrap();
        assert!(
            responder
                .store(("amq.topic", &format!("{round}.a")), Properties::default(), b"bound")
                .await
                .unwrap()
        );
        requester.consume(&own, 0).await.unwrap();
        assert_eq!(requester.next().await.unwrap().body, b"direct");
        assert_eq!(requester.next().await.unwrap().body, b"bound");
    }
    for broker in &trio.brokers {
        let left = async || {
            (broker.view.metadata().topics.len(), broker.view.metadata().routes.bindings().len())
        };
        eventually_is("nothing remains of temporary queues", (0, 0), left).await;
    }
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_direct_reply_reaches_its_requester_through_another_broker() {
    let trio = trio().await;
    let mut requester = connect(&trio.brokers[0]).await;
    let mut responder = connect(&trio.brokers[1]).await;
    responder.declare("requests", &[]).await.unwrap();
    responder.consume("requests", 1).await.unwrap();
    let queue = short("amq.rabbitmq.reply-to");
    requester.call(BasicConsume { queue, no_ack: true, ..Default::default() }).await.unwrap();
    requester
        .publish(("", "requests"), Properties { reply_to: Some(queue), ..Default::default() }, b"")
        .await;
    let request = responder.next().await.unwrap();
    let address = str::from_utf8(request.properties().reply_to.unwrap().bytes()).unwrap();
    store(&mut responder, address, "reply").await;
    assert_eq!(requester.next().await.unwrap().body, b"reply");
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_broker_says_so_and_a_consumer_elsewhere_keeps_its_messages() {
    let mut trio = trio().await;
    connect(&trio.brokers[0]).await.declare("q", &[]).await.unwrap();
    let leader = trio.leader("q", 0).await;
    let mut leaving = connect(&trio.brokers[leader]).await;
    leaving.declare_temporary("own").await.unwrap();
    let mut publisher = connect(&trio.brokers[(leader + 1) % 3]).await;
    let mut consumer = connect(&trio.brokers[(leader + 2) % 3]).await;
    assert_eq!(
        code(connect(&trio.brokers[(leader + 1) % 3]).await.declare_temporary("own").await),
        405
    );
    store(&mut publisher, "q", "held").await;
    consumer.consume("q", 10).await.unwrap();
    let held = consumer.next().await.unwrap();

    let (closed, ()) = tokio::join!(async move { leaving.next().await }, trio.stop_broker(leader));
    assert_eq!(code(closed), 320);
    store(&mut publisher, "q", "later").await;
    let later = consumer.next().await.unwrap();
    assert_eq!(later.body, b"later");
    consumer.ack(held.delivery().0).await;
    consumer.ack(later.delivery().0).await;
    consumer.call(ChannelClose::default()).await.unwrap();
    assert_eq!(publisher.declare("q", &[]).await.unwrap(), 0);
    publisher.declare_temporary("own").await.unwrap();
    trio.stop().await;
}

async fn get(client: &mut Client, queue: &str) -> Option<weir_amqp_client::Received> {
    let answer = client.call(BasicGet { queue: short(queue), ..Default::default() }).await.unwrap();
    matches!(answer.method(), Method::BasicGetOk(_)).then_some(answer)
}

#[tokio::test(flavor = "multi_thread")]
async fn gets_rejections_and_transactions_work_at_every_broker() {
    let trio = trio().await;
    for broker in &trio.brokers {
        let mut client = connect(broker).await;
        let dead_letters = [
            ("x-dead-letter-exchange", Value::Text(b"")),
            ("x-dead-letter-routing-key", Value::Text(b"dead")),
        ];
        client.declare("in", &dead_letters).await.unwrap();
        client.declare("dead", &[]).await.unwrap();
        client.declare("out", &[]).await.unwrap();
        client.publish(("", "in"), Properties::default(), b"m").await;
        let (delivery_tag, _) = get(&mut client, "in").await.unwrap().delivery();
        client.send(BasicReject { delivery_tag, requeue: false }).await;
        let dead = eventually("it is a dead letter", async || get(&mut client, "dead").await).await;
        assert_eq!(
            dead.properties().headers.unwrap().get("x-first-death-queue"),
            Some(Value::Text(b"in"))
        );
        client.call(TxSelect {}).await.unwrap();
        client.ack(dead.delivery().0).await;
        client.publish(("", "out"), Properties::default(), &dead.body).await;
        client.call(TxCommit {}).await.unwrap();
        client.call(ConnectionClose::default()).await.unwrap();
    }
    let mut client = connect(&trio.brokers[0]).await;
    for (queue, count) in [("in", 0), ("dead", 0), ("out", 3)] {
        let purged =
            client.call(QueuePurge { queue: short(queue), ..Default::default() }).await.unwrap();
        assert_eq!(purged.method(), QueuePurgeOk { message_count: count }.into(), "{queue}");
    }
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_has_lost_a_message_does_not_close_cleanly() {
    let mut trio = trio().await;
    let mut client = connect(&trio.brokers[0]).await;
    trio.topic_with("t", 3, 1).await;
    let mut key = 0_u8;
    while trio.leader("t", weir_records::partition_of(&[key], 3)).await != 2 {
        key += 1;
    }
    // the only replica of its partition
    trio.stop_broker(2).await;
    let headers = weir_amqp_client::table(&[("weir-key", Value::Bytes(&[key]))]);
    let headers = Some(weir_amqp_client::Table::decode(&headers).unwrap());
    client.publish(("", "t"), Properties { headers, ..Default::default() }, b"m").await;
    assert_eq!(code(client.call(ConnectionClose::default()).await), 541);
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_any_broker_deletes_on_conditions_passes_its_rejections_on_first() {
    let trio = trio().await;
    let mut reader = connect(&trio.brokers[0]).await;
    reader.declare("dead", &[]).await.unwrap();
    reader.bind("dead", "amq.fanout", "").await.unwrap();
    reader.consume("dead", 0).await.unwrap();

    for broker in &trio.brokers {
        let mut client = connect(broker).await;
        client
            .declare("q", &[("x-dead-letter-exchange", Value::Text(b"amq.fanout"))])
            .await
            .unwrap();
        let queue = short("q");
        for _ in 0..20 {
            store(&mut client, "q", "rejected").await;
            client.call(BasicGet { queue, ..Default::default() }).await.unwrap();
        }
        client.send(BasicNack { delivery_tag: 20, multiple: true, requeue: false }).await;
        let delete = QueueDelete { queue, if_unused: true, if_empty: true, ..Default::default() };
        client.call(delete).await.unwrap();

        assert!(!broker.view.metadata().topics.contains_key("default/q"));
        for _ in 0..20 {
            assert_eq!(reader.next().await.unwrap().body, b"rejected");
        }
    }
    trio.stop().await;
}
