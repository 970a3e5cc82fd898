//! Who sees consumers and connections, and who skips messages or publishes to an exchange.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_of_the_topic_sees_consumers_only_of_the_namespace_of_the_subscription() {
    check_visibility("a", true).await;
    check_visibility("b", false).await;
}

/// Both callers belong to the namespace `a`.
async fn check_visibility(namespace: &str, is_shown_to_reader: bool) {
    let topic = &format!("{namespace}/t");
    let name = &format!("{namespace}/s");
    let tenants = Tenants::start(&[topic]).await;
    let Tenants { operator, x, y, .. } = &tenants;
    operator.subscribe(name, reading(topic)).await.unwrap();
    tenants.grant(namespace, &[(X, Publish, "t"), (X, Consume, "s"), (Y, Consume, "s")]).await;
    x.publish(topic).await.unwrap();
    let mut stream = x.open(name, "").await.unwrap();
    next_message(&mut stream).await;

    let sees_holder = async |caller: &Caller| {
        let mut stub = SubscriberClient::new(caller.0.clone());
        let status = stub
            .describe_message(message!(MessageRequest { subscription: name.clone() }))
            .await
            .unwrap()
            .into_inner();
        let listed = stub
            .list_consumers(v1::ListConsumersRequest { subscription: name.clone() })
            .await
            .unwrap()
            .into_inner();
        assert_eq!(status.state(), v1::MessageState::Leased);
        assert_eq!(listed.consumers.first(), status.holder.as_ref());
        assert_eq!(listed.has_hidden, status.holder.is_none());
        status.holder.is_some()
    };
    assert!(sees_holder(x).await && !sees_holder(y).await);
    let mut stub = SubscriberClient::new(y.0.clone());
    let skip = message!(SkipRequest { subscription: name.clone(), offsets: vec![0] });
    denial(stub.skip(skip.clone()).await);

    tenants.grant(namespace, &[(X, Consume, "s"), (Y, Describe, "s"), (Y, Read, "t")]).await;
    assert_eq!(sees_holder(y).await, is_shown_to_reader);
    tenants.grant(namespace, &[(X, Consume, "s"), (Y, Manage, "s"), (Y, Seek, "s")]).await;
    assert!(sees_holder(y).await);
    assert_eq!(stub.skip(skip).await.unwrap().get_ref().skipped, 1);

    let mut connections = v1::connections_client::ConnectionsClient::new(y.0.clone());
    let listed = connections.list_connections(message!(ListConnectionsRequest {})).await.unwrap();
    assert_eq!(Vec::from_iter(listed.get_ref().connections.iter().map(|own| &own.principal)), [Y]);
    drop(stream);
    tenants.broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_grant_for_an_exchange_reaches_its_topics_only_through_the_exchange() {
    let tenants = Tenants::start(&["a/t"]).await;
    let Tenants { operator, x, .. } = &tenants;
    let binding = message!(Binding { source: "a/amq.fanout".into(), destination: "t".into() });
    v1::exchanges_client::ExchangesClient::new(operator.0.clone()).bind(binding).await.unwrap();
    tenants.grant("a", &[(X, Publish, "amq.fanout")]).await;

    let request = v1::PublishToExchangeRequest {
        exchange: "amq.fanout".into(),
        message: Some(v1::Message::default()),
        ..Default::default()
    };
    let published = PublisherClient::new(x.0.clone()).publish_to_exchange(request).await;
    assert_eq!(published.unwrap().get_ref().copies, 1);
    denial(x.publish("t").await);
    tenants.broker.running.stop().await;
}
