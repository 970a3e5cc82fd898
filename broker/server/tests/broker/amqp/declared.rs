//! Topics and subscriptions that no client of AMQP has declared.

use super::{code, connect, single, store};
use crate::node::make_topic;
use crate::web::subscription;
use std::collections::BTreeSet;
use weir_amqp_client::methods::*;
use weir_amqp_client::{Method, Properties, Table, Value, short, table};
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_with_partitions_is_a_queue_that_clients_cannot_change() {
    let broker = single().await;
    for topic in ["orders", "bare"] {
        make_topic(broker.operator().await, topic, 3).await;
    }
    let mut admin = AdminClient::new(broker.operator().await);
    admin.apply_subscription(subscription("billing", "orders")).await.unwrap();
    let mut client = connect(&broker.running).await;
    client.bind("orders", "amq.fanout", "").await.unwrap();
    for key in 0..20_u8 {
        let headers = table(&[("weir-key", Value::Bytes(&[key]))]);
        let properties =
            Properties { headers: Some(Table::decode(&headers).unwrap()), ..Default::default() };
        assert!(client.store(("amq.fanout", ""), properties, &[key]).await.unwrap());
    }
    store(&mut client, "orders", "z").await;
    assert_eq!(client.declare("billing", &[("x-max-length", Value::I32(1))]).await.unwrap(), 21);
    let delete = QueueDelete { queue: short("billing"), ..Default::default() };
    assert_eq!(code(connect(&broker.running).await.call(delete).await), 403);
    assert_eq!(code(connect(&broker.running).await.declare("bare", &[]).await), 406);

    client.consume("billing", 3).await.unwrap();
    let mut bodies = BTreeSet::new();
    while bodies.len() < 21 {
        let message = client.next().await.unwrap();
        client.ack(message.delivery().0).await;
        assert!(bodies.insert(message.body));
    }
    admin
        .delete_subscription(v1::DeleteRequest { name: "billing".into(), ..Default::default() })
        .await
        .unwrap();
    assert!(matches!(client.next().await.unwrap().method(), Method::BasicCancel(_)));
    broker.running.stop().await;
}
